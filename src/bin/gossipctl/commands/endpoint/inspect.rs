//! `gossipctl endpoint inspect`: all data about endpoints, by id, task or service.

use std::path::Path;

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use gossipd_core::record::wanted::Wanted;

use crate::api::{Endpoint, EndpointFilter, ProblemKind};
use crate::client::{Client, ClientError};
use crate::complete;
use crate::output::{Failure, Outcome, json};

/// Arguments of `endpoint inspect`.
#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// Only endpoints in this network, by name or id
    #[arg(long, value_name = "NETWORK", add = ArgValueCandidates::new(complete::networks))]
    network: Option<String>,
    /// Endpoints, by id, unique prefix of an id, task, service or TAG.SERVICE. A name of several endpoints shows them all
    #[arg(required = true, value_name = "ENDPOINT", add = ArgValueCandidates::new(complete::endpoints))]
    references: Vec<String>,
}

/// Runs `endpoint inspect`.
pub(super) async fn run(socket: &Path, InspectArgs { network, references }: InspectArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let mut found = Vec::new();
    let mut outcome = Outcome::default();
    for reference in &references {
        let all = EndpointFilter { network: network.clone(), ..EndpointFilter::default() };
        let of_service = EndpointFilter { service: Some(reference.clone()), ..all.clone() };
        let error = match client.endpoint(reference, network.as_deref()).await {
            Ok(endpoint) => {
                let instances = named(&client, &of_service, reference).await;
                // The random id of another endpoint may begin with the name of a service.
                if !instances.is_empty()
                    && endpoint.task.as_ref() != Some(reference)
                    && endpoint.id.to_string() != *reference
                {
                    found.extend(instances);
                    continue;
                }
                // Scripts get the only task with this name, and no more.
                if instances.iter().any(|other| *other != endpoint) {
                    outcome.hints.push(format!(
                        "the service {reference} has further endpoints: 'gossipctl endpoint ls --service {reference}' lists them"
                    ));
                }
                found.push(endpoint);
                continue;
            }
            Err(error) => error,
        };

        let several = match kind(&error) {
            Some(ProblemKind::Ambiguous) => named(&client, &all, reference).await,
            Some(ProblemKind::NotFound) => named(&client, &of_service, reference).await,
            _ => Vec::new(),
        };
        if several.is_empty() {
            outcome.record(error)?;
        }
        found.extend(several);
    }
    outcome.out = if found.is_empty() { String::new() } else { json(&found)? };
    Ok(outcome)
}

fn kind(error: &ClientError) -> Option<ProblemKind> {
    let ClientError::Problem(problem) = error else { return None };
    problem.known_kind()
}

/// The endpoints whose task or service has this name. If the list fails, the answer to the reference stands.
async fn named(client: &Client, filter: &EndpointFilter, name: &str) -> Vec<Endpoint> {
    let mut endpoints = client.endpoints(filter).await.map(|listed| listed.endpoints).unwrap_or_default();
    let is_service = |name: &str| endpoints.iter().flat_map(|endpoint| &endpoint.service).any(|of| of.name == name);
    let wanted = Wanted::of(name, is_service);
    endpoints.retain(|endpoint| {
        endpoint.task.as_deref() == Some(name)
            || endpoint.service.as_ref().is_some_and(|service| wanted.includes(&service.name, &endpoint.labels))
    });
    endpoints
}
