//! Three databases with default stack files meet one event: on a named volume, in a local folder, and in a shared folder.
//!
//! Each event gets a cluster of its own, with three managers, and as many clusters run at once as there are processors. All databases
//! begin on the second host. Each host has a client for each database, so a server that is cut off still gets rows.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, sleep};
use std::time::Duration;

use testkit::services::cluster::{Cluster, wait_for};
use testkit::services::machines::Machine;

use super::{Client, Confirmed, Writers, lab_dir, pack_image};

/// The host on which the databases begin.
const VICTIM: usize = 1;
/// Longer than any wait for a silent node.
const OUTAGE: Duration = Duration::from_secs(40);

/// The names of the stacks, which tell where their data is.
const STACKS: [&str; 3] = ["volume", "local", "shared"];

#[derive(Debug, Clone, Copy)]
enum Event {
    Deploy,
    Rename,
    Drain,
    Reboot,
    PowerCut,
    Cut(u64),
    StoppedGossipd,
}

const EVENTS: [(&str, Event); 8] = [
    ("deploy", Event::Deploy),
    ("rename", Event::Rename),
    ("drain", Event::Drain),
    ("reboot", Event::Reboot),
    ("power-cut", Event::PowerCut),
    ("cut-8s", Event::Cut(8)),
    ("cut-40s", Event::Cut(40)),
    ("stopped-gossipd", Event::StoppedGossipd),
];

/// What differs between two versions of the stack files.
#[derive(Clone, Copy)]
struct Release {
    service: &'static str,
    number: u32,
    /// The port of the first stack.
    port: u16,
}

const FIRST: Release = Release { service: "db", number: 1, port: super::PORT };

struct Lab<'a> {
    dir: &'a Path,
    cluster: &'a Cluster,
    machines: Vec<Machine<'a>>,
    release: Release,
}

impl Lab<'_> {
    fn stack_file(&self, stack: &str, port: u16, Release { service, number, .. }: Release) -> String {
        let folder = self.dir.join(stack).display().to_string();
        let source = if stack == "volume" { "data" } else { &folder };
        // The agents would know a file server by its file system. This folder is on a disk.
        let labels = if stack == "shared" { "gossipd.volumes=shared" } else { "" };
        // The official image has that stop signal.
        format!(
            "version: '3.8'
services:
  {service}:
    image: base
    command: [/bin/sh, /server]
    stop_signal: SIGINT
    environment: [RELEASE={number}]
    ports: ['{port}:5432']
    volumes: ['/usr:/usr:ro', '/usr/lib:/lib:ro', '/usr/lib64:/lib64:ro', '{source}:/data']
    deploy: {{ labels: [{labels}] }}
volumes: {{ data: {{}} }}
"
        )
    }

    /// Returns whether the cluster has accepted all stacks.
    fn deploy(&self, release: Release, options: &str) -> bool {
        let mut is_accepted = true;
        for (port, stack) in (release.port..).zip(STACKS) {
            let file = self.dir.join(format!("{stack}.yaml"));
            fs::write(&file, self.stack_file(stack, port, release)).unwrap();
            let line = format!("stack deploy --resolve-image never {options} -c {} {stack}", file.display());
            let manager = &self.machines[0];
            is_accepted &= manager.host.namespace.sh(&format!("{} {line}", manager.swarm.command())).is_ok();
        }
        is_accepted
    }

    fn set_availability(&self, host: usize, availability: &str) {
        self.machines[0].host.ctl(&format!("node update --availability {availability} {}", self.machines[host].name()));
    }

    /// The containers of a stack, each with its host.
    fn containers(&self, stack: &str) -> Vec<(usize, String)> {
        let service = format!("{stack}_{}", self.release.service);
        let of = |(n, machine): (usize, &Machine<'_>)| machine.containers(&service).into_iter().map(move |id| (n, id));
        self.machines.iter().enumerate().flat_map(of).collect()
    }

    /// Deploys a release, and waits until each stack has one new container.
    fn replace(&mut self, release: Release, options: &str) {
        let before = STACKS.map(|stack| self.containers(stack));
        assert!(self.deploy(release, options), "a deploy is refused");
        self.release = release;
        for (stack, before) in STACKS.into_iter().zip(before) {
            wait_for(&format!("a new server of {stack}"), || match &self.containers(stack)[..] {
                [one] if !before.contains(one) => Ok(()),
                _ => Err(self.machines[0].sh("gossipctl status")),
            });
        }
    }

    fn suffer(&mut self, event: Event) {
        let link = |how: &str| self.cluster.switch.sh(&format!("ip link set p1n{} {how}", VICTIM + 1)).unwrap();
        match event {
            Event::Deploy => self.replace(Release { number: 2, ..FIRST }, ""),
            Event::Rename => {
                // With the same port, the deploy would be refused for that reason.
                self.deploy(Release { service: "pg", port: FIRST.port + 10, ..FIRST }, "");
                sleep(Duration::from_secs(15));
                self.replace(Release { service: "pg", ..FIRST }, "--prune");
            }
            Event::Drain => {
                self.set_availability(VICTIM, "drain");
                sleep(Duration::from_secs(15));
                self.set_availability(VICTIM, "active");
            }
            Event::Reboot => {
                let victim = &mut self.machines[VICTIM];
                victim.announce_shutdown();
                victim.wait_for_text("gossipctl node inspect self", "gossipd.shutdown");
                victim.swarm.agent = None;
                victim.engine.stop();
                victim.daemon = None;
                sleep(OUTAGE);
                victim.boot();
            }
            Event::PowerCut => {
                self.machines[VICTIM].power_off();
                sleep(OUTAGE);
                self.machines[VICTIM].boot();
            }
            Event::Cut(seconds) => {
                link("nomaster");
                sleep(Duration::from_secs(seconds));
                link("master br1");
            }
            Event::StoppedGossipd => {
                self.machines[VICTIM].daemon = None;
                sleep(OUTAGE);
                self.machines[VICTIM].restart_daemon();
            }
        }
    }
}

