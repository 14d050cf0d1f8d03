//! The same for what 0.8.0 has added.
#![allow(dead_code, reason = "it only has to compile")]

use std::time::Duration;

use gossipd::api::{
    AttachOutcome, AttachRequest, AttachResponse, FindingCode, HistoryQuery, REGISTERS_AT_ONCE_MAX, RegisterChange,
    RegistersRequest, RegistersResponse, SpecEntry,
};
use gossipd::client::{Client, ClientError};
use gossipd::record::NodeId;

async fn call_every_request(client: &Client, request: &AttachRequest) -> Result<(), ClientError> {
    let outcome: AttachOutcome = client.attach_with_outcome("blue", request, Some(Duration::from_secs(1))).await?;
    let _: (AttachResponse, Option<bool>) = (outcome.response, outcome.complete);

    let change = RegisterChange {
        name: "release".to_owned(),
        value: Some("v8".to_owned()),
        if_version: Some(0_u64),
        reason: Some("deploy".to_owned()),
    };
    let request = RegistersRequest { registers: vec![change, RegisterChange::default()], wait: Some("5s".to_owned()) };
    let RegistersResponse { registers, unconfirmed } = client.set_registers(&request).await?;
    let _: (Vec<SpecEntry>, Vec<NodeId>) = (registers, unconfirmed);
    Ok(())
}

fn ask_for_the_first_state(query: &mut HistoryQuery) {
    query.initial = true;
}

const CODES: [FindingCode; 6] = [
    FindingCode::AddressConflict,
    FindingCode::ConfigInvalid,
    FindingCode::MembersFlapping,
    FindingCode::MembersStorage,
    FindingCode::TablesBehind,
    FindingCode::TransferStalls,
];
const LIMIT: usize = REGISTERS_AT_ONCE_MAX;
