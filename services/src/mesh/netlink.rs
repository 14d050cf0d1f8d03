//! The agent talks to netfilter without a program: that costs some microseconds, where `nft` takes milliseconds.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;

use rustix::io::{Errno, Result};
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, recv, send, socket_with};

/// `NFNL_SUBSYS_NFTABLES`
const NFTABLES: u8 = 10;
/// `NFT_MSG_NEWGEN` and `NFT_MSG_GETGEN`
const NEW_GENERATION: u16 = of_nftables(15);
const GET_GENERATION: u16 = of_nftables(16);
/// `NFT_MSG_GETTABLE`, `NFTA_TABLE_NAME` and `NFTA_TABLE_HANDLE`
const GET_TABLE: u16 = of_nftables(1);
const TABLE_NAME: u16 = 1;
const TABLE_HANDLE: u16 = 4;
/// `NFT_MSG_NEWCHAIN`, `NFT_MSG_GETCHAIN` and `NFT_MSG_GETRULE`
const NEW_CHAIN: u16 = of_nftables(3);
const GET_CHAIN: u16 = of_nftables(4);
const GET_RULE: u16 = of_nftables(7);
/// `NLM_F_DUMP`
pub(super) const ALL: u16 = 0x300;
/// `NFT_MSG_GETSETELEM`
const GET_ELEMENT: u16 = of_nftables(13);
/// `NFNL_MSG_BATCH_BEGIN` and `NFNL_MSG_BATCH_END`
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
/// `NLMSG_ERROR`
pub(super) const ERROR: u16 = 2;
/// `NFPROTO_INET` and `NFPROTO_BRIDGE`
pub(super) const INET: u8 = 1;
const BRIDGE: u8 = 7;
/// `NLA_F_NESTED`
const NESTED: u16 = 1 << 15;
/// `NLA_TYPE_MASK`
const TYPE_MASK: u16 = 0x3fff;
/// The header of a netlink message, and that of netfilter.
pub(super) const HEADERS_BYTES: usize = 20;
/// `NLM_F_REQUEST`
pub(super) const REQUEST: u16 = 1;

/// The number of the present rules; each transaction adds one. None: the kernel has no nftables, or does not tell.
pub(super) fn generation() -> Option<u32> {
    let answer = ask(GET_GENERATION, 0, &[]).ok()?;
    let is_generation = answer.get(4..6)? == NEW_GENERATION.to_ne_bytes();
    // After both headers, and that of the first attribute.
    answer.get(24..28).filter(|_| is_generation)?.try_into().ok().map(u32::from_be_bytes)
}

/// The number that the kernel has given to a table, by its family and name as `nft` writes them. None: there is no such table.
pub(super) fn table_number(table: &str) -> Option<u64> {
    let (family, name) = match table.split_once(' ')? {
        ("inet", name) => (INET, name),
        ("bridge", name) => (BRIDGE, name),
        _ => return None,
    };
    let answer = ask(GET_TABLE, family, &text(TABLE_NAME, name)).ok()?;
    if answer.get(4..6)? == ERROR.to_ne_bytes() {
        return None;
    }
    bytes(answer.get(HEADERS_BYTES..)?, TABLE_HANDLE).map(u64::from_be_bytes)
}

/// Whether a table of the family `inet` has a chain.
pub(super) fn has_chain(table: &str, chain: &str) -> bool {
    // The numbers are those of `NFTA_CHAIN_TABLE` and `NFTA_CHAIN_NAME`.
    ask(GET_CHAIN, INET, &[text(1, table), text(3, chain)].concat()).is_ok_and(|answer| is_of_kind(&answer, NEW_CHAIN))
}

/// Whether the first rule of a chain in a table of the family `inet` has an address.
pub(super) fn names_address(table: &str, chain: &str, address: Ipv4Addr) -> bool {
    // The numbers are those of `NFTA_RULE_TABLE`, `NFTA_RULE_CHAIN` and `NFTA_DATA_VALUE`.
    let (asked, wanted) = ([text(1, table), text(2, chain)].concat(), attribute(1, &address.octets()));
    let rules = sent(&message(GET_RULE, ALL, INET, &asked)).and_then(|socket| answer(&socket));
    rules.is_ok_and(|rules| rules.windows(wanted.len()).any(|bytes| bytes == wanted))
}

