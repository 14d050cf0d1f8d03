//! What the kernel says about one network device, without a program. `ip -details` of Ubuntu 24.04 prints invalid JSON for a VXLAN device,
//! or crashes, from Linux 6.14 on.

use std::net::IpAddr;

use anyhow::{Context as _, Result};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

use super::netlink::{self, bytes, find};

/// `RTM_NEWLINK` and `RTM_GETLINK`
const NEW_LINK: u16 = 16;
const GET_LINK: u16 = 18;
/// The header of a netlink message, and `struct ifinfomsg`.
const HEADERS_BYTES: usize = 32;
/// Room for an answer. That about a bridge has some 2 KB.
const ANSWER_BYTES: usize = 32 * 1024;
/// `IFLA_ADDRESS`, `IFLA_IFNAME` and `IFLA_LINKINFO`
const ADDRESS: u16 = 1;
const NAME: u16 = 3;
const INFO: u16 = 18;
/// `IFLA_INFO_KIND` and `IFLA_INFO_DATA`
const KIND: u16 = 1;
const DATA: u16 = 2;
/// `IFLA_VXLAN_ID`, `IFLA_VXLAN_LOCAL`, `IFLA_VXLAN_PORT` and `IFLA_VXLAN_LOCAL6`
const ID: u16 = 1;
const LOCAL: u16 = 4;
const PORT: u16 = 15;
const LOCAL6: u16 = 17;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Device {
    /// The hardware address, as `ip` prints it. Empty: it has none.
    pub(super) hardware: String,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// `local`: the source address of its packets. None: that of their route.
    Vxlan {
        id: u32,
        port: u16,
        local: Option<IpAddr>,
    },
    WireGuard,
    /// The kind that `wireguard-go` makes.
    Tun,
    Other,
}

impl Device {
    /// None: there is no device of that name.
    ///
    /// # Errors
    /// The kernel does not tell.
    pub(super) fn read(name: &str) -> Result<Option<Self>> {
        let answer = ask(name).with_context(|| format!("cannot ask the kernel about the device {name}"))?;
        if netlink::is_error(&answer, Errno::NODEV) {
            return Ok(None);
        }
        Self::parse(&answer)
            .map(Some)
            .with_context(|| format!("cannot read what the kernel says about the device {name}"))
    }

    /// None: the message is no whole description of a device.
    pub(crate) fn parse(message: &[u8]) -> Option<Self> {
        let length = usize::try_from(u32::from_ne_bytes(*message.first_chunk()?)).ok()?;
        let attributes = message.get(HEADERS_BYTES..length).filter(|_| netlink::is_of_kind(message, NEW_LINK))?;
        let info = find(attributes, INFO).unwrap_or_default();
        let kind = match find(info, KIND) {
            Some(b"vxlan\0") => {
                let data = find(info, DATA)?;
                let local = bytes::<4>(data, LOCAL).map(IpAddr::from).or(bytes::<16>(data, LOCAL6).map(IpAddr::from));
                Kind::Vxlan {
                    id: u32::from_ne_bytes(bytes(data, ID)?),
                    port: u16::from_be_bytes(bytes(data, PORT)?),
                    local,
                }
            }
            Some(b"wireguard\0") => Kind::WireGuard,
            Some(b"tun\0") => Kind::Tun,
            _ => Kind::Other,
        };
        let digits = find(attributes, ADDRESS).unwrap_or_default().iter().map(|byte| format!("{byte:02x}"));
        Some(Self { hardware: Vec::from_iter(digits).join(":"), kind })
    }
}

fn message(kind: u16, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADERS_BYTES + attributes.len()).unwrap_or(u32::MAX);
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &netlink::REQUEST.to_ne_bytes(), &[0; 24], attributes].concat()
}

fn ask(name: &str) -> rustix::io::Result<Vec<u8>> {
    // The default protocol is `NETLINK_ROUTE`, and the default peer is the kernel.
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    send(&socket, &message(GET_LINK, &netlink::text(NAME, name)), SendFlags::empty())?;
    let mut answer = vec![0; ANSWER_BYTES];
    let (length, _) = recv(&socket, &mut answer[..], RecvFlags::DONTWAIT)?;
    answer.truncate(length);
    Ok(answer)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use std::net::Ipv4Addr;

    use super::netlink::{attribute, nested, text};
    use super::*;
    use crate::random::numbers;

    #[test]
    fn kernel_describes_the_loopback_device_and_denies_an_absent_device() {
        let loopback = Device { hardware: "00:00:00:00:00:00".to_owned(), kind: Kind::Other };
        assert_eq!((Device::read("lo").unwrap(), Device::read("gossipdnone").unwrap()), (Some(loopback), None));
    }

    #[test]
    fn any_vxlan_is_read_beside_unknown_attributes_and_a_cut_message_is_no_device() {
        let mut random = numbers(1);
        for _ in 0..200 {
            let (id, port) = (random(1 << 24), u16::try_from(random(65_536)).unwrap());
            let v4 = Ipv4Addr::from_bits(random(u32::MAX));
            let (local, source) = match random(3) {
                0 => (None, Vec::new()),
                1 => (Some(v4.into()), attribute(LOCAL, &v4.octets())),
                _ => (Some(v4.to_ipv6_mapped().into()), attribute(LOCAL6, &v4.to_ipv6_mapped().octets())),
            };
            let unknown = attribute(33, &vec![7; usize::try_from(random(9)).unwrap()]);
            let data = [attribute(ID, &id.to_ne_bytes()), unknown, source, attribute(PORT, &port.to_be_bytes())];
            let info = nested(INFO, &[text(KIND, "vxlan"), nested(DATA, &data)]);
            let mut whole = message(NEW_LINK, &[attribute(ADDRESS, &[2, 0, 0, 0, 0, 171]), info].concat());
            let expected = Device { hardware: "02:00:00:00:00:ab".to_owned(), kind: Kind::Vxlan { id, port, local } };
            assert_eq!(Device::parse(&whole), Some(expected));
            assert!((0..whole.len()).all(|end| Device::parse(&whole[..end]).is_none()));
            let at = usize::try_from(random(u32::MAX)).unwrap() % whole.len();
            whole[at] = u8::try_from(random(256)).unwrap();
            Device::parse(&whole);
        }
    }
}
