//! Keeps the engine from answering host names across overlay networks.
//!
//! The engine registers the host name of each container for all containers of its one network. So `hostname: db` in one stack would take
//! the name `db` from the others on that node. A task must not get the [hidden names](hidden_names) of its node from the engine:
//! * A new container gets a link for each of them that leads nowhere. The engine passes such a name on to the agent.
//! * A container cannot get links later. When another hidden name comes, all of its queries [bypass](bypass_engine_server) the engine.
//!
//! A Docker network for each overlay network was rejected as the alternative.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use gossipd::record::NodeId;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::daemon::Daemon;
use crate::cluster::report::Reporter;
use crate::cluster::{SharedTables, Tables};
use crate::dns::hidden_names;
use crate::engine::Docker;
use crate::engine::containers::Container;
use crate::engine::namespace::{RULE_TIMEOUT_S, bypass_engine_server};
use crate::engine::request::hiding_link;
use crate::host::tools::LastError;
use crate::model::problem::{Kind, Problem};

/// When the rule of a bypass is written again. It expires, so that a container gets the engine's answers back if the agent ends.
const RENEWAL: Duration = Duration::from_secs(RULE_TIMEOUT_S as u64 / 3);
/// Time between two passes while nothing changes on this node.
const INTERVAL: Duration = Duration::from_secs(5);
/// Least time between two passes, so that one pass takes a burst of changes.
const PAUSE: Duration = Duration::from_millis(20);

/// A running container of a task on this node. Its links and its namespace stay the same, so the engine is asked for them once.
#[derive(Debug)]
struct Known {
    container: Container,
    /// When the rule of its bypass was last written. None: its queries still go to the engine.
    bypassed_at: Option<Instant>,
}

/// The passes that have failed in a row.
#[derive(Default)]
struct Failures {
    log: LastError,
    since: Option<Instant>,
}

impl Failures {
    /// Takes the result of a pass. Returns its error if passes have failed for an [`INTERVAL`]: a single pass also fails if a container
    /// ends in the middle of it, which is no problem.
    fn lasting(&mut self, done: Result<()>) -> Option<Error> {
        let has_failed = self.log.record(&done);
        if !has_failed {
            self.since = None;
            return None;
        }

        let since = self.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= INTERVAL { done.err() } else { None }
    }
}

/// Runs until the future is dropped.
pub(crate) async fn keep_hidden(daemon: &dyn Daemon, docker: &Docker, tables: &SharedTables) -> ! {
    let mut changes = tables.changes();
    let mut known = BTreeMap::new();
    let mut failures = Failures::default();
    let mut report = Reporter::new(&[Kind::HostNames]);

    loop {
        // Taken before the pass, so that a change during the pass starts the next one.
        let seen = tables.snapshot().stamps_here();
        let done = pass(docker, &tables.snapshot(), &mut known).await;
        let problems = Vec::from_iter(failures.lasting(done).as_ref().map(problem));
        report.tell(daemon, problems).await;

        let _ = timeout(INTERVAL, changes.wait_for(|tables| tables.stamps_here() != seen)).await;
        sleep(PAUSE).await;
    }
}

fn problem(error: &Error) -> Problem {
    let what = format!("a task may get the address of a container outside of its networks for a name: {error:#}");
    let remedy = "correct the cause of this error; the services agent tries again every five seconds";
    Problem::new(Kind::HostNames, what, remedy)
}

/// Protects each task of this node that has hidden names. Returns the first error. `known`: by the ids of the containers.
async fn pass(docker: &Docker, tables: &Tables, known: &mut BTreeMap<String, Known>) -> Result<()> {
    let Some(me) = tables.own().map(|own| own.id) else { return Ok(()) };
    let Some(subnet) = tables.subnet(me) else { return Ok(()) };
    let own: Vec<_> = tables.tasks_on(me).filter(|task| task.record.state.has_begun()).collect();
    known.retain(|id, _| own.iter().any(|task| task.record.container.as_ref() == Some(id)));
    if !may_have_host_names(tables, me) {
        return Ok(());
    }

    // The tasks of a service are in the same networks, so they have the same hidden names.
    let mut names_by_service = BTreeMap::new();
    let mut done = Ok(());
    for task in own {
        let names =
            names_by_service.entry(&task.service_id).or_insert_with(|| hidden_from(tables, me, &task.service_id));
        if let Some(id) = &task.record.container
            && !names.is_empty()
        {
            // One container that fails leaves no other container without its protection.
            let protected = protect(docker, known, id, names, subnet.gateway()).await;
            done = done.and(protected.with_context(|| format!("task {}", task.name)));
        }
    }
    done
}

/// Most nodes have no container with a host name, and need no further work.
fn may_have_host_names(tables: &Tables, node: NodeId) -> bool {
    let has_attached = tables.attached().iter().any(|container| container.node == node);
    has_attached || tables.tasks_on(node).any(|task| !task.record.hostname.is_empty())
}

/// The host names on a node that the tasks of a service must not get from the engine.
fn hidden_from(tables: &Tables, node: NodeId, service_id: &str) -> BTreeSet<String> {
    match tables.services.find(service_id) {
        Some(service) => hidden_names(tables, node, &service.spec.membership),
        None => BTreeSet::new(),
    }
}

/// Leads the queries of a container to the agent at `gateway`, unless its links hide all `names`.
async fn protect(
    docker: &Docker,
    known: &mut BTreeMap<String, Known>,
    id: &str,
    names: &BTreeSet<String>,
    gateway: Ipv4Addr,
) -> Result<()> {
    // It is put back at the end. So after an error, or while it does not run, the next pass asks the engine again.
    let Known { container, mut bypassed_at } = match known.remove(id) {
        Some(found) => found,
        None => Known { container: docker.container(id).await?, bypassed_at: None },
    };
    let Some(network) = container.network_settings.own() else { return Ok(()) };
    if !container.state.running {
        return Ok(());
    }

    let has_all_links = names.iter().all(|name| network.links.contains(&hiding_link(name)));
    let is_due = bypassed_at.is_none_or(|at| at.elapsed() >= RENEWAL);
    if is_due && !has_all_links {
        let namespace = container.network_settings.sandbox_key.clone();
        bypass_engine_server(namespace, gateway, bypassed_at.is_none()).await?;
        bypassed_at = Some(Instant::now());
    }

    known.insert(id.to_owned(), Known { container, bypassed_at });
    Ok(())
}