/// Whether a set in a table of the family `inet` is known to lack an address.
pub(super) fn lacks(table: &str, set: &str, address: Ipv4Addr) -> bool {
    // The numbers are those of `NFTA_DATA_VALUE`, `NFTA_SET_ELEM_KEY`, `NFTA_LIST_ELEM`, and `NFTA_SET_ELEM_LIST_*`.
    let key = value(1, &address.octets());
    let elements = nested(3, &[nested(1, &[key])]);
    let Ok(answer) = ask(GET_ELEMENT, INET, &[text(1, table), text(2, set), elements].concat()) else { return false };
    is_error(&answer, Errno::NOENT)
}

pub(super) fn is_of_kind(message: &[u8], kind: u16) -> bool {
    message.get(4..6) == Some(&kind.to_ne_bytes())
}

/// Whether an answer is this error.
pub(super) fn is_error(answer: &[u8], error: Errno) -> bool {
    is_of_kind(answer, ERROR) && answer.get(16..20) == Some(&(-error.raw_os_error()).to_ne_bytes())
}

/// Sends these messages as one transaction. Returns whether the kernel has applied it. A transaction above some 200 KB is too large for the socket.
pub(super) fn commit(messages: &[u8]) -> bool {
    let batch = [&message(BATCH_BEGIN, 0, 0, &[]), messages, &message(BATCH_END, 0, 0, &[])].concat();
    // The kernel answers only to report an error.
    sent(&batch).is_ok_and(|socket| answer(&socket) == Err(Errno::AGAIN))
}

/// The type of a message to nftables.
pub(super) const fn of_nftables(kind: u8) -> u16 {
    u16::from_be_bytes([NFTABLES, kind])
}

pub(super) fn message(kind: u16, flags: u16, family: u8, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADERS_BYTES + attributes.len()).unwrap_or(u32::MAX);
    let kind = [kind, REQUEST | flags].map(u16::to_ne_bytes).concat();
    // The kernel passes a batch to the subsystem in the last byte of the header. It ignores that byte in other messages.
    [&length.to_ne_bytes()[..], &kind, &[0; 8], &[family, 0, 0, NFTABLES], attributes].concat()
}

pub(super) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(super) fn nested(kind: u16, attributes: &[Vec<u8>]) -> Vec<u8> {
    attribute(NESTED | kind, &attributes.concat())
}

/// An attribute with a key, a mask or other data that nftables compares or stores.
pub(super) fn value(kind: u16, bytes: &[u8]) -> Vec<u8> {
    nested(kind, &[attribute(1, bytes)])
}

pub(super) fn number(kind: u16, value: u32) -> Vec<u8> {
    attribute(kind, &value.to_be_bytes())
}

pub(super) fn text(kind: u16, value: &str) -> Vec<u8> {
    attribute(kind, &[value.as_bytes(), &[0]].concat())
}

/// The value of the first attribute of a kind.
pub(super) fn find(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let [a, b, c, d] = *attributes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes([c, d]) & TYPE_MASK == wanted {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

pub(super) fn bytes<const N: usize>(attributes: &[u8], wanted: u16) -> Option<[u8; N]> {
    find(attributes, wanted)?.try_into().ok()
}

fn ask(kind: u16, family: u8, attributes: &[u8]) -> Result<Vec<u8>> {
    answer(&sent(&message(kind, 0, family, attributes))?)
}

pub(super) fn socket() -> Result<OwnedFd> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(NETFILTER))?;
    connect(&socket, &SocketAddrNetlink::new(0, 0))?;
    Ok(socket)
}

/// Returns the socket. The kernel has handled the messages by then.
pub(super) fn sent(messages: &[u8]) -> Result<OwnedFd> {
    let socket = socket()?;
    send(&socket, messages, SendFlags::empty())?;
    Ok(socket)
}

fn answer(socket: &OwnedFd) -> Result<Vec<u8>> {
    let mut answer = vec![0; 2_048];
    let (length, _) = recv(socket, &mut answer[..], RecvFlags::DONTWAIT)?;
    answer.truncate(length);
    Ok(answer)
}
