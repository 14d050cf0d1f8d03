//! Protections that an id carries. Every version keeps the id of an object and each reference to it. So the protection outlives a write by
//! an earlier version, and a network that is gone.
//!
//! ```text
//! k94opoyzv13rlu9btjg 1 g4pr0     19 random digits, the protections, and the mark
//! ```
//! A service with the mark is [separated](super::document::Document::is_separated).
//!
//! The virtual address cannot be the only sign of that, as another manager can delete it.

/// What such an id ends with. One random id in 500 million looks like it.
const MARK: &str = "g4pr0";
const RANDOM_DIGITS: usize = 19;

/// What an overlay network promises.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Protections {
    /// Its containers reach nothing else.
    pub(crate) is_internal: bool,
    pub(crate) is_encrypted: bool,
}

impl Protections {
    /// What is assumed of a network about which nothing is known. Encryption would stop the tasks of a cluster without WireGuard.
    pub(crate) const UNKNOWN: Self = Self { is_internal: true, is_encrypted: false };

    /// The protections in an id. None: an earlier version has made the id.
    pub(crate) fn of(id: &str) -> Option<Self> {
        let [bits @ b'0'..=b'3'] = *id.strip_suffix(MARK)?.get(RANDOM_DIGITS..)?.as_bytes() else { return None };
        Some(Self { is_internal: bits & 1 != 0, is_encrypted: bits & 2 != 0 })
    }

    /// A random id with these protections.
    pub(crate) fn mark(self, id: &str) -> String {
        let bits = u8::from(self.is_internal) + 2 * u8::from(self.is_encrypted);
        format!("{}{bits}{MARK}", id.get(..RANDOM_DIGITS).unwrap_or(id))
    }

    /// The protections that either has.
    pub(crate) const fn or(self, other: Self) -> Self {
        Self {
            is_internal: self.is_internal || other.is_internal,
            is_encrypted: self.is_encrypted || other.is_encrypted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::id;

    #[test]
    fn marked_id_has_the_released_bytes() {
        let (internal, marked) =
            (Protections { is_internal: true, is_encrypted: false }, testkit::contract::line("marked id"));
        assert_eq!(
            (internal.mark("k94opoyzv13rlu9btjg000000").as_str(), Protections::of(marked)),
            (marked, Some(internal))
        );
    }

    #[test]
    fn marked_id_has_its_protections_and_the_length_of_any_id() {
        for number in (0..1_000_u128).map(|n| n.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645)) {
            let protections = Protections { is_internal: number & 1 != 0, is_encrypted: number & 2 != 0 };
            let marked = protections.mark(&id(number));
            assert_eq!((Protections::of(&marked), marked.len()), (Some(protections), 25));
            assert_eq!([&id(number), "back-1g4pr0", "ääääääääää1g4pr0"].map(Protections::of), [None; 3]);
        }
    }
}
