//! The volumes of all machines, as far as this node has heard. Pure.
//!
//! ```text
//! gossipd/volumes/NODE/HASH   an operator has given up the volume with this hash of its name, up to the stamp in the value
//! gossipd/volumes/use/HASH    an operator has said where the data of a slot is: a `Choice` as JSON; the hash is of `SERVICE.SLOT/VOLUME`
//! ```
//! Such a register is never deleted: an agent that was away may still remember the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::api::Endpoint;
use gossipd::api::watch::Values;
use gossipd::client::{MemberTable, NetworkTable, Update};
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::VOLUMES;
use serde::{Deserialize, Serialize};

use super::announcement::{Announcement, page_number};
use super::folders::HostFolder;
use super::machine::{Machine, Use, Volume};
use crate::model::crypto::sha256;
use crate::model::registers::{each_register, is_snapshot};

/// The register that gives up a volume of a node.
pub(crate) fn register_name(node: NodeId, volume: &str) -> String {
    format!("{VOLUMES}{node}/{}", sha256(volume.as_bytes()))
}

/// `gossipctl service volume use`. It counts as a use of the volume by the slot, and the agent of the node records it as such a use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Choice {
    pub(crate) node: NodeId,
    pub(crate) volume: String,
    pub(crate) used: Use,
}

impl Choice {
    /// The name and the value of its register.
    pub(crate) fn register(&self) -> (String, String) {
        let key = format!("{}.{}/{}", self.used.service, self.used.slot, self.volume);
        (format!("{VOLUMES}use/{}", sha256(key.as_bytes())), serde_json::to_string(self).unwrap_or_default())
    }
}

/// How a machine takes part in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Up,
    Down,
    /// The node has left, was removed, or was down for so long that gossipd no longer lists it.
    Gone,
}

impl Presence {
    pub(crate) fn of(members: &MemberTable, node: NodeId) -> Self {
        match members.get(node).map(|member| member.status) {
            None | Some(Status::Left) => Self::Gone,
            Some(Status::Down) => Self::Down,
            Some(_) => Self::Up,
        }
    }
}

/// All machines, by the ids of their nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Machines {
    all: BTreeMap<NodeId, Arc<Machine>>,
    /// The stamps in the registers, by their names.
    given_up: BTreeMap<String, u64>,
    /// No register has a later stamp.
    latest_given_up: Option<u64>,
    /// By the names of their registers.
    choices: BTreeMap<String, Choice>,
    /// Nodes whose announcements [lack homes](Machine::homes_unknown_to). Their earlier descriptions count until their agents have those homes.
    forgetful: BTreeSet<NodeId>,
}

impl Machines {
    pub(crate) fn get(&self, node: NodeId) -> Option<&Machine> {
        self.all.get(&node).map(Arc::as_ref)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Machine)> {
        self.all.iter().map(|(node, machine)| (*node, machine.as_ref()))
    }

    /// The other machines with the host name of a machine, as after a rebuild.
    pub(crate) fn namesakes(&self, node: NodeId) -> impl Iterator<Item = &Machine> {
        let hostname = self.get(node).map(|machine| &machine.hostname);
        let others = self.iter().filter(move |(other, _)| *other != node).map(|(_, machine)| machine);
        others.filter(move |machine| Some(&machine.hostname) == hostname)
    }

    /// The host name of a machine. Its id, if commands could not tell its volumes from those of a namesake.
    pub(crate) fn name(&self, node: NodeId) -> String {
        let has_both = |other: &Machine| {
            let mut kept = other.folders.iter().filter(|(_, folder)| folder.is_kept());
            other.volumes.keys().any(|name| self.volume(node, name).is_some())
                || kept.any(|(path, _)| self.folder(node, path).is_some_and(HostFolder::is_kept))
        };
        let is_unclear = self.namesakes(node).any(has_both);
        let named = self.get(node).filter(|machine| !machine.hostname.is_empty() && !is_unclear);
        named.map_or_else(|| node.to_string(), |machine| machine.hostname.clone())
    }

