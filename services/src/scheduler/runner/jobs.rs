//! Jobs: what takes time runs in a task of its own, and its result comes back through a channel.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, bail};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::own_tasks::{OwnTask, OwnTasks};
use crate::blobs::Blobs;
use crate::docker::{Docker, escape};
use crate::mesh::listeners;
use crate::protocol::Rules;
use crate::scheduler::documents::Document;
use crate::scheduler::job::{Exit, Job, Place, STOP_RETRY, Started, Stopped, read_exit};
use crate::scheduler::plan::State;
use crate::scheduler::record::LABEL;
use crate::scheduler::task_files::{ReadyFiles, TaskFiles};
use crate::scheduler::template::expand_spec;
use crate::scheduler::{mounted_files, spec};

/// How long the Docker Engine may be silent until this node's tasks count as ended.
pub(super) const ENGINE_GRACE: Duration = Duration::from_secs(10);

/// What a job has done.
pub(super) enum Done {
    Started {
        id: String,
        container: Result<Started>,
    },
    Stopped {
        id: String,
        how: Stopped,
    },
    /// This node has all that a claimed task needs, or not.
    Prepared {
        id: String,
        result: Result<()>,
    },
    /// The task still runs: the engine has not stopped it, or the new one that should follow it lacks an image, a config or a port.
    Kept {
        id: String,
    },
    /// The container has ended by itself.
    Ended {
        id: String,
        exit: Exit,
    },
    /// The Docker Engine has removed a container, or not.
    Removed {
        id: String,
        result: Result<()>,
    },
    /// The containers, as the Docker Engine has listed them.
    Listed {
        asked: Instant,
        containers: Result<Value>,
    },
    /// The same for its volumes.
    ListedVolumes {
        asked: Instant,
        volumes: Result<Value>,
    },
}

/// Starts jobs. Their results are lost if the runner has ended.
#[derive(Debug, Clone)]
pub(super) struct Jobs(pub(super) mpsc::Sender<Done>);

impl Jobs {
    /// Takes a task out of the mesh, then stops its container.
    pub(super) fn stop(&self, own: &mut OwnTasks, id: &str) {
        own.set_busy(id);
        let (job, results, id) = (own.job(id), self.0.clone(), id.to_owned());
        tokio::spawn(async move {
            let done = match job.stop().await {
                Ok(how) => Done::Stopped { id, how },
                Err(error) => {
                    eprintln!("task {id}: {error:#}");
                    sleep(STOP_RETRY).await;
                    Done::Kept { id }
                }
            };
            let _ = results.send(done).await;
        });
    }

    /// Gets all that a claimed task needs to start.
    pub(super) fn prepare(&self, own: &mut OwnTasks, id: &str, document: &Document) {
        let Some(needs) = Needs::of(own, id, document) else { return };
        own.set_busy(id);
        let (job, results, id) = (own.job(id), self.0.clone(), id.to_owned());
        tokio::spawn(async move {
            let result = needs.get(&job).await.map(drop);
            let _ = results.send(Done::Prepared { id, result }).await;
        });
    }

    /// Starts the container of a task. `first_stops`: the task in whose place it comes. `asks`: see [`Job::is_accepted`].
    pub(super) fn start(
        &self,
        own: &mut OwnTasks,
        id: &str,
        document: &Document,
        first_stops: Option<String>,
        asks: bool,
    ) {
        let Some(needs) = Needs::of(own, id, document) else { return };
        let first_stops = first_stops.map(|old| {
            own.set_busy(&old);
            own.job(&old)
        });
        if own.get(id).is_none() {
            return;
        }
        own.set_busy(id);
        let (mut job, results, id) = (own.job(id), self.0.clone(), id.to_owned());
        tokio::spawn(async move {
            // The old task stops only if the new one has what it needs.
            let prepared = async {
                let ready = tokio::select! {
                    ready = needs.get(&job) => ready?,
                    () = job.cancelled.notified() => return Ok(None),
                };
                if asks && !job.is_accepted(needs.place.node).await {
                    return Ok(None);
                }
                let how = match &first_stops {
                    Some(old) => old.stop().await?,
                    None => Stopped::default(),
                };
                Ok::<_, anyhow::Error>(Some((ready, how)))
            };
            let prepared = prepared.await;
            if let Some(Job { name: id, .. }) = first_stops {
                let done = match &prepared {
                    Ok(Some((_, how))) => Done::Stopped { id, how: *how },
                    Ok(None) | Err(_) => Done::Kept { id },
                };
                let _ = results.send(done).await;
            }
            let done = match prepared {
                Ok(Some(((content, files), _))) => {
                    Done::Started { id, container: job.start(&content, files, &needs.place).await }
                }
                Ok(None) => Done::Stopped { id, how: Stopped::default() },
                Err(error) => Done::Started { id, container: Err(error) },
            };
            let _ = results.send(done).await;
        });
    }

    /// Goes on with a container that the last process has started, and that does not take traffic yet.
    pub(super) fn resume(&self, own: &mut OwnTasks, id: &str, container: String, address: IpAddr) {
        own.set_busy(id);
        let (held, ports) = own.resume(id, &container, address);
        let (job, results, id) = (own.job(id), self.0.clone(), id.to_owned());
        tokio::spawn(async move {
            let container = job.follow(container, (address, held), ports, Ok(())).await;
            let _ = results.send(Done::Started { id, container }).await;
        });
    }

