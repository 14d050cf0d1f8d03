//! Runs this node's tasks as containers of the local Docker Engine.
//!
//! One loop, the runner, owns the tasks of this node. Each pass asks the planner what to do, and starts a step for each request to the Docker
//! Engine. So the loop never waits for it: a container that cannot be removed, or a request that hangs, harms no other task.
//!
//! A pass follows each event, each poll, and the planner's deadline. It plans only the services that are on its [`agenda`].
//!
//! | module | its state |
//! |---|---|
//! | [`own_tasks`] | the tasks of this node, and their endpoints |
//! | [`containers`] | what the Docker Engine has, and whether it answers |
//! | [`listing`] | which containers the engine's list may have wrongly |
//! | [`own_volumes`] | the named volumes of this machine, and what the other nodes know of them |
//! | [`folder_survey`], [`own_folders`] | when the agent looks at the folders of the host; which singletons have run there |
//! | [`holds`] | none: it prepares and stops the tasks whose volumes move |
//! | [`survey`] | when the engine is asked for its volumes, and what is asked |
//! | [`late_list`] | whether that list is late, and which volumes it may lack |
//! | [`fresh_looks`] | for which services the empty volumes were searched for files |
//! | [`empty_homes`] | when empty homes are searched for files |
//! | [`uses`] | none: it records which slots use which volumes |
//! | [`facts`] | none: it tells the planner what only this node knows |
//! | [`decisions`] | what the planner needs from one pass to the next |
//! | [`known_tasks`] | the tasks of all nodes, and which of them have changed |
//! | [`agenda`] | which services rest, and until when |
//! | [`volume_problems`] | the findings about volumes |
//! | [`memory`] | what has happened to each service |
//! | [`rollbacks`] | the updates that are under way |
//! | [`registers`] | which registers are due |
//! | [`worker_lease`] | the endpoint that says that this node can run tasks |
//! | [`steps`] | none: it starts what takes time |
//!
//! # Restarts
//! Containers run on while the agent does not. It finds its tasks in gossipd, and their containers by name. Containers with its
//! label that belong to no task are stopped and removed. Its node gets no new tasks meanwhile.
//!
//! # Tasks with data, and singletons
//! Such a task ([`OwnTasks::holds_slot`]) is live until its container is known to have ended: a live task holds its slot on all nodes.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use gossipd::client::Standing;
use gossipd::record::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::containers::Containers;
use self::decisions::{Decided, Decisions};
use self::own_tasks::{OwnTask, OwnTasks};
use self::own_volumes::OwnVolumes;
use self::steps::{Done, Steps, TaskEvent};
use super::access::Access;
use super::container::{Outcome, Started, Stopped};
use super::exit::Exit;
use super::start_failures::StartFailures;
use super::{mounted_files, volumes_file};
use crate::blobs::exchange::has_sender;
use crate::cluster::report::{Reporter, volume_troubles};
use crate::host::metrics::{STARTS, TASKS};
use crate::host::pace::Pace;
use crate::host::tools::LastError;
use crate::model::data::RESTART_GRACE_S_DEFAULT;
use crate::model::document::Document;
use crate::model::net::Subnet;
use crate::model::problem::Kind;
use crate::model::public_errors::public_error;
use crate::model::record::TaskRecord;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::model::template::Expanded;
use crate::planner::plan::{Action, Reason};
use crate::planner::service::runs_once;

mod agenda;
#[cfg(test)]
pub(crate) mod audit;
#[cfg(feature = "bench")]
pub(crate) mod bench;
mod containers;
mod decisions;
mod empty_homes;
mod facts;
mod folder_survey;
mod fresh_looks;
mod holds;
mod known_tasks;
mod late_list;
mod listing;
mod memory;
mod own_folders;
mod own_tasks;
mod own_volumes;
mod registers;
mod rollbacks;
mod steps;
mod survey;
mod uses;
mod volume_problems;
mod worker_lease;

/// Interval of asking the daemon whether it runs, and the Docker Engine for its containers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer time between two answers of the daemon, one of the two programs has stood still.
const PAUSE_MIN: Duration = Duration::from_millis(2_800);
/// How long the daemon has to be in no cluster until this node's containers end.
const LEAVE_GRACE: Duration = Duration::from_secs(10);
/// Longest error of a task, in characters.
const ERROR_CHARS_MAX: usize = 300;
/// Actions in one pass, at most.
const ACTIONS_MAX: usize = 32;
/// Results of steps that wait, at most.
const RESULTS_MAX: usize = 64;

