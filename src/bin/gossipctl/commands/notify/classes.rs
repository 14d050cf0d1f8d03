//! The one table that says, for each finding and each state of a service, whether it is an outage, a warning, or ignored.
//!
//! A test fails for a code or a state without a row, so nothing that `status` shows is silent by accident.

use std::time::Duration;

use serde::Serialize;

use self::Class::{Ignored, Outage, Warning};
use self::Source::{Code, State};
use self::Via::{Cluster, Own, OwnAboutOthers, Rule};
use crate::api::{Finding, FindingCode as F, Severity};

/// The field `kind` of a message. In the order of a message: outages before warnings, and causes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// The own daemon cannot tell about the cluster.
    Daemon,
    NodeDown,
    Finding,
    /// This notifier could check the services of containers, and now no notifier can.
    ServicesUnwatched,
    ServiceDown,
    ServiceGone,
    NodeStorage,
    FindingWarning,
    /// This manager cannot check the services of containers, but that is no outage.
    ServicesUnknown,
    UpdateFailed,
    ServiceShort,
}

impl Kind {
    pub(super) fn is_warning(self) -> bool {
        self >= Self::NodeStorage
    }

    /// How long it has to last, unless `--for` is longer. Warnings have the delays of `deploy/monitoring/alerts.yml`.
    pub(super) const fn delay(self) -> Duration {
        Duration::from_secs(match self {
            Self::NodeDown | Self::Finding | Self::ServiceDown | Self::ServiceGone | Self::NodeStorage => 0,
            // A restart of the daemon takes less.
            Self::Daemon => 15,
            Self::ServicesUnwatched | Self::UpdateFailed => 60,
            Self::ServicesUnknown | Self::ServiceShort => 5 * 60,
            Self::FindingWarning => 15 * 60,
        })
    }
}

/// What the daemon reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Code(F),
    /// The state of a service, as the API spells it, or the field that lists the service.
    State(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Outage(Via),
    /// Sent with `--warnings`.
    Warning(Via),
    /// With the reason.
    Ignored(&'static str),
}

/// How it is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Via {
    /// The finding is about the notifier's node, so each notifier sends its own.
    Own,
    /// The same, but another node that is down, drained or rebooting can cause it.
    OwnAboutOthers,
    /// Many nodes report the finding at once. One notifier sends it.
    Cluster,
    /// As an alert of this kind, for each node or service. `alerts` has the rule.
    Rule(Kind),
}

const DOCTOR: Class = Ignored("only 'gossipctl doctor' reports it, to the person who runs it");
const WORKS: Class = Ignored("the service works");
const ON_PURPOSE: Class = Ignored("an operator has asked for it");
const TRANSIENT: Class = Ignored("unless the service recovers, it becomes down or gone");

