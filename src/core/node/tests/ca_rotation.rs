//! Spec entries while the cluster changes its CA, and after that. Entries are re-signed under the new CA.

use super::*;
use crate::node::spec::store::StoredSpec;
use crate::node::timer_table::Alarm;
use crate::record::spec::{CaPhase, CaStep};
use crate::wire::certificate::{Anchors, Certified, ca_tag};
use crate::wire::signed_spec::Batch;

fn ca_certificate(ca: u8) -> Vec<u8> {
    fixture::authority(cluster(), ca, NOW.unix_ms).0
}

/// Trust in CA 1 and in CA 2.
fn both_anchors() -> Anchors {
    Anchors::new(&[1, 2].map(ca_certificate)).unwrap()
}

/// A manager's certificate of a CA.
fn credential_of(ca: u8, manager: u8) -> Credential {
    fixture::credential_of(ca, cluster(), id(manager), Role::Manager, NOW.unix_ms)
}

/// An entry that a manager signs with a certificate of `ca`.
fn signed_under(ca: u8, manager: u8, at_ms: u64, subject: Subject, value: SpecValue) -> SignedSpec {
    sign_spec(&credential_of(ca, manager), Hlc::from_ms(NOW.unix_ms + at_ms), subject, value)
}

/// A step of the change to CA `new`, signed by a manager with a certificate of `ca`.
fn rotation_step(ca: u8, manager: u8, at_ms: u64, new: u8, phase: CaPhase) -> SignedSpec {
    let step = SpecValue::Ca(CaStep { certificate: ca_certificate(new), phase });
    signed_under(ca, manager, at_ms, Subject::Cluster, step)
}

/// Manager 2 drains a node.
fn drain_entry(ca: u8, at_ms: u64, node: u8) -> SignedSpec {
    signed_under(ca, 2, at_ms, Subject::Node(id(node)), SpecValue::Availability(Availability::Drain))
}

/// An entry of manager 3, re-signed by `manager` with a certificate of `ca`.
fn resigned_entry(manager: u8, ca: u8, at_ms: u64) -> SignedSpec {
    let credential = credential_of(ca, manager);
    let timestamp = Timestamp { at: Hlc::from_ms(NOW.unix_ms + at_ms), signer: id(3) };
    let value = SpecValue::Label(format!("at-{at_ms}"), None);
    let entry = SpecEntry { subject: Subject::Node(id(1)), value, reason: None, deadline_ms: None, timestamp };
    let signer = Certified { id: id(3), role: Role::Manager, role_assigned_at: Hlc::default() };
    SignedSpec::sign(&entry, cluster(), &credential).re_sign(signer, cluster(), &credential)
}

impl Harness {
    /// Node 1 receives an entry. Returns whether it was accepted as new.
    fn accepts(&mut self, signed: SignedSpec) -> bool {
        self.node.handle_spec(NOW, signed, News::Old)
    }

    /// Node 1 gets a certificate of `ca`, and enough time to re-sign all entries.
    fn renew_certificate(&mut self, ca: u8) {
        self.node.handle_command(NOW, Command::Credential(credential_of(ca, 1)));
        for pauses in 1..20 {
            self.node.handle_timeout(Now { mono: NOW.mono + Duration::from_millis(pauses * 20), ..NOW });
        }
        drain(&mut self.node);
    }
}

#[test]
fn spec_entries_stay_valid_when_their_ca_is_replaced() {
    let mut harness = Harness::new();
    harness.renew_certificate(1);
    // More entries than a node re-signs at once.
    let count = 300_u16;
    for n in 0..count {
        let label = SpecValue::Label(format!("l{n}"), Some(String::new()));
        assert!(harness.accepts(signed_under(1, 2, 10 + u64::from(n), Subject::Node(id(3)), label)));
    }
    assert!(!harness.accepts(drain_entry(2, 500, 3)), "unknown CA");
    assert!(harness.accepts(rotation_step(1, 2, 600, 2, CaPhase::Trust)));
    let change = harness.node.authorities().change.unwrap();
    assert_eq!((change.phase, change.waiting), (CaPhase::Trust, vec![id(2), id(1)]));
    assert!(harness.accepts(drain_entry(2, 601, 3)), "both CAs are trusted");
    let revision = harness.node.revision();

    assert!(harness.accepts(rotation_step(1, 2, 610, 2, CaPhase::Use)));
    harness.renew_certificate(2);
    let tag = ca_tag(&ca_certificate(2));
    assert!(harness.node.spec.store().all().all(|held| held.ca == tag), "all entries are signed under the new CA");
    assert_eq!(harness.node.revision(), revision + 1, "new signatures are no visible change");

    // A node that joins after this step knows only the new CA.
    assert!(harness.accepts(rotation_step(2, 2, 620, 2, CaPhase::Only)));
    assert_eq!(harness.node.authorities().change, None);
    assert!(!harness.accepts(drain_entry(1, 700, 4)), "the old CA is not trusted");
    let anchors = Anchors::new(&harness.node.authorities().trusted).unwrap();
    let stored: Vec<_> = harness.node.spec.store().all().map(|held| (*held.signed).clone()).collect();
    assert_eq!(stored.len(), usize::from(count) + 2, "the labels, the drain and the last step");
    for signed in stored {
        signed.verify(cluster(), &anchors, id(2)).unwrap();
    }
    assert!(!harness.accepts(rotation_step(2, 2, 605, 3, CaPhase::Trust)), "a step from before the last one");
}

