//! Three hosts with a Docker Engine each, and services on them.

use std::path::Path;

use crate::cluster::{Cluster, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm, pack};
use crate::machines::Machine;
use crate::skip::skip;

/// Commands that have to work on this machine.
pub(crate) const TOOLS: [&str; 3] = ["dockerd --version", "busybox true", "ldd --version"];

/// Gives engines the image `small`, with busybox.
pub(crate) fn import_small<'a>(dir: &Path, engines: impl Iterator<Item = &'a Engine<'a>>) {
    // Health checks need a shell.
    std::fs::create_dir_all(dir.join("small/bin")).unwrap();
    std::os::unix::fs::symlink("busybox", dir.join("small/bin/sh")).unwrap();
    let archive = pack("/bin/busybox".as_ref(), &dir.join("small"));
    for engine in engines {
        engine.run(&format!("import -c 'ENTRYPOINT [\"/bin/busybox\"]' {archive} small"));
    }
}

/// As [`on_three_hosts`], with the programs of a folder, on three managers that can be switched off.
pub(crate) fn on_three_machines(programs: &Path, test: impl FnOnce(&mut [Machine<'_>])) {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), programs);
    cluster.hosts[0].ctl("node promote --wait swarm2 swarm3");
    let (_, mut machines) = Machine::start_all(&mut cluster);
    import_small(dir.path(), machines.iter().map(|machine| &machine.engine));
    test(&mut machines);
}

/// Starts three hosts with engines and agents. All engines have the image `small`, with busybox. Skips the test if this machine lacks a
/// program.
pub(crate) fn on_three_hosts(test: impl FnOnce(&Cluster, &[Engine<'_>], &mut [Swarm<'_>])) {
    on_three_hosts_with(&[], test);
}

/// The same with options for the agents.
pub(crate) fn on_three_hosts_with(
    flags: &'static [&'static str],
    test: impl FnOnce(&Cluster, &[Engine<'_>], &mut [Swarm<'_>]),
) {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), present_programs());
    cluster.hosts.iter_mut().for_each(|host| host.agent_flags = flags);
    let engines: Vec<_> = cluster.hosts.iter().map(Engine::start).collect();
    import_small(dir.path(), engines.iter());
    let mut swarm: Vec<_> = engines.iter().map(Swarm::start).collect();
    test(&cluster, &engines, &mut swarm);
}

/// Waits until `service ls` shows these replicas.
#[track_caller]
pub(crate) fn wait_for_replicas(swarm: &Swarm<'_>, service: &str, replicas: &str) {
    wait_for(service, || {
        let listed = swarm.docker(&format!("service ls --filter name={service}"));
        if listed.contains(replicas) { Ok(()) } else { Err(swarm.docker(&format!("service ps --no-trunc {service}"))) }
    });
}

/// Runs a command in the container of a service's task on any of these engines.
#[track_caller]
pub(crate) fn exec(engines: &[Engine<'_>], service: &str, command: &str) -> String {
    let id = |engine: &Engine<'_>| engine.run(&format!("ps -q --filter name={service}"));
    let engine = engines.iter().find(|engine| !id(engine).is_empty()).unwrap();
    engine.run(&format!("exec {} {command}", id(engine)))
}
