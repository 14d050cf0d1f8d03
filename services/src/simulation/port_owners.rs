//! Stories about a port that moves to another service, and about a host port beside a port of the mesh.

use std::collections::BTreeSet;
use std::time::Duration;

use gossipd::record::network::{Protocol, PublishMode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::Shared;
use super::engine::LOCAL_IMAGE;
use super::operator::{Operator, spec};
use super::story::{tell, wait};
use crate::cluster::documents::Change;
use crate::mesh::port_owners::PortOwners;
use crate::model::net::PublishedPort;

const PORT: PublishedPort = (Protocol::Tcp, 8302);
/// The application, and the proxy that is put in front of it.
const APP: &str = "canary";
const PROXY: &str = "canary2";

/// A service with one task on node1, which stops first in an update. `mode`: that of [`PORT`]; none: it publishes no port.
fn service(name: &str, image: &str, mode: Option<&str>) -> Value {
    let port = mode.map(|mode| json!({ "PublishedPort": PORT.1, "TargetPort": 80, "PublishMode": mode }));
    let mut spec = spec(name, 1, 1);
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
    spec["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.hostname==node1"] });
    spec["EndpointSpec"] = json!({ "Ports": Vec::from_iter(port) });
    spec["UpdateConfig"] = json!({ "Order": "stop-first", "Monitor": 1_000_000_000 });
    spec
}

/// The part of a machine's mesh that decides where [`PORT`] leads.
struct Mesh<'a> {
    world: &'a Shared,
    machine: usize,
    state_dir: TempDir,
    owners: PortOwners,
}

impl<'a> Mesh<'a> {
    fn new(world: &'a Shared, machine: usize) -> Self {
        let state_dir = tempfile::tempdir().unwrap();
        Self { world, machine, owners: PortOwners::load(state_dir.path()), state_dir }
    }

    fn restart(&mut self) {
        self.owners = PortOwners::load(self.state_dir.path());
    }

    /// The names of the services that get new connections, or `closed`.
    fn pass(&mut self) -> String {
        let tables = self.world.operator(self.machine).unwrap().api.tables.snapshot();
        let me = tables.own().unwrap().id;
        let excluded = self.owners.decide(&tables, me).get(&PORT).cloned().unwrap_or_default();
        self.owners.store();

        let of_mesh = tables.publishers(PORT, PublishMode::Ingress).filter(|task| !excluded.contains(&task.service_id));
        let of_host = tables.publishers(PORT, PublishMode::Host).filter(|task| task.node == me);
        let names: BTreeSet<_> = of_mesh.chain(of_host).map(|task| task.service_name.as_str()).collect();
        if names.is_empty() { "closed".to_owned() } else { Vec::from_iter(names).join(" and ") }
    }

    /// Where the port leads in so many seconds, in their order.
    async fn watch(&mut self, seconds: u32) -> Vec<String> {
        let mut seen = Vec::new();
        for _ in 0..seconds * 10 {
            seen.push(self.pass());
            sleep(Duration::from_millis(100)).await;
        }
        seen.dedup();
        seen
    }
}

/// Leaves an old task of [`APP`] with the port, as the update that removes the port fails.
async fn pause_removal(world: &Shared, first: &Operator, mode: &str) {
    first.deploy(&service(APP, "life:1", Some(mode))).await.unwrap();
    world.place(APP).await;
    wait(2).await;
    first.deploy(&service(APP, LOCAL_IMAGE, None)).await.unwrap();
    wait(2).await;
}

/// Gives a service a spec without any check, so that it can have ports that a write would refuse.
async fn store(first: &Operator, name: &str, spec: &Value) {
    let writes = &first.api.writes;
    let writer = writes.writer().await.unwrap();
    let services = writes.tables.snapshot().services.only(name);
    let stored = writes.service(name).unwrap();
    services.write(&writer, (name, &stored.id), (spec, stored.index), Change::new(1)).await.unwrap();
}

#[test]
fn old_task_keeps_its_port_until_the_new_owner_serves_and_does_not_get_it_back_while_the_owner_fails() {
    tell([2, 2], async |world, first| {
        let mut mesh = Mesh::new(world, 0);
        pause_removal(world, &first, "ingress").await;
        first.deploy(&service(PROXY, LOCAL_IMAGE, Some("ingress"))).await.unwrap();
        assert_eq!(mesh.watch(7).await, [APP]);
        assert_eq!(world.finding_with(0, "port 8302/tcp"), None);
        mesh.restart();
        first.deploy(&service(PROXY, "life:1", Some("ingress"))).await.unwrap();
        assert_eq!(mesh.watch(4).await, [APP, PROXY]);

        world.crash(1, PROXY);
        assert_eq!(mesh.watch(2).await, [PROXY, "closed"]);
        assert_eq!(Mesh::new(world, 0).pass(), "closed", "a new node reads the record of the failed task");
        assert_eq!(mesh.watch(8).await, ["closed", PROXY]);

        first.scale(PROXY, 0).await.unwrap();
        wait(4).await;
        first.force(PROXY).await.unwrap();
        mesh.restart();
        assert_eq!(mesh.watch(1).await, ["closed"], "only the file tells that the owner has served");

        first.remove(PROXY).await.unwrap();
        wait(1).await;
        assert_eq!(mesh.pass(), APP);
    });
}

#[test]
fn younger_of_two_present_specs_does_not_get_the_port_while_the_older_has_no_task() {
    tell([2, 1], async |world, first| {
        first.deploy(&service(APP, LOCAL_IMAGE, Some("ingress"))).await.unwrap();
        wait(1).await;
        first.deploy(&service(PROXY, "life:1", None)).await.unwrap();
        store(&first, PROXY, &service(PROXY, "life:2", Some("ingress"))).await;
        assert_eq!(Mesh::new(world, 0).watch(5).await, ["closed"]);
        assert_eq!(first.api.tables.snapshot().publishers(PORT, PublishMode::Ingress).count(), 1);
    });
}

