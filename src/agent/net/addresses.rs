//! Addresses as operators write them (`eth1`, `10.0.0.5:7946`), and the socket addresses that they mean on this
//! machine.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use nix::sys::socket::SockaddrStorage;
use serde::{Deserialize, Serialize};
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Time limit to resolve a host name.
const RESOLVE_DEADLINE: Duration = Duration::from_secs(5);

/// An address cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddrError {
    /// It is neither an address nor an interface name.
    #[error("{0:?} is neither an IP address nor an interface name, each with an optional :PORT (IPv6 as [ADDR]:PORT)")]
    Syntax(String),
    /// It has a port, and none is allowed.
    #[error("{0:?} has a port, and overlay traffic has none here; give the address or the interface alone")]
    Port(String),
    /// It is not a host to join through.
    #[error(
        "{0:?} is not where a member could be asked; expected HOST[:PORT] with a host name or an address, such as 10.130.27.207:7946 or swarm1 (IPv6 as [ADDR]:PORT)"
    )]
    Remote(String),
    /// The interface does not exist.
    #[error("there is no interface {name:?}; interfaces here: {}", list(.candidates))]
    NoInterface {
        /// Its name.
        name: String,
        /// The interfaces of this machine.
        candidates: Vec<String>,
    },
    /// The interface has no address.
    #[error("interface {name:?} has no usable address; interfaces here: {}", list(.candidates))]
    NoAddressOn {
        /// Its name.
        name: String,
        /// The interfaces of this machine.
        candidates: Vec<String>,
    },
    /// The interface has several addresses of one family.
    #[error("interface {name:?} has several addresses ({}); name one of them", list(.candidates))]
    Several {
        /// The interface.
        name: String,
        /// Its addresses.
        candidates: Vec<String>,
    },
    /// No address is named, and this machine has several.
    #[error(
        "could not choose an address to advertise: this system has several ({}); name one with --advertise-addr",
        list(.candidates)
    )]
    Undecided {
        /// The addresses, with their interfaces.
        candidates: Vec<String>,
    },
    /// No address is named, and this machine has no suitable one.
    #[error(
        "could not find an address to advertise: this system has only loopback addresses and bridges for containers; name one with --advertise-addr"
    )]
    NoAddress,
    /// Other nodes cannot reach such an address.
    #[error("{0} cannot be advertised: others cannot reach it")]
    NotReachable(IpAddr),
    /// This machine does not have the advertised address, and no listen address is named.
    #[error(
        "{ip} cannot be advertised: no interface of this machine has it (there are {}); if NAT translates it to one of these, name that one with --listen-addr",
        list(.candidates)
    )]
    NotLocal {
        /// The address.
        ip: IpAddr,
        /// The addresses of this machine, with their interfaces.
        candidates: Vec<String>,
    },
    /// One address is IPv4, the other IPv6.
    #[error("cannot listen on {listen} and advertise {advertise}: one is IPv4, the other IPv6")]
    Families {
        /// The listen address.
        listen: IpAddr,
        /// The advertised address.
        advertise: IpAddr,
    },
}

fn list(items: &[String]) -> String {
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Host {
    Ip(IpAddr),
    Interface(String),
    /// This address while its interface has it, then the interface's new address.
    Chosen(InterfaceAddr),
}

/// `IP`, `IP:PORT`, `INTERFACE` or `INTERFACE:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddrSpec {
    host: Host,
    port: Option<u16>,
}

impl FromStr for AddrSpec {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        let error = || AddrError::Syntax(text.to_owned());
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Ok(Self { host: Host::Ip(ip), port: None });
        }
        if let Ok(addr) = text.parse::<SocketAddr>() {
            return Ok(Self { host: Host::Ip(addr.ip()), port: Some(addr.port()) });
        }
        if let Some(ip) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return Ok(Self { host: Host::Ip(ip.parse::<Ipv6Addr>().map_err(|_| error())?.into()), port: None });
        }
        let (name, port) = match text.split_once(':') {
            Some((name, port)) => (name, Some(port.parse().map_err(|_| error())?)),
            None => (text, None),
        };
        // The kernel's rules for interface names (IFNAMSIZ is 16 with the final NUL). Digits and dots alone are a
        // mistyped address.
        let is_name = (1..=15).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'/' | b':' | b'[' | b']'))
            && name.bytes().any(|byte| byte.is_ascii_alphabetic());
        if !is_name {
            return Err(error());
        }
        Ok(Self { host: Host::Interface(name.to_owned()), port })
    }
}

