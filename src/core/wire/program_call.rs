//! A request to a program on another node, over TLS.
//!
//! The reply has a text first: empty if the program has accepted the request, otherwise why there is no answer. After an empty text
//! come the bytes of the program's answer, without a frame, until the connection ends. In a two-way call (protocol 4), the caller's input
//! follows in the same way, until the caller closes its half of the connection.

use bincode::{Decode, Encode};

use super::codec::{self, DecodeError};
use super::protocol::Protocol;

/// A request to a program.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ProgramCall {
    /// The task of the endpoint that names the program's socket.
    pub task: String,
    /// What the program gets.
    pub request: String,
}

impl ProgramCall {
    /// The protocol that has added two-way calls.
    pub const TWO_WAY: Protocol = Protocol(4);

    /// Encodes the request.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode_message(Protocol::OLDEST, self)
    }

    /// Encodes the request of a two-way call.
    pub fn to_two_way_bytes(&self) -> Vec<u8> {
        codec::encode_message(Self::TWO_WAY, self)
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// [`DecodeError`] if this version does not speak the protocol, or the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode_message("program call", bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_call() {
        let call = ProgramCall { task: "echo".to_owned(), request: "hi".to_owned() };
        assert_eq!(call.to_bytes(), b"\x01\x04echo\x02hi");
        assert_eq!(call.to_two_way_bytes(), b"\x04\x04echo\x02hi");
        assert_eq!(ProgramCall::from_bytes(&call.to_bytes()), Ok(call));
    }

    proptest! {
        #[test]
        fn decoding_any_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = ProgramCall::from_bytes(&bytes);
        }
    }
}
