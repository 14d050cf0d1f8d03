//! Keeps the engine from answering host names across overlay networks.
//!
//! The engine registers the host name of each container for all containers of its one network. So `hostname: db` in one stack would take
//! the name `db` from the others on that node. A task must not get the [hidden names](hidden_names) of its node from the engine:
//! * A new container gets a link for each of them that leads nowhere. The engine passes such a name on to the agent.
//! * A container cannot get links later. When another hidden name comes, all of its queries [bypass](bypass_engine_server) the engine.
//!
//! A Docker network for each overlay network was rejected as the alternative.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result};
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

/// When a rule is written again.
const RENEWAL: Duration = Duration::from_secs(RULE_TIMEOUT_S as u64 / 3);
/// Interval of passes without a change, and the pause between two passes.
const INTERVAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(20);

/// A container of a task on this node.
#[derive(Debug)]
struct Known {
    container: Container,
    bypassed_at: Option<Instant>,
}

/// Runs until the future is dropped.
pub(crate) async fn keep_hidden(daemon: &dyn Daemon, docker: &Docker, tables: &SharedTables) -> Infallible {
    let (mut changes, mut known) = (tables.changes(), BTreeMap::new());
    let (mut report, mut last_error, mut failed_since) =
        (Reporter::new(&[Kind::HostNames]), LastError::default(), None);
    loop {
        let seen = tables.snapshot().stamps_here();
        let done = pass(docker, &tables.snapshot(), &mut known).await;
        failed_since = last_error.record(&done).then(|| failed_since.unwrap_or_else(Instant::now));
        // A container that ends in the middle of a pass is no problem.
        let lasting = done.err().filter(|_| failed_since.is_some_and(|since| since.elapsed() >= INTERVAL));
        let remedy = "correct the cause of this error; the services agent tries again every five seconds";
        let problem = |error| {
            let what =
                format!("a task may get the address of a container outside of its networks for a name: {error:#}");
            Problem::new(Kind::HostNames, what, remedy)
        };
        report.tell(daemon, Vec::from_iter(lasting.map(problem))).await;
        let _ = timeout(INTERVAL, changes.wait_for(|tables| tables.stamps_here() != seen)).await;
        sleep(PAUSE).await;
    }
}

/// `known`: by the ids of the containers.
async fn pass(docker: &Docker, tables: &Tables, known: &mut BTreeMap<String, Known>) -> Result<()> {
    let Some((me, subnet)) = tables.own().and_then(|own| Some((own.id, tables.subnet(own.id)?))) else { return Ok(()) };
    let own: Vec<_> = tables.tasks_on(me).filter(|task| task.record.state.has_begun()).collect();
    known.retain(|id, _| own.iter().any(|task| task.record.container.as_ref() == Some(id)));
    // Most nodes have no container with a host name.
    let has_attached = tables.attached().iter().any(|container| container.node == me);
    if !has_attached && tables.tasks_on(me).all(|task| task.record.hostname.is_empty()) {
        return Ok(());
    }
    let (mut done, mut of_services) = (Ok(()), BTreeMap::new());
    for task in own {
        let of_service = || Some(hidden_names(tables, me, &tables.services.find(&task.service_id)?.spec.membership));
        let names = of_services.entry(&task.service_id).or_insert_with(|| of_service().unwrap_or_default());
        let Some(id) = task.record.container.as_ref().filter(|_| !names.is_empty()) else { continue };
        let protected = async {
            let mut one = match known.remove(id) {
                Some(one) => one,
                None => Known { container: docker.container(id).await?, bypassed_at: None },
            };
            let Some(own) = one.container.network_settings.own().filter(|_| one.container.state.running) else {
                return Ok(());
            };
            let is_due = one.bypassed_at.is_none_or(|at| at.elapsed() >= RENEWAL);
            if is_due && !names.iter().all(|name| own.links.contains(&hiding_link(name))) {
                let namespace = one.container.network_settings.sandbox_key.clone();
                bypass_engine_server(namespace, subnet.gateway(), one.bypassed_at.is_none()).await?;
                one.bypassed_at = Some(Instant::now());
            }
            known.insert(id.clone(), one);
            Ok::<_, anyhow::Error>(())
        };
        done = done.and(protected.await.with_context(|| format!("task {}", task.name)));
    }
    done
}
