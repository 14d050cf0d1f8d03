//! Overlay networks, attachments and endpoints: types and their limits.
//!
//! * An [`Attachment`] states that a node is attached to a network.
//! * An [`Endpoint`] is an address in a network that runs on a node, for example a task of a service.
//!
//! The node that a record is about owns it, and only the owner writes it. A record does not contain its own key (owner,
//! network, endpoint id). Records are replaced as a whole, so a reader never sees a partial update.
//!
//! `node::endpoints` versions and merges the records, `wire::endpoint_delta` encodes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::id::{ID_DIGITS, NodeId, Version, base36_decode, base36_encode, id_type};
use super::limits::{LABEL_KEY_BYTES_MAX, RecordError};
use super::words::word_enum;

pub use crate::reserved::CHECK_FAILURE_LABEL;

/// Largest encoded endpoint, in bytes.
pub const ENDPOINT_BYTES_MAX: usize = 60 * 1024;
/// Largest encoded attachment, in bytes. It always fits into one datagram.
pub const ATTACHMENT_BYTES_MAX: usize = 512;
/// Networks that one node may be attached to, at most.
pub const ATTACHMENTS_MAX: usize = 256;
/// Longest name of a network, service or task, and longest service id, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// Longest alias, in bytes (RFC 1035 §2.3.4).
pub const ALIAS_BYTES_MAX: usize = 253;
/// Service aliases of an endpoint, and task aliases, at most each.
pub const ALIASES_MAX: usize = 64;
/// Addresses of an endpoint, at most.
pub const ADDRESSES_MAX: usize = 8;
/// Endpoints and attachments of one node, at most.
pub const NODE_RECORDS_MAX: usize = 16_384;
/// Published ports of an endpoint, at most.
pub const PORTS_MAX: usize = 256;
/// Labels of an endpoint, at most.
pub const ENDPOINT_LABELS_MAX: usize = 64;
/// Longest value of an endpoint's label, in bytes. All labels together must fit into [`ENDPOINT_BYTES_MAX`].
pub const ENDPOINT_LABEL_BYTES_MAX: usize = 32 * 1024;

id_type! {
    /// The permanent id of an overlay network: 128 bits, printed as 25 base-36 characters.
    ///
    /// ```
    /// use gossipd_core::record::network::NetworkId;
    /// let id: NetworkId = "bm1k2ph0tn6ufbnkdaatq4cwv".parse()?;
    /// assert_eq!(id.to_string(), "bm1k2ph0tn6ufbnkdaatq4cwv");
    /// # Ok::<(), gossipd_core::record::RecordError>(())
    /// ```
    NetworkId
}
impl NetworkId {
    /// The built-in network `host`: the network of the machines themselves. Every node is attached to it. Its endpoints
    /// are reachable at the address of their node, so several endpoints can have the same address.
    pub const HOST: Self = Self(*b"gossipd host net");
}

/// The name of [`NetworkId::HOST`].
pub const HOST_NETWORK: &str = "host";

id_type! {
    /// The id of an endpoint, unique on its node and in its network: 128 bits, printed as 25 base-36 characters.
    EndpointId
}

word_enum! {
    /// Whether an endpoint accepts traffic.
    #[derive(Default)]
    EndpointState, "an endpoint's state", "enabled, disabled, unhealthy" {
        /// It accepts new connections.
        #[default]
        Enabled = "enabled" / "Enabled",
        /// It keeps its connections but accepts no new ones, because it will stop soon.
        Disabled = "disabled" / "Disabled",
        /// Its health check fails.
        Unhealthy = "unhealthy" / "Unhealthy",
    }
}

word_enum! {
    /// The transport protocol of a published port.
    Protocol, "a protocol", "tcp, udp, sctp" {
        /// TCP.
        Tcp = "tcp" / "TCP",
        /// UDP.
        Udp = "udp" / "UDP",
        /// SCTP.
        Sctp = "sctp" / "SCTP",
    }
}

word_enum! {
    /// On which nodes a published port is reachable.
    PublishMode, "a publish mode", "ingress, host" {
        /// On every node.
        Ingress = "ingress" / "Ingress",
        /// On the endpoint's own node.
        Host = "host" / "Host",
    }
}

