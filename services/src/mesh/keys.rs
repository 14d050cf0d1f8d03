//! The key of this node's WireGuard device.
//!
//! Each node publishes its public key as a label of its gateway endpoint, which the node signs, so no other member can replace it. The private
//! key is stored with the node's id. So the peers still know a node after its reboot, without their agents, and a copy of the disk that
//! joins under another id gets another key.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gossipd::record::NodeId;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use x25519_dalek::{PublicKey, StaticSecret};

use super::wireguard;
use crate::host::files::{if_found, write_file};
use crate::host::tools::LastError;

/// In the state directory.
pub(super) const FILE: &str = "tunnel-key.json";

pub(super) type Key = [u8; 32];

#[derive(Serialize, Deserialize)]
struct Stored {
    node: NodeId,
    private_key: String,
}

/// None: the text is no key.
pub(super) fn parse(text: &str) -> Option<Key> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

pub(super) fn text(key: &Key) -> String {
    STANDARD.encode(key)
}

pub(super) fn public(private: &Key) -> String {
    text(PublicKey::from(&StaticSecret::from(*private)).as_bytes())
}

#[derive(Debug)]
pub(super) struct Keys {
    file: PathBuf,
    /// The public key of the device, and the node that it is for. So not each pass asks the device.
    known: Option<(NodeId, String)>,
}

impl Keys {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self { file: state_dir.join(FILE), known: None }
    }

    /// Forgets the key of a device that is gone or replaced. `found`: the key at the last comparison of the links. Returns whether it has.
    pub(super) fn refresh(&mut self, link: &str, found: Option<&str>) -> bool {
        let is_gone = || !wireguard::exists(link).unwrap_or(true);
        self.known.take_if(|(_, key)| found.is_some_and(|found| found != key) || is_gone()).is_some()
    }

    /// Creates the device if it does not exist, and gives it its key. Returns the public key.
    ///
    /// `told`: the key that other nodes have. It holds while the device is there and does not answer, which the comparison of the links
    /// reports.
    ///
    /// # Errors
    /// There is no such device, and none can be created.
    pub(super) fn ensure(&mut self, link: &str, me: NodeId, told: impl FnOnce() -> Option<String>) -> Result<String> {
        if let Some((_, key)) = self.known.as_ref().filter(|(node, _)| *node == me) {
            return Ok(key.clone());
        }
        let told = told();
        match self.set_up(link, me, told.as_deref()) {
            Ok(key) => Ok(self.known.insert((me, key)).1.clone()),
            Err(error) => told.filter(|_| wireguard::exists(link).unwrap_or(true)).ok_or(error),
        }
    }

    fn set_up(&self, link: &str, me: NodeId, told: Option<&str>) -> Result<String> {
        if !wireguard::exists(link)? {
            wireguard::create(link)?;
        }
        let present = wireguard::private_key(link)?;
        let stored = LastError::default().take(self.read(me)).flatten();
        // gossipd 0.11.0 has its key in the device only.
        let in_use = present.filter(|key| told == Some(&public(key)));
        let key = in_use.or(stored).map_or_else(generate, Ok)?;

        // The device clears some bits of a key, so only the public keys can be compared.
        let differs = |other: Option<Key>| other.is_none_or(|other| public(&other) != public(&key));
        if differs(stored) {
            // On a full disk, the key lasts until the next boot.
            let stored = serde_json::to_vec(&Stored { node: me, private_key: text(&key) })?;
            LastError::default().record(&write_file(&self.file, &stored));
        }
        if differs(present) {
            wireguard::set_private_key(link, &key)?;
        }
        Ok(public(&key))
    }

    /// None: no key is stored for this node.
    fn read(&self, me: NodeId) -> Result<Option<Key>> {
        let unreadable = || format!("cannot read {}, so this node gets a new key", self.file.display());
        let Some(bytes) = if_found(fs::read(&self.file)).with_context(unreadable)? else { return Ok(None) };
        // The parser's message could quote the key.
        let stored: Stored = serde_json::from_slice(&bytes).ok().with_context(unreadable)?;
        Ok(parse(&stored.private_key).filter(|_| stored.node == me))
    }
}

fn generate() -> Result<Key> {
    let mut key = Key::default();
    SystemRandom::new().fill(&mut key).map_err(|_| anyhow!("the system has no random numbers"))?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn only_32_bytes_in_base64_are_a_key() {
        assert!(parse("dTk4oM5eRVxhFkvzmBz3Cap0T0DRzoyr8I94cATjYmQ=").is_some());
        for text in [String::new(), "k".repeat(44), format!("{}\n[Peer]=", "k".repeat(36)), "b".repeat(43) + "="] {
            assert_eq!(parse(&text), None, "{text}");
        }
    }

    #[test]
    fn stored_key_belongs_to_one_node_id() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::new(dir.path());
        let [me, other] = [1, 2].map(|n| NodeId::from_bytes([n; 16]));
        assert_eq!(keys.read(me).unwrap(), None);
        fs::write(&keys.file, format!(r#"{{"node":"{me}","private_key":"{}"}}"#, text(&[7; 32]))).unwrap();
        assert_eq!([me, other].map(|node| keys.read(node).unwrap()), [Some([7; 32]), None]);
    }
}
