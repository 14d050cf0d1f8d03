//! The endpoints of this node that the daemon looks after.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gossipd_core::driver::OwnEndpoint;
use gossipd_core::node::Node;
use gossipd_core::record::Availability;
use gossipd_core::record::network::Endpoint;
use gossipd_core::reserved::{CHECK_LABEL, NOTE_LABEL, WATCH_LABEL, is_registered};
use tokio::sync::watch;

use crate::agent::protocol_task::errors::Stopped;

/// Time between two looks at a server that is expected to start. It is what `endpoint enable` adds to that start.
pub(super) const STARTING_INTERVAL: Duration = Duration::from_millis(250);
/// After this time, a server that has not started gets the usual interval.
pub(super) const STARTING_MAX: Duration = Duration::from_secs(60);

/// The latest [`Own`]; `None` until it has been read.
pub(super) type Updates = watch::Receiver<Option<Arc<Own>>>;

/// The endpoints that are registered or have a check, and the notes. A scheduler can have many more.
#[derive(Debug)]
pub(super) struct Own {
    pub endpoints: BTreeMap<OwnEndpoint, Endpoint>,
    pub is_drained: bool,
}

impl Own {
    pub(super) fn of(node: &Node) -> Self {
        let own = node.endpoints().endpoints_of(node.identity().id);
        let decoded = own.filter_map(|(name, body)| Some(((name.network, name.id), body.endpoint().ok()?)));
        let matters = |endpoint: &Endpoint| {
            is_registered(&endpoint.labels)
                || [CHECK_LABEL, WATCH_LABEL, NOTE_LABEL].iter().any(|label| endpoint.labels.contains_key(*label))
        };
        Self { endpoints: decoded.filter(|(_, endpoint)| matters(endpoint)).collect(), is_drained: is_drained(node) }
    }
}

pub(super) fn is_drained(node: &Node) -> bool {
    node.member(node.identity().id).is_some_and(|me| me.availability() == Some(Availability::Drain))
}

/// Waits until the endpoints have changed. Cancel safe.
pub(super) async fn next(updates: &mut Updates) -> Result<Arc<Own>, Stopped> {
    updates.changed().await.map_err(|_| Stopped)?;
    updates.borrow_and_update().clone().ok_or(Stopped)
}
