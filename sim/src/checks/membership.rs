//! Rules about what one node may report of another.

use gossipd::record::Status;

use super::{Checks, Rule};
use crate::world::host::HostId;
use crate::world::oracle::observed_members::Row;

/// One node lists another one differently. The oracle adds the true state.
#[derive(Debug)]
pub struct StatusTransition<'a> {
    /// The host of the node that lists.
    pub observer: HostId,
    /// The host of the listed node.
    pub subject: HostId,
    /// The previous row, as the event gives it.
    pub reported: Option<&'a Row>,
    /// The previous row.
    pub old: Option<&'a Row>,
    /// The present row.
    pub new: Option<&'a Row>,
    /// The subject really had this generation and address.
    pub identity_existed: bool,
    /// The highest incarnation of the subject's latest generation; none: the row has another generation.
    pub incarnation_max: Option<u16>,
    /// The subject has left in this generation.
    pub has_left: bool,
    /// No fault can have kept the news of that leave from the observer.
    pub must_know_leave: bool,
    /// The observer lists another active node at the same address.
    pub shares_address: bool,
    /// Both nodes are healthy, and the network has no loss and no faults.
    pub is_calm: bool,
}

impl StatusTransition<'_> {
    fn words(&self) -> String {
        let row = |row: Option<&Row>| {
            row.map_or_else(
                || "not listed".to_owned(),
                |row| {
                    let Row { identity, status, incarnation, .. } = row;
                    format!("{} {}/{incarnation} at {}", status.word(), identity.generation, identity.addr)
                },
            )
        };
        let Self { observer, subject, old, new, .. } = self;
        format!("{observer} lists {subject}: {} -> {}", row(*old), row(*new))
    }

    /// M1. A new identity may have any status: the observer may have missed earlier ones.
    fn is_legal(&self) -> bool {
        let (Some(old), Some(new)) = (self.old, self.new) else { return true };
        if new.identity != old.identity || new.status == old.status {
            return true;
        }
        match (old.status, new.status) {
            (Status::Ready, Status::Suspect | Status::Down) | (Status::Suspect, Status::Down) => true,
            (Status::Suspect, Status::Ready) => new.incarnation > old.incarnation,
            (Status::Ready | Status::Suspect | Status::Down, Status::Left) => true,
            _ => false,
        }
    }

    /// M2.
    fn grows(&self) -> bool {
        let (Some(old), Some(new)) = (self.old, self.new) else { return true };
        let identity = |row: &Row| (row.identity.generation, row.identity.addr);
        if identity(old) != identity(new) {
            return identity(old) < identity(new);
        }
        // `down` is final for any incarnation.
        new.incarnation >= old.incarnation || matches!(new.status, Status::Down | Status::Left)
    }
}

impl Checks {
    /// One node lists another one differently.
    pub(crate) fn transition(&mut self, transition: &StatusTransition<'_>) {
        let words = || transition.words();
        let is_same = transition.reported.map(Row::reported) == transition.old.map(Row::reported);
        self.check(Rule::Events, is_same, || format!("{}, the event has another old value", transition.words()));
        self.check(Rule::M1, transition.is_legal(), words);
        self.check(Rule::M2, transition.grows(), words);
        self.check(Rule::M7, transition.identity_existed, words);
        let Some(new) = transition.new else { return };
        if let Some(max) = transition.incarnation_max {
            self.check(Rule::M3, new.incarnation <= max, || format!("{}, its highest was {max}", transition.words()));
        }
        if !transition.shares_address {
            self.check(Rule::M5, true, words);
        }
        let is_suspected = matches!(new.status, Status::Suspect | Status::Down);
        if new.status == Status::Left {
            self.check(Rule::M1, transition.has_left, || format!("{}, it has not left", transition.words()));
        }
        if transition.has_left
            && transition.must_know_leave
            && transition.old.is_none_or(|old| old.status != new.status)
        {
            self.check(Rule::M10, !is_suspected, words);
        }
        if transition.is_calm && self.is_enabled(Rule::D3) {
            self.check(Rule::D3, !is_suspected, words);
        }
    }

