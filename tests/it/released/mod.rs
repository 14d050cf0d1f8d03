//! What users of released versions rely on. `tests/released` has what their programs stored, answered and printed.
//!
//! | module | promise |
//! |---|---|
//! | `group` | tokens of `prepare`, founders and locked managers go on working |
//! | `openapi` | requests that were accepted are accepted, and answers have the fields that they had |
//! | `state` | stored state opens, and says what it said |
//!
//! `testkit::released` reads the files.

mod group;
mod openapi;
mod state;

use std::fs;
use std::path::Path;

use gossipd::agent::config::{Overrides, Settings};
use gossipd::agent::metrics;
use gossipd::api::watch::Line;
use gossipd::api::{
    AttachRequest, AttachResponse, CaResponse, ClusterSettings, DataKey, Diagnosis, DoctorRequest, Endpoint,
    EndpointAcks, Endpoints, EndpointsRequest, EndpointsResponse, FounderToken, Health, HistoryEntry, InitRequest,
    InitResponse, JoinRequest, JoinResponse, JoinToken, LeaderLine, LeaseLine, LeaveRequest, LeaveResponse, Member,
    Members, Metadata, Network, Networks, Problem, ProfileStatus, PrometheusTargets, RegisterRequest, RegisterResponse,
    RegistersRequest, RegistersResponse, RemoveRequest, RemoveResponse, ReplaceRequest, RotateRequest, SelfInfo,
    ServicesStatus, SpecEntry, Specs, StatusReport, UnlockKey, UpdateRequest, UpdateResponse, VolumesStatus,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use testkit::released::recorded::{groups, is_before, latest, lines, lost, read, versions};
use testkit::released::{help, recorded};

use crate::harness::{GOSSIPCTL, GOSSIPD, Node, Output, command, wait_for};

/// Reads a value as this version's client does, and writes it as this version's daemon does. Returns what is lost.
fn lost_by<T: DeserializeOwned + Serialize>(old: &Value) -> Vec<String> {
    let read = match serde_json::from_value::<T>(old.clone()) {
        Ok(read) => read,
        Err(error) => return vec![error.to_string()],
    };
    let mut lost = lost(old, &serde_json::to_value(read).unwrap(), &[]);
    // The daemon writes this field beside the structs of attachments, which were released without it. `state` and `openapi` check it.
    lost.retain(|field| !field.ends_with(".complete is missing"));
    lost
}

/// Checks a request of a released client and its answer.
type Check = fn(&Value, &Value) -> Vec<String>;

fn exchange<Request: DeserializeOwned, Answer: DeserializeOwned + Serialize>(
    body: &Value,
    answer: &Value,
) -> Vec<String> {
    let refused = serde_json::from_value::<Request>(body.clone()).err();
    refused
        .map(|error| format!("the request is refused: {error}"))
        .into_iter()
        .chain(lost_by::<Answer>(answer))
        .collect()
}

/// The types of requests and answers. `*` stands for a name.
const TYPES: &[(&str, Check)] = &[
    ("GET /v1/self", exchange::<(), SelfInfo>),
    ("GET /v1/status", exchange::<(), StatusReport>),
    ("GET /v1/status/services", exchange::<(), ServicesStatus>),
    ("GET /v1/status/profile", exchange::<(), ProfileStatus>),
    ("GET /v1/status/volumes", exchange::<(), VolumesStatus>),
    ("GET /v1/applied", exchange::<(), EndpointAcks>),
    ("GET /v1/health", exchange::<(), Health>),
    ("GET /v1/members", exchange::<(), Members>),
    ("GET /v1/members/*", exchange::<(), Member>),
    ("POST /v1/members/*/update", exchange::<UpdateRequest, UpdateResponse>),
    ("POST /v1/members/*/remove", exchange::<RemoveRequest, RemoveResponse>),
    ("GET /v1/specs", exchange::<(), Specs>),
    ("GET /v1/registers/*", exchange::<(), SpecEntry>),
    ("PUT /v1/registers/*", exchange::<RegisterRequest, RegisterResponse>),
    ("POST /v1/registers", exchange::<RegistersRequest, RegistersResponse>),
    ("PUT /v1/self/metadata", exchange::<Metadata, Metadata>),
    ("GET /v1/networks", exchange::<(), Networks>),
    ("GET /v1/networks/*", exchange::<(), Network>),
    ("GET /v1/networks/*/seen", exchange::<(), EndpointAcks>),
    ("POST /v1/networks/*/attach", exchange::<AttachRequest, AttachResponse>),
    ("POST /v1/networks/*/endpoints", exchange::<EndpointsRequest, EndpointsResponse>),
    ("PUT /v1/networks/*/endpoints", exchange::<ReplaceRequest, EndpointsResponse>),
    ("GET /v1/endpoints", exchange::<(), Endpoints>),
    ("GET /v1/endpoints/*", exchange::<(), Endpoint>),
    ("POST /v1/endpoints/*/*", exchange::<(), EndpointsResponse>),
    ("POST /v1/cluster/init", exchange::<InitRequest, InitResponse>),
    ("POST /v1/cluster/join", exchange::<JoinRequest, JoinResponse>),
    ("POST /v1/cluster/leave", exchange::<LeaveRequest, LeaveResponse>),
    ("GET /v1/join-tokens", exchange::<(), Vec<JoinToken>>),
    ("GET /v1/join-tokens/*", exchange::<(), JoinToken>),
    ("POST /v1/join-tokens/*/rotate", exchange::<RotateRequest, JoinToken>),
    ("GET /v1/ca", exchange::<(), CaResponse>),
    ("GET /v1/discovery/prometheus", exchange::<(), Vec<PrometheusTargets>>),
    ("GET /v1/cluster/settings", exchange::<(), ClusterSettings>),
    ("GET /v1/cluster/founder-token", exchange::<(), FounderToken>),
    ("GET /v1/cluster/unlock-key", exchange::<(), UnlockKey>),
    ("GET /v1/self/data-key", exchange::<(), DataKey>),
    ("POST /v1/doctor", exchange::<DoctorRequest, Diagnosis>),
];

fn check_of(request: &str) -> Check {
    let words = |text: &str| text.split('?').next().unwrap().split('/').map(str::to_owned).collect::<Vec<_>>();
    let wanted = words(request);
    let fits = |(pattern, _): &&(&str, Check)| {
        let pattern = words(pattern);
        pattern.len() == wanted.len() && pattern.iter().zip(&wanted).all(|(part, word)| part == "*" || part == word)
    };
    TYPES.iter().find(fits).unwrap_or_else(|| panic!("TYPES has no line for {request}")).1
}

#[test]
fn requests_and_answers_of_released_versions_keep_their_fields() {
    for version in [versions(), groups()].concat() {
        for line in lines(&version, "api.ndjson") {
            let (request, body, answer) = (line["request"].as_str().unwrap(), &line["body"], &line["answer"]);
            let is_problem = line["status"].as_u64().unwrap() >= 400;
            let check: Check = if is_problem { exchange::<Value, Problem> } else { check_of(request) };
            assert_eq!(check(body, answer), [""; 0], "{request}");
        }
    }
}

#[test]
fn lines_of_released_streams_keep_their_fields() {
    fn check<T: DeserializeOwned + Serialize>(version: &Path, file: &str) {
        for line in lines(version, file) {
            assert_eq!(lost_by::<T>(&line), [""; 0], "{file}: {line}");
        }
    }
    check::<Line>(&latest(), "watch.ndjson");
    check::<LeaseLine>(&latest(), "lease.ndjson");
    check::<LeaderLine>(&latest(), "leader.ndjson");
    // The history is stored data.
    for version in versions().iter().filter(|version| !is_before(version, "0.4.0")) {
        check::<HistoryEntry>(version, "history.ndjson");
    }
}

#[test]
fn word_that_this_version_does_not_know_is_found() {
    let line = serde_json::json!({ "type": "closed", "reason": "moved" });
    assert_eq!(lost_by::<Line>(&line), [".reason is \"other\", not \"moved\""]);
}

/// Each key has another value than the default. So the settings change when it is left out.
#[test]
fn configuration_keys_of_released_versions_have_an_effect() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gossipd.toml");
    let load = |text: &str| {
        fs::write(&path, text).unwrap();
        let overrides = Overrides { config: Some(path.clone()), ..Overrides::default() };
        Settings::load(&overrides).map_err(|error| error.to_string())
    };
    for version in versions() {
        let text = read(&version, "gossipd.toml");
        // Its last table overrides the whole profile.
        let general = text.split("[protocol]").next().unwrap();
        let mut count = 0;
        for (text, keys) in [(general, general), (&text, &text[general.len()..])] {
            let all = load(text);
            assert!(all.is_ok(), "{all:?}");
            for key in keys.lines().filter(|line| line.contains(" = ") && !line.starts_with('#')) {
                assert_ne!(load(&text.replace(&format!("{key}\n"), "")), all, "{key}");
                count += 1;
            }
        }
        assert!(count > 40, "{count}");
    }
}