/// Why an attachment or an endpoint was refused. No state was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// A name or an alias has the wrong length or characters.
    #[error(
        "{what} {value:?} is refused: expected 1 to {max} characters of a-z, A-Z, 0-9, '-', '_', '.', ':' and '/', a letter or digit first"
    )]
    Name {
        /// What the name is for.
        what: &'static str,
        /// The name.
        value: String,
        /// Its largest length, in bytes.
        max: usize,
    },
    /// The address is not a usable unicast address.
    #[error("{what} {value} is refused: expected a unicast address that is not loopback")]
    Address {
        /// What the address is for.
        what: &'static str,
        /// The address.
        value: IpAddr,
    },
    /// The prefix is longer than the address.
    #[error("prefix length {prefix} of {addr} is refused: at most {max} is allowed")]
    Prefix {
        /// The address.
        addr: IpAddr,
        /// Its prefix length.
        prefix: u8,
        /// The number of bits of the address.
        max: u8,
    },
    /// The text is not an address with a prefix length.
    #[error("{0:?} is not an address with its prefix length, like 10.0.0.5/24")]
    Cidr(String),
    /// The text is not a hardware address, or it is a group address.
    #[error("{0:?} is not the hardware address of an interface, like 02:42:0a:00:00:05")]
    Mac(String),
    /// Port 0 is not a valid port.
    #[error("{what} port 0 is refused: expected 1 to 65535")]
    Port {
        /// Which of the two ports.
        what: &'static str,
    },
    /// The endpoint has no address.
    #[error("an endpoint that publishes a port needs an address, like 10.0.0.5/24")]
    NoAddress,
    /// A list is too long.
    #[error("{count} {what} are refused: at most {max} are allowed")]
    TooMany {
        /// What the list contains.
        what: &'static str,
        /// The number of items.
        count: usize,
        /// The largest allowed number.
        max: usize,
    },
    /// A value that must be unique appears twice.
    #[error("{what} {value} is given twice")]
    Duplicate {
        /// What the value is.
        what: &'static str,
        /// The value.
        value: String,
    },
    /// A label's key or value is invalid.
    #[error(
        "label {key:?} is refused: expected a key of 1 to {LABEL_KEY_BYTES_MAX} printable ASCII characters without space or '=', and a value of up to {ENDPOINT_LABEL_BYTES_MAX} bytes (it has {bytes}) without control characters"
    )]
    Label {
        /// The label's key.
        key: String,
        /// The length of its value.
        bytes: usize,
    },
    /// The encoded record is too large.
    #[error("{what} of {bytes} bytes is refused: at most {max} are allowed")]
    TooLarge {
        /// What the record is.
        what: &'static str,
        /// Its encoded size.
        bytes: usize,
        /// The largest allowed size.
        max: usize,
    },
}

/// The hardware address of a network interface (IEEE 802 EUI-48).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Mac(pub [u8; 6]);

impl Mac {
    fn validate(self) -> Result<(), NetworkError> {
        let is_group = self.0.first().is_some_and(|first| first & 1 == 1);
        if is_group || self.0 == [0; 6] { Err(NetworkError::Mac(self.to_string())) } else { Ok(()) }
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        f.pad(&format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}"))
    }
}

impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Mac {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let refused = || NetworkError::Mac(text.to_owned());
        let mut bytes = [0_u8; 6];
        let mut parts = text.split([':', '-']);
        for byte in &mut bytes {
            let part = parts.next().filter(|part| part.len() == 2 && part.bytes().all(|c| c.is_ascii_hexdigit()));
            *byte = u8::from_str_radix(part.ok_or_else(refused)?, 16).map_err(|_| refused())?;
        }
        let mac = Self(bytes);
        if parts.next().is_some() || mac.validate().is_err() { Err(refused()) } else { Ok(mac) }
    }
}

/// An IP address with the prefix length of its network: `10.0.0.5/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Cidr {
    /// The address.
    pub addr: IpAddr,
    /// The prefix length, in bits.
    pub prefix: u8,
}

impl Cidr {
    /// The address of one machine, with the full prefix length.
    pub const fn host(addr: IpAddr) -> Self {
        Self { addr, prefix: if addr.is_ipv4() { 32 } else { 128 } }
    }

    /// Gives a plain address, such as `10.0.0.5`, the prefix length of one machine. Any other text stays as it is.
    pub fn with_prefix(text: &str) -> String {
        text.parse().map_or_else(|_| text.to_owned(), |addr| Self::host(addr).to_string())
    }

    /// Whether the network has this address.
    pub fn contains(self, addr: IpAddr) -> bool {
        let bits = |addr: IpAddr| match addr {
            IpAddr::V4(addr) => u128::from(addr.to_bits()) << 96,
            IpAddr::V6(addr) => addr.to_bits(),
        };
        let differing = bits(addr) ^ bits(self.addr);
        addr.is_ipv4() == self.addr.is_ipv4() && differing.leading_zeros() >= u32::from(self.prefix)
    }

