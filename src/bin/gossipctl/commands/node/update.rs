//! `gossipctl node update|pause|promote|demote`: changes the spec of nodes, one after the other.
//!
//! If one node fails, the command continues with the others and reports the errors at the end.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;
use tokio::time::sleep;

use crate::api::{ManagerStatus, Member, RegisteredService, RegisteredState, UpdateRequest};
use crate::client::{Client, ClientError};
use crate::commands::ca;
use crate::names::{NAMED_MAX, first_names, node_names, unconfirmed};
use crate::options::{availability, reject_duration_as_name, role, wait};
use crate::output::{Exit, Failure, Outcome};
use crate::record::{Availability, NodeId, Role, Status};
use crate::{complete, services};

/// How long promoted nodes may take to become managers. They need about 0.3 s, and retry after 10 s.
const PROMOTION_DEADLINE: Duration = Duration::from_secs(15);
/// Poll interval while waiting for a promotion.
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(50);

const UPDATE_EXAMPLES: &str = "\
Examples:
  Drain a node for a kernel update, and wait until all nodes have the change:
    gossipctl node update --availability drain --reason 'kernel update' --deadline 10m --wait swarm2

  Make it active again:
    gossipctl node update --availability active swarm2

  Change the labels of two nodes:
    gossipctl node update --label-add zone=fra1 --label-rm old swarm2 swarm3";

/// Options that explain a change of a node's spec.
#[derive(Debug, Args)]
pub(super) struct ReasonArgs {
    /// Reason, shown with the spec entry
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,

    /// Time by which the scheduler should have carried it out: a duration from now, or RFC 3339
    #[arg(long, value_name = "TIME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) deadline: Option<String>,
}

impl ReasonArgs {
    fn explain(&self, request: UpdateRequest) -> UpdateRequest {
        UpdateRequest { reason: self.reason.clone(), deadline: self.deadline.clone(), ..request }
    }
}

/// Common options of commands that change the spec of nodes.
#[derive(Debug, Args)]
struct SpecOptions {
    #[command(flatten)]
    why: ReasonArgs,

    /// Wait until all live nodes have the change, at most this long
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "30s", value_parser = wait)]
    wait: Option<Duration>,

    /// Like --wait, and also wait until the programs that confirm changes have applied it, such as the proxy of 'render'
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "30s", value_parser = wait, conflicts_with = "wait")]
    wait_applied: Option<Duration>,
}

/// Arguments of `node update`.
#[derive(Debug, Args)]
#[command(after_help = UPDATE_EXAMPLES)]
pub(crate) struct UpdateArgs {
    /// Availability of the node. active: takes tasks; pause: keeps its tasks, takes no new ones; drain: must be emptied
    #[arg(long, value_name = "AVAILABILITY", value_parser = availability())]
    availability: Option<Availability>,

    /// Role of the node
    #[arg(long, value_name = "ROLE", value_parser = role())]
    role: Option<Role>,

    /// Add or update a node label; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label_add: Vec<(String, String)>,

    /// Remove a node label; can be repeated
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    label_rm: Vec<String>,

    #[command(flatten)]
    nodes: NodesArgs,
}

/// Arguments of `node pause`, `promote` and `demote`.
#[derive(Debug, Args)]
pub(crate) struct NodesArgs {
    #[command(flatten)]
    spec: SpecOptions,

    /// Nodes, by id, unique prefix of an id, host name, or 'self'
    #[arg(required = true, value_name = "NODE", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCandidates::new(complete::nodes))]
    nodes: Vec<String>,
}

/// Parses a label `KEY=VALUE`. The value may be empty.
fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    crate::record::spec::validate_label(key, value).map_err(|error| error.to_string())?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs `node update`.
pub(crate) async fn run(socket: &Path, args: UpdateArgs) -> Result<Outcome, Failure> {
    let UpdateArgs { availability, role, label_add, label_rm, nodes } = args;
    let request = UpdateRequest {
        availability,
        role,
        labels_add: label_add.into_iter().collect::<BTreeMap<_, _>>(),
        labels_rm: label_rm,
        ..UpdateRequest::default()
    };
    if request == UpdateRequest::default() {
        let message = "nothing to update: set --availability, --role, --label-add or --label-rm";
        return Err(Failure::new(Exit::Usage, message));
    }
    update_nodes(socket, &nodes, &request, |node| format!("{node}\n")).await
}

/// `node pause`.
pub(crate) async fn pause(socket: &Path, args: NodesArgs) -> Result<Outcome, Failure> {
    let request = UpdateRequest { availability: Some(Availability::Pause), ..UpdateRequest::default() };
    update_nodes(socket, &args, &request, |node| format!("{node}\n")).await
}

