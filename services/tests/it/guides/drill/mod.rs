//! The drill: the tutorial's cluster goes through deploys, reboots and failures, while visitors use its site.
//!
//! The page's own commands and files build the cluster, from the real packages, on machines with systemd and Docker. The drill judges what
//! the visitors notice and which alerts arrive. With `--nocapture`, it prints the table of `docs/benchmarks.md`.
//!
//! `GOSSIPD_DRILL=reboot,power-cut` selects some of the [`EVENTS`]. With `upgrade`, the cluster begins with the released version.
//!
//! | module | part |
//! |---|---|
//! | `booted` | the machines |
//! | `events` | what happens to them |
//! | `recipes` | a test of its own: the recipes of the manual, on the same machines |
//! | `sidecar` | a test of its own, which `GOSSIPD_DRILL=sidecar` selects: the tutorial for machines without containers |
//! | `verdict` | what visitors and operators may notice |

mod booted;
mod events;
mod recipes;
mod sidecar;
mod verdict;

use std::path::Path;
use std::time::{Instant, SystemTime};
use std::{fs, mem};

use testkit::packages::{BOTH, Packages};
use testkit::turn::Turn;

use self::booted::Booted;
use self::events::EVENTS;
use self::verdict::{Excused, Expected, Outcome};
use super::internet::{ALL, Internet, ORDERS_MAX, TOOLS};
use super::story::{Step, Terminal as _, block, steps};
use super::tutorial_step;
use super::visitors::Visitors;
use crate::cluster::{present_programs, unmet_requirement, wait_for};
use crate::hosts;
use crate::released_programs::released_programs;
use crate::skip::skip;

const VARIABLE: &str = "GOSSIPD_DRILL";
/// Selects all events of the sidecar tutorial.
const SIDECAR: &str = "sidecar";
const MORE_TOOLS: [&str; 7] = [
    "systemctl --version",
    "dockerd --version",
    "ufw version",
    "script --version",
    "curl --version",
    "cargo-deb --version",
    "/usr/bin/redis-server --version",
];
/// The Docker client for the engine of a machine, not for the cluster.
const ENGINE: &str = "docker --context default";

struct Drill<'a> {
    machines: Vec<Booted<'a>>,
    internet: &'a Internet<'a>,
    /// The packages of the version under test.
    packages: &'a Path,
    /// The Unix time at which the last event has begun, for the logs.
    last_start: u64,
    rows: Vec<String>,
    faults: Vec<String>,
}

impl<'a> Drill<'a> {
    fn new(machines: Vec<Booted<'a>>, internet: &'a Internet<'a>, packages: &'a Path) -> Self {
        Self { machines, internet, packages, last_start: 0, rows: Vec::new(), faults: Vec::new() }
    }

