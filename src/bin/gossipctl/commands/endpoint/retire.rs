//! Disables endpoints before they are removed on purpose. Other nodes cannot tell a removal from a crash, but they do not list a service as
//! `gone` if they saw its last endpoint disabled.

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use gossipd_core::reserved::is_monitored;

use crate::api::Endpoint;
use crate::client::{Client, EndpointAction};

/// How long a removal waits until all nodes have seen the endpoint disabled.
pub(super) const DISABLE_DEADLINE: Duration = Duration::from_secs(2);

/// Whether this process runs in `ExecStop=` or `ExecStopPost=` of a systemd unit that has failed. Its removal is not on purpose.
pub(super) fn has_unit_failed() -> bool {
    let Ok(result) = env::var("SERVICE_RESULT") else { return false };
    // Java and shells answer SIGINT and SIGTERM with 128 plus the signal, which systemd counts as a failure.
    let was_asked_to_stop = result == "exit-code" && matches!(env::var("EXIT_STATUS").as_deref(), Ok("130" | "143"));
    result != "success" && !was_asked_to_stop
}

pub(super) fn could_be_gone(endpoint: &Endpoint) -> bool {
    endpoint.service.is_some() && is_monitored(&endpoint.labels)
}

/// Disables endpoints of this node, each given by a reference and perhaps a network. It ignores errors: the removal reports them.
pub(super) async fn disable(client: &Client, named: &[(String, Option<String>)]) {
    let mut changed = BTreeSet::new();
    for (reference, network) in named {
        if let Ok(answer) = client.change_endpoint(reference, network.as_deref(), EndpointAction::Disable, None).await {
            changed.extend(answer.endpoints.iter().filter(|it| could_be_gone(it)).map(|endpoint| endpoint.network));
        }
    }
    for network in changed {
        let _ = client.endpoint_acks(&network.to_string(), None, None, DISABLE_DEADLINE).await;
    }
}