#[test]
fn commands_and_options_of_released_versions_are_still_there() {
    let version = latest();
    let commands: Vec<_> =
        help::recorded(&version).into_iter().filter(|(name, _)| !name.starts_with("gossipctl-")).collect();
    assert!(commands.len() > 35);
    for (name, old) in commands {
        let present = |more: &[&str]| {
            let mut words = name.split(' ');
            let program = if words.next() == Some("gossipd") { GOSSIPD } else { GOSSIPCTL };
            Output::of(command(program).args(words).args(more).arg("--help").env("COLUMNS", "100")).ok()
        };
        let mut lost = help::lost(&old, &present(&[]));
        // The commands that wait by default still take these, and do not show them.
        for hidden in ["--wait", "--wait-applied"] {
            for _ in lost.extract_if(.., |what| *what == format!("{{{hidden:?}}} is gone")) {
                present(&[&format!("{hidden}=30s")]);
            }
        }
        assert_eq!(lost, [""; 0], "{name}");
        let other_names = old.split("[alias: ").skip(1).filter_map(|rest| rest.split(']').next());
        other_names.for_each(|alias| assert!(present(&[alias]).contains("Usage: "), "{name} {alias}"));
    }
}

#[test]
#[ignore = "slow"]
fn file_of_released_version_registers_its_services() {
    for version in versions() {
        let mut node = Node::new("a");
        let folder = node.dir().join("services.d");
        fs::create_dir(&folder).unwrap();
        fs::copy(version.join("services.toml"), folder.join("services.toml")).unwrap();
        node.start();
        node.init();
        let request = "GET /v1/endpoints?node=self";
        let recorded = lines(&version, "api.ndjson").into_iter().find(|line| line["request"] == request).unwrap();
        wait_for("the services", || {
            let new = node.get("/v1/endpoints?node=self").json();
            let lost = lost(&recorded["answer"], &new, &["revision", "id", "node", "addresses"]);
            if lost.is_empty() { Ok(()) } else { Err(lost.join("\n")) }
        });
    }
}

#[test]
fn metrics_of_released_versions_keep_name_type_and_labels() {
    let version = latest();
    let text = read(&version, "metrics.txt");
    let known = |name: &str| metrics::ALL.iter().find(|metric| metric.name == name);
    let mut count = 0;
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' ')) {
            let metric = known(name).unwrap_or_else(|| panic!("the metric {name} is gone"));
            assert_eq!(format!("{:?}", metric.kind).to_lowercase(), kind, "{name}");
            count += 1;
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            // The buckets of a histogram have a name and a label of their own.
            let histogram = name.strip_suffix("_bucket");
            let metric = known(histogram.unwrap_or(name)).unwrap();
            for key in labels.split('}').next().unwrap().split(',').map(|label| label.split('=').next().unwrap()) {
                let is_bound = histogram.is_some() && key == "le";
                assert!(is_bound || metric.labels.contains(&key), "{name} has no label {key}");
            }
        }
    }
    assert!(count > 30);
}
