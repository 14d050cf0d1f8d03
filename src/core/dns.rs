//! DNS messages (RFC 1035) with EDNS (RFC 6891): reads a query, writes its answer. Any type of record can be asked for.
//!
//! The name servers of the daemon and of the services agent both use it. The question goes back byte for byte, because
//! resolvers compare it with their own.
#![allow(missing_docs, reason = "the names are those of the RFCs")]

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Largest datagram to a client without EDNS (RFC 1035).
const DATAGRAM_BYTES: usize = 512;
/// Largest datagram to another machine, as agreed on for DNS servers in 2020: no path fragments it.
const DATAGRAM_BYTES_MAX: u16 = 1_232;
/// Largest datagram to a container of this machine.
pub const BRIDGE_BYTES_MAX: u16 = 4_096;
/// Largest datagram to a loopback address: the limit of UDP over IPv4.
const LOOPBACK_BYTES_MAX: usize = 65_507;
const HEADER_BYTES: usize = 12;
/// Longest name, as it is sent.
const NAME_BYTES_MAX: usize = 255;
/// Length of the record that describes the sender's EDNS.
const EDNS_BYTES: usize = 11;
/// Names after this offset cannot be referred to.
const POINTER_MAX: usize = 0x3fff;

const FLAG_RESPONSE: u16 = 0x8000;
const FLAG_AUTHORITATIVE: u16 = 0x0400;
const FLAG_TRUNCATED: u16 = 0x0200;
const FLAG_RECURSION_AVAILABLE: u16 = 0x0080;
/// The operation, and the flags `RD` and `CD`: an answer repeats them.
const FLAGS_REPEATED: u16 = 0x7800 | 0x0100 | 0x0010;
/// EDNS flag `DO`: the client wants signatures. An answer repeats it (RFC 3225).
const FLAG_DNSSEC: u16 = 0x8000;

/// Types and classes of records.
pub mod kind {
    pub const A: u16 = 1;
    pub const SOA: u16 = 6;
    pub const PTR: u16 = 12;
    pub const AAAA: u16 = 28;
    pub const SRV: u16 = 33;
    pub const OPT: u16 = 41;
    pub const ANY: u16 = 255;
    pub const CLASS_IN: u16 = 1;
    pub const CLASS_ANY: u16 = 255;
}

/// How an answer gets to its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// UDP, perhaps to another machine.
    Datagram,
    /// UDP to a loopback address.
    Loopback,
    /// UDP to a container of this machine.
    Bridge,
    /// TCP.
    Stream,
}

/// Result of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum Code {
    Ok = 0,
    FormatError = 1,
    ServerFailure = 2,
    /// The name does not exist.
    NoName = 3,
    NotImplemented = 4,
    Refused = 5,
    /// The version of EDNS is not known.
    BadVersion = 16,
}

/// A query. Fields that could not be read are missing.
#[derive(Debug, PartialEq, Eq)]
pub struct Query<'a> {
    pub id: u16,
    flags: u16,
    question: Option<Question<'a>>,
    edns: Option<Edns>,
    is_complete: bool,
}

/// What a query asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question<'a> {
    /// The name in lower case, without a dot at the end.
    pub name: String,
    pub kind: u16,
    pub class: u16,
    bytes: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Edns {
    datagram_bytes: u16,
    version: u8,
    flags: u16,
}

/// Reads a message from its start.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.at..self.at.checked_add(count)?)?;
        self.at += count;
        Some(taken)
    }

    fn u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    /// Reads a name, and adds its labels to `text`. A name that refers to an earlier one ends there.
    fn name(&mut self, mut text: Option<&mut String>) -> Option<()> {
        loop {
            match self.take(1)? {
                [0] => return Some(()),
                [length @ 1..=63] => {
                    let label = String::from_utf8_lossy(self.take(usize::from(*length))?);
                    if let Some(text) = &mut text {
                        text.push_str(if text.is_empty() { "" } else { "." });
                        // A dot inside of a label separates nothing.
                        text.push_str(&label.to_ascii_lowercase().replace('.', "\\."));
                    }
                }
                // A question comes first, so there is nothing that it could refer to.
                [192..=255] if text.is_none() => return self.take(1).map(drop),
                _ => return None,
            }
        }
    }

    fn question(&mut self) -> Option<Question<'a>> {
        let (start, mut name) = (self.at, String::new());
        self.name(Some(&mut name)).filter(|()| self.at - start <= NAME_BYTES_MAX)?;
        let (kind, class) = (self.u16()?, self.u16()?);
        Some(Question { name, kind, class, bytes: self.bytes.get(start..self.at)? })
    }

    /// Reads a record. Returns its contents if it describes the client's EDNS.
    fn record(&mut self) -> Option<Option<Edns>> {
        self.name(None)?;
        let (kind, datagram_bytes) = (self.u16()?, self.u16()?);
        let [_, version] = *self.take(2)? else { return None };
        let (flags, length) = (self.u16()?, self.u16()?);
        self.take(usize::from(length))?;
        Some((kind == kind::OPT).then_some(Edns { datagram_bytes, version, flags }))
    }
}

