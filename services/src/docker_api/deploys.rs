//! Which services one `docker stack deploy` has written. The API has no stacks, but the client lists the services of its stack, and then
//! writes each service of its file. `docker service update` inspects its service first, which a deploy does not.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::http::Request;
use crate::model::network::STACK_LABEL;

/// Stacks whose last deploys are kept, at most.
const STACKS_MAX: usize = 64;
/// How long a deploy may take to write its services. The client asks a registry for each of them.
const DEPLOY_TIME: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Run {
    stack: String,
    at: Instant,
    /// The ids of services of that stack.
    written: BTreeSet<String>,
    inspected: BTreeSet<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Deploys(Arc<Mutex<VecDeque<Run>>>);

impl Deploys {
    fn runs(&self) -> MutexGuard<'_, VecDeque<Run>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|run| run.at.elapsed() < DEPLOY_TIME);
        all
    }

    fn with<T>(&self, stack: Option<&str>, work: impl FnOnce(&mut Run) -> Option<T>) -> Option<T> {
        work(self.runs().iter_mut().find(|run| Some(run.stack.as_str()) == stack)?)
    }

    /// Takes a request for a list of services. `docker stack services` also asks for their status, and begins no deploy.
    pub(super) fn note_list(&self, request: &Request) {
        let filters = request.filters();
        let [label] = filters.words("label") else { return };
        let Some((STACK_LABEL, stack)) = label.split_once('=') else { return };
        if request.is_set("status") {
            return;
        }

        let mut all = self.runs();
        all.retain(|run| run.stack != stack);
        all.truncate(STACKS_MAX - 1);
        let (written, inspected) = Default::default();
        all.push_front(Run { stack: stack.to_owned(), at: Instant::now(), written, inspected });
    }

    pub(super) fn note_inspect(&self, stack: Option<&str>, id: &str) {
        self.with(stack, |run| Some(run.inspected.insert(id.to_owned())));
    }

    /// The [deploy](crate::writes::twins::Deploy) of a write. `id`: that of its service, if it exists.
    pub(super) fn of(&self, stack: Option<&str>, id: Option<&str>) -> Option<BTreeSet<String>> {
        self.with(stack, |run| id.is_none_or(|id| !run.inspected.contains(id)).then(|| run.written.clone()))
    }

    pub(super) fn note_write(&self, stack: Option<&str>, id: &str) {
        self.with(stack, |run| Some(run.written.insert(id.to_owned())));
    }
}
