//! What an operator was told about a spec change: a refusal has a reason, and a confirmed change is on the disk and in force.

use std::sync::Arc;

use gossipd::node::{SpecChange, SpecChangeError, micros};
use gossipd::record::spec::{CaPhase, SpecEntry, SpecField, SpecKey, SpecValue, Subject, Timestamp};
use gossipd::record::{Availability, NodeId, Role, Status};
use gossipd::wire::certificate::Anchors;
use gossipd::wire::signed_spec::{SignedSpec, slot_hash};

use super::LOOK_US;
use super::calm::Harm;
use crate::checks::{Excuse, Rule, entry_words, maybe_entry};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::ObservedSpec;
use crate::world::rare_states::Rare;

impl World {
    /// The node on `host` has signed a change, or refused it.
    pub(in crate::world) fn judge_signing(
        &mut self,
        host: HostId,
        changes: &[SpecChange],
        answer: &Result<Vec<SignedSpec>, SpecChangeError>,
    ) {
        // A demotion may begin a rotation.
        let ([change] | [change, SpecChange { value: SpecValue::Ca(_), .. }]) = changes else { return };
        if !self.promises.are_judged || self.is_cloned(host) {
            return;
        }
        self.note_input("SpecValue", &change.value);
        let is_allowed = self.is_allowed(host, change);
        let holds = is_allowed.is_none_or(|is_allowed| is_allowed == answer.is_ok())
            || self.excuse(
                Excuse::OnceDemoted,
                is_allowed == Some(true) && self.oracle.specs.was_demoted(self.node_id(host)),
            );
        self.promise(Rule::Told, holds, |_| {
            format!(
                "{host} answers the change {:?} of {:?} with {:?}",
                change.value,
                change.subject,
                answer.as_ref().map(drop)
            )
        });

        // An operator who sees a value and changes it expects the change to win, whatever the clocks say.
        for entry in answer.iter().flatten().filter_map(|signed| signed.entry().ok()) {
            let is_later = |seen: &SpecEntry| {
                (seen.key() == entry.key() || seen.slot().1.is_some()) && seen.timestamp.at >= entry.timestamp.at
            };
            let later = self.oracle.view(host).specs().map(|(_, seen)| &seen.spec).find(|seen| is_later(seen)).cloned();
            self.promise(Rule::Told, later.is_none(), |_| {
                format!(
                    "{host} signs {} earlier than {}, which it shows",
                    entry_words(&entry),
                    maybe_entry(later.as_deref())
                )
            });
            let is_tie = |other: &SpecEntry| other.timestamp.at == entry.timestamp.at && other.key() == entry.key();
            self.reach_if(Rare::ClockTie, self.oracle.specs.all().iter().any(|other| is_tie(other.spec())));
        }
    }

    /// Whether the node on `host` has to take a change, by what it lists; none: both answers are right.
    fn is_allowed(&self, host: HostId, change: &SpecChange) -> Option<bool> {
        let me = self.node_id(host);
        let is_own_drain = change.subject == Subject::Node(me)
            && matches!(change.value, SpecValue::Availability(Availability::Pause | Availability::Drain));
        // A certificate outranks an earlier demotion, also if the promotion behind it has turned out to be void.
        let role = self.node(host)?.spec(&SpecKey { subject: Subject::Node(me), field: SpecField::Role });
        let is_demoted = role.is_some_and(|role| {
            role.value == SpecValue::Role(Role::Worker) && role.timestamp.at > self.host(host).role_set_at()
        });
        if is_own_drain || !self.host(host).is_manager() || is_demoted {
            return Some(is_own_drain);
        }
        // The answer depends on the CA of its certificate.
        if !self.node(host)?.is_admitted(me) {
            return None;
        }
        let Subject::Node(subject) = change.subject else { return Some(true) };

        let view = self.oracle.view(host);
        let is_listed = subject == me || view.iter().any(|(_, row)| row.identity.id == subject);
        let is_other_manager =
            |id: NodeId, status, role| id != subject && status != Status::Left && role == Some(Role::Manager);
        let has_other_manager = subject != me
            || view.iter().filter(|(_, row)| row.is_admitted).any(|(_, row)| {
                is_other_manager(
                    row.identity.id,
                    row.status,
                    row.specs.role().or(row.meta.as_ref().map(|meta| meta.role)),
                )
            });
        let takes_manager = matches!(change.value, SpecValue::Removed | SpecValue::Role(Role::Worker));
        is_listed.then_some(has_other_manager || !takes_manager)
    }

