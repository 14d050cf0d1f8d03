//! What programs on this node have applied of the endpoint tables, such as the network agent.
//!
//! A program reports the last revision that it has applied ([`Command::Applied`](crate::node::Command::Applied)). While it
//! reports, this node acknowledges a version of a table only when the program has applied it. So `--wait` returns when new
//! connections follow the change, and not already when the daemons know of it.
//!
//! When a version is asked for first, all its changes have a revision already. The version counts as applied when the program
//! reports the revision of that moment.
//!
//! # Programs that follow some services
//! A proxy whose reload fails must not hold up the deploys of other services. So such a program
//! ([`Command::AppliedOfServices`](crate::node::Command::AppliedOfServices)) delays only
//! - a version that has changed an endpoint of one of its services, and
//! - a [question](ServiceTag::question) about one of its services, or about all services.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::store::RecordChange;
use crate::record::{NodeId, Version};
use crate::reserved::fnv1a_32;
use crate::wire::endpoint_delta::{Delta, Scope, VersionRef};

/// Versions that are remembered. An older one gets a later revision if it is asked for again, and waits longer.
const VERSIONS_MAX: usize = 256;
/// The upper 16 bits of a question that names a service. The tag and a nonce follow, with [`FIELD_BITS`] each.
const QUESTION: u64 = 0xa55e;
const FIELD_BITS: u32 = 24;
const FIELD_MASK: u64 = (1 << FIELD_BITS) - 1;

/// A short hash of the name of a service. Two names with the same tag only wait for each other's programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceTag(u64);

impl ServiceTag {
    /// Stands for each service.
    pub const ALL: Self = Self(FIELD_MASK);
    /// Stands for no service.
    pub const NONE: Self = Self(0);

    /// Stands for the clients of programs without write access. They delay only a question with this tag.
    pub const READERS: Self = Self(0x7e_ade5);

    /// FNV-1a of the name, between the two constants.
    pub fn of(service: &str) -> Self {
        Self(1 + u64::from(fnv1a_32(service.bytes())) % (FIELD_MASK - 1))
    }

    /// A version of a node's attachments from before its first generation. Each node has it, and acknowledges it when the programs
    /// that follow this service have applied all that the node knows. Each question needs another `nonce`.
    ///
    /// To a node that does not know tags, it is a question about all programs.
    pub const fn question(self, nonce: u64) -> Version {
        Version { generation: 0, seq: QUESTION << (2 * FIELD_BITS) | self.0 << FIELD_BITS | nonce & FIELD_MASK }
    }

    /// Whether a program that follows this service delays a question.
    const fn is_asked_by(self, question: Version) -> bool {
        let asked = question.seq >> FIELD_BITS & FIELD_MASK;
        let names_service = question.seq >> (2 * FIELD_BITS) == QUESTION && asked != Self::ALL.0;
        if self.0 == Self::READERS.0 || names_service && asked == Self::READERS.0 {
            return names_service && asked == self.0;
        }
        !names_service || asked == self.0 || asked != Self::NONE.0 && self.0 == Self::ALL.0
    }
}

/// A service in one table.
type Place = (Scope, NodeId, ServiceTag);

/// Changes of a service in one table, which a program has not applied yet.
#[derive(Debug, Clone, Copy)]
struct Unapplied {
    /// The version before the first change.
    since: Version,
    /// The version and the revision after the last change.
    until: Version,
    revision: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct AppliedChanges {
    /// The last revision of the programs that follow everything; none: no such program reports.
    reported: Option<u64>,
    /// The same for the programs that follow some services.
    of_services: BTreeMap<ServiceTag, u64>,
    unapplied: BTreeMap<Place, Unapplied>,
    /// Versions that this node has, and the revisions that include them.
    versions: VecDeque<(VersionRef, u64)>,
}

impl AppliedChanges {
    /// A program has applied all changes up to a revision; `None`: no program reports any more.
    pub(super) fn report(&mut self, revision: Option<u64>) {
        self.reported = revision;
    }

