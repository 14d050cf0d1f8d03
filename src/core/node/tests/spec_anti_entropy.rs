//! Anti-entropy of spec entries between two nodes: complete, in pieces, and with each entry listed once.

use super::*;
use crate::node::spec::store::StoredSpec;
use crate::wire::signed_spec::Batch;

/// A label of node 3, set by manager 2.
fn label_entry(credential: &Credential, n: u64) -> SignedSpec {
    let label = SpecValue::Label(format!("l{n}"), Some("x".to_owned()));
    sign_spec(credential, Hlc::from_ms(NOW.unix_ms + n), Subject::Node(id(3)), label)
}

/// Handles all entries of a message, in several steps.
fn handle_received(harness: &mut Harness) {
    (0..16).for_each(|_| harness.node.handle_received_specs(NOW));
}

/// Runs anti-entropy from `requester` to `responder`. Returns the size of each request, in bytes.
pub(super) fn run_anti_entropy(requester: &mut Harness, responder: &mut Harness) -> Vec<usize> {
    let to = Peer { id: id(2), role: Role::Manager };
    requester.node.start_comparison(NOW, to, addr(2));
    let mut sizes = Vec::new();
    while let Some(effect) = requester.node.poll_effect() {
        if let Effect::Rpc { id, request, .. } = effect {
            sizes.push(request.len());
            let reply = responder.node.handle_request(NOW, worker(2), &request).unwrap();
            handle_received(responder);
            assert!(reply.len() < 128 * 1_024);
            requester.node.handle_reply(NOW, id, Ok((to, &reply)));
            handle_received(requester);
        }
    }
    sizes
}

#[test]
fn joining_node_lists_each_spec_entry_once() {
    const COUNT: usize = 1_000;
    let credential = manager_credential(2);
    let mut harness = Harness::new();
    for n in 0..COUNT {
        assert!(harness.node.handle_spec(NOW, label_entry(&credential, n as u64), News::Old));
    }
    let mut joining = Harness::new();
    let sent: usize = run_anti_entropy(&mut joining, &mut harness).into_iter().sum();
    assert_eq!(joining.node.spec_count(), COUNT);
    assert!(sent < 50 * COUNT, "{sent} bytes");
}

#[test]
fn requests_stay_small_with_9000_spec_entries() {
    let credential = manager_credential(2);
    let mut harness = Harness::new();
    let signed = label_entry(&credential, 0);
    for n in 0..9_000 {
        // This test verifies no signatures, so one signature serves all entries.
        let entry =
            SpecEntry { value: SpecValue::Label(format!("l{n}"), Some("x".to_owned())), ..signed.entry().unwrap() };
        harness.node.spec.store_mut().insert(StoredSpec::new(signed.clone(), entry, (credential.certified(), 0)));
    }
    let sizes = run_anti_entropy(&mut harness, &mut Harness::new());
    assert!(sizes.iter().all(|bytes| *bytes < 200_000), "{sizes:?}");
}

#[test]
fn one_difference_among_many_entries_costs_one_bucket() {
    let credential = manager_credential(2);
    let signed = sign_spec(&credential, Hlc::from_ms(NOW.unix_ms), Subject::Node(id(3)), SpecValue::Role(Role::Worker));
    let label = |n| SpecValue::Label(format!("l{n}"), Some("x".to_owned()));
    let mut nodes = [Harness::new(), Harness::new()];
    for harness in &mut nodes {
        for n in 0..6_400 {
            let entry = SpecEntry { value: label(n), ..signed.entry().unwrap() };
            harness.node.spec.store_mut().insert(StoredSpec::new(signed.clone(), entry, (credential.certified(), 0)));
        }
    }
    let [one, other] = &mut nodes;
    let missing = sign_spec(&credential, Hlc::from_ms(NOW.unix_ms + 1), Subject::Node(id(3)), label(7_000));
    assert!(other.node.handle_spec(NOW, missing, News::Old));
    let sizes = run_anti_entropy(one, other);
    assert!(sizes.len() == 2 && sizes.iter().sum::<usize>() < 8_000, "{sizes:?}");
    assert_eq!(one.node.spec.digest(), other.node.spec.digest());
}

#[test]
fn entry_whose_successor_is_void_comes_back_before_the_comparison_ends() {
    let [second, third] = [2, 3].map(manager_credential);
    let sign = |by, ms, about, value| sign_spec(by, Hlc::from_ms(NOW.unix_ms + ms), Subject::Node(id(about)), value);
    let drain = sign(&second, 1, 4, SpecValue::Availability(Availability::Drain));
    let demotion = sign(&second, 2, 3, SpecValue::Role(Role::Worker));
    let active = sign(&third, 3, 4, SpecValue::Availability(Availability::Active));
    let (mut one, mut other) = (Harness::new(), Harness::new());
    assert!([drain, demotion].into_iter().all(|entry| one.node.handle_spec(NOW, entry, News::Old)));
    assert!(other.node.handle_spec(NOW, active, News::Old));
    run_anti_entropy(&mut other, &mut one);
    assert_eq!(other.node.spec.store().node_spec(id(4)).availability(), Some(Availability::Drain));
    assert_eq!(one.node.spec.store().digest(), other.node.spec.store().digest());
}