    /// The node on `host` confirms these entries, unless it names an entry that is not in force.
    pub(in crate::world) fn judge_confirmation(&mut self, host: HostId, made: &[SignedSpec]) {
        let Some(node) = self.node(host).filter(|_| self.promises.are_judged) else { return };
        let is_confirmed = node.first_superseded(made).is_none();
        for entry in made.iter().filter_map(|signed| signed.entry().ok()) {
            let shown = self.oracle.view(host).spec(&entry.key()).map(|shown| shown.spec.clone());
            let is_shown = shown.as_ref().is_some_and(|shown| shown.value == entry.value);
            let holds = is_confirmed == is_shown
                || entry.is_deletion() && shown.is_none()
                || !is_confirmed && made.len() > 1
                || self.excuse(Excuse::RivalCaStep, entry.key().field == SpecField::Ca);
            self.promise(Rule::Told, holds, |_| {
                format!(
                    "{host} confirms {}: {is_confirmed}, and shows {}",
                    entry_words(&entry),
                    maybe_entry(shown.as_deref())
                )
            });
            self.promise(Rule::Told, !is_confirmed || self.has_on_disk(host, &entry), |_| {
                format!("{host} confirms {}, which its disk lacks", entry_words(&entry))
            });
        }
    }

    /// Whether the disk of `host` has this entry or a later one.
    pub(in crate::world) fn is_stored(&self, host: HostId, entry: &SpecEntry) -> bool {
        let (target, slot) = (self.host(host), slot_hash(&entry.slot()));
        let stored = target.stored_spec(slot).and_then(|signed| signed.entry().ok());
        stored.is_some_and(|stored| stored.timestamp >= entry.timestamp)
            || target.stored_deletion(slot).is_some_and(|at| at >= entry.timestamp.at)
            || entry.key().field == SpecField::Ca && self.is_past_step(host, entry)
    }

    /// The last step of a rotation replaces the earlier steps. Of a node that is off, only the disk tells.
    fn is_past_step(&self, host: HostId, step: &SpecEntry) -> bool {
        let mut stored = self.host(host).stored_specs().filter_map(|signed| signed.entry().ok());
        let is_later = |entry: SpecEntry| entry.key().field == SpecField::Ca && entry.timestamp > step.timestamp;
        self.has_seen(host, step) || !self.is_running(host) && stored.any(is_later)
    }

    /// The same, or the disk may have dropped the entry.
    pub(super) fn has_on_disk(&self, host: HostId, entry: &SpecEntry) -> bool {
        self.is_stored(host, entry) || self.excuse(Excuse::VoidEntry, self.oracle.specs.may_be_dropped(entry))
    }

    /// A node that starts has all entries of its disk.
    pub(super) fn judge_loaded_specs(&mut self, host: HostId) {
        let lost = self.host(host).stored_specs().filter_map(|signed| signed.entry().ok()).find(|entry| {
            !self.holds(host, entry) && !self.excuse(Excuse::UnprovenEntry, self.is_unproven(host, entry))
        });
        self.promise(Rule::Told, lost.is_none(), |_| {
            format!("{host} starts without {}, which its disk has", maybe_entry(lost.as_ref()))
        });
    }

    /// The entries that are in force on `host`, and that its disk lacks.
    fn unstored_specs(&self, host: HostId) -> impl Iterator<Item = &ObservedSpec> {
        let shown = self.oracle.view(host).specs().map(|(_, shown)| shown);
        shown.filter(move |shown| !self.is_stored(host, &shown.spec))
    }

    /// The entries that `host` may lose when its process ends now. It has had the time to store all others.
    pub(in crate::world) fn specs_on_their_way_to_disk(&self, host: HostId) -> Vec<Timestamp> {
        /// A node lets an entry wait some milliseconds for further changes, which share its write.
        const LINGER_US: u64 = 1_000_000;
        let is_held_up = self.disks.is_behind(host) || self.host(host).is_paused();
        let excused =
            self.unstored_specs(host).filter(|shown| is_held_up || self.now_us() < shown.since_us + LINGER_US);
        excused.map(|shown| shown.spec.timestamp).collect()
    }