    /// Asks how the container of a task has ended. `was_away`: the Docker Engine may have ended it.
    pub(super) fn read_exit(&self, own: &mut OwnTasks, id: &str, was_away: bool) {
        own.set_busy(id);
        let is_job = own.is_of_job(id);
        let (job, results, id) = (own.job(id), self.0.clone(), id.to_owned());
        tokio::spawn(async move {
            let mut exit = read_exit(&job.docker, &id, was_away, is_job).await;
            // It is unhealthy, or the engine has not answered.
            if job.has_data && exit.state == State::Failed && exit.code.is_none() {
                exit.code = job.end().await.ok().and_then(|stopped| stopped.code);
            }
            let _ = results.send(Done::Ended { id, exit }).await;
        });
    }

    /// Removes a container, with its files in memory. One that runs gets its stop signal and its grace period.
    pub(super) fn remove(&self, docker: &Docker, container: &str, is_running: bool) {
        let (docker, results, id) = (docker.clone(), self.0.clone(), container.to_owned());
        tokio::spawn(async move {
            if is_running && let Err(error) = docker.stop(&id).await {
                eprintln!("task {id}: {error:#}");
            }
            let result = docker.remove(&id).await;
            if result.is_ok() {
                mounted_files::remove(&id);
            }
            let _ = results.send(Done::Removed { id, result }).await;
        });
    }

    /// Asks for all volumes.
    pub(super) fn list_volumes(&self, docker: &Docker) {
        let (docker, results, asked) = (docker.clone(), self.0.clone(), Instant::now());
        tokio::spawn(async move {
            let _ = results.send(Done::ListedVolumes { asked, volumes: docker.get("/volumes").await }).await;
        });
    }

    /// Asks for the containers of all tasks.
    pub(super) fn list(&self, docker: &Docker) {
        let (docker, results, asked) = (docker.clone(), self.0.clone(), Instant::now());
        tokio::spawn(async move {
            let filters = escape(&format!(r#"{{"label":["{LABEL}"]}}"#));
            let path = format!("/containers/json?all=1&filters={filters}");
            let listed = timeout(ENGINE_GRACE, docker.get(&path)).await;
            let containers = listed.unwrap_or_else(|_| bail!("the Docker Engine does not answer"));
            let _ = results.send(Done::Listed { asked, containers }).await;
        });
    }
}

/// What a task needs before its container starts.
struct Needs {
    place: Place,
    content: Value,
    files: Result<TaskFiles, String>,
    blobs: Blobs,
}

impl Needs {
    fn of(own: &OwnTasks, id: &str, document: &Document) -> Option<Self> {
        let files =
            check_ports(own, document).and_then(|()| TaskFiles::of(&own.access.tables.lock(), &document.content));
        Some(Self {
            place: place(own, id, document)?,
            content: document.content.clone(),
            files: files.map_err(|error| format!("{error:#}")),
            blobs: own.access.blobs.clone(),
        })
    }

    /// Gets the image and the files. Returns the spec with the values of the task, and the files.
    async fn get(&self, job: &Job) -> Result<(Value, ReadyFiles)> {
        job.ensure_image(&self.content).await?;
        let content = expand_spec(&self.content, &self.place.names).map_err(anyhow::Error::msg)?;
        let files = self.files.clone().map_err(anyhow::Error::msg)?;
        let files = files.read(&self.blobs, &content, &self.place.names).await?;
        Ok((content, files))
    }
}

/// What a task needs to know of this node.
fn place(own: &OwnTasks, id: &str, document: &Document) -> Option<Place> {
    let (me, tables) = (own.me()?, own.access.tables.lock());
    Some(Place {
        node: me,
        subnet: tables.subnet(me)?,
        host: tables.host_address(me),
        names: own.names(&tables, id, document)?,
        has_cluster_api: Rules::of(document.rules).replace_engine_socket()
            && !spec::wants_engine_socket(&document.content),
    })
}

/// A port with the mode `host` belongs to one program of the node.
fn check_ports(own: &OwnTasks, document: &Document) -> Result<()> {
    let wanted: Vec<_> = spec::host_ports(&document.content).collect();
    let in_use = if wanted.is_empty() { BTreeSet::new() } else { listeners::read().unwrap_or_default().ports };
    let tables = own.access.tables.lock();
    for port in wanted {
        let has_begun = |own: &&OwnTask| own.record.state.has_begun();
        let is_other = |own: &&OwnTask| own.service.0 != document.id && has_begun(own);
        let publishes = |own: &&OwnTask| {
            let of_other = tables.services.find(&own.service.0);
            of_other.is_some_and(|other| spec::host_ports(&other.content).any(|one| one == port))
        };
        let (protocol, number) = port;
        if let Some(other) = own.iter().map(|(_, own)| own).filter(is_other).find(publishes) {
            bail!("port {number}/{protocol} of this node is used by service {}", other.service.1);
        }
        if in_use.contains(&port) {
            bail!("port {number}/{protocol} of this node is used by another process");
        }
    }
    Ok(())
}
