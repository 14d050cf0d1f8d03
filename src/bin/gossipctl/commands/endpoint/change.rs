//! `gossipctl endpoint rm`, and the arguments that name endpoints of this node.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;
use gossipd_core::reserved::Note;

use super::retire;
use crate::api::{Endpoint, EndpointFilter, EndpointsRequest, ProblemKind};
use crate::client::{Client, ClientError, EndpointAction};
use crate::complete;
use crate::names::unconfirmed;
use crate::options::{WaitArgs, reject_duration_as_name};
use crate::output::{Exit, Failure, Outcome};
use crate::record::network::{EndpointId, EndpointState, HOST_NETWORK};

/// The arguments that name endpoints.
#[derive(Debug, Args)]
pub(super) struct SelectionArgs {
    /// Network of the endpoints, by name or id. Needed if a task is in several networks
    #[arg(long, value_name = "NETWORK", add = ArgValueCandidates::new(complete::networks))]
    pub(super) network: Option<String>,
    /// All endpoints of this service on this node; can be repeated
    #[arg(long, value_name = "SERVICE", value_parser = NonEmptyStringValueParser::new())]
    pub(super) service: Vec<String>,
    /// Endpoints, by id, unique prefix of an id, or task
    #[arg(required = true, conflicts_with = "service", value_name = "ENDPOINT", add = ArgValueCandidates::new(complete::endpoints))]
    pub(super) endpoints: Vec<String>,
}

/// Arguments of `endpoint rm`.
#[derive(Debug, Args)]
pub(crate) struct RmArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    waiting: WaitArgs,
}

/// The endpoints that a command line names.
struct Selection {
    network: Option<String>,
    services: Vec<String>,
    references: Vec<String>,
}

impl From<SelectionArgs> for Selection {
    fn from(SelectionArgs { network, service, endpoints }: SelectionArgs) -> Self {
        Self { network, services: service, references: endpoints }
    }
}

impl Selection {
    /// Those of this node's endpoints that the daemon will change. It reports an unknown or ambiguous name then.
    async fn resolve<'a>(&self, client: &Client, own: &'a [Endpoint]) -> Result<Vec<&'a Endpoint>, Failure> {
        let network = match &self.network {
            Some(reference) => Some(client.network(reference).await?.id),
            None => None,
        };
        let candidates = own.iter().filter(|endpoint| network.is_none_or(|network| network == endpoint.network));

        let is_named = |name: &String| self.services.contains(name);
        let of_services = candidates.clone().filter(|endpoint| {
            endpoint.service.as_ref().is_some_and(|of| is_named(&of.name) || of.id.as_ref().is_some_and(is_named))
        });
        let mut found: Vec<_> = of_services.collect();
        for reference in &self.references {
            let mut fitting: Vec<_> = candidates.clone().filter(|own| own.task.as_ref() == Some(reference)).collect();
            if fitting.is_empty() {
                fitting.extend(candidates.clone().filter(|own| own.id.to_string().starts_with(reference)));
            }
            if let [only] = fitting[..] {
                found.push(only);
            }
        }
        Ok(found)
    }

    /// Removes the names that only a note knows, as their endpoints have vanished. Returns these notes, each with its carrier.
    fn take_missing(&mut self, own: &[Endpoint]) -> Vec<(EndpointId, Note)> {
        let notes = own.iter().filter_map(|carrier| Some((carrier.id, Note::of(&carrier.labels)?)));
        let is_named = |note: &Note| {
            self.services.contains(&note.service)
                || note.task.as_ref().is_some_and(|task| self.references.contains(task))
        };
        let missing: Vec<_> =
            notes.filter(|(_, note)| is_named(note) && !own.iter().any(|endpoint| is_about(note, endpoint))).collect();

        let has_endpoint =
            |name: &String| own.iter().any(|own| own.service.as_ref().is_some_and(|of| of.name == *name));
        self.services.retain(|name| has_endpoint(name) || missing.iter().all(|(_, note)| note.service != *name));
        self.references.retain(|name| missing.iter().all(|(_, note)| note.task.as_ref() != Some(name)));
        missing
    }
}

fn is_about(note: &Note, endpoint: &Endpoint) -> bool {
    (note.network, note.id) == (endpoint.network, endpoint.id)
}

/// This node's endpoints, or none if it has no note. Only notes need them, and a node can have thousands.
async fn own_if_noted(client: &Client) -> Result<Vec<Endpoint>, ClientError> {
    let all = EndpointFilter { node: Some("self".to_owned()), bookkeeping: true, ..EndpointFilter::default() };
    let disabled = EndpointFilter { state: Some(EndpointState::Disabled.to_string()), ..all.clone() };
    let carriers = match client.endpoints(&disabled).await {
        // During an upgrade, a unit may stop while the previous daemon still runs. That one knows no notes.
        Err(ClientError::Problem(problem)) if problem.known_kind() == Some(ProblemKind::BadRequest) => Vec::new(),
        listed => listed?.endpoints,
    };
    let has_note = carriers.iter().any(|carrier| Note::of(&carrier.labels).is_some());
    Ok(if has_note { client.endpoints(&all).await?.endpoints } else { Vec::new() })
}

