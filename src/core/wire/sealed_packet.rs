//! Authenticated encryption (AES-256-GCM) of all UDP datagrams, with a key for each pair of nodes.
//!
//! ```text
//!  0        1            4             20          28           32                    n-16
//!  +--------+------------+-------------+-----------+------------+---------------------+-----+
//!  |version | cluster tag| sender      | pair tag  | counter    | ciphertext          | tag |
//!  | u8     | 3 bytes    | 16 bytes    | 8 bytes   | u32        |                     | 16  |
//!  +--------+------------+-------------+-----------+------------+---------------------+-----+
//! ```
//! Integers are big-endian. Encryption adds 48 bytes to a payload.
//!
//! # Keys and nonces
//! Each node has an X25519 session key. It is new at each start, and replaced while the node runs. The public key is part
//! of the signed node metadata ([`SignedMeta`]), so both nodes know it before the first datagram, and there is no
//! handshake (the pattern KK of Noise without its messages). No key is shared by more than two nodes:
//!
//! ```text
//! secret        = X25519(own private key, public key of the peer)
//! key, pair tag = HKDF-SHA-256(ikm = secret, salt = "gossipd pair 1", info = cluster id | ids and public keys of both)
//! nonce         = direction u8 | 0 ... | counter u32
//! ```
//! Each node counts the datagrams that it sends under one session key, to all peers together. The direction distinguishes
//! the two counters of a pair. So no nonce is used twice, even if a pair's key is derived again. The key is bound to both
//! nodes and the cluster: a datagram for node A, captured and sent to node B, is refused there. The header is associated
//! data.
//!
//! # What a stranger can do
//! A datagram whose sender is not a member is dropped before any cryptography. So is one in the name of a member whose
//! pair tag does not fit. The receiver derives the keys of a pair once for each session.
//!
//! # Replay protection
//! The receiver keeps a window of 128 counters for each pair. After a restart of either node, both have another key, so
//! nothing that was recorded before opens again.
//!
//! # Change of the session key
//! 1. [`Channel::begin_key_change`]: the node announces its new public key, and accepts both keys. It still sends with the
//!    old one, because some peers do not know the new one yet. A peer that has started since then knows only the new key, and gets
//!    datagrams with that key at once. So does a peer that has used the new key.
//! 2. [`Channel::use_new_key`]: it sends with the new key.
//! 3. [`Channel::end_key_change`]: it deletes the old key.
//!
//! A peer sends with the new key as soon as it knows it, and accepts the old one until a datagram with the new one comes.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf;
use x25519_dalek::{PublicKey, SharedSecret, StaticSecret};
use zeroize::Zeroizing;

pub use super::signed_meta::SESSION_KEY_BYTES;
use super::signed_meta::SignedMeta;
use crate::record::id_map::{HasId, IdMap};
use crate::record::{ClusterId, NodeId};

/// The version byte of the header.
pub const PACKET_VERSION: u8 = 1;
/// Size of the header in front of the ciphertext, in bytes.
pub const HEADER_BYTES: usize = 32;
/// Size of the authentication tag, in bytes.
pub const TAG_BYTES: usize = 16;
/// Bytes that encryption adds to a payload.
pub const OVERHEAD_BYTES: usize = HEADER_BYTES + TAG_BYTES;

/// Size of a replay window: how far a datagram's counter may be behind the newest one.
const WINDOW_BITS: u32 = 128;

/// Why a datagram was dropped. Dropped datagrams are counted and never answered. The texts are values of a metric's
/// label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum DropCause {
    /// It is too short for a header and a tag.
    #[error("short")]
    Short,
    /// It has another header version.
    #[error("version")]
    Version,
    /// It has the tag of another cluster.
    #[error("cluster")]
    Cluster,
    /// Its sender is not a member, as far as this node knows.
    #[error("unknown")]
    Unknown,
    /// It was not sealed with a session key that this node knows: the sender or this node has restarted, or it is forged.
    #[error("key")]
    Key,
    /// Its sender id is this node's own id.
    #[error("reflected")]
    Reflected,
    /// Decryption failed: the datagram is forged or damaged.
    #[error("forged")]
    Forged,
    /// It was received before, or it is older than the replay window.
    #[error("replayed")]
    Replayed,
    /// The decrypted payload is malformed, or it contradicts the sender.
    #[error("malformed")]
    Malformed,
    /// It is larger than the limit.
    #[error("oversized")]
    Oversized,
}

