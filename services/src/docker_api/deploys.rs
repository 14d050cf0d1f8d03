//! Which services belong to one `docker stack deploy`. The API has no stacks, but the client lists the services of its stack before it
//! creates any. So a service that this list lacks comes from the same deploy.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::http::Request;
use crate::cluster::Tables;
use crate::model::network::STACK_LABEL;

/// Stacks whose last lists are kept, at most.
const STACKS_MAX: usize = 64;
/// How long a deploy may take to create its services. The client asks a registry for each of them.
const DEPLOY_TIME: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Listed {
    stack: String,
    at: Instant,
    /// By their ids.
    services: BTreeSet<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Deploys(Arc<Mutex<VecDeque<Listed>>>);

impl Deploys {
    /// Takes a request for a list of services. `docker stack services` also asks for their status, and begins no deploy.
    pub(super) fn note(&self, request: &Request, tables: &Tables) {
        let filters = request.filters();
        let [label] = filters.words("label") else { return };
        let Some((STACK_LABEL, stack)) = label.split_once('=') else { return };
        if request.is_set("status") {
            return;
        }

        let own = tables.services.all().filter(|service| service.spec.membership.stack.as_deref() == Some(stack));
        let services = own.map(|service| service.id.clone()).collect();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|listed| listed.stack != stack);
        all.truncate(STACKS_MAX - 1);
        all.push_front(Listed { stack: stack.to_owned(), at: Instant::now(), services });
    }

    /// The ids of the services that a stack had when its present deploy began. None: no deploy is known.
    pub(super) fn listed(&self, stack: &str) -> Option<BTreeSet<String>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let listed = all.iter().find(|listed| listed.stack == stack && listed.at.elapsed() < DEPLOY_TIME)?;
        Some(listed.services.clone())
    }
}
