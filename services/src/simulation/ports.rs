//! Stories about published ports: services that want the same port, updates that change ports, and too many ports.

use serde_json::{Value, json};

use super::Shared;
use super::engine::LOCAL_IMAGE;
use super::life::Fault;
use super::operator::{Operator, VOLUME, spec};
use super::story::{tell, wait};
use crate::cluster::documents::Change;
use crate::cluster::index::Group;
use crate::docker_api::http::Request;

/// A service with a host port, which gives up after its second failure.
fn with_port(port: u16, mut spec: Value) -> Value {
    spec["EndpointSpec"] = json!({ "Ports": [{ "PublishedPort": port, "TargetPort": 80, "PublishMode": "host" }] });
    spec["TaskTemplate"]["RestartPolicy"] = json!({ "MaxAttempts": 1 });
    spec
}

fn on(machine: usize, mut spec: Value) -> Value {
    spec["TaskTemplate"]["Placement"] = json!({ "Constraints": [format!("node.hostname==node{machine}")] });
    spec
}

/// The machine and the port of each container of a service.
fn ports(world: &Shared, service: &str) -> Vec<(usize, u16)> {
    world.lock().programs(service).map(|(machine, program)| (machine, program.spec.ports[0].published)).collect()
}

async fn assert_no_failure(operator: &Operator, service: &str) {
    let tasks = operator.ps(service).await;
    assert!(tasks.iter().all(|task| !task.starts_with("failed")), "{tasks:?}");
}

#[test]
#[ignore = "long"]
fn task_of_each_kind_is_pending_until_the_container_with_its_host_port_has_ended() {
    for name in ["canary", "global", "job", VOLUME] {
        tell([2, 1], async |world, first| {
            // Its container takes two seconds to stop.
            first.deploy(&on(1, with_port(443, spec("folder", 1, 1)))).await.unwrap();
            world.place("folder").await;
            let mut service = on(1, with_port(443, spec(name, 1, usize::from(name != "job"))));
            if name == VOLUME {
                // Only its data binds it to that node.
                world.lock().write_by_hand(1, VOLUME, ["row".to_owned()]);
                service["TaskTemplate"]["Placement"] = Value::Null;
                wait(2).await;
            }
            first.deploy(&service).await.unwrap();
            wait(70).await;
            let tasks = first.ps(name).await;
            assert!(tasks.len() == 1 && tasks[0].starts_with("pending: "), "{name}: {tasks:?}");
            assert!(tasks[0].contains("service folder has port 443/tcp on node1"), "{name}: {tasks:?}");
            assert_eq!(world.finding_with(0, "without a known reason"), None);

            first.remove("folder").await.unwrap();
            assert!(world.within(10, |world| world.places(name) == [1]).await, "{name}");
            assert_eq!(world.places("folder"), [0; 0], "{name}");
            assert_no_failure(&first, name).await;
        });
    }
}

#[test]
fn services_that_are_created_at_once_take_the_nodes_where_their_host_port_is_free() {
    tell([3, 1], async |world, first| {
        let names = ["canary", "canary2", "canary3"];
        let [one, two, three] = names.map(|name| with_port(443, spec(name, 1, 2)));
        let written = tokio::join!(biased; first.deploy(&one), first.deploy(&two), first.deploy(&three));
        assert_eq!(written, (Ok(()), Ok(()), Ok(())));
        wait(20).await;
        let mut places = names.map(|name| world.places(name)).concat();
        places.sort_unstable();
        assert_eq!((places, world.starts()), (vec![0, 1, 2], 3));
        for name in names {
            assert_no_failure(&first, name).await;
        }
    });
}

#[test]
fn update_keeps_its_host_port_from_a_pending_service_and_does_not_wait_for_its_own_task() {
    for (name, order) in [("canary", "stop-first"), ("canary", "start-first"), ("global", "stop-first")] {
        tell([2, 1], async |world, first| {
            first.deploy(&with_port(443, spec(name, 1, 2))).await.unwrap();
            wait(2).await;
            first.deploy(&with_port(443, spec("canary2", 1, 1))).await.unwrap();
            let mut next = with_port(443, spec(name, 2, 2));
            next["UpdateConfig"]["Order"] = order.into();
            first.deploy(&next).await.unwrap();
            wait(6).await;
            assert_eq!(first.inspect(name).await["UpdateStatus"]["State"], "completed");
            assert_eq!((world.places(name), world.starts()), (vec![0, 1], 4));
        });
    }
}

