//! The connections that the kernel tracks, as netlink messages. The names in comments are those of the kernel's `nfnetlink_conntrack.h`.
//!
//! The program `conntrack` reads all connections for each deletion. Here, one listing is read part by part, and each flow is deleted by its key.

use std::net::{IpAddr, SocketAddr};

use rustix::io::{Errno, Result};
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::netlink::{self, ERROR, HEADERS_BYTES, attribute, bytes, find, nested, number};

/// `NFNL_SUBSYS_CTNETLINK` with `IPCTNL_MSG_CT_NEW`, `_GET` and `_DELETE`
const NEW: u16 = 0x100;
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
/// `NLMSG_DONE`
const DONE: u16 = 3;
/// `NLM_F_DUMP`
const DUMP: u16 = 0x300;

/// `CTA_*`
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOINFO: u16 = 4;
const MARK: u16 = 8;
const ID: u16 = 12;
const ZONE: u16 = 18;
const MARK_MASK: u16 = 21;
const STATUS_MASK: u16 = 26;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const IP_V4_SRC: u16 = 1;
const IP_V4_DST: u16 = 2;
const IP_V6_SRC: u16 = 3;
const IP_V6_DST: u16 = 4;
const PROTO_NUM: u16 = 1;
const PROTO_SRC_PORT: u16 = 2;
const PROTO_DST_PORT: u16 = 3;
const PROTOINFO_TCP: u16 = 1;
const PROTOINFO_TCP_STATE: u16 = 1;
/// `TCP_CONNTRACK_SYN_SENT`
const SYN_SENT: u8 = 1;
/// `IPS_SEEN_REPLY`
const SEEN_REPLY: u32 = 2;

/// The kernel sends no larger part of a listing.
const PART_BYTES: usize = 32 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Flow {
    /// Its number in the IP header.
    pub(super) protocol: u8,
    pub(super) client: IpAddr,
    /// What the client has asked. Without ports in the protocol, the port is 0.
    pub(super) asked: SocketAddr,
    /// Where its packets go.
    pub(super) target: SocketAddr,
    pub(super) mark: u32,
    /// The client of TCP has got no answer yet.
    pub(super) is_unaccepted: bool,
}

/// A flow, and the message that describes it.
#[derive(Debug)]
pub(crate) struct Listed<'a> {
    pub(super) flow: Flow,
    family: u8,
    /// Without this key, a deletion would mean all flows.
    tuple: &'a [u8],
    attributes: &'a [u8],
}

/// The source or the destination in a tuple, by the kinds of their attributes.
fn end(tuple: &[u8], [v4, v6, port]: [u16; 3]) -> Option<SocketAddr> {
    let addresses = find(tuple, TUPLE_IP)?;
    let address =
        bytes::<4>(addresses, v4).map(IpAddr::from).or_else(|| bytes::<16>(addresses, v6).map(IpAddr::from))?;
    Some(SocketAddr::new(address, bytes(find(tuple, TUPLE_PROTO)?, port).map_or(0, u16::from_be_bytes)))
}

impl<'a> Listed<'a> {
    /// Reads a message with both of its headers.
    fn parse(message: &'a [u8]) -> Option<Self> {
        const SOURCE: [u16; 3] = [IP_V4_SRC, IP_V6_SRC, PROTO_SRC_PORT];
        let attributes = message.get(HEADERS_BYTES..)?;
        let tuple = find(attributes, TUPLE_ORIG)?;
        let [protocol] = bytes(find(tuple, TUPLE_PROTO)?, PROTO_NUM)?;
        let tcp = find(attributes, PROTOINFO).and_then(|info| find(info, PROTOINFO_TCP));
        let flow = Flow {
            protocol,
            client: end(tuple, SOURCE)?.ip(),
            asked: end(tuple, [IP_V4_DST, IP_V6_DST, PROTO_DST_PORT])?,
            target: end(find(attributes, TUPLE_REPLY)?, SOURCE)?,
            mark: bytes(attributes, MARK).map_or(0, u32::from_be_bytes),
            is_unaccepted: tcp.and_then(|tcp| bytes(tcp, PROTOINFO_TCP_STATE)) == Some([SYN_SENT]),
        };
        Some(Self { flow, family: *message.get(HEADERS_BYTES - 4)?, tuple, attributes })
    }

    /// With its id, the kernel spares a later flow that has the same tuple.
    fn deletion(&self) -> Vec<u8> {
        let mut key = nested(TUPLE_ORIG, &[self.tuple.to_vec()]);
        for kind in [ID, ZONE] {
            key.extend(find(self.attributes, kind).map(|value| attribute(kind, value)).unwrap_or_default());
        }
        netlink::message(DELETE, 0, self.family, &key)
    }
}

