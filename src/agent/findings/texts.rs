//! Whether a finding exists, what it says, and its remedy. Pure.

use gossipd_client::api::FindingCode;
use gossipd_core::node::Degraded;
use gossipd_core::record::Role;
use gossipd_core::reserved::Feature;
use gossipd_core::wire::protocol::Protocol;

use super::facts::{CaRotation, Facts, MemberFacts};
use super::refusals::{list, shortened};
use super::versions::Versions;
use super::{autoscaling, broken_links};
use crate::agent::daemon::ServiceError;
use crate::agent::net::refused::{WRONG_CLOCK, differs_from, rejoin_here};
use crate::agent::protocol_task::messages::IdentityConflict;
use crate::agent::security::restored::Restore;
use crate::agent::time::rfc3339;

/// Lost settings listed in a finding.
const SETTINGS_MAX: usize = 20;
/// How long a conflict of identities is reported after its last event. While it goes on, there is one every five minutes.
const CONFLICT_MS: u64 = 660_000;
/// How full the store for spec entries has to be for a finding.
const SPEC_STORE_PERCENT_MIN: usize = 80;
/// The remedy if no manager is reachable and the managers run at other addresses, or are lost.
const MOVED_OR_LOST: &str = "if a manager runs at a new address, run 'gossipctl join ADDRESS' here; if all are gone for good, run 'gossipctl init --force-new-cluster' on one node that is left: it becomes the manager, and only the secrets of services are lost";
/// The remedy if the other members run at other addresses.
const MOVED: &str = "if the other machines have new addresses, run 'gossipctl join ADDRESS' with one of them";
/// The remedy if this node has lost the addresses of the other members.
const LOST_CONTACTS: &str = "this node knows the address of no other member: write one into contacts.json in its state directory, with quotation marks (\"10.130.27.207:7946\"), and restart gossipd; or wait until another member finds this node";

impl Facts {
    /// What is wrong, and the remedy; `None` if the finding does not exist.
    pub(super) fn check(&self, code: FindingCode) -> Option<(String, String)> {
        match (self, code) {
            (Self::Inside(known), _) => known.check(code),
            (Self::Outside { config_error, .. }, FindingCode::ConfigInvalid) => report_config(config_error.as_ref()?),
            (Self::Outside { removed: Some(how), .. }, FindingCode::Removed) => {
                report(how.clone(), "run 'gossipctl join' to join a cluster as a new node")
            }
            (Self::Outside { removed: None, seeds, .. }, _) => autoscaling::report_outside(seeds, code),
            (Self::Outside { .. }, _) => None,
        }
    }
}

impl CaRotation {
    /// What and remedy. Until the rotation is complete, certificates of the old CA are still accepted.
    fn report(&self) -> (String, String) {
        let reason = self.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
        let waits =
            if self.waiting.is_empty() { String::new() } else { format!(", and waits for {}", list(&self.waiting)) };
        let what = format!(
            "the cluster's CA is being changed{reason}{waits}: until that is over, a machine that has held the old key can still issue certificates"
        );
        let remedy = if self.is_down {
            "start gossipd on the nodes that are down; if a node is gone for good, run 'gossipctl node rm NODE' on a manager"
        } else {
            "wait: it takes seconds, and 'gossipctl ca' shows how far it is; a node that reports ca-unknown needs 'gossipctl join' with a current token"
        };
        (what, remedy.to_owned())
    }
}

#[expect(clippy::unnecessary_wraps, reason = "for the arms of `check`")]
fn report(what: impl Into<String>, remedy: impl Into<String>) -> Option<(String, String)> {
    Some((what.into(), remedy.into()))
}

fn report_config(error: &str) -> Option<(String, String)> {
    report(
        format!("gossipd runs with its former configuration, and would not start again: {error}"),
        "correct the file, then run 'systemctl reload gossipd'",
    )
}

