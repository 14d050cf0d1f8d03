//! The named services of a real run. An instance with a check is a process that listens on its host, and its daemon checks that port.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use gossip_sim::Plan;
use gossip_sim::scenario::instances::Instance;
use gossip_sim::scenario::periods::Period;
use gossipd::api::{CheckSettings, Endpoint, Endpoints};
use gossipd_core::reserved::{WATCH_LABEL, WATCH_PORT};
use serde_json::{Value, json};

use super::daemons::{Daemon, Fleet, POLL_INTERVAL, TIMEOUT};

/// The port of the first instance. These ports are below those that the kernel chooses.
const FIRST_PORT: usize = 10_000;
pub(super) const INSTANCES_MAX: usize = 2_000;
/// The name of a task, before the index of its instance.
const TASK: &str = "instance.";
/// The same before the slot of a task that a `scale` starts.
const SCALED_TASK: &str = "web.";

/// The process of an instance.
struct Listener(Child);

impl Drop for Listener {
    fn drop(&mut self) {
        // Both fail only if the process has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The processes that run, by the index of their instance.
#[derive(Default)]
pub(super) struct Listeners(BTreeMap<usize, Listener>);

impl Listeners {
    /// Starts and registers all instances, and waits until each daemon lists them as usable.
    pub(super) fn start(plan: &Plan, fleet: &Fleet) -> anyhow::Result<Self> {
        let mut listeners = Self::default();
        if plan.instances.is_empty() {
            return Ok(listeners);
        }
        listeners.follow(plan, fleet, &[], 0)?;
        for daemon in &fleet.daemons {
            let own = plan.instances.iter().enumerate().filter(|(_, instance)| instance.host == daemon.host);
            let body = json!({ "endpoints": Vec::from_iter(own.map(|(n, instance)| endpoint(n, instance))) });
            daemon.request::<Value>("PUT", "/v1/networks/host/endpoints", &body)?;
        }

        // A first check may come before its process listens.
        let checks = plan.instances.iter().filter_map(|instance| instance.check);
        let end = Instant::now()
            + TIMEOUT
            + Duration::from_micros(
                checks.map(|check| check.interval_us * u64::from(check.rise)).max().unwrap_or_default(),
            );
        for daemon in &fleet.daemons {
            let usable = || daemon.request::<Endpoints>("GET", "/v1/endpoints?usable=true", &Value::Null);
            while usable()?.endpoints.len() < plan.instances.len() {
                if Instant::now() > end {
                    bail!("not all endpoints of the services have become usable");
                }
                thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(listeners)
    }

    /// Starts and ends processes, so that those of the instances that run at this time exist.
    pub(super) fn follow(
        &mut self,
        plan: &Plan,
        fleet: &Fleet,
        periods: &[Period<'_>],
        now_us: u64,
    ) -> anyhow::Result<()> {
        for (n, instance) in plan.instances.iter().enumerate().filter(|(_, instance)| instance.check.is_some()) {
            if !instance.runs(periods, now_us) {
                self.0.remove(&n);
            } else if let Some(daemon) = fleet.daemons.get(instance.host).filter(|_| !self.0.contains_key(&n)) {
                self.0.insert(n, start_listener(daemon, n)?);
            }
        }
        Ok(())
    }
}

fn start_listener(daemon: &Daemon, instance: usize) -> anyhow::Result<Listener> {
    let [program, arguments @ ..] = daemon.namespace.entry();
    let mut command = Command::new(program);
    command.args(arguments).arg(std::env::current_exe().context("cannot find this program")?);
    command.args(["listen", &(FIRST_PORT + instance).to_string()]);
    command.stdin(Stdio::piped()).spawn().map(Listener).context("cannot run nsenter")
}

fn endpoint(n: usize, instance: &Instance) -> Value {
    let mut labels = instance.labels.clone();
    let mut ports = Vec::new();
    match instance.check {
        Some(check) if check.is_port => {
            labels.insert(WATCH_LABEL.to_owned(), WATCH_PORT.to_owned());
            ports.push(json!({ "published": FIRST_PORT + n, "target": FIRST_PORT + n, "mode": "host" }));
        }
        Some(check) => {
            let interval = check.own_interval().map(|interval| format!("{}ms", interval.as_millis()));
            let settings = CheckSettings { interval, timeout: None, fall: Some(check.fall), rise: Some(check.rise) };
            labels.extend(settings.labels(format!("tcp://127.0.0.1:{}", FIRST_PORT + n)));
        }
        None => {}
    }
    json!({ "service": { "name": instance.service }, "task": format!("{TASK}{n}"), "labels": labels, "ports": ports })
}

/// The index of the instance that has registered an endpoint.
pub(super) fn index_of(endpoint: &Endpoint) -> Option<usize> {
    endpoint.task.as_ref()?.strip_prefix(TASK)?.parse().ok()
}

/// The endpoint of a task, as a `scale` writes it.
pub(super) fn task(plan: &Plan, slot: u32) -> Value {
    json!({ "task": format!("{SCALED_TASK}{slot}"), "labels": plan.preference_labels() })
}

/// The slot of such a task.
pub(super) fn slot_of(endpoint: &Endpoint) -> Option<u32> {
    endpoint.task.as_ref()?.strip_prefix(SCALED_TASK)?.parse().ok()
}

/// Accepts connections in the namespace of a host until the standard input ends.
pub(crate) fn listen(port: u16) -> anyhow::Result<u8> {
    let listener =
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).with_context(|| format!("cannot listen on port {port}"))?;
    thread::spawn(move || listener.incoming().for_each(drop));
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(0)
}
