//! Which ports ufw on this machine blocks. Only root can read its rules.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::Stdio;
use std::time::Duration;

use gossipd_core::reserved::is_monitored;
use nix::ifaddrs::getifaddrs;
use tokio::process::Command;

use crate::api::{Endpoint, Finding, FindingCode, Severity};
use crate::processes;
use crate::record::network::{Cidr, PublishMode};

/// Timeout of `ufw status`.
const UFW_DEADLINE: Duration = Duration::from_secs(10);
/// Directories to search for ufw in addition to `PATH`, which may lack the `sbin` directories.
const UFW_PATH: &str = "/usr/sbin:/sbin:/usr/bin:/bin";

/// Output of `ufw status verbose`. `None` if ufw is not installed, or the user is not root.
pub(crate) async fn status() -> Option<String> {
    let path = std::env::var("PATH").map_or_else(|_| UFW_PATH.to_owned(), |path| format!("{path}:{UFW_PATH}"));
    let command = Command::new("ufw")
        .args(["status", "verbose"])
        .env("LC_ALL", "C")
        .env("PATH", path)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(UFW_DEADLINE, command).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A finding for each port of this node's registered services that ufw blocks. The mesh opens its published ports itself.
pub(crate) async fn blocked_services(own: &[Endpoint]) -> Vec<Finding> {
    let mut wanted = BTreeSet::new();
    for endpoint in own.iter().filter(|endpoint| is_monitored(&endpoint.labels)) {
        let Some(service) = &endpoint.service else { continue };
        for ip in endpoint.cidrs().map(|cidr| cidr.addr).filter(|ip| !ip.is_loopback()) {
            let Some(interface) = interface_of(ip) else { continue };
            for port in endpoint.ports.iter().filter(|port| port.mode == PublishMode::Host) {
                wanted.insert((&service.name, port.published, port.protocol.word(), interface.clone(), ip));
            }
        }
    }
    if wanted.is_empty() {
        return Vec::new();
    }
    let Some(status) = status().await else { return Vec::new() };

    let mut findings = Vec::new();
    for (service, port, protocol, interface, to) in wanted {
        if allows(&status, Packet { port, protocol, interface: &interface, to }) || is_published_by_docker(port) {
            continue;
        }
        findings.push(Finding {
            code: FindingCode::Firewall,
            severity: Severity::Warning,
            node: None,
            nodes: Vec::new(),
            services: vec![service.to_owned()],
            parts: Vec::new(),
            what: format!(
                "ufw blocks {port}/{protocol} on {interface}, so other nodes cannot reach the service {service}"
            ),
            remedy: format!("open it with 'ufw allow in on {interface} to any port {port} proto {protocol}'"),
        });
    }
    findings
}

fn interface_of(ip: IpAddr) -> Option<String> {
    let found = getifaddrs().ok()?.find(|interface| {
        let Some(address) = &interface.address else { return false };
        address.as_sockaddr_in().is_some_and(|v4| v4.ip() == ip)
            || address.as_sockaddr_in6().is_some_and(|v6| v6.ip() == ip)
    });
    found.map(|interface| interface.interface_name)
}

/// The ports of `docker run -p` bypass ufw.
fn is_published_by_docker(port: u16) -> bool {
    let option = format!("\0-host-port\0{port}\0");
    processes::all().any(|id| processes::read(id, "cmdline").contains(&option))
}

/// An incoming packet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Packet<'a> {
    pub(crate) port: u16,
    pub(crate) protocol: &'a str,
    pub(crate) interface: &'a str,
    /// The address of this machine that it is sent to.
    pub(crate) to: IpAddr,
}