#[test]
fn change_of_a_manager_whose_demotion_arrives_later_gives_way_to_the_last_valid_value() {
    let [second, third] = [2, 3].map(manager_credential);
    let sign = |by, ms, about, value| sign_spec(by, Hlc::from_ms(NOW.unix_ms + ms), Subject::Node(id(about)), value);
    let zone = |value: Option<&str>| SpecValue::Label("zone".to_owned(), value.map(str::to_owned));
    let valid = sign(&third, 2, 4, zone(Some("b")));
    let mut harness = Harness::new();
    let changes = [sign(&third, 4, 4, zone(Some("void"))), sign(&third, 5, 4, zone(None))];
    for entry in [sign(&second, 1, 4, zone(Some("a"))), valid.clone()].into_iter().chain(changes) {
        assert!(harness.node.handle_spec(NOW, entry, News::Old));
    }
    while harness.node.poll_effect().is_some() {}

    assert!(harness.node.handle_spec(NOW, sign(&second, 3, 3, SpecValue::Role(Role::Worker)), News::Old));
    let (mut seen, mut on_disk) = (Vec::new(), None);
    while let Some(effect) = harness.node.poll_effect() {
        match effect {
            Effect::Event(Event::Spec { new, .. }) => seen.push(new.map(|entry| entry.value.clone())),
            Effect::StoreSpec { slot, spec } if Some(slot) == valid.slot() => on_disk = Some((*spec).clone()),
            Effect::DeleteSpec { .. } => on_disk = None,
            _ => {}
        }
    }
    assert_eq!(seen, [Some(SpecValue::Role(Role::Worker)), Some(zone(Some("b")))]);
    assert_eq!(on_disk, Some(valid));
}

#[test]
fn value_whose_deletion_was_collected_does_not_return_for_a_void_change() {
    let [second, third] = [2, 3].map(manager_credential);
    let sign = |by, ms, about, value| sign_spec(by, Hlc::from_ms(NOW.unix_ms + ms), Subject::Node(id(about)), value);
    let zone = |value: Option<&str>| SpecValue::Label("zone".to_owned(), value.map(str::to_owned));
    let mut harness = Harness::new();
    let later = sign(&second, 3, 5, zone(Some("other")));
    for entry in [sign(&second, 1, 4, zone(Some("a"))), sign(&second, 2, 4, zone(None)), later] {
        assert!(harness.node.handle_spec(NOW, entry, News::Old));
    }
    let deletions: Vec<_> = harness.node.spec.store().deletions().collect();
    assert_eq!(harness.node.spec.store_mut().collect(&deletions).0.removed.len(), 1);
    for entry in [sign(&third, 5, 4, zone(Some("void"))), sign(&second, 4, 3, SpecValue::Role(Role::Worker))] {
        assert!(harness.node.handle_spec(NOW, entry, News::Old));
    }
    assert!(harness.node.spec.store().node_spec(id(4)).labels.is_empty());
}

#[test]
fn anti_entropy_exchanges_spec_entries_in_both_directions() {
    let credential = manager_credential(2);
    let (mut one, mut other) = (Harness::new(), Harness::new());
    for n in 0..600 {
        let harness = if n % 2 == 0 { &mut one } else { &mut other };
        assert!(harness.node.handle_spec(NOW, label_entry(&credential, n), News::Old));
    }
    run_anti_entropy(&mut other, &mut one);
    assert_eq!((one.node.spec_count(), other.node.spec_count()), (600, 600));
    assert_eq!(one.node.spec.store().digest(), other.node.spec.store().digest());
}

#[test]
fn node_with_entries_to_handle_asks_for_no_further_ones() {
    let credential = manager_credential(2);
    let mut harness = Harness::new();
    for n in 0..8 {
        harness.node.spec.pushed(Batch::by_signer(std::iter::once(&label_entry(&credential, n))));
    }
    let offered = SpecVersion {
        slot: label_entry(&credential, 9).slot().unwrap(),
        timestamp: Timestamp { at: Hlc::from_ms(NOW.unix_ms), signer: id(2) },
        ca: 0,
    };
    let wanted = |harness: &Harness| match harness.node.spec.compare(0, u64::MAX, &[offered]) {
        Reply::SpecDifferences { wanted, until: u64::MAX, .. } => wanted,
        other => panic!("{other:?}"),
    };
    assert!(wanted(&harness).is_empty());
    handle_received(&mut harness);
    assert_eq!((harness.node.spec_count(), wanted(&harness)), (8, vec![offered.slot]));
}

#[test]
fn second_comparison_begins_only_when_the_first_has_ended_or_stalled() {
    let credential = manager_credential(2);
    let (mut joining, mut member) = (Harness::new(), Harness::new());
    for n in 0..200 {
        assert!(member.node.handle_spec(NOW, label_entry(&credential, n), News::Old));
    }
    let to = Peer { id: id(2), role: Role::Manager };
    let mut begins_at = |now: Now| {
        joining.node.start_comparison(now, to, addr(2));
        let requests = std::iter::from_fn(|| joining.node.poll_effect()).filter_map(|effect| match effect {
            Effect::Rpc { id, request, .. } => Some((id, request)),
            _ => None,
        });
        let requests: Vec<_> = requests.collect();
        for (id, request) in &requests {
            let reply = member.node.handle_request(now, worker(2), request).unwrap();
            joining.node.handle_reply(now, *id, Ok((to, &reply)));
        }
        !requests.is_empty()
    };
    let after = |s| Now { mono: NOW.mono + Duration::from_secs(s), ..NOW };
    assert_eq!([NOW, after(1), after(3)].map(&mut begins_at), [true, false, true]);
}