struct Runner {
    own: OwnTasks,
    containers: Containers,
    volumes: OwnVolumes,
    decisions: Decisions,
    steps: Steps,
    start_failures: StartFailures,
    reporter: Reporter,
    unpublished: LastError,
    /// When the daemon has last answered.
    answered: Instant,
    /// Since when the daemon is in no cluster.
    left_since: Option<Instant>,
    /// See [`Decided::deadline`].
    deadline: Option<Instant>,
    /// In a large deploy, each change of each task would lead to a plan on each node.
    pace: Pace,
    #[cfg(test)]
    audit: audit::Audit,
}

/// Runs the tasks of this node until the future is dropped. `state_dir`: where the agent stores what it has heard.
pub(crate) async fn run(access: Access, state_dir: &Path) -> ! {
    let engine = Arc::clone(&access.engine);
    let mut changes = access.tables.changes();
    let mut holds = access.local.holds.changes();
    let engine_stops = Arc::clone(&access.local.engine_stops);
    let (results, mut done) = mpsc::channel(RESULTS_MAX);
    let mut runner = Runner::new(access, state_dir, results);
    let mut poll_due = Instant::now();
    let mut last_error = LastError::default();
    loop {
        let due = runner.deadline.take().map_or(poll_due, |deadline| deadline.min(poll_due));
        let pause = runner.pace.pause();
        let next_change = async {
            if let Some(end) = pause {
                sleep_until(end).await;
            }
            changes.changed().await
        };
        #[cfg(test)]
        let (needed, due, mut is_needless) = (due, due.min(runner.audit.due), false);
        tokio::select! {
            // Each branch leads to a pass, so their order delays nothing. It makes the simulation deterministic.
            biased;
            () = engine_stops.notified() => runner.own.withdraw_serving().await,
            Some(done) = done.recv() => runner.finished(done).await,
            () = engine.happened().tasks.notified() => runner.containers.set_old(),
            () = engine.happened().volumes.notified() => runner.volumes.set_old(),
            Ok(()) = next_change => {}
            Ok(()) = holds.changed() => {}
            () = sleep_until(due) => {
                #[cfg(test)]
                {
                    is_needless = Instant::now() < needed;
                }
            }
        }
        #[cfg(test)]
        runner.audit.wake(is_needless);

        let mut result = Ok(());
        if poll_due <= Instant::now() {
            poll_due = Instant::now() + POLL_INTERVAL;
            result = runner.poll().await;
        }
        if result.is_ok() {
            result = runner.pass().await;
        }
        last_error.record(&result);
    }
}

impl Runner {
    fn new(access: Access, state_dir: &Path, results: mpsc::Sender<Done>) -> Self {
        let access = Arc::new(access);
        let steps = Steps { access: Arc::clone(&access), results };
        Self {
            containers: Containers::new(steps.clone()),
            own: OwnTasks::new(access),
            volumes: OwnVolumes::new(volumes_file::path(state_dir)),
            decisions: Decisions::new(state_dir),
            steps,
            start_failures: StartFailures::default(),
            reporter: Reporter::new(&[Kind::Tasks, Kind::Volumes]),
            unpublished: LastError::default(),
            answered: Instant::now(),
            left_since: None,
            deadline: None,
            pace: Pace::new(Duration::ZERO),
            #[cfg(test)]
            audit: audit::Audit::new(),
        }
    }

