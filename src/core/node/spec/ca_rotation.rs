//! Rotation of the cluster's CA: which CAs are trusted, which members have taken the present step, and spec entries
//! that are signed again under the new CA, so that the old one can be dropped.
//!
//! The rotation has three steps, each of them a spec entry: trust the new CA, use it, trust only it. Each step waits
//! until the metadata of all members shows that they have taken the one before.
//!
//! While the CA changes, a member with a certificate of the new one *re-signs* stored entries: managers all entries,
//! workers their own. A member announces its new certificate only when it has all values under the new CA: it could neither load nor pass on
//! the others once the old CA is dropped. Not here: keys and certificates (`agent::security`), and who makes the next step (`driver::ca_rotation`).

use std::sync::Arc;
use std::time::Duration;

use super::Spec;
use super::admissions::Roll;
use super::store::{Outcome, StoredSpec, TrustedCas};
use crate::node::context::Context;
use crate::node::members::member::Member;
use crate::node::members::member_list::MemberList;
use crate::node::spec_refused::SpecRefused;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::spec::{CaPhase, CaStep, SpecEntry, SpecField, SpecKey, SpecValue, Subject};
use crate::record::{NodeId, NodeMeta, Role, Status};
use crate::wire::certificate::{Anchors, Certified, Credential, ca_tag};
use crate::wire::signed_spec::{Proof, SignedSpec, SpecVersion, is_ca_slot, slot_hash};

/// Spec entries signed again without a pause: each costs some 20 µs.
const RESIGNED_AT_ONCE: usize = 128;
/// The pause after them.
const RESIGN_PAUSE: Duration = Duration::from_millis(20);
/// While members change to the new CA, a node looks for entries under the old CA this often.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Time from a certificate with a new key to the tables that are signed with it. All members have the certificate
/// by then.
pub(in crate::node) const SIGN_TABLES_AFTER: Duration = Duration::from_secs(2);

/// The CAs of a cluster, as a member knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorities {
    /// Trusted CAs, the oldest first; certificates, DER.
    pub trusted: Vec<Vec<u8>>,
    /// The rotation under way, if there is one.
    pub change: Option<CaChange>,
}

/// A rotation that is under way. The last trusted CA is the new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaChange {
    /// The present step.
    pub phase: CaPhase,
    /// Its spec entry.
    pub spec: Arc<SpecEntry>,
    /// Members that have not taken the step yet.
    pub waiting: Vec<NodeId>,
}

impl Spec {
    /// For the entries on the disk: the last process may have ended before it stored the CA under which the admissions are signed.
    pub(super) fn add_introduced_cas(&mut self) {
        let mut all = Vec::from_iter(self.anchors.certificates());
        let introduced = self.store.cas().introduced.iter().map(Vec::as_slice);
        all.extend(introduced.filter(|ca| self.anchors.certificates().all(|known| known != *ca)));
        if let Ok(anchors) = Anchors::new(&all) {
            self.anchors = anchors;
        }
    }

    /// Whether this node has got the CA of a rotation with its certificate, and no step of that rotation yet.
    pub(in crate::node) fn lacks_steps(&self) -> bool {
        self.anchors.certificates().nth(1).is_some() && self.store.cas().introduced.is_empty()
    }