impl DropCause {
    /// All causes, in the order of their counters.
    pub const ALL: [Self; 10] = [
        Self::Short,
        Self::Version,
        Self::Cluster,
        Self::Unknown,
        Self::Key,
        Self::Reflected,
        Self::Forged,
        Self::Replayed,
        Self::Malformed,
        Self::Oversized,
    ];
}

/// The first three bytes of the cluster id. They identify datagrams of other clusters without decryption.
fn cluster_tag(cluster: ClusterId) -> [u8; 3] {
    let [a, b, c, ..] = *cluster.as_bytes();
    [a, b, c]
}

struct Header {
    sender: NodeId,
    pair_tag: [u8; 8],
    counter: u32,
}

impl Header {
    fn write(&self, tag: [u8; 3], out: &mut Vec<u8>) {
        out.push(PACKET_VERSION);
        out.extend_from_slice(&tag);
        out.extend_from_slice(self.sender.as_bytes());
        out.extend_from_slice(&self.pair_tag);
        out.extend_from_slice(&self.counter.to_be_bytes());
    }

    fn read(tag: [u8; 3], header: &[u8; HEADER_BYTES]) -> Result<Self, DropCause> {
        let (fixed, rest) = header.split_first_chunk::<4>().ok_or(DropCause::Short)?;
        let (sender, rest) = rest.split_first_chunk::<16>().ok_or(DropCause::Short)?;
        let (pair_tag, rest) = rest.split_first_chunk::<8>().ok_or(DropCause::Short)?;
        let counter = rest.first_chunk::<4>().ok_or(DropCause::Short)?;
        let [version, found @ ..] = *fixed;
        if version != PACKET_VERSION {
            return Err(DropCause::Version);
        }
        if found != tag {
            return Err(DropCause::Cluster);
        }
        Ok(Self { sender: NodeId::from_bytes(*sender), pair_tag: *pair_tag, counter: u32::from_be_bytes(*counter) })
    }
}

