//! The containers of this node's tasks, as the Docker Engine lists them. Compared with the tasks, some have ended, and some belong to no
//! task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gossipd_core::reserved::WORKER;
use tokio::time::Instant;

use super::listing::Doubts;
use super::own_tasks::{OwnTask, OwnTasks, WITHOUT_ENGINE};
use super::steps::{ENGINE_GRACE, Steps};
use super::worker_lease::WorkerLease;
use crate::cluster::ListedTask;
use crate::engine::containers::{Listed, Phase};
use crate::host::tools::LastError;
use crate::model::mutants::Mutant;
use crate::model::network::HOST_NETWORK;
use crate::model::problem::{Kind, Problem};
use crate::model::task::State;

/// When the Docker Engine is told again to stop or remove a container that is still there.
const RETRY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Containers {
    steps: Steps,
    lease: WorkerLease,
    /// Since when the Docker Engine does not list its containers.
    failed_since: Option<Instant>,
    /// The last list was read before something happened to a container.
    is_old: bool,
    /// The Docker Engine has been asked for a list, and has not answered yet.
    pub(super) is_listing: bool,
    /// The engine has not listed the containers since this process began.
    is_first_list: bool,
    /// The agent has seen the process of the engine, so it would see those of containers. In a container of its own, it does not.
    sees_processes: bool,
    /// Containers that belong to no task, and have not ended yet.
    pub(super) has_strays: bool,
    doubts: Doubts,
    last_error: LastError,
    /// Containers that the Docker Engine was told to stop or remove, and when.
    told: BTreeMap<String, Instant>,
}

impl Containers {
    pub(super) fn new(steps: Steps) -> Self {
        Self {
            steps,
            lease: WorkerLease::default(),
            failed_since: None,
            is_old: true,
            is_listing: false,
            is_first_list: true,
            sees_processes: false,
            has_strays: false,
            doubts: Doubts::default(),
            last_error: LastError::default(),
            told: BTreeMap::new(),
        }
    }

    /// Something has happened to a container, perhaps.
    pub(super) const fn set_old(&mut self) {
        self.is_old = true;
    }

    /// Whether the Docker Engine has listed its containers, and still does.
    pub(super) const fn are_known(&self) -> bool {
        !self.is_first_list && self.failed_since.is_none()
    }

    /// Whether it has been silent for so long that this node takes no tasks.
    pub(super) fn is_engine_away(&self) -> bool {
        self.steps.access.is_engine_away()
    }

    /// The finding about that, or about the disk of the engine.
    pub(super) fn problem(&self) -> Option<Problem> {
        let what = format!(
            "the Docker Engine does not answer on {}: this node runs no tasks",
            self.steps.access.engine.socket().display()
        );
        let remedy = "if the engine was stopped, run 'systemctl start docker'; otherwise its log says why";
        let of_disk = |folder: &PathBuf| {
            let what = format!(
                "the Docker Engine cannot store the state of containers: the disk of {} is full or read-only",
                folder.display()
            );
            Problem::new(Kind::Tasks, what, "make room on that disk, or repair it; the logs of containers are there")
        };
        self.is_engine_away()
            .then(|| Problem::new(Kind::Tasks, what, remedy))
            .or_else(|| self.doubts.full_disk.as_ref().map(of_disk))
    }

    /// Asks for the containers if the last list is old.
    pub(super) fn refresh(&mut self, own: &OwnTasks) {
        // Tasks that take traffic may end at any moment, and no event would tell.
        let is_in_doubt = self.failed_since.is_some() && !self.is_engine_away() && !self.serving(own).is_empty();
        if self.is_old || is_in_doubt {
            self.list(own);
        }
    }

    /// The ids of the containers that take traffic, if the kernel can tell their end.
    fn serving(&self, own: &OwnTasks) -> BTreeSet<String> {
        let serving = own.iter().map(|(_, task)| task).filter(|task| self.sees_processes && is_serving(task));
        serving.filter_map(|task| task.record.container.clone()).collect()
    }

