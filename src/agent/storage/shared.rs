//! The state directory as all tasks share it. No task waits for the disk, except one that has asked for a write.
//!
//! Writes take turns on another thread. After each one, readers get a copy of what [`StateDir`] has in memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Mutex as AsyncMutex;
use tokio::time::timeout;

use super::files::Busy;
use super::state_dir::StateDir;
use crate::agent::blocking::off_thread;
use crate::agent::mutex::lock;

/// How long [`SharedState::look`] waits. A healthy disk answers from memory.
const LOOK_DEADLINE: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct SharedState {
    /// Held across a write, so only other writes wait for it.
    writing: Arc<AsyncMutex<StateDir>>,
    /// As the last write has left it. Held for a moment only.
    written: Arc<Mutex<Arc<StateDir>>>,
    busy: Arc<Busy>,
    /// Held across a look, so that a disk that hangs takes one thread, however often it is asked.
    looking: Arc<AsyncMutex<()>>,
}

impl SharedState {
    pub(crate) fn new(dir: StateDir) -> Self {
        Self {
            written: Arc::new(Mutex::new(Arc::new(dir.clone()))),
            writing: Arc::new(AsyncMutex::new(dir)),
            busy: Arc::default(),
            looking: Arc::default(),
        }
    }

    /// The directory as the last finished write has left it.
    pub(crate) fn read(&self) -> Arc<StateDir> {
        Arc::clone(&lock(&self.written))
    }

    /// Runs `work` after all earlier writes. Once begun, it goes on to its end even if the caller is dropped.
    pub(crate) async fn write<T: Send + 'static>(&self, work: impl FnOnce(&mut StateDir) -> T + Send + 'static) -> T {
        let mut dir = Arc::clone(&self.writing).lock_owned().await;
        let shared = self.clone();
        off_thread(move || {
            let result = shared.busy.during(|| work(&mut dir));
            *lock(&shared.written) = Arc::new(dir.clone());
            result
        })
        .await
    }

    /// Reads from the disk for an answer that must not wait. `None`: the disk has not answered in time.
    pub(crate) async fn look<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let looked = async {
            let turn = Arc::clone(&self.looking).lock_owned().await;
            off_thread(move || {
                let _turn = turn;
                read()
            })
            .await
        };
        timeout(LOOK_DEADLINE, looked).await.ok()
    }

    /// Why the directory cannot be written; `None` if no reason is known. Does not write.
    pub(crate) async fn write_error(&self) -> Option<String> {
        let dir = self.read();
        let database = dir.database();
        if let Some(waited) = self.busy.stalled_for().or_else(|| database.stalled_for()) {
            return Some(format!(
                "a write to the disk of {} has waited for {} s",
                dir.path().display(),
                waited.as_secs()
            ));
        }
        self.look(move || dir.disk_error()).await.flatten().or_else(|| database.write_error())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use gossipd_core::record::NodeId;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn readers_have_the_last_stored_state_while_a_write_hangs_and_its_result_after_its_caller_has_gone() {
        let (dir, [old, new]) = (tempfile::tempdir().unwrap(), [1, 2].map(|n| NodeId::from_bytes([n; 16])));
        let state = SharedState::new(StateDir::open(dir.path(), old).unwrap());
        let (begin, begun) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let writer = state.clone();
        let write = move |dir: &mut StateDir| {
            begin.send(()).unwrap();
            released.recv().unwrap();
            dir.take_id(new).unwrap();
        };
        let caller = tokio::spawn(async move { writer.write(write).await });
        begun.await.unwrap();
        assert_eq!((state.read().node_id(), state.write_error().await), (old, None));

        caller.abort();
        release.send(()).unwrap();
        state.write(|_| ()).await;
        assert_eq!(state.read().node_id(), new);
    }
}
