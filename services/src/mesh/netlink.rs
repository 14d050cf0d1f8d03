//! Two questions to nftables that cost some microseconds, where `nft` takes milliseconds.

use std::net::Ipv4Addr;

use rustix::io::{Errno, Result};
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, recv, send, socket_with};

/// `NFT_MSG_NEWGEN` and `NFT_MSG_GETGEN`, with the number of nftables.
const NEW_GENERATION: u16 = 10 << 8 | 15;
const GET_GENERATION: u16 = 10 << 8 | 16;
/// `NFT_MSG_GETSETELEM`
const GET_ELEMENT: u16 = 10 << 8 | 13;
/// `NLMSG_ERROR`
const ERROR: u16 = 2;
/// `NFPROTO_INET`
const INET: u8 = 1;
/// `NLA_F_NESTED`
const NESTED: u16 = 1 << 15;
/// The header of a netlink message, and that of netfilter.
const HEADERS_BYTES: usize = 20;
/// `NLM_F_REQUEST`
const REQUEST: u16 = 1;

/// The number of the present rules; each transaction adds one. None: the kernel has no nftables, or does not tell.
pub(super) fn generation() -> Option<u32> {
    let answer = ask(GET_GENERATION, 0, &[]).ok()?;
    let is_generation = answer.get(4..6)? == NEW_GENERATION.to_ne_bytes();
    // After both headers, and that of the first attribute.
    answer.get(24..28).filter(|_| is_generation)?.try_into().ok().map(u32::from_be_bytes)
}

/// Whether a set in a table of the family `inet` is known to lack an address.
pub(super) fn lacks(table: &str, set: &str, address: Ipv4Addr) -> bool {
    let name = |kind, name: &str| attribute(kind, &[name.as_bytes(), &[0]].concat());
    // The numbers are those of `NFTA_DATA_VALUE`, `NFTA_SET_ELEM_KEY`, `NFTA_LIST_ELEM`, and `NFTA_SET_ELEM_LIST_*`.
    let key = attribute(NESTED | 1, &attribute(1, &address.octets()));
    let elements = attribute(NESTED | 3, &attribute(NESTED | 1, &key));
    let Ok(answer) = ask(GET_ELEMENT, INET, &[name(1, table), name(2, set), elements].concat()) else { return false };

    let no_entry = -Errno::NOENT.raw_os_error();
    answer.get(4..6) == Some(&ERROR.to_ne_bytes()) && answer.get(16..20) == Some(&no_entry.to_ne_bytes())
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn ask(kind: u16, family: u8, attributes: &[u8]) -> Result<Vec<u8>> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(NETFILTER))?;
    connect(&socket, &SocketAddrNetlink::new(0, 0))?;
    let length = u32::try_from(HEADERS_BYTES + attributes.len()).map_err(|_| Errno::MSGSIZE)?;
    let kind = [kind, REQUEST].map(u16::to_ne_bytes).concat();
    send(
        &socket,
        &[&length.to_ne_bytes()[..], &kind, &[0; 8], &[family, 0, 0, 0], attributes].concat(),
        SendFlags::empty(),
    )?;
    let mut answer = vec![0; 256];
    // The kernel has answered by now.
    let (length, _) = recv(&socket, &mut answer[..], RecvFlags::DONTWAIT)?;
    answer.truncate(length);
    Ok(answer)
}
