//! A look into the empty volumes of this machine after each write of a service that mounts one of them. A script may have restored a backup
//! a moment before, and no event tells of new files. A slot without a home waits for this look.

use std::collections::BTreeMap;

use gossipd::record::NodeId;

use crate::cluster::Tables;
use crate::cluster::stamps::Stamp;
use crate::model::document::Document;
use crate::model::protocol::Rules;
use crate::model::volumes::state::OnDisk;

/// The indexes of services, by their ids.
pub(super) type Indexes = BTreeMap<String, u64>;

#[derive(Debug, Default)]
pub(super) struct FreshLooks {
    /// See [`Announcement::surveyed`](crate::model::volumes::announcement::Announcement::surveyed).
    pub(super) surveyed: Indexes,
    /// The tables at the last question.
    read: Option<Stamp>,
    is_looking: bool,
}

impl FreshLooks {
    /// The services for which a look is due.
    pub(super) fn due(&mut self, tables: &Tables, me: NodeId) -> Option<Indexes> {
        if self.is_looking || self.read.replace(tables.stamps.all_services) == self.read {
            return None;
        }
        let machine = tables.volumes.machines.get(me)?;
        let is_empty = |name: &str| machine.volumes.get(name).is_some_and(|volume| volume.on_disk() == OnDisk::Empty);
        let has_empty = machine.volumes.keys().any(|name| is_empty(name));
        let may_write_one = |document: &Document| {
            let mut written = document.spec.volumes_of_node(Rules::of(document.rules), true);
            has_empty && written.any(|source| source.contains("{{") || is_empty(source))
        };
        let services = tables.services.all().filter(|document| may_write_one(document));
        let wanted: Indexes = services.map(|document| (document.id.clone(), document.index)).collect();

        self.surveyed.retain(|id, _| wanted.contains_key(id));
        self.is_looking = wanted != self.surveyed;
        self.is_looking.then_some(wanted)
    }

    pub(super) fn looked(&mut self, services: Indexes) {
        *self = Self { surveyed: services, read: None, is_looking: false };
    }
}
