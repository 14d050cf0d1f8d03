//! What a daemon does next in a CA rotation. The caller has the keys and the certificates, and carries out each step.
//!
//! Three spec entries follow each other, one for each [`CaPhase`]:
//! 1. `Trust`: members trust the new CA beside the old one, and get a reserve certificate of it.
//! 2. `Use`: members use that certificate, and managers sign spec entries again with it.
//! 3. `Only`: members trust the new CA only.
//!
//! A manager writes the next entry when all members have followed the last one. So all members can always verify each
//! other, and a member that is down delays the rotation until it returns or is removed. Any manager continues a
//! rotation if the one that started it fails.
//!
//! `node::spec::ca_rotation` derives the trusted CAs and the waiting members from the spec entries.

use std::time::Duration;

use crate::node::{CaChange, Instant, SpecChange};
use crate::record::Role;
use crate::record::spec::{CaPhase, CaStep, SpecValue, Subject, Timestamp};
use crate::wire::certificate::ca_tag;

/// How long all members must have followed a phase before the next one starts. In this time this manager learns of
/// nodes that another manager admitted before it knew the phase.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// What a daemon has on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnCertificates {
    /// The role in the certificate in use.
    pub role: Role,
    /// The tag of that certificate's CA.
    pub in_use: u32,
    /// The tag of the reserve certificate's CA; 0: there is no reserve.
    pub reserve: u32,
    /// The reserve has to be renewed: a rotation may wait long for a node that is down.
    pub is_reserve_due: bool,
    /// The daemon has the key of the new CA.
    pub has_new_key: bool,
}

/// A step of one daemon, in the order in which the steps follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationStep {
    /// Get a certificate of the new CA, store it as the reserve, and announce it.
    FetchReserve,
    /// Put the reserve in force, and announce it.
    UseReserve,
    /// Write the [`phase_change`] to this phase.
    Begin(CaPhase),
}

/// The part of one daemon in a rotation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rotation {
    /// The entry of a phase, and since when this manager knows that all members have followed it.
    followed: Option<(Timestamp, Instant)>,
}

impl Rotation {
    /// The next step in the rotation to `new_ca`; none: the daemon waits. `done` is the last step of this pass, as a pass takes each
    /// step once at most. A pass also ends with a step that fails.
    pub fn next_step(
        &mut self,
        now: Instant,
        change: &CaChange,
        new_ca: &[u8],
        own: OwnCertificates,
        done: Option<RotationStep>,
    ) -> Option<RotationStep> {
        if matches!(done, Some(RotationStep::Begin(_))) {
            return None;
        }

        let tag = ca_tag(new_ca);
        let is_behind = own.in_use != tag && done != Some(RotationStep::UseReserve);
        if is_behind && done.is_none() && (own.reserve != tag || own.is_reserve_due) {
            return Some(RotationStep::FetchReserve);
        }
        // A manager also issues certificates with the CA in use, so it needs that CA's key first.
        let can_issue = own.role == Role::Worker || own.has_new_key;
        if is_behind && change.phase == CaPhase::Use && can_issue {
            return Some(RotationStep::UseReserve);
        }

        if !change.waiting.is_empty() {
            self.followed = None;
            return None;
        }
        let next = match change.phase {
            CaPhase::Trust => CaPhase::Use,
            CaPhase::Use | CaPhase::Only => CaPhase::Only,
        };
        (own.role == Role::Manager && self.has_settled(now, change.spec.timestamp)).then_some(RotationStep::Begin(next))
    }

    /// Whether all members have followed the phase for [`SETTLE_TIME`].
    fn has_settled(&mut self, now: Instant, phase: Timestamp) -> bool {
        let (_, since) = self.followed.filter(|(of, _)| *of == phase).unwrap_or((phase, now));
        self.followed = Some((phase, since));
        now >= since + SETTLE_TIME
    }
}

/// The spec change that begins a phase of the rotation to the CA with this certificate.
pub const fn phase_change(certificate: Vec<u8>, phase: CaPhase, reason: Option<String>) -> SpecChange {
    let value = SpecValue::Ca(CaStep { certificate, phase });
    SpecChange { subject: Subject::Cluster, value, reason, deadline_ms: None }
}

/// Whether a rotation begins with the demotion or the removal of a member that is listed with `listed_role`. The machine of a manager has
/// had the CA's key. A manager that demotes itself cannot begin the rotation: it would know the new key, too.
pub fn rotates_with_demotion(own_role: Role, listed_role: Option<Role>, is_self: bool) -> bool {
    listed_role == Some(Role::Manager) && !is_self && own_role == Role::Manager
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::RotationStep::{Begin, FetchReserve, UseReserve};
    use super::*;
    use crate::record::NodeId;
    use crate::record::spec::{Hlc, SpecEntry};

    const NEW_CA: &[u8] = b"new";
    const MEMBER: NodeId = NodeId::from_bytes([1; 16]);

    fn change(phase: CaPhase, waiting: &[NodeId]) -> CaChange {
        let SpecChange { subject, value, reason, deadline_ms } = phase_change(NEW_CA.to_vec(), phase, None);
        let timestamp = Timestamp { at: Hlc::default(), signer: MEMBER };
        let spec = SpecEntry { subject, value, timestamp, reason, deadline_ms };
        CaChange { phase, spec: Arc::new(spec), waiting: waiting.to_vec() }
    }

    fn without_reserve(role: Role) -> OwnCertificates {
        OwnCertificates { role, in_use: ca_tag(b"old"), reserve: 0, is_reserve_due: false, has_new_key: false }
    }

    fn with_reserve(role: Role) -> OwnCertificates {
        OwnCertificates { reserve: ca_tag(NEW_CA), ..without_reserve(role) }
    }

    #[test]
    fn member_fetches_a_reserve_and_uses_it_if_it_can_go_on_issuing() {
        let (worker, manager) = (with_reserve(Role::Worker), with_reserve(Role::Manager));
        let due = OwnCertificates { is_reserve_due: true, ..worker };
        let cases = [
            (CaPhase::Trust, without_reserve(Role::Worker), None, Some(FetchReserve)),
            (CaPhase::Trust, worker, None, None),
            (CaPhase::Trust, due, None, Some(FetchReserve)),
            (CaPhase::Use, due, Some(FetchReserve), Some(UseReserve)),
            (CaPhase::Use, worker, None, Some(UseReserve)),
            (CaPhase::Use, worker, Some(UseReserve), None),
            (CaPhase::Use, manager, None, None),
            (CaPhase::Use, OwnCertificates { has_new_key: true, ..manager }, None, Some(UseReserve)),
        ];
        for (phase, own, done, expected) in cases {
            let step = Rotation::default().next_step(Instant::ZERO, &change(phase, &[MEMBER]), NEW_CA, own, done);
            assert_eq!(step, expected, "{phase:?} {own:?} {done:?}");
        }
    }

    #[test]
    fn only_a_manager_begins_the_next_phase_after_all_have_followed_without_a_break() {
        let steps = |role| {
            let mut rotation = Rotation::default();
            [(0, false), (400, true), (600, false), (1_099, false), (1_100, false)].map(|(ms, waits)| {
                let change = change(CaPhase::Trust, if waits { &[MEMBER] } else { &[] });
                rotation.next_step(Instant::from_micros(ms * 1_000), &change, NEW_CA, with_reserve(role), None)
            })
        };
        assert_eq!(steps(Role::Manager), [None, None, None, None, Some(Begin(CaPhase::Use))]);
        assert_eq!(steps(Role::Worker), [None; 5]);
    }
}
