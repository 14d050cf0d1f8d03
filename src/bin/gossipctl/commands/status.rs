//! `gossipctl status`: a summary of this node and its cluster, with findings.
//!
//! The daemon computes the findings. It judges the services together with its services agent.

use std::path::Path;

use clap::Args;
use gossipd::cli::table::printable;
use gossipd_core::reserved::TASK_LABEL;
use serde::Serialize;

use crate::api::{
    ClusterStatus, Degraded, EndpointFilter, FindingCode, Member, MemberFilter, NodeCounts, ProfileStatus,
    ServicesStatus, StatusReport, Upgrade, VolumeTrouble,
};
use crate::client::Client;
use crate::names::{NAMED_MAX, first_names};
use crate::options::TextFormat;
use crate::output::{Failure, Outcome, json};
use crate::record::{Availability, Status};
use crate::tunnels::Tunnels;
use crate::{findings, services, shared_ports};

const EXAMPLES: &str = "\
Examples:
  Check this node in a script:
    gossipctl status > /dev/null || echo 'gossip on this node needs attention'

  Check the services, too (those of containers on a manager):
    gossipctl status --services > /dev/null || echo 'this node or a service needs attention'

  Print the codes of all findings:
    gossipctl status --format json | jq -r '.findings[].code'";

/// Arguments of `status`.
#[derive(Debug, Args)]
#[command(after_help = findings::help("status", EXAMPLES))]
pub(crate) struct StatusArgs {
    /// Output format
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = TextFormat::Text)]
    format: TextFormat,
    /// Count services in the exit code: 11 if a service is down; 10 if a service is short, its update is paused or stuck, or this node cannot tell
    #[arg(long)]
    services: bool,
}

/// The output in JSON.
#[derive(Serialize)]
struct Whole<'a> {
    #[serde(flatten)]
    report: &'a StatusReport,
    services: &'a ServicesStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: Option<&'a ProfileStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_troubles: Option<Vec<VolumeTrouble>>,
    #[serde(flatten)]
    noted: &'a Noted,
}

/// What an operator should know of, though it is no finding.
#[derive(Debug, Default, Serialize)]
struct Noted {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    drained_nodes: Vec<String>,
    /// Other members that this node reaches over TCP only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    udp_blocked_nodes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shared_ports: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tunnels: Option<Tunnels>,
    /// The number of registered services. The JSON lists them.
    #[serde(skip)]
    registered: usize,
}

impl Noted {
    async fn ask(client: &Client, services: &ServicesStatus) -> Self {
        // A node in no cluster has no list.
        let members = client.members(&MemberFilter::default()).await.map(|listed| listed.members).unwrap_or_default();
        let endpoints = client.endpoints(&EndpointFilter::default()).await.map(|listed| listed.endpoints);
        let endpoints = endpoints.unwrap_or_default();
        let names = |fits: fn(&Member) -> bool| {
            let fitting = members.iter().filter(|member| member.status != Status::Left && fits(member));
            fitting.map(|member| member.hostname.clone().unwrap_or_else(|| member.id.to_string())).collect()
        };
        Self {
            shared_ports: shared_ports::describe(&endpoints),
            tunnels: Tunnels::of(&members, &endpoints),
            registered: services.registered.as_ref().map_or(0, Vec::len),
            drained_nodes: names(|member| member.availability == Some(Availability::Drain)),
            udp_blocked_nodes: names(|member| {
                !member.is_self && member.status.is_up() && member.degraded.contains(&Degraded::UdpBlocked)
            }),
        }
    }
}

