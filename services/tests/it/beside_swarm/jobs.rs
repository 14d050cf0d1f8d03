//! Jobs: services whose tasks end when their work is done.

use std::thread;
use std::time::Duration;

use super::steps::Side;
use crate::cluster::wait_for;

scenarios! {
    shared;
    job_with_three_completions_runs_two_at_once: completions;
    job_runs_again_with_each_update: again;
    global_job_runs_on_each_node: global;
    job_whose_program_fails_at_first_completes: fails_at_first;
    job_whose_program_always_fails_stays_incomplete: always_fails;
    task_of_a_job_that_fails_for_good_holds_up_no_other: fails_once,
        "0/1 (0/2 completed), 2 runs", "If a task of a job uses up `--restart-max-attempts`, the others go on.";
    options_that_jobs_do_not_have_are_refused: messages;
    jobs_of_a_stack_complete: stack;
}

/// What `service ls` shows of a service.
fn replicas(side: &Side<'_>, name: &str) -> String {
    side.docker(&format!("service ls --filter name={name} --format '{{{{.Replicas}}}}'"))
}

/// Waits until `service ls` ends so.
#[track_caller]
fn wait_for_replicas(side: &Side<'_>, name: &str, end: &str) -> String {
    wait_for(&format!("{name}: {end}"), || {
        let shown = replicas(side, name);
        if shown.ends_with(end) {
            Ok(shown)
        } else {
            Err(format!("{shown}\n{}", side.try_docker(&format!("service ps --no-trunc {name}")).text))
        }
    })
}

/// The containers of a service, also those that have ended.
fn all_containers(side: &Side<'_>, name: &str) -> Vec<String> {
    let filter = format!("--filter label=com.docker.swarm.service.name={name}");
    side.engine.run(&format!("ps --all --quiet {filter}")).lines().map(str::to_owned).collect()
}

/// How many times the program of a service has run, once it is so often.
#[track_caller]
fn runs(side: &Side<'_>, name: &str, least: usize) -> String {
    let count = wait_for(&format!("{least} runs of {name}"), || {
        let count = all_containers(side, name).len();
        if count >= least { Ok(count) } else { Err(count.to_string()) }
    });
    format!("{count} {}", if count == 1 { "run" } else { "runs" })
}

/// How many containers of a service have run at the same time.
fn most_at_once(side: &Side<'_>, name: &str) -> usize {
    let containers = all_containers(side, name).join(" ");
    let times =
        side.engine.run(&format!("inspect --format '{{{{.State.StartedAt}}}} {{{{.State.FinishedAt}}}}' {containers}"));
    let time = |text: &str| humantime::parse_rfc3339(text).unwrap();
    let spans: Vec<_> = times.lines().map(|line| line.split_once(' ').unwrap()).collect();
    let spans: Vec<_> = spans.into_iter().map(|(start, end)| time(start)..time(end)).collect();
    spans.iter().map(|span| spans.iter().filter(|other| other.contains(&span.start)).count()).max().unwrap()
}

fn completions(side: &Side<'_>) -> String {
    // The condition `any` means `on-failure` for a job.
    let options = "--replicas 3 --max-concurrent 2 --restart-condition any --restart-delay 100ms";
    let created =
        side.docker_until_done(&format!("service create --name batch --mode replicated-job {options} small sleep 1"));
    let is_limited = most_at_once(side, "batch") <= 2;
    let shown = side.docker("service ls --filter name=batch --format '{{.Mode}} {{.Replicas}}'");
    let node = side.docker("node ls --quiet --filter role=manager");
    let tasks = side.docker("service ps --no-trunc --format '{{.Name}} {{.DesiredState}} {{.CurrentState}}' batch");
    let tasks = tasks.replace(&node, "NODE");
    let mut tasks: Vec<_> = tasks.lines().map(|line| line.split(' ').take(3).collect::<Vec<_>>().join(" ")).collect();
    tasks.sort();
    side.docker("service rm batch");
    let is_told = created.contains("job complete");
    format!("job complete: {is_told}, {shown}, at most 2 at once: {is_limited}, {}", tasks.join(", "))
}

