//! Which named volumes of a service all machines reach. The spec does not tell that of an `external` volume: the engines do. Such a volume
//! has no home, and counts as a shared folder. Pure.

use std::borrow::Cow;
use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::homes::Volumes;
use super::service::{Version, all_volumes, slots};
use crate::model::service::{Mode, Mount, MountKind, ServiceSpec};
use crate::model::volumes::known::Machines;
use crate::model::volumes::lines::Fate;
use crate::model::volumes::machine::{Machine, Volume};

/// Slots whose volumes are compared, at most.
const SLOTS_MAX: usize = 64;

/// The [setup](Volume::setup) and the [export](Volume::export) that a machine needs for a shared volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Original {
    pub(crate) setup: u64,
    pub(crate) export: u64,
}

impl Original {
    const fn of(volume: &Volume) -> Self {
        Self { setup: volume.setup, export: volume.export }
    }

    /// Whether a task that mounts a volume on a machine gets this data. Without the volume, the engine creates what the mount says.
    fn is_reached(self, machine: &Machine, name: &str, mount: &Mount) -> bool {
        match (machine.volumes.get(name).filter(|volume| volume.is_listed()), &mount.device) {
            (Some(volume), _) => Self::of(volume) == self && volume.missing.is_none() && !volume.is_unmounted,
            (None, Some(device)) if self.export != 0 => machine.devices.get(device) == Some(&self.export),
            (None, _) => mount.has_options,
        }
    }
}

/// The volumes of one service.
pub(crate) struct Sharing<'a> {
    machines: &'a Machines,
    spec: &'a ServiceSpec,
    volumes: Volumes,
}

impl<'a> Sharing<'a> {
    /// None: the rules in force give each named volume of the service a home, or none.
    pub(crate) fn new(machines: &'a Machines, id: &str, spec: &'a ServiceSpec, version: Version) -> Option<Self> {
        let applies = !version.rules.pin_remote_volumes() && spec.mode != Mode::Global && spec.problem.is_none();
        Some(Self { machines, spec, volumes: all_volumes(id, spec, version).filter(|_| applies)? })
    }

    fn copies(&self, source: &str, slot: u32) -> impl Iterator<Item = &'a Volume> {
        let name = move |node, machine| self.volumes.name(source, slot, node, machine);
        let copies = self.machines.iter().map(move |(node, machine)| (node, name(node, machine)));
        let kept = copies.filter(|(node, name)| !self.machines.is_given_up(*node, name));
        kept.filter_map(|(node, name)| self.machines.volume(node, &name))
    }

    /// What the volume of a slot is, if it is shared. The copy that the slot has used decides, or else the copy that any slot has used last.
    /// Without such a copy, all copies with data have to agree.
    pub(crate) fn original(&self, source: &str, slot: u32) -> Option<Original> {
        let is_declared = self.spec.has_shared_volumes();
        if !is_declared && self.copies(source, slot).all(|volume| volume.export == 0) {
            return None;
        }
        let own = self.volumes.last(self.machines, source, slot).filter(|last| last.fate == Fate::Kept);
        let own = own.and_then(|last| self.machines.volume(last.node, &last.name));
        let used = || self.copies(source, slot).filter(|volume| volume.used() > 0).max_by_key(|volume| volume.used());
        let found = own.or_else(used).map(Original::of).or_else(|| {
            let counts = |volume: &&Volume| volume.setup != 0 || !volume.is_blank && !volume.is_empty;
            let mut all: BTreeSet<_> = self.copies(source, slot).filter(counts).map(Original::of).collect();
            all.pop_first().filter(|_| all.is_empty())
        });
        found.filter(|found| is_declared || found.export != 0)
    }

    /// The nodes that reach the volumes of all slots for a mount. None: the volume is not shared.
    fn reaching(&self, mount: &Mount) -> Option<BTreeSet<NodeId>> {
        let source = &mount.source;
        let is_named = self.volumes.written.contains(source) || self.volumes.read.contains(source);
        let mut all = slots(self.spec).all().take(SLOTS_MAX).map(|slot| (slot, self.original(source, slot))).peekable();
        all.peek().filter(|(_, first)| first.is_some() && is_named && mount.kind == MountKind::Volume)?;
        let originals: Vec<_> = all.map(|(slot, original)| Some((slot, original?))).collect::<Option<_>>()?;
        let reaches = |(node, machine): &(NodeId, &Machine)| {
            let name = |slot| self.volumes.name(source, slot, *node, machine);
            originals.iter().all(|(slot, original)| original.is_reached(machine, &name(*slot), mount))
        };
        Some(self.machines.iter().filter(reaches).map(|(node, _)| node).collect())
    }
}

/// A spec in which the shared volumes are [remote](MountKind::RemoteVolume), and the nodes that reach them all; none: it has no such volume.
pub(crate) fn resolve<'a>(
    machines: &Machines,
    id: &str,
    spec: &'a ServiceSpec,
    version: Version,
) -> (Cow<'a, ServiceSpec>, Option<BTreeSet<NodeId>>) {
    let (mut resolved, mut reaching) = (Cow::Borrowed(spec), None::<BTreeSet<NodeId>>);
    let Some(sharing) = Sharing::new(machines, id, spec, version) else { return (resolved, None) };
    for (n, mount) in spec.mounts.iter().enumerate() {
        if let Some(nodes) = sharing.reaching(mount) {
            resolved.to_mut().mounts.get_mut(n).into_iter().for_each(|mount| mount.kind = MountKind::RemoteVolume);
            reaching = Some(reaching.map_or_else(|| nodes.clone(), |before| &before & &nodes));
        }
    }
    (resolved, reaching)
}