#[test]
fn update_to_a_host_port_in_use_moves_its_task_or_else_keeps_it_and_says_why() {
    for is_bound in [false, true] {
        tell([2, 1], async |world, first| {
            let service = |port| with_port(port, spec("canary", 1, 1));
            let service = |port| if is_bound { on(1, service(port)) } else { service(port) };
            first.deploy(&service(80)).await.unwrap();
            let machine = world.place("canary").await;
            first.deploy(&on(machine, with_port(443, spec("canary2", 1, 1)))).await.unwrap();
            world.place("canary2").await;
            first.deploy(&service(443)).await.unwrap();
            wait(10).await;
            if is_bound {
                let reason = "running: its update waits: service canary2 has port 443/tcp on node1";
                assert_eq!(
                    (ports(world, "canary"), first.ps("canary").await),
                    (vec![(1, 80)], vec![reason.to_owned()])
                );
                // The task that waits does not have the port of its spec.
                first.force("canary2").await.unwrap();
                wait(5).await;
                assert_no_failure(&first, "canary2").await;
                first.remove("canary2").await.unwrap();
                wait(5).await;
            }
            assert_eq!(ports(world, "canary"), [(if is_bound { 1 } else { 1 - machine }, 443)]);
            assert_no_failure(&first, "canary").await;
        });
    }
}

#[test]
fn services_can_exchange_their_host_ports() {
    tell([1, 1], async |world, first| {
        for (of_canary, of_global) in [(80, 443), (443, 80)] {
            first.deploy(&with_port(of_canary, spec("canary", 1, 1))).await.unwrap();
            wait(2).await;
            first.deploy(&with_port(of_global, spec("global", 1, 1))).await.unwrap();
            wait(5).await;
            assert_eq!([ports(world, "canary"), ports(world, "global")], [[(0, of_canary)], [(0, of_global)]]);
        }
        assert_eq!(world.starts(), 4);
        assert_no_failure(&first, "canary").await;
    });
}

/// A service whose old task stops first, with these published ports and their targets.
fn publishing(name: &str, image: &str, ports: impl IntoIterator<Item = (u16, u16)>, mode: &str) -> Value {
    let port = |(published, target)| json!({ "PublishedPort": published, "TargetPort": target, "PublishMode": mode });
    let mut spec = spec(name, 1, 1);
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
    spec["EndpointSpec"] = json!({ "Ports": Vec::from_iter(ports.into_iter().map(port)) });
    spec["UpdateConfig"] = json!({ "Order": "stop-first", "Monitor": 1_000_000_000 });
    spec
}

/// The published ports and their targets, of all endpoints of a service that take traffic.
fn published(world: &Shared, service: &str) -> Vec<(u16, u16)> {
    let tables = world.operator(0).unwrap().api.tables.snapshot();
    let endpoints = tables.endpoints(&Group::Service(tables.services.find(service).unwrap().id.clone()));
    endpoints.flat_map(|endpoint| &endpoint.ports).map(|port| (port.published, port.target)).collect()
}

#[test]
fn old_task_keeps_its_ports_through_failed_updates_and_restarts_of_its_agent() {
    for mode in ["ingress", "host"] {
        tell([2, 1], async |world, first| {
            first.deploy(&on(1, publishing("canary", "life:1", [(8302, 80)], mode))).await.unwrap();
            world.place("canary").await;
            wait(2).await;
            // After the second update, no stored spec has the ports of the task.
            for ports in [(8302, 3_000), (8303, 3_001), (8304, 3_002)] {
                first.deploy(&on(1, publishing("canary", LOCAL_IMAGE, [ports], mode))).await.unwrap();
                wait(4).await;
                assert_eq!(first.inspect("canary").await["UpdateStatus"]["State"], "paused");
                assert_eq!(published(world, "canary"), [(8302, 80)], "{mode} {ports:?}");
                world.have(1, Fault::Agent, 1).await;
                wait(4).await;
                assert_eq!(published(world, "canary"), [(8302, 80)], "{mode} {ports:?}");
            }
            let tasks = first.api.tasks(&Request::with_parameters(&[])).await.ok().unwrap();
            let shown = tasks.as_array().unwrap().iter().map(|task| &task["Status"]["PortStatus"]["Ports"][0]);
            let shown = Vec::from_iter(shown.filter_map(|port| port["PublishedPort"].as_u64()));
            assert_eq!((shown, world.starts()), (Vec::from_iter((mode == "host").then_some(8302)), 1));

            first.deploy(&on(1, publishing("canary", "life:2", [(8303, 3_000)], mode))).await.unwrap();
            wait(5).await;
            assert_eq!(published(world, "canary"), [(8303, 3_000)]);
        });
    }
}

