//! Which local user has asked for a change: for the log and the history.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use gossipd_core::wire::signed_spec::SignedSpec;

use crate::agent::mutex::lock;

/// Spec entries whose callers are remembered. The history asks within a second.
const REMEMBERED_MAX: usize = 4_096;

tokio::task_local! {
    static USER: Cell<Option<u32>>;
}

/// The user of the request that this task serves, once its right to write has been checked.
pub(crate) fn user() -> Option<u32> {
    USER.try_with(Cell::get).ok().flatten()
}

pub(crate) fn set_user(uid: u32) {
    let _ = USER.try_with(|user| user.set(Some(uid)));
}

/// Runs a request, or a part of the present request.
pub(crate) fn scope<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    USER.scope(Cell::new(user()), work)
}

/// The versions of the last spec entries of this node, with their users.
#[derive(Debug, Clone, Default)]
pub(crate) struct Callers(Arc<Mutex<VecDeque<(u64, u32)>>>);

impl Callers {
    pub(super) fn note(&self, made: &[SignedSpec]) {
        let mut known = lock(&self.0);
        known.extend(made.iter().filter_map(|signed| Some((signed.entry().ok()?.timestamp.at.bits(), user()?))));
        let surplus = known.len().saturating_sub(REMEMBERED_MAX);
        known.drain(..surplus);
    }

    pub(crate) fn of(&self, version: u64) -> Option<u32> {
        lock(&self.0).iter().rfind(|(of, _)| *of == version).map(|(_, uid)| *uid)
    }
}
