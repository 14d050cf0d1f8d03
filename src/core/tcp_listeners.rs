//! Where TCP servers of this machine listen, from the kernel's tables.
//!
//! No server gets a connection: MySQL blocks hosts that send empty ones, and `nc -l` takes only one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The state of a listening socket in the kernel's tables.
const LISTENING: &str = "0A";

/// The addresses of the listening sockets, as the kernel prints them.
#[derive(Debug, Clone, Default)]
pub struct TcpListeners(BTreeSet<String>);

impl TcpListeners {
    /// `None`: the tables cannot be read, so nothing is known.
    pub fn read() -> Option<Self> {
        let mut found = listening(File::open("/proc/net/tcp").ok()?)?;
        match File::open("/proc/net/tcp6") {
            Ok(table) => found.extend(listening(table)?),
            // IPv6 is turned off.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(_) => return None,
        }
        Some(Self(found))
    }

    /// Whether a server is bound to exactly this address.
    pub fn is_bound(&self, ip: IpAddr, port: u16) -> bool {
        let has = |octets: &[u8]| self.0.contains(&kernel_form(octets, port));
        match ip {
            // Java listens at IPv4 addresses with a socket of IPv6.
            IpAddr::V4(ip) => has(&ip.octets()) || has(&ip.to_ipv6_mapped().octets()),
            IpAddr::V6(ip) => has(&ip.octets()),
        }
    }

    /// Whether a server accepts connections at an address of this machine. A socket at `[::]` usually takes IPv4, too.
    pub fn accepts(&self, ip: IpAddr, port: u16) -> bool {
        self.is_bound(ip, port)
            || self.is_bound(Ipv6Addr::UNSPECIFIED.into(), port)
            || ip.is_ipv4() && self.is_bound(Ipv4Addr::UNSPECIFIED.into(), port)
    }
}

/// The listening sockets come first in a table, so the many connections of a busy machine are not read.
fn listening(table: File) -> Option<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for line in BufReader::new(table).lines().skip(1) {
        let line = line.ok()?;
        let mut columns = line.split_whitespace();
        let address = columns.nth(1)?;
        if columns.nth(1)? != LISTENING {
            break;
        }
        found.insert(address.to_owned());
    }
    Some(found)
}

/// Words of four bytes in the order of this processor, and the port: `0100007F:0050` for 127.0.0.1:80 on x86.
fn kernel_form(octets: &[u8], port: u16) -> String {
    let words = octets.chunks(4).filter_map(|word| word.try_into().ok()).map(u32::from_ne_bytes);
    format!("{}:{port:04X}", words.map(|word| format!("{word:08X}")).collect::<Vec<_>>().concat())
}
