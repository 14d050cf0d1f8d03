//! Stands in for the daemon's `agent::security`. It tracks the CA keys of each manager, and the certificates that managers issue to nodes.
//!
//! The core decides the steps of a rotation ([`gossipd::driver::Rotation`]). A request to a manager takes no time, and fails only for a cut.

use std::sync::Arc;

use gossipd::driver::{OwnCertificates, Rotation, RotationStep, end_of_rolls, phase_change, rotates_with_demotion};
use gossipd::node::{Authorities, CaChange, Command, Node, SpecChange};
use gossipd::record::Role;
use gossipd::record::spec::{CaPhase, CaStep, SpecEntry, SpecValue, Subject};
use gossipd::wire::certificate::Anchors;
use gossipd::wire::signed_spec::slot_hash;

use super::World;
use super::host::HostId;
use super::rare_states::Rare;
use super::trust::{Reserve, Trust};

impl World {
    /// Whether two hosts accept each other's certificates.
    pub(super) fn trust_each_other(&self, one: HostId, other: HostId) -> bool {
        let [one, other] = [one, other].map(|host| &self.host(host).trust);
        one.trusted.contains(&other.in_use) && other.trusted.contains(&one.in_use)
    }

    /// The CAs that the node on `host` trusts, if it runs.
    pub(super) fn anchors(&self, host: HostId) -> Option<Anchors> {
        Anchors::new(&self.node(host)?.authorities().trusted).ok()
    }

    /// Whether the disk of `host` has this entry only under a CA that a rotation has ended. `judge_ca_step` says when that may be.
    pub(super) fn is_unproven(&self, host: HostId, entry: &SpecEntry) -> bool {
        let stored = self.host(host).stored_spec(slot_hash(&entry.slot())).filter(|_| self.cluster.has_several_cas());
        stored
            .zip(self.anchors(host))
            .is_some_and(|(stored, anchors)| stored.proof(&anchors, entry.timestamp.signer).is_err())
    }

    /// Whether `host` got its certificate before a rotation that has not waited for it: `peer` has the step that introduces the new CA only
    /// under that CA. Such a node has to join again (`docs/limits.md`).
    pub(super) fn has_missed_rotation(&self, host: HostId, peer: HostId) -> bool {
        let Some((anchors, node)) = self.anchors(host).zip(self.node(peer)) else {
            return false;
        };
        // The peer sends the signatures that it has in memory. Its disk may still have the former ones.
        let stored: Vec<_> = self.host(peer).stored_specs().cloned().collect();
        let (in_memory, _) = node.compare_unproven(&stored);
        in_memory.iter().any(|signed| {
            signed.entry().is_ok_and(|entry| {
                matches!(&entry.value, SpecValue::Ca(CaStep { phase: CaPhase::Trust, .. }))
                    && signed.proof(&anchors, entry.timestamp.signer).is_err()
                    && !self.is_unproven(peer, &entry)
            })
        })
    }

    /// Whether `host` still trusts a CA whose rotation had ended when `admitted` got its certificate. Only the last step lets `admitted` accept
    /// the entries that were signed again.
    pub(super) fn lacks_last_ca_step(&self, host: HostId, admitted: HostId) -> bool {
        self.host(host).trust.trusted.first() < self.host(admitted).trust.trusted.first()
    }

    /// Whether no running manager with its rights has the key of the newest CA that `host` trusts.
    pub(super) fn is_new_key_lost(&self, host: HostId) -> bool {
        let is_keeper = |other: HostId, ca: usize| self.has_ca_key(other, ca) && self.accepts_as_manager(host, other);
        self.host(host).trust.trusted.last().is_some_and(|ca| !self.running().any(|other| is_keeper(other, *ca)))
    }

    /// A new node gets the CAs of a running manager, and a new manager their keys.
    pub(super) fn issue_first_certificate(&mut self, host: HostId) {
        let manager = self.choose_issuer(host);
        if let Some(issuer) = manager.map(|manager| &self.host(manager).trust) {
            let (trusted, in_use, ca_keys) = (issuer.trusted.clone(), issuer.in_use, issuer.trusted_keys());
            self.host_mut(host).trust = Trust { trusted, in_use, ca_keys, ..Trust::default() };
        }
        self.note_new_node(host, manager);
    }

    /// `issuer` has renewed the certificate of `host`. A manager gets its keys with that certificate.
    pub(super) fn take_keys(&mut self, host: HostId, issuer: HostId) {
        let mut keys = self.host(issuer).trust.trusted_keys();
        let target = self.host_mut(host);
        keys.append(&mut target.trust.ca_keys);
        if target.is_manager() {
            target.trust.ca_keys = keys;
        }
    }

    /// The node on `host` gets a certificate with a new key.
    pub(super) fn renew_key(&mut self, host: HostId) {
        let trust = &mut self.host_mut(host).trust;
        trust.key = trust.key.wrapping_add(1);
        self.host_mut(host).allow_repeated_tables();
        self.announce_certificate(host);
    }