    /// The present id of a machine's node, and its former ids.
    pub(crate) fn ids(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.get(node).into_iter().flat_map(|machine| &machine.former).copied().chain([node])
    }

    pub(crate) fn choices(&self) -> impl Iterator<Item = &Choice> {
        self.choices.values()
    }

    /// The uses of a volume, with those that operators have chosen.
    pub(crate) fn uses<'a>(&'a self, node: NodeId, name: &str) -> impl Iterator<Item = &'a Use> + use<'a> {
        let volume = self.get(node).and_then(|machine| machine.volumes.get_key_value(name));
        volume.into_iter().flat_map(move |(name, volume)| {
            let is_here = move |choice: &&Choice| choice.volume == *name && self.ids(node).any(|id| id == choice.node);
            volume.uses.iter().chain(self.choices().filter(is_here).map(|choice| &choice.used))
        })
    }

    /// When a volume has appeared, or was last used or chosen.
    pub(crate) fn stamp(&self, node: NodeId, name: &str) -> u64 {
        let stamp = self.volume(node, name).map_or(0, |volume| volume.stamp);
        self.uses(node, name).map(|used| used.stamp).fold(stamp, u64::max)
    }

    /// Whether an operator has given up a volume, and it was neither written to nor chosen since.
    pub(crate) fn is_given_up(&self, node: NodeId, name: &str) -> bool {
        let (stamp, recorded) = (self.stamp(node, name), self.volume(node, name).map_or(0, |volume| volume.given_up));
        // Each pass asks this many times, and the name of a register takes a hash.
        recorded >= stamp.max(1) || self.is_given_up_since(node, name, stamp)
    }

    /// Whether a register gives up what a node has had under a name or path since this stamp.
    pub(super) fn is_given_up_since(&self, node: NodeId, name: &str, stamp: u64) -> bool {
        self.latest_given_up >= Some(stamp) && self.given_up_until(node, name) >= Some(stamp)
    }

    fn given_up_until(&self, node: NodeId, name: &str) -> Option<u64> {
        let recorded = self.volume(node, name).map(|volume| &volume.given_up).filter(|until| **until > 0);
        self.ids(node).filter_map(|id| self.given_up.get(&register_name(id, name))).chain(recorded).copied().max()
    }

    /// The value with which `forget` gives up a copy, and also the data that has moved away from it.
    pub(crate) fn last_stamp(&self, node: NodeId, name: &str) -> u64 {
        self.stamp(node, name).max(self.volume(node, name).map_or(0, |volume| volume.left))
    }

    /// Whether a copy was given up only because its data is on another machine now.
    pub(crate) fn has_moved(&self, node: NodeId, name: &str) -> bool {
        self.is_given_up(node, name) && self.given_up_until(node, name) < Some(self.last_stamp(node, name))
    }

    /// Notes what the registers say about the given-up copies of a node in its own description.
    pub(crate) fn note_given_up(&self, node: NodeId, own: &mut Machine) {
        for (name, volume) in own.volumes.iter_mut().filter(|(name, _)| self.is_given_up(node, name)) {
            let chosen = self.choices().filter(|choice| choice.volume == *name).map(|choice| &choice.used);
            let of_own_slots = chosen.filter(|used| volume.used_by(&used.service, used.slot).is_some());
            volume.left = of_own_slots.map(|used| used.stamp).fold(volume.left, u64::max);
            volume.given_up = self.given_up_until(node, name).unwrap_or(0);
        }
    }

    pub(crate) fn volume(&self, node: NodeId, name: &str) -> Option<&Volume> {
        self.get(node)?.volumes.get(name)
    }

    /// The stamp for something that happens now to a volume.
    pub(crate) fn next_stamp(&self, name: &str, now_ms: u64) -> u64 {
        let removed = self.iter().filter_map(|(_, machine)| machine.removed.get(name)).flatten();
        let chosen = self.choices().filter(|choice| choice.volume == name).map(|choice| &choice.used);
        let sealed = self.iter().filter_map(|(node, _)| Some(self.volume(node, name)?.seal.as_ref()?.stamp));
        let known = self.iter().map(|(node, _)| self.last_stamp(node, name)).chain(sealed);
        known
            .chain(removed.chain(chosen).map(|used| used.stamp))
            .map(|stamp| stamp.saturating_add(1))
            .fold(now_ms, u64::max)
    }

    /// The machines that this node speaks for: those that are away and have volumes, and those that have lost the memory of their homes.
    pub(crate) fn absent(&self, presence: impl Fn(NodeId) -> Presence) -> BTreeMap<NodeId, Machine> {
        let is_absent = |node| presence(node) != Presence::Up || self.forgetful.contains(&node);
        let absent = self.iter().filter(|(node, machine)| is_absent(*node) && machine.has_records());
        absent.map(|(node, machine)| (node, machine.clone())).collect()
    }

    /// Takes a description of a machine at second hand, unless a later one is known.
    pub(crate) fn learn(&mut self, node: NodeId, machine: &Machine) {
        if self.get(node).is_none_or(|known| known.version < machine.version) {
            self.all.insert(node, Arc::new(machine.clone()));
        }
    }

    /// Takes the present announcements of all nodes.
    pub(crate) fn hear(
        &mut self,
        announcements: &BTreeMap<NodeId, Announcement>,
        presence: impl Fn(NodeId) -> Presence,
    ) {
        let speaks = |node: &NodeId| announcements.contains_key(node) && presence(*node) == Presence::Up;
        self.forgetful.clear();
        for (node, Announcement { machine, absent, .. }) in announcements {
            let known = self.get(*node).filter(|known| known.version != machine.version);
            let has_more = |known: &Machine| {
                known.homes_unknown_to(machine).next().is_some() || known.folders_unknown_to(machine).next().is_some()
            };
            if known.is_some_and(has_more) {
                self.forgetful.insert(*node);
            } else {
                if speaks(node) && known.is_some() {
                    self.all.remove(node);
                }
                self.learn(*node, machine);
            }
            absent.iter().filter(|(other, _)| !speaks(other)).for_each(|(other, machine)| self.learn(*other, machine));
        }
        let former: BTreeSet<_> = self.iter().flat_map(|(_, machine)| machine.former.iter().copied()).collect();
        let is_over = |(node, machine): &(NodeId, &Machine)| match presence(*node) {
            Presence::Up => false,
            Presence::Down => former.contains(node),
            Presence::Gone => {
                let has_home = machine.volumes.keys().any(|name| self.home(*node, name).is_some())
                    || machine.folders.keys().any(|path| self.is_last_folder(*node, path));
                former.contains(node) || !has_home && !self.had_last_copy(*node, machine)
            }
        };
        let over: Vec<_> = self.iter().filter(is_over).map(|(node, _)| node).collect();
        over.iter().for_each(|node| _ = self.all.remove(node));
    }

    /// Whether a machine had the last copy of a slot. Without the record of the lost copy, the slot would take an older copy, or begin a
    /// second [line](super::lines).
    fn had_last_copy(&self, node: NodeId, machine: &Machine) -> bool {
        let mut lost = machine.volumes.iter().map(|(name, volume)| (name, &volume.uses)).chain(&machine.removed);
        lost.any(|(name, uses)| {
            let last = |used: &Use| self.last((&used.service, used.slot), |_, _| name.clone());
            uses.iter().filter_map(last).any(|last| last.node == node)
        })
    }

    /// Takes the value of a register. Returns whether the register is about volumes.
    pub(crate) fn read_register(&mut self, name: &str, value: Option<&str>) -> bool {
        if !name.starts_with(VOLUMES) {
            return false;
        }
        match value.and_then(|value| serde_json::from_str(value).ok()) {
            Some(choice) => _ = self.choices.insert(name.to_owned(), choice),
            None => _ = self.choices.remove(name),
        }
        match value.and_then(|value| value.parse().ok()) {
            Some(stamp) => _ = self.given_up.insert(name.to_owned(), stamp),
            None => _ = self.given_up.remove(name),
        }
        self.latest_given_up = self.latest_given_up.max(self.given_up.get(name).copied());
        true
    }
}

