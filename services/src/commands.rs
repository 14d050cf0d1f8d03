//! `gossipctl service ls, ps, inspect, scale, rm, volume`: to look at services and repair them without Docker's client. They talk to gossipd
//! only, so they work on nodes without an agent, too.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use gossipd::client::{Client, Update, WatchOptions};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::blobs::Blobs;
use crate::docker::Docker;
use crate::docker_api::api::{Api, unreadable};
use crate::docker_api::http::Request;
use crate::json_fields::{self, field, path};
use crate::scheduler::spec;
use crate::tables::SharedTables;
use crate::volumes;

/// How long gossipd may take to list everything.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node is named on which a task could not start. Within this time, a service that needs the node has tried again.
const FAILURE_SHOWN: Duration = Duration::from_secs(3_600);

/// The handlers of the Docker API, with the present state.
async fn connect(socket: &Path) -> Result<Api> {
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
    tables.lock().apply(&snapshot);
    // For later changes of the same command.
    let later = tables.clone();
    tokio::spawn(async move {
        while let Some(Ok(update)) = updates.next().await {
            later.lock().apply(&update);
        }
    });
    // No command of this module asks the engine.
    let blobs = Blobs::new(Path::new(""));
    Ok(Api::new(client, Docker::new(PathBuf::new()), tables, blobs))
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    json_fields::text(path(value, name))
}

/// Prints a table with columns of equal width.
fn print_table(table: &[Vec<String>]) {
    let columns = table.first().map_or(0, Vec::len);
    let width = |column: usize| table.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<_> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    for row in table {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}   "));
        println!("{}", cells.collect::<String>().trim_end());
    }
}

fn cells<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

fn replicas(service: &Value) -> String {
    let [running, wanted, completed] =
        ["RunningTasks", "DesiredTasks", "CompletedTasks"].map(|name| path(service, &format!("ServiceStatus.{name}")));
    if field(service, "JobStatus").is_null() {
        return format!("{running}/{wanted}");
    }
    let total = path(service, "Spec.Mode.ReplicatedJob.TotalCompletions").as_u64();
    let total = total.or_else(|| Some(wanted.as_u64()? + completed.as_u64()?)).unwrap_or(0);
    format!("{running}/{wanted} ({completed}/{total} completed)")
}

fn ports(service: &Value) -> String {
    let port = |port: &Value| {
        format!("*:{}->{}/{}", field(port, "PublishedPort"), field(port, "TargetPort"), text(port, "Protocol"))
    };
    json_fields::list(path(service, "Endpoint.Ports")).iter().map(port).collect::<Vec<_>>().join(", ")
}

/// The nodes on which the latest task of a service could not start, with the time and the reason. Other nodes take its place, so the
/// service may lack nothing. `tasks`: those of the present spec.
fn failing_nodes(tasks: &[Value]) -> BTreeMap<&str, (&str, &str)> {
    let mut latest = BTreeMap::<_, &Value>::new();
    for task in tasks.iter().filter(|task| !text(task, "NodeID").is_empty()) {
        let known = latest.entry(text(task, "NodeID")).or_insert(task);
        if text(task, "Status.Timestamp") > text(known, "Status.Timestamp") {
            *known = task;
        }
    }
    let has_not_started = |task: &&Value| {
        text(task, "Status.State") == "failed" && text(task, "Status.ContainerStatus.ContainerID").is_empty()
    };
    let failing = latest.into_iter().filter(|(_, task)| has_not_started(task));
    failing.map(|(node, task)| (node, (text(task, "Status.Timestamp"), text(task, "Status.Err")))).collect()
}

