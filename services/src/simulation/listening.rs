//! Stories about tasks without a health check and without published ports, whose programs need time until they listen.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::Shared;
use super::operator::spec;
use super::story::{tell, wait};

/// The service `canary`, whose program opens a port. 0: it opens none.
fn server(stamp: u32, replicas: usize, port: u16) -> Value {
    let mut spec = spec("canary", stamp, replicas);
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!([format!("PORT={port}")]);
    spec
}

fn set_start_time(world: &Shared, seconds: u64) {
    for machine in &mut world.lock().machines {
        machine.dockerd.warm_up = Duration::from_secs(seconds);
    }
}

/// How many tasks of a release take traffic, and how many of these do not listen yet.
fn serving(world: &Shared, stamp: u32) -> (usize, usize) {
    let world = world.lock();
    let tables = world.tables(0);
    let is_enabled = |name: &str| tables.tasks().iter().any(|task| task.name == name && task.is_enabled);
    let programs = world.programs("canary").map(|(_, program)| program);
    let own: Vec<_> =
        programs.filter(|program| program.spec.image == format!("life:{stamp}") && is_enabled(&program.name)).collect();
    (own.len(), own.iter().filter(|program| !program.is_warm()).count())
}

#[test]
fn task_without_a_health_check_takes_traffic_when_it_listens_as_the_others_do() {
    tell([2, 1], async |world, first| {
        set_start_time(world, 15);
        first.deploy(&server(1, 2, 80)).await.unwrap();
        wait(3).await;
        assert_eq!(serving(world, 1), (2, 2), "the first tasks have no model");
        wait(20).await;

        first.deploy(&server(2, 2, 80)).await.unwrap();
        wait(2).await;
        let tables = world.lock().tables(0);
        let with_address = tables.tasks().iter().flat_map(|task| task.addresses());
        let addresses: Vec<_> = world.lock().programs("canary").filter_map(|(_, program)| program.address()).collect();
        assert_eq!(with_address.filter(|address| addresses.contains(address)).count(), 3, "peers find the new task");
        wait(10).await;
        let tasks = first.ps("canary").await;
        assert!(tasks.iter().any(|task| task.contains("until it listens on port 80")), "{tasks:?}");

        for _ in 0..300 {
            let (new, early) = serving(world, 2);
            assert!(early == 0 && new + serving(world, 1).0 >= 2);
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(serving(world, 2), (2, 0));
    });
}

#[test]
#[ignore = "slow"]
fn release_with_another_port_waits_for_one_minute_and_a_worker_or_a_singleton_not_at_all() {
    // The replicas, the ports of both releases, and whether the first new task waits for the old port.
    for (replicas, ports, waits) in
        [(3, [80, 8080], true), (3, [80, 0], true), (3, [0, 0], false), (1, [80, 81], false)]
    {
        tell([2, 1], async |world, first| {
            set_start_time(world, 2);
            first.deploy(&server(1, replicas, ports[0])).await.unwrap();
            wait(10).await;
            first.deploy(&server(2, replicas, ports[1])).await.unwrap();
            if waits {
                wait(55).await;
                assert_eq!((serving(world, 1).0, serving(world, 2).0), (replicas, 0));
            }
            wait(if waits { 15 } else { 4 }).await;
            assert_eq!(serving(world, 2).0, replicas, "{ports:?}");
        });
    }
}
