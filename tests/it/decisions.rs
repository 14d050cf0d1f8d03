//! Each way to make an endpoint and each decision of an operator, against each event on the machine: what another node sees.
//!
//! A manager observes one worker for each decision. Each worker joins by its configured token, and has an endpoint of each way.

use std::fs;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use gossipd::record::Status;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::fleet::{Family, Fleet, Host, can_run_fleet};
use crate::harness::{
    GOSSIPCTL, Node, Running, command, in_parallel, wait_for, wait_for_output, wait_for_status, wait_not_listed,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    Nothing,
    Disable,
    Drain,
    Remove,
    Leave,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Reload,
    Restart,
    Kill,
    CutLink,
    /// The services do not run yet.
    Reboot,
    /// They run, and `endpoint add -- COMMAND` has a new run.
    ServicesStart,
}

/// The tasks of the endpoints.
const WAYS: [&str; 4] = ["command", "lease", "file", "api"];
const DECISIONS: [Decision; 5] =
    [Decision::Nothing, Decision::Disable, Decision::Drain, Decision::Remove, Decision::Leave];

/// A column for each decision, and in it a letter for each way: `U`sable, `e`nabled without traffic, `d`isabled, `s`ick
/// (unhealthy), `-` not listed. `?` is any letter but `U` and `e`, as a lease without a holder ends after its grace time.
const TABLE: [(Event, [&str; 5]); 6] = [
    (Event::Reload, ["UUUU", "dddd", "eeee", "----", "----"]),
    (Event::Restart, ["UUUU", "dddd", "eeee", "----", "----"]),
    (Event::Kill, ["UUUU", "dddd", "eeee", "----", "----"]),
    (Event::CutLink, ["UUUU", "dddd", "eeee", "----", "----"]),
    (Event::Reboot, ["s?ss", "d?dd", "s?ss", "----", "----"]),
    (Event::ServicesStart, ["UUUU", "dUdd", "eeee", "----", "----"]),
];

/// Only the first check of a start runs within the test, so no later check hides a wrong state.
const SLOW: &str = "--check-interval 1h --check-timeout 1m";
const SERVICE: &str = "127.0.0.1:8500";

struct Worker<'a> {
    host: &'a mut Host,
    manager: &'a Node,
    decision: Decision,
    /// The service, and the holder of the lease.
    programs: Vec<Running>,
}