#[test]
fn new_ca_is_the_last_ca_also_on_a_node_that_lacks_the_steps_of_its_own_ca() {
    let mut harness = Harness::new();
    harness.node.handle_command(NOW, Command::TrustAnchors(both_anchors()));
    harness.renew_certificate(2);
    assert!(harness.accepts(rotation_step(2, 2, 20, 3, CaPhase::Trust)));
    assert_eq!(harness.node.authorities().trusted, [1, 2, 3].map(ca_certificate));
}

#[test]
fn node_that_is_admitted_during_a_rotation_keeps_the_new_ca_when_the_step_of_a_concurrent_rotation_arrives_first() {
    let mut harness = Harness::new();
    harness.node.handle_command(NOW, Command::TrustAnchors(both_anchors()));
    assert!(harness.accepts(rotation_step(1, 3, 10, 3, CaPhase::Trust)));
    assert!(harness.accepts(rotation_step(2, 4, 20, 2, CaPhase::Trust)));
    assert_eq!(harness.node.authorities().trusted, [1, 3, 2].map(ca_certificate));
}

#[test]
fn node_that_joined_under_a_new_ca_trusts_it_also_if_the_step_to_use_it_arrives_first() {
    let mut harness = Harness::new();
    assert!(harness.accepts(rotation_step(1, 2, 20, 1, CaPhase::Only)));
    let later = after(100_000);
    harness.node.core.timers.set(later.mono + harness.node.core.config.sync_interval, Alarm::Sync);
    harness.node.handle_command(later, Command::TrustAnchors(both_anchors()));
    let sync = harness.node.core.timers.due(Alarm::Sync).unwrap();
    assert!(sync < later.mono + Duration::from_secs(1), "entries that it could not verify before are fetched soon");
    harness.renew_certificate(2);
    assert!(harness.accepts(rotation_step(2, 2, 40, 2, CaPhase::Use)));
    assert!(harness.accepts(drain_entry(2, 41, 3)), "its signer has a certificate of the new CA");
    assert!(harness.accepts(rotation_step(2, 2, 30, 2, CaPhase::Trust)));
    assert_eq!(harness.node.authorities().change.unwrap().phase, CaPhase::Use);
    assert_eq!(harness.node.authorities().trusted, [1, 2].map(ca_certificate));
    // A step to use a CA that this node has not joined under makes none trusted.
    let mut harness = Harness::new();
    assert!(harness.accepts(rotation_step(1, 2, 20, 1, CaPhase::Only)));
    assert!(harness.accepts(rotation_step(1, 2, 40, 2, CaPhase::Use)));
    assert_eq!(harness.node.authorities().trusted, [ca_certificate(1)]);
}

#[test]
fn ca_is_trusted_also_if_its_step_arrives_after_a_later_step() {
    for (later, trusted) in [((2, CaPhase::Use), &[1, 2][..]), ((3, CaPhase::Trust), &[1, 2, 3])] {
        let mut harness = Harness::new();
        assert!(harness.accepts(rotation_step(1, 2, 40, later.0, later.1)));
        assert!(harness.accepts(rotation_step(1, 2, 30, 2, CaPhase::Trust)));
        assert_eq!(harness.node.authorities().trusted, Vec::from_iter(trusted.iter().copied().map(ca_certificate)));
    }
}

#[test]
fn signature_under_the_later_ca_wins_in_any_order() {
    let old = drain_entry(1, 10, 3);
    let certified = old.verify(cluster(), &both_anchors(), id(2)).unwrap().certified;
    let new = old.re_sign(certified, cluster(), &credential_of(2, 2));
    let digest = |order: [&SignedSpec; 2]| {
        let mut harness = Harness::new();
        assert!(harness.accepts(rotation_step(1, 2, 20, 2, CaPhase::Trust)));
        for signed in order {
            harness.accepts(signed.clone());
        }
        assert!(!harness.accepts(old.clone()) && !harness.accepts(new.clone()), "both are known");
        harness.node.spec.store().digest()
    };
    assert_eq!(digest([&old, &new]), digest([&new, &old]));
}

