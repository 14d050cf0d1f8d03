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
use crate::model::volumes::state::{Backing, CopyState, OnDisk};

/// Slots whose volumes are compared, at most.
const SLOTS_MAX: usize = 64;

/// Whether a task that mounts a volume on a machine gets the data behind `original`.
fn is_reached(original: Backing, machine: &Machine, name: &str, mount: &Mount) -> bool {
    match machine.volumes.get(name).map(|volume| (volume.on_disk(), volume.backing())) {
        // The task would write to a folder of this machine, which the next node lacks.
        Some((OnDisk::Unmounted | OnDisk::Missing { has_namesake: true, .. }, _)) => false,
        Some((OnDisk::Data | OnDisk::Empty | OnDisk::Planned, backing)) => backing == original,
        // The engine creates what the mount says. Without options, that is an empty local volume.
        Some((OnDisk::Missing { .. }, _)) | None => match (&mount.device, original.export()) {
            (Some(device), Some(export)) => machine.devices.get(device) == Some(&export),
            _ => mount.has_options,
        },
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

    fn copies(&self, source: &str, slot: u32) -> impl Iterator<Item = (&'a Volume, CopyState<'a>)> {
        let name = move |node, machine| self.volumes.name(source, slot, node, machine);
        let copies = self.machines.iter().map(move |(node, machine)| (node, name(node, machine)));
        let copies =
            copies.filter_map(|(node, name)| self.machines.volume(node, &name).zip(self.machines.state(node, &name)));
        copies.filter(|(_, state)| !matches!(state, CopyState::GivenUp { .. }))
    }

    /// What the volume of a slot is, if it is shared. The copy that the slot has used decides, or else the copy that any slot has used last.
    /// Without such a copy, all copies with data have to agree.
    pub(crate) fn original(&self, source: &str, slot: u32) -> Option<Backing> {
        let is_declared = self.spec.has_shared_volumes();
        if !is_declared && self.copies(source, slot).all(|(volume, _)| volume.backing().export().is_none()) {
            return None;
        }
        let own = self.volumes.last(self.machines, source, slot).filter(|last| last.fate == Fate::Kept);
        let own = own.and_then(|last| self.machines.volume(last.node, &last.name));
        let used = || {
            self.copies(source, slot)
                .map(|(volume, _)| volume)
                .filter(|volume| volume.used().is_some())
                .max_by_key(|volume| volume.used())
        };
        let found = own.or_else(used).map(Volume::backing).or_else(|| {
            let with_data = |(volume, state): (&Volume, CopyState<'_>)| match (volume.backing(), state) {
                (Backing::Plain, CopyState::Blank { .. } | CopyState::Kept { disk: OnDisk::Empty, .. }) => None,
                (backing, _) => Some(backing),
            };
            let mut all: BTreeSet<_> = self.copies(source, slot).filter_map(with_data).collect();
            all.pop_first().filter(|_| all.is_empty())
        });
        found.filter(|found| is_declared || found.export().is_some())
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
            originals.iter().all(|(slot, original)| is_reached(*original, machine, &name(*slot), mount))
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