    fn validate(self) -> Result<(), NetworkError> {
        let max = if self.addr.is_ipv4() { 32 } else { 128 };
        if self.prefix > max {
            return Err(NetworkError::Prefix { addr: self.addr, prefix: self.prefix, max });
        }
        // The nodes of a test cluster on one machine have loopback addresses.
        if self.addr.is_loopback() { Ok(()) } else { validate_address("endpoint address", self.addr) }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}/{}", self.addr, self.prefix))
    }
}

impl FromStr for Cidr {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let parsed = text.split_once('/').and_then(|(addr, prefix)| Some((addr.parse().ok()?, prefix.parse().ok()?)));
        let (addr, prefix) = parsed.ok_or_else(|| NetworkError::Cidr(text.to_owned()))?;
        let cidr = Self { addr, prefix };
        cidr.validate()?;
        Ok(cidr)
    }
}

/// States that a node is attached to a network, and where other nodes send traffic for it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Attachment {
    /// The network's name for display; not unique.
    pub name: String,
    /// The node's data-path address, where its VXLAN tunnel ends.
    pub vtep: IpAddr,
    /// The hardware address of the tunnel endpoint, if other nodes need it.
    pub mac: Option<Mac>,
    /// The version from which on the owner's endpoints in this network are valid. Versions up to this one belong to an
    /// earlier attachment, or to a generation whose disk was lost. The node sets it.
    pub epoch: Version,
}

impl Attachment {
    /// Checks every field against the limits of this module.
    ///
    /// # Errors
    /// The first field that breaks its limit.
    pub fn validate(&self) -> Result<(), NetworkError> {
        let Self { name, vtep, mac, epoch: _ } = self;
        validate_name("network", name, NAME_BYTES_MAX)?;
        if vtep.is_unspecified() || vtep.is_multicast() {
            return Err(NetworkError::Address { what: "data-path address", value: *vtep });
        }
        mac.map_or(Ok(()), Mac::validate)
    }
}

/// The service that an endpoint belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Service {
    /// The scheduler's id of the service; unique.
    pub id: String,
    /// The service's name for display.
    pub name: String,
    /// Its virtual IPv4 address in the network.
    pub vip_v4: Option<Ipv4Addr>,
    /// Its virtual IPv6 address in the network.
    pub vip_v6: Option<Ipv6Addr>,
}

impl Service {
    /// The service's virtual addresses.
    pub fn vips(&self) -> impl Iterator<Item = IpAddr> {
        self.vip_v4.map(IpAddr::V4).into_iter().chain(self.vip_v6.map(IpAddr::V6))
    }

    fn validate(&self) -> Result<(), NetworkError> {
        let Self { id, name, vip_v4: _, vip_v6: _ } = self;
        validate_name("service id", id, NAME_BYTES_MAX)?;
        validate_name("service", name, NAME_BYTES_MAX)?;
        self.vips().try_for_each(|vip| validate_address("virtual address", vip))
    }
}

/// A port of an endpoint that is reachable from outside its network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct PublishedPort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port on the nodes.
    pub published: u16,
    /// The port on the endpoint.
    pub target: u16,
    /// On which nodes the port is reachable.
    pub mode: PublishMode,
}

impl PublishedPort {
    /// The port to which clients connect at an address of the endpoint. With the mode `host`, the node's own address has the published port.
    pub fn at(&self, is_address_of_node: bool) -> u16 {
        if self.mode == PublishMode::Host && is_address_of_node { self.published } else { self.target }
    }
}

/// The latest format of encoded endpoints and attachments. A change of a record appends fields and raises this number.
#[cfg(feature = "node")]
pub const ENDPOINT_FORMAT: u8 = 2;

/// An address in a network that runs on a node, usually a task of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Endpoint {
    /// The service that it belongs to, if any.
    pub service: Option<Service>,
    /// The name of the task, if the endpoint belongs to one.
    pub task: Option<String>,
    /// Whether it accepts traffic.
    pub state: EndpointState,
    /// Its addresses in the network. None: it receives no traffic, and publishes no port.
    pub addresses: Vec<Cidr>,
    /// Its hardware address in the network.
    pub mac: Option<Mac>,
    /// Its ports that are reachable from outside the network.
    pub ports: Vec<PublishedPort>,
    /// More names of its service in the network.
    pub aliases: Vec<String>,
    /// More names of this endpoint only.
    pub task_aliases: Vec<String>,
    /// Free-form data for other programs.
    pub labels: BTreeMap<String, String>,
}

