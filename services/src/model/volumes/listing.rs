//! What a list of the engine means for the known volumes of its machine. Pure.
//!
//! A volume leaves the description only on evidence of its removal: the engine's event, or a list from the folder and the disk that had the
//! volume. Otherwise it is [missing](Missing).

use super::inventory::{Inventory, Listed, Mark};
use super::machine::{Machine, Missing, Volume};
use super::root_stamp::Doubt;

/// What a list says about a known volume.
#[derive(Debug, Clone, Copy)]
enum Sighting<'a> {
    Present(&'a Listed),
    /// The engine lists another volume of that name.
    Namesake(Option<Doubt>),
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
        let Self { volume, folder, inventory, .. } = *self;
        let is_it = |is_it| if is_it { Sighting::Present(listed) } else { Sighting::Namesake(None) };
        let obstacle = listed.root.and_then(|root| volume.root_stamp?.obstacle(root));
        match obstacle.filter(|_| folder == inventory.folder) {
            // The data is on a file server, whatever disk the engine has.
            _ if listed.export != 0 && listed.export == volume.export => Sighting::Present(listed),
            // The mark is right, and the folder of the volume is not.
            Some(obstacle) => Sighting::Namesake(Some(obstacle)),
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
        self.volume.root_stamp.is_none_or(|recorded| self.inventory.mounts.contains(&recorded.mount))
    }
}

impl Machine {
    /// Takes the list of the engine. `is_coming`: whether a task is about to create a volume that the list lacks.
    pub(crate) fn set_listed(&mut self, inventory: &Inventory, is_coming: impl Fn(&str) -> bool, stamp: u64) {
        let before = std::mem::replace(&mut self.folder, inventory.folder);
        for (name, volume) in std::mem::take(&mut self.volumes) {
            let folder = volume.missing.map_or(before, |missing| missing.folder);
            let is_used = !volume.uses.is_empty();
            // Volumes without uses are kept for the last folder only: some machines get a new disk with each boot.
            let is_recent = folder != 0 && (folder == before || before == inventory.folder);
            let may_have_data = is_recent && !volume.is_empty && !volume.is_of_plugin;

            let comparison = Comparison { name: &name, volume: &volume, folder, inventory };
            let next = match comparison.sighting() {
                Sighting::Present(listed) => volume.see(listed),
                Sighting::Namesake(doubt) if is_used => volume.miss(Missing { folder, has_namesake: true, doubt }),
                Sighting::Unlisted if is_used || may_have_data => volume.miss(Missing { folder, ..Missing::default() }),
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
    }
}

impl Volume {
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