/// The nonce of a sender's datagram. Of two nodes, the one with the lower id has direction 0.
fn nonce(sender: NodeId, receiver: NodeId, counter: u32) -> Nonce {
    let mut bytes = [0_u8; 12];
    let (direction, rest) = bytes.split_at_mut(8);
    direction.iter_mut().take(1).for_each(|byte| *byte = u8::from(sender > receiver));
    rest.copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[derive(Debug, Clone, Copy, Default)]
struct ReplayWindow {
    /// The highest accepted counter.
    newest: u32,
    /// Bit i is set if counter `newest - i` was accepted.
    seen: u128,
}

impl ReplayWindow {
    fn is_fresh(&self, counter: u32) -> bool {
        match self.newest.checked_sub(counter) {
            None => true,
            Some(age) => age < WINDOW_BITS && self.seen & (1_u128 << age) == 0,
        }
    }

    fn accept(&mut self, counter: u32) {
        if let Some(age) = self.newest.checked_sub(counter) {
            self.seen |= 1_u128.checked_shl(age).unwrap_or(0);
        } else {
            self.seen = self.seen.checked_shl(counter - self.newest).unwrap_or(0) | 1;
            self.newest = counter;
        }
    }
}

/// How two nodes agree on a secret.
#[derive(Debug, Clone, Copy, Default)]
pub enum KeyAgreement {
    /// X25519.
    #[default]
    X25519,
    /// A function of the simulator combines each byte of both public keys, which is no secret: the key agreements of all pairs of
    /// 1,000 nodes would take a minute. The daemon has no such function.
    Simulated(fn(u8, u8) -> u8),
}

/// A session key. The private part is wiped when it is dropped.
struct SessionKey {
    private: StaticSecret,
    public: [u8; SESSION_KEY_BYTES],
    /// Datagrams sent under this key.
    sent: u32,
}

impl SessionKey {
    fn new(rng: &mut ChaCha12Rng) -> Self {
        let mut private = Zeroizing::new([0; 32]);
        rng.fill_bytes(private.as_mut());
        let private = StaticSecret::from(*private);
        let public = PublicKey::from(&private).to_bytes();
        Self { private, public, sent: 0 }
    }

    /// The common secret with a peer; `None` for the few public keys that give every node the same secret.
    fn agree(&self, peer: &[u8; SESSION_KEY_BYTES]) -> Option<SharedSecret> {
        Some(self.private.diffie_hellman(&PublicKey::from(*peer))).filter(SharedSecret::was_contributory)
    }
}

/// The start of a public key. It distinguishes the few keys of one node.
fn short(public: &[u8; SESSION_KEY_BYTES]) -> [u8; 8] {
    public.first_chunk().copied().unwrap_or_default()
}

/// Output of the key derivation: a key and a pair tag.
struct PairKeyLen;

impl hkdf::KeyType for PairKeyLen {
    fn len(&self) -> usize {
        40
    }
}

/// The keys that this node and a peer have in common, for one session key of each.
struct Pair {
    /// The starts of this node's and of the peer's public key.
    between: [[u8; 8]; 2],
    key: Zeroizing<[u8; 32]>,
    tag: [u8; 8],
    window: ReplayWindow,
}

impl Pair {
    fn cipher(&self) -> Result<LessSafeKey, DropCause> {
        // Expanding the key takes less time than looking up an expanded one.
        UnboundKey::new(&AES_256_GCM, self.key.as_ref()).map(LessSafeKey::new).map_err(|_| DropCause::Key)
    }
}

/// This node's identity and session keys.
struct Own {
    cluster: ClusterId,
    me: NodeId,
    agreement: KeyAgreement,
    key: SessionKey,
    /// During a change of the session key: the one before.
    previous: Option<SessionKey>,
    /// The previous key is still the one to send with.
    sends_with_previous: bool,
    /// Meanwhile: the peers that know the new key, and may not know the previous key.
    informed: BTreeSet<NodeId>,
}

impl Own {
    fn uses_previous(&self, to: NodeId) -> bool {
        self.sends_with_previous && !self.informed.contains(&to)
    }

    fn sealing_key(&self, to: NodeId) -> &SessionKey {
        self.previous.as_ref().filter(|_| self.uses_previous(to)).unwrap_or(&self.key)
    }

    fn note_informed(&mut self, peer: NodeId) {
        if self.sends_with_previous {
            self.informed.insert(peer);
        }
    }

    /// The counter of the next datagram.
    fn next_counter(&mut self, to: NodeId) -> Option<u32> {
        let uses_previous = self.uses_previous(to);
        let key = self.previous.as_mut().filter(|_| uses_previous).unwrap_or(&mut self.key);
        let counter = key.sent;
        // 4,000,000,000 datagrams in one session would be 100,000 a second. Then this node would wait for the next one.
        key.sent = counter.checked_add(1)?;
        Some(counter)
    }

    fn derive(&self, own: &SessionKey, peer: NodeId, public: &[u8; SESSION_KEY_BYTES]) -> Option<Pair> {
        let mut derived = Zeroizing::new([0_u8; 40]);
        match self.agreement {
            KeyAgreement::X25519 => {
                let secret = own.agree(public)?;
                let [mut one, mut other] = [(self.me, &own.public), (peer, public)];
                if one.0 > other.0 {
                    std::mem::swap(&mut one, &mut other);
                }
                let info: [&[u8]; 5] = [self.cluster.as_bytes(), one.0.as_bytes(), one.1, other.0.as_bytes(), other.1];
                let prk = hkdf::Salt::new(hkdf::HKDF_SHA256, b"gossipd pair 1").extract(secret.as_ref());
                prk.expand(&info, PairKeyLen).ok()?.fill(derived.as_mut()).ok()?;
            }
            KeyAgreement::Simulated(combine) => {
                let both = own.public.iter().zip(public).cycle();
                derived.iter_mut().zip(both).for_each(|(byte, (left, right))| *byte = combine(*left, *right));
            }
        }
        let (key, tag) = derived.split_first_chunk::<32>()?;
        Some(Pair {
            between: [short(&own.public), short(public)],
            key: Zeroizing::new(*key),
            tag: *tag.first_chunk()?,
            window: ReplayWindow::default(),
        })
    }
}

/// What this node shares with a peer that it was in touch with.
#[derive(Default)]
struct Contact {
    /// The peer's public key before its present one, until the peer sends with the present one.
    previous: Option<[u8; SESSION_KEY_BYTES]>,
    /// One, except during a change of a session key.
    pairs: Vec<Pair>,
}

/// Another member.
struct Peer {
    meta: Arc<SignedMeta>,
    contact: Option<Box<Contact>>,
}

impl HasId for Peer {
    fn id(&self) -> NodeId {
        self.meta.head.owner
    }
}

impl Peer {
    /// The pair of a session key of this node with the peer's present one.
    fn pair(&mut self, own: &Own, key: &SessionKey) -> Option<&mut Pair> {
        let public = &self.meta.head.session_key;
        let between = [short(&key.public), short(public)];
        let pairs = &mut self.contact.get_or_insert_default().pairs;
        let at = match pairs.iter().position(|pair| pair.between == between) {
            Some(at) => at,
            None => {
                pairs.push(own.derive(key, self.meta.head.owner, public)?);
                pairs.len() - 1
            }
        };
        pairs.get_mut(at)
    }

    /// The pair with this tag. Derives the pairs of all session keys that are valid now, each of them once.
    fn pair_with_tag(&mut self, own: &Own, tag: [u8; 8]) -> Option<&mut Pair> {
        let contact = self.contact.get_or_insert_default();
        if !contact.pairs.iter().any(|pair| pair.tag == tag) {
            let publics = [Some(self.meta.head.session_key), contact.previous];
            for key in [Some(&own.key), own.previous.as_ref()].into_iter().flatten() {
                for public in publics.iter().flatten() {
                    let between = [short(&key.public), short(public)];
                    if !contact.pairs.iter().any(|pair| pair.between == between) {
                        contact.pairs.extend(own.derive(key, self.meta.head.owner, public));
                    }
                }
            }
        }
        contact.pairs.iter_mut().find(|pair| pair.tag == tag)
    }
}

/// A decrypted datagram.
#[derive(Debug, PartialEq, Eq)]
pub struct Opened<'a> {
    /// The sender. Only this node and the sender have the key.
    pub sender: NodeId,
    /// The decrypted payload.
    pub payload: &'a [u8],
}