    /// Gives the present certificate to the node.
    pub(super) fn announce_certificate(&mut self, host: HostId) {
        let target = self.host(host);
        let (credential, (ca, reserve_ca)) = (target.credential(&self.cluster), self.cluster.tags(&target.trust));
        self.command(host, Command::Credential(credential));
        self.command(host, Command::Certificates { expires_at_ms: 0, ca, reserve_ca });
    }

    // ---- the beginning of a rotation -----------------------------------------------------------------------------

    /// An operator begins a rotation, unless this manager knows of a rotation that is under way.
    pub(super) fn rotate_ca(&mut self, host: HostId) {
        if self.host(host).is_manager() && self.node(host).is_some_and(|node| node.authorities().change.is_none()) {
            let first = self.new_ca(host, None);
            // The operator is told of a refusal.
            let _ = self.change_specs(host, vec![first], false);
        }
    }

    /// Creates a CA whose key only `host` has. Returns the first step of the rotation to it.
    fn new_ca(&mut self, host: HostId, former: Option<&SpecChange>) -> SpecChange {
        let ca = self.cluster.add_ca();
        self.host_mut(host).trust.ca_keys.insert(ca);
        let deadline_ms = self.begin_roll(host, ca, former.map(|change| (change.subject, &change.value)));
        SpecChange {
            deadline_ms,
            ..phase_change(self.cluster.ca_numbered(ca).certificate().to_vec(), CaPhase::Trust, None)
        }
    }

    /// Whether the daemon on `host` rotates the CA with a value of this subject.
    fn takes_rights_of_manager(&self, host: HostId, subject: Subject, value: &SpecValue) -> bool {
        let (Subject::Node(id), SpecValue::Removed | SpecValue::Role(Role::Worker)) = (subject, value) else {
            return false;
        };
        let listed_role = self.node(host).and_then(|node| node.member(id)?.role());
        rotates_with_demotion(self.host(host).role(), listed_role, id == self.node_id(host))
    }

    /// The step that the daemon on `host` adds to these changes. Only in a hunt do daemons follow a rotation.
    pub(super) fn rotation_with(&mut self, host: HostId, changes: &[SpecChange]) -> Option<SpecChange> {
        let former = changes.iter().find(|change| self.takes_rights_of_manager(host, change.subject, &change.value))?;
        (self.promises.are_judged() && !self.host(host).is_paused()).then(|| self.new_ca(host, Some(former)))
    }

    /// The node on `host` has signed these entries, which are not in force yet.
    pub(super) fn reach_by_demotion(&mut self, host: HostId, signed: &[Arc<SpecEntry>]) {
        if signed.iter().any(|entry| self.takes_rights_of_manager(host, entry.subject, &entry.value)) {
            self.reach(Rare::ManagerDemoted);
            self.reach_if(Rare::DemotionRotates, signed.iter().any(|entry| matches!(entry.value, SpecValue::Ca(_))));
        }
    }

    // ---- its steps -----------------------------------------------------------------------------------------------

    /// Each daemon follows the present step.
    pub(crate) fn follow_ca_rotation(&mut self) {
        self.admit_named_nodes();
        for host in self.hosts() {
            self.sign_admissions(host);
            let node = self.node(host).filter(|_| self.cluster.has_several_cas() && !self.host(host).is_paused());
            let Some(Authorities { trusted, change }) = node.map(Node::authorities) else { continue };
            let trusted: Vec<_> = trusted.iter().filter_map(|ca| self.cluster.number_of(ca)).collect();
            let latest = trusted.last().copied();
            if self.host(host).trust.trusted != trusted {
                self.judge_trust(host, &trusted);
                self.reach_if(Rare::CaRotated, trusted.len() == 1);
                self.host_mut(host).trust.set_trusted(trusted);
                self.announce_certificate(host);
            }
            match change.zip(latest) {
                Some((change, latest)) => self.take_rotation_steps(host, &change, latest),
                None => self.host_mut(host).trust.rotation = Rotation::default(),
            }
            self.sync_keys(host);
        }
        self.judge_strangers();
    }

    fn take_rotation_steps(&mut self, host: HostId, change: &CaChange, ca: usize) {
        let certificate = self.cluster.ca_numbered(ca).certificate().to_vec();
        self.reach_if(Rare::CaKeyMissing, self.host(host).is_manager() && !self.has_ca_key(host, ca));
        let mut done = None;
        loop {
            let target = self.host(host);
            let (in_use, reserve) = self.cluster.tags(&target.trust);
            let has_new_key = self.has_ca_key(host, ca);
            let own = OwnCertificates { role: target.role(), in_use, reserve, is_reserve_due: false, has_new_key };
            let now = target.now(self.now_us()).mono;
            done = self.host_mut(host).trust.rotation.next_step(now, change, &certificate, own, done);

            let has_succeeded = match done {
                None => false,
                // A daemon stores a certificate before it uses it.
                Some(RotationStep::FetchReserve) => !self.disks.is_troubled(host) && self.fetch_reserve(host, ca),
                Some(RotationStep::UseReserve) => !self.disks.is_troubled(host) && self.use_reserve(host),
                // The daemon waits until its last step is stored.
                Some(RotationStep::Begin(_)) if self.has_unconfirmed_step(host) => false,
                Some(RotationStep::Begin(next)) => {
                    self.judge_ca_step(host, ca, next);
                    let mut changes = vec![phase_change(certificate.clone(), next, None)];
                    changes.extend(
                        self.node(host).filter(|_| next == CaPhase::Only).map(end_of_rolls).unwrap_or_default(),
                    );
                    self.change_specs(host, changes, false).is_ok()
                }
            };
            if !has_succeeded || !self.is_running(host) {
                return;
            }
        }
    }

