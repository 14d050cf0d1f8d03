//! Spec entries: settings that operators make for a node or for the cluster, like `NodeSpec` and `ClusterSpec` of
//! swarm.
//!
//! Each [`SpecEntry`] sets one field of one subject ([`SpecKey`]), which is a last-writer-wins register. If two entries
//! for the same key conflict, the later one wins. Their order is that of hybrid logical clocks (Kulkarni et al. 2014),
//! then of signer ids.
//!
//! `wire::signed_spec` encodes and signs the entries. `node::spec` checks whether a signer may make a change, and
//! merges them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use super::limits::{LABEL_KEY_BYTES_MAX, LABEL_VALUE_BYTES_MAX, REASON_BYTES_MAX, REGISTER_BYTES_MAX};
use super::{Availability, NodeId, RecordError, Role};

/// Labels of one node that are set by spec entries, at most.
pub const LABELS_MAX: usize = 64;
/// The latest time that a wall clock can give a spec entry, in milliseconds since the Unix epoch: the start of the year
/// 2200. A later time can only result from incrementing a timestamp, or from a modified program.
pub const CLOCK_MS_MAX: u64 = 7_258_118_400_000;

/// A time of a hybrid logical clock (HLC): 48 bits of milliseconds since the Unix epoch, then a 16-bit counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Hlc(u64);

impl Hlc {
    /// The first time within a millisecond.
    pub const fn from_ms(unix_ms: u64) -> Self {
        Self(unix_ms << 16)
    }

    /// The time for a new spec entry by the wall clock, limited to [`CLOCK_MS_MAX`].
    pub fn from_clock(unix_ms: u64) -> Self {
        Self::from_ms(unix_ms.min(CLOCK_MS_MAX))
    }

    /// Restores a time from [`Hlc::bits`].
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The milliseconds since the Unix epoch.
    pub const fn ms(self) -> u64 {
        self.0 >> 16
    }

    /// The time as a 64-bit number.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// The next time; `None` after the last one.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

impl fmt::Debug for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.ms(), self.0 & 0xffff)
    }
}

/// The object that a spec entry applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// One node.
    Node(NodeId),
}

/// The field that a spec entry sets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SpecField {
    /// A node's availability.
    Availability,
    /// A node's role.
    Role,
    /// A node's label with this key.
    Label(String),
    /// The removal of a node from the cluster. It is permanent.
    Removed,
    /// The cluster's join token for a role.
    Token(Role),
    /// The cluster's CA.
    Ca,
    /// The cluster's register with this name: a value for programs of managers.
    Register(String),
    /// A field that only a later version knows: its number and name. Nodes store and forward its entries.
    Other(u8, String),
}

/// The key of a spec entry: a field of a subject. Entries with the same key conflict.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SpecKey {
    /// The object that the entry applies to.
    pub subject: Subject,
    /// The field that the entry sets.
    pub field: SpecField,
}

/// Where a spec entry is stored. For most fields, only the latest entry is stored, and the timestamp is `None`. For
/// roles, removals and CA steps, all entries are stored, each in its own slot.
pub type Slot = (SpecKey, Option<Timestamp>);

/// The timestamp of a spec entry. It orders the entries with the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Timestamp {
    /// The time of the change.
    pub at: Hlc,
    /// The node that has signed the entry.
    pub signer: NodeId,
}

/// The value of a spec entry, together with its field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpecValue {
    /// The node's availability.
    Availability(Availability),
    /// The node's role.
    Role(Role),
    /// A label of the node: key and value; the value is `None` if the label was removed.
    Label(String, Option<String>),
    /// The node was removed from the cluster. All other entries about it are ignored, earlier and later ones.
    Removed,
    /// The join token for a role.
    Token(Role, TokenLimits),
    /// A step of a CA rotation.
    Ca(CaStep),
    /// A register: name and value; the value is `None` if the register was deleted.
    Register(String, Option<String>),
    /// A field that only a later version knows: its number and name.
    Other(u8, String),
}

impl SpecValue {
    /// The field that this value belongs to.
    pub fn field(&self) -> SpecField {
        match self {
            Self::Availability(_) => SpecField::Availability,
            Self::Role(_) => SpecField::Role,
            Self::Label(key, _) => SpecField::Label(key.clone()),
            Self::Removed => SpecField::Removed,
            Self::Token(role, _) => SpecField::Token(*role),
            Self::Ca(_) => SpecField::Ca,
            Self::Register(name, _) => SpecField::Register(name.clone()),
            Self::Other(number, name) => SpecField::Other(*number, name.clone()),
        }
    }

