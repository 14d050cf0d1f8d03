//! The certificates of a host, apart from what its daemon does with them (`certificates`).

use std::collections::BTreeSet;

use gossipd::driver::{Rotation, Witness};
use gossipd::record::Role;
use gossipd::record::spec::Hlc;

/// The certificates and keys on the disk of a host. CAs have numbers from 0, in the order of their creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trust {
    pub(super) trusted: Vec<usize>,
    /// The CA of its certificate.
    pub(super) in_use: usize,
    pub(super) reserve: Option<Reserve>,
    /// The CAs whose keys it has. They count only while it is a manager.
    pub(super) ca_keys: BTreeSet<usize>,
    /// Counts its own keys.
    pub(super) key: u8,
    /// What its present process remembers of a rotation.
    pub(super) rotation: Rotation,
    /// The nodes that its present process can sign for.
    pub(super) witness: Witness,
}

/// The certificate that a host will use next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reserve {
    pub(super) ca: usize,
    pub(super) role: Role,
    pub(super) role_set_at: Hlc,
}

impl Default for Trust {
    fn default() -> Self {
        Self {
            trusted: vec![0],
            in_use: 0,
            reserve: None,
            ca_keys: BTreeSet::from([0]),
            key: 0,
            rotation: Rotation::default(),
            witness: Witness::default(),
        }
    }
}

impl Trust {
    /// The keys that a manager gives to another manager.
    pub(super) fn trusted_keys(&self) -> BTreeSet<usize> {
        self.ca_keys.iter().copied().filter(|ca| self.trusted.contains(ca)).collect()
    }

    /// Trusts exactly these CAs. The key of a CA that was created here and is not trusted yet stays.
    pub(super) fn set_trusted(&mut self, trusted: Vec<usize>) {
        self.ca_keys.retain(|ca| trusted.contains(ca) || !self.trusted.contains(ca));
        self.reserve = self.reserve.filter(|reserve| trusted.contains(&reserve.ca));
        self.trusted = trusted;
    }
}