/// One node's side of the encrypted datagrams: encrypts for any member, decrypts datagrams for this node.
pub struct Channel {
    own: Own,
    rng: ChaCha12Rng,
    peers: IdMap<Peer>,
}

impl Channel {
    /// Makes the channel of node `me`, with a new session key. `seed` must come from the operating system's random number
    /// generator, and be new at every start.
    pub fn new(cluster: ClusterId, me: NodeId, seed: [u8; 32]) -> Self {
        let mut rng = ChaCha12Rng::from_seed(seed);
        let key = SessionKey::new(&mut rng);
        let agreement = KeyAgreement::X25519;
        let own =
            Own { cluster, me, agreement, key, previous: None, sends_with_previous: false, informed: BTreeSet::new() };
        Self { own, rng, peers: IdMap::default() }
    }

    /// This node's public session key, which its metadata announces.
    pub const fn session_key(&self) -> [u8; SESSION_KEY_BYTES] {
        self.own.key.public
    }

    /// Uses another key agreement. All nodes of a cluster must use the same.
    pub const fn set_agreement(&mut self, agreement: KeyAgreement) {
        self.own.agreement = agreement;
    }

    // ---- change of the session key -------------------------------------------------------------------------------

    /// Makes a new session key. It has to be announced.
    pub fn begin_key_change(&mut self) {
        let key = SessionKey::new(&mut self.rng);
        self.own.previous = Some(std::mem::replace(&mut self.own.key, key));
        self.own.sends_with_previous = true;
        self.own.informed.clear();
        self.drop_old_pairs();
    }