/// Runs `status`.
pub(crate) async fn run(socket: &Path, args: &StatusArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let report = client.status().await?;
    let services = services::ask(&client).await;
    let profile = client.profile().await.ok();
    let noted = Noted::ask(&client, &services).await;
    let out = match args.format {
        TextFormat::Json => {
            let has_troubles = report.findings.iter().any(|finding| finding.code == FindingCode::VolumeTrouble);
            let volumes = if has_troubles { client.volumes_status().await.ok() } else { None };
            let volume_troubles = volumes.and_then(|status| status.volume_troubles);
            json(&Whole {
                report: &report,
                services: &services,
                profile: profile.as_ref(),
                volume_troubles,
                noted: &noted,
            })?
        }
        TextFormat::Text => {
            let has_locked = report.findings.iter().any(|finding| finding.code == FindingCode::ManagerLocked);
            let is_locked = has_locked && client.settings().await.is_ok_and(|settings| settings.locked);
            let section = services::section(&services, !report.findings.is_empty());
            text(&report, is_locked, &disabled(&client).await, &noted) + &section
        }
    };
    let counted = if args.services { services.severity() } else { None };
    let findings_exit = findings::exit_for(report.findings.iter().map(|finding| finding.severity).chain(counted));
    Ok(Outcome { out, findings_exit, ..Outcome::default() })
}

/// The disabled services of this node, as `endpoint enable` names them. The services agent disables its tasks itself.
async fn disabled(client: &Client) -> Vec<String> {
    let filter = EndpointFilter {
        node: Some("self".to_owned()),
        state: Some("disabled".to_owned()),
        ..EndpointFilter::default()
    };
    // A node in no cluster has no list.
    let mut endpoints = client.endpoints(&filter).await.map(|listed| listed.endpoints).unwrap_or_default();
    endpoints.retain(|endpoint| endpoint.service.is_some() && !endpoint.labels.contains_key(TASK_LABEL));
    let mut names: Vec<_> =
        endpoints.into_iter().map(|endpoint| endpoint.task.unwrap_or_else(|| endpoint.id.to_string())).collect();
    names.sort();
    if names.len() > NAMED_MAX {
        let further = names.split_off(NAMED_MAX).len();
        names.push(format!("and {further} more"));
    }
    names
}

fn text(report: &StatusReport, is_locked: bool, disabled: &[String], noted: &Noted) -> String {
    let StatusReport { id, hostname, version, state: _, cluster, findings } = report;
    let mut out = String::new();
    let mut line = |name: &str, value: &str| out.push_str(&format!("{name:12}{}\n", printable(value)));
    line("Node:", &format!("{hostname} ({id}), gossipd {version}"));
    match cluster {
        None => line("Cluster:", "none"),
        Some(ClusterStatus { id, advertise_addr, role, availability, nodes, managers, upgrade, protocol: _ }) => {
            line("Address:", &advertise_addr.to_string());
            let role = if is_locked { "manager (locked)" } else { role.word() };
            line("Role:", &format!("{role}, {availability}"));
            line("Cluster:", &id.to_string());
            line("Nodes:", &by_status(*nodes));
            line("Managers:", &format!("{} of {} reachable", managers.reachable, managers.total));
            if let Some(Upgrade { version, nodes, total }) = upgrade {
                line("Versions:", &format!("upgrade in progress: {nodes} of {total} nodes run {version}"));
            }
        }
    }
    if noted.registered > 0 {
        let noun = if noted.registered == 1 { "service" } else { "services" };
        line("Registered:", &format!("{} {noun} (see 'gossipctl endpoint services')", noted.registered));
    }
    if !noted.drained_nodes.is_empty() {
        let count = noted.drained_nodes.len();
        let names = first_names(&noted.drained_nodes, NAMED_MAX);
        let noun = if count == 1 { "node" } else { "nodes" };
        line("Drained:", &format!("{count} {noun}: {names} (until 'gossipctl node activate NODE')"));
    }
    if !noted.udp_blocked_nodes.is_empty() {
        let names = first_names(&noted.udp_blocked_nodes, NAMED_MAX);
        line("TCP only:", &format!("{names} (udp-blocked; 'gossipctl doctor' finds the cause)"));
    }
    for (name, text) in noted.tunnels.iter().flat_map(Tunnels::lines) {
        line(name, &text);
    }
    for port in &noted.shared_ports {
        line("Shared:", port);
    }
    if !disabled.is_empty() {
        line("Disabled:", &format!("{} (until 'gossipctl endpoint enable NAME')", disabled.join(", ")));
    }
    if findings.is_empty() {
        line("Findings:", "none");
    } else {
        line("Findings:", &findings::count(findings));
        out.push_str(&format!("\n{}", findings::list(findings)));
    }
    out
}

