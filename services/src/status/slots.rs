//! Findings about slots that get no task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gossipd::client::Standing;
use gossipd::record::{NodeId, Role};
use tokio::time::{Instant, sleep};

use super::Listing;
use crate::cluster::daemon::Daemon;
use crate::cluster::report::Reporter;
use crate::cluster::stamps::Stamp;
use crate::cluster::{ListedTask, SharedTables, Tables};
use crate::model::document::Document;
use crate::model::past::Run;
use crate::model::problem::{Kind, Problem};
use crate::model::service::Mode;
use crate::model::task::State;
use crate::planner::plan::{homes, refusal_of};

/// Interval of looking, while the tables change or a slot has no task.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a slot may be pending without a reason.
const PENDING_MAX: Duration = Duration::from_secs(60);
/// How long a survivor has to start what it may start.
const SURVIVOR_GRACE: Duration = Duration::from_secs(5);
/// How long the node of a one-shot task may be silent.
const LOST_GRACE: Duration = Duration::from_secs(15);
/// Names in one finding, at most.
const NAMES_MAX: usize = 5;

/// What tells a problem from others, and how long it has to last until it is a finding.
type Trouble = (String, Duration, Problem);

/// Reports the problems that last, until the future is dropped.
pub(crate) async fn report(daemon: &dyn Daemon, tables: &SharedTables) -> ! {
    let (mut reporter, mut since, mut changes) = (Reporter::new(&[Kind::Slots]), BTreeMap::new(), tables.changes());
    let mut untroubled = Stamp::default();
    loop {
        sleep(INTERVAL).await;
        changes.mark_unchanged();
        let present = tables.snapshot();
        let latest = present.stamps.latest;
        let troubles = troubles(present, untroubled);
        if troubles.is_empty() {
            untroubled = latest;
        }
        let mut before = std::mem::take(&mut since);
        let mut lasts = |(key, limit, _): &Trouble| {
            let begun: Instant = before.remove(key).unwrap_or_else(Instant::now);
            since.insert(key.clone(), begun);
            begun.elapsed() >= *limit
        };
        let problems = troubles.into_iter().filter(|trouble| lasts(trouble)).map(|(.., problem)| problem).collect();
        reporter.tell(daemon, problems).await;
        if since.is_empty() {
            // The sender lives as long as the tables.
            let _ = changes.changed().await;
        }
    }
}

/// Managers look at all slots, and other nodes only while they may be a survivor. `untroubled`: the last look that has found nothing.
fn troubles(tables: Arc<Tables>, untroubled: Stamp) -> Vec<Trouble> {
    let is_manager = tables.own().is_some_and(|own| own.role == Some(Role::Manager));
    if is_manager || tables.standing() == Standing::NotSynced {
        Listing::new(tables).troubles(untroubled)
    } else {
        Vec::new()
    }
}

fn some_of(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
    names.take(NAMES_MAX).collect::<Vec<_>>().join(", ") + more
}

impl Listing {
    fn troubles(&self, untroubled: Stamp) -> Vec<Trouble> {
        let services = || self.tables.services.all().filter(|service| service.spec.problem.is_none());
        if let Some(other) = self.unheard_node() {
            let waits = |document: &Document| {
                self.unrecorded(document).iter().any(|task| task.state == "pending")
                    || document.spec.mode == Mode::Global && !self.idle_nodes(document).is_empty()
            };
            let waiting: Vec<_> =
                services().filter(|service| waits(service)).map(|service| service.name.clone()).collect();
            return Vec::from_iter((!waiting.is_empty()).then(|| self.of_survivor(&other, waiting)));
        }
        if self.tables.standing() != Standing::Current {
            return Vec::new();
        }
        let services = services().filter(|service| self.tables.has_changed(&service.id, untroubled));
        services.flat_map(|service| self.of_lost_run(service).into_iter().chain(self.of_pending(service))).collect()
    }