    /// From now on, datagrams are sent with the new session key.
    pub const fn use_new_key(&mut self) {
        self.own.sends_with_previous = false;
    }

    /// Deletes the old session key.
    pub fn end_key_change(&mut self) {
        self.own.previous = None;
        self.use_new_key();
        self.own.informed.clear();
        self.drop_old_pairs();
    }

    fn drop_old_pairs(&mut self) {
        let valid = [Some(&self.own.key), self.own.previous.as_ref()].map(|key| key.map(|key| short(&key.public)));
        for contact in self.peers.iter_mut().filter_map(|peer| peer.contact.as_mut()) {
            contact.pairs.retain(|pair| valid.contains(&pair.between.first().copied()));
        }
    }

    // ---- peers ---------------------------------------------------------------------------------------------------

    /// Adds a member, or takes its newer metadata. The signature has to be verified.
    pub fn set_peer(&mut self, meta: Arc<SignedMeta>) {
        let Some(peer) = self.peers.get_mut(meta.head.owner) else {
            self.own.note_informed(meta.head.owner);
            // A full map has more nodes than any cluster may.
            self.peers.push(Peer { meta, contact: None });
            return;
        };
        let before = std::mem::replace(&mut peer.meta, meta);
        let is = &peer.meta.head;
        if before.head.session_key == is.session_key {
            return;
        }
        // A later generation with another key is another process, which does not have the old key.
        let previous = (before.head.version.generation == is.version.generation).then_some(before.head.session_key);
        if previous.is_none() {
            self.own.note_informed(is.owner);
        }
        if peer.contact.is_none() && previous.is_none() {
            return;
        }
        let contact = peer.contact.get_or_insert_default();
        contact.previous = previous;
        let valid = [Some(short(&is.session_key)), previous.as_ref().map(short)];
        contact.pairs.retain(|pair| valid.contains(&pair.between.last().copied()));
    }

    /// Removes a node. Its datagrams are dropped from now on.
    pub fn remove_peer(&mut self, id: NodeId) {
        self.peers.remove(id);
        self.own.informed.remove(&id);
    }

    /// Allocates space for exactly `more` peers.
    pub(crate) fn reserve_exact(&mut self, more: usize) {
        self.peers.reserve_exact(more);
    }

    /// Number of peers.
    pub fn peer_count(&self) -> usize {
        self.peers.len()
    }

    // ---- datagrams -----------------------------------------------------------------------------------------------