/// Whether ufw allows the packet, according to `ufw status verbose`: the first matching rule applies, else the default
/// policy.
pub(crate) fn allows(status: &str, packet: Packet<'_>) -> bool {
    if !status.lines().any(|line| line.trim() == "Status: active") {
        return true;
    }
    for line in status.lines() {
        let Some((to, action, from)) = parse_rule(line) else { continue };
        if is_v6(to, from) != packet.to.is_ipv6() || !rule_matches(to, packet) {
            continue;
        }
        // Clients choose their ports, so a rule for one source port is none for them.
        let is_port = |word: &str| word.starts_with(|first: char| first.is_ascii_digit()) && subnet(word).is_none();
        if from.split_whitespace().any(is_port) {
            continue;
        }
        match action {
            "ALLOW" | "LIMIT" => return true,
            // The rule blocks some sources only. Later rules may allow the others.
            _ if !from.trim_start().starts_with("Anywhere") => {}
            _ => return false,
        }
    }
    !["deny (incoming)", "reject (incoming)"].iter().any(|policy| status.contains(policy))
}

/// The three columns of a rule for incoming packets: target, action, source.
fn parse_rule(line: &str) -> Option<(&str, &str, &str)> {
    ["ALLOW", "LIMIT", "DENY", "REJECT"].into_iter().find_map(|action| {
        let (to, rest) = line.split_once(&format!(" {action} "))?;
        let from = rest.split_once(" #").map_or(rest, |(from, _comment)| from).trim_start();
        (!from.starts_with("OUT") && !from.starts_with("FWD"))
            .then(|| (to, action, from.strip_prefix("IN").unwrap_or(from)))
    })
}

/// A word of a rule without its protocol, and that protocol: `80/tcp`, `10.0.0.0/8/udp`.
fn split_protocol(word: &str) -> (&str, Option<&str>) {
    match word.rsplit_once('/') {
        Some((rest, protocol)) if protocol.starts_with(char::is_alphabetic) => (rest, Some(protocol)),
        _ => (word, None),
    }
}

/// The address or the subnet that a word of a rule names.
fn subnet(word: &str) -> Option<Cidr> {
    let (text, _) = split_protocol(word);
    match text.split_once('/') {
        Some((addr, prefix)) => Some(Cidr { addr: addr.parse().ok()?, prefix: prefix.parse().ok()? }),
        None => text.parse().ok().map(Cidr::host),
    }
}

/// ufw writes `(v6)` only if a rule names no address.
fn is_v6(to: &str, from: &str) -> bool {
    let mut words = to.split_whitespace().chain(from.split_whitespace());
    words.any(|word| word.starts_with("(v6)") || subnet(word).is_some_and(|subnet| subnet.addr.is_ipv6()))
}

