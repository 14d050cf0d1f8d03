//! `gossipctl doctor`: prints the daemon's network tests, and adds checks of this machine.
//!
//! The daemon tests the network between the nodes. Added here:
//! - whether `gossipctl` and the daemon have the same version;
//! - whether programs of this machine resolve the cluster's names;
//! - whether a registered server of this machine listens on loopback only;
//! - whether ufw on this machine allows the gossip port. Only root can read its rules.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use clap_complete::engine::ArgValueCandidates;
use gossipd::cli::table::{milliseconds, or_dash, printable, table};
use gossipd_core::reserved::TASK_LABEL;
use tokio::process::Command;

use crate::api::{Diagnosis, EndpointFilter, Finding, FindingCode, HostCheck, PathStatus, PeerCheck, Severity};
use crate::client::Client;
use crate::complete;
use crate::findings;
use crate::loopback::{self, Listens};
use crate::options::wait;
use crate::output::{Failure, Outcome, json};
use crate::resolver;

/// Timeout of `ufw status`.
const UFW_DEADLINE: Duration = Duration::from_secs(10);
/// Time for all registered servers. Only a firewall that drops packets makes them take long.
const SERVERS_DEADLINE: Duration = Duration::from_secs(5);
/// Directories to search for ufw in addition to `PATH`, which may lack the `sbin` directories.
const UFW_PATH: &str = "/usr/sbin:/sbin:/usr/bin:/bin";
/// Columns of the table of hosts that are not members.
const HOST_COLUMNS: [&str; 5] = ["HOST", "ADDRESS", "TCP", "UDP", "ANSWERED BY"];
/// Columns of the table of members.
const PEER_COLUMNS: [&str; 11] =
    ["NODE", "ADDRESS", "STATUS", "UDP OUT", "UDP IN", "TCP OUT", "TCP IN", "DATAGRAMS", "RTT", "CLOCK", "VERSION"];

const EXAMPLES: &str = "\
Examples:
  Test the connection to a manager before joining:
    gossipctl doctor swarm1

  Test all members after a change of the firewall:
    sudo gossipctl doctor

  Print the codes of all findings about one node:
    gossipctl doctor swarm2 --format json | jq -r '.findings[].code'";

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_help = findings::help("doctor", EXAMPLES))]
pub(crate) struct DoctorArgs {
    /// Output format
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = TableFormat::Table)]
    format: TableFormat,

    /// Timeout for each node, from 1s to 60s [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = wait)]
    timeout: Option<Duration>,

    /// Members, by id, unique prefix of an id, or host name; or other hosts, as HOST or HOST:PORT [default: all members
    /// that have not left]
    #[arg(value_name = "NODE|HOST[:PORT]", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCandidates::new(complete::nodes))]
    nodes: Vec<String>,
}

/// Output formats of `doctor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TableFormat {
    /// Tables and findings
    Table,
    /// Response of the API
    Json,
}

/// Runs `doctor`.
pub(crate) async fn run(socket: &Path, args: DoctorArgs) -> Result<Outcome, Failure> {
    let DoctorArgs { format, timeout, nodes } = args;
    let client = Client::connect(socket).await?;
    let mut diagnosis = client.doctor(&nodes, timeout).await?;
    if let Some(status) = ufw_status().await {
        diagnosis.findings.extend(firewall_finding(&diagnosis, &status));
    }
    if nodes.is_empty() {
        let _ = tokio::time::timeout(SERVERS_DEADLINE, probe_servers(&client, &mut diagnosis.findings)).await;
    }
    diagnosis.findings.sort_by(|a, b| b.severity.cmp(&a.severity).then(a.code.cmp(&b.code)));
    let out = match format {
        TableFormat::Json => json(&diagnosis)?,
        TableFormat::Table if nodes.is_empty() => text(&diagnosis, names(&client, &diagnosis).await),
        TableFormat::Table => text(&diagnosis, None),
    };
    Ok(Outcome { out, findings_exit: findings::exit(&diagnosis.findings), ..Outcome::default() })
}

// ---- this machine ---------------------------------------------------------------------------------------------------

/// How the cluster's names are reached. `None` outside a cluster, and for a trial cluster on loopback.
async fn names(client: &Client, diagnosis: &Diagnosis) -> Option<String> {
    let address = Some(diagnosis.node.advertise_addr?.ip()).filter(|address| !address.is_loopback())?;
    let domain = client.self_info().await.ok()?.dns_domain?;
    Some(resolver::describe(&domain, address).await)
}

