//! A daemon that says what a released one said: recorded answers, and the event stream that they make.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use super::recorded::lines;
use crate::fake::{self, FakeDaemon};

/// The last answer to each request.
type Answers = BTreeMap<String, Value>;

/// The lines of the event stream, up to the end of the snapshot.
fn snapshot(answers: &Answers) -> String {
    let list = |path: &str, name: &str| answers[path][name].as_array().unwrap().clone();
    let networks = list("/v1/networks", "networks");
    let of_networks =
        |name: &str| networks.iter().flat_map(|network| network[name].as_array().unwrap().clone()).collect();
    let topics: [(&str, Vec<Value>); 5] = [
        ("members", list("/v1/members", "members")),
        ("specs", list("/v1/specs", "specs")),
        ("networks", of_networks("nodes")),
        ("endpoints", list("/v1/endpoints", "endpoints")),
        ("conflicts", of_networks("conflicts")),
    ];
    let items = topics.iter().flat_map(|(topic, values)| {
        values.iter().map(move |value| json!({ "type": "item", "topic": topic, "value": value }))
    });
    let own = &answers["/v1/self"];
    let (node, version, revision) = (&own["id"], &own["version"], &own["cluster"]["revision"]);
    let hello =
        json!({ "type": "hello", "node": node, "version": version, "joined": true, "oldest": 1, "revision": revision });
    let all = std::iter::once(hello).chain(items).chain([json!({ "type": "synced", "revision": revision })]);
    all.map(|line| format!("{line}\n")).collect()
}

fn answer(path: &str, answers: &Answers) -> Vec<u8> {
    let members = answers["/v1/members"]["members"].as_array().unwrap();
    let member = members.iter().find(|member| path.strip_prefix("/v1/members/") == member["id"].as_str());
    match answers.get(path).or(member) {
        Some(answer) => fake::json(200, answer),
        None if path.starts_with("/v1/watch") => fake::stream(&snapshot(answers)),
        // Routes and the registers of a later version.
        None if ["/v1/cluster/settings", "/v1/status/services"].contains(&path)
            || path.starts_with("/v1/registers/gossipd.cluster") =>
        {
            fake::refusal(
                &json!({ "type": "urn:gossipd:problem:not-found", "title": "Not found", "status": 404, "detail": path }),
            )
        }
        None => panic!("no answer to {path} is recorded"),
    }
}

/// The daemon of a recorded version.
pub fn daemon(version: &Path) -> FakeDaemon {
    let line = |line: Value| Some((line["request"].as_str()?.strip_prefix("GET ")?.to_owned(), line["answer"].clone()));
    let answers: Answers = lines(version, "api.ndjson").into_iter().filter_map(line).collect();
    FakeDaemon::serve(move |request| answer(request.target(), &answers))
}