impl<'a> Query<'a> {
    /// Reads a query. `None`: it is a response, or less than a header.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader { bytes, at: 0 };
        let (id, flags, questions) = (reader.u16()?, reader.u16()?, reader.u16()?);
        let records = u32::from(reader.u16()?) + u32::from(reader.u16()?) + u32::from(reader.u16()?);
        if flags & FLAG_RESPONSE != 0 {
            return None;
        }
        let mut query = Self { id, flags, question: None, edns: None, is_complete: false };
        query.is_complete = query.read(&mut reader, questions, records).is_some();
        Some(query)
    }

    fn read(&mut self, reader: &mut Reader<'a>, questions: u16, records: u32) -> Option<()> {
        if questions == 1 {
            self.question = Some(reader.question()?);
        }
        for _ in 0..records {
            if let Some(edns) = reader.record()?
                && self.edns.replace(edns).is_some()
            {
                return None;
            }
        }
        (questions == 1).then_some(())
    }

    /// What is asked.
    ///
    /// # Errors
    /// Why there can be no answer.
    pub fn question(&self) -> Result<&Question<'a>, Code> {
        match &self.question {
            _ if self.flags & 0x7800 != 0 => Err(Code::NotImplemented),
            _ if self.edns.is_some_and(|edns| edns.version > 0) => Err(Code::BadVersion),
            Some(question) if self.is_complete => Ok(question),
            _ => Err(Code::FormatError),
        }
    }

    /// Bytes that the answer may have.
    pub fn answer_bytes_max(&self, transport: Transport) -> usize {
        let accepted = self.edns.map_or(DATAGRAM_BYTES, |edns| usize::from(edns.datagram_bytes));
        match transport {
            Transport::Datagram => accepted.clamp(DATAGRAM_BYTES, usize::from(DATAGRAM_BYTES_MAX)),
            Transport::Loopback => accepted.clamp(DATAGRAM_BYTES, LOOPBACK_BYTES_MAX),
            Transport::Bridge => accepted.clamp(DATAGRAM_BYTES, usize::from(BRIDGE_BYTES_MAX)),
            Transport::Stream => usize::MAX,
        }
    }
}

/// The contents of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    Address(IpAddr),
    /// The name of an address.
    Name(String),
    Service {
        /// Clients use the lowest one that answers.
        priority: u16,
        weight: u16,
        port: u16,
        target: String,
    },
    /// The start of the zone: its serial number, and the seconds for which a negative answer may be cached.
    Zone {
        domain: String,
        serial: u32,
        negative_ttl_s: u32,
    },
}