const TABLE: &[(Source, Class)] = &[
    (Code(F::Removed), Outage(Rule(Kind::Daemon))),
    (Code(F::NotInCluster), Outage(Rule(Kind::Daemon))),
    (Code(F::NotSynced), Outage(Rule(Kind::Daemon))),
    (Code(F::Isolated), Outage(Rule(Kind::Daemon))),
    (Code(F::MembersSuspect), Outage(Rule(Kind::NodeDown))),
    (Code(F::Storage), Outage(Own)),
    (Code(F::AddressMissing), Outage(Own)),
    (Code(F::CertExpired), Outage(Own)),
    (Code(F::CaUnknown), Outage(Own)),
    (Code(F::TokenOutdated), Outage(Own)),
    (Code(F::IdentityConflict), Outage(Own)),
    (Code(F::AutolockTokenFile), Outage(Own)),
    (Code(F::TablesBehind), Outage(Own)),
    (Code(F::NoManager), Outage(Cluster)),
    (Code(F::ManagersDown), Outage(Cluster)),
    (Code(F::ManagerLocked), Outage(Cluster)),
    (Code(F::ManagerUnsealed), Outage(Cluster)),
    (Code(F::VersionSkew), Outage(Cluster)),
    (Code(F::DataLost), Outage(Cluster)),
    (State("down"), Outage(Rule(Kind::ServiceDown))),
    (State("crash_loop"), Outage(Rule(Kind::ServiceDown))),
    (State("waiting"), Outage(Rule(Kind::ServiceDown))),
    (State("gone"), Outage(Rule(Kind::ServiceGone))),
    //
    (Code(F::MembersStorage), Warning(Rule(Kind::NodeStorage))),
    (Code(F::UdpBlocked), Warning(Own)),
    (Code(F::Slow), Warning(Own)),
    (Code(F::ClockSkew), Warning(Own)),
    (Code(F::StoreLost), Warning(Own)),
    (Code(F::CertExpiring), Warning(Own)),
    (Code(F::ServicesInvalid), Warning(Own)),
    (Code(F::ConfigInvalid), Warning(Own)),
    (Code(F::ListenFailed), Warning(Own)),
    (Code(F::FormerAddress), Warning(Own)),
    (Code(F::WatchOff), Warning(Own)),
    (Code(F::NeighbourTable), Warning(Own)),
    (Code(F::BackupOutdated), Warning(Own)),
    (Code(F::SettingsLost), Warning(Own)),
    (Code(F::FounderAlone), Warning(Own)),
    (Code(F::TasksFailing), Warning(Own)),
    (Code(F::ProgramReport), Warning(Own)),
    (Code(F::TokenLost), Warning(OwnAboutOthers)),
    (Code(F::FalseReports), Warning(OwnAboutOthers)),
    (Code(F::LinkBroken), Warning(OwnAboutOthers)),
    (Code(F::NetworkTrouble), Warning(OwnAboutOthers)),
    (Code(F::SpecsFull), Warning(Cluster)),
    (Code(F::CaChanging), Warning(Cluster)),
    (Code(F::ManagerForgotten), Warning(Cluster)),
    (Code(F::NotAdmitted), Warning(Cluster)),
    (Code(F::GroupsMerged), Warning(Cluster)),
    (Code(F::DataAtRisk), Warning(Cluster)),
    (Code(F::ServiceTrouble), Warning(Cluster)),
    (Code(F::VolumeTrouble), Warning(Cluster)),
    (Code(F::AddressConflict), Warning(Cluster)),
    (Code(F::MembersFlapping), Warning(Cluster)),
    (State("short"), Warning(Rule(Kind::ServiceShort))),
    (State("degraded"), Warning(Rule(Kind::ServiceShort))),
    // A row with a state of a later version.
    (State("other"), Warning(Rule(Kind::ServiceShort))),
    (State("paused"), Warning(Rule(Kind::UpdateFailed))),
    (State("stuck"), Warning(Rule(Kind::UpdateFailed))),
    (State("rolled-back"), Warning(Rule(Kind::UpdateFailed))),
    //
    (Code(F::MembersDown), Ignored("each node that is down has its own alert, unless it is drained or reboots")),
    (Code(F::ChecksFailing), Ignored("the service is down or degraded, which has its own alert, or it is exempt")),
    (Code(F::Unreachable), DOCTOR),
    (Code(F::NameUnresolved), DOCTOR),
    (Code(F::NotGossipd), DOCTOR),
    (Code(F::UdpBlockedOut), DOCTOR),
    (Code(F::UdpBlockedIn), DOCTOR),
    (Code(F::TcpBlockedOut), DOCTOR),
    (Code(F::TcpBlockedIn), DOCTOR),
    (Code(F::CertRefused), DOCTOR),
    (Code(F::MtuSmall), DOCTOR),
    (Code(F::ClockOffset), DOCTOR),
    (Code(F::Firewall), DOCTOR),
    (Code(F::RegionLossy), DOCTOR),
    (Code(F::RegionSlow), DOCTOR),
    (Code(F::TransferStalls), DOCTOR),
    (Code(F::LoopbackOnly), DOCTOR),
    (State("ready"), WORKS),
    (State("as-wanted"), WORKS),
    (State("complete"), Ignored("all tasks have exited with status 0, and the spec asks for no restart then")),
    (State("drained"), ON_PURPOSE),
    (State("disabled"), ON_PURPOSE),
    (State("exempt"), ON_PURPOSE),
    (State("starting"), TRANSIENT),
    (State("suspect"), TRANSIENT),
    (State("unknown"), TRANSIENT),
    (State("not_back"), TRANSIENT),
];

