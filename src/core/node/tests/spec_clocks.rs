//! Wrong clocks and forged times do not undo spec entries. Nor does a long absence of a node.

use super::*;
use crate::record::spec::CLOCK_MS_MAX;
use crate::wire::packet::StateDigest;

fn drain_change(n: u8) -> SpecChange {
    let value = SpecValue::Availability(Availability::Drain);
    SpecChange { subject: Subject::Node(id(n)), value, reason: None, deadline_ms: None }
}

impl Harness {
    /// An operator changes the spec on node 1, whose wall clock shows `unix_ms`. The entry is stored and applied.
    fn change_spec(&mut self, unix_ms: u64, change: SpecChange) -> Result<SignedSpec, SpecChangeError> {
        let now = Now { unix_ms, ..NOW };
        let signed = self.node.handle_spec_changes(now, vec![change])?;
        self.node.handle_command(now, Command::OwnSpecsStored(signed.clone()));
        Ok(signed.into_iter().next().unwrap())
    }

    fn is_in_force(&self, signed: &SignedSpec) -> bool {
        let entry = signed.entry().unwrap();
        self.node.spec(&entry.key()).is_some_and(|current| *current == entry)
    }
}

#[test]
fn wrong_times_in_digest_messages_delete_no_spec_entry() {
    let mut harness = Harness::with_members((100..109).map(|n| member_entry(n, Liveness::Alive)).collect());
    let signed = harness.change_spec(NOW.unix_ms, drain_change(2)).unwrap();
    for sender in 100..109 {
        let mut writer = Writer::new(1_000);
        assert!(writer.digest(&StateDigest { digest: [0; 8], unix_s: 0 }));
        let mut channel = channel(sender);
        channel.set_peer(harness.node.metas_of(&[id(1)]).remove(0).into());
        let mut datagram = channel.seal(id(1), &writer.finish()).unwrap();
        harness.node.handle_datagram(NOW, &mut datagram);
    }
    assert_eq!(harness.node.health().reasons, [Degraded::ClockSkew]);
    let behind_s = -(NOW.unix_ms / 1_000).cast_signed();
    assert_eq!(harness.node.differing_clocks(), (100..109).map(|n| (id(n), behind_s)).collect::<Vec<_>>());
    harness.node.handle_timeout(after(30_000));
    assert!(harness.is_in_force(&signed));
    assert!(!drain(&mut harness.node).iter().any(|effect| matches!(effect, Effect::DeleteSpec { .. })));
    harness.change_spec(after(30_000).unix_ms, drain_change(2)).unwrap();
}

#[test]
fn spec_entry_older_than_its_signers_certificate_is_in_force() {
    let mut harness = Harness::new();
    let signed = harness.change_spec(NOW.unix_ms - 86_400_000, drain_change(2)).unwrap();
    assert!(harness.is_in_force(&signed));
    let mut other = Harness::new();
    assert!(other.node.handle_spec(NOW, signed.clone(), News::Old));
    assert!(other.is_in_force(&signed));
}

#[test]
fn spec_entry_superseded_before_it_is_stored_is_reported_as_superseded() {
    let mut harness = Harness::new();
    let signed = harness.node.handle_spec_changes(NOW, vec![drain_change(2)]).unwrap();
    let active = SpecValue::Availability(Availability::Active);
    let later = sign_spec(&manager_credential(3), Hlc::from_ms(NOW.unix_ms + 1), Subject::Node(id(2)), active);
    assert!(harness.node.handle_spec(NOW, later.clone(), News::Old));
    drain(&mut harness.node);
    harness.node.handle_command(NOW, Command::OwnSpecsStored(signed.clone()));
    let superseded = harness.node.first_superseded(&signed).unwrap();
    assert_eq!(superseded.by.as_deref(), Some(&later.entry().unwrap()));
    assert!(superseded.to_string().contains("another change came later (availability active of "), "{superseded}");
    let stored = drain(&mut harness.node).into_iter().find_map(|effect| match effect {
        Effect::StoreSpec { spec, .. } => Some(spec),
        _ => None,
    });
    assert_eq!(stored.as_deref(), Some(&later), "the later entry is stored again");
    let signed = harness.change_spec(NOW.unix_ms, drain_change(2)).unwrap();
    assert_eq!(harness.node.first_superseded(&[signed]), None);
}

#[test]
fn spec_entry_with_the_last_timestamp_blocks_changes_until_its_signer_is_removed() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let pause = SpecValue::Availability(Availability::Pause);
    let last = sign_spec(&manager_credential(3), Hlc::from_bits(u64::MAX), Subject::Node(id(2)), pause);
    assert!(harness.node.handle_spec(NOW, last, News::Old));
    assert_eq!(harness.change_spec(NOW.unix_ms, drain_change(2)).unwrap_err(), SpecChangeError::Blocked(id(3)));
    harness.change_spec(NOW.unix_ms, drain_change(1)).unwrap();
    harness.change_spec(NOW.unix_ms, SpecChange { value: SpecValue::Removed, ..drain_change(3) }).unwrap();
    let signed = harness.change_spec(NOW.unix_ms, drain_change(2)).unwrap();
    assert!(harness.is_in_force(&signed));
}

#[test]
fn node_that_all_have_forgotten_can_be_removed() {
    let mut harness = Harness::new();
    let removal = SpecChange { value: SpecValue::Removed, ..drain_change(9) };
    harness.change_spec(NOW.unix_ms, removal).unwrap();
    assert!(harness.node.removal(id(9)).is_some());
}

#[test]
fn role_of_a_manager_that_all_have_forgotten_can_be_changed() {
    let mut harness = Harness::new();
    let role = |role| SpecChange { value: SpecValue::Role(role), ..drain_change(9) };
    let refused = harness.change_spec(NOW.unix_ms, role(Role::Worker)).unwrap_err();
    assert!(matches!(refused, SpecChangeError::Unknown(node) if node == id(9)), "{refused}");
    let promotion = SpecValue::Role(Role::Manager);
    let promotion = sign_spec(&manager_credential(3), Hlc::from_ms(NOW.unix_ms), Subject::Node(id(9)), promotion);
    assert!(harness.node.handle_spec(NOW, promotion, News::Old));
    let demotion = harness.change_spec(after(1).unix_ms, role(Role::Worker)).unwrap();
    assert!(harness.is_in_force(&demotion));
}

#[test]
fn registers_of_one_write_get_the_same_time_but_for_one_that_follows_a_false_date() {
    let register = |name: &str| SpecValue::Register(name.to_owned(), Some("v".to_owned()));
    let mut harness = Harness::new();
    let false_date = Hlc::from_ms(CLOCK_MS_MAX + 1);
    let dated = sign_spec(&manager_credential(9), false_date, Subject::Cluster, register("dated"));
    assert!(harness.node.handle_spec(NOW, dated, News::Old));
    let change =
        |name| SpecChange { subject: Subject::Cluster, value: register(name), reason: None, deadline_ms: None };
    let signed = harness.node.handle_spec_changes(NOW, ["a", "dated", "b"].map(change).into()).unwrap();
    let [a, dated, b] = [0, 1, 2].map(|n| signed[n].entry().unwrap().timestamp.at);
    assert!(a == b && a.ms() == NOW.unix_ms && dated > false_date, "{a:?} {dated:?} {b:?}");
}
