//! The certificates of a host, apart from what its daemon does with them (`certificates`).

use gossipd::record::spec::Timestamp;

/// The certificates on the disk of a host. CAs have numbers from 0, in the order of their creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trust {
    pub(super) trusted: Vec<usize>,
    /// The CAs of its certificate, and of the certificate that it will use next.
    pub(super) in_use: usize,
    pub(super) reserve: Option<usize>,
    /// Counts its keys.
    pub(super) key: u8,
    /// A step that all members have followed, and since when this manager knows that.
    pub(super) followed: Option<(Timestamp, u64)>,
}

impl Default for Trust {
    fn default() -> Self {
        Self { trusted: vec![0], in_use: 0, reserve: None, key: 0, followed: None }
    }
}
