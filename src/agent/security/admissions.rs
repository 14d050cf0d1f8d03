//! Signs for the nodes that count while the CA rotation after the removal of a manager waits. [`Witness`](gossipd_core::driver::Witness) decides for which.

use std::sync::Arc;
use std::time::SystemTime;

use gossipd_core::ca::NodeKey;
use gossipd_core::node::Node;
use gossipd_core::record::{NodeId, Role};
use gossipd_core::wire::certificate::{Credential, ca_digest, ca_tag};
use gossipd_core::wire::join_rpc::key_proof_text;

use super::{RenewalRequest, Trust, TrustError};
use crate::agent::mutex::lock;
use crate::agent::protocol_task::handle::CoreHandle;

impl Trust {
    /// A certificate of another CA for this manager, only to sign with.
    fn credential_under(&self, ca: &[u8]) -> Result<Credential, TrustError> {
        let (key, ca) = (NodeKey::generate()?, ca_digest(ca));
        let proof = key.sign(&key_proof_text(&ca, self.me));
        let request = RenewalRequest { member: self.me, ca: &ca, public_key: key.public(), proof: &proof };
        let decided = self.credential().certified().role_assigned_at;
        let (issued, _) = self.renew(&request, Role::Manager, decided, SystemTime::now())?;
        Ok(Credential::new(&issued.certificate, key.der())?)
    }
}

/// This manager has accepted the token of a node. The node counts before it gets its answer, if this manager has the new key.
pub(super) async fn admit(trust: &Trust, core: &CoreHandle, joiner: NodeId) {
    lock(&trust.witness).admit(joiner, core.clock.now());
    if core.query(move |node| !node.may_get_keys(joiner)).await.unwrap_or_default() {
        sign(trust, core).await;
    }
}

/// On a manager, follows the member list, and signs what the roll lacks. The next call repeats what has failed.
pub(crate) async fn sign(trust: &Trust, core: &CoreHandle) {
    if (trust.role() == Role::Manager || trust.is_locked())
        && let Err(error) = try_to_sign(trust, core).await
    {
        tracing::warn!(error, "this manager has not signed for the nodes that it knows yet");
    }
}

async fn try_to_sign(trust: &Trust, core: &CoreHandle) -> Result<(), String> {
    let (witness, clock) = (Arc::clone(&trust.witness), core.clock);
    let review = move |node: &Node| {
        let changes = lock(&witness).review(node, clock.now());
        let roll = node.rolls().last().filter(|_| !changes.is_empty())?;
        let mut cas = node.authorities().trusted;
        cas.retain(|ca| roll.is_new_ca(ca_tag(ca)));
        Some((changes, cas))
    };
    let Some((changes, cas)) = core.query(review).await.map_err(|e| e.to_string())? else { return Ok(()) };
    // The key comes from another manager in a moment.
    let Some(ca) = cas.iter().rfind(|ca| trust.has_ca_key(ca)) else { return Ok(()) };

    let credential = trust.credential_under(ca).map_err(|e| e.to_string())?;
    let signed = core.sign(credential, changes).await.map_err(|e| e.to_string())?;
    core.store_specs(signed).await.map(drop).map_err(|e| e.to_string())
}