/// What is left to do after a restore from an old backup.
fn report_restore(Restore { has_old_ca, lost }: &Restore) -> Option<(String, String)> {
    const ROTATE: &str = "run 'gossipctl ca --rotate --wait 2m'";
    const KEY: &str = "a manager that was removed after the backup has the key of this CA";
    if lost.is_empty() {
        let what =
            format!("this manager was restored from a backup that is older than the last change of the CA: {KEY}");
        return if *has_old_ca { report(what, ROTATE) } else { None };
    }
    let what = format!(
        "this manager was restored from a backup, and cannot verify the settings that were made after the backup, so they are lost: {}",
        shortened(lost, SETTINGS_MAX)
    );
    let end = if *has_old_ca {
        format!("then {ROTATE}, because {KEY}")
    } else {
        "if you do not need the rest, 'systemctl restart gossipd' clears this finding".to_owned()
    };
    report(
        what,
        format!("repeat the settings and node removals that you still need: each then leaves this list; {end}"),
    )
}

impl MemberFacts {
    /// A second statement of a finding.
    pub(super) fn remark(&self, code: FindingCode) -> Option<&'static str> {
        (code == FindingCode::MembersDown && self.autoscaling.keeps_lost_members).then_some(
            "forget_after has no effect, because this node is isolated or has lost half of the members at once, as on the smaller side of a partition",
        )
    }

    fn check(&self, code: FindingCode) -> Option<(String, String)> {
        use FindingCode as Code;
        match code {
            Code::Isolated | Code::UdpBlocked | Code::Slow | Code::ClockSkew => self.check_health(code),
            Code::CertExpired | Code::CertExpiring => self.check_certificate(code),
            Code::NoManager | Code::ManagersDown => self.check_managers(code),
            Code::NotSynced => self.check_sync(),
            Code::ChecksFailing if !self.failing_checks.texts.is_empty() => report(
                format!(
                    "services of this node take no traffic, because their health check fails: {}",
                    list(&self.failing_checks.texts)
                ),
                "repair the service, or correct its check; it takes traffic again as soon as the check passes",
            ),
            Code::Storage | Code::StoreLost | Code::ServicesInvalid | Code::ListenFailed | Code::AddressMissing => {
                self.check_machine(code)
            }
            Code::CaUnknown => self.refusals.unknown_ca(self.role),
            Code::BackupOutdated if self.is_backup_outdated => report(
                "the last backup of this manager is older than the cluster's CA: after a restore, all other nodes would have to join again",
                "run 'gossipctl backup FILE' here",
            ),
            Code::SettingsLost => self.restore.as_ref().and_then(report_restore),
            Code::MembersDown if !self.down.is_empty() => self.report_down(),
            Code::MembersStorage => self.troubled.report_storage(),
            Code::MembersFlapping => self.troubled.report_flapping(),
            Code::MembersSuspect => {
                self.unconfirmed.report(self.conflict.is_some_and(|conflict| {
                    conflict.yields && self.now_ms < conflict.at_ms.saturating_add(CONFLICT_MS)
                }))
            }
            Code::ConfigInvalid => report_config(self.config_error.as_ref()?),
            Code::FalseReports if !self.false_reporters.is_empty() => report(
                format!("healthy nodes are reported as failed again and again by {}", list(&self.false_reporters)),
                "run 'gossipctl doctor' there: its network may be bad; if its program was replaced, remove it with 'gossipctl node rm --force NODE' on a manager",
            ),
            Code::SpecsFull if self.spec_store_percent >= SPEC_STORE_PERCENT_MIN => report(
                format!(
                    "the cluster has used {} % of its room for labels, configs and services, and deleted ones stay: at 100 % it takes no new names",
                    self.spec_store_percent
                ),
                "reuse existing names, for example for the configs of a new version; drain, roles and removals work at 100 %, too",
            ),
            Code::IdentityConflict => self
                .conflict
                .filter(|conflict| self.now_ms < conflict.at_ms + CONFLICT_MS)
                .and_then(|conflict| self.report_conflict(conflict))
                .or_else(|| self.autoscaling.report_copy()),
            Code::LinkBroken if !self.health.reasons.contains(&Degraded::Isolated) => {
                broken_links::report(&self.broken_links.texts)
            }
            Code::TablesBehind if !self.health.reasons.contains(&Degraded::Isolated) => {
                super::missing_tables::report(&self.missing_tables.texts)
            }
            Code::AddressConflict => self.address_conflicts.report(),
            Code::FormerAddress => Some(self.former_address.as_ref()?.report()),
            Code::WatchOff => report(
                format!(
                    "the watch of registered ports is off, as the kernel does not list its listeners ({}): an endpoint without a check stays in use when its server ends",
                    self.watch_error.as_ref()?
                ),
                "load the kernel module tcp_diag, or register the services with a check, or with '--check none'",
            ),
            Code::NeighbourTable => self.neighbours?.report(),
            Code::VersionSkew => self.check_versions(),
            _ => self.check_keys(code),
        }
    }

    fn check_sync(&self) -> Option<(String, String)> {
        match (self.is_forming, self.is_complete, self.has_synced) {
            (true, _, _) => report(
                "this node is in a new group, and most of its seeds (join.remotes) have not answered: if a cluster already runs there, its nodes and services are missing here",
                "wait: this ends when the seeds answer, or 60 s after this node has joined",
            ),
            (false, false, true) => report(
                "several nodes have just started, and this node has not heard from all members yet: nodes and endpoints may be missing",
                "wait: this ends when they answer, or 10 s after the first sync; with a longer restart_grace, after that time, up to 60 s",
            ),
            (false, false, false) => report(
                "no sync with another member has succeeded since gossipd started: the list of nodes may be incomplete",
                match (self.cause_of_refusal(), self.contact) {
                    (Some(cause), _) => format!("do what '{cause}' says: that ends this, too"),
                    (None, Some(contact)) => {
                        format!("run 'gossipctl doctor {contact}' to test the connection to a member; {MOVED}")
                    }
                    (None, None) => LOST_CONTACTS.to_owned(),
                },
            ),
            (false, true, _) => None,
        }
    }

    /// The CA, join tokens and autolock.
    fn check_keys(&self, code: FindingCode) -> Option<(String, String)> {
        use FindingCode as Code;
        match code {
            Code::ManagerLocked => self.autolock.report_locked(),
            Code::ManagerUnsealed => self.autolock.report_unsealed(),
            Code::CaChanging => self.ca_change.as_ref().map(CaRotation::report),
            Code::NotAdmitted if !self.not_admitted.is_empty() => report(
                format!(
                    "no remaining manager has admitted {}: such a node may have joined through the former manager, so it gets no manager's rights and no new certificate, and the CA rotation waits for it",
                    list(&self.not_admitted)
                ),
                "if you know the machine, upgrade it if it is older than 0.12.0, run 'gossipctl join-token worker' or 'gossipctl join-token manager' on a manager, and there the command that it prints; otherwise run 'gossipctl node rm --force NODE' on a manager",
            ),
            Code::AutolockTokenFile => self.autolock.report_token_file(),
            Code::TokenOutdated => {
                self.autoscaling.report_outdated(self.managers_up.is_empty() || self.check(Code::CaUnknown).is_some())
            }
            Code::FounderAlone if self.role == Role::Manager => self.autoscaling.report_alone(),
            Code::GroupsMerged => self.autoscaling.report_merged(),
            Code::ManagerForgotten if self.role == Role::Manager && self.ca_change.is_none() => {
                self.autoscaling.report_forgotten()
            }
            Code::TokenLost => self.autoscaling.report_lost_token(),
            // Findings of a node in no cluster, or of diagnostics.
            _ => None,
        }
    }

    /// This machine's disk, files and addresses.
    fn check_machine(&self, code: FindingCode) -> Option<(String, String)> {
        use FindingCode as Code;
        match code {
            Code::Storage => {
                let error = self.write_error.as_ref()?;
                report(
                    format!(
                        "this node cannot store changes, and does not confirm drains, labels or other settings: {error}"
                    ),
                    "make room on its disk, or make it writable again; gossipd detects that by itself",
                )
            }
            Code::StoreLost => {
                let file = self.lost_database.as_ref()?.display();
                report(
                    format!(
                        "{file} was missing or empty when gossipd started: this node's networks and endpoints are gone"
                    ),
                    "attach it to its networks again, and register its endpoints again; spec entries come back from the other nodes",
                )
            }
            Code::ServicesInvalid => match self.service_errors.first()? {
                ServiceError::InFile(error) => report(
                    error,
                    "correct the file, then run 'systemctl reload gossipd'; until then, its services stay as they were",
                ),
                ServiceError::Missing(dir) => report(
                    format!(
                        "the services directory {} is missing, so the services of its files were removed",
                        dir.display()
                    ),
                    "correct services_dir, then run 'systemctl restart gossipd'; or create the directory, then run 'systemctl reload gossipd'",
                ),
            },
            Code::ListenFailed if self.listen_errors.is_empty() => self.ignored_addresses.first().cloned(),
            Code::ListenFailed => report(
                self.listen_errors.join("; "),
                "stop the other program there, or change the address in the configuration; gossipd tries again by itself",
            ),
            Code::AddressMissing if !self.address_problems.is_empty() => report(
                format!("{}: other nodes cannot reach it", self.address_problems.join("; ")),
                format!(
                    "check the link and the address ('ip address'): this node goes on by itself as soon as both are there; if this machine has a new address, as after a restore, run 'gossipctl join --advertise-addr NEW-ADDRESS {}' here",
                    self.advertise
                ),
            ),
            _ => None,
        }
    }

    fn report_conflict(&self, IdentityConflict { addr, yields, .. }: IdentityConflict) -> Option<(String, String)> {
        let own = self.advertise;
        let other = addr.map_or_else(|| "another machine".to_owned(), |addr| format!("the machine at {addr}"));
        let (later, place) = if yields { ("this machine", "here") } else { ("the other machine", "there") };
        report(
            format!(
                "this machine ({own}) and {other} have the same identity, because one has a copy of the other's disk: {later} started later, and takes no part in the cluster"
            ),
            format!(
                "run 'gossipctl leave --force' {place}, and then 'gossipctl join' with a join token: that gives the machine an identity of its own"
            ),
        )
    }

    fn report_down(&self) -> Option<(String, String)> {
        let names: Vec<_> = self.down.iter().map(|(_, name)| name.clone()).collect();
        let are = if names.len() == 1 { "member is" } else { "members are" };
        let start = "start gossipd there; if a node is gone for good, run 'gossipctl node rm NODE' on a manager";
        let (needs, count) = self.refusals.needs_there();
        let remedy = match count {
            0 => start.to_owned(),
            count if count >= names.len() => needs,
            _ => format!("{needs}; for the others, {start}"),
        };
        report(format!("{} {are} down: {}", names.len(), list(&names)), remedy)
    }

    /// The finding that says why members refuse this node's certificate, or this node theirs.
    fn cause_of_refusal(&self) -> Option<&'static str> {
        use FindingCode as Code;
        let others_expired = self.refusals.needs_there().1 > 0;
        let here = [Code::CaUnknown, Code::CertExpired].into_iter().find(|code| self.check(*code).is_some());
        let clock = || self.refusals.clock_here().map(|_| Code::ClockSkew);
        here.or_else(clock).or(others_expired.then_some(Code::MembersDown)).map(Code::word)
    }

    fn check_health(&self, code: FindingCode) -> Option<(String, String)> {
        let (reason, what, remedy) = match code {
            FindingCode::Isolated => (
                Degraded::Isolated,
                "no other member answers this node: its list of nodes may be out of date",
                "check the network of this machine, and that its firewall lets in 7946/udp and 7946/tcp",
            ),
            FindingCode::UdpBlocked => (
                Degraded::UdpBlocked,
                "this node reaches other members over TCP only, so it takes no part in confirming failures: a dead node can keep its traffic for 10 s, and then stay suspect, so that its tasks do not move",
                "check that the firewall of this machine lets in gossip over UDP (7946/udp); in a container, publish that port too, and run 'conntrack -D -p udp --dport 7946' on its host",
            ),
            FindingCode::Slow => (
                Degraded::Slow,
                "this node answers other members late: its machine or its network is slow",
                "check the load of the machine, and give it more CPU time; if it is idle, run 'gossipctl doctor' to test the network",
            ),
            FindingCode::ClockSkew => (
                Degraded::ClockSkew,
                "the clock of this machine differs by 10 s or more from that of most other members",
                WRONG_CLOCK,
            ),
            _ => return None,
        };
        if code == FindingCode::ClockSkew {
            if let Some((what, remedy)) = self.refusals.clock_here() {
                return report(what, remedy);
            }
            if self.health.reasons.contains(&reason) && !self.clocks.is_empty() {
                let differences: Vec<_> = self.clocks.iter().map(|(name, ms)| differs_from(name, *ms)).collect();
                return report(format!("{what}: it is {}", list(&differences)), remedy);
            }
        }
        if self.health.reasons.contains(&reason) {
            return report(what, remedy);
        }
        if code == FindingCode::Isolated && self.is_held_down {
            let remedy = if self.address_problems.is_empty() {
                "it returns by itself; if this lasts or repeats, run 'gossipctl doctor' here to test whether members reach this node, and check its disk"
            } else {
                "it cannot return without its address; see the finding address-missing"
            };
            return report(
                "other members list this node as down, and it cannot return yet: its lists of nodes and endpoints may be out of date",
                remedy,
            );
        }
        None
    }

    fn check_certificate(&self, code: FindingCode) -> Option<(String, String)> {
        // With a wrong clock, the date means nothing.
        let is_expired = self.now_ms >= self.certificate_expires_at_ms && self.refusals.clock_here().is_none();
        let at = rfc3339(self.certificate_expires_at_ms);
        match (code, &self.renewal_error) {
            (FindingCode::CertExpired, error) if is_expired => report(
                format!("the certificate of this node expired at {at}: other nodes refuse its connections"),
                match (self.role, error) {
                    (Role::Manager, None) => "wait: a manager renews its own certificate within seconds".to_owned(),
                    (role, _) => rejoin_here(role, None, false),
                },
            ),
            (FindingCode::CertExpiring, Some(error)) if self.now_ms < self.certificate_expires_at_ms => report(
                format!("the certificate of this node expires at {at} and cannot be renewed: {error}"),
                "make sure that this node reaches a manager; it tries again by itself",
            ),
            _ => None,
        }
    }

    /// Nodes of neighbouring versions understand each other. This is about versions that are further apart.
    fn check_versions(&self) -> Option<(String, String)> {
        let Versions { too_old, too_new, behind, refusal, .. } = &self.versions;
        if !too_old.is_empty() {
            return report(
                format!("this node exchanges nothing with {}: the versions are too far apart", list(too_old)),
                format!("upgrade them to gossipd {} or later", Protocol::OLDEST.release().unwrap_or_default()),
            );
        }
        if !too_new.is_empty() {
            return report(
                format!("this node exchanges nothing with {}: the versions are too far apart", list(too_new)),
                "upgrade this node, one version after the other",
            );
        }
        if !behind.is_empty() && refusal.is_none() {
            return report(
                format!(
                    "two or more versions behind this node: {}; only neighbouring versions are tested together, so features may fail there",
                    list(behind)
                ),
                format!(
                    "upgrade gossipd and gossipd-services there, one version after the other, to {} or later",
                    Feature::Neighbour.release()
                ),
            );
        }
        report(
            format!("a member refuses the requests of this node: {}", refusal.as_ref()?),
            "install that version here",
        )
    }

    fn check_managers(&self, code: FindingCode) -> Option<(String, String)> {
        // With an unknown CA or an expired certificate, managers may run and only refuse this node.
        let is_refused = self.refusals.explain_missing_managers() || self.now_ms >= self.certificate_expires_at_ms;
        if self.role == Role::Manager
            || !self.managers_up.is_empty()
            || is_refused
            || self.autolock.has_locked_manager()
        {
            return None;
        }
        let effect = "no node can join, and certificates are not renewed";
        match (code, self.managers_down.first()) {
            (FindingCode::ManagersDown, Some(_)) => {
                let names = list(&self.managers_down);
                let what = format!("no manager is reachable ({names}): {effect}");
                report(what, format!("start gossipd on one of them; {MOVED_OR_LOST}"))
            }
            // Before the first sync the member list is incomplete.
            (FindingCode::NoManager, None) if self.is_complete => report(
                format!("this node knows no manager: {effect}"),
                format!("start gossipd on a machine that was a manager; {MOVED_OR_LOST}"),
            ),
            _ => None,
        }
    }
}
