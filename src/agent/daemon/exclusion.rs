//! An operator has taken this machine out of its cluster. Its configured token must not bring it back at the next start.
//!
//! An exclusion is stored with the node id. So a join by hand ends it, which gives the machine a new id.

use gossipd_core::wire::certificate::ca_tag;
use ring::digest::{SHA256, digest};

use super::Daemon;
use super::token_source::read_token;
use crate::agent::security::join_token::Token;
use crate::agent::storage::files::StateError;
use crate::agent::storage::state_dir::Mark;

/// Why this machine does not use its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::agent) enum Exclusion {
    /// `node rm`, with a join token.
    Removed,
    /// `node rm`, with a founder's token.
    RemovedFounder,
    /// `gossipctl leave`.
    Left,
}

impl Exclusion {
    /// What has happened.
    pub(in crate::agent) const fn text(self) -> &'static str {
        match self {
            Self::Removed | Self::RemovedFounder => {
                "this machine was removed from its cluster, so it does not join again with the token that it had"
            }
            Self::Left => "this machine has left its cluster, so it does not join by itself",
        }
    }
}

impl Daemon {
    /// Stores the removal of this node from the cluster with this CA.
    pub(super) async fn store_removal(&self, ca: &[u8]) -> Result<(), StateError> {
        let token = match &self.settings.join_token {
            Some(source) => read_token(source).await.ok().map(|(token, _)| fingerprint(&token)),
            None => None,
        };
        let ca = ca_tag(ca);
        self.state.write(move |dir| dir.set_removed(ca, token)).await
    }

    /// Why this machine must not join with `token` by itself.
    pub(super) fn exclusion(&self, token: &Token, is_founder: bool) -> Option<Exclusion> {
        let state = self.state.read();
        if state.stays_out() {
            return Some(Exclusion::Left);
        }
        let Some(Mark::Removed(ca)) = state.mark() else { return None };
        let has_same_ca = token.ca_digest.starts_with(&ca.to_be_bytes());
        if is_founder {
            // The removal of a manager changes the CA. Until that is complete, its token would get it the key of the new CA.
            return has_same_ca.then_some(Exclusion::RemovedFounder);
        }
        // Without a fingerprint, each token of that CA may be the former token: a file in /run comes back at each boot.
        let is_former = state.removed_token().map_or(has_same_ca, |former| former == fingerprint(token));
        is_former.then_some(Exclusion::Removed)
    }
}

/// Identifies a token without its secret.
fn fingerprint(token: &Token) -> String {
    hex::encode(digest(&SHA256, token.to_string().as_bytes()))
}
