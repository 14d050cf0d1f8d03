//! What a slot needs for one volume that it writes: the sections "1. A slot that has a home starts there, or waits" and "2. Where the data is
//! ambiguous, the task waits and asks" of `docs/volume-rules.md`.
//!
//! A slot without a home decides in two matches: what each copy is to the slot, and what follows from the best of these copies. Each arm
//! names its case, and says what would be lost without it.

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
pub(super) enum SlotData<'a> {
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
    pub(super) by_slot: BTreeMap<u32, SlotData<'a>>,
    /// The copies that slots have, or are about to get.
    pub(super) taken: BTreeMap<Place, BTreeSet<u32>>,
    /// The targets of the moves of slots.
    targets: BTreeSet<Place>,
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

/// What a copy is to a slot that has never run, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AtFirstStart {
    /// Another service writes it.
    Written,
    /// It is the last copy of a slot that is gone.
    Inherited,
    /// It has data of unknown origin, or data that its slots have left.
    Found,
    /// It has data on a node that fails the constraints.
    Excluded,
}

/// What a copy is to a slot that has lost its home, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AfterLoss {
    /// A [partner](Search::is_partner) of the slot writes it.
    Followed,
    /// An operator may have put the data there.
    Candidate,
}

/// The best role that any copy has, with the copies that have it.
fn best<'b, 'c, R: Ord>(
    copies: &'b [Copy<'c>],
    role: impl Fn(&Copy<'c>) -> Option<R>,
) -> Option<(R, Vec<&'b Copy<'c>>)> {
    let mut by_role = BTreeMap::<_, Vec<_>>::new();
    for (role, copy) in copies.iter().filter_map(|copy| Some((role(copy)?, copy))) {
        by_role.entry(role).or_default().push(copy);
    }
    by_role.pop_first()
}

