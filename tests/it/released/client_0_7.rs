//! The same for what 0.7.0 has added.
#![allow(dead_code, reason = "it only has to compile")]

use std::time::Duration;

use gossipd::api::{
    Endpoint, EndpointAcks, EndpointFilter, Endpoints, Member, Offer, ProfileStatus, VolumeTrouble, VolumesStatus,
};
use gossipd::client::{Client, ClientError, NetworkTable};

async fn call_every_request(client: &Client, filter: &EndpointFilter) -> Result<(), ClientError> {
    let _: Endpoints = client.endpoints_with_last_resort(filter).await?;
    let _: EndpointAcks = client.wait_applied(Duration::from_secs(1)).await?;

    let ProfileStatus { name, selected_by } = client.profile().await?;
    let _: (String, Option<String>) = (name, selected_by);

    let VolumesStatus { volume_troubles } = client.volumes_status().await?;
    for VolumeTrouble { what, remedy } in volume_troubles.unwrap_or_default() {
        let _: [String; 2] = [what, remedy];
    }
    Ok(())
}

fn find_an_endpoint<'a>(table: &'a NetworkTable, known: &Endpoint) -> Option<&'a Endpoint> {
    table.endpoint(known.network, known.node, known.id)
}

fn match_every_offer(endpoint: &Endpoint, owner: &Member) -> bool {
    let _: Vec<Offer> = Offer::best(vec![Offer::LastResort], |offer| *offer);
    match endpoint.offer(owner) {
        Some(Offer::Usable) => true,
        Some(Offer::LastResort) | None => false,
    }
}
