//! The rooms of the services agent, as in ARCHITECTURE.md.

use super::{code_without_tests, name, rust_files, segments, without_comments};

/// A room may use those before it.
const ROOMS: [&str; 15] = [
    "model",
    "host",
    "args",
    "engine",
    "planner",
    "cluster",
    "blobs",
    "dns",
    "mesh",
    "attached",
    "tasks",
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
