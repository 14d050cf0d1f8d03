//! Rules about specs: only authorized signers set them, none is lost, no deleted one returns, and all nodes have the same.

use gossipd::record::spec::{SpecEntry, SpecKey, SpecText};

use super::{Checks, Rule};
use crate::world::host::HostId;

pub(crate) fn words(spec: &SpecEntry) -> String {
    format!("the entry \"{}\" of {:?}", SpecText(spec), spec.timestamp.at)
}

pub(crate) fn maybe(spec: Option<&SpecEntry>) -> String {
    spec.map_or_else(|| "no spec".to_owned(), words)
}

impl Checks {
    /// A node has signed a spec. `grows`: its timestamp is later than those that the signer knows of itself.
    pub(crate) fn signed(&mut self, host: HostId, grows: bool, spec: &SpecEntry) {
        self.check(Rule::A4, grows, || format!("{host} signed {} with a lower timestamp than before", words(spec)));
    }

    /// The signer's own node has a spec.
    pub(crate) fn accepted(&mut self, host: HostId, holds: bool, spec: &SpecEntry) {
        self.check(Rule::A1, holds, || format!("{host} lacks its own {}", words(spec)));
    }

    /// An event contains the previous spec.
    pub(crate) fn spec_before(&mut self, host: HostId, is_same: bool, key: &SpecKey) {
        self.check(Rule::Events, is_same, || format!("{host}: wrong old value of {key:?}"));
    }

    /// A node has a spec. `is_genuine`: it was signed as it is.
    pub(crate) fn genuine(&mut self, host: HostId, is_genuine: bool, spec: &SpecEntry) {
        self.check(Rule::A3, is_genuine, || format!("{host} has {}, which no node signed", words(spec)));
    }

    /// A node has replaced or dropped a spec.
    pub(crate) fn spec_replaced(&mut self, host: HostId, allowed: bool, old: &SpecEntry, new: Option<&SpecEntry>) {
        self.check(Rule::A1, allowed, || format!("{host} replaced {} with {}", words(old), maybe(new)));
    }

    /// A label or register was deleted. `held`: the value that the node has nevertheless.
    pub(crate) fn stays_deleted(&mut self, host: HostId, held: Option<&SpecEntry>) {
        self.check(Rule::A5, held.is_none(), || format!("{host} has {}, which was deleted", maybe(held)));
    }

    /// A node received a spec that it must refuse.
    pub(crate) fn forged(&mut self, host: HostId, is_unchanged: bool, what: &str) {
        self.check(Rule::A3, is_unchanged, || format!("{host} accepted {what}"));
    }

    /// A node has joined. `missing`: a spec that its peer has.
    pub(crate) fn joined(&mut self, host: HostId, missing: Option<&SpecEntry>) {
        self.check(Rule::Joined, missing.is_none(), || format!("{host} lacks {}", maybe(missing)));
    }

    /// A signer was told that all members have a spec. `without`: a member that has not.
    pub(crate) fn acked(&mut self, host: HostId, without: Option<HostId>, spec: &SpecEntry) {
        self.check(Rule::Acks, without.is_none(), || format!("{host} was told that {without:?} has {}", words(spec)));
    }

    /// A node that knows of a removal lists the removed node, or not.
    pub(crate) fn lists_removed(&mut self, host: HostId, subject: HostId, does: bool) {
        self.check(Rule::Removed, !does, || format!("{host} lists {subject}"));
    }

    /// A node reports that it was removed.
    pub(crate) fn removal(&mut self, host: HostId, is_removed: bool) {
        self.check(Rule::A3, is_removed, || format!("{host} was not removed"));
    }

    /// The members in a listing have their specs.
    pub(crate) fn listed_specs(&mut self, host: HostId, wrong: Option<&str>) {
        self.check(Rule::Specs, wrong.is_none(), || format!("{host} lists {}", wrong.unwrap_or_default()));
    }

    /// Two nodes have the same specs. `odd`: a spec that only one of them has.
    pub(crate) fn same_specs(&mut self, hosts: [HostId; 2], odd: Option<&SpecEntry>) {
        let [one, other] = hosts;
        self.check(Rule::A2, odd.is_none(), || format!("only one of {one} and {other} has {}", maybe(odd)));
    }

    /// The signer of a spec in force was authorized.
    pub(crate) fn authorized(&mut self, host: HostId, is_authorized: bool, spec: &SpecEntry) {
        self.check(Rule::A3, is_authorized, || format!("{host} has {}, whose signer was not authorized", words(spec)));
    }

    /// An expected spec is in force.
    pub(crate) fn in_force(&mut self, host: HostId, held: Option<&SpecEntry>, expected: &SpecEntry) {
        let is_same = held.is_some_and(|held| held.timestamp == expected.timestamp);
        self.check(Rule::A1, is_same, || format!("{host} has {} instead of {}", maybe(held), words(expected)));
    }
}
