//! `gossipctl leave`: leaves the cluster.

use std::path::Path;

use clap::Args;

use super::ca;
use crate::api::LeaveRequest;
use crate::client::Client;
use crate::output::{Failure, Outcome};
use crate::record::Availability;

/// Arguments of `leave`.
#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    /// Leave even if this node is the last manager. Without a manager, no node can join the cluster
    #[arg(short, long)]
    force: bool,
    /// Do not join again with the configured token at the next start of gossipd. This is the default; the option also works on a
    /// node that has already left
    #[arg(long)]
    stay_out: bool,
    /// Join again with the configured token at the next start of gossipd, as a new node. For shutdown scripts
    #[arg(long, conflicts_with = "stay_out")]
    rejoin: bool,
}

/// Runs `leave`.
pub(crate) async fn run(socket: &Path, args: &LeaveArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let before = client.status().await.ok().map(|report| report.cluster);
    let is_outside = matches!(before, Some(None));
    // Outside a cluster, the plain command is an error.
    let stay_out = args.stay_out || !args.rejoin && !is_outside;
    let answer = client.leave(&LeaveRequest { force: args.force, stay_out }).await?;
    if stay_out && is_outside {
        return Ok(Outcome::data("This node is in no cluster, and does not join by itself.\n"));
    }
    let mut outcome = Outcome::data("Node left the cluster.\n");
    if !answer.acknowledged {
        outcome
            .warnings
            .push("no other node has acknowledged the leave: the others will list this node as down".to_owned());
    }
    let inactive = before
        .flatten()
        .map(|cluster| cluster.availability)
        .filter(|availability| *availability != Availability::Active);
    outcome.warnings.extend(inactive.map(|availability| {
        format!("this node was not active: to join again without taking work, add '--availability {availability}' to 'gossipctl join'")
    }));
    outcome.warnings.extend(answer.has_held_ca_key.then(|| ca::key_copy_warning("this machine")));
    outcome.warnings.extend(answer.data_kept);
    if answer.joins_again {
        outcome.out.push_str("It joins again at the next start of gossipd.\n");
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeDaemon;
    use crate::output::Exit;
    use crate::testing::gossipctl;

    #[tokio::test]
    async fn leave_without_acknowledgement_prints_a_warning() {
        let acknowledged = gossipctl(&FakeDaemon::json("200 OK", r#"{"acknowledged":true}"#), "leave").await;
        assert_eq!(acknowledged, Outcome::data("Node left the cluster.\n"));
        let unacknowledged = gossipctl(&FakeDaemon::json("200 OK", r#"{"acknowledged":false}"#), "leave --force").await;
        assert_eq!((unacknowledged.out.as_str(), unacknowledged.exit()), ("Node left the cluster.\n", Exit::Ok));
        assert_eq!(
            unacknowledged.err(),
            "Warning: no other node has acknowledged the leave: the others will list this node as down\n"
        );
    }
}
