//! The last step of a move before its decision. Pure.
//!
//! Once the target has all data, the source stores a seal. The choice of the new copy may be written at any moment from then on, and the
//! source may not hear of it. So neither copy starts a task until each slot has a later [choice](super::known::Choice).

use gossipd::record::NodeId;
use serde::{Deserialize, Serialize};

use super::known::{Choice, Machines};

/// The name of a service, and a number.
pub(crate) type Slot = (String, u32);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MoveSeal {
    /// The target of the move.
    pub(crate) to: NodeId,
    /// See [`machine`](super::machine). It also names the move.
    pub(crate) stamp: u64,
    /// The slots that have their data in the copy.
    pub(crate) slots: Vec<Slot>,
}

impl Machines {
    /// The first slot of a seal that waits for a choice.
    pub(crate) fn undecided<'a>(&self, node: NodeId, name: &str, seal: &'a MoveSeal) -> Option<&'a Slot> {
        let is_decided = |(service, slot): &Slot| {
            let decides = |choice: &Choice| choice.used.is_of(service, *slot) && choice.used.stamp > seal.stamp;
            self.choices().any(|choice| choice.volume == name && decides(choice))
        };
        seal.slots.iter().find(|slot| !is_decided(slot)).filter(|_| !self.is_given_up(node, name))
    }

    /// Whether a copy is the source or the target of a move that waits for its decision.
    pub(crate) fn awaits_decision(&self, node: NodeId, name: &str) -> bool {
        let concerns = |other: NodeId| {
            self.seal(other, name).is_some_and(|seal| other == node || self.ids(node).any(|id| id == seal.to))
        };
        self.iter().any(|(other, _)| concerns(other))
    }

    /// The slots that have their data in a copy.
    pub(crate) fn slots_at_home(&self, node: NodeId, name: &str) -> Vec<Slot> {
        let mut slots = Vec::from_iter(self.uses(node, name).map(|used| (used.service.clone(), used.slot)));
        slots.sort();
        slots.dedup();
        slots.retain(|(service, slot)| {
            self.last((service, *slot), |_, _| name.to_owned()).is_some_and(|last| last.node == node)
        });
        if self.is_given_up(node, name) { Vec::new() } else { slots }
    }

    /// Whether slots have used a copy, and all of them have left it.
    pub(crate) fn is_left(&self, node: NodeId, name: &str) -> bool {
        self.uses(node, name).next().is_some() && self.slots_at_home(node, name).is_empty()
    }
}
