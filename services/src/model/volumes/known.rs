//! The volumes of all machines, as far as this node has heard. Pure.
//!
//! ```text
//! gossipd/volumes/NODE/HASH   an operator has given up the volume with this hash of its name, up to the stamp in the value
//! ```
//! Such a register is never deleted: an agent that was away may still remember the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::api::Endpoint;
use gossipd::api::watch::Values;
use gossipd::client::{MemberTable, NetworkTable, Update};
use gossipd::record::{NodeId, Status};

use super::announcement::{Announcement, page_number};
use super::machine::{Machine, Volume};
use crate::model::crypto::sha256;
use crate::model::registers::{each_register, is_snapshot};

const PREFIX: &str = "gossipd/volumes/";

/// The register that gives up a volume of a node.
pub(crate) fn register_name(node: NodeId, volume: &str) -> String {
    format!("{PREFIX}{node}/{}", sha256(volume.as_bytes()))
}

/// How a machine takes part in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Up,
    Down,
    /// It has left, was removed, or was down for so long that gossipd no longer lists it.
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
}

impl Machines {
    pub(crate) fn get(&self, node: NodeId) -> Option<&Machine> {
        self.all.get(&node).map(Arc::as_ref)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Machine)> {
        self.all.iter().map(|(node, machine)| (*node, machine.as_ref()))
    }

    /// The host name of a machine, or else the id of its node.
    pub(crate) fn name(&self, node: NodeId) -> String {
        let hostname = self.get(node).map(|machine| &machine.hostname).filter(|name| !name.is_empty());
        let is_unique = |name: &&String| self.iter().filter(|(_, other)| other.hostname == **name).count() == 1;
        hostname.filter(is_unique).cloned().unwrap_or_else(|| node.to_string())
    }

    /// Whether an operator has given up a volume, and no task has written to it since.
    pub(crate) fn is_given_up(&self, node: NodeId, name: &str) -> bool {
        if self.given_up.is_empty() {
            return false;
        }
        let machine = self.get(node);
        let stamp = machine.and_then(|machine| machine.volumes.get(name)).map_or(0, |volume| volume.stamp);
        let mut ids = machine.iter().flat_map(|machine| &machine.former).chain([&node]);
        ids.any(|id| self.given_up.get(&register_name(*id, name)).is_some_and(|until| stamp <= *until))
    }

    /// A volume of a machine, if it may have data that counts.
    pub(crate) fn home(&self, node: NodeId, name: &str) -> Option<&Volume> {
        self.get(node)?.volumes.get(name).filter(|volume| !volume.is_blank && !self.is_given_up(node, name))
    }

    /// The stamp for something that happens now to a volume.
    pub(crate) fn next_stamp(&self, name: &str, now_ms: u64) -> u64 {
        let known = self.iter().filter_map(|(_, machine)| machine.volumes.get(name));
        known.map(|volume| volume.stamp.saturating_add(1)).fold(now_ms, u64::max)
    }

    /// The machines that are away, and have volumes.
    pub(crate) fn absent(&self, presence: impl Fn(NodeId) -> Presence) -> BTreeMap<NodeId, Machine> {
        let absent =
            self.iter().filter(|(node, machine)| presence(*node) != Presence::Up && !machine.volumes.is_empty());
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
        for (node, Announcement { machine, absent, .. }) in announcements {
            if speaks(node) && self.get(*node).is_some_and(|known| known.version != machine.version) {
                self.all.remove(node);
            }
            self.learn(*node, machine);
            absent.iter().filter(|(other, _)| !speaks(other)).for_each(|(other, machine)| self.learn(*other, machine));
        }
        let former: BTreeSet<_> = self.iter().flat_map(|(_, machine)| machine.former.iter().copied()).collect();
        let is_over = |(node, machine): &(NodeId, &Machine)| match presence(*node) {
            Presence::Up => false,
            Presence::Down => former.contains(node),
            Presence::Gone => {
                former.contains(node) || machine.volumes.keys().all(|name| self.home(*node, name).is_none())
            }
        };
        let over: Vec<_> = self.iter().filter(is_over).map(|(node, _)| node).collect();
        over.iter().for_each(|node| _ = self.all.remove(node));
    }

    /// Takes the value of a register. Returns whether it is one that gives up a volume.
    pub(crate) fn read_register(&mut self, name: &str, value: Option<&str>) -> bool {
        if !name.starts_with(PREFIX) {
            return false;
        }
        match value.and_then(|value| value.parse().ok()) {
            Some(stamp) => _ = self.given_up.insert(name.to_owned(), stamp),
            None => _ = self.given_up.remove(name),
        }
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
            self.announcements.clear();
            let pages = network.endpoints().filter(|one| page_number(one) == Some(0));
            pages.for_each(|first| self.read(first.node, network));
        }
        each_register(update, |name, value| is_news |= self.machines.read_register(name, value));
        if let Update::Change(change) = update {
            match &change.values {
                Values::Members { .. } => is_news = true,
                Values::Endpoints { old, new } => {
                    if let Some(page) = new.as_ref().or(old.as_ref()).filter(|one| page_number(one).is_some()) {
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
    let own = network.endpoints().filter(|one| one.node == node);
    own.filter_map(|one| Some((page_number(one)?, one))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::volumes::machine::Usage;

    const fn node(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn machine(version: u64, volumes: &[&str]) -> Machine {
        let mut machine = Machine { version, ..Machine::default() };
        volumes.iter().for_each(|name| _ = machine.mount(name, Usage::Global, 10));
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
