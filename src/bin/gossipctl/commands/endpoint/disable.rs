//! `gossipctl endpoint disable`: waits for a turn, disables endpoints of this node, and waits until no node or proxy uses them.

use std::path::Path;

use clap::Args;
use gossipd_core::reserved::{CONTAINER_LABEL, Note, NoteReason, TASK_LABEL, is_held, is_monitored};

use super::change::{Change, Selection, SelectionArgs, task_lines};
use crate::api::Endpoint;
use crate::client::{Client, EndpointAction};
use crate::maintenance::confirm::{self, Subject};
use crate::maintenance::notes::{self, is_about, note_for};
use crate::maintenance::patience::{PatienceArgs, SHORT};
use crate::maintenance::{Leaving, turn};
use crate::names::{NAMED_MAX, first_names};
use crate::output::{Exit, Failure, Outcome};
use crate::record::network::EndpointState;

const EXAMPLES: &str = "\
Examples:
  Deploy without a failed request:
    gossipctl endpoint disable --service web && systemctl restart web && gossipctl endpoint enable --service web

  Reboot this machine; run 'gossipctl endpoint enable --all' at boot:
    gossipctl endpoint disable --all && reboot

The command first waits for its turn if it would take the last usable endpoint of a service that another node has, too.
It returns when no node or proxy uses the endpoints any more.";

/// Arguments of `endpoint disable`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DisableArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// All registered services of this node, until 'endpoint enable --all'
    #[arg(long, conflicts_with_all = ["endpoints", "service", "network"])]
    all: bool,
    /// Do not wait for a turn, even if a service loses its last usable endpoint
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

/// Runs `endpoint disable`.
pub(super) async fn run(socket: &Path, args: DisableArgs) -> Result<Outcome, Failure> {
    let mut patience = args.patience.start(&args.selection.endpoints, None)?;
    let client = Client::connect(socket).await?;
    let mut selection = Selection::from(args.selection);
    let own = notes::endpoints_on(&client, "self").await?;
    let leaving = if args.all { in_use(&own) } else { selection.resolve(&client, &own).await? };

    let keys = Leaving::Endpoints(leaving.iter().map(|endpoint| (endpoint.network, endpoint.id)).collect());
    let mut turn = turn::take(&client, &keys, &own, args.force, &mut patience).await?;
    patience.after_change(SHORT);

    let mut change = Change::new(&client, EndpointAction::Disable, None);
    // The turn may have taken minutes, in which an operator may have disabled one of them.
    let own = notes::endpoints_on(&client, "self").await?;
    if args.all {
        change.endpoints(&in_use(&own), "--all").await?;
    } else {
        // The endpoint of a broken release vanishes with each crash of its command. That must not stop the deploy that repairs it.
        let missing = selection.take_missing(&own);
        change.outcome.out.push_str(&task_lines(&missing));
        change.selection(&selection).await?;
    }
    let Change { mut outcome, changed, .. } = change;
    if let Err(error) = leave_notes(&client, &own, &changed, args.all).await {
        outcome.record(error)?;
    }
    if !changed.is_empty() {
        outcome.warnings.extend(unserved_warning(&turn.unserved).into_iter().chain(turn.tag_warning()));
    }

    if args.patience.detach {
        return Ok(outcome);
    }
    // A second `disable --all` changes nothing, and has to wait all the same.
    let earlier = own.iter().filter(|endpoint| args.all && is_covered_by_all(endpoint));
    let subject = Subject::of(changed.iter().chain(earlier));
    if args.all || !changed.is_empty() {
        let late = confirm::wait(&client, &subject, &mut patience).await;
        outcome.failures.extend(late.map(|message| Failure::new(Exit::Failed, message)));
    }
    turn.end(&client).await;
    Ok(outcome)
}

/// The services agent looks after its containers itself.
fn is_covered_by_all(endpoint: &Endpoint) -> bool {
    endpoint.service.is_some()
        && ![TASK_LABEL, CONTAINER_LABEL].iter().any(|label| endpoint.labels.contains_key(*label))
}

fn in_use(own: &[Endpoint]) -> Vec<&Endpoint> {
    own.iter().filter(|endpoint| is_covered_by_all(endpoint) && endpoint.state != EndpointState::Disabled).collect()
}

/// Notes what `--all` has disabled, and the endpoints that vanish while their command restarts. An endpoint that is named loses an earlier
/// note, so that `enable --all` leaves it disabled.
async fn leave_notes(
    client: &Client,
    own: &[Endpoint],
    changed: &[Endpoint],
    is_all: bool,
) -> Result<(), crate::client::ClientError> {
    let reason = if is_all { NoteReason::All } else { NoteReason::Disable };
    let (noted, others): (Vec<_>, Vec<_>) =
        changed.iter().partition(|endpoint| is_all || is_held(&endpoint.labels) && is_monitored(&endpoint.labels));
    let new: Vec<_> = noted.into_iter().filter_map(|endpoint| note_for(endpoint, reason)).collect();
    let outdated = own.iter().filter(|carrier| {
        Note::of(&carrier.labels).is_some_and(|note| others.iter().any(|endpoint| is_about(&note, endpoint)))
    });
    notes::write(client, &new, outdated.map(|carrier| carrier.id).collect()).await
}

fn unserved_warning(services: &[String]) -> Option<String> {
    (!services.is_empty()).then(|| {
        format!(
            "these services have no usable endpoint now: {}; register them on a second node to keep them available",
            first_names(services, NAMED_MAX)
        )
    })
}
