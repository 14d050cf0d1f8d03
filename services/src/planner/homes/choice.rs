//! The node that meets all needs of a slot, or why there is none.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::readers::Reading;
use super::writers::{Ledger, Need};
use super::{Cause, Home, Nodes, Place, Search, Unread, Wait};
use crate::model::mutants::Mutant;
use crate::model::volumes::state::{CopyState, OnDisk};

/// The needs of a slot for all volumes that it writes.
#[derive(Debug, Default)]
struct Needs<'a> {
    /// The sources of the volumes that exist, and of those that the task creates.
    existing: Vec<&'a str>,
    new: Vec<(&'a str, Nodes)>,
    /// The nodes that have all existing volumes, the best first.
    nodes: Vec<NodeId>,
    /// See [`Need::Copy`].
    choices: usize,
    has_own: bool,
}

/// Rule 3: keeps the nodes that have all that a slot reads. On any other node, the task would read an empty or old volume.
fn keep_readable(nodes: &mut Vec<NodeId>, readings: &[Reading]) -> Result<(), Wait> {
    readings.iter().try_for_each(|reading| {
        let before = nodes.first().copied();
        nodes.retain(|node| reading.has(*node));
        match (&nodes[..], before, reading.copies.first()) {
            ([], Some(before), Some((written, _))) => Err(reading.wait(Unread::Apart(*written, before))),
            _ => Ok(()),
        }
    })
}

impl<'a> Search<'a> {
    pub(super) fn choose_all(&self, slots: &[u32]) -> BTreeMap<u32, Home> {
        let mut ledgers: Vec<_> = self.volumes.written.iter().map(|source| self.ledger(source, slots)).collect();
        let mut homes = BTreeMap::new();
        for slot in slots.iter().copied() {
            let home = self.choose(&ledgers, slot, slots.first() == Some(&slot)).unwrap_or_else(Home::Waits);
            // A slot that waits for a copy reserves it, or the next slot would wait for the same copy.
            let node = match &home {
                Home::Waits(Wait::Home { node, cause, .. }) if *cause != Cause::Excluded => Some(*node),
                home => home.node(),
            };
            for (ledger, node) in ledgers.iter_mut().zip(node.iter().cycle()) {
                ledger.taken.entry(self.place(ledger.source, slot, *node)).or_default().insert(slot);
            }
            homes.insert(slot, home);
        }
        homes
    }

    fn place(&self, source: &str, slot: u32, node: NodeId) -> Place {
        (node, self.name(source, slot, node))
    }

    fn names(&self, sources: &[&str], slot: u32, node: NodeId) -> Vec<String> {
        sources.iter().map(|source| self.name(source, slot, node)).collect()
    }

    /// A volume of a slot that an engine has, and has not listed yet.
    fn unlisted_copy(&self, source: &str, slot: u32) -> Option<Place> {
        let mut late = self.view.storage.unlisted.iter();
        late.find_map(|(node, names)| Some(self.place(source, slot, *node)).filter(|(_, name)| names.contains(name)))
    }

    /// An empty volume of a slot that its agent has not [surveyed](super::Storage::surveyed) yet.
    fn unsurveyed_copy(&self, source: &str, slot: u32) -> Option<Place> {
        let is_empty = |(node, name): &Place| {
            matches!(self.machines().state(*node, name), Some(CopyState::Kept { disk: OnDisk::Empty, .. }))
        };
        let late = self.view.storage.surveyed.iter().filter(|(_, services)| !services.contains(&self.service.id));
        late.map(|(node, _)| self.place(source, slot, *node)).find(is_empty)
    }