    fn has_unconfirmed_step(&self, host: HostId) -> bool {
        let mut signed = self.host(host).own_writes.signed.iter().filter_map(|(signed, _)| signed.entry().ok());
        self.disks.is_behind(host) && signed.any(|entry| matches!(entry.value, SpecValue::Ca(_)))
    }

    /// A manager with the key issues its own certificate, and other nodes ask the managers that they list. Returns whether one has issued it.
    fn fetch_reserve(&mut self, host: HostId, ca: usize) -> bool {
        let id = self.node_id(host);
        let is_own = self.has_ca_key(host, ca) && self.accepts_as_manager(host, host);
        let is_willing = |issuer: &HostId| {
            self.can_issue(*issuer, host, ca) && self.node(*issuer).is_some_and(|node| node.removal(id).is_none())
        };
        let issuer = if is_own { Some(host) } else { self.listed_managers(host).into_iter().find(is_willing) };
        let Some(decided) = issuer.and_then(|issuer| self.node(issuer)).map(|node| node.node_spec(id)) else {
            return false;
        };

        let role = decided.role().unwrap_or(self.host(host).role());
        let role_set_at = decided.role.as_ref().map(|spec| spec.timestamp.at).unwrap_or_default();
        self.host_mut(host).trust.reserve = Some(Reserve { ca, role, role_set_at });
        self.announce_certificate(host);
        true
    }

    fn use_reserve(&mut self, host: HostId) -> bool {
        let target = self.host_mut(host);
        let Some(Reserve { ca, role, role_set_at }) = target.trust.reserve.take() else { return false };
        if role == Role::Worker || !target.is_manager() {
            target.trust.ca_keys.clear();
        }
        target.trust.in_use = ca;
        target.set_role(role, role_set_at);
        self.log(host, || format!("uses a certificate of CA {ca} as {role}"));
        self.renew_key(host);
        self.schedule_renewal(host, super::operators::RENEW_US);
        true
    }

    // ---- managers and their keys ---------------------------------------------------------------------------------

    /// A manager fetches the keys of trusted CAs from the managers that it lists.
    fn sync_keys(&mut self, host: HostId) {
        let trust = &self.host(host).trust;
        let lacking = trust.trusted.iter().copied().filter(|ca| !trust.ca_keys.contains(ca));
        let is_given = |ca: &usize| {
            let gives = |other: HostId| self.can_issue(other, host, *ca) && self.accepts_as_manager(other, host);
            self.listed_managers(host).into_iter().any(gives)
        };
        if self.host(host).is_manager() && !self.disks.is_troubled(host) {
            let given: Vec<_> = lacking.filter(is_given).collect();
            self.host_mut(host).trust.ca_keys.extend(given);
        }
    }

    fn listed_managers(&self, host: HostId) -> Vec<HostId> {
        let managers = self.node(host).map(Node::managers).unwrap_or_default();
        managers.into_iter().filter_map(|(_, addr)| self.hosts.at(addr)).filter(|other| *other != host).collect()
    }

    /// Whether `other` is a manager by the spec entries of `host`, or else by its certificate.
    fn accepts_as_manager(&self, host: HostId, other: HostId) -> bool {
        let id = self.node_id(other);
        self.node(host).is_some_and(|node| {
            node.removal(id).is_none() && node.node_spec(id).role().unwrap_or(self.host(other).role()) == Role::Manager
        })
    }

    fn has_ca_key(&self, host: HostId, ca: usize) -> bool {
        self.host(host).is_manager() && self.host(host).trust.ca_keys.contains(&ca)
    }

    /// Whether the daemon on `issuer` is a manager that `host` reaches, and that trusts this CA and has its key.
    pub(super) fn can_issue(&self, issuer: HostId, host: HostId, ca: usize) -> bool {
        self.has_ca_key(issuer, ca)
            && self.host(issuer).trust.trusted.contains(&ca)
            && self.is_running(issuer)
            && !self.host(issuer).is_paused()
            && self.net.is_open(host, issuer, false)
            && self.trust_each_other(host, issuer)
            && self.node(issuer).is_some_and(|node| node.may_get_keys(self.node_id(host)))
    }
}