    /// Replaces the revisions of the programs that follow some services.
    pub(super) fn report_services(&mut self, revisions: BTreeMap<ServiceTag, u64>) {
        self.unapplied.retain(|(.., tag), changes| revisions.get(tag).is_some_and(|done| *done < changes.revision));
        self.of_services = revisions;
    }

    /// Whether a program reports.
    pub(super) fn is_reported(&self) -> bool {
        self.reported.is_some() || !self.of_services.is_empty()
    }

    /// The followed services that these changes are about.
    pub(super) fn followed_in(&self, changes: &[RecordChange]) -> BTreeSet<Place> {
        let mut places = BTreeSet::new();
        if self.of_services.is_empty() {
            return places;
        }
        for change in changes {
            let RecordChange::Endpoint { name, old, new } = change else { continue };
            let services = old.iter().chain(new).filter_map(|endpoint| endpoint.service.as_ref());
            let tags = services.flat_map(|service| [ServiceTag::of(&service.name), ServiceTag::ALL]);
            let followed = tags.filter(|tag| self.of_services.contains_key(tag));
            places.extend(followed.map(|tag| (Scope::Network(name.network), name.owner, tag)));
        }
        places
    }

    /// These deltas have changed the services in `places`, up to a revision.
    pub(super) fn changed(&mut self, places: BTreeSet<Place>, deltas: &[Arc<Delta>], revision: u64) {
        for place @ (scope, owner, _) in places {
            for delta in deltas.iter().filter(|delta| delta.scope == scope && delta.owner == owner) {
                let since = self.unapplied.get(&place).map_or(delta.since, |earlier| earlier.since.min(delta.since));
                self.unapplied.insert(place, Unapplied { since, until: delta.version(), revision });
            }
        }
    }

    /// Whether a version that this node has is applied. `revision` is the present one.
    pub(super) fn includes(&mut self, version: VersionRef, revision: u64) -> bool {
        let Some(lowest) = self.of_services.values().copied().chain(self.reported).min() else { return true };
        let known = self.versions.iter().find(|(known, _)| *known == version).map(|(_, needed)| *needed);
        if known.is_none() && revision > lowest {
            if self.versions.len() == VERSIONS_MAX {
                self.versions.pop_front();
            }
            self.versions.push_back((version, revision));
        }

        let needed = known.unwrap_or(revision);
        let is_done = |(tag, done): (&ServiceTag, &u64)| needed <= *done || !self.concerns(version, *tag);
        self.reported.is_none_or(|done| needed <= done) && self.of_services.iter().all(is_done)
    }

    /// Whether a version waits for a program that follows a service, and is behind.
    fn concerns(&self, VersionRef { scope, owner, version }: VersionRef, tag: ServiceTag) -> bool {
        if scope == Scope::Attachments && version.generation == 0 {
            return tag.is_asked_by(version);
        }
        let changes = self.unapplied.get(&(scope, owner, tag));
        changes.is_some_and(|changes| changes.since < version && version <= changes.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn question_waits_for_the_programs_of_its_service_and_one_without_a_tag_for_all() {
        let (web, db) = (ServiceTag::of("web"), ServiceTag::of("db"));
        assert_eq!(web.question(7).seq >> 48, 0xa55e, "nodes of other versions read this");
        let untagged = Version { generation: 0, seq: 0x1234_5678_9abc_def0 };
        let rows = [
            (web.question(1), [true, false, true, false]),
            (ServiceTag::NONE.question(2), [false, false, false, false]),
            (ServiceTag::ALL.question(u64::MAX), [true, true, true, false]),
            (ServiceTag::READERS.question(3), [false, false, false, true]),
            (untagged, [true, true, true, false]),
        ];
        for (question, waits) in rows {
            assert_eq!(
                [web, db, ServiceTag::ALL, ServiceTag::READERS].map(|tag| tag.is_asked_by(question)),
                waits,
                "{question:?}"
            );
        }
    }
}
