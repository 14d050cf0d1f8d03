//! For tests: runs command lines with a fake daemon. Also a list of nodes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;

use clap::Parser as _;
use serde::Serialize;

use crate::api::{Capacity, Degraded, ManagerStatus, Member, Platform, SpecEntry};
use crate::cli::{self, Cli};
use crate::fake::FakeDaemon;
use crate::output::Outcome;
use crate::record::{Availability, Protocols, Role, Status};

/// Runs a command line with a fake daemon.
pub(crate) async fn gossipctl(fake: &FakeDaemon, line: &str) -> Outcome {
    let words = std::iter::once("gossipctl").chain(line.split_whitespace()).map(OsString::from);
    let socket = [OsString::from("--socket"), fake.path().into_os_string()];
    cli::run(Cli::try_parse_from(words.chain(socket)).unwrap()).await
}

pub(crate) fn answers(value: &impl Serialize) -> FakeDaemon {
    FakeDaemon::json("200 OK", serde_json::to_string(value).unwrap())
}

/// Three nodes: this node, a failed one with long names, and one without metadata.
#[allow(clippy::too_many_lines, reason = "test data")]
pub(crate) fn members() -> Vec<Member> {
    let known = Member {
        since: "2026-03-12T14:11:27Z".into(),
        availability: Some(Availability::Active),
        role: Some(Role::Manager),
        manager_status: Some(ManagerStatus::Reachable),
        labels: [("zone".to_owned(), "fra1".to_owned())].into(),
        spec: vec![SpecEntry {
            node: Some("bj8muio9ov1wkkxg7ts1lqozc".parse().unwrap()),
            field: "availability".into(),
            key: None,
            value: Some("active".into()),
            by: "cywjboq8e8pk1buntrulod9fu".parse().unwrap(),
            at: "2026-03-12T15:00:00.000Z".into(),
            version: 1,
            version_string: "1".into(),
            reason: Some("kernel update".into()),
            deadline: Some("2026-03-12T15:10:00.000Z".into()),
        }],
        data_path_addr: Some([10, 130, 27, 207].into()),
        version: Some("0.1.0".into()),
        protocol: Some(Protocols { oldest: 1, latest: 2 }),
        services_agent: Some(2),
        platform: Some(Platform { os: "linux".into(), arch: "x86_64".into() }),
        joined_at: Some("2026-03-12T14:11:26.074Z".into()),
        certificate_expires_at: Some("2026-06-10T14:11:26.074Z".into()),
        capacity: Some(Capacity { cpus: 2, memory_bytes: 4 << 30 }),
        daemon_labels: [("disk".to_owned(), "ssd".to_owned())].into(),
        metadata: [("slots".to_owned(), "7".to_owned())].into(),
        degraded: vec![Degraded::Isolated, Degraded::Slow],
        is_self: true,
        ..crate::fake::member()
    };
    let long = Member {
        id: "cywjboq8e8pk1buntrulod9fu".parse().unwrap(),
        hostname: Some("a-very-long-host-name.with.a.domain.example.com".into()),
        address: "[2001:db8::7]:7946".parse().unwrap(),
        status: Status::Down,
        availability: Some(Availability::Drain),
        role: Some(Role::Worker),
        manager_status: None,
        leader_term: None,
        labels: BTreeMap::new(),
        spec: Vec::new(),
        data_path_addr: Some("2001:db8::7".parse().unwrap()),
        version: Some("0.1.0-nightly.20260312+0123abcd".into()),
        generation: 3,
        incarnation: 2,
        last_heard_ms: Some(125_300),
        rtt_us: Some(1042),
        distance_us: Some(1042),
        degraded: vec![Degraded::UdpBlocked],
        maintenance_s: Some(10),
        is_self: false,
        ..known.clone()
    };
    let unknown = Member {
        id: "955jic8bg1giuljuv9901lic1".parse().unwrap(),
        hostname: None,
        address: SocketAddr::from(([10, 130, 27, 9], 7946)),
        status: Status::Suspect,
        availability: None,
        role: None,
        manager_status: None,
        leader_term: None,
        labels: BTreeMap::new(),
        spec: Vec::new(),
        data_path_addr: None,
        version: None,
        protocol: None,
        services_agent: None,
        platform: None,
        joined_at: None,
        last_heard_ms: Some(120),
        degraded: Vec::new(),
        is_self: false,
        ..known.clone()
    };
    vec![known, long, unknown]
}
