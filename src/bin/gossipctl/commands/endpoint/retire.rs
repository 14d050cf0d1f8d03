//! Disables endpoints before they are removed on purpose. Other nodes cannot tell a removal from a crash, but they do not list a service as
//! `gone` if they saw its last endpoint disabled.

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use gossipd_core::reserved::is_monitored;

use crate::api::{Endpoint, EndpointFilter};
use crate::client::{Client, EndpointAction};
use crate::record::network::EndpointState;

/// How long a removal waits until all nodes have seen the endpoint disabled.
pub(super) const DISABLE_DEADLINE: Duration = Duration::from_secs(2);

/// Whether this process runs in `ExecStop=` or `ExecStopPost=` of a systemd unit that has failed. Its removal is not on purpose.
pub(super) fn has_unit_failed() -> bool {
    let Ok(result) = env::var("SERVICE_RESULT") else { return false };
    // Java and shells answer SIGINT and SIGTERM with 128 plus the signal, which systemd counts as a failure.
    let was_asked_to_stop = result == "exit-code" && matches!(env::var("EXIT_STATUS").as_deref(), Ok("130" | "143"));
    result != "success" && !was_asked_to_stop
}

fn could_be_gone(endpoint: &Endpoint) -> bool {
    endpoint.service.is_some() && is_monitored(&endpoint.labels) && endpoint.state != EndpointState::Disabled
}

/// Disables this node's endpoints of these services, and those with these references. It ignores errors: the removal reports them.
pub(super) async fn disable(client: &Client, network: Option<&str>, services: &[String], references: &[String]) {
    let filter = EndpointFilter {
        network: network.map(str::to_owned),
        node: Some("self".to_owned()),
        ..EndpointFilter::default()
    };
    let mut own = client.endpoints(&filter).await.map(|listed| listed.endpoints).unwrap_or_default();
    own.retain(could_be_gone);

    let mut targets = Vec::new();
    for endpoint in &own {
        if endpoint.service.as_ref().is_some_and(|service| services.contains(&service.name)) {
            targets.push((endpoint.id.to_string(), Some(endpoint.network.to_string())));
        }
    }
    // The daemon resolves each reference as it will for the removal, so an ambiguous one disables nothing.
    for reference in references {
        let may_be_meant = |endpoint: &Endpoint| {
            endpoint.task.as_ref() == Some(reference) || endpoint.id.to_string().starts_with(reference)
        };
        if own.iter().any(may_be_meant) {
            targets.push((reference.clone(), network.map(str::to_owned)));
        }
    }

    let mut changed = BTreeSet::new();
    for (reference, network) in targets {
        if let Ok(answer) = client.change_endpoint(&reference, network.as_deref(), EndpointAction::Disable, None).await
        {
            changed.extend(answer.endpoints.iter().map(|endpoint| endpoint.network));
        }
    }
    for network in changed {
        let _ = client.endpoint_acks(&network.to_string(), None, None, DISABLE_DEADLINE).await;
    }
}