    /// Asks for the containers of all tasks, unless the Docker Engine has not answered yet.
    pub(super) fn list(&mut self, own: &OwnTasks) {
        if !std::mem::replace(&mut self.is_listing, true) {
            let is_repeated = !std::mem::take(&mut self.is_old) && self.failed_since.is_some();
            self.doubts.hear(&*self.steps.access.engine);
            self.steps.list(self.doubts.clone(), self.serving(own), is_repeated);
        }
    }

    /// Takes a list. `asked`: tasks that have changed since are newer than the list.
    pub(super) async fn listed(&mut self, own: &mut OwnTasks, asked: Instant, listed: Result<(Vec<Listed>, Doubts)>) {
        self.is_listing = false;
        let containers = listed.map(|(containers, doubts)| {
            self.doubts = doubts;
            containers
        });
        let done = self.check(own, asked, containers).await;
        self.last_error.record(&done);
    }

    /// Compares the containers with the tasks, and tells the other nodes whether this one can run tasks.
    async fn check(&mut self, own: &mut OwnTasks, asked: Instant, listed: Result<Vec<Listed>>) -> Result<()> {
        let is_ready = listed.is_ok();
        // Containers may have ended with the Docker Engine.
        let was_away = !self.are_known();
        if is_ready {
            self.sees_processes |= was_away && own.access.engine.process().is_some();
            (self.failed_since, self.is_first_list) = (None, false);
            own.access.set_engine_away(false);
        } else if self.failed_since.get_or_insert(asked).elapsed() < ENGINE_GRACE {
            return listed.map(drop);
        } else {
            own.access.set_engine_away(true);
            end_tasks_without_engine(own, &self.steps).await?;
        }
        if own.me().is_some() {
            if is_ready && !own.access.local.is_leaving() {
                self.lease.keep(&own.access);
            } else {
                self.withdraw(own).await?;
            }
        }
        self.compare(own, &listed?, asked, was_away).await
    }

    /// Tells the other nodes that this one takes no tasks.
    pub(super) async fn withdraw(&mut self, own: &mut OwnTasks) -> Result<()> {
        if self.lease.end() { own.remove(WORKER).await } else { Ok(()) }
    }

    /// Finds tasks whose containers have ended, and containers without a task.
    async fn compare(&mut self, own: &mut OwnTasks, listed: &[Listed], asked: Instant, was_away: bool) -> Result<()> {
        let containers: BTreeMap<_, _> =
            listed.iter().filter_map(|container| Some((container.names().next()?.to_owned(), container))).collect();
        self.told.retain(|name, _| containers.contains_key(name));
        end_unreadable_tasks(own, &containers).await?;
        self.has_strays = false;
        for (name, container) in &containers {
            // Endpoints that are no tasks to this version, too.
            if own.get(name).is_none() && own.access.tables.snapshot().endpoint_id(own.me(), name).is_none() {
                let is_running = container.state.lives();
                self.has_strays |= is_running;
                self.remove(name, is_running);
            }
        }
        let (mut left, mut ended, mut starting) = (Vec::new(), Vec::new(), Vec::new());
        for (id, task) in own.iter().filter(|(_, task)| !task.is_busy && !task.record.is_held && task.changed < asked) {
            let container = containers.get(id);
            let phase = container.map(|container| container.state);
            let is_alive = phase.is_some_and(Phase::lives);
            match task.record.state {
                State::Running if !is_alive || container.is_some_and(|container| container.is_unhealthy()) => {
                    ended.push((id.clone(), container.is_some()));
                }
                // The last process was stopping it, or it has lost its processes and was started again.
                State::Running if task.address.is_none() => left.push(id.clone()),
                // The last process has started it, or the engine may be doing so.
                State::Starting if is_alive || phase == Some(Phase::Created) && own.holds_slot(id) => {
                    match container
                        .and_then(|container| Some((container, address(own, container)?)))
                        .filter(|_| is_alive)
                    {
                        Some((one, address)) => starting.push((id.clone(), one.id.clone(), address)),
                        None => left.push(id.clone()),
                    }
                }
                // A step of the last process, or one that could not begin. Its work may be done.
                State::Starting => ended.push((id.clone(), phase == Some(Phase::Exited) && own.can_complete(id))),
                State::Shutdown | State::Complete | State::Failed if is_alive => left.push(id.clone()),
                _ => {}
            }
        }
        for (id, exists) in ended {
            if exists {
                self.steps.read_exit(own, &id, was_away);
            } else {
                own.set_state(&id, State::Shutdown, None);
                own.publish(&id).await?;
            }
        }
        for (id, container, address) in starting {
            self.steps.resume(own, &id, container, address);
        }
        for id in left {
            if self.may_tell(&id) {
                self.steps.stop(own, &id);
            }
        }
        Ok(())
    }