    /// Asks the daemon who this node is. The answer also shows that neither program has stood still.
    async fn poll(&mut self) -> Result<()> {
        self.containers.set_old();
        self.decisions.has_answer = false;
        let daemon = self.own.access.daemon.self_info().await?;
        if std::mem::replace(&mut self.answered, Instant::now()).elapsed() > PAUSE_MIN {
            self.decisions.interrupt();
        }
        let Some(cluster) = daemon.cluster else {
            self.leave().await;
            return Ok(());
        };
        self.left_since = None;
        self.own.restart_grace_s = daemon.restart_grace_s.map_or(RESTART_GRACE_S_DEFAULT, u64::from);
        let tables = self.own.access.tables.clone();
        if !tables.snapshot().is_synced() {
            return Ok(());
        }
        if self.own.me() != Some(daemon.id) {
            // The event stream of a new membership may not be open yet.
            if tables.snapshot().own().is_none_or(|own| own.id != daemon.id) {
                if tables.snapshot().is_interrupted() {
                    tables.reconnect();
                }
                return Ok(());
            }
            self.own.adopt(daemon.id);
            self.volumes.adopt(&tables, cluster.id, daemon.id);
            self.decisions.interrupt();
        }
        self.decisions.has_answer = true;
        for state in State::ALL {
            TASKS.set(state.word(), self.own.iter().filter(|(_, own)| own.record.state == state).count());
        }
        self.steps.probe_ports(&self.own);
        self.steps.look_at_sockets(self.own.take_due_looks());
        // A node that cannot store still has to stop tasks, and to report.
        let published = self.own.publish_rest().await;
        self.unpublished.record(&if published.is_ok() { self.own.note_shared_data().await } else { published });
        let is_present = |service: &str, version| {
            let now = tables.snapshot();
            now.services.find(service).is_some_and(|document| document.name == service && document.version == version)
        };
        self.start_failures.end_deferred(|| has_sender(&tables.snapshot()));
        let of_tasks = self.containers.problem().into_iter().chain(self.start_failures.problem(is_present));
        let own =
            of_tasks.chain(self.decisions.memory.problem()).chain(self.volumes.problem(self.containers.are_known()));
        let problems: Vec<_> = own.chain(self.decisions.problems()).collect();
        self.own.access.local.volume_troubles.send_replace(Some(volume_troubles(&problems)));
        self.reporter.tell(&*self.own.access.daemon, problems).await;
        Ok(())
    }

    /// This node is in no cluster: its tasks end. Not at once, as the daemon may have started a moment ago.
    async fn leave(&mut self) {
        if self.left_since.get_or_insert_with(Instant::now).elapsed() >= LEAVE_GRACE {
            if self.stop_all() {
                self.own.forget_all();
            }
            self.containers.list(&self.own);
            self.reporter.tell(&*self.own.access.daemon, Vec::new()).await;
        }
    }

    /// Stops all tasks of this node. Returns whether they have ended.
    fn stop_all(&mut self) -> bool {
        let live = self.own.iter().filter(|(_, own)| own.record.state.is_live());
        let live: Vec<_> = live.map(|(id, _)| id.clone()).collect();
        live.iter().for_each(|id| self.stop(id));
        live.is_empty()
    }

    /// Stops a task, unless a step does so already. It is live until its container has ended.
    fn stop(&mut self, id: &str) {
        match self.own.get(id) {
            Some(own) if !own.is_busy => self.steps.stop(&mut self.own, id),
            Some(own) if own.record.state == State::Starting => own.cancelled.notify_one(),
            _ => {}
        }
    }

    async fn pass(&mut self) -> Result<()> {
        let is_complete =
            self.decisions.has_answer && self.own.access.tables.snapshot().standing() == Standing::Current;
        // The network agent claims the subnet.
        let subnet = |me: NodeId| Some((me, self.own.access.tables.snapshot().subnet(me)?));
        let Some((me, subnet)) = self.own.me().and_then(subnet) else { return Ok(()) };
        if self.own.access.tables.snapshot().is_shutting_down() {
            return self.leave_mesh().await;
        }
        self.containers.refresh(&self.own);
        self.volumes.refresh(&self.own, &self.steps);
        self.end_tasks_of_old_subnet(me, subnet).await?;
        if self.own.access.local.is_leaving() {
            self.stop_all();
            return self.containers.withdraw(&mut self.own).await;
        }
        if is_complete {
            self.own.outdate_lost_specs().await?;
        }
        // All decisions of a pass follow from this snapshot.
        let tables = self.own.access.tables.snapshot();
        let node = self.own_node(&tables, me);
        #[cfg(test)]
        self.audit.prepare(&mut self.decisions);
        let begun = Instant::now();
        let decided = self.decisions.next(me, &self.own, &tables, &node);
        self.pace.spend(begun);
        #[cfg(test)]
        self.audit.compare(&self.own, &self.decisions, &decided);
        let Decided { actions, delays, rollbacks, registers, deadline, .. } = decided;
        self.deadline = deadline;
        // While a snapshot is held, the next change has to copy the tables.
        drop(tables);
        self.own.explain(&delays);
        rollbacks.into_iter().for_each(|document| self.steps.roll_back(document));
        if !registers.is_empty() {
            self.steps.write_registers(registers);
        }
        let published = self.volumes.publish(&self.own, self.decisions.news()).await;
        // The next pass follows at once.
        for (document, action) in actions.into_iter().take(ACTIONS_MAX) {
            self.act(document, action).await?;
        }
        for (id, step) in node.move_steps() {
            self.take_move_step(&id, step).await?;
        }
        if node.can_follow_moves() {
            self.answer_holds().await?;
        }
        if self.containers.are_known() {
            for id in self.own.outdated(is_complete, &self.decisions.histories) {
                self.containers.remove(&id, false);
            }
        }
        published
    }

