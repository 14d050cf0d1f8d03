//! One stand-in behind gossipd's HTTP API, for the tests of the Docker API: its requests about nodes and the cluster need a real client.

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::sync::{Condvar, Mutex, MutexGuard};

use gossipd::api::ProblemKind;
use gossipd::api::watch::Line;
use gossipd::client::ClientError;
use serde_json::{Value, json};
use testkit::fake::{self, FakeDaemon};

use super::{Gossipd, node_id};
use crate::simulation::Shape;

#[derive(Debug, Default)]
struct Node {
    /// None: the node is in no cluster.
    daemon: Option<Gossipd>,
    memberships: u64,
}

impl Node {
    fn init(&mut self) -> Value {
        self.memberships += 1;
        let daemon = self.daemon.insert(Gossipd::new(0, Shape { machines: 1, managers: 1 }));
        (daemon.revision, daemon.changes) = (self.memberships << 20, Some(Vec::new()));
        let own = &mut daemon.members[0];
        (own.hostname, own.since) = (Some("swarm1".to_owned()), "2026-03-12T15:00:00.000Z".to_owned());
        json!({ "node_id": own.id, "cluster_id": own.id, "advertise_addr": own.address, "worker_token": "GDTKN-1-a-b", "manager_token": "GDTKN-1-a-c" })
    }

    fn answer(&mut self, method: &str, path: &str, body: Value) -> Result<Value, ClientError> {
        let Some(daemon) = &mut self.daemon else {
            return match path {
                "/v1/self" => Ok(json!({ "id": node_id(0), "hostname": "swarm1", "version": "", "state": "inactive" })),
                "/v1/cluster/init" => Ok(self.init()),
                _ => Err(ProblemKind::NotInCluster.problem("this node is in no cluster").into()),
            };
        };
        let register = path.strip_prefix("/v1/registers/").unwrap_or_default().replace("%2F", "/");
        match path {
            "/v1/self" => Ok(json!(daemon.self_info())),
            "/v1/watch" => Err(ProblemKind::Gone.problem("it is from an earlier run of this daemon").into()),
            "/v1/cluster/leave" if body["force"] == true => {
                self.daemon = None;
                Ok(json!({ "acknowledged": true, "has_held_ca_key": false }))
            }
            "/v1/cluster/leave" => Err(ProblemKind::Conflict.problem("this is the last manager").into()),
            "/v1/ca" => Ok(json!({ "digest": "x", "certificate": "PEM" })),
            "/v1/members" => Ok(json!({ "revision": daemon.revision, "members": daemon.members })),
            "/v1/members/swarm1" => Ok(json!(daemon.members[0])),
            "/v1/registers" if method == "POST" => {
                daemon.write_registers(serde_json::from_value(body["registers"].clone()).unwrap())?;
                Ok(json!({ "registers": [], "unconfirmed": [] }))
            }
            _ if method == "PUT" && !register.is_empty() => {
                daemon.write_register(&register, serde_json::from_value(body).unwrap())?;
                Ok(json!({ "register": daemon.known.registers[&register], "unconfirmed": [] }))
            }
            _ if daemon.register_version(&register) > 0 => Ok(json!(daemon.known.registers[&register])),
            _ => Err(ProblemKind::NotFound.problem("there is no such object").into()),
        }
    }
}

/// The event stream of members and registers, until the node leaves.
fn watch(mut stream: &UnixStream, mut node: MutexGuard<'_, Node>, changed: &Condvar) -> std::io::Result<()> {
    fake::send(stream, &fake::stream(""));
    let mut send = |line: Value| stream.write_all(format!("{line}\n").as_bytes());
    let (membership, daemon) = (node.memberships, node.daemon.as_ref().unwrap());
    let mut told = daemon.revision;
    send(json!({ "type": "hello", "node": node_id(0), "version": "", "joined": true, "oldest": 1, "revision": told }))?;
    send(json!({ "type": "item", "topic": "members", "value": daemon.members[0] }))?;
    for register in daemon.known.registers.values() {
        send(json!({ "type": "item", "topic": "specs", "value": register }))?;
    }
    send(json!({ "type": "synced", "revision": told }))?;
    while let Some(daemon) = node.daemon.as_ref().filter(|_| node.memberships == membership) {
        for change in daemon.changes.iter().flatten().filter(|change| change.revision > told) {
            send(json!(Line::Change(Box::new(change.clone()))))?;
        }
        told = daemon.revision;
        node = changed.wait(node).unwrap();
    }
    send(json!({ "type": "closed", "reason": "left" }))
}

/// The gossipd of `swarm1`, which is in no cluster yet.
pub(crate) fn serve_gossipd() -> FakeDaemon {
    let (node, changed) = (Mutex::<Node>::default(), Condvar::new());
    FakeDaemon::handle(move |request, stream| {
        let (target, mut node) = (request.target(), node.lock().unwrap());
        if target.starts_with("/v1/watch") && !target.contains("since=") && node.daemon.is_some() {
            // The client may hang up.
            return drop(watch(stream, node, &changed));
        }
        let (path, body) = (target.split('?').next().unwrap(), serde_json::from_str(&request.body).unwrap_or_default());
        let answer = match node.answer(request.method(), path, body) {
            Err(ClientError::Problem(problem)) => fake::json(problem.status, &json!(problem)),
            answer => fake::json(200, &answer.unwrap()),
        };
        changed.notify_all();
        fake::send(stream, &answer);
    })
}
