//! `gossipctl endpoint enable`: enables endpoints of this node, and waits until they take traffic.

use std::path::Path;

use clap::Args;
use gossipd_core::reserved::{Note, NoteReason};

use super::change::{Change, Selection, SelectionArgs, name};
use crate::api::Endpoint;
use crate::client::{Client, EndpointAction};
use crate::maintenance::confirm::{self, Subject};
use crate::maintenance::notes::{self, is_about, why_out};
use crate::maintenance::patience::{Patience, PatienceArgs, SHORT};
use crate::output::{Exit, Failure, Outcome};
use crate::record::Availability;
use crate::record::network::{EndpointId, EndpointState, NetworkId};

const EXAMPLES: &str = "\
The command returns when the service has a usable endpoint on this node, and the proxies have it. If the server does not
start in time, it exits with status 1; the endpoint still takes traffic as soon as it is healthy.";

/// Arguments of `endpoint enable`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct EnableArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// The endpoints that 'endpoint disable --all' has disabled. Others stay disabled
    #[arg(long, conflicts_with_all = ["endpoints", "service", "network"])]
    all: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

/// What has to become usable.
#[derive(Debug, PartialEq, Eq)]
enum Awaited {
    /// Any endpoint of this service on this node.
    Service(String),
    Endpoint {
        name: String,
        key: (NetworkId, EndpointId),
    },
}

impl Awaited {
    fn of_note(note: &Note) -> Self {
        Self::Endpoint { name: note.task.clone().unwrap_or_else(|| note.id.to_string()), key: (note.network, note.id) }
    }

    fn name(&self) -> &str {
        let (Self::Service(name) | Self::Endpoint { name, .. }) = self;
        name
    }

    /// Its best endpoint.
    fn find<'a>(&self, own: &'a [Endpoint]) -> Option<&'a Endpoint> {
        let fitting = own.iter().filter(|endpoint| match self {
            Self::Service(name) => is_of(endpoint, name),
            Self::Endpoint { key, .. } => (endpoint.network, endpoint.id) == *key,
        });
        fitting.min_by_key(|endpoint| endpoint.state != EndpointState::Enabled)
    }
}

fn is_of(endpoint: &Endpoint, service: &str) -> bool {
    endpoint.service.as_ref().is_some_and(|of| of.name == service || of.id.as_deref() == Some(service))
}

/// Runs `endpoint enable`.
pub(super) async fn run(socket: &Path, args: EnableArgs) -> Result<Outcome, Failure> {
    let mut patience = args.patience.start(&args.selection.endpoints, None)?;
    patience.after_change(SHORT);
    let client = Client::connect(socket).await?;
    let own = notes::endpoints_on(&client, "self").await?;
    let mut selection = Selection::from(args.selection);
    let mut change = Change::new(&client, EndpointAction::Enable, None);

    // An endpoint of `endpoint add --` is missing while its unit restarts. It enables itself.
    let mut awaited = Vec::new();
    if args.all {
        let noted: Vec<_> = own
            .iter()
            .filter_map(|carrier| Note::of(&carrier.labels))
            .filter(|note| note.reason == NoteReason::All)
            .collect();
        let present = own.iter().filter(|endpoint| noted.iter().any(|note| is_about(note, endpoint)));
        change.endpoints(&Vec::from_iter(present), "--all").await?;
        awaited.extend(noted.iter().map(Awaited::of_note));
    } else {
        awaited.extend(selection.take_missing(&own).iter().map(|(_, note)| Awaited::of_note(note)));
        change.selection(&selection).await?;
        for endpoint in &change.changed {
            awaited.push(match selection.services.iter().find(|service| is_of(endpoint, service)) {
                Some(service) => Awaited::Service(service.clone()),
                None => Awaited::Endpoint { name: name(endpoint), key: (endpoint.network, endpoint.id) },
            });
        }
        awaited.dedup();
    }

    let mut outcome = change.outcome;
    if !args.patience.detach
        && !awaited.is_empty()
        && let Err(error) = wait(&client, &awaited, &mut patience, &mut outcome).await
    {
        outcome.record(error)?;
    }
    Ok(outcome)
}

async fn wait(
    client: &Client,
    awaited: &[Awaited],
    patience: &mut Patience,
    outcome: &mut Outcome,
) -> Result<(), crate::client::ClientError> {
    let own = loop {
        let own = notes::endpoints_on(client, "self").await?;
        let found = awaited.iter().map(|awaited| (awaited.name(), awaited.find(&own)));
        let late: Vec<_> =
            found.filter(|(_, best)| best.is_none_or(|best| best.state != EndpointState::Enabled)).collect();
        let Some((first, best)) = late.first() else { break own };
        if patience.pause(&format!("{first} to become usable: {}", why_out(*best))).await {
            continue;
        }

        for (name, best) in late {
            let message = format!(
                "{name} is not usable on this node after {}: {}; repair its server, and it takes traffic by itself",
                patience.limit(),
                why_out(best)
            );
            outcome.failures.push(Failure::new(Exit::Failed, message));
        }
        return Ok(());
    };

    let subject = Subject::of(awaited.iter().filter_map(|awaited| awaited.find(&own)));
    outcome.warnings.extend(confirm::wait(client, &subject, patience).await);
    if client.member("self").await?.availability == Some(Availability::Drain) {
        let warning = "this node is drained, so it gets no traffic; run 'gossipctl node activate NODE' on a manager";
        outcome.warnings.push(warning.to_owned());
    }
    Ok(())
}
