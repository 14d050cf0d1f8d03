//! Waits until all nodes have a change, and the programs there that follow its services have applied it.

use std::collections::BTreeSet;
use std::time::Duration;

use gossipd_client::api::Problem;
use gossipd_core::node::{Node, ServiceTag};
use gossipd_core::record::network::{Endpoint, EndpointName, NetworkId};
use gossipd_core::record::{NodeId, Version};
use gossipd_core::wire::endpoint_delta::{Scope, VersionRef};
use tokio::time::Instant;

use super::job::Job;
use super::words::first_names;
use crate::agent::endpoints::references::hostname;
use crate::agent::http::applied::question;
use crate::agent::protocol_task::messages::AckTarget;

const WAITING_FOR: &str = "all nodes and their proxies to apply the change";
/// A question is repeated after this time at first, and at last.
const SLICES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(4));
/// For more services, one question about all services comes first.
const ASKED_SINGLY_MAX: usize = 3;
/// How long that question waits. After it, a proxy may be stuck that has none of the services.
const ALL_WAIT: Duration = Duration::from_secs(2);
/// How long programs without write access can delay a request.
const READERS_WAIT: Duration = Duration::from_secs(20);

/// What a change is about.
#[derive(Debug, Default)]
pub(super) struct Subject {
    pub tables: BTreeSet<(NodeId, NetworkId)>,
    services: BTreeSet<String>,
}

impl Subject {
    pub(super) fn of<'a>(endpoints: impl IntoIterator<Item = (&'a EndpointName, &'a Endpoint)>) -> Self {
        let mut subject = Self::default();
        for (name, endpoint) in endpoints {
            subject.tables.insert((name.owner, name.network));
            subject.services.extend(endpoint.service.as_ref().map(|service| service.name.clone()));
        }
        subject
    }
}

/// Returns a message if some nodes are late.
pub(super) async fn wait(job: &mut Job, subject: &Subject) -> Option<String> {
    let reason = match late_nodes(job, subject).await {
        Ok(late) if late.is_empty() => return None,
        Ok(late) => format!(
            "these nodes or their proxies have not confirmed it yet: {}; 'gossipctl status' there shows a failed command of render, \
             and a render that was killed counts for a minute",
            node_names(job, late).await.unwrap_or_default()
        ),
        Err(problem) => format!("it is unknown which nodes have applied it: {problem}"),
    };
    Some(format!("the change is in force, but {reason}"))
}

/// Gives the clients of Consul's API some time to read that endpoints have gone.
pub(super) async fn wait_for_readers(job: &mut Job, subject: &Subject) {
    if !subject.services.is_empty()
        && let Ok(question) = question(&job.membership, ServiceTag::READERS)
    {
        job.tell("the clients of Consul's API to read the change");
        let late = ask(job, question, READERS_WAIT.min(job.left())).await.unwrap_or_default();
        if !late.is_empty() {
            let late = node_names(job, late).await.unwrap_or_default();
            job.warnings.push(format!("clients of Consul's API may not have read the change yet on: {late}"));
        }
    }
}

async fn late_nodes(job: &mut Job, subject: &Subject) -> Result<Vec<NodeId>, Problem> {
    job.tell(WAITING_FOR);
    for &(owner, network) in &subject.tables {
        let scope = Scope::Network(network);
        let version = job.query(move |node| node.endpoints().version(scope, owner)).await?;
        if version == Version::NONE {
            continue;
        }
        let late = ask(job, AckTarget::Table(VersionRef { scope, owner, version }), job.for_question()).await?;
        if !late.is_empty() {
            return Ok(late);
        }
    }

    if subject.services.len() > ASKED_SINGLY_MAX {
        let all = question(&job.membership, ServiceTag::ALL)?;
        if ask(job, all, ALL_WAIT.min(job.for_question())).await?.is_empty() {
            return Ok(Vec::new());
        }
    }
    // A table's latest version may be about another service. Without a service, the mesh still has to follow a drain.
    let is_about_nodes_only = subject.services.is_empty() && subject.tables.is_empty();
    let tags = subject.services.iter().map(|service| ServiceTag::of(service));
    for tag in tags.chain(is_about_nodes_only.then_some(ServiceTag::NONE)).collect::<Vec<_>>() {
        let late = ask(job, question(&job.membership, tag)?, job.for_question()).await?;
        if !late.is_empty() {
            return Ok(late);
        }
    }
    Ok(Vec::new())
}

/// Asks all nodes, and returns those that are late.
///
/// A machine that reboots stays suspect for a minute or more, and sends no traffic. It must not hold up the machines that work beside it.
pub(super) async fn ask(job: &Job, target: AckTarget, limit: Duration) -> Result<Vec<NodeId>, Problem> {
    let end = Instant::now() + limit;
    let mut slice = SLICES.0;
    let mut confirmed = BTreeSet::new();
    loop {
        let slice_end = end.min(Instant::now() + slice);
        let wait = slice_end.saturating_duration_since(Instant::now());
        let acks = job.membership.core.wait_for_acks(target.clone(), wait).await?;
        // An early end with late nodes means that their disks are full.
        let is_over = slice_end == end || Instant::now() < slice_end;

        confirmed.extend(acks.confirmed);
        let late: Vec<_> = acks.unconfirmed.into_iter().filter(|id| !confirmed.contains(id)).collect();
        let reboots = |node: &Node, id| node.member(id).is_some_and(|member| member.is_shutting_down());
        let late: Vec<_> = job.query(move |node| late.into_iter().filter(|id| !reboots(node, *id)).collect()).await?;
        if late.is_empty() || is_over {
            return Ok(late);
        }
        slice = SLICES.1.min(slice * 2);
    }
}

/// Host names, ids and statuses.
pub(super) async fn node_names(job: &Job, ids: Vec<NodeId>) -> Result<String, Problem> {
    let name = |node: &Node, id| match node.member(id) {
        Some(member) => format!("{} ({id}, {})", hostname(node, id), member.status),
        None => id.to_string(),
    };
    job.query(move |node| first_names(ids.into_iter().map(|id| name(node, id)))).await
}
