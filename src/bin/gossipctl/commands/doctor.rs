//! `gossipctl doctor`: prints the daemon's network tests, and adds checks of this machine.
//!
//! The daemon tests the network between the nodes. Added here:
//! - whether `gossipctl` and the daemon have the same version;
//! - whether programs of this machine resolve the cluster's names;
//! - whether a registered server of this machine listens on loopback only;
//! - whether ufw on this machine allows the gossip port, and the ports of registered services. Only root can read its rules.

use std::path::Path;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use clap_complete::engine::ArgValueCandidates;
use gossipd::cli::table::{milliseconds, or_dash, printable, table};
use gossipd_core::listeners::Listeners;
use gossipd_core::reserved::TASK_LABEL;

use crate::api::EndpointFilter;
use crate::api::{Diagnosis, Endpoint, Finding, FindingCode, HostCheck, PathStatus, PeerCheck, Severity};
use crate::client::Client;
use crate::complete;
use crate::findings;
use crate::loopback::{self, Listens};
use crate::options::wait;
use crate::output::{Failure, Outcome, json};
use crate::record::network::EndpointState;
use crate::resolver;
use crate::ufw::{self, Packet};

/// Time for all registered servers. Only a firewall that drops packets makes them take long.
const SERVERS_DEADLINE: Duration = Duration::from_secs(5);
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
    if let Some(status) = ufw::status().await {
        diagnosis.findings.extend(firewall_finding(&diagnosis, &status));
    }
    if nodes.is_empty() {
        // A node in no cluster has no list.
        let filter = EndpointFilter { node: Some("self".to_owned()), ..EndpointFilter::default() };
        let own = client.endpoints(&filter).await.map(|list| list.endpoints).unwrap_or_default();
        diagnosis.findings.extend(ufw::blocked_services(&own).await);
        let _ = tokio::time::timeout(SERVERS_DEADLINE, probe_servers(&own, &mut diagnosis.findings)).await;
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
async fn probe_servers(own: &[Endpoint], findings: &mut Vec<Finding>) {
    let listeners = Listeners::read(crate::record::network::Protocol::Tcp).unwrap_or_default();
    let enabled = own.iter().filter(|endpoint| endpoint.state == EndpointState::Enabled);
    for endpoint in enabled.filter(|endpoint| !endpoint.labels.contains_key(TASK_LABEL)) {
        if let Listens::OnLoopbackOnly(finding) = loopback::probe_among(&listeners, endpoint).await {
            findings.push(finding);
        }
    }
}

/// Finding if ufw blocks the gossip port on the advertised interface.
fn firewall_finding(diagnosis: &Diagnosis, status: &str) -> Option<Finding> {
    let listen = diagnosis.node.listen_addr?;
    let port = listen.port();
    // Behind NAT, packets arrive with the address on which the daemon listens.
    let address = if listen.ip().is_unspecified() { diagnosis.node.advertise_addr?.ip() } else { listen.ip() };
    let interface = diagnosis.node.interface.as_deref().filter(|_| !address.is_loopback())?;
    let blocked: Vec<_> = ["udp", "tcp"]
        .into_iter()
        .filter(|protocol| !ufw::allows(status, Packet { port, protocol, interface, to: address }))
        .map(|protocol| format!("{port}/{protocol}"))
        .collect();
    let ports = blocked.join(" and ");
    (!blocked.is_empty()).then(|| {
        Finding::new(
            FindingCode::Firewall,
            Severity::Problem,
            format!("ufw blocks {ports} on {interface}"),
            format!("open {ports} on this machine: ufw allow in on {interface} to any port {port}"),
        )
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
    use crate::ufw::tests::{OPEN, with_rules};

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