#[test]
fn port_that_an_old_task_yields_to_another_service_is_a_finding_until_its_update_goes_on() {
    tell([2, 1], async |world, first| {
        let finding = || world.finding_with(1, "port 8302/tcp no longer leads to the old tasks of service canary");
        first.deploy(&publishing("canary", "life:1", [(8302, 80)], "ingress")).await.unwrap();
        world.place("canary").await;
        wait(2).await;
        first.deploy(&publishing("canary", LOCAL_IMAGE, [(8303, 80)], "ingress")).await.unwrap();
        wait(7).await;
        assert_eq!(finding(), None);

        first.deploy(&publishing("canary2", "life:1", [(8302, 80)], "ingress")).await.unwrap();
        wait(7).await;
        let (what, remedy) = finding().unwrap();
        assert!(what.contains("service canary2") && remedy.contains("deploy a corrected spec"), "{what}: {remedy}");
        first.deploy(&publishing("canary", "life:2", [(8303, 80)], "ingress")).await.unwrap();
        wait(7).await;
        assert_eq!(finding(), None);
    });
}

#[test]
fn chosen_port_is_not_the_port_of_an_old_task() {
    tell([1, 1], async |world, first| {
        let choosing = publishing("canary2", "life:1", [(0, 80)], "ingress");
        first.deploy(&choosing).await.unwrap();
        wait(3).await;
        let favourite = published(world, "canary2");
        first.remove("canary2").await.unwrap();
        first.deploy(&publishing("canary", "life:1", favourite.clone(), "ingress")).await.unwrap();
        wait(3).await;
        first.deploy(&publishing("canary", LOCAL_IMAGE, [], "ingress")).await.unwrap();
        first.deploy(&choosing).await.unwrap();
        wait(3).await;
        assert_eq!((published(world, "canary"), published(world, "canary2").len()), (favourite.clone(), 1));
        assert_ne!(published(world, "canary2"), favourite);
    });
}

#[test]
#[ignore = "slow"]
fn too_many_ports_are_refused_and_a_stored_spec_with_them_is_a_finding_and_takes_updates() {
    tell([2, 1], async |world, first| {
        let service = |image, count: u16| publishing("canary", image, (0..count).map(|n| (20_000 + n, 80)), "ingress");
        let is_refused = async || {
            let refusal = first.deploy(&service("life:1", 257)).await.unwrap_err();
            refusal.contains("257") && refusal.contains("256") && refusal.contains("--network host")
        };
        assert!(is_refused().await);
        first.deploy(&service("life:1", 256)).await.unwrap();
        assert!(is_refused().await);

        let writes = &first.api.writes;
        let (writer, services) = (writes.writer().await.unwrap(), writes.tables.snapshot().services.only("canary"));
        let (stored, large) = (writes.service("canary").unwrap(), service("life:2", 257));
        services.write(&writer, ("canary", &stored.id), (&large, stored.index), Change::new(1)).await.unwrap();
        drop(writer);
        let finding = || world.finding_with(1, "service canary publishes");
        for count in [258, 256] {
            wait(7).await;
            assert!(finding().unwrap().1.contains("--publish-rm"));
            let image = format!("life:{count}");
            first.deploy(&publishing("canary", &image, (0..count).map(|n| (20_000 + n, 80)), "ingress")).await.unwrap();
            wait(7).await;
            assert_eq!(first.inspect("canary").await["UpdateStatus"]["State"], "completed");
            assert_eq!(published(world, "canary").len(), 256);
        }
        assert_eq!(finding(), None);
    });
}