    /// Trusts the CAs that spec entries name, and later CAs whose steps are still missing.
    pub(in crate::node) fn follow_cas(&mut self) {
        let cas = self.store.cas();
        if *cas == TrustedCas::default() {
            return;
        }
        let is_introduced = |ca: &[u8]| {
            let introduction = SpecValue::Ca(CaStep { certificate: ca.to_vec(), phase: CaPhase::Trust });
            self.store.all().any(|held| held.spec.value == introduction)
        };
        // Once the step is stored, it decides: its signer may have been demoted, or a later step may end the rotation.
        self.given_cas.retain(|ca| !is_introduced(ca));
        let oldest = self.anchors.certificates().next().unwrap_or_default();
        let base = cas.base.as_deref().unwrap_or(oldest);
        let latest = cas.introduced.last().map_or(base, Vec::as_slice);
        let after = |earlier| self.anchors.certificates().skip_while(move |ca| *ca != earlier).skip(1);
        // Entries arrive in any order. The step that introduces a CA may be signed under that CA, so a node that dropped the CA could never
        // accept the step.
        let is_awaited = |ca: &&[u8]| {
            self.own_ca() == Some(ca_tag(ca)) && !is_introduced(ca) || self.given_cas.iter().any(|given| given == ca)
        };
        // The order counts: the last CA is the new CA, also for nodes that get this list with their certificates.
        let is_later = |ca: &&[u8]| after(latest).any(|later| later == *ca);
        // The last process may have dropped the base, and ended before it had stored that step.
        let first = if self.anchors.certificates().any(|ca| ca == base) { base } else { latest };
        let (later, earlier): (Vec<_>, Vec<_>) = after(first).filter(is_awaited).partition(is_later);
        let others = cas.introduced.iter().map(Vec::as_slice).filter(|ca| *ca != base);
        let wanted: Vec<_> = std::iter::once(base).chain(earlier).chain(others).chain(later).collect();
        // An entry with a malformed certificate changes nothing.
        if let Ok(anchors) = Anchors::new(&wanted) {
            self.anchors = anchors;
        }
    }

    /// Whether `other` replaces `known`: it is a later entry, or the same one signed under a later CA.
    pub(super) fn is_older(&self, known: &SpecVersion, other: &SpecVersion) -> bool {
        let rank = |version: &SpecVersion| (version.timestamp, self.anchors.rank(version.ca));
        rank(known) < rank(other)
    }

    /// Verifies an entry. Returns what its signer's certificate says, and the CA.
    ///
    /// # Errors
    /// [`SpecRefused`]: it is forged, or re-signed by a member that may not do so.
    pub(super) fn verify(&self, signed: &SignedSpec, entry: &SpecEntry) -> Result<(Certified, u32), SpecRefused> {
        let proof = signed.verify(self.cluster, &self.anchors, entry.timestamp.signer);
        self.check_right_to_re_sign(proof.map_err(|_| SpecRefused::Forged)?, entry)
    }

    /// [`Spec::verify`] for an entry that this process has signed, and that has not left it. Its certificate still has to count.
    pub(super) fn verify_own(&self, signed: &SignedSpec, entry: &SpecEntry) -> Result<(Certified, u32), SpecRefused> {
        let proof = signed.proof(&self.anchors, entry.timestamp.signer);
        self.check_right_to_re_sign(proof.map_err(|_| SpecRefused::Forged)?, entry)
    }

    fn check_right_to_re_sign(&self, proof: Proof, entry: &SpecEntry) -> Result<(Certified, u32), SpecRefused> {
        let Proof { certified, ca, re_signed_by } = proof;
        // Until a new CA is the only one, it comes after the one that it replaces.
        let is_new_ca = self.anchors.rank(ca) > Some(0);
        match re_signed_by {
            Some(by) if !self.store.accepts_new_signer(by, is_new_ca, entry.timestamp) => Err(SpecRefused::NotEntitled),
            _ => Ok((certified, ca)),
        }
    }

    /// [`Spec::verify`] for an entry that this node has verified before it stored the entry.
    ///
    /// The right to re-sign is not judged again. A manager may re-sign valid entries before it hears of its demotion, and the disk has no
    /// other copy of them.
    pub(super) fn verify_stored(
        &self,
        signed: &SignedSpec,
        entry: &SpecEntry,
    ) -> Result<(Certified, u32), SpecRefused> {
        let proof = signed.proof(&self.anchors, entry.timestamp.signer).map_err(|_| SpecRefused::Forged)?;
        Ok((proof.certified, proof.ca))
    }