/// Waits until each client has written further rows.
fn wait_for_rows(writers: &[Arc<Confirmed>]) {
    let counts = || writers.iter().map(|writer| writer.count.load(Ordering::Relaxed)).collect::<Vec<_>>();
    let before = counts();
    wait_for("new rows", || {
        let now = counts();
        if now.iter().zip(&before).all(|(now, before)| *now > before + 20) { Ok(()) } else { Err(format!("{now:?}")) }
    });
}

/// Gives each host a folder `local` of its own, and all hosts the folder `shared`.
fn create_folders(dir: &Path, cluster: &Cluster) {
    for folder in ["local", "shared"] {
        fs::create_dir(dir.join(folder)).unwrap();
    }
    for host in &cluster.hosts {
        let own = host.dir.join("local");
        fs::create_dir(&own).unwrap();
        host.namespace.sh(&format!("mount --bind {} {}", own.display(), dir.join("local").display())).unwrap();
    }
}

/// Runs one event. Returns a line for each database.
fn run_event(programs: &Path, (name, event): (&str, Event)) -> Vec<String> {
    let dir = lab_dir();
    let mut cluster = Cluster::new(dir.path(), programs);
    cluster.hosts[0].ctl("node promote swarm2 swarm3");
    create_folders(dir.path(), &cluster);
    let archive = pack_image(dir.path());
    let (cluster, machines) = Machine::start_all(&mut cluster);
    for machine in &machines {
        machine.engine.run(&format!("import {archive} base"));
    }
    let mut lab = Lab { dir: dir.path(), cluster, machines, release: FIRST };

    let others = || (0..cluster.hosts.len()).filter(|host| *host != VICTIM);
    others().for_each(|host| lab.set_availability(host, "pause"));
    lab.replace(FIRST, "");
    others().for_each(|host| lab.set_availability(host, "active"));

    let of_port = |port| cluster.hosts.iter().map(move |host| Client::on_host(host, port));
    let clients: Vec<_> = (FIRST.port..).take(STACKS.len()).flat_map(of_port).collect();
    let databases = || clients.chunks(cluster.hosts.len()).map(|clients| &clients[0]);
    // A server that has started empty has lost its table, too.
    let create_tables = || databases().for_each(|client| _ = client.ask(super::CREATE_TABLE));
    create_tables();

    let writers: Vec<_> = clients.iter().map(|_| Arc::new(Confirmed::default())).collect();
    thread::scope(|scope| {
        let _running = Writers(&writers);
        for ((number, client), writer) in (1..).zip(&clients).zip(&writers) {
            scope.spawn(move || client.write(number, writer));
        }
        wait_for_rows(&writers);
        lab.suffer(event);
        create_tables();
        wait_for_rows(&writers);
    });

    // A running server can answer from its memory, although another server has destroyed its files.
    lab.replace(Release { number: 3, ..lab.release }, "");
    let of_stacks = STACKS.into_iter().zip(databases()).zip(writers.chunks(cluster.hosts.len()));
    let line = |((stack, client), writers): ((&str, &Client<'_>), &[Arc<Confirmed>])| {
        let found: BTreeSet<u64> = client.ask("select i from t").lines().map(|row| row.parse().unwrap()).collect();
        let confirmed: Vec<_> = writers.iter().flat_map(|writer| writer.rows.lock().unwrap().clone()).collect();
        let lost = confirmed.iter().filter(|row| !found.contains(row)).count();
        let place = if lab.containers(stack).iter().all(|(host, _)| *host == VICTIM) { "stays" } else { "moves" };
        format!("{name}, {stack}: {lost} of {} confirmed rows are lost; the server {place}", confirmed.len())
    };
    of_stacks.map(line).collect()
}

/// Prints the matrix. `words`: the names of some events select these.
pub(super) fn run(programs: &Path, words: &[String]) {
    let is_named = |name: &str| words.iter().any(|word| word == name);
    let runs_all = !EVENTS.iter().any(|(name, _)| is_named(name));
    thread::scope(|scope| {
        for event in EVENTS.into_iter().filter(|(name, _)| runs_all || is_named(name)) {
            scope.spawn(move || println!("{}", run_event(programs, event).join("\n")));
        }
    });
}
