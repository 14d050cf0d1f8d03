//! The endpoint [`WORKER`]: it tells the other nodes that this one can run tasks.

use std::sync::Arc;
use std::time::Duration;

use gossipd::api::{EndpointSpec, LEAVE_LABEL, LeaseRequest, PING_LABEL, SOCKET_LABEL};
use gossipd::record::network::EndpointState;
use gossipd_core::reserved::{AgentRequest, ENGINE_LABEL, RESOURCES_LABEL, WORKER};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::model::protocol::{NETWORK, line, socket_path};
use crate::tasks::access::Access;

/// How long this node counts as one that can run tasks after its agent has ended.
const AGENT_GRACE: Duration = Duration::from_secs(5);
/// Pause before the endpoint is written again.
const RETRY: Duration = Duration::from_secs(1);

/// The task of this program that keeps the endpoint, while there is one.
#[derive(Debug, Default)]
pub(super) struct WorkerLease(Option<JoinHandle<()>>);

impl WorkerLease {
    /// Keeps the endpoint from now on.
    pub(super) fn keep(&mut self, access: &Arc<Access>) {
        if self.0.is_none() {
            self.0 = Some(tokio::spawn(hold(Arc::clone(access))));
        }
    }

    /// Keeps it no longer. Returns whether it was kept before: then it has to be removed.
    pub(super) fn end(&mut self) -> bool {
        self.0.take().is_some_and(|kept| {
            kept.abort();
            true
        })
    }
}

impl Drop for WorkerLease {
    fn drop(&mut self) {
        self.end();
    }
}

async fn hold(access: Arc<Access>) {
    let socket = (SOCKET_LABEL.to_owned(), socket_path(access.daemon.socket()).display().to_string());
    loop {
        let of_engine = engine_labels(&access).await.unwrap_or_default();
        let worker = EndpointSpec {
            task: Some(WORKER.to_owned()),
            state: EndpointState::Disabled,
            labels: [
                socket.clone(),
                (LEAVE_LABEL.to_owned(), line(&AgentRequest::Leave(true))),
                (PING_LABEL.to_owned(), line(&AgentRequest::Ping(true))),
            ]
            .into_iter()
            .chain(of_engine.clone())
            .collect(),
            ..EndpointSpec::default()
        };
        let grace = Some(format!("{}s", AGENT_GRACE.as_secs()));
        let request = LeaseRequest { network: NETWORK.to_owned(), endpoints: vec![worker], grace };
        let has_changed = async {
            access.engine.happened().restart.notified().await;
            while engine_labels(&access).await.is_none_or(|labels| labels == of_engine) {
                access.engine.happened().restart.notified().await;
            }
        };
        tokio::select! {
            biased;
            // The lease ends when gossipd is restarted, and after this program has hung.
            _ = access.daemon.hold(request) => sleep(RETRY).await,
            () = has_changed => {}
        }
    }
}

/// The version and the generic resources of the engine. None: it does not answer.
async fn engine_labels(access: &Access) -> Option<Vec<(String, String)>> {
    let (version, offer) = (access.engine.version().await.ok()?, access.engine.generic_resources().await.ok()?);
    let amounts = serde_json::to_string(&offer.amounts).ok().filter(|_| !offer.amounts.is_empty());
    access.offer.send_replace(offer);
    let resources = amounts.map(|amounts| (RESOURCES_LABEL.to_owned(), amounts));
    Some(resources.into_iter().chain([(ENGINE_LABEL.to_owned(), version)]).collect())
}
