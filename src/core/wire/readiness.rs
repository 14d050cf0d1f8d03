//! What the responder of a sync says about its own lists.
//!
//! A node whose lists may be incomplete replaces the first half of the digest of its endpoint tables with a mark. No message is new, so
//! the answer costs no round trip.

use super::rpc::Digest;

/// In the order of their worth to a requester.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// It waits for members that it, or the node that it has synced with, knew before a start.
    Waiting,
    /// It has not synced yet, and remembers no member.
    New,
    /// Its lists are complete, or its version does not tell.
    Complete,
}

const WAITING: [u8; 8] = *b"\xffwaiting";
const NEW: [u8; 8] = *b"\xffnewnode";

impl Readiness {
    /// The digest that a responder sends for its tables.
    pub fn mark(self, mut digest: Digest) -> Digest {
        let mark = match self {
            Self::Waiting => WAITING,
            Self::New => NEW,
            Self::Complete => return digest,
        };
        if let Some(first) = digest.first_chunk_mut() {
            *first = mark;
        }
        digest
    }

    /// What the digest of a responder says.
    pub fn of(digest: Digest) -> Self {
        match digest.first_chunk() {
            Some(&WAITING) => Self::Waiting,
            Some(&NEW) => Self::New,
            _ => Self::Complete,
        }
    }

    /// Whether a responder has the tables of the requester, whatever its readiness.
    pub fn is_same(own: Digest, theirs: Digest) -> bool {
        Self::of(theirs).mark(own) == theirs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marked_digest_tells_the_readiness_and_still_shows_a_difference() {
        let (own, other) = ([1; 16], [2; 16]);
        for readiness in [Readiness::Waiting, Readiness::New, Readiness::Complete] {
            assert_eq!(Readiness::of(readiness.mark(own)), readiness);
            assert!(Readiness::is_same(own, readiness.mark(own)) && !Readiness::is_same(own, readiness.mark(other)));
        }
    }

    #[test]
    fn marks_have_their_bytes_on_the_wire() {
        assert_eq!(&Readiness::Waiting.mark([7; 16]), b"\xffwaiting\x07\x07\x07\x07\x07\x07\x07\x07");
        assert_eq!(&Readiness::New.mark([7; 16]), b"\xffnewnode\x07\x07\x07\x07\x07\x07\x07\x07");
        assert_eq!(Readiness::Complete.mark([7; 16]), [7; 16]);
    }
}
