//! The same for what 0.9.0 has added.
#![allow(dead_code, reason = "it only has to compile")]

use gossipd::api::{
    FindingCode, GoneService, RegisteredService, RegisteredState, ServiceRow, ServicesReport, ServicesStatus,
};
use gossipd::client::{Client, ClientError};
use gossipd::record::NodeId;

async fn call_every_request(client: &Client) -> Result<(), ClientError> {
    let report: ServicesReport = client.services_report().await?;
    let _ = ServicesReport::from(ServicesStatus::from(report.clone()));

    let ServicesReport { unknown, as_wanted, exempt, not_judged, rows, gone, registered, .. } = report;
    let _: (Option<String>, [usize; 3], Vec<ServiceRow>) = (unknown, [as_wanted, exempt, not_judged], rows);
    let _: (Vec<GoneService>, Option<Vec<RegisteredService>>) = (gone, registered);
    Ok(())
}

fn copy_gone(GoneService { name, node, for_s, what, remedy, .. }: GoneService) -> GoneService {
    let _: (&String, NodeId, u64, &String, &String) = (&name, node, for_s, &what, &remedy);
    GoneService::new(name, node, for_s, what, remedy)
}

fn copy_registered(service: RegisteredService) -> RegisteredService {
    let RegisteredService { name, state, failing, failed, drained, .. } = service;
    let _: (&String, RegisteredState, usize, [&Vec<NodeId>; 2]) = (&name, state, failing, [&failed, &drained]);
    RegisteredService::new(name, state, failing, failed, drained)
}

const STATES: &[RegisteredState] = &[
    RegisteredState::Ready,
    RegisteredState::Degraded,
    RegisteredState::Suspect,
    RegisteredState::Down,
    RegisteredState::Starting,
    RegisteredState::Drained,
    RegisteredState::Exempt,
    RegisteredState::Disabled,
    RegisteredState::Other,
];
const CODES: [FindingCode; 2] = [FindingCode::MembersSuspect, FindingCode::LoopbackOnly];