    /// Checks the value against the limits of this module.
    ///
    /// # Errors
    /// The limit that it breaks.
    pub fn validate(&self) -> Result<(), RecordError> {
        match self {
            Self::Label(key, value) => validate_label(key, value.as_deref().unwrap_or_default()),
            Self::Register(name, value) => validate_register(name, value.as_deref().unwrap_or_default()),
            Self::Other(_, name) if name.len() > LABEL_KEY_BYTES_MAX => Err(RecordError::LabelKey(name.clone())),
            Self::Availability(_) | Self::Role(_) | Self::Removed | Self::Token(..) | Self::Ca(_) | Self::Other(..) => {
                Ok(())
            }
        }
    }
}

/// The conditions for using a join token. Every manager can check a secret with them, but cannot derive the secret from
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct TokenLimits {
    /// SHA-256 of the secret; `None` if the token was revoked.
    pub secret_digest: Option<[u8; 32]>,
    /// End of the token's validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// Allowed number of joins.
    pub max_uses: Option<u32>,
}

/// One step of a CA rotation. The next step may begin after all members have completed this one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct CaStep {
    /// The new CA's certificate, DER.
    pub certificate: Vec<u8>,
    /// What members do with the new CA.
    pub phase: CaPhase,
}

/// The phases of a CA rotation, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub enum CaPhase {
    /// Members trust the new CA and the old one, and get a certificate of the new one.
    Trust,
    /// Members use the new certificate.
    Use,
    /// Members trust only the new CA.
    Only,
}

impl CaPhase {
    /// The phase as a lower-case word.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Trust => "trust",
            Self::Use => "use",
            Self::Only => "only",
        }
    }
}

/// A spec entry, decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecEntry {
    /// The object that the entry applies to.
    pub subject: Subject,
    /// The field and its value.
    pub value: SpecValue,
    /// The reason that the operator has given.
    pub reason: Option<String>,
    /// The time by which the scheduler should have carried out the change, in milliseconds since the Unix epoch.
    /// gossipd only forwards it.
    pub deadline_ms: Option<u64>,
    /// The time of the change, and its signer.
    pub timestamp: Timestamp,
}

impl SpecEntry {
    /// The key of the entry.
    pub fn key(&self) -> SpecKey {
        SpecKey { subject: self.subject, field: self.value.field() }
    }

    /// Whether the entry deletes a label or register.
    pub const fn is_deletion(&self) -> bool {
        matches!(self.value, SpecValue::Label(_, None) | SpecValue::Register(_, None))
    }

    /// Whether a node pauses or drains itself with the entry.
    pub fn is_own_pause(&self) -> bool {
        self.subject == Subject::Node(self.timestamp.signer)
            && matches!(self.value, SpecValue::Availability(Availability::Pause | Availability::Drain))
    }

    /// The slot that the entry is stored in.
    pub fn slot(&self) -> Slot {
        let key = self.key();
        let has_own_slot = matches!(key.field, SpecField::Role | SpecField::Removed | SpecField::Ca);
        (key, has_own_slot.then_some(self.timestamp))
    }

    /// Checks every field against the limits of this module.
    ///
    /// # Errors
    /// The first field that breaks its limit.
    pub fn validate(&self) -> Result<(), RecordError> {
        if let Some(reason) = &self.reason
            && (reason.len() > REASON_BYTES_MAX || reason.chars().any(char::is_control))
        {
            return Err(RecordError::Reason(reason.clone()));
        }
        self.value.validate()
    }
}

/// Checks a label. Keys follow Docker's rules, values are any text without control characters.
///
/// # Errors
/// [`RecordError::LabelKey`] or [`RecordError::LabelValue`].
pub fn validate_label(key: &str, value: &str) -> Result<(), RecordError> {
    if !is_label_key(key) {
        return Err(RecordError::LabelKey(key.to_owned()));
    }
    if value.len() > LABEL_VALUE_BYTES_MAX || value.chars().any(char::is_control) {
        return Err(RecordError::LabelValue { key: key.to_owned(), value: value.to_owned() });
    }
    Ok(())
}

/// Checks a register. Names follow the rules of label keys.
fn validate_register(name: &str, value: &str) -> Result<(), RecordError> {
    if !is_label_key(name) {
        return Err(RecordError::RegisterName(name.to_owned()));
    }
    if value.len() > REGISTER_BYTES_MAX || value.chars().any(char::is_control) {
        return Err(RecordError::RegisterValue { name: name.to_owned(), bytes: value.len() });
    }
    Ok(())
}