impl AddrSpec {
    /// Parses an address or interface without a port, for overlay traffic.
    ///
    /// # Errors
    /// [`AddrError::Syntax`], [`AddrError::Port`].
    pub fn without_port(text: &str) -> Result<Self, AddrError> {
        let spec: Self = text.parse()?;
        if spec.port.is_some() { Err(AddrError::Port(text.to_owned())) } else { Ok(spec) }
    }

    /// An address that the daemon has chosen.
    pub fn chosen(address: InterfaceAddr) -> Self {
        Self { host: Host::Chosen(address), port: None }
    }

    /// Whether it depends on an interface, so that the address can change.
    pub fn may_change(&self) -> bool {
        !matches!(self.host, Host::Ip(_))
    }

    /// The address for a start of a member, without an interface name. `last` are the addresses that the interfaces had
    /// before. If an interface has none now, or several others, its last one stays: the node waits for it.
    ///
    /// # Errors
    /// [`AddrError`] if the last address is not known either.
    pub(crate) fn at_start(&self, system: &[InterfaceAddr], last: &[InterfaceAddr]) -> Result<Self, AddrError> {
        let last_of = |name: &str, v4: Option<bool>| {
            last.iter().find(|had| had.name == name && v4.is_none_or(|v4| v4 == had.ip.is_ipv4()))
        };
        let had = match &self.host {
            Host::Ip(_) => return Ok(self.clone()),
            Host::Interface(name) => last_of(name, None),
            Host::Chosen(chosen) => Some(last_of(&chosen.name, Some(chosen.ip.is_ipv4())).unwrap_or(chosen)),
        };
        let ip = match had {
            Some(had) => ip_of(&Self::chosen(had.clone()), system).unwrap_or(had.ip),
            None => ip_of(self, system)?,
        };
        Ok(Self { host: Host::Ip(ip), port: self.port })
    }

    /// The first of these addresses that its interface has. It stays as it is if the interface has none of them.
    pub(crate) fn preferring(&self, mut wanted: impl Iterator<Item = IpAddr>, system: &[InterfaceAddr]) -> Self {
        let name = match &self.host {
            Host::Interface(name) => name,
            Host::Chosen(chosen) => &chosen.name,
            Host::Ip(_) => return self.clone(),
        };
        let found = wanted.find_map(|ip| system.iter().find(|address| address.name == *name && address.ip == ip));
        found.map_or_else(|| self.clone(), |address| Self { host: Host::Chosen(address.clone()), port: self.port })
    }

    /// This IP address in place of its interface, with the same port.
    pub(crate) const fn fixed_at(&self, ip: IpAddr) -> Self {
        Self { host: Host::Ip(ip), port: self.port }
    }

    /// Whether it is `0.0.0.0` or `::`: all addresses of this machine.
    pub fn is_unspecified(&self) -> bool {
        matches!(self.host, Host::Ip(ip) if ip.is_unspecified())
    }
}

/// A host to join through: `HOST` or `HOST:PORT`, with a name or an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Remote {
    /// An address, and a port if one was given.
    Ip(IpAddr, Option<u16>),
    /// A host name, and a port if one was given.
    Name(String, Option<u16>),
}