    /// The probes of a healthy node have given a status to a healthy node behind a broken link. `bridge` reaches both.
    pub(crate) fn bridged(&mut self, [observer, subject, bridge]: [HostId; 3], status: Status) {
        self.check(Rule::D8, status != Status::Down, || {
            format!("{observer} declares {subject} down, although {bridge} reaches both")
        });
    }

    /// A healthy node has listed two active nodes at one address for too long.
    pub(crate) fn shared_address(&mut self, observer: HostId, subjects: [HostId; 2], for_us: u64) {
        let [one, other] = subjects;
        self.check(Rule::M5, false, || format!("{observer} lists {one} and {other} at one address for {for_us} µs"));
    }

    /// A node lists itself.
    pub(crate) fn own(&mut self, observer: HostId, status: Option<Status>) {
        self.check(Rule::M4, status != Some(Status::Down), || format!("{observer}"));
    }

    /// A node lists an id that no node ever had.
    pub(crate) fn unknown_node(&mut self, observer: HostId, id: &str) {
        self.check(Rule::M7, false, || format!("{observer} lists {id}"));
    }

    /// An event has a revision. `follows`: there is no gap.
    pub(crate) fn revision(&mut self, observer: HostId, follows: bool, revision: u64) {
        self.check(Rule::Events, follows, || format!("{observer}: revision {revision}"));
    }

    /// A node reports a second node with its id.
    pub(crate) fn conflict(&mut self, observer: HostId, what: impl FnOnce() -> String) {
        let is_real = self.clones.contains(&observer);
        self.check(Rule::Conflict, is_real, what);
    }

    /// These hosts have the same node id.
    pub(crate) fn clones(&mut self, hosts: [HostId; 2]) {
        self.clones.extend(hosts);
    }

    /// A datagram arrived that no member sent in this form.
    pub(crate) fn hostile_datagram(&mut self, host: HostId, is_unchanged: bool, is_counted: bool) {
        self.check(Rule::M8, is_unchanged, || format!("{host} changed its state"));
        self.check(Rule::M9, is_unchanged && is_counted, || {
            format!("{host}: state unchanged: {is_unchanged}, counted: {is_counted}")
        });
    }

    /// A node persists a generation.
    pub(crate) fn persisted(&mut self, host: HostId, grows: bool, generation: u64) {
        self.check(Rule::Persist, grows, || format!("{host}: {generation}"));
    }

    /// The member list of a node was compared with foca's.
    pub(crate) fn mirror(&mut self, host: HostId, errors: &[String]) {
        self.check(Rule::Mirror, errors.is_empty(), || format!("{host}: {}", errors.join("; ")));
    }

    /// The whole listing of a node was compared with its events. `existing`: the number of nodes that ever existed.
    pub(crate) fn listing(&mut self, host: HostId, is_same: bool, existing: usize, members: usize, swim_errors: u64) {
        self.check(Rule::M6, is_same, || format!("{host}"));
        self.check(Rule::Q4, members <= existing, || format!("{host} lists {members} of {existing} nodes"));
        self.check(Rule::Foca, swim_errors == 0, || format!("{host}: {swim_errors}"));
    }

    /// The run is over. `missed`: observers that have not detected a crash.
    pub(crate) fn crash_seen(&mut self, subject: HostId, missed: usize) {
        if self.is_enabled(Rule::D1) {
            self.check(Rule::D1, missed == 0, || format!("{missed} nodes have not detected the crash of {subject}"));
        }
    }

    /// The run of an isolated node is over. `reports`: how often it reported that it is isolated.
    pub(crate) fn isolated(&mut self, reports: u64, suspicions: u64) {
        if self.is_enabled(Rule::D7) {
            self.check(Rule::D7, reports > 0 && suspicions == 0, || {
                format!("{reports} reports of isolation, {suspicions} suspicions of healthy nodes")
            });
        }
    }
}
