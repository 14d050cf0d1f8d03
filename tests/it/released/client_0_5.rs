//! The same for what 0.5.0 has added.
#![allow(dead_code, reason = "it only has to compile")]

use std::net::IpAddr;
use std::time::SystemTime;

use gossipd::api::{
    CallRequest, FindingCode, HistoryEntry, Member, Port, STORAGE_KEY, TWO_WAY_MARK, TWO_WAY_UPGRADE, parse_time,
};
use gossipd::client::{Client, ClientError, ProgramConnection};
use gossipd::record::NodeMeta;
use gossipd::record::network::PublishedPort;
use tokio::io::{AsyncRead, AsyncWrite};

fn is_connection(_: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {}

async fn call_every_request(client: &Client, request: &CallRequest) -> Result<(), ClientError> {
    let connection: ProgramConnection = client.call_two_way("swarm2", request).await?;
    is_connection(connection);
    Ok(())
}

fn read_every_field(member: &Member, meta: &NodeMeta, port: PublishedPort, address: IpAddr) {
    let _: [bool; 2] = [member.cannot_store(), *meta.cannot_store];
    let _: [u16; 2] = [port.at(true), Port::from(port).at(address, Some(member))];
    let _: Option<SystemTime> = parse_time(&member.since);
}

const CODES: [FindingCode; 10] = [
    FindingCode::AutolockTokenFile,
    FindingCode::DataAtRisk,
    FindingCode::DataLost,
    FindingCode::GroupsMerged,
    FindingCode::NeighbourTable,
    FindingCode::NetworkTrouble,
    FindingCode::ServiceOpen,
    FindingCode::ServiceTrouble,
    FindingCode::TasksFailing,
    FindingCode::VolumeTrouble,
];
const NAMES: [&str; 3] = [HistoryEntry::ANNOUNCED, STORAGE_KEY, TWO_WAY_UPGRADE];
const MARK: u8 = TWO_WAY_MARK;
