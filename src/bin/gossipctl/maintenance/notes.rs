//! Reads and writes the endpoints that carry [notes](Note) and [marks](gossipd_core::reserved::Mark). The daemon removes a note when its endpoint is back.

use gossipd_core::reserved::{Note, NoteReason, is_held};

use crate::api::{CHECK_FAILURE_LABEL, Endpoint, EndpointFilter, EndpointSpec, EndpointsRequest};
use crate::client::{Client, ClientError};
use crate::record::network::{self, EndpointId, EndpointState, HOST_NETWORK};

/// The request for the carrier of a note or a mark.
pub(super) fn spec_of(carrier: network::Endpoint) -> EndpointSpec {
    EndpointSpec { task: carrier.task, state: carrier.state, labels: carrier.labels, ..EndpointSpec::default() }
}

/// `None`: the endpoint has no service.
pub(crate) fn note_for(endpoint: &Endpoint, reason: NoteReason) -> Option<Note> {
    Some(Note {
        reason,
        service: endpoint.service.as_ref()?.name.clone(),
        task: endpoint.task.clone(),
        network: endpoint.network,
        id: endpoint.id,
        is_held: is_held(&endpoint.labels),
    })
}

pub(crate) fn is_about(note: &Note, endpoint: &Endpoint) -> bool {
    (note.network, note.id) == (endpoint.network, endpoint.id)
}

/// Writes notes on this node, and removes those with the carriers `remove`.
pub(crate) async fn write(client: &Client, notes: &[Note], remove: Vec<EndpointId>) -> Result<(), ClientError> {
    if notes.is_empty() && remove.is_empty() {
        return Ok(());
    }
    let set = notes.iter().map(|note| spec_of(note.carrier())).collect();
    client.set_endpoints(HOST_NETWORK, &EndpointsRequest { set, remove, wait: None }, None).await.map(drop)
}

/// The endpoints of some nodes, with their notes and marks. `nodes` is a value of the filter `node`.
pub(crate) async fn endpoints_on(client: &Client, nodes: &str) -> Result<Vec<Endpoint>, ClientError> {
    let filter = EndpointFilter { node: Some(nodes.to_owned()), ..EndpointFilter::default() };
    Ok(client.endpoints(&filter).await?.endpoints)
}

/// Why an endpoint that is expected back takes no traffic. `None`: it is missing.
pub(crate) fn why_out(endpoint: Option<&Endpoint>) -> &str {
    match endpoint {
        None => "it has not been registered again",
        Some(endpoint) if endpoint.state == EndpointState::Disabled => "it is disabled",
        Some(endpoint) => endpoint.labels.get(CHECK_FAILURE_LABEL).map_or("no check has passed yet", String::as_str),
    }
}

#[cfg(test)]
mod tests {
    use gossipd_core::reserved::Mark;
    use testkit::contract;

    use super::*;

    #[test]
    fn note_and_mark_are_those_of_the_contract() {
        let text = contract::line("maintenance note");
        let note: Note = serde_json::from_str(text).unwrap();
        assert_eq!((note.reason, serde_json::to_string(&note).unwrap().as_str()), (NoteReason::Drain, text));

        let text = contract::line("maintenance mark");
        let mark: Mark = serde_json::from_str(text).unwrap();
        assert_eq!((mark.nodes.len(), serde_json::to_string(&mark).unwrap().as_str()), (1, text));
    }
}
