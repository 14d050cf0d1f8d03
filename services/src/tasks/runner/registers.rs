//! Deletes the registers that agents have written for services that are gone. One manager is enough for that; if several do it, no harm is done.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd::record::NodeId;
use tokio::time::Instant;

use crate::cluster::Tables;

/// Time between two searches for registers of services that are gone.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a service has to be gone until its registers are deleted: its spec may arrive later than they do.
const ORPHAN_GRACE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Registers {
    /// Since when there are registers of services that are gone.
    orphans: BTreeMap<String, Instant>,
    /// When this node has last looked for such registers.
    searched: Option<Instant>,
    /// Something has changed since then.
    is_old: bool,
    /// Registers to write, with their values. What fails is due again later.
    pub(super) due: Vec<(String, Option<String>)>,
}

impl Registers {
    /// Forgets services that are gone. The deciding manager deletes their registers, too. `is_changed`: registers or members may have changed.
    pub(super) fn clean_up(&mut self, tables: &Tables, me: NodeId, is_changed: bool) {
        self.is_old |= is_changed;
        if !self.is_old && self.orphans.is_empty() {
            return;
        }
        let exists = |id: &str| tables.services.with_id(id).is_some();
        if self.searched.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        self.searched = Some(Instant::now());
        self.is_old = false;
        // A service that this version cannot read may be one of them.
        let may_delete = tables.decides(me) && tables.services.unreadable().next().is_none();
        let mut orphans = BTreeMap::<_, Vec<_>>::new();
        if may_delete {
            let addresses = tables.virtual_addresses.orphans(exists);
            let all =
                tables.completions.orphans(exists).into_iter().chain(tables.pasts.orphans(exists)).chain(addresses);
            all.for_each(|(service, mut names)| orphans.entry(service).or_default().append(&mut names));
        }
        self.orphans.retain(|service, _| orphans.contains_key(service));
        for (service, names) in orphans {
            let since = self.orphans.entry(service).or_insert_with(Instant::now);
            if since.elapsed() >= ORPHAN_GRACE {
                *since = Instant::now();
                self.due.extend(names.into_iter().map(|name| (name, None)));
            }
        }
    }
}
