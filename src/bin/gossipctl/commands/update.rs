//! `gossipctl update`: changes settings of the cluster.

use std::path::Path;

use clap::{ArgGroup, Args};

use super::unlock::key_output;
use crate::api::SettingsRequest;
use crate::client::Client;
use crate::names::node_names;
use crate::options::duration;
use crate::output::{Failure, Outcome};

const EXAMPLES: &str = "\
Examples:
  Keep the secrets of managers sealed on their disks, and print the key that unlocks them:
    gossipctl update --autolock

  Issue node certificates that are valid for 30 days from now on:
    gossipctl update --cert-expiry 720h";

/// Arguments of `update`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("settings").required(true).multiple(true))]
pub(crate) struct UpdateArgs {
    /// Lock managers after each start, until an operator enters the unlock key there
    #[arg(long, group = "settings", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    autolock: Option<bool>,

    /// Validity period of the node certificates that are issued from now on
    #[arg(long, group = "settings", value_name = "DURATION", value_parser = duration)]
    cert_expiry: Option<String>,
}

/// Runs `update`.
pub(crate) async fn run(socket: &Path, UpdateArgs { autolock, cert_expiry }: UpdateArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let was_on = client.settings().await?.autolock;
    client.change_settings(&SettingsRequest::new(cert_expiry, autolock)).await?;
    let mut outcome = Outcome::data("Cluster updated.\n".to_owned());
    let Some(is_on) = autolock else { return Ok(outcome) };
    let key = client.unlock_key().await?;
    if is_on {
        outcome = Outcome::data(format!("Cluster updated.\n\n{}", key_output(&key)?));
    }
    if is_on != was_on && !key.away.is_empty() {
        let what = if is_on {
            "these managers are not sealed until they run again"
        } else {
            "keep the key until these managers are unlocked with it"
        };
        outcome.warnings.push(format!("{what}: {}", node_names(&client, &key.away).await));
    }
    Ok(outcome)
}