impl FromStr for Remote {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        let error = || AddrError::Remote(text.to_owned());
        let port = |port: u16| if port == 0 { Err(error()) } else { Ok(Some(port)) };
        if let Ok(ip) = text.parse() {
            return Ok(Self::Ip(ip, None));
        }
        if let Ok(addr) = text.parse::<SocketAddr>() {
            return Ok(Self::Ip(addr.ip(), port(addr.port())?));
        }
        if let Some(ip) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return Ok(Self::Ip(ip.parse::<Ipv6Addr>().map_err(|_| error())?.into(), None));
        }
        let (name, port) = match text.split_once(':') {
            Some((name, digits)) => (name, port(digits.parse().map_err(|_| error())?)?),
            None => (text, None),
        };
        // Digits and dots alone are a mistyped address.
        let is_name = (1..=253).contains(&name.len())
            && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '.' | '_'))
            && name.chars().any(char::is_alphabetic);
        if is_name { Ok(Self::Name(name.to_owned(), port)) } else { Err(error()) }
    }
}

impl Remote {
    /// Its addresses, in the system's order.
    ///
    /// # Errors
    /// A text if the name cannot be resolved.
    pub(crate) async fn resolve(self, default_port: u16) -> Result<Vec<SocketAddr>, String> {
        let (name, port) = match self {
            Self::Ip(ip, port) => return Ok(vec![SocketAddr::new(ip, port.unwrap_or(default_port))]),
            Self::Name(name, port) => (name, port.unwrap_or(default_port)),
        };
        match timeout(RESOLVE_DEADLINE, lookup_host((name.as_str(), port))).await {
            Ok(Ok(addresses)) => Ok(addresses.collect()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the name was not resolved in time".to_owned()),
        }
    }
}

impl fmt::Display for AddrSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.host, self.port) {
            (Host::Ip(ip), Some(port)) => SocketAddr::new(*ip, port).fmt(f),
            (Host::Ip(ip), None) => ip.fmt(f),
            (Host::Interface(name), Some(port)) => write!(f, "{name}:{port}"),
            (Host::Interface(name), None) => f.write_str(name),
            (Host::Chosen(address), _) => address.fmt(f),
        }
    }
}

/// One address of one interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceAddr {
    /// The interface's name.
    pub name: String,
    /// The address.
    pub ip: IpAddr,
}

impl InterfaceAddr {
    /// Whether both are on one interface and of one family, so that one can replace the other.
    pub(crate) fn is_same_place(&self, other: &Self) -> bool {
        self.name == other.name && self.ip.is_ipv4() == other.ip.is_ipv4()
    }
}

impl fmt::Display for InterfaceAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.ip, self.name)
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// `None`: the address is of another family than IPv4 and IPv6.
pub(crate) fn socket_ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| v4.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
}

/// The addresses of all interfaces that are up, without link-local addresses.
pub(crate) fn interface_addrs() -> Vec<InterfaceAddr> {
    let Ok(all) = getifaddrs() else { return Vec::new() };
    all.filter(|interface| interface.flags.contains(InterfaceFlags::IFF_UP))
        .filter_map(|interface| {
            let ip = socket_ip(&interface.address?)?;
            (!is_link_local(ip)).then_some(InterfaceAddr { name: interface.interface_name, ip })
        })
        .collect()
}

/// One address of an interface, and the state of its link.
#[derive(Debug, Clone)]
struct Link {
    address: InterfaceAddr,
    /// The interface is switched on.
    is_up: bool,
    /// There is a cable, or what takes its place.
    has_carrier: bool,
}

/// Why no other node reaches this address of this machine; `None` if its interface works.
pub(crate) fn address_problem(ip: IpAddr) -> Option<String> {
    let links = getifaddrs().into_iter().flatten().filter_map(|interface| {
        let ip = socket_ip(&interface.address?)?;
        Some(Link {
            address: InterfaceAddr { name: interface.interface_name, ip },
            is_up: interface.flags.contains(InterfaceFlags::IFF_UP),
            has_carrier: interface.flags.contains(InterfaceFlags::IFF_RUNNING),
        })
    });
    problem_among(ip, &links.collect::<Vec<_>>())
}

