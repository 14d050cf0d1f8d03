//! Sockets on which processes of this machine listen. The agent leaves them alone: a published port never takes the traffic of another
//! program.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::Result;
use gossipd::record::network::Protocol;

use super::tools;
use crate::model::net::PublishedPort;

/// The sockets of processes that take IPv4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listening {
    /// Ports with a socket for all addresses.
    pub(crate) ports: BTreeSet<PublishedPort>,
    /// Sockets for one address. Loopback addresses count: packets from outside do not reach them, but those of this machine do.
    pub(crate) addresses: BTreeSet<(Ipv4Addr, PublishedPort)>,
}

/// The present sockets. The tables in `/proc` do not tell whether a socket for IPv6 takes IPv4, too.
///
/// # Errors
/// `ss` fails, or its output is invalid.
pub(crate) fn read() -> Result<Listening> {
    Ok(Listening::parse(&tools::read("ss -Hlntu", has_addresses)?))
}

/// The ports among [`Listening::ports`] on which only these processes listen. It is slow, as `ss` looks at the files of all processes.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_ports_of(pids: &BTreeSet<i32>) -> Result<BTreeSet<PublishedPort>> {
    Ok(ports_of(&tools::read("ss -Hlntup", has_addresses)?, pids))
}

/// The TCP ports of the calling thread's network namespace that take IPv4 from other machines.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_tcp_ports() -> Result<BTreeSet<u16>> {
    Ok(read()?.tcp_ports())
}

fn has_addresses(listed: &str) -> bool {
    listed.lines().all(|line| line.split_whitespace().nth(4).is_some())
}

/// The same from what `ss -Hlntup` prints. A socket without a known owner counts as that of another process.
pub(crate) fn ports_of(listed: &str, pids: &BTreeSet<i32>) -> BTreeSet<PublishedPort> {
    let mut own = BTreeSet::new();
    let mut foreign = BTreeSet::new();
    for line in listed.lines() {
        let Some((Ipv4Addr::UNSPECIFIED, port)) = socket(line) else { continue };

        // One owner is enough: a server that forks shares its socket with children that are younger than the list of processes.
        let mut owners = line.split("\",pid=").skip(1).filter_map(|rest| rest.split_once(',')?.0.parse::<i32>().ok());
        if owners.any(|pid| pids.contains(&pid)) {
            own.insert(port);
        } else {
            foreign.insert(port);
        }
    }
    &own - &foreign
}

/// The address and the port of a line of `ss`.
fn socket(line: &str) -> Option<(Ipv4Addr, PublishedPort)> {
    let mut words = line.split_whitespace();
    let protocol = match (words.next()?, words.next()?) {
        ("tcp", "LISTEN") => Protocol::Tcp,
        ("udp", "UNCONN") => Protocol::Udp,
        _ => return None,
    };
    let (address, port) = words.nth(2)?.rsplit_once(':')?;
    // The name of an interface may follow. `*` stands for all addresses of both families, and `[::]` for those of IPv6.
    let address = match address.split('%').next()?.trim_matches(['[', ']']) {
        "*" => Ipv4Addr::UNSPECIFIED,
        address => match address.parse().ok()? {
            IpAddr::V4(v4) => v4,
            IpAddr::V6(v6) => v6.to_ipv4_mapped()?,
        },
    };
    Some((address, (protocol, port.parse().ok()?)))
}

impl Listening {
    /// Reads what `ss -Hlntu` prints.
    pub(crate) fn parse(listed: &str) -> Self {
        let (all, addresses): (BTreeSet<_>, _) =
            listed.lines().filter_map(socket).partition(|(address, _)| address.is_unspecified());
        Self { ports: all.into_iter().map(|(_, port)| port).collect(), addresses }
    }

    fn tcp_ports(&self) -> BTreeSet<u16> {
        let bound = self.addresses.iter().filter(|(address, _)| !address.is_loopback()).map(|(_, port)| port);
        tcp(self.ports.iter().chain(bound))
    }
}

