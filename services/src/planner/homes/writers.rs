//! What a slot needs for one volume that it writes: rules 1 and 2.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::copies::{Copy, Holder};
use super::{Cause, Nodes, Place, Search, Wait};
use crate::model::mutants::Mutant;
use crate::model::volumes::lines::{Fate, Record};
use crate::model::volumes::machine::Use;
use crate::model::volumes::state::{CopyState, OnDisk};

/// What is known of the data that a slot has in one volume.
#[derive(Debug, Clone)]
pub(super) enum Past<'a> {
    Own(Place),
    /// Its copy was given up or removed.
    Lost(Record<'a>),
    /// It has never run with the volume.
    None,
}

/// The slots of the service, for one volume.
#[derive(Debug)]
pub(super) struct Ledger<'a> {
    pub(super) source: &'a str,
    pub(super) pasts: BTreeMap<u32, Past<'a>>,
    /// The copies that slots have, or are about to get.
    pub(super) taken: BTreeMap<Place, BTreeSet<u32>>,
    /// The name of the volume of each slot, on no machine in particular.
    names: OnceCell<BTreeMap<u32, String>>,
}

#[derive(Debug)]
pub(super) enum Need {
    Own(NodeId),
    /// One of these copies, the best first. `choices`: if more copies remain than this number, an operator has to choose.
    Copy {
        nodes: Vec<NodeId>,
        choices: usize,
    },
    /// A new volume.
    New(Nodes),
    Waits(Wait),
}

/// Copies that other services have: each of them will do.
fn any_of(mut copies: Vec<&Copy<'_>>) -> Need {
    copies.sort_by_key(|copy| Reverse((copy.writer().is_some(), copy.volume.map(|volume| volume.used()), copy.node)));
    Need::Copy { nodes: copies.iter().map(|copy| copy.node).collect(), choices: usize::MAX }
}