/// The machines, built from the updates of a subscription.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownVolumes {
    pub(crate) machines: Machines,
    /// The last whole announcement of each node whose endpoints gossipd has.
    pub(crate) announcements: BTreeMap<NodeId, Announcement>,
}

impl KnownVolumes {
    /// Applies an update that the other tables have already.
    pub(crate) fn apply(&mut self, update: &Update, members: &MemberTable, network: &NetworkTable) {
        let mut is_news = is_snapshot(update);
        if is_news {
            self.machines.given_up.clear();
            self.machines.choices.clear();
            self.announcements.clear();
            let pages = network.endpoints().filter(|endpoint| page_number(endpoint) == Some(0));
            pages.for_each(|first| self.read(first.node, network));
        }
        each_register(update, |name, value| is_news |= self.machines.read_register(name, value));
        if let Update::Change(change) = update {
            match &change.values {
                Values::Members { .. } => is_news = true,
                Values::Endpoints { old, new } => {
                    if let Some(page) = new.as_ref().or(old.as_ref()).filter(|endpoint| page_number(endpoint).is_some())
                    {
                        self.read(page.node, network);
                        is_news = true;
                    }
                }
                _ => {}
            }
        }
        if is_news {
            self.machines.hear(&self.announcements, |node| Presence::of(members, node));
        }
    }

