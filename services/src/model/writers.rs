//! The rules about data that follow from a spec: where its tasks write, and whether two tasks of a slot may run at once.

use gossipd_core::reserved::VOLUMES_LABEL;

use super::data::Data;
use super::fields::{CACHE, SHARED, named_caches};
use super::protocol::Rules;
use super::service::{Mode, Mount, MountKind, Order, ServiceSpec};
use super::template::Names;

/// Whether a text with templates is another one for each task.
fn is_unique(text: &str) -> bool {
    text.contains(".Task.ID") || text.contains(".Task.Name")
}

/// Whether a path of the host is that of a socket. Programs share it, and keep no data there.
fn is_socket(path: &str) -> bool {
    [".sock", ".socket", "_socket"].iter().any(|end| path.ends_with(end)) || path == "/dev/log"
}

impl Mount {
    /// Whether a task can write data there.
    pub(crate) fn may_keep_data(&self) -> bool {
        self.is_written && !(self.kind == MountKind::Bind && is_socket(&self.source))
    }

    /// Whether it is a volume of the task's node. By the first rules, each volume is.
    fn is_of_node(&self, rules: Rules) -> bool {
        self.kind == MountKind::Volume || self.kind == MountKind::RemoteVolume && rules.pin_remote_volumes()
    }

    fn is_remote(&self, rules: Rules) -> bool {
        self.kind == MountKind::RemoteVolume && !self.is_of_node(rules)
    }
}

impl ServiceSpec {
    /// Whether a task has a named volume of its node.
    pub(crate) fn has_volume_of_node(&self, rules: Rules) -> bool {
        self.mounts.iter().any(|mount| mount.is_of_node(rules))
    }

    /// Whether a task has a named volume that other nodes reach.
    pub(crate) fn has_remote_volume(&self, rules: Rules) -> bool {
        self.mounts.iter().any(|mount| mount.is_remote(rules))
    }

    /// The sources of the mounts that later tasks of a slot mount again, with templates.
    fn sources(&self, is_meant: impl Fn(&Mount) -> bool) -> impl Iterator<Item = &str> {
        let meant = self.mounts.iter().filter(move |mount| is_meant(mount));
        meant.map(|mount| mount.source.as_str()).filter(|source| !is_unique(source))
    }

    /// The same for the volumes of the node that are (`is_written`) or are not writable.
    pub(crate) fn volumes_of_node(&self, rules: Rules, is_written: bool) -> impl Iterator<Item = &str> {
        self.sources(move |mount| mount.is_of_node(rules) && mount.is_written == is_written)
    }

    /// The folders and files of the host that a task can write, if another task of its slot can write them, too.
    fn shared_files(&self) -> impl Iterator<Item = &str> {
        self.sources(|mount| mount.kind == MountKind::Bind && mount.may_keep_data())
    }

    /// The paths of the host that [decide where the first slot starts](crate::planner::homes::folders). A job with one slot may be a
    /// backup, so it also has those that it only reads.
    pub(crate) fn paths_of_first_slot(&self) -> impl Iterator<Item = &str> {
        self.sources(|mount| {
            let is_meant = if self.is_job() { self.mode == Mode::Replicated(1) } else { mount.is_written };
            self.mode != Mode::Global && mount.kind == MountKind::Bind && is_meant && !is_socket(&mount.source)
        })
    }

    pub(crate) fn has_named_volumes(&self) -> bool {
        self.mounts.iter().any(|mount| mount.kind != MountKind::Bind)
    }

    /// Whether the user says that a volume is a cache.
    pub(crate) fn is_cache(&self, source: &str) -> bool {
        self.has_label(VOLUMES_LABEL, CACHE) || named_caches(&self.labels).any(|cache| cache == source)
    }

    /// The same for all volumes.
    pub(crate) fn has_caches(&self) -> bool {
        self.labels.get(VOLUMES_LABEL).is_some_and(|value| value.starts_with(CACHE))
            && self.mounts.iter().all(|mount| mount.kind == MountKind::Bind || self.is_cache(&mount.source))
    }

    /// Whether the user says that all machines reach the volumes.
    pub(crate) fn has_shared_volumes(&self) -> bool {
        self.has_label(VOLUMES_LABEL, SHARED)
    }