/// An empty volume that an operator has made attracts a task more than a volume that readers have made.
fn attracting(copies: &[Copy<'_>]) -> BTreeSet<NodeId> {
    let nodes = |is_meant: fn(CopyState<'_>) -> bool| -> BTreeSet<_> {
        copies.iter().filter(|copy| is_meant(copy.state)).map(|copy| copy.node).collect()
    };
    let made = nodes(|state| matches!(state, CopyState::Kept { disk: OnDisk::Empty, .. }));
    if made.is_empty() { nodes(|state| matches!(state, CopyState::Blank { .. })) } else { made }
}

impl<'a> Search<'a> {
    pub(super) fn past(&self, source: &str, slot: u32) -> Past<'a> {
        let last = self.volumes.last(self.machines(), source, slot).filter(|_| !Mutant::ForgetsSlots.is_active());
        if let Some(last) = last.as_ref().filter(|last| last.fate == Fate::Kept) {
            return Past::Own((last.node, last.name.clone()));
        }
        // The announcement of a task's node may not have arrived yet.
        let tasks = self.tasks.values().flatten().filter(|task| task.service == self.service.id && task.slot == slot);
        let mut places = tasks.filter(|task| task.state.has_begun()).filter_map(|task| {
            let name = self.name(source, slot, task.node);
            task.data.volumes.contains(&name).then_some((task.node, name))
        });
        places.next().map(Past::Own).or(last.map(Past::Lost)).unwrap_or(Past::None)
    }

    pub(super) fn ledger(&self, source: &'a str, slots: &[u32]) -> Ledger<'a> {
        let pasts: BTreeMap<_, _> = slots.iter().map(|slot| (*slot, self.past(source, *slot))).collect();
        let mut taken = BTreeMap::<_, BTreeSet<_>>::new();
        for (slot, past) in &pasts {
            if let Past::Own(place) = past {
                taken.entry(place.clone()).or_default().insert(*slot);
            }
        }
        Ledger { source, pasts, taken, names: OnceCell::new() }
    }

    pub(super) fn need(&self, ledger: &Ledger<'a>, slot: u32) -> Need {
        match ledger.pasts.get(&slot) {
            Some(Past::Own((node, _))) => Need::Own(*node),
            Some(Past::Lost(lost)) => self.need_after_loss(ledger, slot, lost),
            Some(Past::None) | None => self.first_need(ledger, slot),
        }
    }

    /// The slots that mount the same volume as this slot would, with what is known of them.
    fn namesakes<'b>(&self, ledger: &'b Ledger<'a>, slot: u32) -> impl Iterator<Item = (u32, &'b Past<'a>)> {
        let name = |slot: &u32| (*slot, self.volumes.plain_name(ledger.source, *slot));
        let names = ledger.names.get_or_init(|| ledger.pasts.keys().map(name).collect());
        let all = ledger.pasts.iter().map(|(slot, past)| (*slot, past));
        all.filter(move |(other, _)| names.get(other) == names.get(&slot))
    }

    /// A slot that has never run takes the copy of another service, or else data that no slot has.
    fn first_need(&self, ledger: &Ledger<'a>, slot: u32) -> Need {
        let mut copies = self.copies(ledger.source, slot);
        let excluded = copies.iter().filter(|copy| copy.is_in_the_way()).map(|copy| copy.node).collect();
        copies.retain(|copy| !ledger.taken.contains_key(&copy.place()));
        let counts = |copy: &&Copy<'_>| copy.is_held() || copy.may_have_data();
        let (near, far): (Vec<_>, Vec<_>) = copies.iter().filter(counts).partition(|copy| self.meets(copy.node));
        let (held, unheld): (Vec<_>, Vec<_>) = near.into_iter().partition(|copy| copy.is_held());
        if !held.is_empty() {
            return any_of(held);
        }
        let (recorded, unrecorded): (Vec<_>, Vec<_>) =
            unheld.into_iter().partition(|copy| self.is_last_of_a_slot(copy));
        let nodes =
            Vec::from_iter(if recorded.is_empty() { unrecorded } else { recorded }.iter().map(|copy| copy.node));
        if !nodes.is_empty() {
            let pasts = || self.namesakes(ledger, slot);
            let open = pasts().filter(|(other, past)| *other >= slot && matches!(past, Past::None)).count();
            // An operator may have put the data there for a slot that has lost its copy.
            let has_rival = pasts().any(|(_, past)| matches!(past, Past::Lost(_)));
            return Need::Copy { nodes, choices: if has_rival { 0 } else { open } };
        }
        let is_further = || self.namesakes(ledger, slot).any(|(_, past)| matches!(past, Past::Own(_)));
        if let Some(copy) = far.iter().find(|copy| !copy.is_held()).filter(|_| !is_further()) {
            return Need::Waits(Wait::Home {
                node: copy.node,
                volumes: vec![copy.name.clone()],
                cause: Cause::Excluded,
            });
        }
        Need::New(Nodes { preferred: attracting(&copies), excluded })
    }

    /// Whether a slot of any service, which may be gone, has used a copy last.
    fn is_last_of_a_slot(&self, copy: &Copy<'_>) -> bool {
        let last = |used: &Use| self.machines().last((&used.service, used.slot), |_, _| copy.name.clone());
        self.machines().uses(copy.node, &copy.name).filter_map(last).any(|last| last.node == copy.node)
    }

    /// A slot whose copy was given up or removed follows the slots with which it has shared that copy. Otherwise it takes the one copy to
    /// which an operator has moved its data, or starts empty if no data is left.
    fn need_after_loss(&self, ledger: &Ledger<'a>, slot: u32, lost: &Record<'a>) -> Need {
        let mut copies = self.copies(ledger.source, slot);
        let service = self.volumes.service.name.as_str();
        for copy in &mut copies {
            let slots = ledger.taken.get(&copy.place()).into_iter().flatten();
            copy.holders.extend(slots.map(|slot| Holder { service, slot: *slot, claim: None }));
        }
        let (held, free): (Vec<_>, Vec<_>) = copies.iter().partition(|copy| copy.is_held());
        let has_partner = |copy: &&Copy<'_>| copy.holders.iter().any(|holder| self.is_partner(holder, lost));
        let followed: Vec<_> = held.iter().copied().filter(|copy| self.meets(copy.node)).filter(has_partner).collect();
        if !followed.is_empty() {
            // An operator may have parted the slots.
            let is_chosen = |copy: &&Copy<'_>| self.is_chosen_instead(copy, lost);
            let places = followed.iter().map(|copy| copy.place()).collect();
            return if followed.iter().all(is_chosen) { Need::Waits(Wait::Unclear(places)) } else { any_of(followed) };
        }
        let is_left = |copy: &&Copy<'_>| match copy.state {
            CopyState::GivenUp { disk, .. } => {
                copy.node != lost.node
                    && disk.shows_files()
                    && self.view.nodes.contains_key(&copy.node)
                    && self.meets(copy.node)
            }
            CopyState::Blank { disk } => disk != OnDisk::Empty && has_changed_since(copy, lost),
            CopyState::Kept { disk, .. } => disk != OnDisk::Empty,
        };
        let left = free.iter().copied().filter(is_left);
        let left: Vec<_> = left.collect();
        let near: Vec<_> = left.iter().filter(|copy| self.meets(copy.node)).collect();
        let mut others = self.namesakes(ledger, slot);
        let has_rival = others.any(|(_, past)| matches!(past, Past::Lost(other) if other.node != lost.node));
        match near[..] {
            [copy] if has_changed_since(copy, lost) && !has_rival => Need::Copy { nodes: vec![copy.node], choices: 1 },
            _ if !left.is_empty() => Need::Waits(Wait::Unclear(left.iter().map(|copy| copy.place()).collect())),
            _ => Need::New(Nodes {
                preferred: attracting(&copies),
                excluded: self.occupied(ledger, slot, lost, &copies),
            }),
        }
    }

    /// Whether a slot has used a lost copy, too.
    fn has_shared(&self, lost: &Record<'_>, service: &str, slot: u32) -> bool {
        let is_meant = |used: &Use| used.is_of(service, slot);
        if lost.fate == Fate::GivenUp {
            return self.machines().uses(lost.node, &lost.name).any(is_meant);
        }
        let removed = self.machines().get(lost.node).and_then(|machine| machine.removed.get(&lost.name));
        removed.is_some_and(|uses| uses.iter().any(is_meant))
    }

    /// Whether a slot belongs with the slot that has lost a copy: both have used that copy, or the slot is of another service, and is
    /// global or newer than the loss.
    fn is_partner(&self, holder: &Holder<'_>, lost: &Record<'_>) -> bool {
        let is_newer = || match self.machines().line((holder.service, holder.slot), u64::MAX) {
            u64::MAX => true,
            line => lost.used.ended_ms().is_some_and(|ended| line > ended),
        };
        self.has_shared(lost, holder.service, holder.slot) || holder.service != self.volumes.service.name && is_newer()
    }

    /// Whether an operator has moved a slot from a lost copy to this copy.
    fn is_chosen_instead(&self, copy: &Copy<'_>, lost: &Record<'_>) -> bool {
        let mut choices = self.machines().choices().filter(|one| one.node == copy.node && one.volume == copy.name);
        choices.any(|choice| self.has_shared(lost, &choice.used.service, choice.used.slot))
    }

    /// The nodes on which a slot that starts empty would find other data.
    fn occupied(&self, ledger: &Ledger<'a>, slot: u32, lost: &Record<'_>, copies: &[Copy<'_>]) -> BTreeSet<NodeId> {
        let service = self.volumes.service.name.as_str();
        let was_shared = self
            .namesakes(ledger, slot)
            .any(|(other, past)| other != slot && matches!(past, Past::Lost(other) if other.node == lost.node));
        let is_shared = |place: &Place| {
            ledger.pasts.values().filter(|past| matches!(past, Past::Own(own) if own == place)).count() > 1
        };
        let may_share = lost.fate == Fate::Removed || was_shared || ledger.taken.keys().any(is_shared);
        let is_occupied = |copy: &&Copy<'_>| {
            copy.is_in_the_way() || copy.holders.iter().any(|one| one.service != service || !may_share)
        };
        let mut nodes: BTreeSet<_> = copies.iter().filter(is_occupied).map(|copy| copy.node).collect();
        // Their volumes are not announced yet. Of two claims for one node, the lower slot stays.
        let namesakes: BTreeSet<_> = self.namesakes(ledger, slot).map(|(other, _)| other).collect();
        let coming = self.tasks.values().flatten().filter(|task| {
            let comes_first = task.slot < slot || task.slot > slot && task.state.has_begun();
            task.service == self.service.id && namesakes.contains(&task.slot) && comes_first && !may_share
        });
        nodes.extend(coming.map(|task| task.node));
        nodes
    }
}

/// Whether a copy has changed since the last task of a slot has ended. The two times are of two clocks, so the copy also has to have
/// changed since the last task on its own machine.
fn has_changed_since(copy: &Copy<'_>, lost: &Record<'_>) -> bool {
    copy.volume.is_some_and(|volume| {
        let mut ends = volume.uses.iter().chain([lost.used]).map(Use::ended_ms);
        !volume.on_disk().is_missing() && ends.all(|ended| ended.is_some() && volume.changed_ms() > ended)
    })
}