    /// Encrypts `payload` for node `to`. The result is [`OVERHEAD_BYTES`] longer.
    ///
    /// # Errors
    /// [`DropCause::Unknown`] if `to` is not a peer; [`DropCause::Key`] if its session key is invalid.
    pub fn seal(&mut self, to: NodeId, payload: &[u8]) -> Result<Vec<u8>, DropCause> {
        let peer = self.peers.get_mut(to).ok_or(DropCause::Unknown)?;
        let counter = self.own.next_counter(to).ok_or(DropCause::Key)?;
        let own = &self.own;
        let pair = peer.pair(own, own.sealing_key(to)).ok_or(DropCause::Key)?;
        let mut out = Vec::with_capacity(payload.len() + OVERHEAD_BYTES);
        Header { sender: own.me, pair_tag: pair.tag, counter }.write(cluster_tag(own.cluster), &mut out);
        out.extend_from_slice(payload);
        let (header, body) = out.split_at_mut(HEADER_BYTES);
        let cipher = pair.cipher()?;
        let nonce = nonce(own.me, to, counter);
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(header), body).map_err(|_| DropCause::Key)?;
        out.extend_from_slice(tag.as_ref());
        Ok(out)
    }

    /// Decrypts `datagram` in place.
    ///
    /// # Errors
    /// The cause, for the counters. A datagram that cannot be decrypted changes no state.
    pub fn open<'a>(&mut self, datagram: &'a mut [u8]) -> Result<Opened<'a>, DropCause> {
        let (header_bytes, body) = datagram.split_first_chunk_mut::<HEADER_BYTES>().ok_or(DropCause::Short)?;
        if body.len() < TAG_BYTES {
            return Err(DropCause::Short);
        }
        let own = &self.own;
        let Header { sender, pair_tag, counter } = Header::read(cluster_tag(own.cluster), header_bytes)?;
        if sender == own.me {
            return Err(DropCause::Reflected);
        }
        let peer = self.peers.get_mut(sender).ok_or(DropCause::Unknown)?;
        let present = short(&peer.meta.head.session_key);
        let pair = peer.pair_with_tag(own, pair_tag).ok_or(DropCause::Key)?;
        if !pair.window.is_fresh(counter) {
            return Err(DropCause::Replayed);
        }
        let cipher = pair.cipher()?;
        let nonce = nonce(sender, own.me, counter);
        let payload = cipher.open_in_place(nonce, Aad::from(&*header_bytes), body).map_err(|_| DropCause::Forged)?;
        pair.window.accept(counter);
        if pair.between.first() == Some(&short(&self.own.key.public)) {
            self.own.note_informed(sender);
        }
        // The peer uses its present key, so the one before is of no use.
        if pair.between.last() == Some(&present)
            && let Some(contact) = peer.contact.as_mut().filter(|contact| contact.previous.is_some())
        {
            contact.previous = None;
            contact.pairs.retain(|pair| pair.between.last() == Some(&present));
        }
        Ok(Opened { sender, payload })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::Version;
    use crate::wire::packet::tests::signed;
    use crate::wire::signed_meta::Head;

    const CLUSTER: ClusterId = ClusterId::from_bytes([0xC1; 16]);

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn channel(cluster: ClusterId, me: u8, seed: u8) -> Channel {
        Channel::new(cluster, id(me), [seed; 32])
    }

    /// What a channel's node announces. Channels do not verify signatures.
    fn announce(of: &Channel, seq: u64) -> Arc<SignedMeta> {
        let template = signed(1);
        let version = Version { generation: 7, seq };
        let head = Head { owner: of.own.me, version, session_key: of.session_key(), ..template.head };
        Arc::new(SignedMeta { head, ..template })
    }

    fn introduce(one: &mut Channel, other: &mut Channel) {
        one.set_peer(announce(other, 1));
        other.set_peer(announce(one, 1));
    }

    /// Nodes 1 and 2, which know each other.
    fn pair() -> [Channel; 2] {
        let mut pair = [1, 2].map(|n| channel(CLUSTER, n, n));
        let [one, other] = &mut pair;
        introduce(one, other);
        pair
    }

    fn is_open(to: &mut Channel, sealed: &[u8]) -> bool {
        to.open(&mut sealed.to_vec()).is_ok()
    }

    #[test]
    fn golden_datagram() {
        let [mut a, _] = pair();
        let hex: String = a.seal(id(2), b"hello").unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            concat!(
                "01",
                "c1c1c1",
                "01010101010101010101010101010101",
                "d36b7b4ef4013a24",
                "00000000",
                "fd83fe792c",
                "131b93c9e17dfd7a6ad545d2d2b7bbd1"
            )
        );
    }

    #[test]
    fn datagram_is_decrypted_once_and_only_by_its_receiver() {
        let [mut a, mut b] = pair();
        let mut c = channel(CLUSTER, 3, 3);
        introduce(&mut a, &mut c);
        let sealed = a.seal(id(2), b"payload").unwrap();
        assert_eq!(sealed.len(), 7 + OVERHEAD_BYTES);
        assert_eq!(c.open(&mut sealed.clone()), Err(DropCause::Key), "meant for b");
        assert_eq!(b.open(&mut sealed.clone()), Ok(Opened { sender: id(1), payload: b"payload" }));
        assert_eq!(b.open(&mut sealed.clone()), Err(DropCause::Replayed));
        assert_eq!(a.open(&mut sealed.clone()), Err(DropCause::Reflected));
    }

    #[test]
    fn datagram_of_another_cluster_with_equal_tag_and_session_keys_is_refused() {
        let mut bytes = [0xC1; 16];
        bytes[15] = 0;
        let [a, mut b] = pair();
        let mut stranger = channel(ClusterId::from_bytes(bytes), 1, 1);
        assert_eq!(stranger.session_key(), a.session_key());
        stranger.set_peer(announce(&b, 1));
        assert_eq!(b.open(&mut stranger.seal(id(2), b"payload").unwrap()), Err(DropCause::Key));
    }

    #[test]
    fn each_defect_has_its_own_drop_cause() {
        let [mut a, mut b] = pair();
        let sealed = a.seal(id(2), b"payload").unwrap();
        let with = |at: usize, value: u8| {
            let mut bytes = sealed.clone();
            bytes[at] = value;
            bytes
        };
        let cases: Vec<(Vec<u8>, DropCause)> = vec![
            (vec![], DropCause::Short),
            (sealed[..HEADER_BYTES + TAG_BYTES - 1].to_vec(), DropCause::Short),
            (with(0, 9), DropCause::Version),
            (with(1, 0), DropCause::Cluster),
            (with(4, 9), DropCause::Unknown),
            (with(20, sealed[20] ^ 1), DropCause::Key),
            (with(31, 9), DropCause::Forged),
            (with(HEADER_BYTES, sealed[HEADER_BYTES] ^ 1), DropCause::Forged),
            (sealed[..sealed.len() - 1].to_vec(), DropCause::Forged),
        ];
        for (mut bytes, cause) in cases {
            assert_eq!(b.open(&mut bytes), Err(cause));
        }
        assert!(is_open(&mut b, &sealed), "refused datagrams changed no state");
        b.remove_peer(id(1));
        assert_eq!(b.open(&mut a.seal(id(2), b"x").unwrap()), Err(DropCause::Unknown));
        assert_eq!(b.seal(id(1), b"x"), Err(DropCause::Unknown));
    }

    #[test]
    fn late_datagrams_are_accepted_inside_the_replay_window_only() {
        let [mut a, mut b] = pair();
        let sealed: Vec<_> = (0..200).map(|_| a.seal(id(2), b"x").unwrap()).collect();
        assert!(is_open(&mut b, &sealed[199]));
        assert!(is_open(&mut b, &sealed[72]), "127 late");
        assert_eq!(b.open(&mut sealed[71].clone()), Err(DropCause::Replayed), "128 late");
        assert_eq!(b.open(&mut sealed[72].clone()), Err(DropCause::Replayed));
        assert!(is_open(&mut b, &sealed[150]));
    }

    #[test]
    fn recorded_datagram_does_not_open_after_a_restart_of_either_node() {
        let [mut a, mut b] = pair();
        let recorded = a.seal(id(2), b"x").unwrap();
        let mut restarted = channel(CLUSTER, 2, 20);
        restarted.set_peer(announce(&a, 1));
        assert_eq!(restarted.open(&mut recorded.clone()), Err(DropCause::Key));
        let mut later = signed(1);
        later.head = Head { owner: id(1), version: Version { generation: 8, seq: 1 }, ..later.head };
        b.set_peer(later.into());
        assert_eq!(b.open(&mut recorded.clone()), Err(DropCause::Key));
    }

    #[test]
    fn datagrams_are_accepted_during_a_change_of_the_session_key() {
        let [mut a, mut b] = pair();
        let early = a.seal(id(2), b"x").unwrap();
        a.begin_key_change();
        // b does not know the new key.
        assert!(is_open(&mut b, &a.seal(id(2), b"x").unwrap()));
        assert!(is_open(&mut a, &b.seal(id(1), b"x").unwrap()));
        b.set_peer(announce(&a, 2));
        let late = a.seal(id(2), b"x").unwrap();
        assert!(is_open(&mut b, &a.seal(id(2), b"x").unwrap()));
        assert!(is_open(&mut a, &b.seal(id(1), b"x").unwrap()), "with the new key");
        a.use_new_key();
        assert!(is_open(&mut b, &a.seal(id(2), b"x").unwrap()));
        for old in [early, late] {
            assert_eq!(b.open(&mut old.clone()), Err(DropCause::Key), "a uses the new key");
        }
        a.end_key_change();
        assert!(is_open(&mut a, &b.seal(id(1), b"x").unwrap()));
        assert!([&a, &b].iter().all(|channel| {
            channel.peers.iter().all(|peer| peer.contact.as_ref().is_some_and(|contact| contact.pairs.len() == 1))
        }));
    }

    #[test]
    fn peer_that_knows_only_the_new_session_key_opens_datagrams_during_the_change() {
        let [mut a, _] = pair();
        a.begin_key_change();
        let mut new = channel(CLUSTER, 3, 3);
        introduce(&mut a, &mut new);
        assert!(is_open(&mut new, &a.seal(id(3), b"x").unwrap()));

        // Node 2 has dropped and fetched the metadata of node 1, which cannot know that before it gets a datagram.
        let mut b = channel(CLUSTER, 2, 2);
        b.set_peer(announce(&a, 2));
        assert!(is_open(&mut a, &b.seal(id(1), b"x").unwrap()));
        assert!(is_open(&mut b, &a.seal(id(2), b"x").unwrap()));
    }

    #[test]
    fn datagram_under_a_deleted_session_key_is_refused() {
        let [mut a, mut b] = pair();
        a.begin_key_change();
        a.end_key_change();
        assert_eq!(a.open(&mut b.seal(id(1), b"x").unwrap()), Err(DropCause::Key));
    }

    #[test]
    fn simulated_key_agreement_gives_both_nodes_the_same_key() {
        let [mut a, mut b] = pair();
        a.set_agreement(KeyAgreement::Simulated(|left, right| left ^ right));
        b.set_agreement(KeyAgreement::Simulated(|left, right| left ^ right));
        assert!(is_open(&mut b, &a.seal(id(2), b"x").unwrap()) && is_open(&mut a, &b.seal(id(1), b"x").unwrap()));
    }

    proptest! {
        #[test]
        fn random_bytes_are_refused(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let [_, mut b] = pair();
            prop_assert!(b.open(&mut bytes).is_err());
        }

        #[test]
        fn random_bytes_after_a_valid_header_are_refused(tail in proptest::collection::vec(any::<u8>(), 0..200)) {
            let [mut a, mut b] = pair();
            let mut bytes = a.seal(id(2), b"").unwrap()[..HEADER_BYTES].to_vec();
            bytes.extend(tail);
            prop_assert!(b.open(&mut bytes).is_err());
        }

        #[test]
        fn any_payload_round_trips(payload in proptest::collection::vec(any::<u8>(), 0..1200)) {
            let [mut a, mut b] = pair();
            let mut sealed = a.seal(id(2), &payload).unwrap();
            prop_assert_eq!(b.open(&mut sealed).unwrap().payload, &payload[..]);
        }
    }
}