    fn machine(&mut self, number: usize) -> &mut Booted<'a> {
        &mut self.machines[number - 1]
    }

    #[track_caller]
    fn run(&self, number: usize, script: &str) -> String {
        self.machines[number - 1].run(script).unwrap_or_else(|error| panic!("swarm{number}: {script}: {error}"))
    }

    fn follow(&mut self, page: &str) {
        let mut token = String::new();
        for step in steps(page) {
            match step {
                Step::Boot(host) => self.machines[host].boot(),
                Step::PowerCut(host) => self.machines[host].cut_power(),
                Step::File(script) => _ = self.run(1, &script),
                Step::Command(command) => {
                    let machine = &self.machines[command.host];
                    if command.line.contains("install.sh") {
                        command.install(machine, &mut token);
                    } else {
                        command.type_in(machine);
                    }
                }
            }
        }
    }

    /// Follows the tutorial with the packages in this folder. Its reboots and its power cut are among the events.
    fn build(&mut self, packages: &Path) {
        for machine in &mut self.machines {
            machine.upload(packages);
            machine.boot();
            machine.run(&format!("ufw --force reset\n{}", self.internet.connect_script())).unwrap();
        }

        let version = self.run(1, "dpkg-deb --field packages/gossipd_*.deb Version | cut -d - -f 1");
        for number in 1..=3 {
            self.follow(&tutorial_step(number).replace(env!("CARGO_PKG_VERSION"), version.trim()));
        }
        self.follow(Internet::tutorial_step(5).split_once("**No request fails").unwrap().0);
        self.start_notifiers();
        self.wait_until_whole();
    }

    fn start_notifiers(&mut self) {
        let alerts = Internet::tutorial_step(6);
        for number in ALL {
            self.run(number, &format!("cat >ops <<'end'\n{}end", block(&alerts, "sh")));
            self.follow(&alerts.replace("root@swarm1", &format!("root@swarm{number}")));
        }
        let senders: Vec<_> = self.internet.providers.state().alerts.drain(..).map(|alert| alert.sender).collect();
        assert_eq!(senders, ALL, "the test messages");
    }

    /// The ids of the containers of a service that run on a machine.
    fn containers(&self, number: usize, service: &str) -> Vec<String> {
        let filter = format!("--filter label=com.docker.swarm.service.name={service}");
        self.run(number, &format!("{ENGINE} ps --quiet {filter}")).lines().map(str::to_owned).collect()
    }

    /// Waits until all tasks serve, and no machine reports a finding, except that a machine has failed three times.
    #[track_caller]
    fn wait_until_whole(&self) {
        let check = format!(
            "{ENGINE} ps | grep '(healthy).*shop_traefik'; gossipctl status || true
             docker service ls --format '{{{{.Name}}}} {{{{.Replicas}}}}'"
        );
        let lines = ["shop_db 1/1", "shop_traefik 3/3", "shop_web 3/3"];
        for machine in &self.machines {
            wait_for(&format!("a whole cluster on {}", machine.name()), || {
                let output = machine.run(&check)?;
                let is_calm = output.contains("Findings:   none")
                    || output.contains("0 problems, 1 warning\n") && output.contains("members-flapping");
                if is_calm && lines.iter().all(|line| output.contains(line)) { Ok(()) } else { Err(output) }
            });
        }
    }

    /// Runs an event beside the visitors until the cluster is whole again, and judges it.
    fn observe(&mut self, title: &str, expected: Expected, event: impl FnOnce(&mut Self) -> Excused) {
        let visitors = Visitors::start(self.internet);
        let start = Instant::now();
        let unix_time = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        self.last_start = unix_time.as_secs();
        println!("{title}, at {unix_time:.2?}");

        let excused = event(self);
        self.wait_until_whole();
        let requests = visitors.finish();
        let alerts = mem::take(&mut self.internet.providers.state().alerts);

        let outcome = Outcome { title: title.to_owned(), start, excused, expected, requests, alerts };
        let faults = outcome.faults();
        println!("{}", [vec![outcome.row()], outcome.alert_lines(), faults.clone()].concat().join("\n"));
        if !faults.is_empty() {
            self.print_journals();
        }
        self.rows.push(outcome.row());
        self.faults.extend(faults);
    }

    fn print_journals(&self) {
        for machine in &self.machines {
            println!("---- the journal of {}\n{}", machine.name(), machine.journal(self.last_start));
        }
    }
}

impl Drop for Drill<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{:#?}", self.internet.providers.state().alerts);
            self.print_journals();
        }
    }
}

fn selected_events() -> Vec<&'static str> {
    let all: Vec<_> = EVENTS.map(|(name, _)| name).into_iter().chain([SIDECAR]).collect();
    let Ok(selection) = std::env::var(VARIABLE) else { return all };
    let known = |name: &str| {
        let found = all.iter().copied().find(|known| *known == name);
        found.unwrap_or_else(|| panic!("{VARIABLE}: unknown event '{name}': expected some of {}", all.join(",")))
    };
    selection.split(',').map(known).collect()
}

#[test]
fn site_survives_each_event_on_each_machine_and_only_failures_trigger_alerts() {
    if let Some(reason) = unmet_requirement(&[&TOOLS[..], &MORE_TOOLS].concat()) {
        return skip(&reason);
    }
    let Some(released) = released_programs() else { return };
    let selected = selected_events();
    if selected == [SIDECAR] {
        return;
    }
    let _turn = Turn::take();
    let present = Packages::present(present_programs(), BOTH);
    let released = selected.contains(&"upgrade").then(|| Packages::released(&released));
    if let Some(released) = &released {
        // The tutorial shows what today's script prints and asks.
        fs::copy(present.folder().join("install.sh"), released.folder().join("install.sh")).unwrap();
    }

    let dir = tempfile::tempdir().unwrap();
    let switch = hosts::switch().unwrap();
    let outside = hosts::connected(&switch, 9, "client", "").unwrap();
    let internet = Internet::start(&outside, &dir.path().join("internet"));
    let machines = ALL.map(|number| Booted::install(&switch, dir.path(), number, &internet.dir)).into();
    let packages = present.folder();
    let mut drill = Drill::new(machines, &internet, &packages);
    drill.build(&released.as_ref().unwrap_or(&present).folder());

    for (name, event) in EVENTS {
        if selected.contains(&name) {
            event(&mut drill);
        }
    }
    // That event is the last one, and allows any alerts.
    if !selected.contains(&"two-power-cuts") {
        drill.wait_for_late_alerts();
    }

    // The database has kept its value.
    assert_eq!(drill.run(2, "docker run --rm --network shop_default redis redis-cli -h db get greeting"), "hello\n");

    println!("\n{}\n{}", Outcome::HEADER, drill.rows.join("\n"));
    let faults = mem::take(&mut drill.faults);
    drop(drill);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(internet.orders() <= ORDERS_MAX, "{} orders", internet.orders());
}
