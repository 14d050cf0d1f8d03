//! The same for what 0.3.0 has added.
#![allow(dead_code, reason = "it only has to compile")]
#![allow(clippy::needless_update, reason = "later versions may have more fields")]

use std::collections::BTreeMap;
use std::net::IpAddr;

use gossipd::api::{
    CHECK_FAILURE_LABEL, CHECK_HOST_LABEL, Endpoint, EndpointFilter, Endpoints, EndpointsResponse, FailQuery,
    FindingCode, JoinResponse, Member, Nearness, PREFER_LABEL, PREFER_MIN_LABEL, PREFER_MIN_MAX, PUBLISH_ADDRESS_LABEL,
    PUBLISH_SUBNETS_MAX, Preference, REGION_LABEL, TAGS_LABEL, TrafficSettings, WEIGHT_LABEL, WEIGHT_MAX, ZONE_LABEL,
    check_publish_agents, check_traffic_labels, nearness, publish_subnets, tags, weight,
};
use gossipd::client::{Client, ClientError};
use gossipd::record::near::Place;
use gossipd::record::network::Cidr;
use gossipd::record::{RecordError, Role};

async fn call_every_request(client: &Client) -> Result<(), ClientError> {
    let _: EndpointsResponse = client.fail_endpoint("web.1", "the disk is full").await?;
    let _: Endpoints = client.endpoints(&EndpointFilter { near: true, ..Default::default() }).await?;
    let text = || Some(String::new());
    let _ = FailQuery { network: text(), wait: text(), reason: text(), ..Default::default() };
    Ok(())
}

fn read_every_field(member: &Member, joined: &JoinResponse) {
    let _: Option<u64> = member.distance_us;
    let _: [Option<&str>; 2] = [member.region(), member.zone()];
    let _: Option<Role> = joined.former_role;
}

fn choose_endpoints(own: &Member, members: &[Member], endpoints: &[Endpoint]) {
    let place = Place { region: own.region(), zone: own.zone(), ..Default::default() };
    let _: Nearness = Nearness::new(own.id, place, members.iter().map(|member| (member.id, Place::default())));
    let near: Nearness = nearness(members.iter());
    let _: Vec<u16> = near.priorities(endpoints.iter().map(|endpoint| (endpoint.node, &endpoint.labels)));
}

fn write_and_read_labels(members: &[Member], address: IpAddr) -> Result<(), RecordError> {
    let preference: Preference = "zone".parse()?;
    let (Preference::Node | Preference::Zone | Preference::Region) = preference;
    let settings = TrafficSettings {
        prefer: Some(preference.word().to_owned()),
        prefer_min: Some(PREFER_MIN_MAX),
        weight: Some(WEIGHT_MAX),
        tags: vec![String::new()],
        ..Default::default()
    };
    let labels: BTreeMap<String, String> = settings.labels().collect();
    let _: [Result<(), String>; 2] = [check_traffic_labels(&labels), check_publish_agents(members.iter())];
    let _: (u16, Option<&str>) = (weight(&labels), tags(&labels).next());
    let subnets: Option<Vec<Cidr>> = publish_subnets("10.130.0.0/16");
    let _: bool = subnets.into_iter().flatten().take(PUBLISH_SUBNETS_MAX).any(|subnet| subnet.contains(address));
    Ok(())
}

const CODES: [FindingCode; 5] = [
    FindingCode::BackupOutdated,
    FindingCode::ChecksFailing,
    FindingCode::RegionLossy,
    FindingCode::RegionSlow,
    FindingCode::SettingsLost,
];
const LABELS: [&str; 9] = [
    CHECK_FAILURE_LABEL,
    CHECK_HOST_LABEL,
    PREFER_LABEL,
    PREFER_MIN_LABEL,
    PUBLISH_ADDRESS_LABEL,
    REGION_LABEL,
    TAGS_LABEL,
    WEIGHT_LABEL,
    ZONE_LABEL,
];