/// Adds a finding for each enabled endpoint of this node whose server listens on loopback only.
async fn probe_servers(client: &Client, findings: &mut Vec<Finding>) {
    let filter = EndpointFilter {
        node: Some("self".to_owned()),
        state: Some("enabled".to_owned()),
        ..EndpointFilter::default()
    };
    // A node in no cluster has no list.
    let endpoints = client.endpoints(&filter).await.map(|listed| listed.endpoints).unwrap_or_default();
    for endpoint in endpoints.iter().filter(|endpoint| !endpoint.labels.contains_key(TASK_LABEL)) {
        if let Listens::OnLoopbackOnly(finding) = loopback::probe(endpoint).await {
            findings.push(finding);
        }
    }
}

/// Output of `ufw status verbose`. `None` if ufw is not installed, or the user is not root.
async fn ufw_status() -> Option<String> {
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

/// Finding if ufw blocks the gossip port on the advertised interface.
fn firewall_finding(diagnosis: &Diagnosis, status: &str) -> Option<Finding> {
    let (address, port) = (diagnosis.node.advertise_addr?.ip(), diagnosis.node.listen_addr?.port());
    let interface = diagnosis.node.interface.as_deref().filter(|_| !address.is_loopback())?;
    let blocked: Vec<_> = ["udp", "tcp"]
        .into_iter()
        .filter(|protocol| !ufw_allows(status, Packet { port, protocol, interface, is_v6: address.is_ipv6() }))
        .map(|protocol| format!("{port}/{protocol}"))
        .collect();
    let ports = blocked.join(" and ");
    (!blocked.is_empty()).then(|| Finding {
        code: FindingCode::Firewall,
        severity: Severity::Problem,
        node: None,
        what: format!("ufw blocks {ports} on {interface}"),
        remedy: format!("open {ports} on this machine: ufw allow in on {interface} to any port {port}"),
    })
}

/// An incoming packet to the gossip port.
#[derive(Debug, Clone, Copy)]
struct Packet<'a> {
    port: u16,
    protocol: &'a str,
    interface: &'a str,
    is_v6: bool,
}

