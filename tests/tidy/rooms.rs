//! The rooms of the services agent, as in `contributing/services-agent.md`.

use super::{code_without_tests, name, rust_files, segments, without_comments};

/// A room may use those before it.
const ROOMS: [&str; 17] = [
    "model",
    "host",
    "args",
    "engine",
    "planner",
    "cluster",
    "blobs",
    "writes",
    "dns",
    "mesh",
    "attached",
    "tasks",
    "moves",
    "status",
    "docker_api",
    "agent",
    "cli",
];
const OUTSIDE: [&str; 7] = ["lib", "main", "fuzzing", "golden", "random", "released", "simulation"];

/// The room, the path and the code of each file of the program.
fn files() -> Vec<(usize, String, String)> {
    let with_room = rust_files("services/src").into_iter().filter_map(|file| {
        let path = name(&file);
        let room = path.trim_start_matches("services/src/").split(['/', '.']).next().unwrap();
        let is_test = ["tests.rs", "/simulation", "fake.rs"].iter().any(|word| path.contains(word));
        if is_test || OUTSIDE.contains(&room) {
            return None;
        }
        let room = ROOMS.iter().position(|known| *known == room).unwrap_or_else(|| panic!("{path} is in no room"));
        Some((room, path, without_comments(&code_without_tests(&file))))
    });
    with_room.collect()
}

#[test]
fn rooms_of_the_services_agent_import_downwards() {
    let mut imports = 0;
    for (room, path, code) in files() {
        for other in segments(&code, "crate::").into_iter().filter(|other| ROOMS.contains(other)) {
            assert!(ROOMS[..=room].contains(&other), "{path} must not use {other}");
            imports += 1;
        }
    }
    assert!(imports > 100, "{imports}");
}

#[test]
fn command_line_uses_no_docker_api_and_writes_use_no_engine() {
    for (room, path, code) in files() {
        let others: &[&str] = match ROOMS[room] {
            "cli" => &["docker_api", "engine"],
            "writes" => &["engine", "host::http"],
            _ => &[],
        };
        others.iter().for_each(|other| assert!(!code.contains(&format!("crate::{other}")), "{path} uses {other}"));
    }
}

#[test]
fn only_the_command_line_of_the_services_agent_prints() {
    for (room, path, code) in files() {
        assert!(ROOMS[room] == "cli" || !code.contains("println!"), "{path} has to use tracing");
    }
}

#[test]
fn model_and_planner_have_no_input_output_or_clock() {
    for (_, path, code) in files().into_iter().filter(|(room, ..)| ["model", "planner"].contains(&ROOMS[*room])) {
        for word in ["tokio", "std::fs", "std::process", "Instant", "SystemTime::now", "crate::host", "crate::engine"] {
            assert!(!code.contains(word), "{path} uses {word}");
        }
    }
}

/// Where JSON is parsed or written: the files of the model that read a stored text, the engine, the readers of `ip -j` and `nft -j`, the
/// writes of specs, and the Docker API.
const EDGES: [&str; 24] = [
    "model/attached.rs",
    "model/document.rs",
    "model/equality.rs",
    "model/fields.rs",
    "model/json.rs",
    "model/network.rs",
    "model/placement.rs",
    "model/public_errors.rs",
    "model/record.rs",
    "model/schema.rs",
    "model/service.rs",
    "model/settings.rs",
    "model/stored.rs",
    "model/template/",
    "cluster/documents.rs",
    "engine/",
    "host/tools.rs",
    "mesh/links.rs",
    "mesh/narrow_rules.rs",
    "mesh/other_firewalls.rs",
    "mesh/return_path.rs",
    "writes/",
    "status/docker_json.rs",
    "docker_api/",
];

#[test]
fn untyped_json_stays_at_the_edges_of_the_services_agent() {
    let is_untyped = |code: &str| {
        code.split(|c: char| !c.is_alphanumeric() && c != '!').any(|word| ["Value", "json!"].contains(&word))
    };
    let untyped: Vec<_> = files().into_iter().filter(|(.., code)| is_untyped(code)).map(|(_, path, _)| path).collect();
    for path in &untyped {
        assert!(EDGES.iter().any(|edge| path.contains(edge)), "{path} has to use the types of the model");
    }
    for edge in EDGES {
        assert!(untyped.iter().any(|path| path.contains(edge)), "{edge} is no edge any more");
    }
}