/// The numbers of the TCP ports among these.
pub(crate) fn tcp<'a>(ports: impl IntoIterator<Item = &'a PublishedPort>) -> BTreeSet<u16> {
    ports.into_iter().filter(|(protocol, _)| *protocol == Protocol::Tcp).map(|(_, number)| *number).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::random::numbers;

    #[test]
    fn only_a_socket_for_all_addresses_of_ipv4_takes_the_port_of_all() {
        let found = Listening::parse(
            "udp UNCONN 0      0           127.0.0.53%lo:53   0.0.0.0:*
             udp UNCONN 0      0            0.0.0.0%eth0:68   0.0.0.0:*
             udp UNCONN 0      0          [fe80::1]%eth0:546     [::]:*
             tcp LISTEN 0      128               0.0.0.0:8080 0.0.0.0:*
             tcp LISTEN 0      4096                    *:8081       *:*
             tcp LISTEN 0      4096   [::ffff:127.0.0.1]:8082       *:*
             tcp LISTEN 0      4096                [::1]:8083    [::]:*
             tcp LISTEN 0      4096                 [::]:8084    [::]:*",
        );
        assert_eq!(found.ports, [(Protocol::Udp, 68), (Protocol::Tcp, 8080), (Protocol::Tcp, 8081)].into());
        assert_eq!(
            found.addresses,
            [([127, 0, 0, 53].into(), (Protocol::Udp, 53)), ([127, 0, 0, 1].into(), (Protocol::Tcp, 8082))].into()
        );
    }

    #[test]
    fn other_machines_reach_no_port_on_loopback_or_only_for_ipv6() {
        let found = Listening::parse(
            "udp UNCONN 0 0       0.0.0.0:53    0.0.0.0:*
             tcp LISTEN 0 9    127.0.0.11:40123 0.0.0.0:*
             tcp LISTEN 0 9    10.210.1.7:7000  0.0.0.0:*
             tcp LISTEN 0 9             *:80          *:*
             tcp LISTEN 0 9          [::]:81       [::]:*",
        );
        assert_eq!(found.tcp_ports(), [80, 7000].into());
    }

    #[test]
    fn port_belongs_to_processes_only_if_they_hold_each_of_its_sockets() {
        let listed = r#"tcp LISTEN 0 9         *:9100       *:* users:(("httpd",pid=99,fd=3),("httpd",pid=7,fd=3))
                        udp UNCONN 0 0   0.0.0.0:9100 0.0.0.0:* users:(("other",pid=77,fd=7))
                        tcp LISTEN 0 9   0.0.0.0:9101 0.0.0.0:*
                        tcp LISTEN 0 9   0.0.0.0:9102 0.0.0.0:* users:(("httpd",pid=7,fd=4))
                        tcp LISTEN 0 9   0.0.0.0:9102 0.0.0.0:* users:(("pid=7,",pid=8,fd=4))
                        tcp LISTEN 0 9 127.0.0.1:9103 0.0.0.0:* users:(("httpd",pid=7,fd=5))"#;
        assert_eq!(ports_of(listed, &[7].into()), [(Protocol::Tcp, 9100)].into());
    }

    #[test]
    fn owners_are_found_in_any_list_of_sockets_and_damage_adds_no_port_that_is_free() {
        let mut random = numbers(1);
        for _ in 0..200 {
            let mut listed = String::new();
            let mut expected = BTreeSet::new();
            for port in 1..10 {
                let owners: Vec<_> = (0..random(4)).map(|_| random(12)).collect();
                let users: Vec<_> = owners.iter().map(|pid| format!("(\"a b\",pid={pid},fd=1)")).collect();
                listed += &format!("tcp LISTEN 0 9 *:{port} *:* users:({})\n", users.join(","));
                expected.extend(owners.contains(&1).then_some((Protocol::Tcp, port)));
            }
            assert_eq!(ports_of(&listed, &[1].into()), expected, "{listed}");

            let damage = |c| [' ', ',', '\n', 'é'].into_iter().find(|_| random(40) == 0).unwrap_or(c);
            let damaged: String = listed.chars().map(damage).collect();
            assert!(ports_of(&damaged, &[1].into()).is_subset(&Listening::parse(&damaged).ports), "{damaged}");
        }
    }

    #[test]
    fn any_list_of_sockets_is_read_and_any_text_is_survived() {
        let mut random = numbers(1);
        for _ in 0..200 {
            let (mut lines, mut expected) = (Vec::new(), Listening::default());
            for _ in 0..random(20) {
                let address = Ipv4Addr::from_bits(random(u32::MAX) | 1);
                let port = (Protocol::Tcp, u16::try_from(random(65_536)).unwrap());
                let kind = random(5);
                let shown = match kind {
                    0 => "*".to_owned(),
                    1 => "0.0.0.0".to_owned(),
                    2 => address.to_string(),
                    3 => format!("[::ffff:{address}]"),
                    _ => "[::]".to_owned(),
                };
                expected.ports.extend((kind < 2).then_some(port));
                expected.addresses.extend(matches!(kind, 2 | 3).then_some((address, port)));
                let interface = if random(2) == 0 { "%eth0" } else { "" };
                lines.push(format!("tcp LISTEN 0   128  {shown}{interface}:{} *:*", port.1));
            }
            let listed = lines.join("\n");
            assert_eq!(Listening::parse(&listed), expected, "{listed}");
            let damaged =
                listed.chars().map(|c| [' ', ':', '\n', 'é'].into_iter().find(|_| random(40) == 0).unwrap_or(c));
            Listening::parse(&damaged.collect::<String>());
        }
    }
}