#[test]
fn anti_entropy_replaces_a_signature_under_the_old_ca() {
    let old = drain_entry(1, 10, 3);
    let certified = old.verify(cluster(), &both_anchors(), id(2)).unwrap().certified;
    let new = old.re_sign(certified, cluster(), &credential_of(2, 2));
    let mut harness = Harness::new();
    harness.accepts(rotation_step(1, 2, 20, 2, CaPhase::Trust));
    harness.accepts(old);
    let theirs: Vec<_> = harness.node.spec.store().all().map(StoredSpec::version).collect();
    harness.accepts(new.clone());
    let reply = harness.node.compare_specs((0, u64::MAX), &theirs);
    let Reply::SpecDifferences { specs, wanted, .. } = reply else { panic!("unexpected reply") };
    let sent: Vec<_> = specs.into_iter().flat_map(Batch::into_specs).collect();
    assert_eq!((sent, wanted), (vec![new], vec![]));
}

#[test]
fn resigned_entry_is_refused_unless_the_ca_was_changed() {
    let mut harness = Harness::new();
    assert!(!harness.accepts(resigned_entry(2, 1, 10)));
    assert!(harness.accepts(rotation_step(1, 4, 20, 2, CaPhase::Trust)));
    assert!(!harness.accepts(resigned_entry(2, 1, 11)), "re-signed under the old CA");
    assert!(harness.accepts(resigned_entry(2, 2, 12)));
}

#[test]
fn resigned_demotion_is_accepted_after_a_void_demotion_of_the_manager_that_has_rotated() {
    let demotion = |by, at_ms, of| signed_under(1, by, at_ms, Subject::Node(id(of)), SpecValue::Role(Role::Worker));
    let first = demotion(2, 10, 3);
    let certified = first.verify(cluster(), &both_anchors(), id(2)).unwrap().certified;
    let mut harness = Harness::new();
    assert!(harness.accepts(rotation_step(1, 2, 30, 1, CaPhase::Only)));
    assert!(harness.accepts(demotion(3, 20, 2)));

    assert!(harness.accepts(first.re_sign(certified, cluster(), &credential_of(1, 2))));
    let role = |node| harness.node.spec.node_spec(id(node)).role.map(|entry| entry.value.clone());
    assert_eq!((role(2), role(3)), (None, Some(SpecValue::Role(Role::Worker))));
}

#[test]
fn removed_or_demoted_manager_cannot_resign_later_entries() {
    for value in [SpecValue::Removed, SpecValue::Role(Role::Worker)] {
        let mut harness = Harness::new();
        assert!(harness.accepts(rotation_step(1, 4, 20, 2, CaPhase::Trust)));
        assert!(harness.accepts(rotation_step(2, 4, 30, 2, CaPhase::Only)));
        assert!(harness.accepts(signed_under(2, 4, 100, Subject::Node(id(2)), value)));
        assert!(harness.accepts(resigned_entry(2, 2, 50)), "node 2 was a manager at that time");
        assert!(!harness.accepts(resigned_entry(2, 2, 101)));
        assert!(harness.accepts(resigned_entry(4, 2, 102)));
    }
}

#[test]
fn node_that_is_admitted_during_a_rotation_keeps_the_new_ca_when_an_earlier_step_arrives_first() {
    let mut harness = Harness::new();
    harness.node.handle_command(NOW, Command::TrustAnchors(both_anchors()));
    assert!(harness.accepts(rotation_step(2, 4, 10, 1, CaPhase::Only)));
    assert!(harness.accepts(rotation_step(2, 4, 20, 2, CaPhase::Trust)));
    // A late last step of the first rotation ends the second rotation.
    assert!(harness.accepts(rotation_step(1, 3, 30, 1, CaPhase::Only)));
    assert_eq!(harness.node.authorities().trusted, [ca_certificate(1)]);
}

#[test]
fn restarted_node_loads_resigned_entries() {
    let mut harness = Harness::new();
    assert!(harness.accepts(rotation_step(1, 4, 20, 2, CaPhase::Trust)));
    assert!(harness.accepts(rotation_step(2, 4, 30, 2, CaPhase::Only)));
    (40..60).for_each(|at_ms| assert!(harness.accepts(resigned_entry(4, 2, at_ms))));
    // The disk and anti-entropy list entries by slot.
    let stored: BTreeMap<_, _> =
        harness.node.spec.store().all().map(|held| (held.signed.slot().unwrap(), (*held.signed).clone())).collect();
    for is_verified in [false, true] {
        let mut restarted = Harness::new();
        restarted.node.spec.set_anchors(harness.node.spec.anchors().clone());
        restarted.node.load_specs(
            stored.values().map(|spec| LoadedSpec { signed: spec.clone(), is_verified }).collect(),
            Vec::new(),
            Vec::new(),
        );
        assert_eq!(restarted.node.spec_count(), 21);
    }
}

