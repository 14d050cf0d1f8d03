//! Replaces and revokes join tokens.
//!
//! A rotation has two steps. First a spec entry with the digest of the new secret: every manager refuses the old token
//! from then on. Then this manager stores the secret; managers exchange secrets among themselves
//! (`join::sync_managers`). A manager that stopped between the steps finishes the rotation at its next start.

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::ca::random;
use gossipd_core::node::SpecChange;
use gossipd_core::record::Role;
use gossipd_core::record::spec::{SpecField, SpecKey, SpecValue, Subject, TokenLimits};
use gossipd_core::wire::join_rpc::TokenRecord;

use super::join_token::secret_digest;
use super::{Trust, TrustError};
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::time::rfc3339;

/// Limits of a new join token.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TokenTerms {
    /// Revoke the token and create none.
    pub revoke: bool,
    /// End of validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// Number of joins allowed.
    pub max_uses: Option<u32>,
}

/// Replaces or revokes the join token of `role`.
///
/// # Errors
/// A problem. The old token is still valid, unless the text says otherwise.
pub(crate) async fn rotate_token(
    trust: &Trust,
    core: &CoreHandle,
    role: Role,
    TokenTerms { revoke, expires_at_ms, max_uses }: TokenTerms,
) -> Result<(), Problem> {
    trust.tokens()?;
    let secret = if revoke { None } else { Some(random().map_err(TrustError::from)?) };
    let limits = TokenLimits { secret_digest: secret.as_ref().map(secret_digest), expires_at_ms, max_uses };
    let value = SpecValue::Token(role, limits);
    let change = SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None };
    let signed = core.change_specs(vec![change]).await?;
    let decided = signed.iter().find_map(|signed| Some(signed.entry().ok()?.timestamp));
    let record =
        decided.map(|decided| TokenRecord { role, decided, secret, expires_at_ms, max_uses, uses: Vec::new() });
    trust.merge_tokens(record.into_iter().collect()).await.map_err(|error| {
        ProblemKind::Internal.problem(format!(
            "the old token is revoked, but this manager could not store the new one: {error}; rotate it again"
        ))
    })?;
    tracing::info!(%role, revoked = revoke, expires_at = expires_at_ms.map(rfc3339), max_uses, "join token replaced");
    Ok(())
}

/// Repeats rotations of this manager that were interrupted before the secret was stored.
///
/// # Errors
/// A problem; the next start tries again.
pub(crate) async fn finish_interrupted_rotations(trust: &Trust, core: &CoreHandle) -> Result<(), Problem> {
    let Ok(tokens) = trust.tokens() else { return Ok(()) };
    for role in Role::ALL {
        let key = SpecKey { subject: Subject::Cluster, field: SpecField::Token(*role) };
        let Some(spec) = core.query(move |node| node.spec(&key)).await? else { continue };
        let SpecValue::Token(_, TokenLimits { secret_digest, expires_at_ms, max_uses }) = spec.value else {
            continue;
        };
        let is_stored = tokens.get(*role).is_some_and(|record| record.decided >= spec.timestamp);
        if spec.timestamp.signer == trust.me && !is_stored {
            let terms = TokenTerms { revoke: secret_digest.is_none(), expires_at_ms, max_uses };
            rotate_token(trust, core, *role, terms).await?;
        }
    }
    Ok(())
}
