//! What a scenario can do.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use crate::cluster::{Running, wait_for};
use crate::engine::Engine;
use crate::hosts::{self, Namespace};

/// What the hosts have in their `/etc/resolv.conf`.
pub(super) const RESOLV_CONF: &str = "nameserver 10.130.0.9\n";
/// A program that ends at once when it is told to.
pub(super) const RUN: &str = "small sh -c 'trap exit TERM; /bin/busybox sleep 1000 & wait'";

/// The Swarm, or gossipd.
pub(super) struct Side<'a> {
    pub(super) engine: &'a Engine<'a>,
    /// Docker's client with the socket for services.
    client: String,
    outside: &'a Namespace,
    /// The numbers of its hosts.
    hosts: &'a [usize],
}

/// What a command of Docker's client has printed.
pub(super) struct Output {
    pub(super) code: i32,
    pub(super) text: String,
}

impl<'a> Side<'a> {
    pub(super) fn new(engine: &'a Engine<'a>, client: String, outside: &'a Namespace, hosts: &'a [usize]) -> Self {
        Self { engine, client, outside, hosts }
    }

    /// The same with a client that does not ask the server for its version of the API.
    pub(super) fn with_api(&self, version: &str) -> Self {
        Self { client: format!("env DOCKER_API_VERSION={version} {}", self.client), ..*self }
    }

    /// Runs Docker's client.
    pub(super) fn try_docker(&self, line: &str) -> Output {
        self.try_docker_within(60, line)
    }

    fn try_docker_within(&self, seconds: u32, line: &str) -> Output {
        let script = format!("timeout {seconds} {} {line} 2>&1 || echo \"exit code $?\"", self.client);
        let printed = self.engine.host.namespace.sh(&script).unwrap();
        match printed.rsplit_once("exit code ") {
            Some((text, code)) => Output { code: code.trim().parse().unwrap(), text: text.to_owned() },
            None => Output { code: 0, text: printed },
        }
    }

    /// Starts Docker's client with a command that goes on for long.
    pub(super) fn start(&self, log: &Path, line: &str) -> Running {
        let words: Vec<_> = self.client.split(' ').chain(line.split(' ')).collect();
        Running::start(&self.engine.host.namespace, log, &words, &[])
    }

    /// The same, for a command that succeeds.
    #[track_caller]
    pub(super) fn docker(&self, line: &str) -> String {
        self.docker_within(60, line)
    }

    /// The same, for a command that waits until several containers have run one after the other.
    #[track_caller]
    pub(super) fn docker_until_done(&self, line: &str) -> String {
        self.docker_within(300, line)
    }

    #[track_caller]
    fn docker_within(&self, seconds: u32, line: &str) -> String {
        let output = self.try_docker_within(seconds, line);
        assert_eq!(output.code, 0, "{line}: {}", output.text);
        output.text.trim().to_owned()
    }

    /// Runs a command that attaches a container to an overlay network. That can fail on a busy Swarm, which then gets the command
    /// again. gossipd has one attempt.
    #[track_caller]
    pub(super) fn attach(&self, line: &str) {
        wait_for(line, || {
            let output = self.try_docker(line);
            assert!(output.code == 0 || self.is_swarm(), "{line}: {}", output.text);
            if output.code == 0 { Ok(()) } else { Err(output.text) }
        });
    }

    /// Removes a stack. A Swarm refuses to remove a network while a task that uses it is ending.
    #[track_caller]
    pub(super) fn remove_stack(&self, name: &str) {
        wait_for("the removal of the stack", || {
            let removal = self.try_docker(&format!("stack rm {name}"));
            if removal.code == 0 { Ok(()) } else { Err(removal.text) }
        });
    }

    /// The running containers of a service.
    pub(super) fn containers(&self, service: &str) -> BTreeSet<String> {
        let filter = format!("--filter label=com.docker.swarm.service.name={service}");
        self.engine.run(&format!("ps -q --no-trunc {filter}")).lines().map(str::to_owned).collect()
    }