fn row(source: Source) -> Option<Class> {
    TABLE.iter().find(|(listed, _)| *listed == source).map(|(_, class)| *class)
}

/// The class of a finding. A code of a later daemon goes by its severity.
pub(super) fn of_finding(finding: &Finding) -> Class {
    let by_severity = if finding.severity == Severity::Warning { Warning(Own) } else { Outage(Own) };
    row(Code(finding.code)).unwrap_or(by_severity)
}

/// The codes of all findings, with their classes.
pub(super) fn codes() -> impl Iterator<Item = (F, Class)> {
    TABLE.iter().filter_map(|(source, class)| match source {
        Code(code) => Some((*code, *class)),
        State(_) => None,
    })
}

/// The kind of alert that a rule makes of this. `None`: it is ignored, or it is sent as a finding.
pub(super) fn rule(source: Source) -> Option<Kind> {
    match row(source)? {
        Outage(Rule(kind)) | Warning(Rule(kind)) => Some(kind),
        Outage(_) | Warning(_) | Ignored(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    const ADVICE: &str = "needs exactly one row in TABLE of src/bin/gossipctl/commands/notify/classes.rs: \
        decide whether 'gossipctl notify' sends it as an outage, sends it as a warning, or ignores it for a reason";

    #[test]
    fn each_finding_code_has_one_row() {
        for code in F::ALL {
            let classes = Vec::from_iter(codes().filter(|(listed, _)| *listed == code).map(|(_, class)| class));
            assert_eq!(classes.len(), 1, "the finding {} {ADVICE}", code.word());
            assert_eq!(
                classes[0] == DOCTOR,
                code.command() == "doctor",
                "{}: DOCTOR is for the codes of doctor",
                code.word()
            );
        }
    }

    #[test]
    fn each_state_of_a_service_has_one_row() {
        let api: Value = serde_json::from_str(include_str!("../../../../agent/http/openapi.json")).unwrap();
        for name in ["ServiceState", "RegisteredState", "ContainerState"] {
            for state in api["components"]["schemas"][name]["examples"].as_array().unwrap() {
                let rows = TABLE.iter().filter(|(source, _)| matches!(source, State(word) if state == word));
                assert_eq!(rows.count(), 1, "the state {state} of {name} {ADVICE}");
            }
        }
    }

    #[test]
    fn kinds_of_outages_and_of_warnings_are_apart() {
        for (source, class) in TABLE {
            if let Some(kind) = rule(*source) {
                assert_eq!(kind.is_warning(), matches!(class, Warning(_)), "{source:?}");
            }
        }
    }

    #[test]
    fn warnings_have_the_delays_of_the_shipped_alerts() {
        let alerts = include_str!("../../../../../deploy/monitoring/alerts.yml");
        for (kind, alert) in [
            (Kind::FindingWarning, "GossipdWarning"),
            (Kind::ServiceShort, "GossipdServiceShort"),
            (Kind::UpdateFailed, "GossipdUpdateFailed"),
            (Kind::ServicesUnknown, "GossipdServicesUnknown"),
        ] {
            let (_, rule) = alerts.split_once(&format!("alert: {alert}\n")).unwrap();
            let delay = rule.lines().find_map(|line| line.trim().strip_prefix("for: ")).unwrap();
            assert_eq!(kind.delay(), humantime::parse_duration(delay).unwrap(), "{alert}");
        }
    }
}
