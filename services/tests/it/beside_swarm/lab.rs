//! The machines of the scenarios: one node with a Docker Engine, and a client outside with a registry and a name server.
//!
//! gossipd has a second node, which runs no tasks. A Swarm publishes ports with `mode=host`, as its routing mesh needs IPVS.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle};

use super::recorded;
use super::steps::{RESOLV_CONF, Side};
use crate::cluster::{Cluster, Running, present_programs, wait_for};
use crate::engine::{Engine, Swarm, pack, start_registry};
use crate::hosts::{self, Namespace};

/// Number of the host with the Swarm.
const SWARM: usize = 4;

/// Returns what a user sees.
pub(super) type Scenario = fn(&Side<'_>) -> String;
/// A scenario, and where its result goes.
type Order = (Scenario, Sender<thread::Result<String>>);

/// A thread owns the machines. It removes them when this value is dropped.
pub(super) struct Lab(Option<(Sender<Order>, JoinHandle<()>)>);

impl Lab {
    /// The lab of the scenarios that run at present, or else a new lab.
    pub(super) fn shared() -> Arc<Self> {
        static PRESENT: Mutex<Weak<Lab>> = Mutex::new(Weak::new());
        let mut present = PRESENT.lock().unwrap();
        let lab = present.upgrade().unwrap_or_else(Self::own);
        *present = Arc::downgrade(&lab);
        lab
    }

    /// A lab for a scenario that would disturb others.
    pub(super) fn own() -> Arc<Self> {
        let (sender, orders) = mpsc::channel();
        Arc::new(Self(Some((sender, thread::spawn(move || serve(orders))))))
    }

    /// A panic of the scenario becomes a panic of the test.
    pub(super) fn run(&self, scenario: Scenario) -> String {
        let (sender, result) = mpsc::channel();
        let _ = self.0.as_ref().unwrap().0.send((scenario, sender));
        let result = result.recv().unwrap_or_else(|_| panic!("the lab has not started"));
        // The output of the lab belongs to the test that has started it.
        result.unwrap_or_else(|cause| match cause.downcast_ref::<String>() {
            Some(message) => panic!("{message}"),
            None => resume_unwind(cause),
        })
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let (sender, thread) = self.0.take().unwrap();
        drop(sender);
        let _ = thread.join();
    }
}

/// Starts a name server on the host of the client.
fn start_name_server(client: &Namespace, engine: &Engine<'_>) -> Running {
    let file = engine.host.dir.join("resolv.conf");
    fs::write(&file, RESOLV_CONF).unwrap();
    engine.host.namespace.sh(&format!("mount --bind {} /etc/resolv.conf", file.display())).unwrap();
    let role = [("ROLE", "names".to_owned()), ("ADDRESS", "10.130.0.9:53".to_owned())];
    Running::this_program(client, &engine.host.log("names.log"), &role)
}

/// Sets up the machines, and runs each scenario in a thread of its own.
fn serve(orders: Receiver<Order>) {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(dir.path(), present_programs(), 2);
    cluster.hosts[1].start_agent();
    let of_swarm = recorded::is_renewed().then(|| cluster.add_bare_host(dir.path(), SWARM));
    let engine = Engine::start(of_swarm.as_ref().unwrap_or(&cluster.hosts[0]));
    let _names = start_name_server(&cluster.client, &engine);
    let _registry = start_registry(&cluster.client, dir.path(), "");
    let root = dir.path().join("small");
    pack("/usr/bin/getent".as_ref(), &root);
    let archive = pack("/bin/busybox".as_ref(), &root);
    engine.run(&format!("import -c 'ENTRYPOINT [\"/bin/busybox\"]' {archive} small"));
    let agent = of_swarm.is_none().then(|| Swarm::start(&engine));
    let side = if let Some(agent) = &agent {
        Side::new(&engine, agent.command(), &cluster.client, &[1, 2])
    } else {
        let address = hosts::v4(SWARM);
        engine.run(&format!("swarm init --advertise-addr {address} --listen-addr {address}"));
        let client = format!("docker -H unix://{}/docker/sock", engine.host.dir.display());
        Side::new(&engine, client, &cluster.client, &[SWARM])
    };
    wait_for("the node", || {
        let nodes = side.try_docker("node ls --format '{{.EngineVersion}}'").text;
        if nodes.contains('.') { Ok(()) } else { Err(nodes) }
    });
    thread::scope(|scope| {
        for (scenario, result) in orders {
            let side = &side;
            scope.spawn(move || _ = result.send(catch_unwind(AssertUnwindSafe(|| scenario(side)))));
        }
    });
}