fn problem_among(ip: IpAddr, links: &[Link]) -> Option<String> {
    let mut having = links.iter().filter(|link| link.address.ip == ip);
    if ip.is_loopback() || having.clone().any(|link| link.is_up && link.has_carrier) {
        return None;
    }
    Some(match having.next() {
        None => format!("no interface of this machine has the address {ip}"),
        Some(Link { address, is_up: false, .. }) => {
            format!(
                "interface {} with the address {ip} is switched off ('ip link set {} up')",
                address.name, address.name
            )
        }
        Some(Link { address, .. }) => {
            format!(
                "interface {} with the address {ip} has no link: its cable, switch port or virtual network is down",
                address.name
            )
        }
    })
}

/// The node's current addresses, shared by the tasks that need them.
pub(crate) type SharedAddresses = Arc<Mutex<Addresses>>;

/// The addresses of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// The node listens here.
    pub listen: SocketAddr,
    /// Other nodes send to this address.
    pub advertise: SocketAddr,
    /// Overlay traffic goes to this address.
    pub data_path: IpAddr,
}

impl Addresses {
    /// Resolves the configured addresses with those that this machine has.
    ///
    /// - Without `advertise`, the node advertises its listen address, or this machine's only address.
    /// - Without `listen`, it listens only on the advertised address and port, and this machine must have that address.
    ///   If NAT translates the advertised address, `listen` must be named too.
    ///
    /// # Errors
    /// [`AddrError`], with the candidates if there are several.
    pub(crate) fn resolve(
        listen: Option<&AddrSpec>,
        advertise: Option<&AddrSpec>,
        data_path: Option<&AddrSpec>,
        port: u16,
        system: &[InterfaceAddr],
    ) -> Result<Self, AddrError> {
        let listen_ip = listen.map(|spec| ip_of(spec, system)).transpose()?;
        let advertise_ip = match (advertise, listen_ip) {
            (Some(spec), _) => ip_of(spec, system)?,
            (None, Some(ip)) if !ip.is_unspecified() => ip,
            (None, _) => choose(None, system)?.ip,
        };
        let is_one_node = !advertise_ip.is_unspecified()
            && !advertise_ip.is_multicast()
            && advertise_ip != IpAddr::V4(Ipv4Addr::BROADCAST)
            && !is_link_local(advertise_ip);
        if !is_one_node {
            return Err(AddrError::NotReachable(advertise_ip));
        }
        let named_port = advertise.and_then(|spec| spec.port);
        let listen = match listen_ip {
            Some(ip) => SocketAddr::new(ip, listen.and_then(|spec| spec.port).unwrap_or(port)),
            None if is_local(advertise_ip, system) => SocketAddr::new(advertise_ip, named_port.unwrap_or(port)),
            None => {
                let candidates = candidates(system).map(ToString::to_string).collect();
                return Err(AddrError::NotLocal { ip: advertise_ip, candidates });
            }
        };
        if listen.is_ipv4() != advertise_ip.is_ipv4() {
            return Err(AddrError::Families { listen: listen.ip(), advertise: advertise_ip });
        }
        let data_path = data_path.map_or(Ok(advertise_ip), |spec| ip_of(spec, system))?;
        let advertise = SocketAddr::new(advertise_ip, named_port.unwrap_or(listen.port()));
        Ok(Self { listen, advertise, data_path })
    }

    /// The three addresses, without ports.
    pub(crate) const fn ips(&self) -> [IpAddr; 3] {
        [self.listen.ip(), self.advertise.ip(), self.data_path]
    }

    /// Whether this machine has the advertised address, but the node listens only on another one.
    pub(crate) fn advertises_unheard(&self, system: &[InterfaceAddr]) -> bool {
        let (listen, advertise) = (self.listen.ip(), self.advertise.ip());
        !listen.is_unspecified() && listen != advertise && is_local(advertise, system)
    }

