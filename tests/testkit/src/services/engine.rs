//! A host's Docker Engine, its agent with the socket for the Docker client, and images for both.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Stdio};

use super::cluster::{Host, Running, wait_for};
use crate::hosts::Namespace;

pub const REGISTRY: &str = "10.130.0.9:5000";

/// Starts a registry that keeps its images in `dir`. It wants a login if there are `passwords`.
pub fn start_registry(namespace: &Namespace, dir: &Path, passwords: &str) -> Running {
    let config = dir.join("registry.yml");
    let storage = dir.join("registry").display().to_string();
    let known = dir.join("passwords");
    fs::write(&known, passwords).unwrap();
    let auth = format!("auth: {{htpasswd: {{realm: test, path: {}}}}}\n", known.display());
    let auth = if passwords.is_empty() { "" } else { &auth };
    fs::write(
        &config,
        format!(
            "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {storage}}}}}\nhttp: {{addr: \"{REGISTRY}\"}}\n{auth}"
        ),
    )
    .unwrap();
    let words = ["docker-registry", "serve", &config.display().to_string()];
    Running::start(namespace, &dir.join("registry.log"), &words, &[])
}

/// Packs a program and its shared libraries as the files of an image.
pub fn pack(program: &Path, dir: &Path) -> String {
    // The directory may have more files.
    let root = dir.to_owned();
    let listed = Command::new("ldd").arg(program).output().unwrap();
    let text = String::from_utf8(listed.stdout).unwrap();
    let libraries = text.split_whitespace().filter(|word| word.starts_with('/'));
    for file in libraries.chain([program.to_str().unwrap()]) {
        let copy = root.join(file.trim_start_matches('/'));
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(file, copy).unwrap();
    }
    let archive = dir.with_extension("tar").display().to_string();
    let packed = Command::new("tar").args(["-cf", &archive, "-C"]).arg(&root).arg(".").status().unwrap();
    assert!(packed.success());
    archive
}

/// A host's Docker Engine.
pub struct Engine<'a> {
    pub host: &'a Host,
    dockerd: Running,
}

impl<'a> Engine<'a> {
    pub fn start(host: &'a Host) -> Self {
        Self::start_with_disk(host, "50%")
    }

    /// Its data is in memory, as a busy disk holds up each start of a container. `size`: as `mount` takes it.
    pub fn start_with_disk(host: &'a Host, size: &str) -> Self {
        let root = host.dir.join("docker/root");
        fs::create_dir_all(&root).unwrap();
        host.namespace.sh(&format!("mount -t tmpfs -o size={size} engine {}", root.display())).unwrap();
        let engine = Self { host, dockerd: Self::start_daemon(host) };
        wait_for("dockerd", || engine.try_run("version"));
        engine
    }

    /// Ends dockerd, if it runs. That ends all containers.
    pub fn stop(&mut self) {
        if matches!(self.dockerd.0.try_wait(), Ok(None)) {
            self.signal("TERM");
            self.dockerd.0.wait().unwrap();
        }
    }

    /// Restarts dockerd, which ends all containers.
    pub fn restart(&mut self) {
        self.stop();
        self.dockerd = Self::start_daemon(self.host);
        wait_for("dockerd", || self.try_run("version"));
    }

    fn start_daemon(host: &Host) -> Running {
        let dir = host.dir.join("docker");
        fs::create_dir_all(&dir).unwrap();
        if !dir.join("daemon.json").exists() {
            fs::write(dir.join("daemon.json"), "{}").unwrap();
        }
        let dir = dir.display();
        let line = format!(
            "dockerd --data-root {dir}/root --exec-root {dir}/exec -H unix://{dir}/sock --pidfile {dir}/pid \
             --config-file {dir}/daemon.json --insecure-registry {REGISTRY}"
        );
        let words: Vec<_> = line.split(' ').collect();
        Running::start(&host.namespace, &host.log("dockerd.log"), &words, &[])
    }

    pub fn try_run(&self, line: &str) -> Result<String, String> {
        let socket = self.host.dir.join("docker/sock").display().to_string();
        self.host.namespace.sh(&format!("docker --config {} -H unix://{socket} {line}", self.host.logins()))
    }

    /// Sends a signal to dockerd.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill").args(["-s", name]).arg(self.dockerd.0.id().to_string()).status().unwrap();
        assert!(sent.success());
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{error}")).trim().to_owned()
    }
}

impl Drop for Engine<'_> {
    /// Containers are no children of dockerd, so they end first.
    fn drop(&mut self) {
        // A test that has failed may have left it stopped.
        if matches!(self.dockerd.0.try_wait(), Ok(None)) {
            self.signal("CONT");
        }
        let containers = self.try_run("ps -aq").unwrap_or_default().replace('\n', " ");
        let _ = self.try_run(&format!("rm -f {containers}"));
        self.stop();
    }
}

/// A host's agent with the socket for the Docker client.
pub struct Swarm<'a> {
    pub host: &'a Host,
    pub agent: Option<Running>,
    /// For tasks that mount the engine's socket. It outlives the agent, as systemd's does.
    for_tasks: UnixListener,
}

impl<'a> Swarm<'a> {
    pub fn start(engine: &Engine<'a>) -> Self {
        let for_tasks = UnixListener::bind(engine.host.dir.join("tasks")).unwrap();
        let mut swarm = Self { host: engine.host, agent: None, for_tasks };
        swarm.restart();
        swarm
    }

    /// Kills the agent, if it runs, and starts it.
    pub fn restart(&mut self) {
        let host = self.host;
        let [engine, api] = ["docker/sock", "api"].map(|name| host.dir.join(name).display().to_string());
        self.agent = None;
        let _ = fs::remove_file(&api);
        let words = [
            &host.program("gossipctl-service"),
            "--socket",
            &host.socket(),
            "agent",
            "--docker",
            &engine,
            "--docker-api",
            &api,
            "--docker-api-readonly",
            &format!("{api}-readonly"),
        ];
        let words = [&words[..], host.agent_flags].concat();
        let state = host.dir.join("services-state").display().to_string();
        let variables = [("DOCKER_CONFIG", host.logins()), ("GOSSIPD_SERVICES_STATE_DIR", state)];
        let input = Stdio::from(OwnedFd::from(self.for_tasks.try_clone().unwrap()));
        self.agent = Some(Running::start_with(&host.namespace, &host.log("agent.log"), &words, (&variables, input)));
        wait_for("the Docker API", || host.namespace.sh(&format!("test -S {api}")).map(drop));
    }

    /// The client's command with the agent's socket.
    pub fn command(&self) -> String {
        format!("docker -H unix://{}/api", self.host.dir.display())
    }

    #[track_caller]
    pub fn docker(&self, line: &str) -> String {
        self.docker_of("docker", line)
    }

    /// Runs a command with this client.
    #[track_caller]
    pub fn docker_of(&self, client: &str, line: &str) -> String {
        let command = self.command().replacen("docker", client, 1);
        let output = self.host.namespace.sh(&format!("{command} {line} 2>&1")).unwrap_or_else(|error| {
            panic!("{error}\n{}", fs::read_to_string(self.host.log("agent.log")).unwrap());
        });
        println!("root@swarm{}:~# {client} {line}\n{output}", self.host.number);
        output
    }
}