    /// A working disk has exactly the label or register that has come into force a moment ago. A later look could miss that: a CA rotation
    /// stores all entries again.
    pub(super) fn judge_new_specs_on_disk(&mut self, host: HostId, quiet_us: u64) {
        const STORED_US: u64 = 500_000;
        // A failed write is tried again after a second. If an own entry is in it, a later entry is stored once more after that.
        let mended_us = self.now_us().saturating_sub(2_000_000);
        let had_trouble = self.disturbances(Harm::Disk).any(|fault| fault.hits(host) && fault.lasts_after(mended_us));
        let is_working = !self.disks.is_behind(host) && !had_trouble;
        let Some(due_us) = self.now_us().checked_sub(STORED_US).filter(|due_us| is_working && quiet_us < *due_us)
        else {
            return;
        };

        let is_new = |shown: &&ObservedSpec| shown.since_us <= due_us && due_us < shown.since_us + LOOK_US;
        let is_stored = |entry: &SpecEntry| {
            let stored = self.host(host).stored_spec(slot_hash(&entry.slot())).and_then(|signed| signed.entry().ok());
            stored.is_some_and(|stored| stored.timestamp == entry.timestamp)
        };
        let new = self.oracle.view(host).specs().map(|(_, shown)| shown).filter(is_new).map(|shown| &shown.spec);
        let lost = new.filter(|entry| entry.slot().1.is_none()).find(|entry| !is_stored(entry)).cloned();
        self.promise(Rule::Calm, lost.is_none(), |_| {
            format!("{host} shows {}, and its working disk has another entry or none", maybe_entry(lost.as_deref()))
        });
    }

    /// The disk of a node at rest has the entries that are in force, and none that the node has dropped: a start could put it in force again.
    pub(super) fn judge_stored_specs(&mut self, host: HostId) {
        let lost =
            self.unstored_specs(host).map(|shown| &shown.spec).find(|spec| !self.has_on_disk(host, spec)).cloned();
        self.promise(Rule::Rest, lost.is_none(), |_| {
            format!("the disk of {host} lacks {}", maybe_entry(lost.as_deref()))
        });

        let stored: Vec<_> = self.host(host).stored_specs().cloned().collect();
        let (_, dropped) = self.node(host).map(|node| node.compare_unproven(&stored)).unwrap_or_default();
        // A node may have collected a deletion a moment ago.
        let is_collected =
            |entry: &SpecEntry| entry.is_deletion() && self.changed_at(host, &entry.key()) == Some(entry.timestamp.at);
        let kept = dropped
            .into_iter()
            .find(|entry| !is_collected(entry) && !self.excuse(Excuse::UnprovenEntry, self.is_unproven(host, entry)));
        self.promise(Rule::Rest, kept.is_none(), |_| {
            format!("the disk of {host} still has {}, which the node has dropped", maybe_entry(kept.as_ref()))
        });
    }

    /// Another entry is in force on `host`. A void entry takes no value away: the value that it has replaced in this process comes back.
    pub(super) fn judge_spec_change(&mut self, host: HostId, old: &Arc<SpecEntry>, new: Option<&SpecEntry>) {
        let key = (host, self.host(host).process(), old.key());
        let replaced = self.promises.replaced.remove(&key);
        match new {
            Some(new) if new.timestamp > old.timestamp => _ = self.promises.replaced.insert(key, Arc::clone(old)),
            None if !old.is_deletion() && old.slot().1.is_none() => {
                let lost = replaced.filter(|value| !value.is_deletion() && !self.oracle.specs.may_be_dropped(value));
                self.promise(Rule::Told, lost.is_none(), |_| {
                    format!("{host} has lost {} to a void entry", maybe_entry(lost.as_deref()))
                });
            }
            _ => {}
        }
    }

    /// Members are listed with the availability, the role and the labels of the entries that are in force.
    pub(super) fn judge_shown_specs(&mut self, host: HostId) {
        let Some(node) = self.node(host) else { return };
        let wrong = self.oracle.view(host).specs().map(|(_, shown)| &shown.spec).find(|entry| {
            let Subject::Node(id) = entry.subject else { return false };
            node.member(id).filter(|_| !self.oracle.specs.is_removed(id)).is_some_and(|member| match &entry.value {
                SpecValue::Availability(value) => member.availability() != Some(*value),
                SpecValue::Role(value) => member.is_admitted && member.role() != Some(*value),
                SpecValue::Label(key, value) => member.spec.labels.get(key).map(|(value, _)| value) != value.as_ref(),
                _ => false,
            })
        });
        let wrong = wrong.cloned();
        self.promise(Rule::Told, wrong.is_none(), |_| {
            format!("{host} lists a member without {}", maybe_entry(wrong.as_deref()))
        });
    }

    /// The node on `host` trusts these CAs from now on. Other checks excuse nodes that do not trust each other, so each loss needs a reason.
    pub(in crate::world) fn judge_trust(&mut self, host: HostId, trusted: &[usize]) {
        let mut lost = self.host(host).trust.trusted.iter().copied().filter(|ca| !trusted.contains(ca));
        let wrong = lost.find(|ca| !self.oracle.specs.may_distrust(self.cluster.ca_numbered(*ca).certificate()));
        self.promise(Rule::Told, wrong.is_none(), |_| {
            format!("{host} no longer trusts CA {}, although no step has ended it", wrong.unwrap_or_default())
        });
    }

