//! The one reader of the engine's events. It only tells that something has happened, which volumes were removed, and which tasks have ended: each part then asks the engine for the present state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use gossipd_core::reserved::TASK_LABEL;
use serde::Deserialize;
use tokio::io::AsyncBufReadExt as _;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::volumes::is_anonymous;
use super::{Docker, escape, read_status};

const FILTERS: &str = r#"{"type":["container","network","volume"]}"#;
/// Time limit of a request.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before it is opened again.
const RETRY: Duration = Duration::from_millis(100);
/// Removed volumes, and ended containers, that wait for the runner, at most. The next list tells of further removals.
const REMOVED_MAX: usize = 16_384;

/// Each of these has one listener.
#[derive(Debug, Default)]
pub(crate) struct Happened {
    /// To the container of a task.
    pub(crate) tasks: Notify,
    /// A volume was created or removed, or a container has begun or ended to use it.
    pub(crate) volumes: Notify,
    /// The names of the volumes that were removed.
    removed_volumes: Mutex<BTreeSet<String>>,
    /// The ids of the tasks' containers that have ended.
    ended: Mutex<BTreeSet<String>>,
    lacks_events: AtomicBool,
    /// To the state, the name or the networks of any container.
    pub(crate) attached: Notify,
    /// The engine may have restarted.
    pub(crate) restart: Notify,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    /// The attributes of a container include its labels.
    attributes: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Event {
    r#type: String,
    action: String,
    actor: Actor,
}

impl Happened {
    /// Events may be missing.
    pub(crate) fn anything(&self) {
        self.lacks_events.store(true, Ordering::SeqCst);
        [&self.tasks, &self.volumes, &self.attached, &self.restart].into_iter().for_each(Notify::notify_one);
    }

    /// The container of a task has ended.
    pub(crate) fn end_task(&self, id: &str) {
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        if ended.len() < REMOVED_MAX {
            ended.insert(id.to_owned());
        }
        self.tasks.notify_one();
    }

    /// The ids of the containers that have ended since the last call. None: any container may have.
    pub(crate) fn take_ended(&self) -> Option<BTreeSet<String>> {
        let ended = std::mem::take(&mut *self.ended.lock().unwrap_or_else(PoisonError::into_inner));
        (!self.lacks_events.swap(false, Ordering::SeqCst)).then_some(ended)
    }

    pub(crate) fn remove_volume(&self, name: &str) {
        let mut removed = self.removed_volumes.lock().unwrap_or_else(PoisonError::into_inner);
        if removed.len() < REMOVED_MAX {
            removed.insert(name.to_owned());
        }
        self.volumes.notify_one();
    }

    /// The volumes that were removed since the last call.
    pub(crate) fn take_removed_volumes(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.removed_volumes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn tell(&self, Event { r#type, action, actor }: &Event) {
        match (r#type.as_str(), action.as_str()) {
            // Each health check has three such events. Its result has the event `health_status`.
            ("container", action) if action.starts_with("exec_") => return,
            ("volume", _) if is_anonymous(&actor.id) => {}
            ("volume", "destroy") => self.remove_volume(&actor.id),
            ("volume", "create" | "mount" | "unmount") => self.volumes.notify_one(),
            (_, "start" | "die" | "rename" | "connect" | "disconnect") => self.attached.notify_one(),
            _ => {}
        }
        if r#type == "container" && actor.attributes.as_ref().is_some_and(|labels| labels.contains_key(TASK_LABEL)) {
            if action == "die" { self.end_task(&actor.id) } else { self.tasks.notify_one() }
        }
    }
}

/// The engine tells of a container's end before its list has it. It answers about that container only when the list has it.
async fn tell_when_listed(docker: Docker, event: Event) {
    let _ = timeout(OPEN_TIMEOUT, docker.container(&event.actor.id)).await;
    docker.happened.tell(&event);
}

/// Reads the events until the program ends.
pub(crate) async fn follow(docker: &Docker) -> ! {
    let open = async || -> Result<_> {
        let mut stream = docker.open("GET", &format!("/events?filters={}", escape(FILTERS)), "", &[]).await?;
        read_status(&mut stream).await?;
        Ok(stream.lines())
    };
    loop {
        if let Ok(Ok(mut lines)) = timeout(OPEN_TIMEOUT, open()).await {
            docker.happened.anything();
            tokio::spawn(docker.clone().remove_left_bare_containers());
            while let Ok(Some(line)) = lines.next_line().await {
                let Ok(event) = serde_json::from_str(&line) else {
                    docker.happened.anything();
                    continue;
                };
                docker.happened.tell(&event);
                if event.action == "die" {
                    tokio::spawn(tell_when_listed(docker.clone(), event));
                }
            }
            docker.happened.anything();
        }
        sleep(RETRY).await;
    }
}
