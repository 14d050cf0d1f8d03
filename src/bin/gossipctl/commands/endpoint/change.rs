//! `gossipctl endpoint disable|enable|rm`: changes endpoints of this node, by name or by service.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;

use crate::api::{Endpoint, EndpointFilter};
use crate::client::{Client, ClientError, EndpointAction};
use crate::complete;
use crate::names::unconfirmed;
use crate::options::{WaitArgs, reject_duration_as_name};
use crate::output::{Exit, Failure, Outcome};
use crate::record::network::EndpointState;

/// Arguments of `endpoint disable`, `enable` and `rm`.
#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// Network of the endpoints, by name or id. Needed if a task is in several networks
    #[arg(long, value_name = "NETWORK", add = ArgValueCandidates::new(complete::networks))]
    network: Option<String>,
    /// All endpoints of this service on this node; can be repeated
    #[arg(long, value_name = "SERVICE", value_parser = NonEmptyStringValueParser::new())]
    service: Vec<String>,
    #[command(flatten)]
    waiting: WaitArgs,
    /// Endpoints, by id, unique prefix of an id, or task
    #[arg(required = true, conflicts_with = "service", value_name = "ENDPOINT", add = ArgValueCandidates::new(complete::endpoints))]
    endpoints: Vec<String>,
}

struct Change {
    client: Client,
    action: EndpointAction,
    network: Option<String>,
    wait: Option<Duration>,
    outcome: Outcome,
}

/// Runs `endpoint disable`, `enable` or `rm`.
pub(super) async fn run(socket: &Path, action: EndpointAction, args: ChangeArgs) -> Result<Outcome, Failure> {
    let ChangeArgs { network, service: services, waiting: WaitArgs { wait }, endpoints } = args;
    reject_duration_as_name(&endpoints, wait)?;
    let client = Client::connect(socket).await?;
    if matches!(action, EndpointAction::Remove) && !super::retire::has_unit_failed() {
        super::retire::disable(&client, network.as_deref(), &services, &endpoints).await;
    }
    let mut change = Change { client, action, network, wait, outcome: Outcome::default() };

    for service in &services {
        change.service(service).await?;
    }
    let mut changed = Vec::new();
    for reference in &endpoints {
        let answer = change.client.change_endpoint(reference, change.network.as_deref(), action, wait).await;
        match answer {
            Ok(answer) => {
                change.outcome.out.push_str(&format!("{reference}\n"));
                change.outcome.failures.extend(unconfirmed(&change.client, reference, &answer.seen.unconfirmed).await);
                changed.push(reference);
            }
            Err(error) => change.outcome.record(error)?,
        }
    }

    for reference in changed {
        let warning = change.rest_of_service(reference).await;
        change.outcome.warnings.extend(warning);
    }
    Ok(change.outcome)
}

fn name(endpoint: &Endpoint) -> String {
    endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string())
}

impl Change {
    /// The endpoints of a service on this node, by network and name.
    async fn endpoints_of(&self, service: &str) -> Result<Vec<Endpoint>, ClientError> {
        let filter = EndpointFilter {
            network: self.network.clone(),
            service: Some(service.to_owned()),
            node: Some("self".to_owned()),
            ..EndpointFilter::default()
        };
        let mut endpoints = self.client.endpoints(&filter).await?.endpoints;
        endpoints.sort_by_key(|endpoint| (endpoint.network, name(endpoint)));
        Ok(endpoints)
    }

    async fn service(&mut self, service: &str) -> Result<(), Failure> {
        let endpoints = match self.endpoints_of(service).await {
            Ok(endpoints) => endpoints,
            Err(error) => return self.outcome.record(error),
        };
        if endpoints.is_empty() {
            let message = format!(
                "this node has no endpoint of the service {service:?}; 'gossipctl endpoint ls' lists the endpoints"
            );
            self.outcome.failures.push(Failure::new(Exit::NoSuchNode, message));
        }

        for of_network in endpoints.chunk_by(|one, next| one.network == next.network) {
            for (at, endpoint) in of_network.iter().enumerate() {
                // A node that has the last change in a network has the others, too. So a proxy reloads once.
                let wait = if at + 1 == of_network.len() { self.wait } else { None };
                let network = endpoint.network.to_string();
                let answer =
                    self.client.change_endpoint(&endpoint.id.to_string(), Some(&network), self.action, wait).await;
                match answer {
                    Ok(answer) => {
                        self.outcome.out.push_str(&format!("{}\n", name(endpoint)));
                        self.outcome
                            .failures
                            .extend(unconfirmed(&self.client, service, &answer.seen.unconfirmed).await);
                    }
                    Err(error) => self.outcome.record(error)?,
                }
            }
        }
        Ok(())
    }

    /// A warning if an endpoint has the name of its service, and other endpoints of that service on this node lack the change.
    async fn rest_of_service(&self, service: &str) -> Option<String> {
        let (command, state) = match self.action {
            EndpointAction::Disable => ("disable", "can still take traffic"),
            EndpointAction::Enable => ("enable", "is still disabled"),
            _ => ("rm", "is still registered"),
        };
        let lacks_change = |endpoint: &&Endpoint| match self.action {
            EndpointAction::Disable => endpoint.state != EndpointState::Disabled,
            EndpointAction::Enable => endpoint.state == EndpointState::Disabled,
            _ => true,
        };

        // The change itself has succeeded, also if this list fails.
        let endpoints = self.endpoints_of(service).await.ok()?;
        let rest: Vec<_> = endpoints.iter().filter(lacks_change).map(name).collect();
        (!rest.is_empty()).then(|| {
            format!(
                "the service {service} {state} on this node, as {}; 'gossipctl endpoint {command} --service {service}' changes all its endpoints here",
                rest.join(", ")
            )
        })
    }
}