    /// A node trusts the CA of each first step on its disk, until a later rotation has ended. Members may get certificates of that CA.
    pub(super) fn judge_introduced_cas(&mut self, host: HostId) {
        if !self.cluster.has_several_cas() || self.disks.is_behind(host) || self.disks.is_troubled(host) {
            return;
        }
        let steps = self.oracle.specs.ca_steps();
        let ended =
            steps.clone().filter(|(_, step)| step.phase == CaPhase::Only).map(|(entry, _)| entry.timestamp).max();
        let is_binding = |entry: &SpecEntry| {
            Some(entry.timestamp) > ended
                && !self.oracle.specs.was_demoted(entry.timestamp.signer)
                && self.host(host).stored_spec(slot_hash(&entry.slot())).is_some()
                && !self.is_unproven(host, entry)
                // An own step is on the disk before it is in force.
                && entry.timestamp.signer != self.node_id(host)
        };
        let is_trusted = |ca: &Vec<u8>| self.node(host).is_none_or(|node| node.authorities().trusted.contains(ca));

        let ignored = steps
            .filter(|(entry, step)| step.phase == CaPhase::Trust && is_binding(entry))
            .find(|(_, step)| !is_trusted(&step.certificate))
            .map(|(entry, _)| entry_words(entry));
        self.promise(Rule::Told, ignored.is_none(), |_| {
            format!("{host} has stored {}, and does not trust that CA", ignored.unwrap_or_default())
        });
    }

    /// Whether `host` knows the rotation to `later` as one that has replaced the rotation to `earlier`.
    fn is_later_rotation(&self, host: HostId, later: usize, earlier: usize) -> bool {
        self.host(host).trust.trusted.iter().skip_while(|ca| **ca != earlier).any(|ca| *ca == later)
    }

    /// A manager begins the next step of a rotation to `ca`: no member that it lists may be locked out by that, or lose the proof of an entry.
    pub(in crate::world) fn judge_ca_step(&mut self, host: HostId, ca: usize, next: CaPhase) {
        let anchors = Anchors::from(self.cluster.ca_numbered(ca).anchor());
        // An entry that is under way may still have its first signature.
        let signed_ms = self.host(host).now(self.now_us()).unix_ms.saturating_sub(self.deadlines().settle_us / 1_000);
        let is_old = |signed: &SignedSpec| {
            let value = signed.entry().ok().filter(|entry| !entry.is_deletion() && entry.timestamp.at.ms() < signed_ms);
            // A process that ends just after a rotation leaves the replaced steps on its disk. No node needs them.
            let is_replaced = |entry: &SpecEntry| matches!(&entry.value, SpecValue::Ca(step) if step.phase != CaPhase::Only && self.cluster.number_of(&step.certificate) != Some(ca));
            value
                .filter(|value| !is_replaced(value))
                .is_some_and(|value| signed.proof(&anchors, value.timestamp.signer).is_err())
        };
        let is_calm = self
            .promises
            .calm
            .disturbances
            .iter()
            .all(|fault| !fault.lasts_after(self.now_us().saturating_sub(self.deadlines().settle_us)));
        // The members are those that the manager lists, or has listed before its start.
        let is_member = |member: &HostId| match self.row(host, *member) {
            Some(row) => row.status != Status::Left,
            None => {
                let listed_us = self.host(host).started_us() + micros(self.cluster.config().alone_timeout);
                let is_joined = self.host(host).driver().is_some_and(|driver| driver.view().is_joined);
                self.host(host).remembers(self.node_id(*member)) && (!is_joined || self.now_us() < listed_us)
            }
        };
        let behind =
            self.hosts().filter(is_member).filter(|member| !self.oracle.specs.is_removed(self.node_id(*member))).find(
                |member| {
                    let trust = &self.host(*member).trust;
                    // A member has one reserve. It may have gone on to a rival rotation, and still accepts this CA.
                    let is_ready = trust.trusted.contains(&ca)
                        && trust
                            .reserve
                            .is_some_and(|reserve| reserve.ca == ca || self.is_later_rotation(*member, reserve.ca, ca));
                    trust.in_use != ca && (next == CaPhase::Only || !is_ready)
                        || next == CaPhase::Only
                            && self.host(*member).stored_specs().any(is_old)
                            && !self.excuse(Excuse::OldProofBesideFault, !is_calm)
                },
            );
        // The members do not wait for a removed manager, and may be a rotation ahead of its list. Its steps are void.
        self.promise(
            Rule::Told,
            behind.is_none() || self.excuse(Excuse::Removed, self.oracle.specs.is_removed(self.node_id(host))),
            |_| {
                format!(
                    "{host} is told that all members are ready for the step {}, but {} is not",
                    next.word(),
                    behind.unwrap_or(host)
                )
            },
        );
    }
}
