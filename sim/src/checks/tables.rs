//! Rules about endpoint tables: nodes have what the owners wrote, version by version, with the right marks.

use std::fmt;

use gossipd::record::Version;
use gossipd::wire::endpoint_delta::{Delta, Scope};

use super::{Checks, Rule};
use crate::scenario::write_workload::ATTACHMENTS;
use crate::world::host::HostId;
use crate::world::oracle::observed_endpoints::TableId;

/// A table, by the host of its owner and its network.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableName(Option<HostId>, u8);

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            ATTACHMENTS => f.write_str("the attachments")?,
            network => write!(f, "the table in network {network}")?,
        }
        self.0.map_or(Ok(()), |host| write!(f, " of {host}"))
    }
}

impl Checks {
    /// The next member runs on this host.
    pub(crate) fn add_owner(&mut self, host: HostId) {
        self.owners.push(host);
    }

    pub(crate) fn name(&self, (owner, network): TableId) -> TableName {
        TableName(self.owners.get(owner as usize).copied(), network)
    }

    /// An owner has put a delta in force. `follows`: it continues the previous version.
    pub(crate) fn delta_stored(&mut self, host: HostId, follows: bool, delta: &Delta) {
        self.check(Rule::E2, follows, || format!("{host} writes {:?} after {:?}", delta.history, delta.since));
    }

    /// An owner has put a delta in force. `is_allowed`: its disk has the changes, or they need none.
    pub(crate) fn in_force_when_stored(&mut self, host: HostId, is_allowed: bool, delta: &Delta) {
        self.check(Rule::E11, is_allowed, || {
            format!("{host} has {:?} of {:?} in force before its disk", delta.version(), delta.scope)
        });
    }

    /// An owner writes. `is_expected`: a local program writes, or the disk was lost.
    pub(crate) fn not_repeated(&mut self, host: HostId, is_expected: bool, delta: &Delta) {
        self.check(Rule::E5, is_expected, || format!("{host} writes {:?} of {:?} again", delta.version(), delta.scope));
    }

    /// A node starts with the tables on its disk.
    pub(crate) fn own_tables(&mut self, host: HostId, is_same: bool, scope: Scope) {
        self.check(Rule::E5, is_same, || format!("{host} has another table than on its disk: {scope:?}"));
    }

    /// A node reports a record that its owner wrote.
    pub(crate) fn record_written(&mut self, host: HostId, was_written: bool, what: impl FnOnce() -> String) {
        self.check(Rule::E1, was_written, || format!("{host} shows {}, which its owner never wrote", what()));
    }

    /// An event contains the previous record.
    pub(crate) fn record_before(&mut self, host: HostId, is_same: bool, table: &TableId) {
        let table = self.name(*table);
        self.check(Rule::Tables, is_same, || format!("{host}: wrong old value of a record of {table}"));
    }

    /// A record has the mark that belongs to the status of its owner.
    pub(crate) fn marked(&mut self, host: HostId, is_right: bool, table: &TableId) {
        let table = self.name(*table);
        self.check(Rule::E4, is_right, || format!("{host} has a wrong mark in {table}"));
    }

    /// A node has records of a network.
    pub(crate) fn attached(&mut self, host: HostId, is_attached: bool, network: u8) {
        self.check(Rule::E10, is_attached, || format!("{host} is not attached to network {network}"));
    }

    /// The version of a table at a node has changed.
    pub(crate) fn version(&mut self, host: HostId, grows: bool, table: TableId, versions: (Version, Version)) {
        let table = self.name(table);
        self.check(Rule::E2, grows, || format!("{host}, {table}: {versions:?}"));
    }

    /// A table has the content that its owner wrote at that version.
    pub(crate) fn content(&mut self, host: HostId, is_same: bool, table: TableId, held: Version) {
        let table = self.name(table);
        self.check(Rule::E2, is_same, || format!("{host} has another content of {table} at {held:?}"));
    }

    /// A record has appeared. `deleted`: the version that had deleted it.
    pub(crate) fn resurrected(&mut self, host: HostId, deleted: Option<Version>, table: TableId, held: Version) {
        let table = self.name(table);
        self.check(Rule::E3, deleted.is_none(), || {
            format!("{host} shows a record of {table} at {held:?} that was deleted at {deleted:?}")
        });
    }

    /// After recovery: all nodes have the owners' tables.
    pub(crate) fn tables_agree(&mut self, agree: bool, what: impl FnOnce() -> String) {
        self.check(Rule::E8, agree, what);
    }

    /// Two nodes with equal tables report the same address conflicts.
    pub(crate) fn conflicts_agree(&mut self, hosts: [HostId; 2], is_same: bool) {
        let [one, other] = hosts;
        self.check(Rule::E8, is_same, || format!("{one} and {other} report different address conflicts"));
    }

    /// After recovery: the number of lost tables that are still shown, and of those that are gone.
    pub(crate) fn lost_tables(&mut self, shown: usize, gone: usize) {
        if shown + gone > 0 {
            self.check(Rule::E6, shown == 0, || format!("{shown} lost tables are still shown"));
        }
    }

    /// The digests of two nodes were compared, and their tables.
    pub(crate) fn digests(&mut self, hosts: [HostId; 2], equal_is_right: bool, different_is_right: bool, scope: Scope) {
        let [one, other] = hosts;
        self.check(Rule::E7, equal_is_right, || format!("{one} and {other}: equal digests, different {scope:?}"));
        self.check(Rule::E7, different_is_right, || format!("{one} and {other}: different digests, equal {scope:?}"));
    }

    /// The tables of a node equal its events. `odd`: a table that differs.
    pub(crate) fn tables_equal_events(&mut self, host: HostId, is_same: bool, odd: Option<TableId>) {
        let table = self.name(odd.unwrap_or_default());
        self.check(Rule::Tables, is_same, || {
            format!("{host} has other records than its events tell, such as in {table}")
        });
    }
}