    /// Whether the containers of a service are still the same after some seconds.
    pub(super) fn stays(&self, service: &str, before: &BTreeSet<String>) -> &'static str {
        thread::sleep(Duration::from_secs(5));
        if self.containers(service) == *before { "same container" } else { "another container" }
    }

    /// Waits until so many containers of a service run that were not there before.
    #[track_caller]
    pub(super) fn wait_for_new(&self, service: &str, before: &BTreeSet<String>, count: usize) -> BTreeSet<String> {
        wait_for(&format!("{count} new containers of {service}"), || {
            let now = self.containers(service);
            if now.len() == count && now.is_disjoint(before) {
                Ok(now)
            } else {
                Err(self.try_docker(&format!("service ps --no-trunc {service}")).text)
            }
        })
    }

    /// Creates a service, and waits for its containers.
    #[track_caller]
    pub(super) fn create(&self, name: &str, count: usize, options: &str) -> BTreeSet<String> {
        self.docker(&format!("service create --detach --no-resolve-image --name {name} {options}"));
        self.wait_for_new(name, &BTreeSet::new(), count)
    }

    /// How the program of a new service ends, which runs once: the state of its task, and the exit code.
    #[track_caller]
    pub(super) fn end_of(&self, name: &str, options: &str) -> String {
        self.docker(&format!(
            "service create --detach --no-resolve-image --restart-condition none --name {name} {options}"
        ));
        let end = wait_for("the end of the task", || {
            let task = self.docker(&format!("service ps --quiet {name}"));
            let format =
                "'{{.Status.State}} {{if .Status.ContainerStatus}}{{.Status.ContainerStatus.ExitCode}}{{end}}'";
            let state = self.try_docker(&format!("inspect --type task --format {format} {task}")).text;
            if state.starts_with("failed") || state.starts_with("complete") { Ok(state) } else { Err(state) }
        });
        self.docker(&format!("service rm {name}"));
        end.trim().to_owned()
    }

    /// The first starts and ends of the containers of a service, in their order.
    #[track_caller]
    pub(super) fn events(&self, service: &str, count: usize) -> String {
        let filters = "--filter type=container --filter event=start --filter event=die";
        let service = format!("--filter label=com.docker.swarm.service.name={service}");
        let events = format!("events --since 20m --until 0s {filters} {service} --format {{{{.Action}}}}");
        wait_for("the events", || {
            let listed = self.engine.run(&events);
            let first: Vec<_> = listed.split_whitespace().take(count).collect();
            if first.len() == count { Ok(first.join(" ")) } else { Err(listed) }
        })
    }

    /// What the container of a service prints.
    pub(super) fn exec(&self, service: &str, command: &str) -> Result<String, String> {
        let container = self.containers(service).into_iter().next().ok_or("no container")?;
        self.engine.try_run(&format!("exec {container} {command}")).map(|printed| printed.trim().to_owned())
    }

    pub(super) const fn is_swarm(&self) -> bool {
        self.hosts.len() == 1
    }

    /// The option that makes a port of a service reachable through all hosts.
    pub(super) fn publish(&self, port: u16, target: u16) -> String {
        // The routing mesh of a Swarm needs IPVS.
        let mode = if self.is_swarm() { "mode=host," } else { "" };
        format!("--publish {mode}published={port},target={target}")
    }

    /// The status that a web server on this port has for a client outside, through the host of the task.
    pub(super) fn ask(&self, port: u16) -> String {
        self.ask_host(self.engine.host.number, port)
    }

    /// The same through each host.
    pub(super) fn ask_all(&self, port: u16) -> String {
        let answers: Vec<_> = self.hosts.iter().map(|number| self.ask_host(*number, port)).collect();
        if answers.iter().all(|answer| *answer == answers[0]) { answers[0].clone() } else { answers.join(" ") }
    }

    /// Asks until the port answers, as a program needs a moment until it listens.
    fn ask_host(&self, number: usize, port: u16) -> String {
        let request = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | busybox nc -w 2 {} {port}", hosts::v4(number));
        let status = || self.outside.sh(&request).unwrap_or_default().split(' ').nth(1).map(str::to_owned);
        wait_for(&format!("port {port} of host {number}"), || status().ok_or("no answer".to_owned()))
    }

    /// A file for `docker`.
    pub(super) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.engine.host.dir.join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// A command on the host.
    #[track_caller]
    pub(super) fn on_host(&self, script: &str) -> String {
        self.engine.host.namespace.sh(script).unwrap()
    }
}
