//! `gossipctl ca`: shows and rotates the cluster's CA.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};

use crate::api::{CaChange, CaResponse, RotateCaRequest};
use crate::client::Client;
use crate::names::node_names;
use crate::options::wait;
use crate::output::{Exit, Failure, Outcome, json};

/// Poll interval while waiting for a rotation. A rotation takes seconds, and each poll is a request to the local
/// daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Note that a CA rotation also replaces the join tokens.
const NEW_TOKENS: &str = "A rotation also replaces the join tokens: when it is complete, run 'gossipctl join-token worker' on a manager. Launch templates need the new tokens, the founder's token too";

const EXAMPLES: &str = "\
Examples:
  Rotate the CA after the loss of a manager's backup, and print the new join token:
    gossipctl ca --rotate --reason 'a backup was lost' --wait 2m
    gossipctl join-token worker

  Wait for the rotation that 'node demote' or 'node rm' of a manager has started:
    gossipctl ca --wait 2m

  Show the progress of a rotation:
    gossipctl ca --format json | jq .change";

/// Arguments of `ca`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CaArgs {
    /// Replace the CA. All nodes get certificates from the new one, then the old CA and the old join tokens become
    /// invalid. A node that is down blocks the rotation until it returns or is removed
    #[arg(long)]
    rotate: bool,

    /// Start over with another new CA if a rotation is in progress
    #[arg(long, requires = "rotate")]
    restart: bool,

    /// Reason, shown with the spec entry
    #[arg(long, value_name = "TEXT", requires = "rotate")]
    reason: Option<String>,

    /// Wait until the rotation is complete, at most this long, such as 2m
    #[arg(long, value_name = "DURATION", value_parser = wait)]
    wait: Option<Duration>,

    /// Output format
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = CaFormat::Pem)]
    format: CaFormat,
}

/// Output formats of `ca`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum CaFormat {
    /// Certificate of the CA
    Pem,
    /// Certificate, its digest, and the progress of a rotation
    Json,
}

/// Runs `ca`.
pub(crate) async fn run(socket: &Path, args: CaArgs) -> Result<Outcome, Failure> {
    let CaArgs { rotate, restart, reason, wait, format } = args;
    let client = Client::connect(socket).await?;
    let mut answer =
        if rotate { client.rotate_ca(&RotateCaRequest { restart, reason }).await? } else { client.ca().await? };
    if let Some(wait) = wait {
        let started = Instant::now();
        while answer.change.is_some() && started.elapsed() < wait {
            tokio::time::sleep(POLL_INTERVAL).await;
            answer = client.ca().await?;
        }
    }
    let CaResponse { certificate, change, .. } = &answer;
    let progress = match change {
        Some(change) => Some(progress_text(&client, change).await),
        None => None,
    };
    if let Some(progress) = progress.as_ref().filter(|_| wait.is_some()) {
        return Err(Failure::new(Exit::Failed, progress));
    }
    let tokens = rotate.then(|| NEW_TOKENS.to_owned());
    Ok(match format {
        CaFormat::Pem => {
            Outcome { warnings: progress.into_iter().chain(tokens).collect(), ..Outcome::data(certificate.clone()) }
        }
        CaFormat::Json => Outcome::data(json(&answer)?),
    })
}

/// Warning that a former manager can issue certificates until the CA rotation is complete.
pub(crate) fn rotation_warning(node: &str) -> String {
    format!(
        "node {node} has held the key of the cluster's CA, so a CA rotation has started. Until it is complete, its machine can still issue certificates; 'gossipctl ca' shows the progress. All join tokens are replaced now, the founder's too, and once more when the rotation is complete; 'gossipctl join-token worker' prints the present one. Launch templates need it at once"
    )
}

/// Warning that the machine of a former manager has held the CA's key, if no rotation was started.
pub(crate) fn key_copy_warning(machine: &str) -> String {
    format!(
        "{machine} has held the key of the cluster's CA, and has deleted it; if a copy may exist, run 'gossipctl ca --rotate --wait 2m' on a manager"
    )
}

/// Phase of a rotation, and the nodes that it waits for.
async fn progress_text(client: &Client, CaChange { phase, waiting, .. }: &CaChange) -> String {
    let phase = phase.word();
    if waiting.is_empty() {
        format!("a CA rotation is in progress (phase {phase}): all nodes have completed it, the next phase follows")
    } else {
        let names = node_names(client, waiting).await;
        format!("a CA rotation is in progress (phase {phase}): waiting for {names}")
    }
}
