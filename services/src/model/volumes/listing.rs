//! What a list of the engine means for the known volumes of its machine, and what a look at their folders means. Pure.
//!
//! A volume leaves the description only on evidence of its removal: the engine's event, or a list from the folder and the disk that had the
//! volume. Otherwise it is [missing](Missing). `listing.txt` has a row for each arm. A change begins there.

use super::disks::Absence;
use super::inventory::{Inventory, Listed, Mark};
use super::machine::{Machine, Missing, Volume};
use super::root::Root;
use crate::model::ids::fnv1a;

/// What a list says about a known volume.
#[derive(Debug, Clone, Copy)]
enum Sighting<'a> {
    Present(&'a Listed),
    /// The engine lists another volume of that name.
    Namesake(Option<Absence>),
    /// The list lacks the volume, which may return.
    Unlisted,
    Removed,
}

/// A known volume beside a list.
struct Comparison<'a, 'b> {
    name: &'b str,
    volume: &'b Volume,
    /// The folder that has had the volume.
    folder: Mark,
    inventory: &'a Inventory,
}

impl<'a> Comparison<'a, '_> {
    fn sighting(&self) -> Sighting<'a> {
        self.inventory.volumes.get(self.name).map_or_else(|| self.of_unlisted(), |listed| self.of_listed(listed))
    }

    fn of_listed(&self, listed: &'a Listed) -> Sighting<'a> {
        let Self { name, volume, folder, inventory } = *self;
        let is_it = |is_it| if is_it { Sighting::Present(listed) } else { Sighting::Namesake(None) };
        let absence = inventory.roots.get(name).and_then(|root| volume.absence(root));
        match absence.filter(|_| folder == inventory.folder) {
            // The data is on a file server, whatever disk the engine has.
            _ if listed.export != 0 && listed.export == volume.export => Sighting::Present(listed),
            // The mark is right, and the folder of the volume is not.
            Some(absence) => Sighting::Namesake(Some(absence)),
            // A plugin keeps its volumes apart from the engine's folder.
            None if listed.is_of_plugin => is_it(volume.is_of_plugin || volume.is_planned || folder == 0),
            // Without a mark, only its content tells a volume that is back from a namesake.
            None if folder == 0 => is_it(volume.missing.is_none() || !listed.is_empty),
            None => is_it(folder == inventory.folder),
        }
    }

    fn of_unlisted(&self) -> Sighting<'a> {
        let Self { name, volume, folder, inventory } = *self;
        match folder {
            // The list is from another disk.
            _ if folder != inventory.folder => Sighting::Unlisted,
            // A copy of the engine's folder has the same mark, but lacks the volumes that are newer.
            _ if !self.is_disk_present() => Sighting::Unlisted,
            // No task has created it.
            _ if volume.is_planned => Sighting::Removed,
            // Without a mark, the list may be from another disk.
            0 => Sighting::Unlisted,
            // A plugin that does not run lists nothing.
            _ if volume.is_of_plugin => Sighting::Unlisted,
            // The disk was mounted after the engine had started.
            _ if inventory.unlisted.contains(name) => Sighting::Unlisted,
            _ => Sighting::Removed,
        }
    }

    fn is_disk_present(&self) -> bool {
        let Self { name, volume, inventory, .. } = *self;
        let by_stamp = || volume.root_stamp.is_none_or(|recorded| inventory.mounts.contains(&recorded.mount));
        volume.disks.is_present(inventory.roots.get(name)).unwrap_or_else(by_stamp)
    }
}

impl Machine {
    /// Takes the list of the engine. `is_coming`: whether a task is about to create a volume that the list lacks.
    pub(crate) fn set_listed(&mut self, inventory: &Inventory, is_coming: impl Fn(&str) -> bool, stamp: u64) {
        let before = std::mem::replace(&mut self.folder, inventory.folder);
        for (name, mut volume) in std::mem::take(&mut self.volumes) {
            if let Some(root) = inventory.roots.get(&name) {
                volume.disks.find_uuid(root);
            }
            let folder = volume.missing.map_or(before, |missing| missing.folder);
            let is_used = !volume.uses.is_empty();
            // Volumes without uses are kept for the last folder only: some machines get a new disk with each boot.
            let is_recent = folder != 0 && (folder == before || before == inventory.folder);
            let may_have_data = is_recent && !volume.is_empty && !volume.is_of_plugin;

            let comparison = Comparison { name: &name, volume: &volume, folder, inventory };
            let next = match comparison.sighting() {
                Sighting::Present(listed) => volume.see(listed).see_root(inventory.roots.get(&name)),
                Sighting::Namesake(absence) if is_used => volume.miss(Missing::new(folder, true, absence)),
                Sighting::Unlisted if is_used || may_have_data => volume.miss(Missing::new(folder, false, None)),
                Sighting::Namesake(_) | Sighting::Unlisted => continue,
                Sighting::Removed if volume.is_planned && is_coming(&name) => volume,
                Sighting::Removed => {
                    self.remember_removed(name, volume.uses);
                    continue;
                }
            };
            self.volumes.insert(name, next);
        }

        for (name, listed) in &inventory.volumes {
            self.volumes.entry(name.clone()).or_insert_with(|| Volume { stamp, ..Volume::default() }.see(listed));
        }
        self.devices.clone_from(&inventory.devices);
        self.renew_stamps();
    }