    /// Whether the Docker Engine may be told to stop or remove a container: not if it was told a moment ago.
    fn may_tell(&mut self, container: &str) -> bool {
        let is_due = self.told.get(container).is_none_or(|at| at.elapsed() >= RETRY);
        if is_due {
            self.told.insert(container.to_owned(), Instant::now());
        }
        is_due
    }

    /// Removes a container.
    pub(super) fn remove(&mut self, name: &str, is_running: bool) {
        if self.may_tell(name) {
            self.steps.remove(name, is_running);
        }
    }
}

/// The address of a listed container.
fn address(own: &OwnTasks, container: &Listed) -> Option<IpAddr> {
    if container.network_settings.networks.contains_key(HOST_NETWORK) {
        own.access.tables.snapshot().host_address(own.me()?)
    } else {
        container.network_settings.own()?.address()
    }
}

fn is_serving(task: &OwnTask) -> bool {
    task.record.state == State::Running && task.address.is_some()
}

/// Takes the tasks whose containers have lost their processes out of the mesh and of the names. They keep their slots until the engine
/// says how they have ended, or is away.
pub(super) async fn withdraw_vanished(own: &mut OwnTasks, containers: &BTreeSet<String>) {
    let has_vanished = |task: &OwnTask| task.record.container.as_ref().is_some_and(|id| containers.contains(id));
    for id in own.idle(|task| is_serving(task) && has_vanished(task)) {
        own.set_vanished(&id);
        // Tried again with the next poll.
        let _ = own.publish(&id).await;
    }
}

/// The engine is away. Tasks with data end with their processes, and all others now. Another node will replace a singleton, so the agent
/// stops its processes.
async fn end_tasks_without_engine(own: &mut OwnTasks, steps: &Steps) -> Result<()> {
    let live = own.idle(|own| own.record.state.is_live());
    if live.is_empty() {
        return Ok(());
    }
    let containers = live.iter().filter_map(|id| own.get(id)?.record.container.clone()).collect();
    let ended = own.access.engine.without_process(containers).await;

    for id in live {
        let container = own.get(&id).and_then(|own| own.record.container.as_deref());
        if !own.holds_slot(&id)
            || container.is_none_or(|id| ended.contains(id))
            || Mutant::SilentEngineEndsWriters.is_active()
        {
            own.set_state(&id, State::Shutdown, Some(WITHOUT_ENGINE.to_owned()));
            own.publish(&id).await?;
        } else if !own.has_data(&id) {
            steps.stop(own, &id);
        }
    }
    Ok(())
}

/// Tasks whose records this version cannot read end with their containers.
async fn end_unreadable_tasks(own: &mut OwnTasks, containers: &BTreeMap<String, &Listed>) -> Result<()> {
    let Some(me) = own.me() else { return Ok(()) };
    let has_ended = |task: &&ListedTask| !containers.get(&task.name).is_some_and(|container| container.state.lives());
    let ended: Vec<_> = {
        let tables = own.access.tables.snapshot();
        tables.tasks_on(me).filter(|task| own.is_unreadable(task)).filter(has_ended).cloned().collect()
    };
    for task in ended {
        own.end_unreadable(task).await?;
    }
    Ok(())
}
