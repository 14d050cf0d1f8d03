//! The values of the daemon's registers. Each has one way to parse it, and one way to print it.

use std::collections::BTreeMap;

use super::names::{AUTOLOCK, CERT_EXPIRY, LOST_MANAGERS, UNLOCK_KEY};
use crate::record::NodeId;

/// The value of a register with a fixed name.
pub trait Register: Sized {
    /// The name of the register.
    const NAME: &str;

    /// None: the text has another form.
    fn parse(text: &str) -> Option<Self>;

    /// The text in the register.
    fn print(&self) -> String;
}

/// The validity of new certificates, in seconds. Without the register, managers keep the value of `init`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertExpiry(pub u64);

impl Register for CertExpiry {
    const NAME: &str = CERT_EXPIRY;

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }

    fn print(&self) -> String {
        self.0.to_string()
    }
}

/// Whether managers seal their secrets. A manager that lacks the register stays sealed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Autolock {
    /// They do not.
    Off,
    /// They do, with the unlock key that has this id.
    Key(String),
}

impl Autolock {
    const OFF: &str = "off";
}

impl Register for Autolock {
    const NAME: &str = AUTOLOCK;

    fn parse(text: &str) -> Option<Self> {
        Some(if text == Self::OFF { Self::Off } else { Self::Key(text.to_owned()) })
    }

    fn print(&self) -> String {
        match self {
            Self::Off => Self::OFF.to_owned(),
            Self::Key(id) => id.clone(),
        }
    }
}

/// `CA:ID:KEY`: the unlock key, encrypted with the private key of a CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappedKey {
    /// The tag of the CA.
    pub ca: u32,
    /// The id of the unlock key.
    pub id: String,
    /// The encrypted key.
    pub key: String,
}

impl Register for WrappedKey {
    const NAME: &str = UNLOCK_KEY;

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(':');
        Some(Self { ca: parts.next()?.parse().ok()?, id: parts.next()?.to_owned(), key: parts.next()?.to_owned() })
    }

    fn print(&self) -> String {
        format!("{}:{}:{}", self.ca, self.id, self.key)
    }
}

/// A manager that has failed, and whose disk has the key of a CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostManager {
    /// The tag of the CA.
    pub ca: u32,
    /// Without spaces.
    pub hostname: String,
}

/// Entries `ID:CA:HOSTNAME`, separated by spaces. Entries of another form are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LostManagers(pub BTreeMap<NodeId, LostManager>);

impl Register for LostManagers {
    const NAME: &str = LOST_MANAGERS;

    fn parse(text: &str) -> Option<Self> {
        let entry = |text: &str| {
            let mut parts = text.splitn(3, ':');
            let (id, ca) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            Some((id, LostManager { ca, hostname: parts.next()?.to_owned() }))
        };
        Some(Self(text.split(' ').filter_map(entry).collect()))
    }

    fn print(&self) -> String {
        let entries = self.0.iter().map(|(id, LostManager { ca, hostname })| format!("{id}:{ca}:{hostname}"));
        entries.collect::<Vec<_>>().join(" ")
    }
}

/// Parses a text as each register, and checks that what it prints means the same. For tests and fuzz targets.
pub fn prints_what_it_parses(text: &str) -> bool {
    fn holds<R: Register + PartialEq>(text: &str) -> bool {
        R::parse(text).is_none_or(|value| R::parse(&value.print()) == Some(value))
    }
    holds::<CertExpiry>(text) && holds::<Autolock>(text) && holds::<WrappedKey>(text) && holds::<LostManagers>(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_value_is_printed_as_it_was_understood(
            words in prop::collection::vec(prop::sample::select(&["bj8muio9ov1wkkxg7ts1lqozc:", "7:", "+7", "off", "ä", ":", " "][..]), 0..12)
        ) {
            prop_assert!(prints_what_it_parses(&words.concat()));
        }
    }
}
