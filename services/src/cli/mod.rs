//! `gossipctl service ls, ps, inspect, scale, rm, volume`: to look at services and repair them without Docker's client. They talk to gossipd
//! only, so they work on nodes without an agent, too.

pub(crate) mod volumes;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Parser as _;
use gossipd::client::{Client, Update, WatchOptions};
use gossipd::record::NodeId;
use gossipd_core::telemetry::journal;
use tokio::time::timeout;

use self::volumes::moving::links::Links;
use crate::args::{Cli, Command, VolumeCommand};
use crate::cluster::{ListedTask, SharedTables};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::protocol::NETWORK;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::status::docker_json::Shown;
use crate::status::{Listing, ServiceStatus, TaskStatus, time};
use crate::writes::{Writes, find, new_group, unreadable};
use crate::{agent, mesh};

/// How long gossipd may take to list everything.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node is named on which a task could not start, in milliseconds. Within this time, a service that needs the node has tried again.
const FAILURE_SHOWN_MS: u64 = 3_600_000;

/// Runs the command of this process.
pub async fn run() -> ExitCode {
    let Cli { socket, command } = Cli::parse();
    let connect = || connect(&socket);
    let done = async {
        match command {
            Command::Agent(args) if args.cleanup => cleanup(&socket, &args.state_dir).await?,
            Command::Agent(args) if args.close_networks => mesh::close_networks(&args)?,
            Command::Agent(args) => Box::pin(agent::run(&socket, args)).await?,
            Command::Ls => list(&listing(&connect().await?).await?)?,
            Command::Ps { service } => tasks(&listing(&connect().await?).await?, &service)?,
            Command::Inspect { pretty: true, service } => describe(&listing(&connect().await?).await?, &service)?,
            Command::Inspect { pretty: false, service } => inspect(&connect().await?, &service).await?,
            Command::Scale { services } => scale(&connect_to_write(&socket).await?, &services).await?,
            Command::Rm { services } => remove(&connect_to_write(&socket).await?, &services).await?,
            Command::Logs { arguments } => anyhow::bail!(crate::args::logs_advice(&arguments)),
            Command::Volume(VolumeCommand::Ls) => print_table(&volumes::table(&connect().await?.tables.snapshot()))?,
            Command::Volume(VolumeCommand::Forget { node, volumes }) => {
                let writes = connect().await?;
                print_lines(&volumes::forget::run(&*writes.daemon, &writes.tables.snapshot(), &node, &volumes).await?)?;
            }
            Command::Volume(VolumeCommand::Move(args)) => {
                let (writes, mut links) = (connect().await?, Links::new(Client::connect(&socket).await?));
                writes.manager().await?;
                print_lines(&volumes::moving::run((&*writes.daemon, &writes.tables), &mut links, &args).await?)?;
            }
            Command::Volume(VolumeCommand::Use(args)) => {
                let writes = connect().await?;
                print_lines(&volumes::choose::run(&*writes.daemon, &writes.tables, &args).await?)?;
            }
        }
        anyhow::Ok(())
    };
    match done.await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = journal::write("ERROR", &format!("Error: {error:#}\n"));
            ExitCode::FAILURE
        }
    }
}

async fn cleanup(socket: &Path, state_dir: &Path) -> Result<()> {
    let removed: Vec<_> = mesh::cleanup(state_dir).iter().map(|what| format!("removed: {what}")).collect();
    match Client::connect(socket).await {
        Ok(client) => drop(client.detach(NETWORK, None).await),
        Err(error) => eprintln!("the subnet stays claimed, because gossipd does not answer: {error}"),
    }
    print_lines(&removed)
}

/// The way to gossipd, with the present state.
async fn connect(socket: &Path) -> Result<Writes> {
    let client = Client::connect(socket).await?;
    let tables = SharedTables::new();
    let mut updates = client.watch(WatchOptions::default());
    let snapshot = timeout(TIMEOUT, async {
        loop {
            let update = updates.next().await.context("gossipd has ended the event stream")??;
            if matches!(update, Update::Snapshot { .. }) {
                return anyhow::Ok(update);
            }
        }
    });
    let snapshot = snapshot.await.context("gossipd has not listed its state in time")??;
    tables.apply(&snapshot);
    // For later changes of the same command.
    let later = tables.clone();
    tokio::spawn(async move {
        while let Some(Ok(update)) = updates.next().await {
            later.apply(&update);
        }
    });
    Ok(Writes::new(Arc::new(client), tables))
}