/// `node promote`.
pub(crate) async fn promote(socket: &Path, args: NodesArgs) -> Result<Outcome, Failure> {
    let request = UpdateRequest { role: Some(Role::Manager), ..UpdateRequest::default() };
    update_nodes(socket, &args, &request, |node| format!("Node {node} promoted to a manager in the cluster.\n")).await
}

/// `node demote`.
pub(crate) async fn demote(socket: &Path, args: NodesArgs) -> Result<Outcome, Failure> {
    let request = UpdateRequest { role: Some(Role::Worker), ..UpdateRequest::default() };
    update_nodes(socket, &args, &request, |node| format!("Manager {node} demoted in the cluster.\n")).await
}

/// Sends `request` for each node, prints `done` for it, and waits for promotions.
async fn update_nodes(
    socket: &Path,
    NodesArgs { spec: SpecOptions { why, wait, wait_applied }, nodes }: &NodesArgs,
    request: &UpdateRequest,
    done: impl Fn(&str) -> String,
) -> Result<Outcome, Failure> {
    let wait = wait.or(*wait_applied);
    reject_duration_as_name(nodes, wait)?;
    let request = why.explain(request.clone());
    let client = Client::connect(socket).await?;
    let mut outcome = Outcome::default();
    let mut promoted = Vec::new();
    let mut drained = Vec::new();
    let mut is_known_everywhere = true;
    for node in nodes {
        let former = match client.member(node).await {
            Ok(former) => Some(former),
            // The update has its own words for an unknown node.
            Err(ClientError::Problem(_) | ClientError::InvalidResponse(_)) => None,
            Err(error) => {
                outcome.record(error)?;
                continue;
            }
        };
        match client.update_member(node, &request, wait).await {
            Ok(answer) => {
                outcome.out.push_str(&done(node));
                if former.is_some_and(|former| has_same_spec(&former, &answer.member)) {
                    outcome.notes.push(format!("{node}: unchanged"));
                }
                if answer.changes_ca {
                    outcome.warnings.push(ca::rotation_warning(node));
                } else if request.role == Some(Role::Worker) && answer.member.is_self {
                    outcome.warnings.push(ca::key_copy_warning("this machine"));
                }
                outcome.failures.extend(unconfirmed(&client, node, &answer.unconfirmed).await);
                is_known_everywhere &= answer.unconfirmed.is_empty();
                drained.extend((request.availability == Some(Availability::Drain)).then_some(answer.member.id));
                promoted.extend((request.role == Some(Role::Manager)).then_some((node, answer.member)));
            }
            Err(error) => outcome.record(error)?,
        }
    }
    outcome.warnings.extend(unserved_warning(&client, &drained).await);
    if let Some(limit) = *wait_applied
        && is_known_everywhere
        && !outcome.out.is_empty()
    {
        outcome.failures.extend(unapplied(&client, limit).await);
    }
    let end = Instant::now() + PROMOTION_DEADLINE;
    for (node, member) in promoted {
        match wait_for_promotion(&client, member, end).await {
            Ok(Promotion::Done) => {}
            Ok(Promotion::Offline(status)) => {
                outcome.warnings.push(format!("node {node} is {status}: it becomes a manager when it returns"));
            }
            Ok(Promotion::TimedOut) => outcome.failures.push(Failure::new(
                Exit::Failed,
                format!(
                    "node {node} has not become a manager within {} s: it cannot get the CA's key from a manager and keeps trying; see the log of that node",
                    PROMOTION_DEADLINE.as_secs()
                ),
            )),
            Err(error) => outcome.record(error)?,
        }
    }
    Ok(outcome)
}

/// Whether an update has left all that it can set. The daemon signs the entries anew in any case.
fn has_same_spec(former: &Member, present: &Member) -> bool {
    let explained = |member: &Member| -> Vec<_> {
        let entries = member.spec.iter().filter(|entry| entry.reason.is_some() || entry.deadline.is_some());
        entries
            .map(|entry| (entry.field.clone(), entry.key.clone(), entry.reason.clone(), entry.deadline.clone()))
            .collect()
    };
    (former.availability, former.role, &former.labels) == (present.availability, present.role, &present.labels)
        && explained(former) == explained(present)
}