/// Whether the first column of a rule matches the packet: `[ADDRESS] [PORTS] [(APPLICATION)] [on INTERFACE]`. A rule without ports
/// has all.
fn rule_matches(column: &str, Packet { port, protocol, interface, to }: Packet<'_>) -> bool {
    let (column, on) = column.split_once(" on ").map_or((column, None), |(column, on)| (column, Some(on)));
    if on.is_some_and(|on| on.split_whitespace().next() != Some(interface)) {
        return false;
    }
    let has_port = |range: &str| {
        let (low, high) = range.split_once(':').unwrap_or((range, range));
        matches!((low.parse::<u16>(), high.parse::<u16>()), (Ok(low), Ok(high)) if (low..=high).contains(&port))
    };
    column.split_whitespace().take_while(|word| !word.starts_with('(')).all(|word| {
        let (text, of) = split_protocol(word);
        let is_met = match subnet(word) {
            Some(subnet) => subnet.contains(to),
            None => text == "Anywhere" || text.split(',').any(has_port),
        };
        is_met && of.is_none_or(|of| of == protocol)
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const OPEN: &str = "\
Status: active
Logging: on (low)
Default: deny (incoming), allow (outgoing), allow (routed)
New profiles: skip

To                         Action      From
--                         ------      ----
22                         LIMIT IN    Anywhere
7946/tcp (gossipd) on eth1 ALLOW IN    Anywhere
7946/udp (gossipd) on eth1 ALLOW IN    Anywhere
22 (v6)                    LIMIT IN    Anywhere (v6)
7946/tcp (gossipd (v6)) on eth1 ALLOW IN    Anywhere (v6)
";

    pub(crate) fn with_rules(rules: &str) -> String {
        format!(
            "Status: active\nDefault: deny (incoming), allow (outgoing)\n\nTo Action From\n-- ------ ----\n{rules}\n"
        )
    }

    fn udp(interface: &str) -> Packet<'_> {
        Packet { port: 7946, protocol: "udp", interface, to: [10, 130, 27, 207].into() }
    }

    #[test]
    fn rules_of_the_setup_script_allow_one_interface_only() {
        let tcp_v6 = Packet { port: 7946, protocol: "tcp", interface: "eth1", to: "fd00::1".parse().unwrap() };
        assert!(allows(OPEN, udp("eth1")));
        assert!(allows(OPEN, tcp_v6));
        assert!(!allows(OPEN, udp("eth0")));
        assert!(!allows(OPEN, Packet { protocol: "udp", ..tcp_v6 }));
        assert!(allows("Status: inactive\n", udp("eth0")));
        assert!(allows(&OPEN.replace("deny (incoming)", "allow (incoming)"), udp("eth0")));
    }

    #[test]
    fn first_matching_rule_applies() {
        let rows = [
            ("7946                       ALLOW IN    Anywhere", true),
            ("7946/tcp                   ALLOW IN    Anywhere", false),
            ("7000:8000/udp              ALLOW IN    Anywhere", true),
            ("80,7946/udp                ALLOW IN    Anywhere", true),
            ("7946/udp                   ALLOW       10.130.0.0/16", true),
            ("Anywhere on eth1           ALLOW IN    Anywhere", true),
            ("Anywhere on eth10          ALLOW IN    Anywhere", false),
            ("Anywhere                   ALLOW IN    10.130.0.0/16", true),
            ("10.130.27.207 7946/udp     ALLOW IN    Anywhere", true),
            ("7946/udp                   ALLOW OUT   Anywhere", false),
            ("7946 DENY IN Anywhere\n7946 ALLOW IN Anywhere", false),
            ("7946 DENY IN 192.0.2.1\n7946 ALLOW IN Anywhere", true),
            ("10.130.27.207              ALLOW IN    10.130.0.0/16", true),
            ("10.130.0.0/16 on eth1      ALLOW IN    Anywhere", true),
            ("10.130.27.207/udp          ALLOW IN    10.130.0.0/16/udp", true),
            ("10.130.0.0/16/tcp          ALLOW IN    Anywhere", false),
            ("10.130.27.208              ALLOW IN    10.130.0.0/16", false),
            ("10.130.27.208 7946/udp     ALLOW IN    Anywhere", false),
            ("10.130.27.207 22           ALLOW IN    Anywhere", false),
            ("10.130.27.207 DENY IN Anywhere\n7946 ALLOW IN Anywhere", false),
            ("7946                       ALLOW IN    fd00::/64", false),
            ("7946                       ALLOW IN    Anywhere   # not fd00::/64 (v6)", true),
            ("10.130.27.207              ALLOW IN    10.130.0.0/16 53", false),
            ("17946/udp                  ALLOW IN    Anywhere", false),
        ];
        for (rules, expected) in rows {
            assert_eq!(allows(&with_rules(rules), udp("eth1")), expected, "{rules}");
        }
    }

    #[test]
    fn rule_with_an_ipv6_address_is_for_ipv6() {
        let packet = Packet { to: "fd00::1".parse().unwrap(), ..udp("eth1") };
        for (rule, expected) in [
            ("7946/udp                   ALLOW IN    fd00::/64", true),
            ("Anywhere (v6)              ALLOW IN    fd00::/64", true),
            ("fd00::1                    ALLOW IN    fd00::/64", true),
            ("fd00::2                    ALLOW IN    fd00::/64", false),
            ("7946/udp                   ALLOW IN    10.130.0.0/16", false),
        ] {
            assert_eq!(allows(&with_rules(rule), packet), expected, "{rule}");
        }
    }
}