    /// The first slot of a service whose only run has begun, has no result, and does not go on.
    fn of_lost_run(&self, document: &Document) -> Option<Trouble> {
        let (name, service) = (&document.name, self.planned(document));
        let own = || {
            self.recorded(document)
                .filter(|task| task.record.version == document.version && task.record.container.is_some())
        };
        let (task, last) = match service.mode {
            _ if !service.runs_once => return None,
            Mode::Global => {
                let last =
                    own().find(|task| task.record.state == State::Shutdown && service.eligible.contains(&task.node))?;
                (format!("{name} on {}", self.tables.host_name(last.node)), Some(last))
            }
            Mode::Replicated(replicas) => {
                let goes_on = |task: &&ListedTask| task.record.state.is_live() && self.is_up(task.node);
                let running: BTreeSet<_> = own().filter(goes_on).map(|task| task.record.slot).collect();
                let mut begun = service.past.runs.0.range(..=replicas).filter(|(_, run)| **run == Run::Begun);
                let (slot, _) = begun.find(|(slot, _)| !running.contains(slot))?;
                (
                    format!("{name}.{slot}"),
                    own().filter(|task| task.record.slot == *slot).max_by_key(|task| task.record.at_ms),
                )
            }
        };
        let fate = match last.map(|task| (task.record.state.is_live(), self.tables.host_name(task.node))) {
            Some((true, node)) => format!("{node} is down, and may still run it"),
            Some((false, node)) => format!("it was stopped on {node}"),
            None => "no node has a record of it".to_owned(),
        };
        let without = if service.mode == Mode::Global || service.job.is_some() {
            format!("rm {name}")
        } else {
            format!("scale {name}=0")
        };
        let problem = Problem::new(
            Kind::Slots,
            format!("task {task} runs only once, and its run has no result: {fate}"),
            format!(
                "to run the service again: docker service update --force {name}; to give up that run: docker service {without}"
            ),
        );
        Some((format!("run of {task}"), LOST_GRACE, problem.of_service(name).of_nodes(last.map(|task| task.node))))
    }

    /// The first slot of a service that has no task, and no reason for that.
    fn of_pending(&self, document: &Document) -> Option<Trouble> {
        let name = &document.name;
        let (task, ids): (_, Vec<NodeId>) = if document.spec.mode == Mode::Global {
            let node = *self.idle_nodes(document).first()?;
            (format!("{name} on {}", self.tables.host_name(node)), vec![node])
        } else {
            let slot =
                self.unrecorded(document).iter().find(|task| task.state == "pending" && task.reason.is_empty())?.slot;
            let (view, service) = (self.planner.view(), self.planned(document));
            let home = homes(view, &service, &[slot]).remove(&slot);
            let takes_it = |node: &NodeId| {
                refusal_of(view, &service, *node).is_none() && home.as_ref().is_none_or(|home| home.allows(*node))
            };
            (format!("{name}.{slot}"), service.eligible.iter().copied().filter(takes_it).collect())
        };
        let nodes = some_of(ids.iter().map(|node| self.tables.host_name(*node)));
        let problem = Problem::new(
            Kind::Slots,
            format!("task {task} has been pending for a minute without a known reason"),
            format!("on {nodes}: gossipctl status; if it names no cause, systemctl restart gossipd gossipd-services"),
        );
        Some((task, PENDING_MAX, problem.of_service(name).of_nodes(ids)))
    }

    fn of_survivor(&self, other: &str, waiting: Vec<String>) -> Trouble {
        let problem = Problem::new(
            Kind::Slots,
            format!(
                "tasks of {} wait for {other}: that node has not answered since this node started, and may still run them",
                some_of(waiting.iter().cloned())
            ),
            format!("start {other}, or connect it; if it is gone for good, on a manager: gossipctl node rm {other}"),
        );
        let view = self.planner.view();
        let nodes = view.nodes.keys().copied().filter(|node| *node != view.me).collect();
        (other.to_owned(), SURVIVOR_GRACE, Problem { nodes, services: waiting, ..problem })
    }
}