    fn read(&mut self, node: NodeId, network: &NetworkTable) {
        let pages = pages(network, node);
        if pages.is_empty() {
            self.announcements.remove(&node);
        } else if let Some(announcement) = Announcement::read(pages.values().map(|page| &page.labels)) {
            self.announcements.insert(node, announcement);
        }
    }

    /// Replaces what this process has heard earlier, perhaps in another cluster, by what the agent's disk has.
    pub(crate) fn remember(&mut self, remembered: &BTreeMap<NodeId, Machine>, members: &MemberTable) {
        self.machines.all.clear();
        remembered.iter().for_each(|(node, machine)| self.machines.learn(*node, machine));
        self.machines.hear(&self.announcements, |node| Presence::of(members, node));
    }
}

/// The endpoints with the announcement of a node, by the numbers of their pages.
pub(crate) fn pages(network: &NetworkTable, node: NodeId) -> BTreeMap<usize, &Endpoint> {
    let own = network.endpoints().filter(|endpoint| endpoint.node == node);
    own.filter_map(|endpoint| Some((page_number(endpoint)?, endpoint))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::volumes::machine::{Usage, Writing};

    const fn node(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn machine(version: u64, volumes: &[&str]) -> Machine {
        let mut machine = Machine { version, ..Machine::default() };
        volumes.iter().for_each(|name| machine.mount(name, Usage::Global, 10));
        machine
    }

    fn says(n: u8, machine: Machine) -> BTreeMap<NodeId, Announcement> {
        [(node(n), Announcement { machine, ..Announcement::default() })].into()
    }

    fn homes(machines: &Machines) -> Vec<NodeId> {
        machines.iter().map(|(node, _)| node).filter(|node| machines.home(*node, "data").is_some()).collect()
    }

    /// Node 1 has left.
    fn without_first(id: NodeId) -> Presence {
        if id == node(1) { Presence::Gone } else { Presence::Up }
    }

    fn with_home_on_first() -> Machines {
        let mut machines = Machines::default();
        machines.hear(&says(1, machine(5, &["data"])), |_| Presence::Up);
        machines
    }

    #[test]
    fn new_member_learns_of_a_machine_that_has_left_before() {
        let mut first = with_home_on_first();
        first.hear(&BTreeMap::new(), without_first);
        let repeated = Announcement { absent: first.absent(without_first), ..Announcement::default() };
        let mut new = Machines::default();
        new.hear(&[(node(2), repeated)].into(), without_first);
        assert_eq!((homes(&first), homes(&new)), (vec![node(1)], vec![node(1)]));
    }

    #[test]
    fn running_machine_knows_its_volumes_best_also_with_a_lower_version() {
        let mut machines = with_home_on_first();
        let repeated = Announcement { absent: machines.absent(without_first), ..Announcement::default() };
        let mut announcements = says(1, machine(2, &[]));
        announcements.insert(node(2), repeated);
        machines.hear(&announcements, |_| Presence::Up);
        assert_eq!(homes(&machines), []);
    }

    /// A machine on whose disk the slot `db.1` has run.
    fn with_slot(version: u64, stamp: u64) -> Machine {
        let mut machine = Machine { version, folder: 1, ..Machine::default() };
        machine.mount("data", Usage::Slot(Writing { service: "db", slot: 1, ..Writing::default() }), stamp);
        machine
    }

    #[test]
    fn node_from_a_backup_keeps_its_later_homes_until_its_agent_has_them() {
        let mut machines = Machines::default();
        machines.hear(&says(1, with_slot(5, 10)), |_| Presence::Up);
        let mut restored = Machine { version: 2, folder: 1, ..Machine::default() };
        for (version, folder) in [(2, 1), (6, 2)] {
            (restored.version, restored.folder) = (version, folder);
            machines.hear(&says(1, restored.clone()), |_| Presence::Up);
            assert_eq!(homes(&machines), [node(1)]);
        }
        assert!(machines.absent(|_| Presence::Up).values().any(|repeated| restored.recall(repeated)));
        machines.hear(&says(1, Machine { version: 7, ..restored }), |_| Presence::Up);
        assert_eq!((homes(&machines), machines.absent(|_| Presence::Up).len()), (vec![node(1)], 0));
    }

    #[test]
    fn removed_machine_is_remembered_until_its_slots_have_run_elsewhere() {
        let mut machines = Machines::default();
        machines.hear(&says(1, with_slot(5, 10)), |_| Presence::Up);
        machines.read_register(&register_name(node(1), "data"), Some("10"));
        machines.hear(&BTreeMap::new(), without_first);
        for (version, stamp, is_remembered) in [(5, 8, true), (6, 12, false)] {
            machines.hear(&says(2, with_slot(version, stamp)), without_first);
            assert_eq!(machines.get(node(1)).is_some(), is_remembered);
        }
    }

    #[test]
    fn machine_that_has_joined_again_replaces_its_former_node_unless_that_runs() {
        let again = says(3, Machine { former: vec![node(1)], ..machine(6, &["data"]) });
        let mut machines = with_home_on_first();
        machines.hear(&again, |_| Presence::Up);
        assert_eq!(homes(&machines), [node(1), node(3)]);
        machines.hear(&again, without_first);
        assert_eq!(homes(&machines), [node(3)]);
    }

    #[test]
    fn volume_that_was_given_up_is_no_home_until_a_task_writes_to_it_again() {
        let mut machines = with_home_on_first();
        assert!(machines.read_register(&register_name(node(1), "data"), Some("10")));
        assert_eq!(homes(&machines), []);
        let mut again = Machine { former: vec![node(1)], ..machine(6, &["data"]) };
        machines.hear(&says(3, again.clone()), without_first);
        assert_eq!(homes(&machines), [], "also after the machine has joined again");
        again.mount("data", Usage::Global, machines.next_stamp("data", 0));
        machines.hear(&says(3, Machine { version: 7, ..again }), without_first);
        assert_eq!(homes(&machines), [node(3)]);
    }
}
