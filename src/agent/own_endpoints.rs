//! The endpoints of this node that the daemon looks after.

use std::collections::BTreeMap;
use std::sync::Arc;

use gossipd_core::driver::OwnEndpoint;
use gossipd_core::health::Source;
use gossipd_core::node::Node;
use gossipd_core::record::Availability;
use gossipd_core::record::network::Endpoint;
use gossipd_core::reserved::{NOTE_LABEL, is_registered};
use tokio::sync::watch;

use crate::agent::protocol_task::errors::Stopped;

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
                || Source::of(&endpoint.labels) != Source::None
                || endpoint.labels.contains_key(NOTE_LABEL)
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
