//! Encoding with bincode, with limits and versions. All other modules encode and decode through these functions.
//!
//! The layout is bincode 2 "standard": little-endian, with variable-length integers.
//!
//! A record that later versions may extend (node metadata, endpoint, attachment, spec entry) has a *body*:
//! `format u8 | fields`. Nodes store and forward bodies as bytes, and read them with [`decode_body`], also if another
//! version of gossipd has written them.

use bincode::config::{Configuration, Limit, standard};

use super::protocol::{self, Protocol};
use crate::record::format::Format;

/// Memory that decoding a value from a datagram may claim, in bytes.
pub const DATAGRAM_LIMIT: usize = 4 * 1024;
/// The same for an item of a section, which may fill a jumbo frame. Lists claim more memory than they have bytes.
pub const SECTION_LIMIT: usize = 32 * 1024;
/// Memory that decoding a node's metadata may claim, in bytes.
pub const RECORD_LIMIT: usize = 64 * 1024;
/// Memory that decoding a message of an authenticated member may claim, in bytes. It is enough for 10,000 members with
/// full metadata.
pub const STREAM_LIMIT: usize = 64 * 1024 * 1024;

/// Bytes cannot be decoded. The sender is at fault; no state was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not of the expected type, are truncated, or exceed the memory limit.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// Bytes follow the value.
    #[error("{left} bytes left over after {what}")]
    Trailing {
        /// What was decoded.
        what: &'static str,
        /// The number of bytes that follow it.
        left: usize,
    },
    /// There is no such format.
    #[error("{what} version {version} is not supported")]
    Version {
        /// What should be decoded.
        what: &'static str,
        /// The format's version.
        version: u8,
    },
    /// This version does not speak the message's protocol. The text is for the sender.
    #[error("{}", protocol::refusal(*.0, Protocol::SPOKEN))]
    Protocol(Protocol),
    /// The decoded value breaks a limit.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

const fn config<const LIMIT: usize>()
-> Configuration<bincode::config::LittleEndian, bincode::config::Varint, Limit<LIMIT>> {
    standard().with_limit::<LIMIT>()
}

/// Appends the encoding of `value` to `out`.
pub fn encode_into(value: &impl bincode::Encode, out: &mut Vec<u8>) {
    struct Append<'a>(&'a mut Vec<u8>);
    impl bincode::enc::write::Writer for Append<'_> {
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            self.0.extend_from_slice(bytes);
            Ok(())
        }
    }
    // The encoded types have no field that bincode refuses (`RefCell`, iterators without length), and the writer cannot
    // fail.
    let written = bincode::encode_into_writer(value, Append(out), standard());
    if crate::CHECKS_INVARIANTS {
        assert!(written.is_ok(), "encoding into memory failed: {written:?}");
    }
}

/// Encodes `value`.
pub fn encode(value: &impl bincode::Encode) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    encode_into(value, &mut out);
    out
}

/// Decodes one value at the start of `bytes`, and returns it with its encoded length. Ignores the bytes after it.
///
/// # Errors
/// [`DecodeError::Malformed`] if `bytes` do not start with a `T`.
pub fn decode_prefix<T: bincode::Decode<()>, const LIMIT: usize>(
    what: &'static str,
    bytes: &[u8],
) -> Result<(T, usize), DecodeError> {
    bincode::decode_from_slice(bytes, config::<LIMIT>()).map_err(|_| DecodeError::Malformed(what))
}

/// Decodes one value from all of `bytes`.
///
/// # Errors
/// [`DecodeError::Malformed`], or [`DecodeError::Trailing`] if bytes follow the value.
pub fn decode<T: bincode::Decode<()>, const LIMIT: usize>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, used) = decode_prefix::<T, LIMIT>(what, bytes)?;
    if used == bytes.len() { Ok(value) } else { Err(DecodeError::Trailing { what, left: bytes.len() - used }) }
}

/// Encodes a record in this format.
pub fn encode_body(format: u8, record: &impl bincode::Encode) -> Vec<u8> {
    let mut body = vec![format];
    encode_into(record, &mut body);
    body
}

/// Decodes a record of any format. `latest` is the latest format that this version knows: of a later one it reads the fields
/// that it knows. Fields that are younger than the record have their default values
/// ([`Since`](crate::record::format::Since)).
///
/// # Errors
/// [`DecodeError`] if the body is malformed or has more than `bytes_max` bytes.
pub fn decode_body<T: bincode::Decode<Format>, const LIMIT: usize>(
    what: &'static str,
    body: &[u8],
    latest: u8,
    bytes_max: usize,
) -> Result<T, DecodeError> {
    let (format, fields) = body.split_first().ok_or(DecodeError::Malformed(what))?;
    if *format == 0 {
        return Err(DecodeError::Version { what, version: 0 });
    }
    if body.len() > bytes_max {
        return Err(DecodeError::Invalid(what));
    }
    let decoded = bincode::decode_from_slice_with_context(fields, config::<LIMIT>(), Format(*format));
    let (record, used) = decoded.map_err(|_| DecodeError::Malformed(what))?;
    if *format <= latest && used != fields.len() {
        return Err(DecodeError::Trailing { what, left: fields.len() - used });
    }
    Ok(record)
}

