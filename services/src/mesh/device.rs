//! What the kernel says about network devices, without a program. Each new container would need several. And `ip -details` of Ubuntu 24.04
//! prints invalid JSON for a VXLAN device, or crashes, from Linux 6.14 on.

use std::net::IpAddr;
use std::os::fd::OwnedFd;

use anyhow::{Context as _, Result, ensure};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

use super::netlink::{self, attribute, bytes, find, nested, text};

/// `RTM_NEWLINK` and `RTM_GETLINK`
const NEW_LINK: u16 = 16;
const GET_LINK: u16 = 18;
/// The header of a netlink message, and `struct ifinfomsg`.
const HEADERS_BYTES: usize = 32;
/// Room for an answer. That about a bridge has some 2 KB.
const ANSWER_BYTES: usize = 32 * 1024;
/// `NLMSG_DONE`, and the flags `NLM_F_ACK` and `NLM_F_DUMP_INTR`
const DONE: u16 = 3;
const ACK: u16 = 4;
const INTERRUPTED: u16 = 0x10;
/// How often a list is read if devices come or go meanwhile.
const LISTS_MAX: usize = 10;
/// `IFLA_ADDRESS`, `IFLA_IFNAME`, `IFLA_LINK`, `IFLA_MASTER` and `IFLA_LINKINFO`
const ADDRESS: u16 = 1;
const NAME: u16 = 3;
const PEER: u16 = 5;
const MASTER: u16 = 10;
const INFO: u16 = 18;
/// `IFLA_INFO_KIND`, `IFLA_INFO_DATA` and `IFLA_INFO_SLAVE_DATA`
const KIND: u16 = 1;
const DATA: u16 = 2;
const PORT_DATA: u16 = 5;
/// `IFLA_BRPORT_MODE`
const HAIRPIN: u16 = 4;
/// `IFLA_VXLAN_ID`, `IFLA_VXLAN_LOCAL`, `IFLA_VXLAN_PORT` and `IFLA_VXLAN_LOCAL6`
const ID: u16 = 1;
const LOCAL: u16 = 4;
const PORT: u16 = 15;
const LOCAL6: u16 = 17;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Device {
    pub(super) name: String,
    pub(super) index: u32,
    /// The index of the other end of a veth pair, in the namespace of that end.
    pub(super) peer: Option<u32>,
    /// The index of its bridge.
    bridge: Option<u32>,
    /// Its bridge sends packets back through it.
    pub(super) has_hairpin: bool,
    /// The hardware address, as `ip` prints it. Empty: it has none.
    pub(super) hardware: String,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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
    #[default]
    Other,
}

impl Device {
    /// None: there is no device of that name.
    ///
    /// # Errors
    /// The kernel does not tell.
    pub(super) fn read(name: &str) -> Result<Option<Self>> {
        let answer = sent(&message(GET_LINK, 0, &text(NAME, name))).and_then(|socket| receive(&socket));
        let answer = answer.with_context(|| format!("cannot ask the kernel about the device {name}"))?;
        if netlink::is_error(&answer, Errno::NODEV) {
            return Ok(None);
        }
        Self::parse(&answer)
            .map(Some)
            .with_context(|| format!("cannot read what the kernel says about the device {name}"))
    }

    /// The devices of the calling thread's namespace.
    ///
    /// # Errors
    /// The kernel does not tell.
    pub(super) fn all() -> Result<Vec<Self>> {
        let whole = std::iter::repeat_with(list).take(LISTS_MAX).find_map(Result::transpose);
        whole.context("they keep changing").flatten().context("cannot list the network devices")
    }

    /// The ports of a bridge. None: there is no such bridge.
    ///
    /// # Errors
    /// As [`Self::all`].
    pub(super) fn ports_of(bridge: &str) -> Result<Option<Vec<Self>>> {
        let mut all = Self::all()?;
        let Some(index) = all.iter().find(|device| device.name == bridge).map(|bridge| bridge.index) else {
            return Ok(None);
        };
        all.retain(|device| device.bridge == Some(index));
        Ok(Some(all))
    }

