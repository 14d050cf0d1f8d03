//! Deletions of labels and registers: when they are collected, and what happens to values that come back afterwards.

use super::spec_anti_entropy::run_anti_entropy;
use super::*;
use crate::node::spec::proofs::PROOFS_MAX;
use crate::wire::signed_spec::SpecVersion;

/// An entry about register `x`, signed by manager `by`.
fn register(by: u8, ms: u64, value: Option<&str>) -> SignedSpec {
    let value = SpecValue::Register("x".to_owned(), value.map(str::to_owned));
    sign_spec(&manager_credential(by), Hlc::from_ms(NOW.unix_ms + ms), Subject::Cluster, value)
}

/// Any later entry of a manager.
fn later_entry() -> SignedSpec {
    let drain = SpecValue::Availability(Availability::Drain);
    sign_spec(&manager_credential(2), Hlc::from_ms(NOW.unix_ms + 1_000), Subject::Node(id(3)), drain)
}

fn receive_all(harness: &mut Harness, specs: impl IntoIterator<Item = SignedSpec>) {
    specs.into_iter().for_each(|spec| _ = harness.node.handle_spec(NOW, spec, News::Old));
    for effect in drain(&mut harness.node) {
        if let Effect::StoreSpec { slot, spec } = effect {
            harness.node.handle_command(NOW, Command::SpecStored { slot, spec });
        }
    }
}

/// Node 1 after a deletion was made, confirmed by `confirmed`, and perhaps collected.
fn after_round(confirmed: &[u8]) -> Harness {
    let mut harness = Harness::new();
    receive_all(&mut harness, [register(2, 1, Some("old")), register(2, 2, None), later_entry()]);
    harness.node.collect_deletions(NOW);
    for n in confirmed {
        harness.node.spec.digest_is_equal(id(*n));
    }
    harness.node.collect_deletions(NOW);
    harness
}

fn value(harness: &Harness) -> Option<SpecValue> {
    harness.node.spec(&register(2, 1, None).entry().unwrap().key()).map(|entry| entry.value.clone())
}

#[test]
fn deletion_is_collected_when_all_members_have_the_same_digest() {
    let deletion = register(2, 2, None);
    let deleted = deletion.entry().unwrap().value;
    assert_eq!(value(&after_round(&[])), Some(deleted), "node 2 is silent");

    let mut harness = after_round(&[2]);
    assert_eq!((value(&harness), harness.node.spec_count()), (None, 1));
    let effects = drain(&mut harness.node);
    let at = Hlc::from_ms(NOW.unix_ms + 2);
    let is_kept = |effect: &Effect| matches!(effect, Effect::DeleteSpec { deleted_at, .. } if *deleted_at == Some(at));
    assert!(effects.iter().any(is_kept), "{effects:?}");
    assert_eq!(harness.node.first_superseded(std::slice::from_ref(&deletion)), None);
    let entry = deletion.entry().unwrap();
    let version = SpecVersion { slot: deletion.slot().unwrap(), timestamp: entry.timestamp, ca: 0 };
    assert!(harness.node.has_specs(&[version]), "a writer may still wait for it");
}

#[test]
fn latest_entry_of_all_managers_stays_even_if_it_is_a_deletion() {
    let mut harness = Harness::new();
    receive_all(&mut harness, [register(2, 2, None)]);
    for _ in 0..2 {
        harness.node.collect_deletions(NOW);
        harness.node.spec.digest_is_equal(id(2));
    }
    assert_eq!(harness.node.spec_count(), 1);
}

#[test]
fn manager_deletes_a_value_again_that_comes_back_after_its_deletion_was_collected() {
    let mut harness = after_round(&[2]);
    drain(&mut harness.node);
    assert!(!harness.node.handle_spec(NOW, register(2, 1, Some("old")), News::Heard));
    let again = drain(&mut harness.node).into_iter().find_map(|effect| match effect {
        Effect::StoreSpec { spec, .. } => Some(spec),
        _ => None,
    });
    let (again, before) = (again.unwrap().entry().unwrap(), register(1, 2, None).entry().unwrap());
    assert_eq!(again, before, "the time is that of the deletion, so that later values stay");

    let mut harness = after_round(&[2]);
    receive_all(&mut harness, [register(2, 3, Some("new"))]);
    assert!(matches!(value(&harness), Some(SpecValue::Register(_, Some(new))) if new == "new"));
    receive_all(&mut harness, [register(2, 1, Some("old")), register(1, 2, None)]);
    assert!(matches!(value(&harness), Some(SpecValue::Register(_, Some(new))) if new == "new"));
}

