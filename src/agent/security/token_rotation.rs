//! Replaces and revokes join tokens.
//!
//! A rotation has two steps. First a spec entry with the digest of the new secret: every manager refuses the old token
//! from then on. Then this manager stores the secret; managers exchange secrets among themselves
//! (`join::sync_managers`). A manager that stopped between the steps finishes the rotation at its next start.

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::ca::random;
use gossipd_core::node::SpecChange;
use gossipd_core::record::spec::{SpecField, SpecKey, SpecValue, Subject, TokenLimits};
use gossipd_core::record::{NodeId, Role};
use gossipd_core::wire::join_rpc::TokenRecord;
use gossipd_core::wire::signed_spec::SignedSpec;

use super::join::token_spec;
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

/// A token that does not count yet: its spec entry has to be written, and then its secret has to be stored.
pub(crate) struct NewToken {
    role: Role,
    terms: TokenTerms,
    secret: Option<[u8; 16]>,
    /// The joins that count against `terms` already, by manager.
    uses: Vec<(NodeId, u32)>,
}

impl NewToken {
    fn new(role: Role, terms: TokenTerms) -> Result<Self, TrustError> {
        let secret = if terms.revoke { None } else { Some(random()?) };
        Ok(Self { role, terms, secret, uses: Vec::new() })
    }

    /// Successors of the tokens that are not revoked, with the same expiry and the same joins left.
    ///
    /// # Errors
    /// A problem; this node is no manager.
    pub(crate) async fn successors(trust: &Trust, core: &CoreHandle) -> Result<Vec<Self>, Problem> {
        let tokens = trust.tokens()?;
        let mut successors = Vec::new();
        for &role in Role::ALL {
            let record = tokens.get(role);
            let stored = record.map(|record| TokenLimits {
                secret_digest: record.secret.as_ref().map(secret_digest),
                expires_at_ms: record.expires_at_ms,
                max_uses: record.max_uses,
            });
            // The spec entry may be newer than the stored token.
            let decided = core.query(move |node| token_spec(node, role)).await?;
            let Some(TokenLimits { secret_digest: Some(digest), expires_at_ms, max_uses }) = decided.or(stored) else {
                continue;
            };
            let present = record.filter(|record| record.secret.as_ref().map(secret_digest) == Some(digest));
            let uses = present.map(|record| record.uses.clone()).unwrap_or_default();
            successors.push(Self { uses, ..Self::new(role, TokenTerms { revoke: false, expires_at_ms, max_uses })? });
        }
        Ok(successors)
    }

    /// The spec change with which all managers refuse the former token.
    pub(crate) fn change(&self) -> SpecChange {
        let TokenTerms { expires_at_ms, max_uses, .. } = self.terms;
        let limits = TokenLimits { secret_digest: self.secret.as_ref().map(secret_digest), expires_at_ms, max_uses };
        let value = SpecValue::Token(self.role, limits);
        SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None }
    }

    /// Stores the secret. `signed` contains the entry of [`Self::change`].
    ///
    /// # Errors
    /// A problem. The former token is revoked all the same.
    pub(crate) async fn store(self, trust: &Trust, signed: &[SignedSpec]) -> Result<(), Problem> {
        let Self { role, terms: TokenTerms { revoke, expires_at_ms, max_uses }, secret, uses } = self;
        let mut entries = signed.iter().filter_map(|signed| signed.entry().ok());
        let entry = entries.find(|entry| matches!(entry.value, SpecValue::Token(of, _) if of == role));
        let record =
            entry.map(|entry| TokenRecord { role, decided: entry.timestamp, secret, expires_at_ms, max_uses, uses });
        trust.merge_tokens(record.into_iter().collect()).await.map_err(|error| {
            ProblemKind::Internal.problem(format!(
                "the old token is revoked, but this manager could not store the new one: {error}; rotate it again"
            ))
        })?;
        tracing::info!(%role, revoked = revoke, expires_at = expires_at_ms.map(rfc3339), max_uses, "join token replaced");
        Ok(())
    }
}

/// Replaces or revokes the join token of `role`.
///
/// # Errors
/// A problem. The old token is still valid, unless the text says otherwise.
pub(crate) async fn rotate_token(
    trust: &Trust,
    core: &CoreHandle,
    role: Role,
    terms: TokenTerms,
) -> Result<(), Problem> {
    trust.tokens()?;
    let token = NewToken::new(role, terms)?;
    let signed = core.change_specs(vec![token.change()]).await?;
    token.store(trust, &signed).await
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