impl Data {
    /// The type of its record.
    pub const fn kind(&self) -> u16 {
        match self {
            Self::Address(IpAddr::V4(_)) => kind::A,
            Self::Address(IpAddr::V6(_)) => kind::AAAA,
            Self::Name(_) => kind::PTR,
            Self::Service { .. } => kind::SRV,
            Self::Zone { .. } => kind::SOA,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub owner: String,
    pub ttl_s: u32,
    pub data: Data,
}

/// An answer. It is complete, or marked as truncated.
#[derive(Debug, Default)]
pub struct Answer {
    pub answers: Vec<Record>,
    pub authority: Vec<Record>,
    /// Records that save the client a query. They are left out if there is no room.
    pub additional: Vec<Record>,
    /// The server is that of containers: it offers recursion, and takes datagrams of [`BRIDGE_BYTES_MAX`].
    pub is_for_containers: bool,
}

/// Writes an error without records.
pub fn fail(query: &Query<'_>, code: Code) -> Vec<u8> {
    Answer::default().write(query, code, false, usize::MAX)
}

/// Whether a written answer is marked as truncated.
pub fn is_truncated(answer: &[u8]) -> bool {
    Reader { bytes: answer, at: 2 }.u16().is_some_and(|flags| flags & FLAG_TRUNCATED != 0)
}

/// What the header of another server's answer says about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is no answer to this query.
    Other,
    /// The server cannot tell. The next server may.
    Failure,
    NoName,
    Answer,
}

/// Reads the header of an answer to `query`.
pub fn outcome(query: &[u8], answer: &[u8]) -> Outcome {
    let flags = Reader { bytes: answer, at: 2 }.u16().unwrap_or_default();
    if answer.len() < HEADER_BYTES || answer.get(..2) != query.get(..2) || flags & FLAG_RESPONSE == 0 {
        return Outcome::Other;
    }
    match flags & 0xf {
        0 => Outcome::Answer,
        3 => Outcome::NoName,
        _ => Outcome::Failure,
    }
}

impl Answer {
    /// Writes the answer to a query, with `bytes_max` bytes at most.
    pub fn write(&self, query: &Query<'_>, code: Code, is_authoritative: bool, bytes_max: usize) -> Vec<u8> {
        let mut writer = Writer { bytes: vec![0; HEADER_BYTES], names: BTreeMap::new() };
        if let Some(question) = &query.question {
            writer.names.insert(question.name.clone(), HEADER_BYTES);
            writer.bytes.extend(question.bytes);
        }
        let room = bytes_max.min(usize::from(u16::MAX)).saturating_sub(query.edns.map_or(0, |_| EDNS_BYTES));
        let mut counts = [0_u16; 3];
        let mut flags = FLAG_RESPONSE | query.flags & FLAGS_REPEATED | code as u16 & 0xf;
        flags |= if is_authoritative { FLAG_AUTHORITATIVE } else { 0 };
        flags |= if self.is_for_containers { FLAG_RECURSION_AVAILABLE } else { 0 };
        let sections = [&self.answers, &self.authority, &self.additional];
        let records = sections
            .iter()
            .enumerate()
            .flat_map(|(section, records)| records.iter().map(move |record| (section, record)));
        for (section, record) in records {
            let end = writer.bytes.len();
            writer.record(record);
            if writer.bytes.len() > room {
                writer.bytes.truncate(end);
                flags |= if section < 2 { FLAG_TRUNCATED } else { 0 };
                break;
            }
            counts.get_mut(section).into_iter().for_each(|count| *count += 1);
        }
        if let Some(edns) = query.edns {
            let datagram_bytes = if self.is_for_containers { BRIDGE_BYTES_MAX } else { DATAGRAM_BYTES_MAX };
            writer.bytes.push(0);
            [kind::OPT, datagram_bytes, code as u16 >> 4 << 8, edns.flags & FLAG_DNSSEC, 0]
                .into_iter()
                .for_each(|field| writer.u16(field));
            counts[2] += 1;
        }
        let header = [query.id, flags, u16::from(query.question.is_some()), counts[0], counts[1], counts[2]];
        let header = header.into_iter().flat_map(u16::to_be_bytes);
        writer.bytes.iter_mut().zip(header).for_each(|(byte, value)| *byte = value);
        writer.bytes
    }
}

struct Writer {
    bytes: Vec<u8>,
    /// Where a name stands, in lower case.
    names: BTreeMap<String, usize>,
}

impl Writer {
    fn u16(&mut self, value: u16) {
        self.bytes.extend(value.to_be_bytes());
    }

    fn u32(&mut self, value: u32) {
        self.bytes.extend(value.to_be_bytes());
    }

    /// Writes a name in full.
    fn name(&mut self, name: &str) {
        self.names.entry(name.to_owned()).or_insert(self.bytes.len());
        for label in name.split('.').filter(|label| !label.is_empty()) {
            // A longer label cannot be sent.
            let label = label.as_bytes().get(..label.len().min(63)).unwrap_or_default();
            self.bytes.push(u8::try_from(label.len()).unwrap_or_default());
            self.bytes.extend(label);
        }
        self.bytes.push(0);
    }

    /// Writes a name, or where it stands already.
    fn owner(&mut self, name: &str) {
        match self.names.get(name).and_then(|at| u16::try_from(*at).ok()).filter(|at| usize::from(*at) <= POINTER_MAX) {
            Some(at) => self.u16(0xc000 | at),
            None => self.name(name),
        }
    }

    fn record(&mut self, Record { owner, ttl_s, data }: &Record) {
        self.owner(owner);
        self.u16(data.kind());
        self.u16(kind::CLASS_IN);
        self.u32(*ttl_s);
        let length_at = self.bytes.len();
        self.u16(0);
        match data {
            Data::Address(IpAddr::V4(address)) => self.bytes.extend(address.octets()),
            Data::Address(IpAddr::V6(address)) => self.bytes.extend(address.octets()),
            Data::Name(name) => self.name(name),
            Data::Service { priority, weight, port, target } => {
                [*priority, *weight, *port].into_iter().for_each(|field| self.u16(field));
                self.name(target);
            }
            Data::Zone { domain, serial, negative_ttl_s } => {
                self.name(&format!("ns.{domain}"));
                self.name(&format!("hostmaster.{domain}"));
                // Refresh, retry, expire: for secondary servers, which there are not.
                [*serial, 3_600, 600, 86_400, *negative_ttl_s].into_iter().for_each(|field| self.u32(field));
            }
        }
        let length = u16::try_from(self.bytes.len() - length_at - 2).unwrap_or_default().to_be_bytes();
        self.bytes.iter_mut().skip(length_at).zip(length).for_each(|(byte, value)| *byte = value);
    }
}
