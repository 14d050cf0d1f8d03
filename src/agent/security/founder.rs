//! The founder's token: `GDTKN-2-<data in hexadecimal>`. Its holder can become a manager without another node.
//!
//! The data is the cluster's id and the secrets of a manager, as in messages between nodes, and then a checksum. The join tokens in it keep
//! their timestamps and their expiry. So each later rotation wins over them.

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use gossipd_client::api::NodeOptions;
use gossipd_core::ca::{Authority, CERT_EXPIRY_MAX, CERT_EXPIRY_MIN, IssuedCertificate, NodeKey, random};
use gossipd_core::record::spec::Hlc;
use gossipd_core::record::{ClusterId, NodeId, Role};
use gossipd_core::wire::certificate::{Anchor, ca_digest};
use gossipd_core::wire::codec::{self, RECORD_LIMIT};
use gossipd_core::wire::join_rpc::{Admission, CaSecret, ManagerSecrets, TokenRecord};
use zeroize::Zeroizing;

use super::join_token::{Token, Tokens, shown_secret};
use super::{NewMembership, Trust, TrustError, admitted};
use crate::agent::mutex::lock;

/// The beginning of each founder's token.
pub(crate) const PREFIX: &str = "GDTKN-2-";
const CHECKSUM_BYTES: usize = 4;

/// A text is no founder's token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the founder's token is cut off or mistyped: copy it again from the folder of 'gossipctl prepare', or from 'gossipctl join-token -q founder'"
)]
pub(crate) struct Damaged;

/// All that a manager needs of its cluster.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct FounderToken {
    pub cluster: ClusterId,
    ca: CaSecret,
    tokens: Vec<TokenRecord>,
    cert_expiry_s: u64,
}

impl FounderToken {
    /// The token of a new cluster.
    ///
    /// # Errors
    /// [`TrustError::Ca`] without randomness.
    pub(crate) fn generate(cert_expiry: Duration, now: SystemTime) -> Result<Self, TrustError> {
        let cluster = ClusterId::from_bytes(random()?);
        let (certificate, key, _) = Authority::create(cluster, NodeKey::generate()?, now)?;
        let secrets = [(Role::Worker, random()?), (Role::Manager, random()?)];
        let tokens = Tokens::first(NodeId::from_bytes([0; 16]), secrets).records().to_vec();
        Ok(Self { cluster, ca: CaSecret { certificate, key }, tokens, cert_expiry_s: cert_expiry.as_secs() })
    }

    pub(crate) fn text(&self) -> String {
        let Self { cluster, ca, tokens, cert_expiry_s } = self;
        let data = Zeroizing::new(codec::encode(&(cluster, ca, tokens, cert_expiry_s)));
        format!("{PREFIX}{}{}", hex::encode(&*data), hex::encode(checksum(&data)))
    }

    /// The certificate of the CA, DER.
    pub(crate) fn ca(&self) -> &[u8] {
        &self.ca.certificate
    }

    /// The ordinary join token of a role; `None`: it is revoked, or its uses are limited.
    pub(crate) fn join_token(&self, role: Role) -> Option<Token> {
        let stored = self.tokens.iter().find(|record| record.role == role)?.secret?;
        Some(Token { ca_digest: ca_digest(self.ca()), secret: shown_secret(&self.ca.key, &stored) })
    }

    /// The membership of a manager that admits itself.
    ///
    /// # Errors
    /// [`TrustError::Ca`] without randomness.
    pub(crate) fn membership(&self, me: NodeId, now: SystemTime) -> Result<NewMembership, TrustError> {
        let Self { cluster, ca, tokens, cert_expiry_s } = self.clone();
        let (key, role, validity) = (NodeKey::generate()?, Role::Manager, Duration::from_secs(cert_expiry_s));
        let IssuedCertificate { certificate, expires_at_ms } =
            Authority::load(cluster, &ca.key, now)?.issue(me, role, key.public(), validity, now, Hlc::default())?;
        let (trusted, contacts) = (vec![self.ca().to_vec()], Vec::new());
        let manager = Some(ManagerSecrets { cas: vec![ca], tokens, cert_expiry_s });
        let admission = Admission { cluster, role, certificate, expires_at_ms, trusted, contacts, manager };
        Ok(admitted(&admission, self.ca().to_vec(), &key, NodeOptions::default(), now))
    }
}

