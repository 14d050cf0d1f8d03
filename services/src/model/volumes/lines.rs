//! Which copy of a volume a slot has used last. Pure.
//!
//! The first start of a slot begins a *line*, whose number is the time of that start. Each later use takes the lowest number that its node
//! knows. So two lines exist only if two groups of nodes have run the slot without knowing of each other. The line with the lower number
//! counts, and within a line the use with the highest stamp.
//!
//! An operator's [choice](super::known::Choice) takes a number below all known numbers. It wins against each start that has not heard of it.

use gossipd::record::NodeId;

use super::known::Machines;
use super::line::Line;
use super::machine::{Machine, Use};

/// The line of a slot that has run before there were lines. It is older than each start, and leaves room for choices.
const OLDEST_LINE: u64 = 1 << 30;

/// What has become of a copy that a slot has used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fate {
    /// The copy may be [missing](super::machine::Volume::missing).
    Kept,
    GivenUp,
    Removed,
}

/// The use of a copy by a slot.
#[derive(Debug, Clone)]
pub(crate) struct Record<'a> {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) used: &'a Use,
    pub(crate) fate: Fate,
}

impl Machines {
    /// The last copy of a slot. `name_on`: the name of the volume on a machine.
    pub(crate) fn last(
        &self,
        (service, slot): (&str, u32),
        name_on: impl Fn(NodeId, &Machine) -> String,
    ) -> Option<Record<'_>> {
        let mut records = Vec::new();
        for (node, machine) in self.iter() {
            let name = name_on(node, machine);
            let present = self.uses(node, &name).map(|used| (used, false));
            let removed = machine.removed.get(&name).into_iter().flatten().map(|used| (used, true));
            for (used, is_removed) in present.chain(removed).filter(|(used, _)| used.is_of(service, slot)) {
                let fate = match is_removed {
                    true => Fate::Removed,
                    false if self.is_given_up(node, &name) => Fate::GivenUp,
                    false => Fate::Kept,
                };
                records.push(Record { node, name: name.clone(), used, fate });
            }
        }
        let (pending, confirmed): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.used.is_pending);
        let began = |record: &Record<'_>| match record.used.line {
            Line::Unknown => Line::from(record.used.stamp),
            line => line,
        };
        let first = confirmed.iter().map(began).min().unwrap_or_default();
        let order = |record: &Record<'_>| (record.used.stamp, record.fate, record.used.ended, record.node);
        let last = confirmed.into_iter().filter(|record| record.used.line <= first).max_by_key(order);
        if last.as_ref().is_some_and(|last| last.fate == Fate::Kept) {
            return last;
        }
        // The confirmation may have been lost with its machine.
        let follows = |record: &Record<'_>| last.as_ref().is_none_or(|last| last.used.stamp < record.used.stamp);
        pending.into_iter().filter(|record| record.fate == Fate::Kept && follows(record)).max_by_key(order).or(last)
    }

    /// The line of the next use by a slot, which has this stamp.
    pub(crate) fn line(&self, slot: (&str, u32), stamp: u64) -> Line {
        self.lowest_line(slot).map_or(stamp, |lowest| lowest.min(stamp)).into()
    }

    /// The line of an operator's choice for a slot.
    pub(crate) fn line_of_choice(&self, slot: (&str, u32), now_ms: u64) -> Line {
        u64::from(self.line(slot, now_ms)).saturating_sub(1).max(1).into()
    }

    /// The lowest number among the lines of a slot. None: the slot has not run in this cluster.
    pub(crate) fn lowest_line(&self, (service, slot): (&str, u32)) -> Option<u64> {
        let machines = self.iter().map(|(_, machine)| machine);
        let uses = machines
            .flat_map(|machine| machine.volumes.values().map(|volume| &volume.uses).chain(machine.removed.values()));
        let uses = uses.flatten().chain(self.choices().map(|choice| &choice.used));
        let known = uses.filter(|used| used.is_of(service, slot) && !used.is_pending);
        let number = |used: &Use| match used.line {
            Line::Unknown => Some(OLDEST_LINE),
            Line::Number(number) => Some(number),
            Line::Foreign => None,
        };
        known.filter_map(number).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::volumes::known::register_name;
    use crate::model::volumes::machine::Volume;

    const T: u64 = 1_800_000_000_000;

    fn used(stamp: u64, line: u64) -> Use {
        Use { service: "db".to_owned(), slot: 1, stamp: T + stamp, line: line.into(), ..Use::default() }
    }

    /// The number of the machine with the last copy. `given_up`: whether the copy of the first machine is.
    fn last(uses: [Use; 2], is_given_up: bool) -> Option<(u8, Fate)> {
        let mut machines = Machines::default();
        for (n, used) in (0..).zip(uses) {
            let volume = Volume { stamp: used.stamp, uses: vec![used], ..Volume::default() };
            let machine = Machine { volumes: [("data".to_owned(), volume)].into(), ..Machine::default() };
            machines.learn(NodeId::from_bytes([n; 16]), &machine);
        }
        let until = is_given_up.then(|| u64::MAX.to_string());
        machines.read_register(&register_name(NodeId::from_bytes([0; 16]), "data"), until.as_deref());
        machines.last(("db", 1), |_, _| "data".to_owned()).map(|last| (last.node.as_bytes()[0], last.fate))
    }

    #[test]
    fn last_copy_is_the_latest_copy_of_the_oldest_line() {
        let pending = |used| Use { is_pending: true, ..used };
        for (why, uses, is_given_up, expected) in [
            ("one line", [used(5, T), used(9, T)], false, (1, Fate::Kept)),
            ("two groups", [used(5, T), used(9, T + 7)], false, (0, Fate::Kept)),
            ("two groups, one of 0.4.0", [used(5, 0), used(9, T + 7)], false, (0, Fate::Kept)),
            ("0.4.0 has moved the slot", [used(5, T), used(9, 0)], false, (1, Fate::Kept)),
            ("0.4.0 has dropped a line", [used(5, 0), used(9, T)], false, (1, Fate::Kept)),
            ("another cluster", [used(5, T), used(9, u64::MAX)], false, (0, Fate::Kept)),
            ("both from another cluster", [used(5, u64::MAX), used(9, u64::MAX)], false, (1, Fate::Kept)),
            ("no older copy steps in", [used(9, T), used(5, T)], true, (0, Fate::GivenUp)),
            ("nor the other group's", [used(5, T), used(9, T + 7)], true, (0, Fate::GivenUp)),
            ("a start that no node has heard", [used(5, T + 5), pending(used(9, T))], false, (0, Fate::Kept)),
            ("a start after the loss", [used(5, T), pending(used(9, T))], true, (1, Fate::Kept)),
        ] {
            assert_eq!(last(uses, is_given_up), Some(expected), "{why}");
        }
    }
}