fn is_label_key(key: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'/');
    let is_alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = key.as_bytes();
    bytes.len() <= LABEL_KEY_BYTES_MAX
        && is_alphanumeric(bytes.first())
        && is_alphanumeric(bytes.last())
        && bytes.iter().copied().all(allowed)
}

/// Formats a spec entry for the log: value, subject and signer.
#[derive(Debug, Clone, Copy)]
pub struct SpecText<'a>(pub &'a SpecEntry);

impl fmt::Display for SpecText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.value {
            SpecValue::Availability(availability) => write!(f, "availability {availability}")?,
            SpecValue::Role(role) => write!(f, "role {role}")?,
            SpecValue::Label(key, Some(value)) => write!(f, "label {key}={value}")?,
            SpecValue::Label(key, None) => write!(f, "no label {key}")?,
            SpecValue::Removed => f.write_str("removed")?,
            SpecValue::Token(role, _) => write!(f, "join token {role}")?,
            SpecValue::Ca(CaStep { phase, .. }) => write!(f, "{} a new CA", phase.word())?,
            SpecValue::Register(name, Some(_)) => write!(f, "register {name}")?,
            SpecValue::Register(name, None) => write!(f, "no register {name}")?,
            SpecValue::Other(number, name) => write!(f, "unknown field {number} {name}")?,
        }
        match self.0.subject {
            Subject::Cluster => f.write_str(" of the cluster")?,
            Subject::Node(node) => write!(f, " of {node}")?,
        }
        write!(f, " by {}", self.0.timestamp.signer)
    }
}

/// The spec of one node: its present spec entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSpec {
    /// The entry that sets the availability.
    pub availability: Option<Arc<SpecEntry>>,
    /// The entry that sets the role.
    pub role: Option<Arc<SpecEntry>>,
    /// Labels by key, without the removed ones: value and entry.
    pub labels: BTreeMap<String, (String, Arc<SpecEntry>)>,
}

impl NodeSpec {
    /// Collects the spec entries of one node. The caller must leave out entries of other subjects.
    pub fn collect<'a>(specs: impl IntoIterator<Item = &'a Arc<SpecEntry>>) -> Self {
        let mut out = Self::default();
        for spec in specs {
            match &spec.value {
                SpecValue::Availability(_) => out.availability = Some(Arc::clone(spec)),
                SpecValue::Role(_) => out.role = Some(Arc::clone(spec)),
                SpecValue::Label(key, Some(value)) => {
                    out.labels.insert(key.clone(), (value.clone(), Arc::clone(spec)));
                }
                SpecValue::Label(_, None)
                | SpecValue::Removed
                | SpecValue::Token(..)
                | SpecValue::Ca(_)
                | SpecValue::Register(..)
                | SpecValue::Other(..) => {}
            }
        }
        out
    }

    /// All spec entries of the node.
    pub fn all(&self) -> impl Iterator<Item = &SpecEntry> {
        let single = [&self.availability, &self.role].into_iter().flatten();
        single.chain(self.labels.values().map(|(_, spec)| spec)).map(|spec| &**spec)
    }

    /// The availability, if a spec entry sets it.
    pub fn availability(&self) -> Option<Availability> {
        match self.availability.as_ref()?.value {
            SpecValue::Availability(availability) => Some(availability),
            _ => None,
        }
    }

    /// The role, if a spec entry sets it.
    pub fn role(&self) -> Option<Role> {
        match self.role.as_ref()?.value {
            SpecValue::Role(role) => Some(role),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn invalid_labels_are_refused() {
        let cases: &[(&str, &str, bool)] = &[
            ("zone", "fra1", true),
            ("com.example/rack", "", true),
            ("zone", "größer", true),
            ("", "x", false),
            ("-zone", "x", false),
            ("zone-", "x", false),
            ("zo ne", "x", false),
            ("zone=a", "x", false),
            ("zone", "a\nb", false),
        ];
        for (key, value, ok) in cases {
            assert_eq!(validate_label(key, value).is_ok(), *ok, "{key:?}={value:?}");
        }
        assert!(validate_label(&"k".repeat(LABEL_KEY_BYTES_MAX + 1), "").is_err());
        assert!(validate_label("k", &"v".repeat(LABEL_VALUE_BYTES_MAX + 1)).is_err());
    }

    proptest! {
        #[test]
        fn every_wall_clock_time_has_a_successor(unix_ms: u64) {
            let at = Hlc::from_clock(unix_ms);
            prop_assert_eq!(at.ms(), unix_ms.min(CLOCK_MS_MAX));
            prop_assert!(at.next() > Some(at));
            prop_assert_eq!(Hlc::from_bits(at.bits()), at);
        }
    }
}