fn checksum(data: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = ca_digest(data);
    [a, b, c, d]
}

impl FromStr for FounderToken {
    type Err = Damaged;

    fn from_str(text: &str) -> Result<Self, Damaged> {
        let digits = text.trim().strip_prefix(PREFIX).ok_or(Damaged)?;
        let bytes = Zeroizing::new(hex::decode(digits).map_err(|_| Damaged)?);
        let (data, _) = bytes.split_last_chunk().filter(|(data, sum)| **sum == checksum(data)).ok_or(Damaged)?;
        let (cluster, ca, tokens, cert_expiry_s): (_, CaSecret, _, _) =
            codec::decode::<_, RECORD_LIMIT>("token", data).map_err(|_| Damaged)?;
        let public = NodeKey::from_der(&ca.key).map_err(|_| Damaged)?.public();
        let fits = Anchor::new(&ca.certificate).is_ok_and(|ca| ca.has_key(&public) && ca.belongs_to(cluster))
            && (CERT_EXPIRY_MIN..=CERT_EXPIRY_MAX).contains(&Duration::from_secs(cert_expiry_s));
        fits.then_some(Self { cluster, ca, tokens, cert_expiry_s }).ok_or(Damaged)
    }
}

impl Trust {
    /// The founder's token of this cluster. It leaves out join tokens with a limited number of uses: a founder cannot count them.
    ///
    /// # Errors
    /// This node is no manager, or lacks the key of the CA.
    pub(crate) fn founder_token(&self) -> Result<FounderToken, TrustError> {
        let inner = lock(&self.inner);
        let (key, tokens) = inner.tokens()?;
        Ok(FounderToken {
            cluster: inner.stored.cluster_id,
            ca: CaSecret { certificate: inner.stored.ca_certificate.clone(), key: key.to_vec().into() },
            tokens: tokens.records().iter().filter(|record| record.max_uses.is_none()).cloned().collect(),
            cert_expiry_s: inner.stored.manager.as_ref().ok_or(TrustError::NotManager)?.cert_expiry_s,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token() -> FounderToken {
        let (cluster, key) = (ClusterId::from_bytes([1; 16]), NodeKey::from_seed(&[2; 32]).unwrap());
        let (certificate, key, _) = Authority::create(cluster, key, SystemTime::UNIX_EPOCH).unwrap();
        let tokens = Tokens::first(NodeId::from_bytes([0; 16]), [(Role::Worker, [3; 16]), (Role::Manager, [4; 16])]);
        FounderToken {
            cluster,
            ca: CaSecret { certificate, key },
            tokens: tokens.records().to_vec(),
            cert_expiry_s: 3_600,
        }
    }

    /// Launch templates keep a token for years.
    #[test]
    fn encoding_of_the_token_stays() {
        assert_eq!(hex::encode(checksum(token().text().as_bytes())), "3ef4424f");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn token_is_read_whole_and_refused_when_cut_or_changed(at in any::<prop::sample::Index>(), digit in "[0-9a-z]") {
            let (token, text) = (token(), token().text());
            let (at, mut changed) = (at.index(text.len()), text.clone());
            changed.replace_range(at..=at, &digit);
            let saved = format!(" {text}\r\n");
            prop_assert!(saved.parse() == Ok(token));
            prop_assert!(text[..at].parse::<FounderToken>().is_err());
            prop_assert_eq!(changed.parse::<FounderToken>().is_ok(), changed == text);
        }
    }
}