    /// A stored entry with the signature of `signed`, if that is of a later CA.
    pub(super) fn newer_proof(&self, known: &StoredSpec, signed: SignedSpec) -> Option<StoredSpec> {
        if self.anchors.is_latest(known.ca) {
            return None;
        }
        let verified = self.verify(&signed, &known.spec).ok()?;
        // The same timestamp with another value: the signer has signed two entries.
        let entry = signed.entry().ok().filter(|entry| *entry == *known.spec)?;
        let held = StoredSpec::new(signed, entry, verified);
        self.is_older(&known.version(), &held.version()).then_some(held)
    }

    /// Stores an entry with another signature. Nothing changes for listeners.
    pub(super) fn replace_proof(&mut self, core: &mut Context, held: StoredSpec) {
        self.store_entry(core, slot_hash(&held.spec.slot()), Arc::clone(&held.signed));
        self.store.replace_signature(held);
    }

    /// The entry re-signed by this node, if its certificate is of a later CA and it may do so.
    fn resign(&self, held: &StoredSpec, ca: u32) -> Option<StoredSpec> {
        if self.anchors.rank(ca) <= self.anchors.rank(held.ca) {
            return None;
        }
        let certified = self.credential.certified();
        // A worker cannot prove what it has signed as a manager.
        let is_own = certified.id == held.spec.timestamp.signer && held.certified.role == Role::Worker;
        let is_accepted = self.store.accepts_new_signer(certified, true, held.spec.timestamp);
        if !is_accepted || certified.role != Role::Manager && !is_own {
            return None;
        }
        let signed = held.signed.re_sign(held.certified, self.cluster, &self.credential);
        Some(StoredSpec::new(signed, (*held.spec).clone(), (held.certified, ca)))
    }

    /// The CA of this node's own certificate, by its tag.
    fn own_ca(&self) -> Option<u32> {
        self.anchors.issuer(self.credential.certificate())
    }

    /// The credential for statements about nodes: the one in use, unless other members may not know its CA yet.
    pub(in crate::node) fn known_credential(&self) -> Option<Credential> {
        let is_changing = self.anchors.certificates().count() > 1 && !self.store.cas().is_used;
        let is_early = is_changing && self.own_ca().is_some_and(|ca| self.anchors.is_latest(ca));
        (!is_early).then(|| self.credential.clone())
    }

    /// The entry as it came, or re-signed by this node under a later CA.
    pub(super) fn resign_if_older(&self, held: StoredSpec) -> StoredSpec {
        if self.anchors.is_latest(held.ca) {
            return held;
        }
        self.own_ca().and_then(|ca| self.resign(&held, ca)).unwrap_or(held)
    }

    /// This node has a new certificate, perhaps of a later CA: re-signs stored entries, some at a time.
    pub(in crate::node) fn resign_entries(&mut self, core: &mut Context, now: Now) {
        if self.is_changing_ca() {
            core.timers.set(now.mono + LOOK_INTERVAL, Alarm::Resign);
        }
        let Some(ca) = self.own_ca() else { return };
        let resigned = self.store.all().filter_map(|held| self.resign(held, ca));
        let resigned: Vec<_> = resigned.take(RESIGNED_AT_ONCE).collect();
        if resigned.len() == RESIGNED_AT_ONCE {
            core.timers.set(now.mono + RESIGN_PAUSE, Alarm::Resign);
        }
        resigned.into_iter().for_each(|held| self.replace_proof(core, held));
    }

    /// Whether members are changing to the certificates of a new CA.
    pub(in crate::node) const fn is_changing_ca(&self) -> bool {
        self.store.cas().is_used
    }

