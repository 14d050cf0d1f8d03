//! `gossipctl node activate`: ends a drain or a pause, and waits until the nodes are back with their registered services.
//!
//! A drained node keeps a note for each registered endpoint that was usable, and removes it when that endpoint is usable again.

use std::path::Path;

use gossipd_core::reserved::{Note, NoteReason};

use super::availability::{AvailabilityArgs, Targets};
use crate::api::Endpoint;
use crate::client::{Client, ClientError};
use crate::maintenance::confirm::{self, Subject};
use crate::maintenance::notes::{endpoints_on, is_about, why_out};
use crate::maintenance::patience::Patience;
use crate::output::{Exit, Failure, Outcome};
use crate::record::network::EndpointState;
use crate::record::{Availability, NodeId, Status};

/// Runs `node activate`.
pub(super) async fn run(socket: &Path, args: AvailabilityArgs) -> Result<Outcome, Failure> {
    let mut patience = args.start(None)?;
    let client = Client::connect(socket).await?;
    let mut outcome = Outcome::default();
    let mut targets = Targets::find(&client, &args, &mut outcome).await?;
    let is_known = targets.set(&client, &args, Availability::Active, &mut patience, &mut outcome).await?;
    if args.patience.detach || !is_known {
        return Ok(outcome);
    }

    let mut returned = Vec::new();
    for (name, id) in &targets.0 {
        match wait_until_back(&client, name, *id, &mut patience).await {
            Ok(Ok(endpoints)) => returned.extend(endpoints),
            Ok(Err(failure)) => outcome.failures.push(failure),
            Err(error) => outcome.record(error)?,
        }
    }
    if !outcome.failures.is_empty() {
        return Ok(outcome);
    }

    let subject = Subject::of(returned.iter().filter(|endpoint| endpoint.service.is_some()));
    match confirm::wait(&client, &subject, &mut patience).await {
        Some(late) if args.wait_applied.is_some() => outcome.failures.push(Failure::new(Exit::Failed, late)),
        late => outcome.warnings.extend(late),
    }
    Ok(outcome)
}

/// What is not back yet.
struct Missing {
    what: String,
    why: String,
    remedy: String,
}

/// Returns the endpoints of the node.
async fn wait_until_back(
    client: &Client,
    name: &str,
    id: NodeId,
    patience: &mut Patience,
) -> Result<Result<Vec<Endpoint>, Failure>, ClientError> {
    let reference = id.to_string();
    loop {
        let member = client.member(&reference).await?;
        let endpoints = endpoints_on(client, &reference).await?;
        let node = |why: String| Missing {
            what: format!("node {name}"),
            why,
            remedy: "to activate a node without waiting for it, add --detach".to_owned(),
        };
        let missing = match member.status {
            Status::Left => None,
            _ if member.is_shutting_down() => Some(node("it shuts down".to_owned())),
            Status::Ready if endpoints.iter().any(|endpoint| endpoint.owner_down_since.is_some()) => {
                Some(node("its endpoints have not arrived".to_owned()))
            }
            Status::Ready => missing_service(name, &endpoints),
            status => Some(node(format!("it is {status}"))),
        };

        let Some(Missing { what, why, remedy }) = missing else { return Ok(Ok(endpoints)) };
        if !patience.pause(&format!("{what} to be back: {why}")).await {
            let message = format!("activated, but {what} is not back after {}: {why}; {remedy}", patience.limit());
            return Ok(Err(Failure::new(Exit::Failed, message)));
        }
    }
}

fn missing_service(node: &str, endpoints: &[Endpoint]) -> Option<Missing> {
    let mut noted = endpoints
        .iter()
        .filter_map(|carrier| Note::of(&carrier.labels))
        .filter(|note| note.reason == NoteReason::Drain);
    noted.find_map(|note| {
        let endpoint = endpoints.iter().find(|endpoint| is_about(&note, endpoint));
        if endpoint.is_some_and(|endpoint| endpoint.state == EndpointState::Disabled) {
            return None;
        }
        let service = note.service;
        Some(Missing {
            what: format!("{service} on {node}"),
            why: why_out(endpoint).to_owned(),
            remedy: format!(
                "repair its server, and it takes traffic by itself; to give it up, run 'gossipctl endpoint rm --service {service}' there"
            ),
        })
    })
}