    /// A warning about an advertised address that is possible, but often a mistake.
    pub(crate) fn warning(&self, system: &[InterfaceAddr]) -> Option<&'static str> {
        if !is_local(self.advertise.ip(), system) {
            return Some("the advertised address is on no interface of this machine: is it translated on the way?");
        }
        self.advertises_unheard(system)
            .then_some("the advertised address is not the one listened on: others may not reach this node")
    }

    /// Replaces port 0 by the port that the system chose.
    #[must_use]
    pub(crate) fn with_bound_port(mut self, port: u16) -> Self {
        if self.listen.port() == 0 {
            self.listen.set_port(port);
        }
        if self.advertise.port() == 0 {
            self.advertise.set_port(port);
        }
        self
    }
}

/// The IP address that `spec` means with the interfaces in `system`.
///
/// # Errors
/// [`AddrError`], with the candidates if there are several.
pub(crate) fn ip_of(spec: &AddrSpec, system: &[InterfaceAddr]) -> Result<IpAddr, AddrError> {
    let (name, family) = match &spec.host {
        Host::Ip(ip) => return Ok(*ip),
        Host::Chosen(address) if system.contains(address) => return Ok(address.ip),
        // Keep the family: nodes that use the IPv4 address may not have IPv6.
        Host::Chosen(address) => (&address.name, Some(address.ip.is_ipv4())),
        Host::Interface(name) => (name, None),
    };
    let of_family = |v4: bool| {
        let fits = |a: &&InterfaceAddr| a.name == *name && a.ip.is_ipv4() == v4 && family.is_none_or(|f| f == v4);
        system.iter().filter(fits).map(|a| a.ip).collect::<Vec<_>>()
    };
    let (v4, v6) = (of_family(true), of_family(false));
    match (v4.as_slice(), v6.as_slice()) {
        ([ip], _) | ([], [ip]) => Ok(*ip),
        ([], []) => {
            let (name, candidates) = (name.clone(), system.iter().map(ToString::to_string).collect());
            Err(match if_nametoindex(name.as_str()) {
                Ok(_) => AddrError::NoAddressOn { name, candidates },
                Err(_) => AddrError::NoInterface { name, candidates },
            })
        }
        ([], several) | (several, _) => Err(AddrError::Several {
            name: name.clone(),
            candidates: several.iter().map(ToString::to_string).collect(),
        }),
    }
}

/// Whether an interface of this machine has the address.
pub(crate) fn is_local(ip: IpAddr, system: &[InterfaceAddr]) -> bool {
    // A loopback interface has all addresses of its network, not only the listed one.
    ip.is_loopback() || system.iter().any(|address| address.ip == ip)
}

