//! `POST /v1/doctor`: network diagnostics between this node and others, with findings and remedies.
//!
//! The protocol core tests the connection to members (`node::reachability`); `peers` and `regions` evaluate the results.
//! `transfer` tests large packets over TCP, and `hosts` tests other hosts. The answer also has the local findings of `GET /v1/status`. `gossipctl doctor` adds checks that
//! need the operator's rights.

mod hosts;
mod peers;
mod regions;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use gossipd_client::api::{Diagnosis, DoctorRequest, Finding, Member, PeerCheck, Problem, ProblemKind, TestingNode};
use gossipd_core::ca::random;
use gossipd_core::node::reachability::PathReport;
use gossipd_core::node::{Command, Node};
use gossipd_core::record::{NodeId, Status};

use self::hosts::Host;
use self::peers::{Own, check, findings_about};
use super::extract::{Answer, App, Body, Json, MayWrite};
use super::members::find;
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::daemon::Daemon;
use crate::agent::findings::{self, Facts};
use crate::agent::membership::Membership;
use crate::agent::net::addresses::{Addresses, interface_addrs};
use crate::agent::time::parse_duration;

/// Default time for the test of one node.
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/doctor", post(diagnose)))
}

/// Test the connections between this node and others, over UDP and TCP, and report what is wrong. Hosts that are not
/// members are tested too, also while this node is in no cluster.
#[cfg_attr(test, utoipa::path(post, path = "/v1/doctor", request_body = DoctorRequest,
    responses((status = 200, description = "The results.", body = Diagnosis), openapi::OfDoctor)))]
async fn diagnose(State(daemon): App, _: MayWrite, Body(request): Body<DoctorRequest>) -> Answer<Diagnosis> {
    test(&daemon, request).await.map(Json)
}

async fn test(daemon: &Daemon, request: DoctorRequest) -> Result<Diagnosis, Problem> {
    let DoctorRequest { nodes: names, timeout } = request;
    let parse = |text: &str| parse_duration("timeout", text, TIMEOUT_MIN..=TIMEOUT_MAX, "from 1s to 60s");
    let timeout = timeout.as_deref().map_or(Ok(TIMEOUT), parse)?;
    let membership = daemon.membership();
    let listed = match &membership {
        Some(membership) => membership.members().await?.members,
        None => Vec::new(),
    };
    let (chosen, hosts) = choose(listed, &names, daemon.settings.remote_port()).await?;
    let tested = async {
        match &membership {
            Some(membership) if !chosen.is_empty() => test_members(membership, &chosen, timeout).await,
            _ => Ok((Vec::new(), Vec::new())),
        }
    };
    let (tested, tested_hosts) = tokio::join!(tested, hosts::test(hosts, timeout));
    let (peers, about_peers) = tested?;
    let (hosts, about_hosts): (Vec<_>, Vec<_>) = tested_hosts.into_iter().unzip();
    // After the tests: if this node was delayed during them, a finding says so.
    let mut facts = findings::gather(daemon).await?;
    if let Facts::Inside(known) = &mut facts {
        // The test results say more about these.
        known.down.retain(|(id, _)| chosen.iter().all(|member| member.id != *id));
    }
    // Before a join, the finding that this node is in no cluster is not useful.
    let is_before_join = !hosts.is_empty() && matches!(facts, Facts::Outside { .. });
    let local = if is_before_join { Vec::new() } else { facts.findings() };
    let mut findings = [local, about_peers, about_hosts.into_iter().flatten().collect()].concat();
    findings::sort(&mut findings);
    let addresses = membership.as_ref().map(|membership| membership.addresses());
    let node = TestingNode {
        id: daemon.me(),
        hostname: daemon.settings.hostname.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        advertise_addr: addresses.map(|addresses| addresses.advertise),
        listen_addr: addresses.map(|addresses| addresses.listen),
        interface: addresses.and_then(|addresses| interface_of(&addresses)),
        datagram_bytes: u32::try_from(daemon.settings.protocol.datagram_bytes_max).unwrap_or(u32::MAX),
    };
    Ok(Diagnosis { node, peers, hosts, findings })
}