fn again(side: &Side<'_>) -> String {
    let iteration = || {
        let shown = side.docker("service inspect --format '{{.JobStatus.JobIteration.Index}}' repeated");
        shown.parse::<u64>().unwrap()
    };
    side.docker_until_done("service create --name repeated --mode replicated-job small true");
    let mode = side.docker("service inspect --format '{{json .Spec.Mode}}' repeated");
    let mut shown = vec![format!("{mode} {}, {}", replicas(side, "repeated"), runs(side, "repeated", 1))];
    let mut iterations = vec![iteration()];
    for (name, command, least) in [
        ("force", "update --force repeated", 2),
        ("scale", "scale repeated=2", 4),
        ("rollback", "rollback repeated", 5),
    ] {
        side.docker_until_done(&format!("service {command}"));
        shown.push(format!("{name}: {}, {}", replicas(side, "repeated"), runs(side, "repeated", least)));
        iterations.push(iteration());
    }
    side.docker("service rm repeated");
    shown.push(format!("iterations go up: {}", iterations.is_sorted_by(|previous, next| previous < next)));
    shown.join("; ")
}

fn global(side: &Side<'_>) -> String {
    let shown = || side.docker("service ls --filter name=each --format '{{.Mode}} {{.Replicas}}'");
    side.docker_until_done("service create --name each --mode global-job small true");
    let (first, before) = (shown(), all_containers(side, "each"));
    side.docker_until_done("service update --force each");
    let has_run_again = all_containers(side, "each").iter().any(|container| !before.contains(container));
    let again = if has_run_again { "runs again" } else { "does not run" };
    let second = shown();
    side.docker("service rm each");
    format!("{first}, {} run; force: {second}, {again}", before.len())
}

fn fails_at_first(side: &Side<'_>) -> String {
    let run = "sh -c '[ -e /v/x ] && exit 0; /bin/busybox touch /v/x; exit 1'";
    let options = "--restart-delay 100ms --mount type=volume,source=tries,target=/v";
    side.docker_until_done(&format!("service create --name second --mode replicated-job {options} small {run}"));
    let tasks = side.docker("service ps --format '{{.DesiredState}} {{.CurrentState}}' second");
    let mut tasks: Vec<_> = tasks.lines().map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" ")).collect();
    tasks.sort();
    let shown = replicas(side, "second");
    side.docker("service rm second");
    format!("{shown}: {}", tasks.join(", "))
}

/// The state of a job some seconds after its program has run so often, and whether it runs once more.
fn settled(side: &Side<'_>, name: &str, options: &str, count: usize) -> String {
    side.docker(&format!("service create --detach --name {name} --mode replicated-job {options}"));
    // The containers don't tell it: one that is created and not yet started looks like one that has ended.
    wait_for(&format!("{count} failed tasks of {name}"), || {
        let tasks = side.docker(&format!("service ps --format '{{{{.CurrentState}}}}' {name}"));
        if tasks.matches("Failed").count() >= count { Ok(()) } else { Err(tasks) }
    });
    thread::sleep(Duration::from_secs(5));
    let shown = format!("{}, {}", replicas(side, name), runs(side, name, count));
    side.docker(&format!("service rm {name}"));
    shown
}

fn always_fails(side: &Side<'_>) -> String {
    settled(side, "never", "--restart-delay 100ms --restart-max-attempts 1 small false", 2)
}

fn fails_once(side: &Side<'_>) -> String {
    let count = if side.is_swarm() { 1 } else { 2 };
    settled(side, "once", "--restart-condition none --replicas 2 --max-concurrent 1 small false", count)
}

fn messages(side: &Side<'_>) -> String {
    side.docker("service create --detach --name refusing --mode global-job small true");
    let commands = [
        "service create --mode global-job --replicas 2 small true",
        "service create --mode global-job --max-concurrent 2 small true",
        "service create --mode replicated --max-concurrent 2 small true",
        "service create --mode replicated-job --update-delay 1s small true",
        "service create --mode replicated-job --rollback-delay 1s small true",
        "service scale refusing=3",
        "service update --replicas 3 refusing",
        "service update --update-delay 1s refusing",
    ];
    let printed = commands.map(|command| {
        let output = side.try_docker(command);
        format!("{command}: {} {}", output.code, output.text.trim())
    });
    side.docker("service rm refusing");
    printed.join("\n")
}

const STACK: &str = "
version: '3.8'
services:
  some: { image: small, command: 'true', deploy: { mode: replicated-job, replicas: 2 } }
  all: { image: small, command: 'true', deploy: { mode: global-job } }
";

fn stack(side: &Side<'_>) -> String {
    let file = side.write("jobs.yaml", STACK);
    side.docker(&format!("stack deploy --detach --resolve-image never --compose-file {} jobs", file.display()));
    wait_for_replicas(side, "jobs_some", "(2/2 completed)");
    wait_for_replicas(side, "jobs_all", "(1/1 completed)");
    let mut shown: Vec<_> = side
        .docker("stack services --format '{{.Name}} {{.Mode}} {{.Replicas}}' jobs")
        .lines()
        .map(str::to_owned)
        .collect();
    shown.sort();
    side.remove_stack("jobs");
    shown.join(", ")
}
