//! `gossipctl endpoint disable` and `endpoint enable`.

use std::path::Path;

use clap::Args;

use super::change::SelectionArgs;
use crate::api::{MaintenanceAction, MaintenanceRequest};
use crate::maintenance::PatienceArgs;
use crate::output::{Failure, Outcome};

const DISABLE_EXAMPLES: &str = "\
Examples:
  Deploy without a failed request:
    gossipctl endpoint disable --service web && systemctl restart web && gossipctl endpoint enable --service web

  Reboot this machine; run 'gossipctl endpoint enable --all' at boot:
    gossipctl endpoint disable --all && reboot

The command first waits for its turn, so that half of each service's nodes keep serving, and each tag that another node has too.
It returns when no node or proxy uses the endpoints any more.";

const ENABLE_EXAMPLES: &str = "\
The command returns when the service has a usable endpoint on this node, and the proxies have it. If the server does not
start in time, it exits with status 1; the endpoint still takes traffic as soon as it is healthy.";

/// Arguments of `endpoint disable`.
#[derive(Debug, Args)]
#[command(after_help = DISABLE_EXAMPLES)]
pub(crate) struct DisableArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// All registered services of this node, until 'endpoint enable --all'
    #[arg(long, conflicts_with_all = ["endpoints", "service", "network"])]
    all: bool,
    /// Do not wait for a turn, even if that causes an outage. Without --timeout, wait for the proxies for 4 s at most
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

/// Arguments of `endpoint enable`.
#[derive(Debug, Args)]
#[command(after_help = ENABLE_EXAMPLES)]
pub(crate) struct EnableArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// The endpoints that 'endpoint disable --all' has disabled. Others stay disabled
    #[arg(long, conflicts_with_all = ["endpoints", "service", "network"])]
    all: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

fn request(action: MaintenanceAction, selection: SelectionArgs, all: bool) -> MaintenanceRequest {
    let SelectionArgs { network, service, endpoints } = selection;
    MaintenanceRequest { network, services: service, endpoints, all, ..MaintenanceRequest::new(action) }
}

/// Runs `endpoint disable`.
pub(super) async fn disable(socket: &Path, args: DisableArgs) -> Result<Outcome, Failure> {
    let DisableArgs { selection, all, force, patience } = args;
    patience
        .run(socket, MaintenanceRequest { force, ..request(MaintenanceAction::Disable, selection, all) }, None)
        .await
}

/// Runs `endpoint enable`.
pub(super) async fn enable(socket: &Path, args: EnableArgs) -> Result<Outcome, Failure> {
    let EnableArgs { selection, all, patience } = args;
    patience.run(socket, request(MaintenanceAction::Enable, selection, all), None).await
}
