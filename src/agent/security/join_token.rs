//! Join tokens: `GDTKN-1-<digest of the CA's certificate>-<secret>`.
//!
//! - The digest (SHA-256, 50 base-36 digits) lets a joiner authenticate the manager before it sends the secret (128
//!   bits, 25 digits).
//! - Managers keep one token for each role. The latest rotation wins.
//! - Uses are counted for each manager and merged by maximum (a grow-only counter). So a limit on uses is exact while
//!   the managers can reach each other.
//! - The secret in a token is derived from the stored secret and the CA's private key ([`shown_secret`]). So all tokens
//!   change with the CA. A former manager knows the stored secrets, but not the new key, and cannot compute new tokens.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use gossipd_core::record::spec::{Hlc, Timestamp};
use gossipd_core::record::{NodeId, Role, base36_decode, base36_encode};
use gossipd_core::wire::join_rpc::TokenRecord;
use ring::{digest, hmac};
use subtle::ConstantTimeEq as _;

use crate::agent::time::rfc3339;

const DIGEST_DIGITS: usize = 50;
const SECRET_DIGITS: usize = 25;
/// Longest validity of a token that expires: 20 years.
pub(crate) const TOKEN_EXPIRY_MAX: Duration = Duration::from_secs(20 * 366 * 86_400);

/// A text is not a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    /// It does not start with `GDTKN-`.
    #[error("join token is malformed: it does not start with GDTKN-1-")]
    Prefix,
    /// It is a token of Docker Swarm.
    #[error(
        "this is a join token of Docker Swarm (SWMTKN-…); get one of gossipd's with 'gossipctl join-token worker' on a manager"
    )]
    Swarm,
    /// It has another version.
    #[error("join token is of a later version than this gossipd knows; upgrade gossipd")]
    Version,
    /// Parts are missing, too short or too long.
    #[error(
        "join token is malformed: expected GDTKN-1-<50 characters>-<25 characters> of 0-9 and a-z; was it cut off when copied?"
    )]
    Parts,
    /// The lengths are right, but there are wrong characters or too large numbers.
    #[error(
        "join token is malformed: it has the right length, but is mistyped somewhere (only 0-9 and a-z may follow GDTKN-1-); copy it again"
    )]
    Mistyped,
}

/// A join token as operators copy it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Token {
    /// SHA-256 of the CA's certificate.
    pub ca_digest: [u8; 32],
    /// Proves that the holder may join.
    pub secret: [u8; 16],
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = base36_encode(&self.ca_digest, DIGEST_DIGITS);
        write!(f, "GDTKN-1-{digest}-{}", base36_encode(&self.secret, SECRET_DIGITS))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(GDTKN-1-…)")
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        if text.starts_with("SWMTKN-") {
            return Err(TokenError::Swarm);
        }
        let rest = text.strip_prefix("GDTKN-").ok_or(TokenError::Prefix)?;
        let (version, rest) = rest.split_once('-').ok_or(TokenError::Parts)?;
        if version != "1" {
            return Err(if version.bytes().all(|b| b.is_ascii_digit()) {
                TokenError::Version
            } else {
                TokenError::Prefix
            });
        }
        let (digest, secret) = rest.split_once('-').ok_or(TokenError::Parts)?;
        if digest.len() != DIGEST_DIGITS || secret.len() != SECRET_DIGITS {
            return Err(TokenError::Parts);
        }
        let ca_digest = base36_decode(digest).ok_or(TokenError::Mistyped)?;
        let secret = base36_decode(secret).ok_or(TokenError::Mistyped)?;
        Ok(Self { ca_digest, secret })
    }
}

/// How the text of [`Refusal::Unknown`] begins. It is part of the wire format: a manager refuses with a text only, and joiners of
/// 0.11.0 match it, too.
const UNKNOWN: &str = "join token is not valid";

impl Refusal {
    /// Whether a manager has answered with [`Self::Unknown`].
    pub(crate) fn is_unknown(reason: &str) -> bool {
        reason.starts_with(UNKNOWN)
    }
}