impl Endpoint {
    /// Checks every field against the limits of this module. The encoder checks the total size.
    ///
    /// # Errors
    /// The first field that breaks its limit.
    pub fn validate(&self) -> Result<(), NetworkError> {
        // All fields are listed, so that a new field cannot be forgotten here.
        let Self { service, task, state: _, addresses, mac, ports, aliases, task_aliases, labels } = self;
        service.as_ref().map_or(Ok(()), Service::validate)?;
        task.as_ref().map_or(Ok(()), |task| validate_name("task", task, NAME_BYTES_MAX))?;
        if addresses.is_empty() && !ports.is_empty() {
            return Err(NetworkError::NoAddress);
        }
        validate_count("addresses", addresses.len(), ADDRESSES_MAX)?;
        addresses.iter().try_for_each(|cidr| cidr.validate())?;
        validate_unique("address", addresses.iter().map(|cidr| cidr.addr))?;
        mac.map_or(Ok(()), Mac::validate)?;
        validate_ports(ports)?;
        for (what, names) in [("alias", aliases), ("task alias", task_aliases)] {
            validate_count("aliases", names.len(), ALIASES_MAX)?;
            names.iter().try_for_each(|name| validate_name(what, name, ALIAS_BYTES_MAX))?;
        }
        validate_count("labels", labels.len(), ENDPOINT_LABELS_MAX)?;
        labels.iter().try_for_each(|(key, value)| validate_label(key, value))
    }
}

fn validate_name(what: &'static str, value: &str, max: usize) -> Result<(), NetworkError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b':' | b'/');
    let has_valid_start = value.bytes().next().is_some_and(|first| first.is_ascii_alphanumeric());
    if !has_valid_start || value.len() > max || !value.bytes().all(allowed) {
        return Err(NetworkError::Name { what, value: value.to_owned(), max });
    }
    Ok(())
}

fn validate_address(what: &'static str, value: IpAddr) -> Result<(), NetworkError> {
    let is_broadcast = value == IpAddr::V4(Ipv4Addr::BROADCAST);
    if value.is_unspecified() || value.is_multicast() || value.is_loopback() || is_broadcast {
        return Err(NetworkError::Address { what, value });
    }
    Ok(())
}

fn validate_count(what: &'static str, count: usize, max: usize) -> Result<(), NetworkError> {
    if count > max { Err(NetworkError::TooMany { what, count, max }) } else { Ok(()) }
}

fn validate_unique<T: Ord + fmt::Display>(
    what: &'static str,
    values: impl Iterator<Item = T>,
) -> Result<(), NetworkError> {
    let mut seen = BTreeSet::new();
    for value in values {
        if seen.contains(&value) {
            return Err(NetworkError::Duplicate { what, value: value.to_string() });
        }
        seen.insert(value);
    }
    Ok(())
}

fn validate_ports(ports: &[PublishedPort]) -> Result<(), NetworkError> {
    validate_count("published ports", ports.len(), PORTS_MAX)?;
    for PublishedPort { protocol: _, published, target, mode: _ } in ports {
        for (what, port) in [("published", published), ("target", target)] {
            if *port == 0 {
                return Err(NetworkError::Port { what });
            }
        }
    }
    validate_unique("published port", ports.iter().map(|port| format!("{}/{}", port.published, port.protocol)))
}

fn validate_label(key: &str, value: &str) -> Result<(), NetworkError> {
    let is_valid_key = !key.is_empty()
        && key.len() <= LABEL_KEY_BYTES_MAX
        && key.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'=');
    if !is_valid_key || value.len() > ENDPOINT_LABEL_BYTES_MAX || value.chars().any(char::is_control) {
        return Err(NetworkError::Label { key: key.to_owned(), bytes: value.len() });
    }
    Ok(())
}