impl Worker<'_> {
    fn is_member(&self) -> bool {
        !matches!(self.decision, Decision::Remove | Decision::Leave)
    }

    fn ctl(&self, line: &str) {
        let output = self.host.node.ctl(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, 0, "{output:?}");
    }

    fn write_entry(&self, name: &str, keys: &str) {
        let dir = self.host.node.dir().join("services.d");
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(format!("{name}.toml")), format!("[[service]]\nname = '{name}'\nport = 80\n{keys}"))
            .unwrap();
    }

    fn start_services(&mut self) {
        let entry = self.host.namespace.entry();
        let lease = format!("endpoint add lease --port 80 --check-command true {SLOW} -- cat");
        // Any program that listens can stand for the service.
        for line in [format!("consul --listen {SERVICE}"), lease] {
            let mut program = command(&entry[0]);
            program.args(&entry[1..]).args([GOSSIPCTL, "--socket"]).arg(self.host.node.socket()).args(line.split(' '));
            program.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            self.programs.push(Running(program.spawn().unwrap()));
        }
        wait_for("the service", || {
            let sockets = self.host.namespace.run("ss -ltn");
            if sockets.contains(SERVICE) { Ok(()) } else { Err(sockets) }
        });
        wait_for_output(
            &self.host.node,
            &["endpoint", "ls", "--node", "self"],
            &format!("lease {} Enabled", self.host.node.name),
        );
    }

    fn register(&mut self) {
        self.start_services();
        let check = format!("tcp://{SERVICE}");
        self.ctl(&format!("endpoint add command --port 80 --check {check} {SLOW}"));
        self.write_entry("file", &format!("check = '{check}'\ncheck_interval = '1h'\ncheck_timeout = '1m'"));
        self.host.node.signal(Signal::SIGHUP);
        let labels = json!({ "gossipd.check": check, "gossipd.check.interval": "1h", "gossipd.check.timeout": "1m" });
        let body = json!({ "set": [{ "service": { "name": "api" }, "task": "api", "labels": labels }] });
        assert_eq!(self.host.node.post("/v1/networks/host/endpoints", &body.to_string()).status, 200);
        self.wait_until_seen("UUUU");
    }

    fn decide(&self) {
        let id = self.host.node.id();
        match self.decision {
            Decision::Nothing => {}
            Decision::Disable => self.ctl(&format!("endpoint disable --force --timeout 2m {}", WAYS.join(" "))),
            Decision::Drain => assert_eq!(self.manager.ctl(&["node", "drain", "--force", &id]).code, 0),
            Decision::Remove => {
                self.manager.ctl(&["node", "rm", "--force", &id]);
                wait_not_listed(self.manager, &id);
                wait_for_output(&self.host.node, &["status"], "removed");
            }
            Decision::Leave => self.ctl("leave --stay-out"),
        }
    }

    fn undergo(&mut self, event: Event) {
        // The manager lists this entry when the daemon has read its files, and all its earlier writes have arrived.
        let marker = format!("{event:?}-{}", self.host.number);
        self.write_entry(&marker, "");
        match event {
            Event::Reload => self.host.node.signal(Signal::SIGHUP),
            Event::Restart => self.host.node.terminate_and_restart(),
            Event::Kill => self.host.node.kill_and_restart(),
            Event::CutLink => {
                self.host.namespace.run("ip link set eth1 down");
                if self.is_member() {
                    wait_for_status(self.manager, &self.host.node.id(), Status::Down);
                }
                self.host.namespace.run("ip link set eth1 up");
                self.host.node.signal(Signal::SIGHUP);
            }
            Event::Reboot => {
                self.host.node.kill();
                self.programs.clear();
                self.host.namespace.sh("echo next >/run/boot; mount --bind /run/boot /proc/sys/kernel/random/boot_id");
                self.host.node.start();
            }
            Event::ServicesStart => {
                if self.is_member() {
                    self.start_services();
                }
                // In place of the next check, which is an hour away.
                self.host.node.terminate_and_restart();
            }
        }
        if self.is_member() {
            wait_for_output(self.manager, &["endpoint", "ls"], &marker);
        }
        // Time for a wrong step: the holder of the lease tries each 0.5 s, and a join begins at once.
        sleep(Duration::from_secs(1));
    }

    /// The letters of [`TABLE`], as the manager lists the endpoints at this machine's address.
    fn seen(&self) -> String {
        let address = format!("{}/32", self.host.v4());
        let [all, usable] = ["", "?usable=true"].map(|query| self.manager.get(&format!("/v1/endpoints{query}")).json());
        let letter = |way: &&str| {
            let states = [&all, &usable].map(|list| {
                let mut endpoints = list["endpoints"].as_array().unwrap().iter();
                endpoints.find(|endpoint| endpoint["task"] == *way && endpoint["addresses"][0] == address)?["state"]
                    .as_str()
            });
            match states {
                [_, Some(_)] => 'U',
                [Some("enabled"), _] => 'e',
                [Some("disabled"), _] => 'd',
                [Some(_), _] => 's',
                [None, _] => '-',
            }
        };
        WAYS.iter().map(letter).collect()
    }

    fn wait_until_seen(&self, expected: &str) {
        wait_for(&format!("{expected} for {:?}", self.decision), || {
            let seen = self.seen();
            let fits = |(seen, expected)| {
                // No waiting here: the end of the lease would hide the fault.
                assert!(expected != '?' || !"Ue".contains(seen), "the lease of an earlier boot is in use");
                seen == expected || expected == '?'
            };
            if seen.chars().zip(expected.chars()).all(fits) { Ok(()) } else { Err(seen) }
        });
    }
}

#[test]
#[ignore = "needs root and tools"]
fn decisions_outlast_each_event_and_health_ends_with_a_boot() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::of(2 + DECISIONS.len(), Family::V4);
    let [first, bystander, hosts @ ..] = fleet.hosts.as_mut_slice() else { panic!("too few hosts") };
    let manager = &first.node;
    manager.init();
    // A manager that hears no node takes itself for isolated, and lists no node as down.
    bystander.node.join(manager, "worker");
    let token = manager.dir().join("token");
    fs::write(&token, manager.token("worker")).unwrap();
    in_parallel(hosts.iter_mut().enumerate(), |(column, host)| {
        host.node.set_config(&format!("[join]\nremotes = ['{}']\ntoken_file = {token:?}", first.v4()));
        host.node.terminate_and_restart();
        wait_for_output(&host.node, &["status"], "Managers:");
        let mut worker = Worker { host, manager, decision: DECISIONS[column], programs: Vec::new() };
        worker.register();
        worker.decide();
        for (event, cells) in TABLE {
            println!("{:?} meets {event:?}", worker.decision);
            worker.undergo(event);
            assert_eq!(worker.host.node.is_member_on_disk(), worker.is_member());
            worker.wait_until_seen(cells[column]);
        }
    });
}
