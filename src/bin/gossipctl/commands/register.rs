//! `gossipctl register`: small values for the whole cluster, which also reach nodes that are away.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::Stdio;

use clap::{Args, Subcommand};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::watch;

use crate::api::watch::{Topic, Values};
use crate::api::{RegisterRequest, SpecEntry};
use crate::client::{Client, Notice, Update, WatchOptions};
use crate::follow::next_notice;
use crate::names::unconfirmed;
use crate::options::WaitArgs;
use crate::output::{Exit, Failure, Outcome, warn};

/// The registers of the services agent and of the daemon are below these names.
const RESERVED: [&str; 9] =
    ["services", "networks", "configs", "secrets", "swarm", "vips", "jobs", "gossipd", "gossipd.cluster"];

/// Subcommands of `register`.
#[derive(Debug, Subcommand)]
pub(crate) enum RegisterCommand {
    /// Set a register, on a manager
    Set {
        #[command(flatten)]
        write: WriteArgs,
        /// Its value, up to 512 bytes
        value: String,
    },
    /// Print the value of a register
    Get {
        /// Name of the register
        name: String,
    },
    /// Delete a register, on a manager
    Rm(WriteArgs),
    /// Print the value now, and after each change. Values in between may be skipped
    Watch {
        /// Run this shell command instead, with the value on stdin
        #[arg(long, value_name = "COMMAND")]
        exec: Option<String>,
        /// Name of the register
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct WriteArgs {
    /// Reason, for the history
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    waiting: WaitArgs,
    /// Name of the register
    #[arg(value_parser = own_name)]
    name: String,
}

fn own_name(name: &str) -> Result<String, String> {
    match name.split_once('/').filter(|(first, _)| RESERVED.contains(first)) {
        Some((first, _)) => Err(format!("gossipd itself uses the names below {first}/: take another name")),
        None => Ok(name.to_owned()),
    }
}

/// Runs `register`.
pub(crate) async fn run(socket: &Path, command: RegisterCommand) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let (WriteArgs { reason, waiting, name }, value) = match command {
        RegisterCommand::Get { name } => {
            return Ok(Outcome::data(client.register(&name).await?.value.unwrap_or_default() + "\n"));
        }
        RegisterCommand::Watch { exec, name } => {
            let (values, latest) = watch::channel(None);
            return tokio::select! {
                result = follow(&client, &name, &values) => result,
                result = apply(latest, exec.as_deref()) => result,
            };
        }
        RegisterCommand::Set { write, value } => (write, Some(value)),
        RegisterCommand::Rm(write) => {
            client.register(&write.name).await?;
            (write, None)
        }
    };
    let wait = waiting.wait.map(|wait| format!("{}ms", wait.as_millis()));
    let written = client.set_register(&name, &RegisterRequest { value, if_version: None, reason, wait }).await?;
    Ok(Outcome {
        failures: Vec::from_iter(unconfirmed(&client, &name, &written.unconfirmed).await),
        ..Outcome::default()
    })
}

/// Keeps the version and the value of the register in `values`.
async fn follow(
    client: &Client,
    name: &str,
    values: &watch::Sender<Option<(u64, String)>>,
) -> Result<Outcome, Failure> {
    let mut updates = client.watch(WatchOptions { topics: vec![Topic::Specs], ..WatchOptions::default() });
    let is_it = |spec: &SpecEntry| spec.field == "register" && spec.key.as_deref() == Some(name);
    loop {
        let entry = match next_notice(&mut updates).await? {
            Some(Notice::Update(Update::Snapshot { specs, .. })) => specs.into_iter().find(is_it),
            Some(Notice::Update(Update::Change(change))) => match change.values {
                Values::Specs { new: Some(new), .. } if is_it(&new) => Some(*new),
                _ => continue,
            },
            _ => continue,
        };
        let value = entry.and_then(|entry| Some((entry.version, entry.value?)));
        if *values.borrow() != value {
            values.send_replace(value);
        }
    }
}

/// A deletion is no value: a deployment must not run with an empty version.
async fn apply(mut latest: watch::Receiver<Option<(u64, String)>>, command: Option<&str>) -> Result<Outcome, Failure> {
    let failed = |error: io::Error| Failure::new(Exit::Failed, format!("cannot run sh: {error}"));
    while latest.changed().await.is_ok() {
        let Some((_, value)) = latest.borrow_and_update().clone() else { continue };
        let Some(command) = command else {
            match writeln!(io::stdout(), "{value}") {
                Ok(()) => continue,
                Err(_) => break,
            }
        };
        let mut child = Command::new("sh").args(["-c", command]).stdin(Stdio::piped()).spawn().map_err(failed)?;
        if let Some(mut stdin) = child.stdin.take() {
            let _ = stdin.write_all(format!("{value}\n").as_bytes()).await;
        }
        let status = child.wait().await.map_err(failed)?;
        if !status.success() {
            warn(&format!("the command ended with {status}; it runs again when the register is set again"));
        }
    }
    Ok(Outcome::default())
}
