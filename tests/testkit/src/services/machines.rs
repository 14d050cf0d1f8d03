//! Hosts with gossipd, a Docker Engine and the agent, which can be switched off and on.

use std::path::Path;

use super::cluster::{Cluster, Host, Running, wait_for};
use super::engine::{Engine, Swarm};

/// The programs of a host. The agent ends first.
pub struct Machine<'a> {
    pub swarm: Swarm<'a>,
    pub engine: Engine<'a>,
    pub host: &'a Host,
    pub daemon: Option<Running>,
}

impl<'a> Machine<'a> {
    /// Starts an engine and an agent on each host. Returns also the cluster, whose daemons the machines have taken.
    pub fn start_all(cluster: &'a mut Cluster) -> (&'a Cluster, Vec<Self>) {
        let daemons: Vec<_> = cluster.hosts.iter_mut().map(|host| host.daemon.take()).collect();
        let start = |(host, daemon)| {
            let engine = Engine::start(host);
            Self { swarm: Swarm::start(&engine), engine, host, daemon }
        };
        (cluster, cluster.hosts.iter().zip(daemons).map(start).collect())
    }

    pub fn name(&self) -> String {
        format!("swarm{}", self.host.number)
    }

    /// Ends all programs and containers. No other node is told, and no task gets a stop signal.
    pub fn power_off(&mut self) {
        (self.swarm.agent, self.daemon) = (None, None);
        for container in self.engine.run("ps -q").lines() {
            // It may have ended by itself.
            let _ = self.engine.try_run(&format!("kill {container}"));
        }
        self.engine.stop();
    }

    /// Tells gossipd that the machine shuts down, as `gossipd-shutdown.service` does.
    pub fn announce_shutdown(&self) {
        self.host.namespace.sh(&format!("kill -s PWR {}", self.daemon.as_ref().unwrap().0.id())).unwrap();
    }

    pub fn boot(&mut self) {
        self.daemon = Some(self.host.new_daemon());
        self.engine.restart();
        self.swarm.restart();
    }

    /// Restarts gossipd, then the agent. They are the programs that are installed now.
    pub fn restart_programs(&mut self) {
        self.restart_daemon();
        self.swarm.restart();
    }

    /// Upgrades or downgrades the machine to the programs of a folder.
    pub fn install(&mut self, programs: &Path) {
        self.host.install(programs);
        self.restart_programs();
    }

    pub fn restart_daemon(&mut self) {
        self.daemon = None;
        self.daemon = Some(self.host.new_daemon());
    }

    /// The running containers of a service. None while the engine does not run.
    pub fn containers(&self, service: &str) -> Vec<String> {
        let listed = self.engine.try_run(&format!("ps -q --filter label=com.docker.swarm.service.name={service}"));
        listed.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// The output of a shell command with the installed programs and this host's socket, whatever its exit code is.
    pub fn sh(&self, line: &str) -> String {
        let variables = format!("PATH={}:$PATH GOSSIPD_SOCKET={}", self.host.program(""), self.host.socket());
        self.host.namespace.sh(&format!("export {variables}; {line} 2>&1 || true")).unwrap()
    }

    /// Waits until the output of such a command has a text. Returns the output.
    #[track_caller]
    pub fn wait_for_text(&self, line: &str, text: &str) -> String {
        wait_for(&format!("{text:?} from '{line}'"), || {
            let output = self.sh(line);
            if output.contains(text) { Ok(output) } else { Err(output) }
        })
    }

    /// Waits until it lacks the text.
    #[track_caller]
    pub fn wait_for_no_text(&self, line: &str, text: &str) {
        wait_for(&format!("no {text:?} from '{line}'"), || {
            let output = self.sh(line);
            if output.contains(text) { Err(output) } else { Ok(()) }
        });
    }
}