/// The flows in a part of a listing, and whether that part is the last one.
///
/// # Errors
/// The kernel has refused the listing.
pub(crate) fn parse_part(mut part: &[u8]) -> Result<(Vec<Listed<'_>>, bool)> {
    let mut flows = Vec::new();
    while let Some([a, b, c, d, e, f]) = part.first_chunk().copied() {
        let length = u32::from_ne_bytes([a, b, c, d]) as usize;
        let message = part.get(..length).filter(|_| length > 0).ok_or(Errno::BADMSG)?;
        match u16::from_ne_bytes([e, f]) {
            NEW => flows.extend(Listed::parse(message)),
            DONE => return Ok((flows, true)),
            ERROR => return Err(Errno::OPNOTSUPP),
            _ => {}
        }
        part = part.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok((flows, false))
}

/// What the kernel leaves out of a listing by itself. That only saves work.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Filter {
    /// The bits of the mark that matter, and their values.
    pub(super) mask: u32,
    pub(super) mark: u32,
    /// Only flows without a reply. Kernels before 5.15 ignore this.
    pub(super) is_unanswered: bool,
}

/// Lists the flows, and deletes those that `judge` leaves in each part. It ends early if `judge` returns false.
///
/// # Errors
/// The kernel refuses.
pub(super) fn delete_where(filter: Filter, mut judge: impl FnMut(&mut Vec<Listed<'_>>) -> bool) -> Result<()> {
    let mut conditions = Vec::new();
    if filter.mask != 0 {
        conditions.extend([number(MARK, filter.mark), number(MARK_MASK, filter.mask)]);
    }
    if filter.is_unanswered {
        conditions.extend([number(STATUS, 0), number(STATUS_MASK, SEEN_REPLY)]);
    }
    let listing = netlink::sent(&netlink::message(GET, DUMP, 0, &conditions.concat()))?;
    // Its only answers are errors about flows that have ended meanwhile.
    let deleting = netlink::socket()?;

    let mut part = vec![0; PART_BYTES];
    loop {
        let (length, _) = rustix::io::retry_on_intr(|| recv(&listing, &mut part[..], RecvFlags::empty()))?;
        let (mut flows, is_last) = parse_part(part.get(..length).unwrap_or_default())?;
        if !judge(&mut flows) {
            return Ok(());
        }
        for flow in flows {
            send(&deleting, &flow.deletion(), SendFlags::empty())?;
        }
        if is_last {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;
    use crate::random::numbers;

    fn tuple(kind: u16, protocol: u8, ends: [SocketAddr; 2]) -> Vec<u8> {
        let address = |(end, kind): (SocketAddr, u16)| match end.ip() {
            IpAddr::V4(v4) => attribute(kind, &v4.octets()),
            IpAddr::V6(v6) => attribute(kind + IP_V6_SRC - IP_V4_SRC, &v6.octets()),
        };
        let [source, destination] = ends;
        let ports = [
            attribute(PROTO_NUM, &[protocol]),
            attribute(PROTO_SRC_PORT, &source.port().to_be_bytes()),
            attribute(PROTO_DST_PORT, &destination.port().to_be_bytes()),
        ];
        let addresses = [(source, IP_V4_SRC), (destination, IP_V4_DST)].map(address);
        nested(kind, &[nested(TUPLE_IP, &addresses), nested(TUPLE_PROTO, &ports)])
    }

    #[test]
    fn any_listed_flow_is_read_and_any_bytes_are_survived() {
        let mut random = numbers(1);
        for _ in 0..1_000 {
            let is_v4 = random(2) == 0;
            let [client, asked, target] = [(); 3].map(|()| {
                let (bits, port) = (random(u32::MAX), u16::try_from(random(65_536)).unwrap());
                let address: IpAddr =
                    if is_v4 { Ipv4Addr::from_bits(bits).into() } else { Ipv6Addr::from_bits(bits.into()).into() };
                SocketAddr::new(address, port)
            });
            let (state, mark) = (u8::try_from(random(3)).unwrap(), random(u32::MAX));
            let attributes = [
                tuple(TUPLE_ORIG, 6, [client, asked]),
                tuple(TUPLE_REPLY, 6, [target, client]),
                nested(PROTOINFO, &[nested(PROTOINFO_TCP, &[attribute(PROTOINFO_TCP_STATE, &[state])])]),
                number(MARK, mark),
            ];
            let message = netlink::message(NEW, 0, 2, &attributes.concat());
            let mut part = [message.clone(), message, netlink::message(DONE, 0, 0, &[])].concat();

            let flow = Flow { protocol: 6, client: client.ip(), asked, target, mark, is_unaccepted: state == SYN_SENT };
            let (listed, is_last) = parse_part(&part).unwrap();
            assert_eq!((Vec::from_iter(listed.iter().map(|one| one.flow)), is_last), (vec![flow; 2], true));

            for byte in &mut part {
                *byte = if random(40) == 0 { u8::try_from(random(256)).unwrap() } else { *byte };
            }
            for listed in parse_part(&part).unwrap_or_default().0 {
                assert!(find(&listed.deletion()[HEADERS_BYTES..], TUPLE_ORIG).is_some());
            }
        }
    }
}