    /// The machine shuts down. The engine stops the containers, and no task starts.
    async fn leave_mesh(&mut self) -> Result<()> {
        let serving = self.own.access.tables.snapshot().serving_here();
        for id in serving {
            // The step of a task that starts has a newer record. It is published when the step is done.
            if self.own.get(&id).is_some_and(|own| own.record.state == State::Running) {
                self.own.publish(&id).await?;
            }
        }
        self.containers.withdraw(&mut self.own).await
    }

    /// After a conflict over its subnet, this node has another one. The old addresses lead elsewhere.
    async fn end_tasks_of_old_subnet(&mut self, me: NodeId, subnet: Subnet) -> Result<()> {
        let host = self.own.access.tables.snapshot().host_address(me);

        let is_present = |address: IpAddr| subnet.has(address) || Some(address) == host;
        for id in self.own.idle(|own| own.address.is_some_and(|address| !is_present(address))) {
            if self.own.holds_slot(&id) {
                self.stop(&id);
                continue;
            }
            self.own.set_state(&id, State::Shutdown, Some("the node has another subnet".to_owned()));
            self.own.publish(&id).await?;
        }
        Ok(())
    }

    fn has_room(&self, document: &Document) -> bool {
        self.own.has_room(document, self.decisions.capacity(self.own.me()))
    }

    fn lacks_port(&self, document: &Document) -> bool {
        !self.own.taken_ports(document).is_empty()
    }

    /// Whether the next task of a slot may start while a task stops for this reason.
    fn may_overlap(&self, document: &Document, reason: Reason) -> bool {
        let tables = self.own.access.tables.snapshot();
        let spec = &document.spec;
        let stops_first = spec.may_run_alone_again() || reason == Reason::Moved && spec.asks_to_stop_first();
        tables.allows_two_on_node(document) && !stops_first
    }