/// Why a secret is refused. The text is for the joiner.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No valid token of this cluster has this secret.
    #[error(
        "{UNKNOWN}: this cluster never issued it, or it was rotated or revoked; get one with 'gossipctl join-token worker' on a manager"
    )]
    Unknown,
    /// The token has expired.
    #[error(
        "the {role} join token expired at {at}; a manager makes a new one with 'gossipctl join-token {role} --rotate'"
    )]
    Expired {
        /// Its role.
        role: Role,
        /// When it expired (RFC 3339).
        at: String,
    },
    /// The allowed joins are used up.
    #[error(
        "the {role} join token was good for {} used up; a manager makes a new one with 'gossipctl join-token {role} --rotate'",
        if *max == 1 { "1 join, which is".to_owned() } else { format!("{max} joins, which are") }
    )]
    UsedUp {
        /// Its role.
        role: Role,
        /// Number of joins that were allowed.
        max: u32,
    },
}

/// SHA-256 of a stored secret. Spec entries contain it in place of the secret.
pub(crate) fn secret_digest(secret: &[u8; 16]) -> [u8; 32] {
    let mut out = [0; 32];
    let digest = digest::digest(&digest::SHA256, secret);
    out.iter_mut().zip(digest.as_ref()).for_each(|(slot, byte)| *slot = *byte);
    out
}

/// Derives the secret in a token from the stored secret and the private key (PKCS#8 DER) of the CA in the token.
pub(crate) fn shown_secret(ca_key: &[u8], stored: &[u8; 16]) -> [u8; 16] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, ca_key);
    let tag = hmac::sign(&key, &[b"gossipd join token 1\0".as_slice(), stored].concat());
    let mut shown = [0; 16];
    shown.iter_mut().zip(tag.as_ref()).for_each(|(slot, byte)| *slot = *byte);
    shown
}

fn uses(record: &TokenRecord) -> u32 {
    record.uses.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
}

/// Number of joins left; `None`: no limit.
pub(crate) fn uses_left(record: &TokenRecord) -> Option<u32> {
    record.max_uses.map(|max| max.saturating_sub(uses(record)))
}

/// The join tokens that managers share, at most one for each role.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Tokens(Vec<TokenRecord>);

impl Tokens {
    /// Tokens from stored or received records.
    pub(crate) fn new(records: Vec<TokenRecord>) -> Self {
        let mut tokens = Self(Vec::new());
        tokens.merge(records);
        tokens
    }

    /// The records, to store or send.
    pub(crate) fn records(&self) -> &[TokenRecord] {
        &self.0
    }

    /// The token of `role`.
    pub(crate) fn get(&self, role: Role) -> Option<&TokenRecord> {
        self.0.iter().find(|record| record.role == role)
    }

    /// The first tokens of a cluster. No spec entry exists for them.
    pub(crate) fn first(founder: NodeId, secrets: [(Role, [u8; 16]); 2]) -> Self {
        let record = |(role, secret)| TokenRecord {
            role,
            decided: Timestamp { at: Hlc::default(), signer: founder },
            secret: Some(secret),
            expires_at_ms: None,
            max_uses: None,
            uses: Vec::new(),
        };
        Self::new(secrets.map(record).to_vec())
    }

    /// Merges another manager's tokens: for each role the latest rotation wins. Returns whether anything changed.
    pub(crate) fn merge(&mut self, theirs: Vec<TokenRecord>) -> bool {
        let before = self.0.clone();
        for record in theirs {
            let Some(mine) = self.0.iter_mut().find(|mine| mine.role == record.role) else {
                self.0.push(record);
                continue;
            };
            match record.decided.cmp(&mine.decided) {
                std::cmp::Ordering::Less => {}
                std::cmp::Ordering::Greater => *mine = record,
                std::cmp::Ordering::Equal => {
                    record.uses.iter().for_each(|(manager, count)| count_up_to(&mut mine.uses, *manager, *count));
                }
            }
        }
        self.0.sort_by_key(|record| record.role);
        self.0 != before
    }