/// Encodes a message over TLS: the protocol, then the value.
pub fn encode_message(protocol: Protocol, message: &impl bincode::Encode) -> Vec<u8> {
    let mut out = vec![protocol.0];
    encode_into(message, &mut out);
    out
}

/// Encodes the reply to a request, in the protocol of the request.
pub fn encode_reply(request: &[u8], reply: &impl bincode::Encode) -> Vec<u8> {
    encode_message(request.first().map_or(Protocol::OLDEST, |protocol| Protocol(*protocol)), reply)
}

/// Decodes a message of any protocol that this version speaks.
///
/// # Errors
/// [`DecodeError`] if this version does not speak the protocol, or the bytes are malformed.
pub fn decode_message<T: bincode::Decode<()>>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Malformed(what)),
        Some((protocol, body)) if Protocol(*protocol).is_spoken() => decode::<T, STREAM_LIMIT>(what, body),
        Some((protocol, _)) => Err(DecodeError::Protocol(Protocol(*protocol))),
    }
}

#[cfg(test)]
mod tests {
    use bincode::{Decode, Encode};
    use proptest::prelude::*;

    use super::*;
    use crate::record::format::Since;

    /// A record as three versions of gossipd know it.
    #[derive(Debug, Clone, PartialEq, Encode, Decode)]
    struct First {
        name: String,
    }

    #[derive(Debug, Clone, PartialEq, Encode, Decode)]
    #[bincode(decode_context = "Format")]
    struct Second {
        name: String,
        weight: Since<2, u32>,
    }

    #[derive(Debug, Clone, PartialEq, Encode, Decode)]
    #[bincode(decode_context = "Format")]
    struct Third {
        name: String,
        weight: Since<2, u32>,
        zone: Since<3, Option<String>>,
    }

    const BYTES_MAX: usize = 100;

    fn read<T: Decode<Format>>(latest: u8, body: &[u8]) -> Result<T, DecodeError> {
        decode_body::<T, DATAGRAM_LIMIT>("record", body, latest, BYTES_MAX)
    }

    #[test]
    fn each_version_reads_records_of_each_other_one() {
        let name = || "web".to_owned();
        let [first, second, third] = [
            encode_body(1, &First { name: name() }),
            encode_body(2, &Second { name: name(), weight: Since(300) }),
            encode_body(3, &Third { name: name(), weight: Since(300), zone: Since(Some("fra1".to_owned())) }),
        ];
        for body in [&first, &second, &third] {
            assert_eq!(read(1, body), Ok(First { name: name() }));
        }
        for (body, weight) in [(&first, 0), (&second, 300), (&third, 300)] {
            assert_eq!(read(2, body), Ok(Second { name: name(), weight: Since(weight) }));
        }
        for (body, weight, zone) in [(&first, 0, None), (&second, 300, None), (&third, 300, Some("fra1".to_owned()))] {
            assert_eq!(read(3, body), Ok(Third { name: name(), weight: Since(weight), zone: Since(zone) }));
        }
    }

    #[test]
    fn damaged_bodies_are_refused() {
        let body = encode_body(2, &Second { name: "web".to_owned(), weight: Since(300) });
        for end in 1..body.len() {
            assert_eq!(read::<Second>(2, &body[..end]), Err(DecodeError::Malformed("record")), "{end}");
        }
        // A field that the format does not have.
        let too_old = [&[1], &body[1..]].concat();
        assert_eq!(read::<Second>(2, &too_old), Err(DecodeError::Trailing { what: "record", left: 3 }));
        assert_eq!(read::<Second>(2, &[]), Err(DecodeError::Malformed("record")));
        assert_eq!(read::<Second>(2, &[0, 0]), Err(DecodeError::Version { what: "record", version: 0 }));
        let long = encode_body(1, &First { name: "w".repeat(BYTES_MAX) });
        assert_eq!(read::<First>(1, &long), Err(DecodeError::Invalid("record")));
    }

    proptest! {
        #[test]
        fn decoding_any_body_does_not_panic(body in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = (read::<First>(1, &body), read::<Third>(3, &body));
        }
    }
}
