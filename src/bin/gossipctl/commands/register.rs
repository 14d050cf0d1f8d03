//! `gossipctl register`: small values for the whole cluster, which also reach nodes that are away.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::{Args, Subcommand};
use gossipd::cli::table::{printable, table};
use gossipd_core::reserved::reserved_prefix;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::api::watch::{Topic, Values};
use crate::api::{MemberFilter, ProgramReport, RegisterRequest, ReportKind, SpecEntry};
use crate::client::{Client, Notice, Update, WatchOptions};
use crate::follow::next_notice;
use crate::names::{Names, unconfirmed};
use crate::options::{ListArgs, WaitArgs};
use crate::output::{Exit, Failure, Outcome, warn};

/// Time between two reports of a failed command. The daemon forgets them when it restarts.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long the daemon lists the failure after a report, in seconds.
const REPORT_S: u32 = 30;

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
    /// List registers
    #[command(visible_alias = "list")]
    Ls {
        /// Also list the registers of gossipd and of the services agent
        #[arg(long, short)]
        all: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Delete a register, on a manager
    Rm(WriteArgs),
    /// Print the value now, and after each change. Values in between may be skipped
    Watch {
        /// Run this shell command instead, with the value on stdin. 'gossipctl status' reports its failure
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
    match reserved_prefix(name) {
        Some(first) => Err(format!("gossipd itself uses the names below {first}/: take another name")),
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
        RegisterCommand::Ls { all, list } => return ls(&client, all, &list).await,
        RegisterCommand::Watch { exec, name } => {
            let ((values, latest), (ends, last_end)) = (watch::channel(None), watch::channel(None));
            return tokio::select! {
                result = follow(&client, &name, &values) => result,
                result = apply(latest, exec.as_deref(), &ends) => result,
                () = report(&client, &name, exec.as_deref(), last_end) => Ok(Outcome::default()),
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

async fn ls(client: &Client, all: bool, list: &ListArgs) -> Result<Outcome, Failure> {
    let name = |spec: &SpecEntry| spec.key.clone().unwrap_or_default();
    let is_synced = client.self_info().await?.cluster.is_none_or(|own| own.joined);
    let mut registers = client.specs().await?.specs;
    registers.retain(|spec| {
        spec.field == "register" && spec.value.is_some() && (all || reserved_prefix(&name(spec)).is_none())
    });
    registers.sort_by(|left, right| left.key.cmp(&right.key));
    let out = match list.text(&registers, |all| all.iter().map(|spec| name(spec) + "\n").collect())? {
        Some(text) => text,
        None => {
            let names = Names::new(client.members(&MemberFilter::default()).await?.members, &[]);
            let row = |spec: &SpecEntry| {
                vec![
                    printable(&name(spec)),
                    spec.at.clone(),
                    names.host(spec.by),
                    printable(spec.value.as_deref().unwrap_or_default()),
                ]
            };
            table(&["NAME", "SET AT", "BY", "VALUE"], registers.iter().map(row))
        }
    };
    let warning =
        (!is_synced).then(|| "this node has not synced yet: the list may be incomplete or outdated".to_owned());
    Ok(Outcome { warnings: Vec::from_iter(warning), ..Outcome::data(out) })
}

/// Keeps the finding `program-report` up to date with the last end of the command.
async fn report(client: &Client, name: &str, command: Option<&str>, mut last_end: watch::Receiver<Option<ExitStatus>>) {
    // Several programs may watch one register. A command may have secrets, and all users read the status.
    let mut hasher = DefaultHasher::new();
    command.hash(&mut hasher);
    let key = format!("register watch {name} {:04x}", hasher.finish() >> 48);
    let mut pause = Duration::MAX;
    loop {
        if timeout(pause, last_end.changed()).await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
        let failure = last_end.borrow_and_update().filter(|status| !status.success());
        let report = ProgramReport::new(failure
                .map(|status| format!("the command of 'gossipctl register watch {name}' has failed ({status})")), format!(
                "repair the command of --exec, then restart the watch, or run 'gossipctl register set {name} VALUE' on a manager"
            ), REPORT_S).of_kind(ReportKind::RegisterWatch);
        // Without write access, the warning on stderr is all. A report that is not ended expires.
        let _ = client.report_problem(&key, &report).await;
        pause = failure.map_or(Duration::MAX, |_| REPORT_INTERVAL);
    }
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
async fn apply(
    mut latest: watch::Receiver<Option<(u64, String)>>,
    command: Option<&str>,
    ends: &watch::Sender<Option<ExitStatus>>,
) -> Result<Outcome, Failure> {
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
        ends.send_replace(Some(status));
        if !status.success() {
            warn(&format!("the command ended with {status}; it runs again when the register is set again"));
        }
    }
    Ok(Outcome::default())
}
