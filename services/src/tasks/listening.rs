//! When a task without a health check is ready: once it listens where the serving tasks of its service listen. Clients that reach a service
//! by its name use ports that no spec names.
//!
//! The agent reads the sockets of the task, and opens no connection: MySQL blocks hosts that send empty ones.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::container::TaskContainer;
use crate::cluster::ListedTask;
use crate::model::record::TaskRecord;
use crate::model::task::State;

/// How long a task may take until it listens. A new release may have other ports.
const LISTEN_WAIT: Duration = Duration::from_secs(60);
/// From here on, the kernel chooses ports for programs that ask for any port.
const RANDOM_PORTS_FROM: u16 = 32_768;
/// Ports in the record of a task, at most.
const PORTS_MAX: usize = 16;
/// The pause after a look at the sockets is so many times as long as the look. In the network `host`, it walks through all processes.
const PAUSE_FACTOR: u32 = 4;

/// The wait of one task for its ports.
#[derive(Debug)]
pub(super) struct Listening {
    /// The result of the last look.
    pub(super) ports: Option<BTreeSet<u16>>,
    next_look: Instant,
}

impl Listening {
    pub(super) fn new() -> Self {
        Self { ports: None, next_look: Instant::now() }
    }

    /// A port that the task still has to open, after it has waited for so long.
    pub(super) async fn lacking(&mut self, task: &TaskContainer, container: &str, waited: Duration) -> Option<u16> {
        let expected = task.expected_ports();
        if expected.is_empty() {
            return None;
        }

        let begun = Instant::now();
        if begun >= self.next_look {
            let found = task.access.engine.tcp_ports(container).await;
            let found =
                found.inspect_err(|error| tracing::warn!("task {}: its ports are unknown: {error:#}", task.name));
            self.ports = found.ok();
            self.next_look = Instant::now() + begun.elapsed() * PAUSE_FACTOR;
        }
        let lacking = expected.difference(self.ports.as_ref()?).next().copied();
        lacking.filter(|_| waited < LISTEN_WAIT)
    }
}

/// What the record of a task says of these ports.
pub(super) fn recorded(ports: BTreeSet<u16>) -> BTreeSet<u16> {
    ports.into_iter().take(PORTS_MAX).collect()
}

impl TaskContainer {
    fn expected_ports(&self) -> BTreeSet<u16> {
        let tables = self.access.tables.snapshot();
        let service = tables.services.with_id(&self.service.id);
        // No other task answers in the place of a singleton, so a wait could only extend its gap.
        if service.is_none_or(|service| service.spec.is_job() || service.spec.runs_alone()) {
            return BTreeSet::new();
        }

        let is_up = |task: &ListedTask| tables.members.get(task.node).is_some_and(|member| member.status.is_up());
        let serves = |task: &ListedTask| task.record.state == State::Running && task.is_enabled && is_up(task);
        let tasks: Vec<_> =
            tables.tasks().of_service(&self.service.id).map(|task| (&task.record, serves(task))).collect();
        common_ports(&tasks, self.record.version)
    }
}

/// The ports of all serving tasks of a version, or else of all serving tasks. Each record comes with whether its task serves.
fn common_ports(tasks: &[(&TaskRecord, bool)], version: u64) -> BTreeSet<u16> {
    let serving =
        || tasks.iter().filter(|(record, serves)| *serves && record.listens.is_some()).map(|(record, _)| *record);
    let has_version = serving().any(|record| record.version == version);
    let models = serving().filter(|record| !has_version || record.version == version);
    let mut ports =
        models.filter_map(|record| record.listens.clone()).reduce(|all, one| &all & &one).unwrap_or_default();

    // A high port is no random one if two tasks have had it, as gRPC's 50051.
    let has = |record: &TaskRecord, port: &u16| record.listens.as_ref().is_some_and(|ports| ports.contains(port));
    ports.retain(|port| *port < RANDOM_PORTS_FROM || tasks.iter().filter(|(record, _)| has(record, port)).count() > 1);
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its version, whether it serves, and its ports.
    type Other = (u64, bool, Option<&'static [u16]>);

    #[test]
    fn new_task_waits_for_the_fixed_ports_that_all_serving_tasks_have() {
        let rows: [(&str, &[Other], &[u16]); 9] = [
            ("the first task", &[], &[]),
            ("no task serves", &[(1, false, Some(&[80]))], &[]),
            ("only the leader has 9000", &[(1, true, Some(&[80, 9000])), (1, true, Some(&[80]))], &[80]),
            ("only the leader listens", &[(1, true, Some(&[9000])), (1, true, Some(&[]))], &[]),
            ("an earlier agent tells nothing", &[(1, true, Some(&[80])), (2, true, None)], &[80]),
            ("the release has a new port", &[(1, true, Some(&[80])), (2, true, Some(&[8080]))], &[8080]),
            ("the release has no port", &[(1, true, Some(&[80])), (2, true, Some(&[]))], &[]),
            ("a random port", &[(1, true, Some(&[80, 41234])), (1, false, Some(&[80, 39999]))], &[80]),
            ("a fixed high port", &[(1, true, Some(&[50051])), (1, false, Some(&[50051]))], &[50051]),
        ];
        for (name, others, expected) in rows {
            let record = |(version, _, ports): &Other| TaskRecord {
                listens: ports.map(|ports| ports.iter().copied().collect()),
                ..TaskRecord::new(1, (*version, 0), State::Running)
            };
            let records: Vec<_> = others.iter().map(record).collect();
            let tasks: Vec<_> = records.iter().zip(others.iter().map(|(_, serves, _)| *serves)).collect();
            assert_eq!(Vec::from_iter(common_ports(&tasks, 2)), expected, "{name}");
        }
    }
}