/// The key of an endpoint, unique in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointName {
    /// The endpoint's network.
    pub network: NetworkId,
    /// The node that the endpoint runs on.
    pub owner: NodeId,
    /// The endpoint's id.
    pub id: EndpointId,
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// A task of a service with one published port.
    pub(crate) fn web(n: u8) -> Endpoint {
        Endpoint {
            service: Some(Service {
                id: "b7aykqcj".to_owned(),
                name: "web".to_owned(),
                vip_v4: Some([10, 0, 9, 2].into()),
                vip_v6: None,
            }),
            task: Some(format!("web.{n}")),
            state: EndpointState::Enabled,
            addresses: vec![Cidr { addr: [10, 0, 9, n].into(), prefix: 24 }],
            mac: Some(Mac([2, 0x42, 10, 0, 9, n])),
            ports: vec![PublishedPort {
                protocol: Protocol::Tcp,
                published: 8080,
                target: 80,
                mode: PublishMode::Ingress,
            }],
            aliases: vec!["www".to_owned()],
            task_aliases: Vec::new(),
            labels: BTreeMap::from([("tier".to_owned(), "front".to_owned())]),
        }
    }

    /// An attachment of the node 10.130.0.`n`.
    pub(crate) fn attachment(n: u8) -> Attachment {
        Attachment {
            name: "frontend".to_owned(),
            vtep: [10, 130, 0, n].into(),
            mac: None,
            epoch: Version { generation: 7, seq: 0 },
        }
    }

    #[test]
    fn endpoint_that_breaks_a_limit_is_refused_with_the_value() {
        let refused = |change: fn(&mut Endpoint)| {
            let mut endpoint = web(5);
            change(&mut endpoint);
            endpoint.validate().unwrap_err().to_string()
        };
        assert_eq!(web(5).validate(), Ok(()));
        type Case = (fn(&mut Endpoint), &'static str);
        let cases: &[Case] = &[
            (|e| e.addresses.clear(), "an endpoint that publishes a port needs an address, like 10.0.0.5/24"),
            (
                |e| e.addresses = vec![Cidr { addr: [10, 0, 0, 1].into(), prefix: 24 }; 9],
                "9 addresses are refused: at most 8 are allowed",
            ),
            (|e| e.addresses.extend(web(5).addresses), "address 10.0.9.5 is given twice"),
            (
                |e| e.addresses = vec![Cidr { addr: [10, 0, 0, 1].into(), prefix: 33 }],
                "prefix length 33 of 10.0.0.1 is refused: at most 32 is allowed",
            ),
            (
                |e| e.addresses = vec![Cidr { addr: [224, 0, 0, 1].into(), prefix: 24 }],
                "endpoint address 224.0.0.1 is refused: expected a unicast address that is not loopback",
            ),
            (|e| e.ports.extend(web(5).ports), "published port 8080/tcp is given twice"),
            (|e| e.ports = web(5).ports.repeat(257), "257 published ports are refused: at most 256 are allowed"),
            (|e| e.ports.iter_mut().for_each(|p| p.target = 0), "target port 0 is refused: expected 1 to 65535"),
            (
                |e| e.mac = Some(Mac([1; 6])),
                "\"01:01:01:01:01:01\" is not the hardware address of an interface, like 02:42:0a:00:00:05",
            ),
            (|e| e.aliases = vec!["a".to_owned(); 65], "65 aliases are refused: at most 64 are allowed"),
        ];
        for (change, message) in cases {
            assert_eq!(refused(*change), *message);
        }
        let name = refused(|e| e.task = Some("a\u{1b}[2J".to_owned()));
        assert!(name.starts_with("task \"a\\u{1b}[2J\" is refused: expected 1 to 128 characters"), "{name}");
        let label = refused(|e| {
            e.labels.insert("k".to_owned(), "v".repeat(ENDPOINT_LABEL_BYTES_MAX + 1));
        });
        assert!(label.contains("32769"), "{label}");
        let service = refused(|e| e.service.as_mut().unwrap().vip_v6 = Some(Ipv6Addr::UNSPECIFIED));
        assert!(service.starts_with("virtual address :: is refused"), "{service}");
    }

    #[test]
    fn attachment_without_data_path_address_or_name_is_refused() {
        assert_eq!(attachment(1).validate(), Ok(()));
        let no_address = Attachment { vtep: Ipv6Addr::UNSPECIFIED.into(), ..attachment(1) };
        assert!(no_address.validate().is_err());
        let no_name = Attachment { name: String::new(), ..attachment(1) };
        assert!(no_name.validate().is_err());
    }

    #[test]
    fn addresses_and_ids_round_trip_as_text() {
        for text in ["10.0.0.5/24", "fd00::5/64", "10.0.0.5/32"] {
            assert_eq!(text.parse::<Cidr>().unwrap().to_string(), text);
        }
        for text in ["10.0.0.5", "10.0.0.5/33", "10.0.0.5/-1", "x/24", "", "0.0.0.0/0"] {
            assert!(text.parse::<Cidr>().is_err(), "{text:?}");
        }
        assert_eq!("02:42:0A:00:00:05".parse::<Mac>().unwrap().to_string(), "02:42:0a:00:00:05");
        for text in
            ["02:42:0a:00:00", "02:42:0a:00:00:05:06", "2:42:0a:00:00:05", "+2:42:0a:00:00:05", "01:00:5e:00:00:01"]
        {
            assert!(text.parse::<Mac>().is_err(), "{text:?}");
        }
        let id = NetworkId::from_bytes([7; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