    /// Where a task writes. `names`: its values for templates.
    pub(crate) fn data(&self, rules: Rules, names: &Names) -> Data {
        let expand = |source: &str| names.expand(source).ok();
        let remote = self.sources(|mount| mount.is_remote(rules) && mount.is_written).filter_map(expand);
        let paths = self.shared_files().filter(|_| !self.asks_for_two(false)).filter_map(expand);
        // A cache beside a home would keep the task bound to a lost machine after the home was given up.
        let volumes = self.volumes_of_node(rules, true).filter(|source| self.has_caches() || !self.is_cache(source));
        Data {
            volumes: volumes.filter_map(expand).collect(),
            folders: paths.chain(remote.map(|name| format!("volume:{name}"))).collect(),
            grace_s: self.stop_grace_s,
            signal: self.stop_signal.clone(),
            fence_s: None,
        }
    }

    /// The mounts of shared data that a slot writes alone: all of a singleton, and otherwise those with the slot in their source.
    /// The work of a job or of a one-shot task would be lost if it were stopped, so these have none.
    pub(crate) fn sole_mounts(&self, rules: Rules) -> impl Iterator<Item = &Mount> {
        let runs_on = self.mode != Mode::Global && !self.is_job() && self.restart.after_failure;
        self.mounts.iter().filter(move |mount| {
            let source = &mount.source;
            let is_shared = (mount.kind == MountKind::Bind || mount.is_remote(rules)) && !source.contains(".Node.");
            let is_data = mount.may_keep_data() && !is_unique(source) && !self.is_cache(source);
            runs_on && is_shared && is_data && (self.is_singleton() || source.contains(".Task.Slot"))
        })
    }

    /// The same as [folders](Data::folders). `names`: the values of a task for templates.
    pub(crate) fn sole_folders(&self, rules: Rules, names: &Names) -> Vec<String> {
        let folder = |mount: &Mount| {
            let source = names.expand(&mount.source).ok()?;
            Some(if mount.kind == MountKind::Bind { source } else { format!("volume:{source}") })
        };
        self.sole_mounts(rules).filter_map(folder).collect()
    }

    /// Whether two tasks of a slot would have one host name.
    pub(crate) fn has_fixed_name(&self) -> bool {
        !self.hostname.is_empty() && !is_unique(&self.hostname)
    }

    /// Whether a task may serve on beside the task that has replaced it on another node, for proxies in its overlay networks.
    pub(crate) fn may_linger(&self) -> bool {
        let is_harmless = !self.is_job() && !self.has_fixed_name() && !self.mounts.iter().any(Mount::may_keep_data);
        is_harmless && self.reserved.generic.is_empty() && self.membership.networks().next().is_some()
    }

    /// Whether the user wants two tasks of a slot for a moment.
    pub(super) fn asks_for_two(&self, is_rollback: bool) -> bool {
        self.update_config(is_rollback).order == Some(Order::StartFirst)
    }

    /// Whether a second task of a slot may run on the node of the first one. Otherwise both could write the same files, take the same port, or
    /// have the same name.
    pub(crate) fn allows_two_on_node(&self, is_rollback: bool) -> bool {
        let is_one_for_each_node = self.mode == Mode::Global || self.placement.per_node_max.is_some();
        let may_meet = is_one_for_each_node || self.has_fixed_name() || self.shared_files().next().is_some();
        self.mounts.iter().all(|mount| mount.kind == MountKind::Bind)
            && !self.is_job()
            && !self.has_host_port()
            && !self.membership.uses_host_network()
            && (self.asks_for_two(is_rollback) || !may_meet)
    }

    /// Whether tasks of a slot on two nodes could write the same files: folders of hosts are often network drives.
    pub(crate) fn shares_files_across_nodes(&self) -> bool {
        self.mode != Mode::Global
            && !self.asks_for_two(false)
            && self.shared_files().any(|source| !source.contains(".Node."))
    }

    /// Whether the new task of an update starts before the old one stops, unless the service is a [singleton](super::singleton). Docker's default
    /// is the other way round, but only this way no replica is ever missing.
    pub(crate) fn starts_first(&self, is_rollback: bool) -> bool {
        self.update_config(is_rollback).order != Some(Order::StopFirst) && self.allows_two_on_node(is_rollback)
    }
}