/// Whether ufw allows the packet, according to `ufw status verbose`: the first matching rule applies, else the default
/// policy.
fn ufw_allows(status: &str, packet: Packet<'_>) -> bool {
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

// ---- output ---------------------------------------------------------------------------------------------------------

fn text(diagnosis: &Diagnosis, names: Option<String>) -> String {
    let Diagnosis { node, peers, hosts, findings } = diagnosis;
    let mut tables = Vec::new();
    if !peers.is_empty() || hosts.is_empty() && node.advertise_addr.is_some() {
        tables.push(table(&PEER_COLUMNS, peers.iter().map(|peer| peer_row(peer, node.datagram_bytes))));
    }
    if !hosts.is_empty() {
        tables.push(table(&HOST_COLUMNS, hosts.iter().map(host_row)));
    }
    // TCP works and UDP is not refused, so the missing UDP result needs an explanation.
    if hosts.iter().any(|host| host.tcp == PathStatus::Open && host.udp == PathStatus::Unknown) {
        tables.push(
            "UDP to a host that is not a member cannot be tested: gossipd does not answer datagrams from non-members.\n"
                .to_owned(),
        );
    }
    tables.extend(names);
    tables.push(match findings.as_slice() {
        [] => "No findings.\n".to_owned(),
        findings => format!("{}:\n{}", findings::count(findings), findings::list(findings)),
    });
    tables.join("\n")
}

fn peer_row(peer: &PeerCheck, full: u32) -> Vec<String> {
    let datagrams = match peer.datagram_out_bytes.min(peer.datagram_in_bytes) {
        0 => "-".to_owned(),
        bytes if bytes >= full => format!("{bytes}"),
        bytes => format!("{bytes} of {full}"),
    };
    let seconds = |ms: i64| format!("{}{}.{:03}s", if ms < 0 { '-' } else { '+' }, ms.abs() / 1_000, ms.abs() % 1_000);
    vec![
        printable(&peer.hostname.clone().unwrap_or_else(|| peer.id.to_string())),
        peer.address.to_string(),
        peer.status.title().to_owned(),
        path_status(peer.udp_out),
        path_status(peer.udp_in),
        path_status(peer.tcp_out),
        path_status(peer.tcp_in),
        datagrams,
        or_dash(peer.rtt_us.map(milliseconds)),
        or_dash(peer.clock_ahead_ms.map(seconds)),
        or_dash(peer.version.as_deref().map(printable)),
    ]
}

fn host_row(check: &HostCheck) -> Vec<String> {
    let role = check.role.map_or_else(String::new, |role| format!(", {role}"));
    vec![
        printable(&check.host),
        or_dash(check.address),
        path_status(check.tcp),
        path_status(check.udp),
        or_dash(check.node.map(|node| format!("gossipd{role} {node}"))),
    ]
}

fn path_status(status: PathStatus) -> String {
    let word = match status {
        PathStatus::Open => "open",
        PathStatus::Refused => "refused",
        PathStatus::Silent => "silent",
        PathStatus::Stalled => "stalled",
        PathStatus::Broken => "broken",
        PathStatus::Untrusted => "untrusted",
        PathStatus::Unknown | PathStatus::Other => "-",
    };
    word.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: &str = "\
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

    fn with_rules(rules: &str) -> String {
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
        assert!(ufw_allows(OPEN, udp("eth1")));
        assert!(ufw_allows(OPEN, tcp_v6));
        assert!(!ufw_allows(OPEN, udp("eth0")));
        assert!(!ufw_allows(OPEN, Packet { protocol: "udp", ..tcp_v6 }));
        assert!(ufw_allows("Status: inactive\n", udp("eth0")));
        assert!(ufw_allows(&OPEN.replace("deny (incoming)", "allow (incoming)"), udp("eth0")));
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
            assert_eq!(ufw_allows(&with_rules(rules), udp("eth1")), expected, "{rules}");
        }
    }

    fn diagnosis() -> Diagnosis {
        serde_json::from_value(serde_json::json!({
            "node": {
                "id": "2kg2t2k8m82luzxr3e76dnooo", "hostname": "swarm1", "version": env!("CARGO_PKG_VERSION"),
                "advertise_addr": "10.130.27.207:7946", "listen_addr": "10.130.27.207:7946", "interface": "eth1",
                "datagram_bytes": 1200,
            },
            "peers": [{
                "id": "5rvbmjkg5g2jdp3s4vti21x19", "hostname": "swarm2", "address": "10.130.27.208:7946", "status": "ready",
                "version": "0.1.0", "udp_out": "open", "udp_in": "silent", "tcp_out": "open", "tcp_in": "open",
                "datagram_out_bytes": 1200, "datagram_in_bytes": 0, "rtt_us": null, "clock_ahead_ms": -1_042,
                "clock_within_ms": 1,
            }],
            "hosts": [],
            "findings": [{
                "code": "udp-blocked-in", "severity": "problem", "node": "5rvbmjkg5g2jdp3s4vti21x19",
                "what": "swarm2 cannot reach this node over UDP", "remedy": "open it",
            }],
        }))
        .unwrap()
    }

    #[test]
    fn port_that_ufw_blocks_is_a_finding() {
        assert_eq!(firewall_finding(&diagnosis(), OPEN), None);
        let found = firewall_finding(&diagnosis(), &with_rules("22 ALLOW IN Anywhere")).unwrap();
        assert_eq!(found.what, "ufw blocks 7946/udp and 7946/tcp on eth1");
    }

    #[test]
    fn findings_follow_the_table() {
        insta::assert_snapshot!(text(&diagnosis(), None), @"
        NODE     ADDRESS              STATUS   UDP OUT   UDP IN   TCP OUT   TCP IN   DATAGRAMS   RTT   CLOCK     VERSION
        swarm2   10.130.27.208:7946   Ready    open      silent   open      open     -           -     -1.042s   0.1.0

        1 problem, 0 warnings:
        problem   udp-blocked-in    swarm2 cannot reach this node over UDP
                                    open it
        ");
        insta::assert_snapshot!(text(&Diagnosis { findings: Vec::new(), ..diagnosis() }, None).lines().last().unwrap(), @"No findings.");
    }

    #[test]
    fn hosts_are_in_a_separate_table() {
        let healthy = serde_json::json!({
            "node": {
                "id": "2kg2t2k8m82luzxr3e76dnooo", "hostname": "swarm9", "version": env!("CARGO_PKG_VERSION"),
                "advertise_addr": null, "listen_addr": null, "interface": null, "datagram_bytes": 1200,
            },
            "peers": [],
            "hosts": [{
                "host": "swarm1", "address": "10.130.27.207:7946", "tcp": "open", "udp": "unknown",
                "node": "bj8muio9ov1wkkxg7ts1lqozc", "role": "manager", "ca_digest": null,
            }],
            "findings": [],
        });
        let healthy: Diagnosis = serde_json::from_value(healthy).unwrap();
        assert_eq!(firewall_finding(&healthy, &with_rules("22 ALLOW IN Anywhere")), None);
        insta::assert_snapshot!(text(&healthy, None), @"
        HOST     ADDRESS              TCP    UDP   ANSWERED BY
        swarm1   10.130.27.207:7946   open   -     gossipd, manager bj8muio9ov1wkkxg7ts1lqozc

        UDP to a host that is not a member cannot be tested: gossipd does not answer datagrams from non-members.

        No findings.
        ");
    }
}