#[test]
fn new_value_is_later_than_a_collected_deletion() {
    let mut harness = after_round(&[2]);
    let early = Now { unix_ms: NOW.unix_ms - 60_000, ..NOW };
    let change = SpecChange {
        subject: Subject::Cluster,
        value: SpecValue::Register("x".to_owned(), Some("new".to_owned())),
        reason: None,
        deadline_ms: None,
    };
    let made = harness.node.handle_spec_changes(early, vec![change]).unwrap();
    assert!(made[0].entry().unwrap().timestamp.at > Hlc::from_ms(NOW.unix_ms + 2));
}

#[test]
fn comparison_sends_a_deletion_only_to_nodes_with_the_deleted_value() {
    let (old, deletion) = (register(2, 1, Some("old")), register(2, 2, None));
    let with = |specs: &[&SignedSpec]| {
        let mut harness = Harness::new();
        receive_all(&mut harness, specs.iter().map(|spec| (*spec).clone()));
        harness
    };
    let deleted = Some(deletion.entry().unwrap().value);
    for requester_has_value in [true, false] {
        let (mut one, mut other) = (with(&[&old]), with(&[&deletion]));
        let (requester, responder) = if requester_has_value { (&mut one, &mut other) } else { (&mut other, &mut one) };
        run_anti_entropy(requester, responder);
        assert_eq!([value(&one), value(&other)], [deleted.clone(), deleted.clone()], "{requester_has_value}");
    }
    let (mut one, mut other) = (with(&[]), with(&[&deletion]));
    run_anti_entropy(&mut one, &mut other);
    run_anti_entropy(&mut other, &mut one);
    assert_eq!(value(&one), None);
}

/// A manager with the disk of a backup, which has the value.
fn restored() -> Harness {
    let mut harness = Harness::new();
    receive_all(&mut harness, [register(2, 1, Some("old"))]);
    harness
}

#[test]
fn one_comparison_with_a_worker_brings_a_collected_deletion_to_a_restored_manager() {
    for is_manager_asking in [true, false] {
        let (mut manager, mut worker) = (restored(), after_round(&[2]));
        worker.node.spec.set_credential(fixture::credential(cluster(), id(1), Role::Worker, NOW.unix_ms));
        match is_manager_asking {
            true => run_anti_entropy(&mut manager, &mut worker),
            false => run_anti_entropy(&mut worker, &mut manager),
        };
        assert_eq!(value(&manager), Some(SpecValue::Register("x".to_owned(), None)), "{is_manager_asking}");
        assert_eq!(value(&worker), None, "listeners of the worker see nothing");
    }
}

#[test]
fn proof_is_loaded_at_a_start_and_counts_only_if_a_manager_has_signed_it() {
    let genuine = register(2, 2, None);
    let deletion = genuine.entry().unwrap();
    let by_worker = fixture::credential(cluster(), id(2), Role::Worker, NOW.unix_ms);
    for (proof, is_deleted) in [(SignedSpec::sign(&deletion, cluster(), &by_worker), false), (genuine, true)] {
        let mut worker = Harness::new();
        worker.node.spec.set_credential(by_worker.clone());
        worker.node.load_specs(Vec::new(), vec![(proof.slot().unwrap(), deletion.timestamp.at)], vec![proof]);
        let mut manager = restored();
        run_anti_entropy(&mut manager, &mut worker);
        run_anti_entropy(&mut worker, &mut manager);
        assert_eq!(value(&manager) == Some(deletion.value.clone()), is_deleted);
    }
}

#[test]
fn disk_has_the_proofs_of_the_latest_deletions_only() {
    let mut harness = Harness::new();
    let credential = manager_credential(2);
    let deletion = |n: usize| {
        let value = SpecValue::Register(n.to_string(), None);
        sign_spec(&credential, Hlc::from_ms(NOW.unix_ms + n as u64), Subject::Cluster, value)
    };
    // The last one is the latest entry, which is not collected.
    receive_all(&mut harness, (0..=PROOFS_MAX + 10).map(deletion));
    let mut has_proof = BTreeMap::new();
    while harness.node.spec_count() > 1 {
        harness.node.collect_deletions(NOW);
        harness.node.spec.digest_is_equal(id(2));
        for effect in drain(&mut harness.node) {
            if let Effect::DeleteSpec { slot, deleted_at, proof } = effect {
                has_proof.insert((deleted_at.unwrap(), slot), proof.is_some());
            }
        }
    }
    assert_eq!(Vec::from_iter(has_proof.into_values()), [vec![false; 10], vec![true; PROOFS_MAX]].concat());
}