/// Number of nodes per status, without zeros.
fn by_status(NodeCounts { ready, suspect, down, left }: NodeCounts) -> String {
    let counts = [(ready, "ready"), (suspect, "suspect"), (down, "down"), (left, "left")];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, status)| format!("{count} {status}"));
    counts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> StatusReport {
        serde_json::from_value(serde_json::json!({
            "id": "2kg2t2k8m82luzxr3e76dnooo", "hostname": "swarm2", "version": "0.1.0", "state": "active",
            "cluster": {
                "id": "4dczyrb1xk8pvmehncli8y5o7", "advertise_addr": "10.130.27.208:7946", "role": "worker",
                "availability": "active", "nodes": { "ready": 3, "suspect": 0, "down": 0, "left": 0 },
                "managers": { "total": 1, "reachable": 1 },
            },
            "findings": [],
        }))
        .unwrap()
    }

    #[test]
    fn status_of_a_healthy_cluster() {
        insta::assert_snapshot!(text(&report(), false, &[], &Noted::default()), @"
        Node:       swarm2 (2kg2t2k8m82luzxr3e76dnooo), gossipd 0.1.0
        Address:    10.130.27.208:7946
        Role:       worker, active
        Cluster:    4dczyrb1xk8pvmehncli8y5o7
        Nodes:      3 ready
        Managers:   1 of 1 reachable
        Findings:   none
        ");
    }

    #[test]
    fn upgrade_in_progress_is_shown() {
        let mut report = report();
        report.cluster.as_mut().unwrap().upgrade = Some(Upgrade { version: "0.2.0".to_owned(), nodes: 3, total: 5 });
        assert!(
            text(&report, false, &[], &Noted::default())
                .contains("\nVersions:   upgrade in progress: 3 of 5 nodes run 0.2.0\n")
        );
    }

    #[test]
    fn findings_are_listed_with_their_remedies() {
        let mut report = report();
        report.findings = serde_json::from_value(serde_json::json!([
            { "code": "managers-down", "severity": "problem", "node": null, "what": "no manager is reachable", "remedy": "start one" },
            { "code": "members-down", "severity": "warning", "node": null, "what": "1 member is down: swarm1", "remedy": "start it; or remove it" },
        ]))
        .unwrap();
        report.cluster.as_mut().unwrap().nodes.down = 1;
        insta::assert_snapshot!(text(&report, false, &[], &Noted::default()), @"
        Node:       swarm2 (2kg2t2k8m82luzxr3e76dnooo), gossipd 0.1.0
        Address:    10.130.27.208:7946
        Role:       worker, active
        Cluster:    4dczyrb1xk8pvmehncli8y5o7
        Nodes:      3 ready, 1 down
        Managers:   1 of 1 reachable
        Findings:   1 problem, 1 warning

        problem   managers-down     no manager is reachable
                                    start one
        warning   members-down      1 member is down: swarm1
                                    start it
                                    or remove it
        ");
    }

    #[test]
    fn status_outside_a_cluster() {
        let findings = serde_json::json!([{
            "code": "not-in-cluster", "severity": "warning", "node": null,
            "what": "this node is in no cluster", "remedy": "run 'gossipctl init'",
        }]);
        let report = StatusReport { cluster: None, findings: serde_json::from_value(findings).unwrap(), ..report() };
        insta::assert_snapshot!(text(&report, false, &[], &Noted::default()), @"
        Node:       swarm2 (2kg2t2k8m82luzxr3e76dnooo), gossipd 0.1.0
        Cluster:    none
        Findings:   0 problems, 1 warning

        warning   not-in-cluster    this node is in no cluster
                                    run 'gossipctl init'
        ");
    }
}