#[test]
fn host_port_takes_the_port_of_old_tasks_on_its_own_node_only() {
    tell([2, 2], async |world, first| {
        let mut mesh = Mesh::new(world, 1);
        pause_removal(world, &first, "ingress").await;
        first.deploy(&service(PROXY, LOCAL_IMAGE, Some("host"))).await.unwrap();
        assert_eq!(mesh.watch(3).await, [APP]);
        first.deploy(&service(PROXY, "life:1", Some("host"))).await.unwrap();
        assert_eq!(mesh.watch(5).await, [APP, PROXY]);
        assert_eq!(Mesh::new(world, 0).pass(), APP);
        assert!(world.finding_with(0, "the old tasks of service canary on nodes where service canary2").is_some());

        first.deploy(&service(APP, "life:2", None)).await.unwrap();
        assert_eq!(mesh.watch(7).await, [PROXY]);
        assert_eq!(world.finding_with(0, "port 8302/tcp"), None);
    });
}

#[test]
fn old_task_with_a_host_port_keeps_it_on_its_node_and_is_a_finding_until_its_update_goes_on() {
    tell([2, 2], async |world, first| {
        let mut mesh = Mesh::new(world, 1);
        pause_removal(world, &first, "host").await;
        first.deploy(&service(PROXY, "life:1", Some("ingress"))).await.unwrap();
        assert_eq!(mesh.watch(7).await, [APP]);
        assert_eq!(Mesh::new(world, 0).pass(), PROXY);
        let (_, remedy) =
            world.finding_with(0, "service canary2 on nodes where an old task of service canary").unwrap();
        assert!(remedy.starts_with("let the update of canary end"), "{remedy}");

        first.deploy(&service(APP, "life:2", None)).await.unwrap();
        wait(7).await;
        assert_eq!(mesh.pass(), PROXY);
        assert_eq!(world.finding_with(0, "port 8302/tcp"), None);
    });
}

#[test]
fn stored_pair_takes_updates_and_its_host_port_wins_until_the_service_leaves_the_node() {
    tell([2, 2], async |world, first| {
        let mut mesh = Mesh::new(world, 1);
        first.deploy(&service(APP, "life:1", Some("ingress"))).await.unwrap();
        first.deploy(&service(PROXY, "life:1", None)).await.unwrap();
        wait(2).await;
        store(&first, PROXY, &service(PROXY, "life:2", Some("host"))).await;
        assert_eq!(mesh.watch(7).await, [APP, PROXY]);
        let (_, remedy) = world.finding_with(0, "service canary on nodes where service canary2 publishes it").unwrap();
        assert!(remedy.contains("--publish-rm 80/tcp canary,"), "{remedy}");

        world.crash(1, PROXY);
        assert_eq!(mesh.watch(2).await, [PROXY, "closed"]);
        mesh.restart();
        assert_eq!(mesh.watch(8).await, ["closed", PROXY]);
        for (name, mode) in [(APP, "ingress"), (PROXY, "host")] {
            first.deploy(&service(name, "life:3", Some(mode))).await.unwrap();
            assert!(mesh.watch(5).await.iter().all(|seen| !seen.split(' ').any(|name| name == APP)), "{name}");
            first.roll_back(name).await.unwrap();
            assert_eq!(mesh.watch(5).await.last().unwrap(), PROXY);
        }

        first.scale(PROXY, 0).await.unwrap();
        assert_eq!(mesh.watch(5).await.last().unwrap(), APP);
    });
}

#[test]
fn rollback_brings_a_pair_back_only_while_old_tasks_still_publish_the_port() {
    for (own, other) in [("ingress", "host"), ("host", "ingress")] {
        tell([2, 2], async |world, first| {
            pause_removal(world, &first, own).await;
            first.deploy(&service(PROXY, "life:1", Some(other))).await.unwrap();
            wait(5).await;
            first.roll_back(APP).await.unwrap();
            wait(5).await;

            first.deploy(&service(APP, "life:2", None)).await.unwrap();
            wait(10).await;
            let refusal = first.roll_back(APP).await.unwrap_err();
            assert!(refusal.contains("port '8302' is already in use by service 'canary2'"), "{refusal}");
        });
    }
}

#[test]
fn new_conflict_of_a_host_port_and_a_port_of_the_mesh_is_refused_in_either_order() {
    for (earlier, later, words) in [
        ("host", "ingress", "as a host-published port; remove the port from that service first"),
        ("ingress", "host", "as an ingress port; remove the port from that service first"),
    ] {
        tell([2, 1], async |_, first| {
            let rival = service(PROXY, "life:1", Some(later));
            first.deploy(&service(APP, "life:1", Some(earlier))).await.unwrap();
            let of_creation = first.deploy(&rival).await.unwrap_err();
            let mut with_udp = rival.clone();
            with_udp["EndpointSpec"]["Ports"][0]["Protocol"] = "udp".into();
            first.deploy(&with_udp).await.unwrap();
            let of_update = first.deploy(&rival).await.unwrap_err();
            for refusal in [of_creation, of_update] {
                assert!(refusal.contains("port '8302' is already in use by service 'canary'"), "{refusal}");
                assert!(refusal.contains(words), "{refusal}");
            }

            // A service may change the mode of its own port.
            first.deploy(&service(APP, "life:1", Some(later))).await.unwrap();
            assert_eq!(first.deploy(&rival).await.is_ok(), later == "host");
        });
    }
}