    /// Carries out an action. A reason against it belongs into the planner, unless an earlier action of the same pass is that reason.
    async fn act(&mut self, document: Option<Arc<Document>>, action: Action) -> Result<()> {
        match (document, action) {
            // A claim of another service in the same pass may have taken the rest.
            (Some(document), Action::Claim { .. } | Action::ClaimFallback { .. }) if !self.has_room(&document) => {}
            (Some(document), Action::Claim { .. } | Action::ClaimFallback { .. } | Action::Update { .. })
                if self.lacks_port(&document) => {}
            (Some(document), Action::Claim { slot, rank, is_move }) => {
                let record = TaskRecord::new(slot, (document.version, rank), State::Claimed);
                self.own.create(&document, TaskRecord { is_move, ..record }).await?;
            }
            (Some(document), Action::ClaimFallback { slot, rank }) => {
                let record = TaskRecord::new(slot, (document.version, rank), State::Claimed);
                self.own.create(&document, TaskRecord { is_fallback: true, ..record }).await?;
            }
            (Some(document), Action::Prepare { task }) => self.steps.prepare(&mut self.own, &task, &document),
            (Some(document), Action::Keep { task }) => {
                self.own.set_version(&task, document.version);
                self.own.publish(&task).await?;
            }
            (Some(document), Action::Start { task }) => {
                self.own.set_state(&task, State::Starting, None);
                self.own.set_runs(&task, &document);
                self.own.publish(&task).await?;
                let is_shared = self.own.get(&task).is_some_and(|own| !own.record.data.folders.is_empty());
                self.start(&task, &document, None, is_shared).await?;
            }
            (Some(document), Action::Update { task }) => {
                let Some(OwnTask { record, .. }) = self.own.get(&task) else { return Ok(()) };
                let record = TaskRecord::new(record.slot, (document.version, record.rank), State::Starting);
                let starts_first =
                    self.own.access.tables.snapshot().starts_first(&document) && self.has_room(&document);
                let new = self.own.create(&document, record).await?;
                self.own.set_runs(&new, &document);
                self.own.set_may_return(&task, starts_first);
                self.start(&new, &document, (!starts_first).then_some(task), false).await?;
            }
            (_, Action::Restart { task }) => self.restart(&task).await?,
            (document, Action::Stop { task, reason }) => {
                return self.stop_for(document.as_deref(), &task, reason).await;
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// Carries out [`Action::Stop`].
    async fn stop_for(&mut self, document: Option<&Document>, task: &str, reason: Reason) -> Result<()> {
        if reason == Reason::Outdated || reason != Reason::Scaled && self.own.has_newer_rival(task) {
            self.own.set_may_return(task, false);
        }
        let Some(own) = self.own.get(task) else { return Ok(()) };
        if !own.is_busy && reason == Reason::ClaimLost && own.record.container.is_none() {
            return self.own.remove(task).await;
        }
        if own.is_busy || self.own.holds_slot(task) {
            self.stop(task);
            return Ok(());
        }
        // No user has asked for its end.
        let is_moved = |document: &Document| reason == Reason::Duplicate && document.version == own.record.version;
        let lingers = document.is_some_and(|document| is_moved(document) && document.spec.may_linger());
        // While another task could meet it, or clients wait for its end, it keeps its slot until its container has ended.
        let has_ports = !own.record.host_ports.is_empty();
        if !has_ports && document.is_some_and(|document| self.may_overlap(document, reason)) {
            self.own.set_state(task, State::Shutdown, None);
        }
        self.steps.stop_after(&mut self.own, task, lingers);
        Ok(())
    }

    /// Starts a task in the place of a task whose container has ended, with the same spec. Without that spec, the slot waits for the planner.
    async fn restart(&mut self, id: &str) -> Result<()> {
        let Some(OwnTask { record, document: Some(document), .. }) = self.own.get(id).cloned() else {
            self.stop(id);
            return Ok(());
        };
        let next = TaskRecord::new(record.slot, (record.version, record.rank), State::Starting);
        let next = self.own.create(&document, next).await?;
        self.own.set_runs(&next, &document);
        self.end_step(id, TaskEvent::Stopped(Stopped::default())).await;
        self.start(&next, &document, None, false).await
    }

    /// Starts a task, when the other nodes have its volumes. `is_shared`: another node could start one for the same data meanwhile.
    async fn start(
        &mut self,
        id: &str,
        document: &Arc<Document>,
        first_stops: Option<String>,
        is_shared: bool,
    ) -> Result<()> {
        if let Err(error) = self.own.assign_units(id, document, first_stops.as_deref()).await {
            self.start_failed(id, Exit::untold(State::Failed, Some(format!("{error:#}"))));
            return self.own.publish(id).await;
        }
        let mut mounting = self.volumes.mount(&self.own, id, document);
        if self.own.has_data(id) {
            self.volumes.publish(&self.own, self.decisions.news()).await?;
        }
        let spec = &document.spec;
        let is_finite = spec.is_job() || runs_once(spec);
        mounting.asks = (mounting.asks || is_shared || is_finite) && document.spec.mode != Mode::Global;
        self.steps.start(&mut self.own, id, document, first_stops, mounting);
        Ok(())
    }

    /// Takes the result of a step.
    async fn finished(&mut self, done: Done) {
        match done {
            Done::Task(id, event) => self.end_step(&id, event).await,
            Done::Listed { asked, containers } => self.containers.listed(&mut self.own, asked, containers).await,
            Done::Vanished { containers } => containers::withdraw_vanished(&mut self.own, &containers).await,
            Done::ListedVolumes { asked, volumes } => self.volumes.listed(&self.own, &self.steps, asked, volumes),
            Done::Unlisted { volumes } => self.volumes.found_unlisted(volumes),
            Done::Surveyed { services, filled } => self.volumes.surveyed(services, filled),
            Done::Opened { id } => self.own.set_open(&id),
            Done::Listens { id, ports } => self.own.set_listens(&id, ports),
            Done::AtHome { volume, root } => self.volumes.start_on(&volume, &root),
            Done::SawFolders { asked, seen } => self.volumes.saw_folders(&asked, &seen),
            Done::AtFolders { seen } => self.volumes.start_on_folders(&seen),
            Done::Filled { volumes } => self.volumes.filled(&volumes),
            Done::NotRolledBack { service } => self.decisions.rollbacks.repeat(&service),
            Done::Accepted { id } => self.volumes.confirm(&self.own, &id),
            Done::Unprepared { id, reason } => self.refuse_arrival(&id, &reason).await,
            Done::Removed { id, result } => self.container_removed(&id, result).await,
        }
    }

    async fn end_step(&mut self, id: &str, mut event: TaskEvent) {
        if let (Some(error), Some(document)) = (event.error(), self.own.get(id).and_then(|own| own.document.as_ref())) {
            let names = self.own.names(&self.own.access.tables.snapshot(), id, document);
            let expanded = names.and_then(|names| Expanded::of(&document.content, &names).ok());
            let expanded = expanded.as_ref().map_or(&document.content, |expanded| &expanded.content);
            *error = public_error(error, &[&document.content, expanded]);
        }
        match event {
            TaskEvent::Prepared => self.own.set_ready(id),
            TaskEvent::Started(started) => self.started(id, started),
            TaskEvent::Stopped(how) => self.own.set_stopped(id, how),
            TaskEvent::Kept if self.own.get(id).is_some_and(|own| own.record.state == State::Running) => {
                self.own.set_may_return(id, true);
            }
            TaskEvent::Kept | TaskEvent::Ended(Exit { state: State::Running, .. }) => {}
            TaskEvent::Ended(exit) => self.own.set_ended(id, exit),
            TaskEvent::Failed(exit) => self.start_failed(id, exit),
            TaskEvent::Deferred(reason) => {
                if let Some(own) = self.own.get(id) {
                    self.start_failures.deferred(&own.service.name, own.record.version, reason.clone());
                }
                self.own.set_deferred(id, reason);
            }
        }
        if self.own.set_idle(id) {
            mounted_files::remove(&self.own.access.blobs.disk, id);
        }
        // Tried again with the next poll.
        let _ = self.own.publish(id).await;
    }

    fn started(&mut self, id: &str, Started { container, signal, address, now }: Started) {
        self.own.set_container(id, (container, signal), address);
        // The container may have ended while the step waited for other nodes. Comparisons have left it out.
        self.containers.set_old();
        match now {
            Outcome::Ended(exit) if exit.state == State::Failed => return self.start_failed(id, exit),
            Outcome::Ended(exit) if exit.state == State::Shutdown => return self.own.set_ended(id, exit),
            Outcome::Ended(exit) => self.own.set_ended(id, exit),
            Outcome::Serves { address, is_closed, listens } => {
                self.own.set_running(id, address, is_closed);
                if let Some(ports) = listens {
                    self.own.set_listens(id, ports);
                }
            }
        }
        STARTS.count("started");
        if let Some(own) = self.own.get(id) {
            self.start_failures.started(&own.service.name);
        }
    }

    /// A task has not started, or has failed before it could serve.
    fn start_failed(&mut self, id: &str, exit: Exit) {
        if self.own.access.local.is_fenced(id) {
            return self.own.set_ended(id, exit);
        }
        let reason = exit.error.unwrap_or_default();
        tracing::warn!("task {id}: {reason}");
        STARTS.count("failed");
        if let Some(own) = self.own.get(id) {
            self.start_failures.failed(&own.service.name, own.record.version, reason.clone());
        }
        let error = Some(reason.chars().take(ERROR_CHARS_MAX).collect());
        self.own.set_ended(id, Exit { error, ..exit });
    }

    /// Removes the task of a container that is gone, if there is one.
    async fn container_removed(&mut self, id: &str, result: Result<()>) {
        let done = match result {
            Ok(()) if self.own.get(id).is_some() => self.own.remove(id).await,
            done => done,
        };
        if let Err(error) = done {
            tracing::warn!("task {id}: its container cannot be removed: {error:#}");
        }
    }
}
