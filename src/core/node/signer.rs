//! Signs this node's statements and endpoint tables, and verifies those of other members.
//!
//! Certificates are verified with the metadata that contains them (`Spec::is_valid_meta`). So a statement of a listed
//! member costs one signature verification, some 40 µs.

use super::members::member::SwimState;
use super::members::member_list::MemberList;
use super::members::shared_cache::SharedCache;
use crate::record::Version;
use crate::record::{ClusterId, NodeId, NodeMeta};
use crate::wire::certificate::{Credential, verify_signature};
use crate::wire::endpoint_delta::Scope;
use crate::wire::endpoint_delta::{Delta, VersionRef};
use crate::wire::evidence::{Evidence, FailureReport, Incarnation, Signature};
use crate::wire::relayed_ack::Question;
use crate::wire::rpc::Liveness;
use crate::wire::signed_meta::{Head, SignedMeta};

/// This node's certificate and key for statements about nodes.
pub(super) struct Signer {
    cluster: ClusterId,
    credential: Credential,
    cache: Option<SharedCache>,
}

impl Signer {
    pub(super) const fn new(cluster: ClusterId, credential: Credential) -> Self {
        Self { cluster, credential, cache: None }
    }

    /// Remembers results together with other simulated nodes.
    pub(super) fn set_cache(&mut self, cache: SharedCache) {
        self.cache = Some(cache);
    }

    pub(super) const fn credential(&self) -> &Credential {
        &self.credential
    }

    pub(super) fn set_credential(&mut self, credential: Credential) {
        self.credential = credential;
    }

    // ---- own statements ------------------------------------------------------------------------------------------

    /// Signs this node's metadata. It has `tables` only in a later generation than that of the start: a start renews all tables.
    pub(super) fn sign_meta(&self, head: Head, meta: &NodeMeta, tables: &[(Scope, Version)]) -> SignedMeta {
        let tables = if head.version.generation == meta.started_generation { &[] } else { tables };
        SignedMeta::sign_with_tables(self.cluster, &self.credential, head, meta, tables)
    }

    /// Signs that this node is alive.
    pub(super) fn sign_alive(&self, own: Incarnation, challenge: Option<u64>) -> Signature {
        self.credential.sign(&own.alive_text(self.cluster, challenge))
    }

    /// Signs that this node has what another member asks for.
    pub(super) fn sign_ack(&self, question: &Question) -> Signature {
        self.credential.sign(&question.signed_text(self.cluster, self.credential.certified().id))
    }

    /// Signs that this node cannot reach another one.
    pub(super) fn report_failure(&self, of: Incarnation) -> FailureReport {
        let signature = self.credential.sign(&of.failure_text(self.cluster));
        FailureReport { reporter: self.credential.certified().id, signature }
    }

    /// Signs the content of an own table at one version.
    pub(super) fn sign_table(&self, version: VersionRef, content_hash: &[u8; 32]) -> Signature {
        self.credential.sign(&version.signed_text(self.cluster, content_hash))
    }

    // ---- statements of others ------------------------------------------------------------------------------------

    fn is_signed_by(&self, members: &MemberList, id: NodeId, text: &[u8], signature: &Signature) -> bool {
        let own = (id == self.credential.certified().id).then(|| self.credential.certificate());
        let Some(certificate) = own.or_else(|| Some(&members.signed_meta(id)?.certificate)) else { return false };
        let verify = || verify_signature(certificate, text, signature);
        self.cache.as_ref().map_or_else(verify, |cache| cache.verify(certificate, text, signature, verify))
    }

    /// Whether the node itself has signed that it is alive.
    pub(super) fn is_alive(
        &self,
        members: &MemberList,
        of: Incarnation,
        challenge: Option<u64>,
        signature: &Signature,
    ) -> bool {
        self.is_signed_by(members, of.node, &of.alive_text(self.cluster, challenge), signature)
    }

    /// Whether a member has signed that it has what this node asks for.
    pub(super) fn is_acked_by(
        &self,
        members: &MemberList,
        id: NodeId,
        question: &Question,
        signature: &Signature,
    ) -> bool {
        self.is_signed_by(members, id, &question.signed_text(self.cluster, id), signature)
    }

    /// Whether a member other than the node itself has made this report.
    pub(super) fn is_valid_report(&self, members: &MemberList, of: Incarnation, report: &FailureReport) -> bool {
        report.reporter != of.node
            && self.is_signed_by(members, report.reporter, &of.failure_text(self.cluster), &report.signature)
    }

    /// Whether the owner of a table has signed the content that a delta leads to.
    pub(super) fn is_table_signed(&self, members: &MemberList, delta: &Delta) -> bool {
        let text = delta.version_ref().signed_text(self.cluster, &delta.proof.content_hash);
        self.is_signed_by(members, delta.owner, &text, &delta.proof.signature)
    }

    /// Whether the evidence proves the state of a member.
    pub(super) fn proves(&self, members: &MemberList, swim: &SwimState, evidence: &Evidence) -> bool {
        let of = swim.incarnation();
        let known = members.swim(of.node).filter(|known| known.identity == swim.identity);
        let is_reached = of.number <= known.map_or(0, |known| known.incarnation)
            || evidence.refutation().is_some_and(|signature| self.is_alive(members, of, None, &signature));
        match (swim.liveness, evidence) {
            _ if !is_reached => false,
            (Liveness::Alive, Evidence::Refutation(_)) => true,
            (Liveness::Alive, _) => of.number == 0,
            (Liveness::Suspect, Evidence::Suspicion(report, _)) => self.is_valid_report(members, of, report),
            (Liveness::Down, Evidence::Failure(reports, _)) => {
                let [one, other] = reports;
                one.reporter != other.reporter && reports.iter().all(|report| self.is_valid_report(members, of, report))
            }
            _ => false,
        }
    }
}