#[test]
fn entries_from_the_disk_count_with_a_verified_signature_only() {
    let signed = signed_under(1, 2, 10, Subject::Node(id(3)), SpecValue::Role(Role::Manager));
    let other = signed_under(1, 2, 11, Subject::Node(id(3)), SpecValue::Removed);
    let forged = signed.with_signature_of(&other);
    let foreign = signed_under(4, 2, 12, Subject::Node(id(4)), SpecValue::Role(Role::Manager));
    for (signed, is_verified, count) in
        [(&signed, false, 1), (&signed, true, 1), (&forged, false, 0), (&foreign, false, 0), (&foreign, true, 0)]
    {
        let mut harness = Harness::new();
        harness.node.load_specs(vec![LoadedSpec { signed: signed.clone(), is_verified }], Vec::new(), Vec::new());
        assert_eq!(harness.node.spec_count(), count, "{signed:?} {is_verified}");
        let stored_again = std::iter::from_fn(|| harness.node.poll_effect())
            .filter(|effect| matches!(effect, Effect::StoreSpec { spec, .. } if **spec == *signed));
        assert_eq!(
            stored_again.count(),
            if is_verified { 0 } else { count },
            "so that the next start need not verify it"
        );
    }
}

#[test]
fn worker_replaces_the_last_manager_under_a_ca_that_is_trusted_later() {
    let mut harness = Harness::new();
    let worker = fixture::credential(cluster(), id(1), Role::Worker, NOW.unix_ms);
    harness.node.handle_command(NOW, Command::Credential(worker));
    let manager = SpecValue::Role(Role::Manager);
    assert!(harness.accepts(signed_under(1, 2, 10, Subject::Node(id(2)), manager.clone())));
    let change = |node, value| SpecChange { subject: Subject::Node(id(node)), value, reason: None, deadline_ms: None };
    let removal = change(2, SpecValue::Removed);
    let refused = harness.node.handle_spec_changes_as(NOW, credential_of(2, 1), vec![removal.clone()]);
    assert_eq!(refused, Err(SpecChangeError::LastManager(id(2))), "node 1 is a worker");
    let changes = vec![change(1, manager), removal];
    let signed = harness.node.handle_spec_changes_as(NOW, credential_of(2, 1), changes).unwrap();
    assert!(!harness.accepts(signed[0].clone()), "the CA is not trusted yet");
    harness.node.handle_command(NOW, Command::TrustAnchors(both_anchors()));
    assert!(signed.into_iter().all(|entry| harness.accepts(entry)));
    assert!(harness.node.removal(id(2)).is_some());
    assert_eq!(harness.node.node_spec(id(1)).role(), Some(Role::Manager));
}

#[test]
fn member_has_the_settings_of_a_restored_manager_with_an_earlier_ca_after_it_has_joined_again() {
    let trust = |harness: &mut Harness, ca| {
        let anchors = Anchors::new(&[ca_certificate(ca)]).unwrap();
        harness.node.handle_command(NOW, Command::TrustAnchors(anchors));
    };
    let label = |ca| signed_under(ca, 2, 10, Subject::Node(id(3)), SpecValue::Label("disk".into(), Some("ssd".into())));
    let (mut member, mut manager) = (Harness::new(), Harness::new());
    assert!(manager.accepts(label(1)));
    trust(&mut member, 2);
    assert!(member.accepts(label(2)) && member.accepts(drain_entry(2, 30, 3)));
    assert!(member.node.unproven_specs().is_empty());

    trust(&mut member, 1);
    let unproven = member.node.unproven_specs();
    assert_eq!(unproven.len(), 2);
    let (theirs, lost) = manager.node.compare_unproven(&unproven);
    assert_eq!(
        lost.iter().map(|entry| &entry.value).collect::<Vec<_>>(),
        [&SpecValue::Availability(Availability::Drain)]
    );
    drain(&mut member.node);
    member.node.handle_command(NOW, Command::FollowRestoredManager(theirs));
    let spec = member.node.node_spec(id(3));
    assert!(spec.labels.contains_key("disk") && spec.availability.is_none(), "{spec:?}");
    assert_eq!(member.node.spec.digest(), manager.node.spec.digest());
    let is_seen = |effect: &Effect| matches!(effect, Effect::Event(Event::Spec { new, .. }) if new.is_some());
    assert!(!drain(&mut member.node).iter().any(is_seen), "the label was there all the time");
}