fn unclear(copies: &[&Copy<'_>]) -> Need {
    Need::Waits(Wait::Unclear(copies.iter().map(|copy| copy.place()).collect()))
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
    pub(super) fn slot_data(&self, source: &str, slot: u32) -> SlotData<'a> {
        let last = self.volumes.last(self.machines(), source, slot).filter(|_| !Mutant::ForgetsSlots.is_active());
        if let Some(last) = last.as_ref().filter(|last| last.fate == Fate::Kept) {
            return SlotData::Own((last.node, last.name.clone()));
        }
        // The announcement of a task's node may not have arrived yet.
        let tasks = self.tasks.values().flatten().filter(|task| task.service == self.service.id && task.slot == slot);
        let mut places = tasks.filter(|task| task.state.has_begun()).filter_map(|task| {
            let name = self.name(source, slot, task.node);
            task.data.volumes.contains(&name).then_some((task.node, name))
        });
        places.next().map(SlotData::Own).or(last.map(SlotData::Lost)).unwrap_or(SlotData::None)
    }

    pub(super) fn ledger(&self, source: &'a str, slots: &[u32]) -> Ledger<'a> {
        let by_slot: BTreeMap<_, _> = slots.iter().map(|slot| (*slot, self.slot_data(source, *slot))).collect();
        let mut taken = BTreeMap::<_, BTreeSet<_>>::new();
        let mut targets = BTreeSet::new();
        let claims =
            Vec::from_iter(self.view.tasks.of_service(&self.service.id).filter(|task| task.is_claim_of_move()));
        for (slot, data) in &by_slot {
            if let SlotData::Own(place) = data {
                taken.entry(place.clone()).or_default().insert(*slot);
                let claimed = claims.iter().filter(|task| task.slot == *slot).map(|task| task.node);
                let sealed = self.machines().seal(place.0, &place.1).map(|seal| seal.to);
                targets.extend(claimed.chain(sealed).map(|node| (node, place.1.clone())));
            }
        }
        Ledger { source, by_slot, taken, targets, names: OnceCell::new() }
    }

    pub(super) fn need(&self, ledger: &Ledger<'a>, slot: u32) -> Need {
        // A further writer on the target of a move would share the files that arrive.
        let targets = ledger.targets.iter().filter(|(node, name)| self.name(ledger.source, slot, *node) == *name);
        let copies =
            || self.copies(ledger.source, slot).into_iter().filter(|copy| !ledger.targets.contains(&copy.place()));
        let mut need = match ledger.by_slot.get(&slot) {
            // Rule 1: any other copy lacks what the last task has written.
            Some(SlotData::Own((node, _))) => Need::Own(*node),
            Some(SlotData::Lost(lost)) => self.need_after_loss(ledger, slot, lost, copies().collect()),
            Some(SlotData::None) | None => self.first_need(ledger, slot, copies().collect()),
        };
        if let Need::New(nodes) = &mut need {
            nodes.excluded.extend(targets.map(|(node, _)| node));
        }
        need
    }

    /// The slots that mount the same volume as this slot would, with what is known of them.
    fn namesakes<'b>(&self, ledger: &'b Ledger<'a>, slot: u32) -> impl Iterator<Item = (u32, &'b SlotData<'a>)> {
        let name = |slot: &u32| (*slot, self.volumes.plain_name(ledger.source, *slot));
        let names = ledger.names.get_or_init(|| ledger.by_slot.keys().map(name).collect());
        let all = ledger.by_slot.iter().map(|(slot, data)| (*slot, data));
        all.filter(move |(other, _)| names.get(other) == names.get(&slot))
    }

    fn at_first_start(&self, copy: &Copy<'_>) -> Option<AtFirstStart> {
        match copy.state {
            // Another service writes that name: on a second copy, neither service would see the files of the other.
            _ if copy.is_held() && self.meets(copy.node) => Some(AtFirstStart::Written),
            // The constraints exclude all such copies: the user keeps the services apart, so a wait would never end.
            _ if copy.is_held() => None,
            // An empty volume: such a copy could win against the data, or let the slot wait for nothing.
            CopyState::Kept { disk: OnDisk::Empty, .. } | CopyState::Blank { .. } => None,
            // After `forget`: the slot would serve old data, or wait again for a machine that is gone.
            CopyState::GivenUp { .. } => None,
            // Only nodes that fail the constraints have data: a mistake in a constraint would start the database empty.
            CopyState::Kept { .. } if !self.meets(copy.node) => Some(AtFirstStart::Excluded),
            // A former home: a renamed service would start on a stray or older copy.
            CopyState::Kept { .. } if self.is_last_of_a_slot(copy) => Some(AtFirstStart::Inherited),
            // Nodes that meet the constraints have data: the task would start empty beside a restored backup.
            CopyState::Kept { .. } => Some(AtFirstStart::Found),
        }
    }

    /// A slot that has never run takes the copy of another service, or else data that no slot has.
    fn first_need(&self, ledger: &Ledger<'a>, slot: u32, mut copies: Vec<Copy<'a>>) -> Need {
        let excluded = copies.iter().filter(|copy| copy.is_in_the_way()).map(|copy| copy.node).collect();
        // Two replicas on one copy would overwrite each other's files.
        copies.retain(|copy| !ledger.taken.contains_key(&copy.place()));
        let namesakes = || self.namesakes(ledger, slot);
        let new = Need::New(Nodes { preferred: attracting(&copies), excluded });
        match best(&copies, |copy| self.at_first_start(copy)) {
            Some((AtFirstStart::Written, written)) => any_of(written),
            Some((AtFirstStart::Inherited | AtFirstStart::Found, found)) => {
                // More such copies than slots: a guess could leave the right copy unused.
                let open = namesakes().filter(|(other, data)| *other >= slot && matches!(data, SlotData::None)).count();
                // Another slot has lost its home: an operator may have put the data there for that slot.
                let has_rival = namesakes().any(|(_, data)| matches!(data, SlotData::Lost(_)));
                Need::Copy {
                    nodes: found.iter().map(|copy| copy.node).collect(),
                    choices: if has_rival { 0 } else { open },
                }
            }
            // Another replica has a home: the service has found its data, and a stray copy would block each scale-up.
            Some((AtFirstStart::Excluded, _)) if namesakes().any(|(_, data)| matches!(data, SlotData::Own(_))) => new,
            Some((AtFirstStart::Excluded, far)) => far.first().map_or(new, |copy| {
                Need::Waits(Wait::Home { node: copy.node, volumes: vec![copy.name.clone()], cause: Cause::Excluded })
            }),
            // No copy is left for it.
            None => new,
        }
    }

    /// Whether a slot of any service, which may be gone, has used a copy last.
    fn is_last_of_a_slot(&self, copy: &Copy<'_>) -> bool {
        let last = |used: &Use| self.machines().last((&used.service, used.slot), |_, _| copy.name.clone());
        self.machines().uses(copy.node, &copy.name).filter_map(last).any(|last| last.node == copy.node)
    }

    fn after_loss(&self, copy: &Copy<'_>, lost: &Record<'_>) -> Option<AfterLoss> {
        let has_partner = copy.holders.iter().any(|holder| self.is_partner(holder, lost));
        match copy.state {
            // A slot that shared the home: services that need each other's files would go on with two copies.
            _ if has_partner && self.meets(copy.node) => Some(AfterLoss::Followed),
            // The copy of another slot: a member of etcd would start on the files of its neighbour.
            _ if copy.is_held() => None,
            // An empty volume: the slot would wait for nothing.
            CopyState::Kept { disk: OnDisk::Empty, .. } | CopyState::Blank { disk: OnDisk::Empty } => None,
            // Other data: the task would start empty beside a restored backup.
            CopyState::Kept { .. } => Some(AfterLoss::Candidate),
            // A reader's volume that has changed: it has the files of an image, unless an operator has restored into it.
            CopyState::Blank { .. } => has_changed_since(copy, lost).then_some(AfterLoss::Candidate),
            // The lost copy, or a copy on a removed machine: `forget` would never end the wait for the lost home, or for a removed machine.
            CopyState::GivenUp { .. } if copy.node == lost.node || !self.view.nodes.contains_key(&copy.node) => None,
            // A given-up copy with files: the task would start empty after an operator has copied the data back to a former home.
            CopyState::GivenUp { disk, .. } => {
                (disk.shows_files() && self.meets(copy.node)).then_some(AfterLoss::Candidate)
            }
        }
    }

    /// A slot whose copy was given up or removed follows the slots with which it has shared that copy. Otherwise it takes the one copy to
    /// which an operator has moved its data, or starts empty if no data is left.
    fn need_after_loss(&self, ledger: &Ledger<'a>, slot: u32, lost: &Record<'a>, mut copies: Vec<Copy<'a>>) -> Need {
        let service = self.volumes.service.name.as_str();
        for copy in &mut copies {
            let slots = ledger.taken.get(&copy.place()).into_iter().flatten();
            copy.holders.extend(slots.map(|slot| Holder { service, slot: *slot, claim: None }));
        }
        match best(&copies, |copy| self.after_loss(copy, lost)) {
            // `use` has moved that slot: the operator may have parted the slots, and the copy may lack the data of this slot.
            Some((AfterLoss::Followed, followed)) if followed.iter().all(|copy| self.is_chosen_instead(copy, lost)) => {
                unclear(&followed)
            }
            Some((AfterLoss::Followed, followed)) => any_of(followed),
            Some((AfterLoss::Candidate, candidates)) => {
                let mut others = self.namesakes(ledger, slot);
                let has_rival =
                    others.any(|(_, data)| matches!(data, SlotData::Lost(other) if other.node != lost.node));
                match Vec::from_iter(candidates.iter().filter(|copy| self.meets(copy.node)))[..] {
                    // The only other copy: only an operator can have changed it after the last task.
                    [copy] if has_changed_since(copy, lost) && !has_rival => {
                        Need::Copy { nodes: vec![copy.node], choices: 1 }
                    }
                    // Several copies, or an unchanged copy: the slot would go back to old data, or take the backup of another slot.
                    _ => unclear(&candidates),
                }
            }
            // The data has moved to an unknown machine: that machine has not joined a new cluster yet, or is back from a snapshot.
            None if self.machines().has_moved(lost.node, &lost.name) => {
                Need::Waits(Wait::Moved((lost.node, lost.name.clone())))
            }
            // No other data is left.
            None => Need::New(Nodes {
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
        let is_newer = || {
            let began = self.machines().lowest_line((holder.service, holder.slot));
            began.is_none_or(|began| lost.used.ended_ms().is_some_and(|ended| began > ended))
        };
        self.has_shared(lost, holder.service, holder.slot) || holder.service != self.volumes.service.name && is_newer()
    }

    /// Whether an operator has moved a slot from a lost copy to this copy.
    fn is_chosen_instead(&self, copy: &Copy<'_>, lost: &Record<'_>) -> bool {
        let mut choices =
            self.machines().choices().filter(|choice| choice.node == copy.node && choice.volume == copy.name);
        choices.any(|choice| self.has_shared(lost, &choice.used.service, choice.used.slot))
    }

    /// The nodes on which a slot that starts empty would find other data.
    fn occupied(&self, ledger: &Ledger<'a>, slot: u32, lost: &Record<'_>, copies: &[Copy<'_>]) -> BTreeSet<NodeId> {
        let service = self.volumes.service.name.as_str();
        let was_shared = self
            .namesakes(ledger, slot)
            .any(|(other, data)| other != slot && matches!(data, SlotData::Lost(other) if other.node == lost.node));
        let is_shared = |place: &Place| {
            ledger.by_slot.values().filter(|data| matches!(data, SlotData::Own(own) if own == place)).count() > 1
        };
        // Replicas that have shared a copy can do so again. After `docker volume rm`, they start as in a new service.
        let may_share = lost.fate == Fate::Removed || was_shared || ledger.taken.keys().any(is_shared);
        let is_occupied = |copy: &&Copy<'_>| {
            copy.is_in_the_way() || copy.holders.iter().any(|holder| holder.service != service || !may_share)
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