    /// Returns the role of the token with this secret, and counts a use for `manager`. `ca_key` is the key of the CA in
    /// use.
    ///
    /// # Errors
    /// [`Refusal`]; no use was counted.
    pub(crate) fn admit(
        &mut self,
        ca_key: &[u8],
        secret: &[u8; 16],
        manager: NodeId,
        now_ms: u64,
    ) -> Result<Role, Refusal> {
        // Compares with all secrets, each in constant time, so the duration reveals nothing about them.
        let mut found = None;
        for record in &mut self.0 {
            let shown = record.secret.map(|stored| shown_secret(ca_key, &stored));
            if shown.is_some_and(|shown| shown.ct_eq(secret).into()) {
                found = Some(record);
            }
        }
        let record = found.ok_or(Refusal::Unknown)?;
        let role = record.role;
        if let Some(at_ms) = record.expires_at_ms.filter(|at_ms| *at_ms <= now_ms) {
            return Err(Refusal::Expired { role, at: rfc3339(at_ms) });
        }
        if let Some(max) = record.max_uses.filter(|max| uses(record) >= *max) {
            return Err(Refusal::UsedUp { role, max });
        }
        let used = record.uses.iter().find(|(id, _)| *id == manager).map_or(0, |(_, count)| *count);
        count_up_to(&mut record.uses, manager, used.saturating_add(1));
        Ok(role)
    }
}

