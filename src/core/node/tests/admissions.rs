//! Which entries and nodes count while the rotation after the removal of a manager waits.

use proptest::prelude::*;

use super::*;
use crate::node::Roll;
use crate::record::spec::{CaPhase, CaStep, SpecField, SpecKey};

const REMOVER: u8 = 2;
const REMAINING: u8 = 3;
const STRANGER: u8 = 4;
const LATE: u8 = 5;

/// An entry of a manager with a certificate of `ca`.
fn entry(ca: u8, manager: u8, at_ms: u64, value: SpecValue) -> SignedSpec {
    let is_step = matches!(value, SpecValue::Ca(_));
    let subject = if matches!(value, SpecValue::Role(_)) { Subject::Node(id(REMAINING)) } else { Subject::Cluster };
    let timestamp = Timestamp { at: Hlc::from_ms(NOW.unix_ms + at_ms), signer: id(manager) };
    let entry = SpecEntry { subject, value, reason: None, deadline_ms: is_step.then_some(NOW.unix_ms), timestamp };
    SignedSpec::sign(&entry, cluster(), &fixture::credential_of(ca, cluster(), id(manager), Role::Manager, NOW.unix_ms))
}

fn first_step(new: u8) -> SpecValue {
    SpecValue::Ca(CaStep { certificate: fixture::authority(cluster(), new, NOW.unix_ms).0, phase: CaPhase::Trust })
}

fn register(name: &str) -> SpecValue {
    SpecValue::Register(name.to_owned(), Some("x".to_owned()))
}

fn roll_of(step: &SignedSpec) -> Roll {
    let mut harness = Harness::new();
    harness.node.handle_spec(NOW, step.clone(), News::Old);
    harness.node.rolls()[0].clone()
}

/// A removal with a roll of three registers, and all that a stranger can try.
fn story(garbage: &str) -> Vec<SignedSpec> {
    let (step, strangers_step) = (entry(1, REMOVER, 10, first_step(2)), entry(1, STRANGER, 30, first_step(3)));
    let (roll, strangers_roll) = (roll_of(&step), roll_of(&strangers_step));
    let nodes: Vec<_> = (1..=REMAINING).chain(100..140).map(id).collect();
    let damaged = |value| match value {
        SpecValue::Register(name, _) => SpecValue::Register(name, Some(garbage.to_owned())),
        other => other,
    };

    let mut entries = vec![step, strangers_step];
    for (ca, signer, at_ms, values) in [
        (2, REMOVER, 11, roll.begin(&nodes)),
        (2, REMAINING, 50, roll.add(id(REMAINING), &[id(LATE)])),
        (2, REMAINING, 51, roll.add(id(REMAINING), &[id(99)]).into_iter().map(damaged).collect()),
        // Under the old CA, not even a manager that counts can sign for a node.
        (1, REMAINING, 52, roll.add(id(REMAINING), &[id(STRANGER)])),
        (1, STRANGER, 20, roll.add(id(STRANGER), &[id(STRANGER)])),
        (1, STRANGER, 5, vec![register("before")]),
        (1, STRANGER, 21, vec![register("stranger")]),
        (1, STRANGER, 22, vec![SpecValue::Role(Role::Worker)]),
        (1, REMAINING, 40, vec![register("remaining")]),
        (1, LATE, 45, vec![register("late")]),
    ] {
        entries.extend(values.into_iter().map(|value| entry(ca, signer, at_ms, value)));
    }
    entries.extend(strangers_roll.begin(&[id(STRANGER)]).into_iter().map(|value| entry(1, STRANGER, 31, value)));
    entries
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn same_nodes_and_entries_count_in_any_order_of_arrival(entries in "[ 0-9a-zü]{0,60}".prop_flat_map(|garbage| Just(story(&garbage)).prop_shuffle())) {
        let mut harness = Harness::new();
        let node = &mut harness.node;
        // Anti-entropy offers an entry until the node has it.
        for signed in entries.iter().cycle().take(4 * entries.len()) {
            node.handle_spec(NOW, signed.clone(), News::Old);
            // An incomplete roll takes no rights.
            prop_assert!(node.is_admitted(id(139)) || node.rolls().iter().any(|roll| roll.since.signer == id(STRANGER)));
        }

        let has = |name: &str| node.spec(&SpecKey { subject: Subject::Cluster, field: SpecField::Register(name.to_owned()) }).is_some();
        prop_assert_eq!(["before", "remaining", "late", "stranger"].map(has), [true, true, true, false]);
        prop_assert_eq!(node.node_spec(id(REMAINING)).role(), None);
        prop_assert_eq!(node.rolls().len(), 1);
        for (number, counts) in [(REMAINING, true), (LATE, true), (139, true), (STRANGER, false), (99, false)] {
            prop_assert_eq!([node.is_admitted(id(number)), node.may_get_keys(id(number))], [counts; 2]);
        }
    }
}