/// The same, as soon as gossipd takes changes of services.
async fn connect_to_write(socket: &Path) -> Result<Writes> {
    let client = Client::connect(socket).await?;
    if new_group::may_wait(&client).await {
        new_group::wait(&client).await?;
    }
    connect(socket).await
}

/// The present state, if this node is a manager.
async fn listing(writes: &Writes) -> Result<Listing> {
    writes.manager().await?;
    Ok(Listing::new(writes.tables.snapshot()))
}

/// Prints a table with columns of equal width.
fn print_table(table: &[Vec<String>]) -> Result<()> {
    let columns = table.first().map_or(0, Vec::len);
    let width = |column: usize| table.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<_> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    for row in table {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}   "));
        print_line(cells.collect::<String>().trim_end())?;
    }
    Ok(())
}

fn print_lines(lines: &[String]) -> Result<()> {
    lines.iter().try_for_each(print_line)
}

/// A closed pipe, as with `| head`, is not an error.
fn print_line(line: impl Display) -> Result<()> {
    match writeln!(io::stdout(), "{line}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot write to stdout"),
    }
}

fn cells<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

fn replicas(service: &Document, ServiceStatus { running, desired, completed, .. }: &ServiceStatus) -> String {
    let total = match service.spec.mode {
        _ if !service.spec.is_job() => return format!("{running}/{desired}"),
        Mode::Replicated(total) => total as usize,
        Mode::Global => desired + completed,
    };
    format!("{running}/{desired} ({completed}/{total} completed)")
}

fn ports(service: &Document) -> String {
    let ports =
        service.spec.ports.iter().map(|port| format!("*:{}->{}/{}", port.published, port.target, port.protocol));
    ports.collect::<Vec<_>>().join(", ")
}

fn without_digest(image: &str) -> &str {
    image.split('@').next().unwrap_or_default()
}

/// A time without the fraction of its second.
fn seconds(time: &str) -> &str {
    time.get(..19).unwrap_or_default()
}

/// The latest task of each node, if it could not start. Other nodes take its place, so the service may lack nothing.
fn failed_starts<'a>(tasks: impl Iterator<Item = &'a ListedTask>) -> impl Iterator<Item = &'a ListedTask> {
    let mut latest = BTreeMap::<NodeId, &ListedTask>::new();
    for task in tasks {
        let known = latest.entry(task.node).or_insert(task);
        if task.record.at_ms > known.record.at_ms {
            *known = task;
        }
    }
    latest.into_values().filter(|task| task.record.state == State::Failed && task.record.container.is_none())
}

/// Names the nodes on which a service has lately been unable to start a task.
fn warn_of_failed_starts(listing: &Listing, service: &Document) {
    let present = listing.recorded(service).filter(|task| task.record.version == service.version);
    for ListedTask { node, record, .. } in failed_starts(present) {
        if now_unix_ms().saturating_sub(record.at_ms) < FAILURE_SHOWN_MS {
            let (hostname, at, reason) = (listing.tables.host_name(*node), time(record.at_ms), record.error.as_deref());
            let (name, at, reason) = (&service.name, seconds(&at), reason.unwrap_or_default());
            eprintln!("warning: service {name} could not start a task on {hostname} at {at}: {reason}");
        }
    }
}

fn list(listing: &Listing) -> Result<()> {
    let services = &listing.tables.services;
    let mut table = vec![cells(["ID", "NAME", "MODE", "REPLICAS", "IMAGE", "PORTS"])];
    for service in services.all() {
        let (id, mode) = (service.id.chars().take(12).collect::<String>(), service.spec.mode_name().replace('-', " "));
        let (replicas, image) = (replicas(service, &listing.service(service)), without_digest(&service.spec.image));
        table.push(cells([&id, &service.name, &mode, &replicas, image, &ports(service)]));
    }
    print_table(&table)?;
    services.all().for_each(|service| warn_of_failed_starts(listing, service));
    services.unreadable().for_each(|name| eprintln!("warning: {}", unreadable("service", name)));
    Ok(())
}

