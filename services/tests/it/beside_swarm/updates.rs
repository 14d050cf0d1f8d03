//! Updates: which containers survive, and in which order tasks stop and start.

use std::collections::BTreeSet;
use std::thread;

use super::steps::{RUN, Side};
use crate::cluster::wait_for;

/// Options with which each failure of a new task causes a rollback. A busy engine reports a failure seconds late, and a Swarm
/// ignores one that comes after the time of `--update-monitor`.
const ROLLS_BACK: &str = "--update-failure-action rollback --update-monitor 1h --rollback-monitor 1s";

scenarios! {
    shared;
    update_of_a_single_replica_stops_first: |side| update_order(side, "plain", "");
    update_with_a_folder_of_the_host_stops_first:
        |side| update_order(side, "folder", "--mount type=bind,source=/run,target=/data");
    update_with_a_volume_stops_first:
        |side| update_order(side, "volume", "--mount type=volume,source=data,target=/data");
    update_with_at_most_one_task_on_a_node_stops_first: |side| update_order(side, "single", "--replicas-max-per-node 1");
    update_of_a_global_service_stops_first: |side| update_order(side, "global", "--mode global");
    update_with_a_fixed_host_name_stops_first: |side| update_order(side, "named", "--hostname db");
    update_with_a_port_of_the_node_stops_first:
        |side| update_order(side, "port", "--publish mode=host,published=9001,target=9001");
    update_with_a_folder_starts_first_if_the_user_asks:
        |side| update_order(side, "asked", "--update-order start-first --mount type=bind,source=/run,target=/data");
    update_that_fails_rolls_back_and_other_tasks_run_on: rollback;
    update_of_the_only_task_that_fails_rolls_back: rollback_of_one;
    update_that_tolerates_failures_completes: update_with_failures;
    stack_that_is_deployed_without_one_service_keeps_the_other: redeploy;
}

/// In which order an update replaces the task.
fn update_order(side: &Side<'_>, name: &str, options: &str) -> String {
    let before = side.create(name, 1, &format!("{options} {RUN}"));
    side.docker(&format!("service update --detach --env-add V=2 {name}"));
    side.wait_for_new(name, &before, 1);
    let events = side.events(name, 3);
    side.docker(&format!("service rm {name}"));
    events.replacen("start ", "start, update: ", 1)
}

/// Waits for the end of an update, or of its rollback. Returns the state.
#[track_caller]
fn end_of_update(side: &Side<'_>, name: &str) -> String {
    wait_for("the end of the update", || {
        // A Swarm has no state until it begins the update.
        let format = "'{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}'";
        let state = side.docker(&format!("service inspect --format {format} {name}"));
        let is_going_on = matches!(state.as_str(), "" | "updating" | "rollback_started");
        if is_going_on { Err(state + &side.docker(&format!("service ps --no-trunc {name}"))) } else { Ok(state) }
    })
}

fn rollback(side: &Side<'_>) -> String {
    let run = "small sh -c '[ $V = bad ] && exit 1; trap exit TERM; /bin/busybox sleep 1000 & wait'";
    // The update waits after its first task, however late the engine reports the failure.
    let options = format!("--replicas 6 --env V=good --update-delay 1h {ROLLS_BACK}");
    let before = side.create("rolled", 6, &format!("{options} {run}"));
    side.docker("service update --detach --env-add V=bad rolled");
    let state = end_of_update(side, "rolled");
    let after = wait_for("six containers", || {
        let now = side.containers("rolled");
        if now.len() == 6 { Ok(now) } else { Err(now.len().to_string()) }
    });
    side.docker("service rm rolled");
    // With `start-first`, the first task runs on too if the new one fails soon enough.
    match before.difference(&after).count() {
        0 | 1 => format!("{state}, other tasks run on"),
        replaced => format!("{state}, {replaced} tasks restart"),
    }
}

/// An update whose tasks end at once. Returns how it ends.
fn failing_update(side: &Side<'_>, name: &str, count: usize, options: &str) -> String {
    let run = "small sh -c '[ $V = $(/bin/busybox hostname) ] || [ $V = bad ] && exit 1; trap exit TERM; \
        /bin/busybox sleep 1000 & wait'";
    let watched = "--env V=good --restart-delay 60s --update-order stop-first";
    side.create(name, count, &format!("--replicas {count} {watched} {options} {run}"));
    // Of two tasks, one fails.
    let value = if count == 1 { "bad" } else { "task-1" };
    side.docker(&format!("service update --detach --env-add V={value} {name}"));
    let state = end_of_update(side, name);
    side.docker(&format!("service rm {name}"));
    state
}

fn rollback_of_one(side: &Side<'_>) -> String {
    failing_update(side, "lonely", 1, ROLLS_BACK)
}

fn update_with_failures(side: &Side<'_>) -> String {
    let slots = "--hostname task-{{.Task.Slot}}";
    let ways = [("continue", "--update-failure-action continue"), ("0.5", "--update-max-failure-ratio 0.5")];
    let ends = thread::scope(|scope| {
        let runs = ways.map(|(way, options)| {
            let name = format!("failing-{}", way.replace('.', "-"));
            (
                way,
                scope.spawn(move || failing_update(side, &name, 2, &format!("{slots} --update-monitor 1s {options}"))),
            )
        });
        runs.map(|(way, run)| format!("{way}: {}", run.join().unwrap()))
    });
    ends.join(", ")
}

const STACK: &str = "
version: '3.8'
services:
  app:
    image: small
    command: sh -c 'trap exit TERM; /bin/busybox sleep 1000 & wait'
    environment: { Z: 1, A: 2 }
    volumes: ['/run:/z', 'data:/a', '/tmp:/m:ro']
volumes: { data: {} }
";

fn redeploy(side: &Side<'_>) -> String {
    let options = "--detach --prune --resolve-image never --with-registry-auth";
    let deploy = |text: &str| {
        side.docker(&format!(
            "stack deploy {options} --compose-file {} again",
            side.write("again.yaml", text).display()
        ));
    };
    deploy(&STACK.replace("volumes: {", "  old: { image: small, command: sleep 1000 }\nvolumes: {"));
    let before = side.wait_for_new("again_app", &BTreeSet::new(), 1);
    deploy(STACK);
    let outcome = side.stays("again_app", &before);
    let services = side.docker("stack services --format {{.Name}} again");
    side.remove_stack("again");
    format!("{outcome}, {services}")
}