/// Runs `endpoint rm`.
pub(super) async fn remove(socket: &Path, args: RmArgs) -> Result<Outcome, Failure> {
    let RmArgs { selection, waiting: WaitArgs { wait } } = args;
    reject_duration_as_name(&selection.endpoints, wait)?;
    let client = Client::connect(socket).await?;
    let mut selection = Selection::from(selection);
    let own = own_if_noted(&client).await?;
    let missing = selection.take_missing(&own);
    let removed = selection.resolve(&client, &own).await?;

    let mut change = Change { client: &client, wait, outcome: Outcome::default() };
    if !retire::has_unit_failed() {
        change.retire(&selection).await;
    }
    change.selection(&selection).await?;
    let mut outcome = change.outcome;

    // Without its note, nothing waits for the endpoint any more.
    let is_void = |note: &Note| removed.iter().any(|endpoint| is_about(note, endpoint));
    let void =
        own.iter().filter(|carrier| Note::of(&carrier.labels).as_ref().is_some_and(is_void)).map(|carrier| carrier.id);
    let remove: Vec<_> = void.chain(missing.iter().map(|(carrier, _)| *carrier)).collect();
    if !remove.is_empty() {
        match client
            .set_endpoints(HOST_NETWORK, &EndpointsRequest { remove, ..EndpointsRequest::default() }, None)
            .await
        {
            Ok(_) => outcome
                .out
                .extend(missing.iter().filter_map(|(_, note)| note.task.as_deref()).flat_map(|task| [task, "\n"])),
            Err(error) => outcome.record(error)?,
        }
    }
    Ok(outcome)
}

fn name(endpoint: &Endpoint) -> String {
    endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string())
}

/// The removal of several endpoints. If one fails, the others are still removed.
struct Change<'a> {
    client: &'a Client,
    wait: Option<Duration>,
    outcome: Outcome,
}

impl Change<'_> {
    async fn retire(&self, selection: &Selection) {
        let mut named = Vec::from_iter(selection.references.iter().map(|it| (it.clone(), selection.network.clone())));
        for service in &selection.services {
            let endpoints = self.endpoints_of(service, selection.network.as_deref()).await.unwrap_or_default();
            let endpoints = endpoints.iter().filter(|endpoint| retire::could_be_gone(endpoint));
            named.extend(endpoints.map(|it| (it.id.to_string(), Some(it.network.to_string()))));
        }
        retire::disable(self.client, &named).await;
    }

    async fn selection(&mut self, selection: &Selection) -> Result<(), Failure> {
        let network = selection.network.as_deref();
        for service in &selection.services {
            self.service(service, network).await?;
        }

        let mut changed = Vec::new();
        for reference in &selection.references {
            match self.client.change_endpoint(reference, network, EndpointAction::Remove, self.wait).await {
                Ok(answer) => {
                    self.outcome.out.push_str(&format!("{reference}\n"));
                    self.outcome.failures.extend(unconfirmed(self.client, reference, &answer.seen.unconfirmed).await);
                    changed.push(reference);
                }
                Err(error) => self.outcome.record(error)?,
            }
        }

        for reference in changed {
            let warning = self.rest_of_service(reference, network).await;
            self.outcome.warnings.extend(warning);
        }
        Ok(())
    }

    /// The endpoints of a service on this node, by network and name.
    async fn endpoints_of(&self, service: &str, network: Option<&str>) -> Result<Vec<Endpoint>, ClientError> {
        let filter = EndpointFilter {
            network: network.map(str::to_owned),
            service: Some(service.to_owned()),
            node: Some("self".to_owned()),
            ..EndpointFilter::default()
        };
        let mut endpoints = self.client.endpoints(&filter).await?.endpoints;
        // The list also answers `TAG.SERVICE`, which a command that changes endpoints does not take.
        endpoints.retain(|endpoint| {
            endpoint.service.as_ref().is_some_and(|of| of.name == service || of.id.as_deref() == Some(service))
        });
        endpoints.sort_by_key(|endpoint| (endpoint.network, name(endpoint)));
        Ok(endpoints)
    }

    async fn service(&mut self, service: &str, network: Option<&str>) -> Result<(), Failure> {
        let endpoints = match self.endpoints_of(service, network).await {
            Ok(endpoints) => endpoints,
            Err(error) => return self.outcome.record(error),
        };
        if endpoints.is_empty() {
            let message = format!(
                "this node has no endpoint of the service {service:?}; 'gossipctl endpoint ls' lists the endpoints"
            );
            self.outcome.failures.push(Failure::new(Exit::NoSuchNode, message));
        }
        self.endpoints(&Vec::from_iter(&endpoints), service).await
    }

    /// `endpoints` are sorted by network. `what` names them in an error.
    async fn endpoints(&mut self, endpoints: &[&Endpoint], what: &str) -> Result<(), Failure> {
        for of_network in endpoints.chunk_by(|one, next| one.network == next.network) {
            for (at, endpoint) in of_network.iter().enumerate() {
                // A node that has the last change in a network has the others, too. So a proxy reloads once.
                let wait = if at + 1 == of_network.len() { self.wait } else { None };
                let network = endpoint.network.to_string();
                let answer = self
                    .client
                    .change_endpoint(&endpoint.id.to_string(), Some(&network), EndpointAction::Remove, wait)
                    .await;
                match answer {
                    Ok(answer) => {
                        self.outcome.out.push_str(&format!("{}\n", name(endpoint)));
                        self.outcome.failures.extend(unconfirmed(self.client, what, &answer.seen.unconfirmed).await);
                    }
                    Err(error) => self.outcome.record(error)?,
                }
            }
        }
        Ok(())
    }

    /// A warning if an endpoint has the name of its service, and other endpoints of that service stay on this node.
    async fn rest_of_service(&self, service: &str, network: Option<&str>) -> Option<String> {
        // The change itself has succeeded, also if this list fails.
        let endpoints = self.endpoints_of(service, network).await.ok()?;
        let rest: Vec<_> = endpoints.iter().map(name).collect();
        (!rest.is_empty()).then(|| {
            format!(
                "the service {service} is still registered on this node, as {}; 'gossipctl endpoint rm --service {service}' changes all its endpoints here",
                rest.join(", ")
            )
        })
    }
}