/// Whether an interface belongs to containers or virtual machines: a bridge that Docker, Podman, libvirt or LXD has created, or one of
/// gossipd's services. Other machines cannot reach it, so it is used only if the operator names it.
fn is_container_interface(name: &str) -> bool {
    let is_docker_network = name
        .strip_prefix("br-")
        .is_some_and(|id| id.len() == 12 && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')));
    is_docker_network
        || matches!(name, "docker0" | "docker_gwbridge" | "gossipd0" | "gossipdtun0")
        || ["podman", "cni-podman", "virbr", "lxdbr"].iter().any(|prefix| name.starts_with(prefix))
}

/// The addresses that other machines can probably reach.
fn candidates(system: &[InterfaceAddr]) -> impl Iterator<Item = &InterfaceAddr> {
    system.iter().filter(|address| !address.ip.is_loopback() && !is_container_interface(&address.name))
}

/// Chooses the advertised address if none is named: the `local` address of a connection to the cluster, or without a
/// connection this machine's only address.
///
/// # Errors
/// [`AddrError::Undecided`], [`AddrError::NoAddress`]; [`AddrError::NotReachable`] if other nodes cannot use `local`.
pub(crate) fn choose(local: Option<IpAddr>, system: &[InterfaceAddr]) -> Result<InterfaceAddr, AddrError> {
    if let Some(ip) = local {
        return system.iter().find(|address| address.ip == ip).cloned().ok_or(AddrError::NotReachable(ip));
    }
    let all: Vec<_> = candidates(system).collect();
    let v4: Vec<_> = all.iter().filter(|address| address.ip.is_ipv4()).collect();
    match (v4.as_slice(), all.as_slice()) {
        ([only], _) => Ok((**only).clone()),
        ([], [only]) => Ok((*only).clone()),
        (_, []) => Err(AddrError::NoAddress),
        _ => Err(AddrError::Undecided { candidates: all.iter().map(ToString::to_string).collect() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(list: &[(&str, &str)]) -> Vec<InterfaceAddr> {
        list.iter().map(|(name, ip)| InterfaceAddr { name: (*name).to_owned(), ip: ip.parse().unwrap() }).collect()
    }

    fn resolve(listen: &str, advertise: &str, data: &str, system: &[InterfaceAddr]) -> Result<Addresses, String> {
        let spec = |text: &str| (!text.is_empty()).then(|| text.parse::<AddrSpec>().unwrap());
        Addresses::resolve(spec(listen).as_ref(), spec(advertise).as_ref(), spec(data).as_ref(), 7946, system)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn address_without_a_working_link_is_a_problem() {
        let link = |name: &str, ip: &str, is_up, has_carrier| Link {
            address: InterfaceAddr { name: name.to_owned(), ip: ip.parse().unwrap() },
            is_up,
            has_carrier,
        };
        let links = [
            link("eth0", "10.0.0.1", true, true),
            link("eth1", "10.0.0.2", true, false),
            link("eth2", "10.0.0.3", false, false),
            link("eth3", "10.0.0.3", true, true),
            link("eth4", "10.0.0.4", false, false),
        ];
        let problem = |ip: &str| problem_among(ip.parse().unwrap(), &links).unwrap_or_default();
        assert_eq!([problem("10.0.0.1"), problem("10.0.0.3"), problem("127.0.0.9")], [""; 3]);
        assert!(problem("10.0.0.2").starts_with("interface eth1 with the address 10.0.0.2 has no link"));
        assert!(problem("10.0.0.4").ends_with("is switched off ('ip link set eth4 up')"));
        assert_eq!(problem("10.0.0.5"), "no interface of this machine has the address 10.0.0.5");
    }

    #[test]
    fn address_syntax() {
        for good in
            ["eth1", "eth1:7000", "10.0.0.1", "10.0.0.1:1", "::1", "[::1]", "[fe80::1]:7946", "br-0a1b2c", "wg0.1"]
        {
            assert_eq!(
                good.parse::<AddrSpec>().unwrap().to_string().replace(['[', ']'], ""),
                good.replace(['[', ']'], "")
            );
        }
        for bad in ["", "10.0.0", "10.0.0.1:x", "eth1:70000", "[::1", "a/b", "averyveryverylongname", "10.0.0.256"] {
            let error = bad.parse::<AddrSpec>().unwrap_err();
            assert!(error.to_string().contains(&format!("{bad:?}")), "{error}");
        }
    }

    #[test]
    fn addresses_are_resolved_like_dockerd_does() {
        let droplet = system(&[("lo", "127.0.0.1"), ("eth0", "203.0.113.7"), ("eth1", "10.130.27.207")]);
        let single = system(&[("lo", "127.0.0.1"), ("eth0", "192.0.2.1"), ("eth0", "2001:db8::1")]);
        let v6 = system(&[("lo", "::1"), ("eth0", "2001:db8::1")]);
        let twice = system(&[("eth1", "10.0.0.1"), ("eth1", "10.0.0.2")]);
        // listen, advertise, data path, system -> listen, advertise, data path
        let rows = [
            ("eth1", "", "", &droplet, "10.130.27.207:7946 10.130.27.207:7946 10.130.27.207"),
            ("", "eth1", "", &droplet, "10.130.27.207:7946 10.130.27.207:7946 10.130.27.207"),
            ("", "eth1:7000", "", &droplet, "10.130.27.207:7000 10.130.27.207:7000 10.130.27.207"),
            ("", "127.0.0.3", "", &droplet, "127.0.0.3:7946 127.0.0.3:7946 127.0.0.3"),
            ("0.0.0.0:9000", "eth1", "eth0", &droplet, "0.0.0.0:9000 10.130.27.207:9000 203.0.113.7"),
            ("eth1", "198.51.100.1:1", "", &droplet, "10.130.27.207:7946 198.51.100.1:1 198.51.100.1"),
            ("", "", "", &single, "192.0.2.1:7946 192.0.2.1:7946 192.0.2.1"),
            ("0.0.0.0", "", "", &single, "0.0.0.0:7946 192.0.2.1:7946 192.0.2.1"),
            ("", "", "", &v6, "[2001:db8::1]:7946 [2001:db8::1]:7946 2001:db8::1"),
            ("127.0.0.3", "", "", &droplet, "127.0.0.3:7946 127.0.0.3:7946 127.0.0.3"),
        ];
        for (listen, advertise, data, system, expected) in rows {
            let got = resolve(listen, advertise, data, system).unwrap();
            assert_eq!(format!("{} {} {}", got.listen, got.advertise, got.data_path), expected);
        }
        let refusals = [
            (
                "",
                "",
                &droplet,
                "could not choose an address to advertise: this system has several (203.0.113.7 on eth0, 10.130.27.207 on eth1); name one with --advertise-addr",
            ),
            (
                "nosuch9",
                "",
                &droplet,
                "there is no interface \"nosuch9\"; interfaces here: 127.0.0.1 on lo, 203.0.113.7 on eth0, 10.130.27.207 on eth1",
            ),
            ("", "eth1", &twice, "interface \"eth1\" has several addresses (10.0.0.1, 10.0.0.2); name one of them"),
            (
                "lo",
                "",
                &v6[1..].to_vec(),
                "interface \"lo\" has no usable address; interfaces here: 2001:db8::1 on eth0",
            ),
            (
                "",
                "10.130.27.99",
                &droplet,
                "10.130.27.99 cannot be advertised: no interface of this machine has it (there are 203.0.113.7 on eth0, 10.130.27.207 on eth1); if NAT translates it to one of these, name that one with --listen-addr",
            ),
            ("", "0.0.0.0", &single, "0.0.0.0 cannot be advertised: others cannot reach it"),
            ("", "255.255.255.255", &single, "255.255.255.255 cannot be advertised: others cannot reach it"),
            ("", "224.0.0.1", &single, "224.0.0.1 cannot be advertised: others cannot reach it"),
            (
                "0.0.0.0",
                "2001:db8::1",
                &single,
                "cannot listen on 0.0.0.0 and advertise 2001:db8::1: one is IPv4, the other IPv6",
            ),
        ];
        for (listen, advertise, system, expected) in refusals {
            assert_eq!(resolve(listen, advertise, "", system).unwrap_err(), expected);
        }
        assert_eq!(resolve("", "", "", &system_lo()).unwrap_err(), AddrError::NoAddress.to_string());
    }

    #[test]
    fn data_path_address_with_a_port_is_refused() {
        assert!(AddrSpec::without_port("eth1").is_ok() && AddrSpec::without_port("2001:db8::1").is_ok());
        for bad in ["127.0.0.1:80", "eth1:80", "[::1]:80"] {
            assert_eq!(AddrSpec::without_port(bad), Err(AddrError::Port(bad.to_owned())));
        }
        assert_eq!(AddrSpec::without_port("a/b"), Err(AddrError::Syntax("a/b".to_owned())));
    }

    #[test]
    fn remote_syntax() {
        let ip = |text: &str, port| Ok(Remote::Ip(text.parse().unwrap(), port));
        let name = |text: &str, port| Ok(Remote::Name(text.to_owned(), port));
        for (text, expected) in [
            ("10.0.0.1", ip("10.0.0.1", None)),
            ("10.0.0.1:1", ip("10.0.0.1", Some(1))),
            ("::1", ip("::1", None)),
            ("[::1]", ip("::1", None)),
            ("[::1]:7000", ip("::1", Some(7000))),
            ("swarm1", name("swarm1", None)),
            ("swarm_1.example.net:7000", name("swarm_1.example.net", Some(7000))),
        ] {
            assert_eq!(text.parse::<Remote>(), expected, "{text}");
        }
        for bad in [
            "",
            ":7946",
            "127.0.0.1:",
            "127.0.0.1:0",
            "127.0.0.1:99999",
            "swarm1:0",
            "swarm1:x",
            "http://127.0.0.1",
            "http://swarm1:7946",
            "a b",
            " swarm1",
            "a/b",
            "[::1",
            "::1]",
            "[::1]:",
            "[::1]:0",
            "[10.0.0.1]",
            "10.0.0",
            "10.0.0.256:1",
        ] {
            let error = bad.parse::<Remote>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("{bad:?} ")) && error.contains("HOST[:PORT]"), "{error}");
        }
    }

    #[test]
    fn unusual_advertised_address_gives_a_warning() {
        let droplet = system(&[("lo", "127.0.0.1"), ("eth0", "203.0.113.7"), ("eth1", "10.130.27.207")]);
        let warning = |listen, advertise| resolve(listen, advertise, "", &droplet).unwrap().warning(&droplet);
        for (listen, advertise) in [("", "eth1"), ("eth1", ""), ("127.0.0.3", ""), ("0.0.0.0", "eth0")] {
            assert_eq!(warning(listen, advertise), None, "{listen} {advertise}");
        }
        assert!(warning("0.0.0.0", "198.51.100.1").unwrap().contains("on no interface"));
        assert!(warning("eth1", "eth0").unwrap().contains("not the one listened on"));
    }

    #[test]
    fn interfaces_of_containers_are_not_chosen() {
        for bridge in [
            "docker0",
            "docker_gwbridge",
            "br-0a1b2c3d4e5f",
            "podman0",
            "cni-podman0",
            "virbr0",
            "lxdbr0",
            "gossipd0",
            "gossipdtun0",
        ] {
            let one = system(&[("lo", "127.0.0.1"), (bridge, "172.17.0.1"), ("eth0", "192.0.2.1")]);
            assert_eq!(choose(None, &one).unwrap().name, "eth0", "{bridge}");
            assert_eq!(choose(None, &one[..2]), Err(AddrError::NoAddress), "{bridge}");
            // It is used if it is named, or if the connection to the manager uses it.
            assert_eq!(resolve("", bridge, "", &one).unwrap().advertise.ip().to_string(), "172.17.0.1");
            assert_eq!(choose(Some([172, 17, 0, 1].into()), &one).unwrap().name, bridge);
        }
        // Bridges for the machine's own network.
        for bridge in ["br0", "br-lan", "br-0a1b2c3d4e5", "br-0a1b2c3d4e5g", "bond0"] {
            let two = system(&[(bridge, "10.0.0.1"), ("eth0", "192.0.2.1")]);
            assert!(matches!(choose(None, &two), Err(AddrError::Undecided { candidates }) if candidates.len() == 2));
        }
    }

    #[test]
    fn address_of_the_connection_is_chosen_unless_link_local() {
        let droplet = system(&[("lo", "127.0.0.1"), ("eth0", "203.0.113.7"), ("eth1", "10.130.27.207")]);
        assert_eq!(choose(Some([10, 130, 27, 207].into()), &droplet).unwrap(), droplet[2]);
        let link_local: IpAddr = "fe80::1".parse().unwrap();
        assert_eq!(choose(Some(link_local), &droplet), Err(AddrError::NotReachable(link_local)));
    }

    fn system_lo() -> Vec<InterfaceAddr> {
        system(&[("lo", "127.0.0.1"), ("lo", "::1")])
    }

    #[test]
    fn all_loopback_addresses_are_local() {
        let system = system(&[("eth1", "10.0.0.5")]);
        let here = |ip: [u8; 4]| is_local(ip.into(), &system);
        assert_eq!([here([10, 0, 0, 5]), here([127, 0, 0, 9]), here([10, 0, 0, 6])], [true, true, false]);
    }

    #[test]
    fn interface_list_has_a_loopback_address() {
        assert!(interface_addrs().iter().any(|address| address.ip.is_loopback()));
    }
}
