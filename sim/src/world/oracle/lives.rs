//! When each endpoint is usable at one node, event by event, and since when it has been dead there.

use std::collections::BTreeMap;

use gossipd::record::{Status, Version};

use super::observed_endpoints::{RecordKey, TableId};

/// An endpoint as a subscriber has it after an event.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sighting {
    /// The hash of the record, if it is enabled.
    pub(crate) enabled: Option<u64>,
    /// It has `owner_down_since`.
    pub(crate) is_marked: bool,
    /// It has a check or a lease, so it dies with its machine.
    pub(crate) is_watched: bool,
    /// The version of its table before the event.
    pub(crate) after: Version,
}

/// The owner of an endpoint as a subscriber has it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Owner {
    pub(crate) status: Status,
    /// The first generation after the last boot that the subscriber knows of.
    pub(crate) booted: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Life {
    last: Sighting,
    is_usable: bool,
    /// The hash of the record when it was usable last.
    used: Option<u64>,
    /// It has been seen to end after this version.
    ended_after: Version,
}

/// An endpoint that was usable before has become usable again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Revival {
    pub(crate) table: TableId,
    pub(crate) key: RecordKey,
    pub(crate) hash: u64,
    /// Its owner has to have written it after this version.
    pub(crate) dead_at: Version,
}

/// The endpoints that one subscriber has seen.
#[derive(Debug, Default)]
pub(crate) struct Lives(BTreeMap<(TableId, RecordKey), Life>);

impl Lives {
    /// An event was about this endpoint.
    pub(crate) fn endpoint(
        &mut self,
        table: TableId,
        key: RecordKey,
        seen: Sighting,
        owner: Option<Owner>,
    ) -> Option<Revival> {
        let first = Life { last: seen, is_usable: false, used: None, ended_after: Version::NONE };
        let life = self.0.entry((table, key)).or_insert(first);
        if life.last.enabled.is_some() && seen.enabled.is_none() {
            life.ended_after = seen.after;
        }
        life.last = seen;
        life.follow(table, key, owner)
    }

    /// The subscriber has dropped the table of an endpoint, which its owner has not ended: it has left the network, for example.
    pub(crate) fn forget(&mut self, table: TableId, key: RecordKey) {
        self.0.remove(&(table, key));
    }

    /// An event was about the member with this index.
    pub(crate) fn member(&mut self, index: u32, owner: Option<Owner>) -> Vec<Revival> {
        let of_owner = self.0.range_mut(((index, 0), [0; 16])..=((index, u8::MAX), [u8::MAX; 16]));
        of_owner.filter_map(|((table, key), life)| life.follow(*table, *key, owner)).collect()
    }
}

impl Life {
    fn follow(&mut self, table: TableId, key: RecordKey, owner: Option<Owner>) -> Option<Revival> {
        let owner = owner.filter(|owner| owner.status == Status::Ready && !self.last.is_marked);
        let was_usable = std::mem::replace(&mut self.is_usable, owner.is_some() && self.last.enabled.is_some());
        let (owner, hash) = owner.zip(self.last.enabled)?;
        if self.used.replace(hash) != Some(hash) || was_usable {
            return None;
        }
        let booted = owner.booted.filter(|_| self.last.is_watched);
        let died_at = booted.map_or(Version::NONE, |generation| Version { generation, seq: 0 });
        Some(Revival { table, key, hash, dead_at: self.ended_after.max(died_at) })
    }
}
