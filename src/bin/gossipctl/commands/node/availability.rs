//! What `gossipctl node drain` and `node activate` share: their options, and the change itself.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;

use super::update::ReasonArgs;
use crate::api::{MemberFilter, UpdateRequest};
use crate::client::Client;
use crate::complete;
use crate::maintenance::confirm;
use crate::maintenance::patience::{Patience, PatienceArgs};
use crate::names::{node_names, unconfirmed};
use crate::options::wait;
use crate::output::{Failure, Outcome};
use crate::record::{Availability, NodeId};

/// Arguments of `node drain` and `node activate`.
#[derive(Debug, Args)]
pub(crate) struct AvailabilityArgs {
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    pub(super) patience: PatienceArgs,
    /// The same as --wait. With it, activate fails if a proxy is late
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = wait, conflicts_with_all = ["wait", "detach"])]
    pub(super) wait_applied: Option<Option<Duration>>,
    /// Nodes, by id, unique prefix of an id, host name, or 'self'
    #[arg(required = true, value_name = "NODE", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCandidates::new(complete::nodes))]
    nodes: Vec<String>,
}

impl AvailabilityArgs {
    /// Starts the clock. `given` is a limit from a further option.
    pub(super) fn start(&self, given: Option<Duration>) -> Result<Patience, Failure> {
        self.patience.start(&self.nodes, given.max(self.wait_applied.flatten()))
    }
}

/// The nodes of a command, as they were typed and by id. If one fails, the command continues with the others.
pub(super) struct Targets(pub(super) Vec<(String, NodeId)>);

impl Targets {
    pub(super) async fn find(client: &Client, args: &AvailabilityArgs, outcome: &mut Outcome) -> Result<Self, Failure> {
        let mut found = Vec::new();
        for name in &args.nodes {
            match client.member(name).await {
                Ok(member) => found.push((name.clone(), member.id)),
                Err(error) => outcome.record(error)?,
            }
        }
        Ok(Self(found))
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.0.iter().map(|(_, id)| *id).collect()
    }

    /// The nodes as a filter of endpoints.
    pub(super) fn filter(&self) -> String {
        self.0.iter().map(|(_, id)| id.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Sets the availability, and keeps the nodes that have got it. Returns `false` if a node that was asked has not confirmed.
    pub(super) async fn set(
        &mut self,
        client: &Client,
        args: &AvailabilityArgs,
        availability: Availability,
        patience: &mut Patience,
        outcome: &mut Outcome,
    ) -> Result<bool, Failure> {
        let request = args.why.explain(UpdateRequest { availability: Some(availability), ..UpdateRequest::default() });
        let mut is_known = true;
        for (name, id) in std::mem::take(&mut self.0) {
            let reference = id.to_string();
            let update = async |wait| Ok(client.update_member(&reference, &request, wait).await?.unconfirmed);
            let answer = if args.patience.detach {
                update(None).await
            } else {
                confirm::ask(client, patience, async |wait| update(Some(wait)).await).await
            };
            match answer {
                Ok(late) => {
                    outcome.out.push_str(&format!("{name}\n"));
                    let (full, late) = split_off_full_disks(client, late).await;
                    if !full.is_empty() {
                        outcome.warnings.push(format!(
                            "these nodes cannot write to their disks, so they have not confirmed the change of {name}: {}",
                            node_names(client, &full).await
                        ));
                    }
                    outcome.failures.extend(unconfirmed(client, &name, &late).await);
                    is_known &= late.is_empty();
                    self.0.push((name, id));
                }
                Err(error) => outcome.record(error)?,
            }
        }
        Ok(is_known)
    }
}

/// Nodes that cannot store, and the others. The former follow a change in memory, and a full disk is a common reason for a drain.
async fn split_off_full_disks(client: &Client, late: Vec<NodeId>) -> (Vec<NodeId>, Vec<NodeId>) {
    if late.is_empty() {
        return (Vec::new(), late);
    }
    let members = client.members(&MemberFilter::default()).await.map(|list| list.members).unwrap_or_default();
    late.into_iter().partition(|node| members.iter().any(|member| member.id == *node && member.cannot_store()))
}
