//! What daemons do about certificates: renewals with a new key, and the steps of a CA rotation (`agent::security::ca_rotation`).
//!
//! Each manager has the key of each CA that it trusts, and a request for a certificate takes no time.

use gossipd::node::{Authorities, CaChange, Command, SpecChange};
use gossipd::record::spec::{CaPhase, CaStep, SpecEntry, SpecValue, Subject};
use gossipd::wire::certificate::Anchors;
use gossipd::wire::signed_spec::slot_hash;

use super::World;
use super::host::HostId;
use super::rare_states::Rare;
use super::trust::Trust;

/// A manager begins the next step when all members have followed the last step for this time.
const SETTLE_US: u64 = 500_000;

impl World {
    /// Whether two hosts accept each other's certificates.
    pub(super) fn trust_each_other(&self, one: HostId, other: HostId) -> bool {
        let [one, other] = [one, other].map(|host| &self.host(host).trust);
        one.trusted.contains(&other.in_use) && other.trusted.contains(&one.in_use)
    }

    /// The CAs that the node on `host` trusts, if it runs.
    fn anchors(&self, host: HostId) -> Option<Anchors> {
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
        let Some(anchors) = self.anchors(host) else {
            return false;
        };
        self.host(peer).stored_specs().any(|signed| {
            signed.entry().is_ok_and(|entry| {
                matches!(&entry.value, SpecValue::Ca(CaStep { phase: CaPhase::Trust, .. }))
                    && signed.proof(&anchors, entry.timestamp.signer).is_err()
                    && !self.is_unproven(peer, &entry)
            })
        })
    }

    /// Whether `host` still trusts a CA whose rotation had ended when `admitted` got its certificate. Only the last step lets `admitted` accept
    /// the entries that were signed again (`docs/limits.md`).
    pub(super) fn lacks_last_ca_step(&self, host: HostId, admitted: HostId) -> bool {
        self.host(host).trust.trusted.first() < self.host(admitted).trust.trusted.first()
    }

    /// Whether `host` was admitted during a rotation whose steps all disks have lost since. No real manager could have admitted it.
    pub(super) fn has_ca_of_lost_rotation(&self, host: HostId) -> bool {
        let has_step = |ca: usize| {
            let mut entries =
                self.hosts().flat_map(|other| self.host(other).stored_specs()).filter_map(|signed| signed.entry().ok());
            entries.any(|entry| matches!(entry.value, SpecValue::Ca(step) if self.cluster.number_of(&step.certificate) == Some(ca)))
        };
        !self.host(host).trust.trusted.iter().skip(1).all(|ca| has_step(*ca))
    }

    /// A new node gets the CAs of a running manager.
    pub(super) fn issue_first_certificate(&mut self, host: HostId) {
        let Some(manager) = self.running().find(|other| self.host(*other).is_manager()) else { return };
        let Trust { trusted, in_use, .. } = self.host(manager).trust.clone();
        self.host_mut(host).trust = Trust { trusted, in_use, ..Trust::default() };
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

    /// An operator begins a rotation, unless this manager knows of a rotation that is under way.
    pub(super) fn rotate_ca(&mut self, host: HostId) {
        if self.host(host).is_manager() && self.node(host).is_some_and(|node| node.authorities().change.is_none()) {
            let ca = self.cluster.add_ca();
            self.write_ca_step(host, ca, CaPhase::Trust);
        }
    }

    fn write_ca_step(&mut self, host: HostId, ca: usize, phase: CaPhase) {
        let value = SpecValue::Ca(CaStep { certificate: self.cluster.ca_numbered(ca).certificate().to_vec(), phase });
        // A step that is refused is tried again.
        let _ = self.change_specs(
            host,
            vec![SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None }],
            false,
        );
    }

    /// Each daemon follows the present step.
    pub(crate) fn follow_ca_rotation(&mut self) {
        for host in self.hosts() {
            let node = self.node(host).filter(|_| self.cluster.has_several_cas() && !self.host(host).is_paused());
            let Some(Authorities { trusted, change }) = node.map(gossipd::node::Node::authorities) else { continue };
            let trusted: Vec<_> = trusted.iter().filter_map(|ca| self.cluster.number_of(ca)).collect();
            let latest = trusted.last().copied();
            if self.host(host).trust.trusted != trusted {
                self.judge_trust(host, &trusted);
                self.reach_if(Rare::CaRotated, trusted.len() == 1);
                self.host_mut(host).trust.trusted = trusted;
                self.announce_certificate(host);
            }
            match change.zip(latest) {
                Some((change, latest)) => self.follow_ca_step(host, &change, latest),
                None => self.host_mut(host).trust.followed = None,
            }
        }
    }

    fn follow_ca_step(&mut self, host: HostId, change: &CaChange, latest: usize) {
        let Trust { in_use, reserve, .. } = self.host(host).trust;
        // A daemon stores a certificate before it uses it.
        if in_use != latest && self.disks.is_troubled(host) {
            return;
        }
        if in_use != latest && reserve != Some(latest) {
            let can_issue =
                |other: HostId| self.can_issue(other, host) && self.host(other).trust.trusted.contains(&latest);
            if !self.running().any(can_issue) {
                return;
            }
            self.host_mut(host).trust.reserve = Some(latest);
            self.announce_certificate(host);
        }
        if in_use != latest && change.phase == CaPhase::Use {
            let trust = &mut self.host_mut(host).trust;
            (trust.in_use, trust.reserve) = (latest, None);
            self.log(host, || format!("uses a certificate of CA {latest}"));
            self.renew_key(host);
        }

        let (now_us, step) = (self.now_us(), change.spec.timestamp);
        let target = self.host_mut(host);
        let since_us = target.trust.followed.filter(|(of, _)| *of == step).map_or(now_us, |(_, since_us)| since_us);
        target.trust.followed = change.waiting.is_empty().then_some((step, since_us));
        if change.waiting.is_empty() && target.is_manager() && now_us >= since_us + SETTLE_US {
            target.trust.followed = None;
            let next = if change.phase == CaPhase::Trust { CaPhase::Use } else { CaPhase::Only };
            self.judge_ca_step(host, latest, next);
            self.write_ca_step(host, latest, next);
        }
    }

    /// Whether the daemon on `issuer` is a manager that `host` reaches.
    pub(super) fn can_issue(&self, issuer: HostId, host: HostId) -> bool {
        self.host(issuer).is_manager()
            && !self.host(issuer).is_paused()
            && self.net.is_open(host, issuer, false)
            && self.trust_each_other(host, issuer)
    }
}