    /// A task starts on its home, which has this folder.
    pub(crate) fn start_on(&mut self, name: &str, root: &Root, now_ms: u64) {
        let is_right = |volume: &&mut Volume| volume.missing.is_none() && volume.absence(root).is_none();
        let Some(volume) = self.volumes.get_mut(name).filter(is_right) else { return };
        if volume.disks.folder.is_none() && !root.is_in_memory {
            volume.doubt = volume.root_stamp.filter(|stamp| !stamp.is_of(root)).and_then(|stamp| stamp.doubt(root));
        }
        volume.disks.start_on(root, now_ms);
        self.renew_stamps();
    }

    /// The names and the paths of the homes that had no files at the last look, and fit a condition.
    pub(crate) fn empty_homes(&self, is_meant: impl Fn(&Volume) -> bool) -> Vec<(String, String)> {
        let with_path = |(name, volume): (&String, &Volume)| {
            let folder = volume.disks.folder.as_ref().filter(|folder| !folder.had_files && is_meant(volume))?;
            Some((name.clone(), folder.path.clone()))
        };
        self.volumes.iter().filter_map(with_path).collect()
    }

    /// One of these homes has got files.
    pub(crate) fn note_files(&mut self, name: &str) {
        if let Some(folder) = self.volumes.get_mut(name).and_then(|volume| volume.disks.folder.as_mut()) {
            folder.had_files = true;
        }
        self.renew_stamps();
    }

    /// Keeps the [records for the way back](super::root_stamp) up to date.
    fn renew_stamps(&mut self) {
        for (name, volume) in self.volumes.iter_mut().filter(|(_, volume)| volume.disks.folder.is_some()) {
            let folder = volume.missing.map_or(self.folder, |missing| missing.folder);
            volume.root_stamp = volume.disks.stamp(stamp_id(folder, name), volume.stamp);
        }
    }
}

/// The id that gossipd 0.6.0 gives the stamps of a volume.
fn stamp_id(folder: Mark, name: &str) -> u64 {
    folder ^ fnv1a(name.bytes())
}

impl Volume {
    /// See [`Disks::absence`](super::disks::Disks::absence).
    pub(crate) fn absence(&self, root: &Root) -> Option<Absence> {
        self.disks.absence(self.root_stamp, root)
    }

    /// Whether the agent records the disk of this volume.
    pub(crate) const fn is_watched(&self) -> bool {
        !self.uses.is_empty() && self.export == 0
    }

    /// Whether a second disk has the UUID of its file system.
    pub(crate) fn has_twin(&self) -> bool {
        self.missing.is_none() && self.disks.folder.as_ref().is_some_and(|folder| folder.has_twin)
    }

    fn see_root(mut self, root: Option<&Root>) -> Self {
        if let Some(root) = root.filter(|_| self.is_watched()) {
            self.disks.see(self.root_stamp, root);
        }
        self
    }

    fn see(mut self, listed: &Listed) -> Self {
        self.is_unmounted = listed.export == 0 && self.export != 0 && listed.setup == self.setup;
        Self {
            is_planned: false,
            missing: None,
            is_empty: listed.is_empty,
            changed: if listed.is_empty { 0 } else { listed.changed.unwrap_or(self.changed) },
            setup: listed.setup,
            export: if self.is_unmounted { self.export } else { listed.export },
            is_of_plugin: listed.is_of_plugin,
            ..self
        }
    }

    fn miss(self, missing: Missing) -> Self {
        Self { missing: Some(missing), is_empty: false, ..self }
    }
}

#[cfg(test)]
#[path = "listing_tests.rs"]
mod tests;