    fn needs(&self, ledgers: &[Ledger<'a>], slot: u32) -> Result<Needs<'a>, Wait> {
        let mut all: Vec<_> = ledgers.iter().map(|ledger| (ledger.source, self.need(ledger, slot))).collect();
        // Homes come first, so that the advice brings the other volumes to a home, and not to a dead machine.
        all.sort_by_key(|(_, need)| if let Need::Own(node) = need { u8::from(!self.view.is_up(*node)) } else { 2 });
        let mut needs = Needs::default();
        for (source, need) in all {
            needs.has_own |= matches!(need, Need::Own(_));
            // Rule 2: the task would start empty beside a backup that was restored a moment ago.
            if !matches!(need, Need::Own(_)) {
                if let Some(copy) = self.unlisted_copy(source, slot) {
                    return Err(Wait::Unlisted(copy));
                }
                if let Some(copy) = self.unsurveyed_copy(source, slot) {
                    return Err(Wait::Unsurveyed(copy));
                }
            }
            let (nodes, choices) = match need {
                Need::Waits(wait) => return Err(wait),
                Need::New(nodes) => {
                    needs.new.push((source, nodes));
                    continue;
                }
                Need::Own(node) => (vec![node], 1),
                Need::Copy { nodes, choices } => (nodes, choices),
            };
            if let (Some(node), Some(other)) = (needs.nodes.first().copied(), nodes.first()) {
                needs.nodes.retain(|node| nodes.contains(node));
                // Rule 2, for volumes on different machines: either engine would create the other volume empty.
                if needs.nodes.is_empty() {
                    let (volumes, other) = (self.names(&needs.existing, slot, node), self.place(source, slot, *other));
                    return Err(Wait::Apart { node, volumes, other });
                }
                needs.choices = needs.choices.min(choices);
            } else {
                (needs.nodes, needs.choices) = (nodes, choices);
            }
            needs.existing.push(source);
        }
        Ok(needs)
    }

    /// `is_first`: it is the first slot of its service.
    fn choose(&self, ledgers: &[Ledger<'a>], slot: u32, is_first: bool) -> Result<Home, Wait> {
        let needs = self.needs(ledgers, slot)?;
        let mut readings = self.readings(slot);
        let is_usable = |node: &NodeId| self.runs_on(slot, *node) || (self.takes_task)(*node);
        let keeps = |node: &NodeId| {
            !readings.iter().all(|reading| reading.has(*node))
                && readings.iter().all(|reading| reading.has(*node) || self.keeps_reading(reading, *node))
        };
        let former =
            if needs.has_own { needs.nodes.first().copied() } else { self.former_node(slot).filter(is_usable) };
        match former.filter(keeps) {
            Some(_) if needs.has_own => readings.clear(),
            Some(node) if ledgers.is_empty() => return Ok(Home::Reading([node].into())),
            _ => {}
        }
        // Rule 3: a reader that starts before its writer would read an empty volume on another node.
        if let Some(reading) = readings.iter().find(|reading| reading.copies.is_empty()) {
            return Err(reading.wait(Unread::Unplaced));
        }
        if !needs.nodes.is_empty() {
            return self.on_copy(needs, &readings, slot);
        }
        let excluded: BTreeSet<_> = needs.new.iter().flat_map(|(_, nodes)| &nodes.excluded).copied().collect();
        if let Some(first) = readings.first() {
            let nodes = self.beside_writers(first, &readings, slot)?;
            return self.without_other_data(&needs, nodes, slot).map(Home::Reading);
        }
        let open = self.view.nodes.keys().copied().filter(|node| is_usable(node) && (self.has_room)(*node, slot));
        let open = self.without_other_data(&needs, open.collect(), slot)?;
        // Only the first slot stays near its partners. Further replicas spread.
        let near = if is_first { self.near_partners(slot, open.clone()) } else { open.clone() };
        let preferred = needs.new.iter().flat_map(|(_, nodes)| &nodes.preferred).copied().collect();
        Ok(Home::Anywhere(Nodes { preferred, excluded: &excluded | &(&open - &near) }))
    }

    /// The nodes among these on which the new volumes of a slot would be empty.
    fn without_other_data(
        &self,
        needs: &Needs<'_>,
        nodes: BTreeSet<NodeId>,
        slot: u32,
    ) -> Result<BTreeSet<NodeId>, Wait> {
        let other_data = |node: &NodeId| {
            let (source, _) = needs.new.iter().find(|(_, nodes)| nodes.excluded.contains(node))?;
            Some(self.place(source, slot, *node))
        };
        let occupied: Vec<_> = nodes.iter().filter_map(other_data).collect();
        if !occupied.is_empty() && occupied.len() == nodes.len() {
            return Err(Wait::Occupied(occupied));
        }
        Ok(nodes.into_iter().filter(|node| other_data(node).is_none()).collect())
    }

    /// The home of a slot that writes to an existing copy.
    fn on_copy(&self, mut needs: Needs<'_>, readings: &[Reading], slot: u32) -> Result<Home, Wait> {
        keep_readable(&mut needs.nodes, readings)?;
        // Rule 2. The other volumes of the task may have left one machine, so the copies are counted only here.
        if let Some(source) = needs.existing.first().filter(|_| needs.nodes.len() > needs.choices) {
            return Err(Wait::Unclear(needs.nodes.iter().map(|node| self.place(source, slot, *node)).collect()));
        }
        let obstacle = |node: NodeId| self.obstacle(node, &self.names(&needs.existing, slot, node));
        let best = needs.nodes.iter().copied().min_by_key(|node| obstacle(*node).is_some());
        let Some(node) = best else { return Err(Wait::Unclear(Vec::new())) };
        match obstacle(node) {
            Some(_) if Mutant::NeverWaits.is_active() => Ok(Home::Anywhere(Nodes::default())),
            // Rule 1: on any other node, the engine would give the task an empty or old volume.
            Some(cause) => Err(Wait::Home { node, volumes: self.names(&needs.existing, slot, node), cause }),
            None => {
                self.without_other_data(&needs, [node].into(), slot)?;
                // Rule 3: a backup would save the empty folder of a disk that is not mounted.
                if let Some(reading) = readings.iter().find(|reading| self.machines().is_missing(node, &reading.volume))
                {
                    return Err(reading.wait(Unread::At(node, Cause::Missing)));
                }
                Ok(if needs.has_own { Home::Own(node) } else { Home::Found(node) })
            }
        }
    }

    /// The nodes that have all that a slot reads, and take its task.
    fn beside_writers(&self, first: &Reading, readings: &[Reading], slot: u32) -> Result<BTreeSet<NodeId>, Wait> {
        let mut nodes: Vec<_> = first.copies.iter().map(|(node, _)| *node).collect();
        keep_readable(&mut nodes, readings)?;
        let obstacle = |node: NodeId| {
            let places = readings.iter().flat_map(|reading| &reading.copies).filter(|(other, _)| *other == node);
            let cause = self.obstacle(node, &Vec::from_iter(places.map(|(_, name)| name.clone())));
            let lack = if self.view.taken_port(self.service, node).is_some() { Cause::PortTaken } else { Cause::Full };
            let cause = cause.or_else(|| (!(self.has_room)(node, slot)).then_some(lack));
            // A reader that runs needs no new place, unless it reads another disk than the writer did.
            cause.filter(|cause| *cause == Cause::Missing || !self.runs_on(slot, node))
        };
        let open: BTreeSet<_> = nodes.iter().copied().filter(|node| obstacle(*node).is_none()).collect();
        match nodes.iter().find_map(|node| Some(Unread::At(*node, obstacle(*node)?))) {
            Some(why) if open.is_empty() => Err(first.wait(why)),
            _ => Ok(open),
        }
    }
}
