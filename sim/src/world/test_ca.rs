//! The certificate authority of a simulated cluster. Its certificates are real. Keys are derived from the ids of their
//! holders, so that the same seed gives the same bytes.

use std::time::{Duration, UNIX_EPOCH};

use gossipd::ca::{Authority, CERT_EXPIRY_MAX, NodeKey};
use gossipd::record::spec::Hlc;
use gossipd::record::{ClusterId, NodeId, Role};
use gossipd::wire::certificate::{Anchor, Credential};

use super::host::EPOCH_UNIX_MS;

/// A certificate authority.
pub struct TestCa {
    authority: Authority,
    certificate: Vec<u8>,
    anchor: Anchor,
}

impl TestCa {
    /// The authority of a cluster.
    pub fn new(cluster: ClusterId) -> Self {
        Self::numbered(cluster, 0)
    }

    /// The authority after so many rotations.
    #[expect(clippy::expect_used, reason = "keys and certificates made here are well-formed")]
    pub(super) fn numbered(cluster: ClusterId, number: u8) -> Self {
        let key = NodeKey::from_seed(&seed(cluster.as_bytes(), number)).expect("32 bytes are a key");
        let (certificate, _, authority) = Authority::create(cluster, key, UNIX_EPOCH).expect("a CA of this key");
        Self { authority, anchor: Anchor::new(&certificate).expect("a certificate just made"), certificate }
    }

    /// Its own certificate, DER.
    pub(super) fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// The trust anchor for its certificates.
    pub fn anchor(&self) -> Anchor {
        self.anchor.clone()
    }

    /// Certificate and key of a node. `role_set_at`: when its role was set.
    pub fn credential(&self, id: NodeId, role: Role, role_set_at: Hlc) -> Credential {
        self.credential_with_key_of(id, role, role_set_at, id)
    }

    /// The certificate of `id` with the key of another node, whose signatures it does not cover.
    pub fn credential_with_key_of(&self, id: NodeId, role: Role, role_set_at: Hlc, key_of: NodeId) -> Credential {
        self.issue(id, role, role_set_at, key_of, 0)
    }

    /// The same with the key after so many renewals.
    #[expect(clippy::expect_used, reason = "keys and certificates made here are well-formed")]
    pub(super) fn issue(&self, id: NodeId, role: Role, role_set_at: Hlc, key_of: NodeId, renewals: u8) -> Credential {
        let key = NodeKey::from_seed(&seed(id.as_bytes(), renewals)).expect("32 bytes are a key");
        let signing_key = NodeKey::from_seed(&seed(key_of.as_bytes(), renewals)).expect("32 bytes are a key");
        let public = key.public();
        let now = UNIX_EPOCH + Duration::from_millis(EPOCH_UNIX_MS);
        let issued = self
            .authority
            .issue(id, role, public, CERT_EXPIRY_MAX, now, role_set_at)
            .expect("a certificate of this key");
        Credential::new(&issued.certificate, signing_key.der()).expect("a certificate just made")
    }
}

fn seed(half: &[u8; 16], number: u8) -> [u8; 32] {
    let mut whole = [0; 32];
    whole.iter_mut().zip(half.iter().chain(half)).for_each(|(slot, byte)| *slot = *byte ^ number);
    whole
}