fn count_up_to(uses: &mut Vec<(NodeId, u32)>, manager: NodeId, count: u32) {
    match uses.iter_mut().find(|(id, _)| *id == manager) {
        Some((_, known)) => *known = (*known).max(count),
        None => uses.push((manager, count)),
    }
    uses.sort_unstable();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CA_KEY: &[u8] = b"key";

    impl Tokens {
        /// Joins with the token that has this stored secret.
        fn join(&mut self, stored: &[u8; 16], manager: NodeId, now_ms: u64) -> Result<Role, Refusal> {
            self.admit(CA_KEY, &shown_secret(CA_KEY, stored), manager, now_ms)
        }
    }

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn worker(at_ms: u64, signer: u8, secret: Option<[u8; 16]>) -> TokenRecord {
        let decided = Timestamp { at: Hlc::from_ms(at_ms), signer: id(signer) };
        TokenRecord { role: Role::Worker, decided, secret, expires_at_ms: None, max_uses: None, uses: Vec::new() }
    }

    fn tokens(max_uses: Option<u32>, expires_at_ms: Option<u64>) -> Tokens {
        let mut tokens = Tokens::first(id(1), [(Role::Worker, [5; 16]), (Role::Manager, [2; 16])]);
        assert!(tokens.merge(vec![TokenRecord { expires_at_ms, max_uses, ..worker(1, 1, Some([1; 16])) }]));
        tokens
    }

    #[test]
    fn golden_token() {
        let token = Token { ca_digest: [0xAB; 32], secret: [0xCD; 16] };
        let text = token.to_string();
        assert_eq!(text, "GDTKN-1-4a178chkvc233fyzjkcs7jhxk5deomg01essrj0c2skw2kqf8r-c6mkwxde5aqt3f5o3gktcohcd");
        assert_eq!(text.parse(), Ok(token));
        assert_eq!(format!(" {text}\n").parse(), Ok(token));
        assert!(!format!("{token:?}").contains("4a178"));
    }

    #[test]
    fn malformed_tokens_are_refused_with_the_reason() {
        let good = Token { ca_digest: [1; 32], secret: [2; 16] }.to_string();
        let cases = [
            ("", TokenError::Prefix),
            ("hello", TokenError::Prefix),
            (
                "SWMTKN-1-49x7ir3ihge066dretzivcu2gmdbwtys7v6h1yvybx784e5g5v-734ruykh451rsguxdjfhonuxn",
                TokenError::Swarm,
            ),
            ("GDTKN-2-a-b", TokenError::Version),
            ("GDTKN-x-a-b", TokenError::Prefix),
            ("GDTKN-1-abc", TokenError::Parts),
            (&good[..good.len() - 1], TokenError::Parts),
            (&format!("{good}0"), TokenError::Parts),
            (&good.to_uppercase(), TokenError::Mistyped),
            (&good.replace("0", "!"), TokenError::Mistyped),
            // More than 128 and 256 bits.
            (&format!("{}{}", &good[..good.len() - SECRET_DIGITS], "z".repeat(SECRET_DIGITS)), TokenError::Mistyped),
            (&format!("GDTKN-1-{}-{}", "z".repeat(DIGEST_DIGITS), "0".repeat(SECRET_DIGITS)), TokenError::Mistyped),
        ];
        for (text, error) in cases {
            assert_eq!(text.parse::<Token>(), Err(error), "{text:?}");
        }
    }

    #[test]
    fn rotated_revoked_expired_and_used_up_tokens_are_refused() {
        let mut two = tokens(Some(2), Some(1_000));
        assert_eq!(two.join(&[9; 16], id(1), 0), Err(Refusal::Unknown));
        assert_eq!(two.join(&[2; 16], id(1), 0), Ok(Role::Manager));
        assert_eq!(two.join(&[1; 16], id(1), 0), Ok(Role::Worker));
        assert_eq!(two.join(&[1; 16], id(2), 999), Ok(Role::Worker));
        assert_eq!(two.join(&[1; 16], id(1), 999), Err(Refusal::UsedUp { role: Role::Worker, max: 2 }));
        let said = |max| Refusal::UsedUp { role: Role::Worker, max }.to_string();
        assert!(said(1).starts_with("the worker join token was good for 1 join, which is used up; "), "{}", said(1));
        assert!(said(2).starts_with("the worker join token was good for 2 joins, which are used up; "), "{}", said(2));
        assert!(matches!(two.join(&[1; 16], id(1), 1_000), Err(Refusal::Expired { .. })));
        two.merge(vec![worker(2, 1, Some([3; 16]))]);
        assert_eq!(two.join(&[1; 16], id(1), 0), Err(Refusal::Unknown), "rotated");
        assert_eq!(two.join(&[3; 16], id(1), 0), Ok(Role::Worker));
        two.merge(vec![worker(3, 1, None)]);
        assert_eq!(two.join(&[3; 16], id(1), 0), Err(Refusal::Unknown), "revoked");
    }

    #[test]
    fn token_of_another_ca_with_the_same_stored_secret_is_refused() {
        let mut tokens = tokens(None, None);
        let stored = [1; 16];
        // A former manager knows these, but not the new CA's key.
        for guess in [stored, shown_secret(b"old key", &stored)] {
            assert_eq!(tokens.admit(CA_KEY, &guess, id(1), 0), Err(Refusal::Unknown));
        }
        assert_eq!(tokens.admit(CA_KEY, &shown_secret(CA_KEY, &stored), id(1), 0), Ok(Role::Worker));
    }

    #[test]
    fn merge_is_independent_of_the_order() {
        let base = tokens(Some(5), None);
        let (mut a, mut b) = (base.clone(), base.clone());
        a.join(&[1; 16], id(1), 0).unwrap();
        b.join(&[1; 16], id(2), 0).unwrap();
        b.join(&[1; 16], id(2), 0).unwrap();
        let (mut ab, mut ba) = (a.clone(), b.clone());
        assert!(ab.merge(b.records().to_vec()));
        assert!(ba.merge(a.records().to_vec()));
        assert!(!ab.merge(a.records().to_vec()), "nothing new");
        assert!(ab == ba);
        assert_eq!(ab.get(Role::Worker).and_then(uses_left), Some(2));
        // Concurrent rotations: the later one wins, and at the same time that of the higher node id.
        a.merge(vec![worker(9, 1, Some([7; 16])), worker(8, 3, Some([9; 16]))]);
        b.merge(vec![worker(9, 2, Some([8; 16]))]);
        let (mut ab, mut ba) = (a.clone(), b.clone());
        ab.merge(b.records().to_vec());
        ba.merge(a.records().to_vec());
        assert!(ab == ba);
        assert_eq!(ab.join(&[7; 16], id(1), 0), Err(Refusal::Unknown));
        assert_eq!(ab.join(&[9; 16], id(1), 0), Err(Refusal::Unknown));
        assert_eq!(ab.join(&[8; 16], id(1), 0), Ok(Role::Worker));
    }

    proptest! {
        #[test]
        fn token_text_round_trips(ca_digest: [u8; 32], secret: [u8; 16]) {
            let token = Token { ca_digest, secret };
            prop_assert_eq!(token.to_string().parse(), Ok(token));
        }

        #[test]
        fn parsing_never_panics(text in ".{0,100}") {
            let _ = text.parse::<Token>();
        }
    }
}
