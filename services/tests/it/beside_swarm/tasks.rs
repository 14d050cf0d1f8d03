//! Tasks that fail, end or are paused.

use std::fs;
use std::thread;
use std::time::Duration;

use super::steps::{RUN, Side};
use crate::cluster::wait_for;

scenarios! {
    shared;
    client_tells_of_an_image_that_does_not_exist:
        |side| message(side, "mistyped", "10.130.0.9:5000/mistyped:1", &["No such image", "not found"]);
    client_tells_of_a_program_that_ends_at_once:
        |side| message(side, "ending", "small false", &["non-zero exit (1)", "Detected task failure"]);
    task_survives_docker_commit: commit;
    task_survives_docker_pause: pause;
    ended_tasks_have_their_exit_codes: exit_codes;
}

/// Whether the client that creates a service tells of its failure, in one of these ways.
fn message(side: &Side<'_>, name: &str, image: &str, causes: &[&str]) -> String {
    let log = side.write(&format!("{name}.log"), "");
    let client = side.start(&log, &format!("service create --name {name} {image}"));
    wait_for("the cause", || {
        let printed = fs::read_to_string(&log).unwrap();
        if causes.iter().any(|cause| printed.contains(cause)) { Ok(()) } else { Err(printed) }
    });
    drop(client);
    side.docker(&format!("service rm {name}"));
    "tells of the failure".to_owned()
}

fn commit(side: &Side<'_>) -> String {
    let before = side.create("committed", 1, RUN);
    side.engine.run(&format!("commit {} backup", before.first().unwrap()));
    let outcome = side.stays("committed", &before);
    side.docker("service rm committed");
    outcome.to_owned()
}

fn pause(side: &Side<'_>) -> String {
    let before = side.create("paused", 1, RUN);
    let container = before.first().unwrap();
    side.engine.run(&format!("pause {container}"));
    thread::sleep(Duration::from_secs(5));
    let count = side.containers("paused").len();
    let resumed = side.engine.try_run(&format!("unpause {container}"));
    let outcome =
        format!("paused: {count} container; then: {}", resumed.map_or("gone", |_| side.stays("paused", &before)));
    side.docker("service rm paused");
    outcome
}

fn exit_codes(side: &Side<'_>) -> String {
    let codes = [("failing", 3), ("working", 0)];
    codes.map(|(name, code)| side.end_of(name, &format!("small sh -c 'exit {code}'"))).join(", ")
}