    /// The tags of the CA in use and of the reserve for the node metadata, from those of the certificates that this node has.
    pub(in crate::node) fn announced_cas(&self, (in_use, reserve): (u32, u32)) -> (u32, u32) {
        let is_changing = self.is_changing_ca() && self.anchors.is_latest(in_use);
        // Members do not compare deletions, so a deletion may keep its old signature until it is collected.
        let old = is_changing.then(|| self.store.all().find(|held| held.ca != in_use && !held.is_deletion())).flatten();
        // After a start without the step, this node would not trust the CA under which the others have signed all entries again.
        let has_step = self.anchors.rank(reserve).is_some() && !self.unstored.keys().any(|slot| is_ca_slot(*slot));
        old.map_or((in_use, if has_step { reserve } else { 0 }), |held| (held.ca, in_use))
    }

    // ---- a manager with an earlier CA ------------------------------------------------------------------------------

    /// Entries that no trusted CA proves any more: this node has joined a manager that was restored from a backup, which is
    /// older than their CA.
    pub(in crate::node) fn unproven(&self) -> impl Iterator<Item = &StoredSpec> {
        self.store.all().filter(|held| self.anchors.rank(held.ca).is_none())
    }

    /// Drops these entries. No other member would accept them.
    pub(in crate::node) fn drop_unproven(&mut self) -> (Outcome, Vec<u64>) {
        let Self { store, anchors, .. } = self;
        store.drop_entries(|held| anchors.rank(held.ca).is_none())
    }

    // ---- progress of a rotation ----------------------------------------------------------------------------------

    /// Which CAs are trusted, and how far a rotation has come. `own` is this node.
    pub(in crate::node) fn authorities(&self, own: &Member, members: &MemberList) -> Authorities {
        let trusted: Vec<_> = self.anchors.certificates().map(<[u8]>::to_vec).collect();
        let cas = self.store.cas();
        let key = SpecKey { subject: Subject::Cluster, field: SpecField::Ca };
        let change = cas.introduced.last().zip(self.get(&key)).map(|(latest, spec)| {
            let phase = if cas.is_used { CaPhase::Use } else { CaPhase::Trust };
            CaChange { phase, spec, waiting: self.waiting_for_ca(own, members, phase, ca_tag(latest)) }
        });
        Authorities { trusted, change }
    }

    /// Members that still have to get a certificate of that CA, or to use it.
    fn waiting_for_ca(&self, own: &Member, members: &MemberList, phase: CaPhase, tag: u32) -> Vec<NodeId> {
        let is_done = |meta: Option<&Arc<NodeMeta>>| {
            let details = meta.map(|meta| &meta.details);
            details.is_some_and(|details| {
                details.certificate_ca == tag || (phase == CaPhase::Trust && details.reserve_ca == tag)
            })
        };
        let is_waited_for = |status, meta| status != Status::Left && !is_done(meta);
        let has_old_proofs = phase == CaPhase::Use && self.store.all().any(|held| held.ca != tag);
        let unlisted = self.unlisted_on_roll(own.swim.identity.id, members);
        let own = (is_waited_for(own.status, own.meta.as_ref()) || has_old_proofs).then_some(own.swim.identity.id);
        let others = members.iter().filter(|member| is_waited_for(member.status, member.meta));
        others.map(|member| member.swim.identity.id).chain(unlisted).chain(own).collect()
    }

    /// A node that joins learns of no member that is down, so a new manager would end the rotation without it. The roll has such
    /// members, but also those that have left since. So they count only while the roll's first signer, which can tell, is a manager.
    fn unlisted_on_roll(&self, me: NodeId, members: &MemberList) -> impl Iterator<Item = NodeId> {
        let is_other_manager = |id| {
            let member = members.get(id).filter(|member| id != me && member.status != Status::Left);
            member.is_some_and(|member| member.role() == Some(Role::Manager))
        };
        let roll = self.store.rolls().all().last().filter(|roll| is_other_manager(roll.since.signer));
        let is_unlisted =
            move |id: &NodeId| *id != me && members.get(*id).is_none() && self.store.removal(*id).is_none();
        roll.into_iter().flat_map(Roll::nodes).filter(is_unlisted)
    }
}
