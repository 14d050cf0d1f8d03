//! The readers of volumes that no service writes, such as certificates that an operator has put on some machines: the end of rule 3.
//!
//! Each copy of the name will do, so such a reader never waits. Each slot takes a copy that no other slot has, which spreads the replicas.
//! Without a free copy, the slot starts anywhere. Only a job with one slot follows a removed writer, which may be about to get a new name.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::{Cause, Home, Nodes, Search, Unread, Wait};
use crate::model::task::{ServiceRef, State};
use crate::model::volumes::state::CopyState;
use crate::planner::plan::Task;

/// What a machine has for one slot.
#[derive(Debug)]
struct Offer {
    node: NodeId,
    /// The name of each volume of the slot, and whether the machine has a copy.
    volumes: Vec<(String, bool)>,
    has_blank: bool,
    /// The stamp of the last use by this slot, and by any.
    own_use: Option<u64>,
    any_use: Option<u64>,
    /// A live task of the slot is there.
    has_task: bool,
}

/// The slots that have each copy.
type Taken<'a> = BTreeMap<(NodeId, &'a str), BTreeSet<u32>>;

impl Offer {
    fn take<'a>(&'a self, slot: u32, taken: &mut Taken<'a>) {
        self.volumes.iter().for_each(|(name, _)| _ = taken.entry((self.node, name)).or_default().insert(slot));
    }

    fn names(&self) -> Vec<String> {
        self.copies().map(|(_, name)| name.clone()).collect()
    }

    fn copies(&self) -> impl Iterator<Item = (usize, &String)> {
        self.volumes.iter().enumerate().filter(|(_, (_, is_there))| *is_there).map(|(n, (name, _))| (n, name))
    }
}

impl Search<'_> {
    pub(super) fn homes_without_writer(&self, slots: &[u32]) -> BTreeMap<u32, Home> {
        if let [slot] = *slots
            && let Some(home) = self.home_of_former_writer(slot)
        {
            return [(slot, home)].into();
        }
        let offers: BTreeMap<_, _> = slots.iter().map(|slot| (*slot, self.offers(*slot))).collect();
        let mut taken = Taken::new();
        for (slot, offers) in &offers {
            let own = offers.iter().filter(|offer| offer.own_use.is_some()).max_by_key(|offer| offer.own_use);
            offers.iter().filter(|offer| offer.has_task).chain(own).for_each(|offer| offer.take(*slot, &mut taken));
        }
        let mut homes = BTreeMap::new();
        for (slot, offers) in &offers {
            let is_free = |node: NodeId, name: &str| taken.get(&(node, name)).is_none_or(|slots| slots.contains(slot));
            let home = self.choose_without_writer(*slot, offers, is_free);
            let chosen = offers.iter().filter(|offer| Some(offer.node) == home.node());
            chosen.for_each(|offer| offer.take(*slot, &mut taken));
            homes.insert(*slot, home);
        }
        homes
    }

    /// For a job, such as a backup: the copy that a task has written last, if its machine is a member.
    fn home_of_former_writer(&self, slot: u32) -> Option<Home> {
        let has_begun = self.tasks.keys().any(|node| self.runs_on(slot, *node));
        if self.service.job.is_none() || has_begun || !self.view.has_current_agents() {
            return None;
        }
        let nodes = self.view.nodes.keys().filter(|node| self.meets(**node));
        let places = nodes.flat_map(|node| self.volumes.read.iter().map(move |source| (*node, source)));
        let uses = places.filter_map(|(node, source)| {
            let name = self.name(source, slot, node);
            let used = self.machines().home(node, &name)?.uses.iter().max_by_key(|used| used.stamp)?;
            Some((used, node, source, name))
        });
        let (used, node, source, volume) = uses.max_by_key(|(used, node, ..)| (used.stamp, *node))?;

        let Some(cause) = self.obstacle(node, std::slice::from_ref(&volume)) else { return Some(Home::Found(node)) };
        let (writer, label) = (used.service.clone(), self.volumes.label_without(source));
        Some(Home::Waits(Wait::Reader { writer, volume, label, why: Unread::At(node, cause) }))
    }

    /// The machines that have a copy or a task of a slot.
    fn offers(&self, slot: u32) -> Vec<Offer> {
        let (machines, ServiceRef { id, name: service }) = (self.machines(), &self.volumes.service);
        let sources = &self.volumes.read;
        let nodes: BTreeSet<_> = machines.iter().map(|(node, _)| node).chain(self.tasks.keys().copied()).collect();
        let offer = |node: NodeId| {
            let is_of_slot = |task: &Task| task.service == *id && task.slot == slot;
            let has_task = self.tasks_on(node).any(is_of_slot);
            let mut offer =
                Offer { node, volumes: Vec::new(), has_blank: false, own_use: None, any_use: None, has_task };
            for name in sources.iter().map(|source| self.name(source, slot, node)) {
                let volume = machines.home(node, &name);
                let writes = |task: &&Task| {
                    task.data.volumes.contains(&name) && (task.state != State::Claimed || task.service != *id)
                };
                let writers: Vec<_> = self.tasks_on(node).filter(writes).collect();
                let used = volume.and_then(|volume| volume.used_by(service, slot));
                offer.own_use =
                    offer.own_use.max(if writers.iter().any(|task| is_of_slot(task)) { Some(u64::MAX) } else { used });
                offer.any_use = offer.any_use.max(volume.and_then(|volume| volume.used()));
                offer.has_blank |= machines.state(node, &name).is_some_and(CopyState::is_blank);
                offer.volumes.push((name, volume.is_some() || !writers.is_empty()));
            }
            (offer.has_task || offer.has_blank || offer.copies().next().is_some()).then_some(offer)
        };
        nodes.into_iter().filter_map(offer).collect()
    }

    /// The home of one slot. `is_free`: whether no other slot has a copy.
    fn choose_without_writer(&self, slot: u32, offers: &[Offer], is_free: impl Fn(NodeId, &str) -> bool) -> Home {
        let has_free = |offer: &&Offer| offer.copies().any(|(_, name)| is_free(offer.node, name));
        let candidates: Vec<_> = offers.iter().filter(has_free).collect();
        // The task would get an empty volume there, although another machine has a free copy.
        let lacks_volume = |offer: &Offer| {
            let mut copies = candidates.iter().flat_map(|other| other.copies().map(|(n, name)| (n, name, other.node)));
            let is_absent = |n: usize| offer.volumes.get(n).is_some_and(|(_, is_there)| !is_there);
            copies.any(|(n, name, node)| is_absent(n) && is_free(node, name))
        };
        let takes_task =
            |offer: &&Offer| (self.takes_task)(offer.node) && (offer.has_task || (self.has_room)(offer.node, slot));
        let order = |offer: &&Offer| (offer.has_task, offer.own_use, !lacks_volume(offer), offer.any_use, offer.node);
        if let Some(best) = candidates.iter().copied().filter(takes_task).max_by_key(order) {
            return Home::Found(best.node);
        }
        let preferred = offers.iter().filter(|offer| offer.has_blank).map(|offer| offer.node).collect();
        let is_missing = |offer: &&Offer| self.obstacle(offer.node, &offer.names()) == Some(Cause::Missing);
        Home::Anywhere(Nodes {
            preferred,
            excluded: offers.iter().filter(is_missing).map(|offer| offer.node).collect(),
        })
    }
}
