//! The same for what 0.6.0 has added.
#![allow(dead_code, reason = "it only has to compile")]

use gossipd::agent::metrics::{self, Recorder};
use gossipd::api::{
    HistoryEntry, LeaseRequest, LeaveOptions, LeaveOutcome, NamedAppliedReport, ServiceState, ServicesStatus, Severity,
};
use gossipd::client::{Client, ClientError, EndpointLease};

async fn call_every_request(client: &Client, lease: &LeaseRequest) -> Result<(), ClientError> {
    let _: ServicesStatus = client.services_status().await?;
    client.report_applied_as("proxy", Some(7)).await?;
    let _: EndpointLease = client.renew_lease(lease).await?;

    let mut options = LeaveOptions::default();
    options.force = true;
    options.stay_out = true;
    let LeaveOutcome { acknowledged, has_held_ca_key, joins_again, .. } = client.leave_with(&options).await?;
    let _: [bool; 3] = [acknowledged, has_held_ca_key, joins_again];
    Ok(())
}

fn read_every_field(entry: HistoryEntry, report: NamedAppliedReport, state: ServiceState) {
    let _: [Option<String>; 2] = [entry.version_string, report.name];
    let _: Option<u64> = report.revision;
    let _: &str = state.word();
    let _: [Option<Severity>; 2] = [state.severity(), ServicesStatus::unknown("no agent").severity()];
}

/// The first function is from 0.5.0.
fn install_the_recorder() -> [Option<String>; 2] {
    [Recorder::install(), metrics::install()].map(|recorder| Some(recorder.ok()?.render(metrics::ALL)))
}

const STATES: [ServiceState; 7] = [
    ServiceState::Down,
    ServiceState::Short,
    ServiceState::Paused,
    ServiceState::Stuck,
    ServiceState::RolledBack,
    ServiceState::Complete,
    ServiceState::Other,
];