/// Names the registered services whose last endpoints are on these drained nodes. No scheduler moves them.
async fn unserved_warning(client: &Client, drained: &[NodeId]) -> Option<String> {
    if drained.is_empty() {
        return None;
    }
    // The drain itself has succeeded, also if this question fails.
    let report = client.services_status().await.ok()?;
    let is_concerned = |service: &&RegisteredService| service.drained.iter().any(|node| drained.contains(node));
    let unserved = [RegisteredState::Drained, RegisteredState::Down].map(|state| services::in_state(&report, state));
    let names: Vec<_> = unserved.into_iter().flatten().filter(is_concerned).map(|service| &service.name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "these services have no usable endpoint during the drain: {}; register them on another node, or end the drain with 'gossipctl node activate NODE'",
            first_names(&names, NAMED_MAX)
        )
    })
}

/// Waits for the programs that confirm changes. Returns the error if some of them are late.
async fn unapplied(client: &Client, limit: Duration) -> Option<Failure> {
    let reason = match client.wait_applied(limit).await {
        Ok(acks) if acks.unconfirmed.is_empty() => return None,
        Ok(acks) => format!(
            "programs on these nodes have not applied it yet: {}; 'gossipctl status' there shows a failed command of render",
            node_names(client, &acks.unconfirmed).await
        ),
        Err(error) => format!("it is unknown which programs have applied it: {error}"),
    };
    Some(Failure::new(Exit::Failed, format!("the change is in force, but {reason}")))
}

/// Result of waiting for a promotion.
enum Promotion {
    /// The node is a manager and has the CA's key.
    Done,
    /// The node is down or has left.
    Offline(Status),
    /// The node did not become a manager before the deadline.
    TimedOut,
}

/// Waits until a promoted node has the CA's key, which its metadata shows.
async fn wait_for_promotion(client: &Client, mut member: Member, end: Instant) -> Result<Promotion, ClientError> {
    loop {
        match (member.status, member.manager_status) {
            (status @ (Status::Down | Status::Left), _) => return Ok(Promotion::Offline(status)),
            (_, Some(ManagerStatus::Reachable | ManagerStatus::Leader)) => return Ok(Promotion::Done),
            _ if Instant::now() >= end => return Ok(Promotion::TimedOut),
            _ => sleep(PROMOTION_POLL_INTERVAL).await,
        }
        member = client.member(&member.id.to_string()).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::api::UpdateResponse;
    use crate::fake::{FakeDaemon, http};
    use crate::testing::{gossipctl, members};

    #[tokio::test]
    async fn promotion_times_out() {
        let manager = members().swap_remove(0);
        let member = Member { manager_status: None, ..manager };
        let fake = FakeDaemon::json("200 OK", serde_json::to_string(&member).unwrap());
        let client = Client::connect(fake.path()).await.unwrap();
        let outcome = wait_for_promotion(&client, member, Instant::now() + 2 * PROMOTION_POLL_INTERVAL).await;
        assert!(matches!(outcome, Ok(Promotion::TimedOut)));
    }

    /// Answers an update of the node with `updated`, and the next request for the node with `later`. Before, it is a worker.
    fn fake_promotion(updated: Member, later: Member) -> FakeDaemon {
        let is_promoted = AtomicBool::new(false);
        FakeDaemon::serve(move |asked| {
            let answer = if asked.line.starts_with("POST ") {
                is_promoted.store(true, Ordering::Relaxed);
                serde_json::to_string(&UpdateResponse {
                    member: updated.clone(),
                    changes_ca: false,
                    unconfirmed: Vec::new(),
                })
            } else if is_promoted.swap(false, Ordering::Relaxed) {
                serde_json::to_string(&later)
            } else {
                serde_json::to_string(&Member { role: Some(Role::Worker), ..updated.clone() })
            };
            http("200 OK", "application/json", &answer.unwrap())
        })
    }

    #[tokio::test]
    async fn promote_waits_until_the_node_is_a_manager() {
        let manager = members().swap_remove(0);
        let updated = Member { manager_status: None, ..manager.clone() };
        let promoted = "Node swarm1 promoted to a manager in the cluster.\n";
        assert_eq!(
            gossipctl(&fake_promotion(updated.clone(), manager), "node promote swarm1").await,
            Outcome::data(promoted)
        );
        let down = Member { status: Status::Down, ..updated.clone() };
        for (line, out) in [("node promote swarm1", promoted), ("node update --role manager swarm1", "swarm1\n")] {
            let outcome = gossipctl(&fake_promotion(updated.clone(), down.clone()), line).await;
            assert_eq!((outcome.out.as_str(), outcome.exit()), (out, Exit::Ok), "{line}");
            assert_eq!(outcome.err(), "Warning: node swarm1 is down: it becomes a manager when it returns\n", "{line}");
        }
    }
}