/// Tests members. Returns the results and the findings.
async fn test_members(
    membership: &Membership,
    chosen: &[Member],
    timeout: Duration,
) -> Result<(Vec<PeerCheck>, Vec<Finding>), Problem> {
    let results = run_tests(membership, chosen.iter().map(|member| member.id).collect(), timeout).await?;
    let datagram_bytes = membership.core.query(Node::datagram_bytes_max).await?;
    let addresses = membership.addresses();
    let own = Own { datagram_bytes, port: addresses.advertise.port(), interface: interface_of(&addresses) };
    let (mut peers, mut findings) = (Vec::new(), Vec::new());
    for member in chosen {
        // A node that was reaped meanwhile has no result.
        let Some(found) = results.get(&member.id) else { continue };
        let check = check(member, found);
        findings.extend(findings_about(&check, found.peer_view.as_ref(), &own));
        peers.push(check);
    }
    let is_faultless = |peer: &&PeerCheck| findings.iter().all(|finding| finding.node != Some(peer.id));
    let faultless: Vec<_> = peers.iter().filter(is_faultless).cloned().collect();
    let config = Arc::clone(&membership.trust.configs().client);
    findings.extend(transfer::test(&faultless, &config, timeout).await);
    findings.extend(regions::findings(chosen.iter().filter_map(|member| Some((member, results.get(&member.id)?)))));
    Ok((peers, findings))
}

/// Selects the members that `names` mean (id, host name or address), and hosts that are not members. Without names: all
/// members that have not left.
async fn choose(listed: Vec<Member>, names: &[String], port: u16) -> Result<(Vec<Member>, Vec<Host>), Problem> {
    if names.is_empty() {
        let others = listed.into_iter().filter(|member| !member.is_self && member.status != Status::Left);
        return Ok((others.collect(), Vec::new()));
    }
    let (mut members, mut others) = (BTreeSet::new(), Vec::new());
    for name in names {
        match find(listed.clone(), name) {
            Ok(member) => _ = members.insert(other_than_self(&member, name)?),
            Err(problem) if problem.known_kind() == Some(ProblemKind::NotFound) => others.push(name.clone()),
            Err(problem) => return Err(problem),
        }
    }
    let mut hosts = Vec::new();
    for host in hosts::resolve(others, port).await? {
        let has_address = |addr: &SocketAddr| host.addresses().contains(addr);
        match listed.iter().find(|member| member.status != Status::Left && has_address(&member.address)) {
            Some(member) => _ = members.insert(other_than_self(member, host.name())?),
            None => hosts.push(host),
        }
    }
    Ok((listed.into_iter().filter(|member| members.contains(&member.id)).collect(), hosts))
}

fn other_than_self(member: &Member, name: &str) -> Result<NodeId, Problem> {
    if member.is_self {
        return Err(ProblemKind::BadRequest.problem(format!("{name} is this node; name other nodes")));
    }
    Ok(member.id)
}

/// Lets the protocol core test the connections to members.
async fn run_tests(
    membership: &Membership,
    nodes: Vec<NodeId>,
    timeout: Duration,
) -> Result<BTreeMap<NodeId, PathReport>, Problem> {
    let core = &membership.core;
    let [a, b, c, d, ..]: [u8; 16] = random().map_err(Problem::internal)?;
    let nonce = u32::from_be_bytes([a, b, c, d]);
    core.command(Command::TestReachability { nonce, nodes, window: timeout }).await?;
    loop {
        let before = core.progress();
        match core.query(move |node| node.reachability_results(nonce)).await? {
            None => {
                let text = "another diagnosis is in progress; try again soon";
                return Err(ProblemKind::Busy.problem(text));
            }
            Some((found, true)) => return Ok(found),
            Some((_, false)) => {
                core.wait(|progress| progress.confirmations != before.confirmations).await?;
            }
        }
    }
}

fn interface_of(addresses: &Addresses) -> Option<String> {
    interface_addrs()
        .into_iter()
        .find(|interface| interface.ip == addresses.advertise.ip())
        .map(|interface| interface.name)
}