/// Names the nodes on which a service has lately been unable to start a task.
async fn warn_of_failing_nodes(api: &Api, service: &Value) -> Result<()> {
    let filters = json!({ "service": [text(service, "ID")], "_up-to-date": ["true"] }).to_string();
    let listed = api.tasks(&Request::with_parameters(&[("filters", &filters)])).await?;
    let earliest = humantime::format_rfc3339_seconds(SystemTime::now() - FAILURE_SHOWN).to_string();
    let failing = failing_nodes(json_fields::list(&listed));
    for (node, (at, reason)) in failing.into_iter().filter(|(_, (at, _))| *at > earliest.as_str()) {
        let hostname = api.members().await?.into_iter().find(|member| member.id.to_string() == node);
        let hostname = hostname.and_then(|member| member.hostname).unwrap_or_else(|| node.to_owned());
        let (name, at) = (text(service, "Spec.Name"), at.get(..19).unwrap_or_default());
        eprintln!("warning: service {name} could not start a task on {hostname} at {at}: {reason}");
    }
    Ok(())
}

/// Lists all services.
///
/// # Errors
/// gossipd does not answer, or this node is no manager.
pub(crate) async fn list(socket: &Path) -> Result<()> {
    let api = connect(socket).await?;
    let services = api.services(&Request::default()).await?;
    let mut table = vec![cells(["ID", "NAME", "MODE", "REPLICAS", "IMAGE", "PORTS"])];
    for service in json_fields::list(&services) {
        let id: String = text(service, "ID").chars().take(12).collect();
        let mode = spec::mode_name(field(service, "Spec")).replace('-', " ");
        let image = text(service, "Spec.TaskTemplate.ContainerSpec.Image").split('@').next().unwrap_or_default();
        table.push(cells([&id, text(service, "Spec.Name"), &mode, &replicas(service), image, &ports(service)]));
    }
    print_table(&table);
    for service in json_fields::list(&services) {
        warn_of_failing_nodes(&api, service).await?;
    }
    api.tables.lock().services.unreadable().for_each(|name| eprintln!("warning: {}", unreadable("service", name)));
    Ok(())
}

/// Lists the tasks of a service, and why they wait or have ended.
///
/// # Errors
/// There is no such service; as [`list`].
pub(crate) async fn tasks(socket: &Path, service: &str) -> Result<()> {
    let api = connect(socket).await?;
    let found = api.service(service, &Request::default()).await?;
    let filters = json!({ "service": [text(&found, "ID")] }).to_string();
    let listed = api.tasks(&Request::with_parameters(&[("filters", &filters)])).await?;
    let members = api.members().await?;
    let hostname = |id: &str| {
        let member = members.iter().find(|member| member.id.to_string() == id);
        member.and_then(|member| member.hostname.clone()).unwrap_or_else(|| id.to_owned())
    };
    let mut tasks: Vec<_> = json_fields::list(&listed).iter().collect();
    let is_ended = |task: &Value| text(task, "DesiredState") == "shutdown";
    tasks.sort_by_key(|task| {
        (field(task, "Slot").as_u64(), is_ended(task), std::cmp::Reverse(text(task, "Status.Timestamp").to_owned()))
    });
    let mut table = vec![cells(["NAME", "IMAGE", "NODE", "DESIRED", "STATE", "SINCE", "REASON"])];
    for task in tasks {
        let name = format!("{}.{}", text(&found, "Spec.Name"), field(task, "Slot"));
        let image = text(task, "Spec.ContainerSpec.Image").split('@').next().unwrap_or_default();
        let (node, since) =
            (hostname(text(task, "NodeID")), text(task, "Status.Timestamp").get(..19).unwrap_or_default());
        let (wanted, state) = (text(task, "DesiredState"), text(task, "Status.State"));
        table.push(cells([&name, image, &node, wanted, state, since, text(task, "Status.Err")]));
    }
    print_table(&table);
    warn_of_failing_nodes(&api, &found).await
}