/// Lists the tasks of a service, and why they wait or have ended.
fn tasks(listing: &Listing, reference: &str) -> Result<()> {
    let service = find(&listing.tables.services, "service", reference)?;
    let mut tasks = listing.tasks(&service);
    tasks.sort_by_key(|task| (task.slot, task.desired == "shutdown", Reverse(task.since.clone())));
    let mut table = vec![cells(["NAME", "IMAGE", "NODE", "DESIRED", "STATE", "SINCE", "REASON"])];
    for TaskStatus { slot, node, state, desired, since, reason, task, .. } in tasks {
        let image = without_digest(task.map_or(&service.spec.image, |task| &task.record.image));
        let node = node.map(|node| listing.tables.host_name(node)).unwrap_or_default();
        table.push(cells([
            &format!("{}.{slot}", service.name),
            image,
            &node,
            desired,
            state,
            seconds(&since),
            &reason,
        ]));
    }
    print_table(&table)?;
    warn_of_failed_starts(listing, &service);
    Ok(())
}

/// Prints a service as `docker service inspect` does.
async fn inspect(writes: &Writes, reference: &str) -> Result<()> {
    writes.manager().await?;
    let service = Shown::new(writes.tables.snapshot(), None).service_with_defaults(&*writes.service(reference)?);
    print_line(format!("{service:#}"))
}

/// Shows a service, and what happens next.
fn describe(listing: &Listing, reference: &str) -> Result<()> {
    let service = find(&listing.tables.services, "service", reference)?;
    let status = listing.service(&service);
    print_line(format!("ID:        {}\nName:      {}", service.id, service.name))?;
    print_line(format!("Replicas:  {}\nImage:     {}", replicas(&service, &status), service.spec.image))?;
    print_line(format!("Ports:     {}\nUpdated:   {}", ports(&service), service.updated_at))?;
    if let Some(update) = status.update {
        print_line(format!("Update:    {}: {}", update.state, update.message))?;
    }
    for task in listing.tasks(&service).iter().filter(|task| task.desired == "running" && task.state != "running") {
        let reason = if task.reason.is_empty() { "starts next" } else { &task.reason };
        print_line(format!("Next:      task {}: {}, {reason}", task.slot, task.state))?;
    }
    Ok(())
}

/// Changes the number of replicas: `web=5`.
async fn scale(writes: &Writes, services: &[String]) -> Result<()> {
    for argument in services {
        let parsed = argument.split_once('=').and_then(|(name, count)| Some((name, count.parse::<u32>().ok()?)));
        let Some((name, count)) = parsed else { bail!("{argument:?}: expected SERVICE=REPLICAS, such as web=5") };
        writes.scale(name, count).await?;
        print_line(format!("{name} scaled to {count}"))?;
    }
    Ok(())
}

async fn remove(writes: &Writes, services: &[String]) -> Result<()> {
    for service in services {
        writes.remove(service).await?;
        print_line(service)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::record::TaskRecord;

    #[test]
    fn node_is_named_until_a_task_starts_there() {
        let task = |node: u8, at_ms, state, container: Option<&str>| ListedTask {
            node: NodeId::from_bytes([node; 16]),
            name: String::new(),
            service_id: String::new(),
            service_name: String::new(),
            addresses: Vec::new(),
            ports: Vec::new(),
            is_enabled: true,
            record: TaskRecord { at_ms, container: container.map(str::to_owned), ..TaskRecord::new(1, (1, 0), state) },
        };
        let mut tasks = vec![
            task(1, 20, State::Failed, None),
            task(1, 10, State::Shutdown, Some("c1")),
            // The task has run, so the node can run it.
            task(2, 10, State::Failed, Some("c2")),
        ];
        assert_eq!(failed_starts(tasks.iter()).map(|task| task.record.at_ms).collect::<Vec<_>>(), [20]);
        tasks.push(task(1, 30, State::Running, Some("c3")));
        assert_eq!(failed_starts(tasks.iter()).count(), 0);
    }
}
