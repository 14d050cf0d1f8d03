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
use crate::record::network::PublishMode;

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
                wanted.insert((&service.name, port.published, port.protocol.word(), interface.clone(), ip.is_ipv6()));
            }
        }
    }
    if wanted.is_empty() {
        return Vec::new();
    }
    let Some(status) = status().await else { return Vec::new() };

    let mut findings = Vec::new();
    for (service, port, protocol, interface, is_v6) in wanted {
        if allows(&status, Packet { port, protocol, interface: &interface, is_v6 }) || is_published_by_docker(port) {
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
    pub(crate) is_v6: bool,
}

/// Whether ufw allows the packet, according to `ufw status verbose`: the first matching rule applies, else the default
/// policy.
pub(crate) fn allows(status: &str, packet: Packet<'_>) -> bool {
    if !status.lines().any(|line| line.trim() == "Status: active") {
        return true;
    }
    for line in status.lines() {
        let Some((to, action, from)) = parse_rule(line) else { continue };
        let is_v6 = to.contains("(v6)") || from.contains("(v6)");
        if is_v6 != packet.is_v6 || !rule_matches(to, packet) {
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
        let from = rest.trim_start();
        (!from.starts_with("OUT") && !from.starts_with("FWD"))
            .then(|| (to, action, from.strip_prefix("IN").unwrap_or(from)))
    })
}

/// Whether the first column of a rule matches the packet.
fn rule_matches(to: &str, Packet { port, protocol, interface, .. }: Packet<'_>) -> bool {
    let (to, on) = to.split_once(" on ").map_or((to, None), |(to, on)| (to, Some(on.trim())));
    if on.is_some_and(|on| on.split_whitespace().next() != Some(interface)) {
        return false;
    }
    to.split_whitespace().any(|word| {
        let (ports, of) = word.split_once('/').map_or((word, None), |(ports, of)| (ports, Some(of)));
        let port_matches = ports == "Anywhere"
            || ports.split(',').any(|range| {
                let (low, high) = range.split_once(':').unwrap_or((range, range));
                matches!((low.parse::<u16>(), high.parse::<u16>()), (Ok(low), Ok(high)) if (low..=high).contains(&port))
            });
        port_matches && of.is_none_or(|of| of == protocol)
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
        Packet { port: 7946, protocol: "udp", interface, is_v6: false }
    }

    #[test]
    fn rules_of_the_setup_script_allow_one_interface_only() {
        let tcp_v6 = Packet { port: 7946, protocol: "tcp", interface: "eth1", is_v6: true };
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
            ("17946/udp                  ALLOW IN    Anywhere", false),
        ];
        for (rules, expected) in rows {
            assert_eq!(allows(&with_rules(rules), udp("eth1")), expected, "{rules}");
        }
    }
}