/// Shows a service, and what happens next.
///
/// # Errors
/// As [`tasks`].
pub(crate) async fn inspect(socket: &Path, service: &str, is_pretty: bool) -> Result<()> {
    let api = connect(socket).await?;
    let found = api.service(service, &Request::with_parameters(&[("insertDefaults", "true")])).await?;
    if !is_pretty {
        println!("{}", serde_json::to_string_pretty(&found)?);
        return Ok(());
    }
    println!("ID:        {}\nName:      {}", text(&found, "ID"), text(&found, "Spec.Name"));
    println!("Replicas:  {}\nImage:     {}", replicas(&found), text(&found, "Spec.TaskTemplate.ContainerSpec.Image"));
    println!("Ports:     {}\nUpdated:   {}", ports(&found), text(&found, "UpdatedAt"));
    let update = field(&found, "UpdateStatus");
    if !update.is_null() {
        println!("Update:    {}: {}", text(update, "State"), text(update, "Message"));
    }
    let filters = json!({ "service": [text(&found, "ID")], "desired-state": ["running"] }).to_string();
    let listed = api.tasks(&Request::with_parameters(&[("filters", &filters)])).await?;
    for task in json_fields::list(&listed).iter().filter(|task| text(task, "Status.State") != "running") {
        let reason = text(task, "Status.Err");
        let reason = if reason.is_empty() { "starts next" } else { reason };
        println!("Next:      task {}: {}, {reason}", field(task, "Slot"), text(task, "Status.State"));
    }
    Ok(())
}

/// Changes the number of replicas: `web=5`.
///
/// # Errors
/// The argument is invalid, or the service is global; as [`tasks`].
pub(crate) async fn scale(socket: &Path, services: &[String]) -> Result<()> {
    let api = connect(socket).await?;
    for argument in services {
        let parsed = argument.split_once('=').and_then(|(name, count)| Some((name, count.parse::<u32>().ok()?)));
        let Some((name, count)) = parsed else { bail!("{argument:?}: expected SERVICE=REPLICAS, such as web=5") };
        let found = api.service(name, &Request::default()).await?;
        let mut spec = field(&found, "Spec").clone();
        let places = ["/Mode/Replicated/Replicas", "/Mode/ReplicatedJob/TotalCompletions"];
        let place = places.into_iter().find(|place| spec.pointer(place).is_some());
        let Some(replicas) = place.and_then(|place| spec.pointer_mut(place)) else {
            bail!("service {name} is global: it has one task on each node");
        };
        *replicas = count.into();
        let version = path(&found, "Version.Index").to_string();
        let mut request = Request::with_parameters(&[("version", &version)]);
        request.body = spec;
        api.update_service(name, &request).await?;
        println!("{name} scaled to {count}");
    }
    Ok(())
}

/// Removes services. Their tasks end.
///
/// # Errors
/// As [`tasks`].
pub(crate) async fn remove(socket: &Path, services: &[String]) -> Result<()> {
    let api = connect(socket).await?;
    for service in services {
        api.remove_service(service).await?;
        println!("{service}");
    }
    Ok(())
}

/// Lists the named volumes of all machines.
///
/// # Errors
/// gossipd does not answer.
pub(crate) async fn list_volumes(socket: &Path) -> Result<()> {
    let api = connect(socket).await?;
    print_table(&volumes::commands::table(&api.tables.lock()));
    Ok(())
}

/// See [`volumes::commands::forget`].
pub(crate) async fn forget_volumes(socket: &Path, node: &str, names: &[String]) -> Result<()> {
    let api = connect(socket).await?;
    volumes::commands::forget(&api.client, &api.tables, node, names).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_named_until_a_task_starts_there() {
        let task = |node: &str, at: &str, state: &str, container: &str| {
            json!({ "NodeID": node, "Status": { "State": state, "Timestamp": at, "Err": "no such path",
                "ContainerStatus": { "ContainerID": container } } })
        };
        let mut tasks = vec![
            task("a", "2026-03-12T15:00:02Z", "failed", ""),
            task("a", "2026-03-12T15:00:01Z", "shutdown", "c1"),
            // It has run, so the node can run it.
            task("b", "2026-03-12T15:00:01Z", "failed", "c2"),
            json!({ "Status": { "State": "pending" } }),
        ];
        assert_eq!(failing_nodes(&tasks), [("a", ("2026-03-12T15:00:02Z", "no such path"))].into());
        tasks.push(task("a", "2026-03-12T15:00:03Z", "running", "c3"));
        assert_eq!(failing_nodes(&tasks), BTreeMap::new());
    }
}
