//! Backups of a node's disk, and their restore as `docs/operations.md` describes it.

use gossipd::record::spec::SpecEntry;

use super::World;
use super::host::HostId;
use super::rare_states::Rare;

impl World {
    /// `gossipctl backup` on `host`. An operator lets a CA rotation end first.
    pub(super) fn back_up(&mut self, host: HostId) {
        if self.node(host).is_some_and(|node| node.authorities().change.is_none()) {
            self.host_mut(host).back_up();
        }
    }

    /// Whether `host` has a backup that the manual lets an operator restore: it is not older than a CA. A removed node is refused anyway.
    pub(crate) fn has_backup(&self, host: HostId) -> bool {
        let target = self.host(host);
        target.ca_of_backup().is_some_and(|ca| target.is_removed() || ca == self.cluster.latest_ca())
    }

    /// Replaces the disk of `host` by its backup. All that the node has stored since is lost.
    pub(super) fn restore_backup(&mut self, host: HostId) {
        if !self.has_backup(host) {
            return;
        }
        self.log(host, || "is restored from its backup".to_owned());
        let was_removed = self.host(host).is_removed();
        self.host_mut(host).restore_backup();
        if was_removed {
            return;
        }

        let (owner, id) = (self.owner(host), self.node_id(host));
        self.oracle.endpoints.await_backup(owner);
        self.forget_told_writes(host);
        self.forget_address(host, None);
        self.note_addresses(host, self.host(host).stored_contacts().to_vec());

        let entries = self.oracle.specs.all().iter().map(|accepted| &**accepted.spec());
        let lost: Vec<&SpecEntry> = entries.filter(|entry| !self.is_stored(host, entry)).collect();
        let has_deleted_value = lost.iter().any(|entry| entry.is_deletion() && self.has_stored_value(host, entry));
        let lost: Vec<_> = lost.into_iter().map(|entry| entry.timestamp).collect();
        self.reach_if(Rare::RestoredValue, has_deleted_value);
        self.oracle.specs.stop(host, &lost);
        self.oracle.deletions.forget_keeper(id);
    }

    /// Whether the disk of `host` has a value with the key of this entry.
    fn has_stored_value(&self, host: HostId, entry: &SpecEntry) -> bool {
        let mut stored = self.host(host).stored_specs().filter_map(|signed| signed.entry().ok());
        stored.any(|stored| stored.key() == entry.key() && !stored.is_deletion())
    }
}
