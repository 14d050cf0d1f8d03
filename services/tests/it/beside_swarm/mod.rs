//! The same commands on a real Docker Swarm and on gossipd: what users see has to be the same, but for the differences that the
//! manual names.
//!
//! | file | content |
//! |---|---|
//! | `updates`, `tasks`, `jobs`, `network`, `options` | the table of scenarios, with what a Swarm does |
//! | `scenario` | a row of the table |
//! | `steps` | what a scenario does on one of the two sides |
//!
//! Each side has one node with a Docker Engine. The Swarm publishes ports with `mode=host`, as its routing mesh needs IPVS. The other
//! side has a second node, which runs no tasks.
//!
//! `SCENARIO=rollback cargo test ...` runs only the scenarios whose names contain the word.

mod jobs;
mod network;
mod options;
mod scenario;
mod steps;
mod tasks;
mod updates;

use std::any::Any;
use std::fs;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use self::scenario::{Gossipd, Scenario};
use self::steps::Side;
use crate::cluster::{Cluster, Running, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm, pack, start_registry};
use crate::hosts::{self, Namespace};
use crate::skip::skip;

/// Number of the host with the Swarm.
const SWARM: usize = 4;
/// Number of scenarios that run at once.
const AT_ONCE: usize = 4;
/// The start of the result of a scenario that has not reached its end.
const PANICKED: &str = "the scenario has panicked: ";
const MANUAL: &str = include_str!("../../../../docs/services.md");

/// Runs a scenario on both sides. Returns what is wrong.
fn compare(scenario: &Scenario, sides: &[Side<'_>; 2]) -> Option<String> {
    let begun = Instant::now();
    let [(on_swarm, swarm_s), (on_gossipd, gossipd_s)] = thread::scope(|scope| {
        let run = |side| ((scenario.run)(side), begun.elapsed().as_secs());
        let runs = sides.each_ref().map(|side| scope.spawn(move || run(side)));
        runs.map(|run| {
            let failure = |cause: Box<dyn Any + Send>| cause.downcast_ref::<String>().cloned().unwrap_or_default();
            run.join().unwrap_or_else(|cause| (format!("{PANICKED}{}", failure(cause)), begun.elapsed().as_secs()))
        })
    });
    println!("{}\n  Swarm, {swarm_s} s:   {on_swarm}\n  gossipd, {gossipd_s} s: {on_gossipd}", scenario.name);
    let of_swarm = if scenario.swarm.is_empty() { &on_swarm } else { scenario.swarm };
    let (of_gossipd, sentence) = match scenario.gossipd {
        Gossipd::Same => (of_swarm, ""),
        Gossipd::Differs { result, manual } => (result, manual),
    };
    // Two sides that fail in the same way are not alike.
    let wrong = |side, result: &str, expected| {
        (result != expected || result.starts_with(PANICKED)).then(|| format!("{side}: {result}, not {expected}"))
    };
    let unexplained = || format!("docs/services.md does not say {sentence:?}");
    let found = [
        wrong("Swarm", &on_swarm, of_swarm),
        wrong("gossipd", &on_gossipd, of_gossipd),
        (!MANUAL.split_whitespace().collect::<Vec<_>>().join(" ").contains(sentence)).then(unexplained),
    ];
    let found: Vec<_> = found.into_iter().flatten().collect();
    (!found.is_empty()).then(|| format!("{}\n  {}", scenario.name, found.join("\n  ")))
}

/// Starts a name server on the host of the client, for both engines.
fn start_name_server(client: &Namespace, engines: [&Engine<'_>; 2]) -> Running {
    for engine in engines {
        let file = engine.host.dir.join("resolv.conf");
        fs::write(&file, steps::RESOLV_CONF).unwrap();
        engine.host.namespace.sh(&format!("mount --bind {} /etc/resolv.conf", file.display())).unwrap();
    }
    let role = [("ROLE", "names".to_owned()), ("ADDRESS", "10.130.0.9:53".to_owned())];
    Running::this_program(client, &engines[0].host.log("names.log"), &role)
}

#[test]
fn same_commands_have_the_same_effects_as_on_a_docker_swarm() {
    let tools = ["dockerd --version", "busybox true", "ldd --version", "docker-registry --version"];
    if let Some(reason) = unmet_requirement(&tools) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(dir.path(), present_programs(), 2);
    cluster.hosts[1].start_agent();
    let host = cluster.add_bare_host(dir.path(), SWARM);
    let engines = [Engine::start(&host), Engine::start(&cluster.hosts[0])];
    let _names = start_name_server(&cluster.client, engines.each_ref());
    let _registry = start_registry(&cluster.client, dir.path(), "");
    let root = dir.path().join("small");
    pack("/usr/bin/getent".as_ref(), &root);
    let archive = pack("/bin/busybox".as_ref(), &root);
    for engine in &engines {
        engine.run(&format!("import -c 'ENTRYPOINT [\"/bin/busybox\"]' {archive} small"));
    }
    let address = hosts::v4(SWARM);
    engines[0].run(&format!("swarm init --advertise-addr {address} --listen-addr {address}"));
    let agent = Swarm::start(&engines[1]);
    let swarm = format!("docker -H unix://{}/docker/sock", host.dir.display());
    let sides = [
        Side::new(&engines[0], swarm, &cluster.client, &[SWARM]),
        Side::new(&engines[1], agent.command(), &cluster.client, &[1, 2]),
    ];
    wait_for("the node of gossipd", || {
        let nodes = sides[1].try_docker("node ls --format '{{.EngineVersion}}'").text;
        if nodes.contains('.') { Ok(()) } else { Err(nodes) }
    });
    let wanted = std::env::var("SCENARIO").unwrap_or_default();
    let is_wanted = |scenario: &&Scenario| scenario.name.contains(&wanted);
    let together = [network::SCENARIOS, options::SCENARIOS, tasks::SCENARIOS, updates::SCENARIOS, jobs::SCENARIOS];
    let together = together.into_iter().flatten();
    let (waiting, wrong) = (Mutex::new(together.filter(is_wanted)), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                let next = || waiting.lock().unwrap().next();
                while let Some(scenario) = next() {
                    let found = compare(scenario, &sides);
                    wrong.lock().unwrap().extend(found);
                }
            });
        }
    });
    let mut wrong = wrong.into_inner().unwrap();
    wrong.extend(network::ALONE.iter().chain(options::ALONE).filter(is_wanted).filter_map(|one| compare(one, &sides)));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