    /// Sets [`Self::has_hairpin`], unless the device has gone with its container.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(super) fn set_hairpin(&self) -> Result<()> {
        let mode = nested(INFO, &[nested(PORT_DATA, &[attribute(HAIRPIN, &[1])])]);
        let answer = receive(&sent(&message(NEW_LINK, ACK, &[text(NAME, &self.name), mode].concat()))?)?;
        let code = answer.get(16..20).and_then(|code| code.try_into().ok()).map_or(0, i32::from_ne_bytes);
        let is_gone = || Self::read(&self.name).map(|device| device.is_none_or(|device| device.bridge != self.bridge));
        let error = std::io::Error::from_raw_os_error(code.saturating_neg());
        ensure!(code == 0 || is_gone()?, "cannot set the mode hairpin of {}: {error}", self.name);
        Ok(())
    }

    /// None: the message is no whole description of a device.
    pub(crate) fn parse(message: &[u8]) -> Option<Self> {
        let attributes =
            message.get(HEADERS_BYTES..length(message)?).filter(|_| netlink::is_of_kind(message, NEW_LINK))?;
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
        let name = find(attributes, NAME).and_then(|name| name.strip_suffix(&[0])).unwrap_or_default();
        Some(Self {
            name: String::from_utf8_lossy(name).into_owned(),
            index: u32::from_ne_bytes(message.get(20..24)?.try_into().ok()?),
            peer: bytes(attributes, PEER).map(u32::from_ne_bytes),
            bridge: bytes(attributes, MASTER).map(u32::from_ne_bytes),
            has_hairpin: find(info, PORT_DATA).and_then(|port| find(port, HAIRPIN)) == Some(&[1]),
            hardware: Vec::from_iter(digits).join(":"),
            kind,
        })
    }
}

fn length(message: &[u8]) -> Option<usize> {
    usize::try_from(u32::from_ne_bytes(*message.first_chunk()?)).ok()
}

/// None: devices have come or gone meanwhile, so the list may lack others.
fn list() -> Result<Option<Vec<Device>>> {
    let socket = sent(&message(GET_LINK, netlink::ALL, &[]))?;
    let mut devices = Vec::new();
    loop {
        let answer = receive(&socket)?;
        let mut rest = answer.as_slice();
        while let Some(&[.., low, high]) = rest.first_chunk::<8>() {
            if u16::from_ne_bytes([low, high]) & INTERRUPTED != 0 {
                return Ok(None);
            }
            if netlink::is_of_kind(rest, DONE) {
                return Ok(Some(devices));
            }
            devices.push(Device::parse(rest).context("invalid answer")?);
            rest = length(rest).and_then(|length| rest.get(length.next_multiple_of(4)..)).unwrap_or_default();
        }
    }
}

fn message(kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADERS_BYTES + attributes.len()).unwrap_or(u32::MAX);
    let flags = netlink::REQUEST | flags;
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 24], attributes].concat()
}

fn sent(message: &[u8]) -> rustix::io::Result<OwnedFd> {
    // The default protocol is `NETLINK_ROUTE`, and the default peer is the kernel.
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    send(&socket, message, SendFlags::empty())?;
    Ok(socket)
}

fn receive(socket: &OwnedFd) -> rustix::io::Result<Vec<u8>> {
    let mut answer = vec![0; ANSWER_BYTES];
    let (length, _) = recv(socket, &mut answer[..], RecvFlags::DONTWAIT)?;
    answer.truncate(length);
    Ok(answer)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use std::net::Ipv4Addr;

    use super::*;
    use crate::random::numbers;

    #[test]
    fn kernel_describes_the_loopback_device_and_denies_an_absent_device() {
        let hardware = "00:00:00:00:00:00".to_owned();
        let loopback = Device { name: "lo".to_owned(), index: 1, hardware, ..Device::default() };
        assert!(Device::all().unwrap().contains(&loopback));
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
            let mut whole = message(NEW_LINK, 0, &[attribute(ADDRESS, &[2, 0, 0, 0, 0, 171]), info].concat());
            let expected = Device {
                hardware: "02:00:00:00:00:ab".to_owned(),
                kind: Kind::Vxlan { id, port, local },
                ..Device::default()
            };
            assert_eq!(Device::parse(&whole), Some(expected));
            assert!((0..whole.len()).all(|end| Device::parse(&whole[..end]).is_none()));
            let at = usize::try_from(random(u32::MAX)).unwrap() % whole.len();
            whole[at] = u8::try_from(random(256)).unwrap();
            Device::parse(&whole);
        }
    }
}
