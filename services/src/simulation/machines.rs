//! Machines with a defect that lasts until an operator repairs it.

use std::fs;
use std::time::Duration;

use gossipd::api::{EndpointSpec, EndpointsRequest};
use gossipd_core::reserved::{CAN_ENCRYPT_LABEL, ENCRYPTS_LABEL, GATEWAY};
use serde_json::json;
use tokio::time::sleep;

use super::data::Files;
use super::life::Fault;
use super::meetings::holds;
use super::operator::{NETWORK, spec};
use super::story::{tell, wait};
use super::{MACHINES, Shared, World};

/// `set_defect` gives the first machine a defect, or repairs it as the remedy says.
fn assert_remedy_ends_finding(remedy: &str, set_defect: impl Fn(&mut World, bool)) {
    holds(async |world, _, _| {
        let becomes = async |is_found| {
            for _ in 0..90 {
                sleep(Duration::from_secs(1)).await;
                if world.lock().machines[0].gossipd.reports.values().any(|(_, text)| text.starts_with(remedy))
                    == is_found
                {
                    return true;
                }
            }
            false
        };
        set_defect(&mut world.lock(), true);
        world.clone().suffer(0, Fault::Agent, 1).await;
        assert!(becomes(true).await, "no finding");
        set_defect(&mut world.lock(), false);
        assert!(becomes(false).await, "the finding stays");
        world.operator(0).unwrap().deploy(&spec("volume", 1, 1)).await.unwrap();
    });
}

#[test]
fn engine_that_lists_no_volumes_is_a_finding_until_its_repair() {
    assert_remedy_ends_finding("repair the Docker Engine", |world, is_broken| {
        world.machines[0].dockerd.has_broken_plugin = is_broken;
    });
}

#[test]
fn task_says_that_it_waits_for_the_announcement_of_its_node_and_starts_after_the_repair() {
    tell([2, 1], async |world, first| {
        world.lock().machines[1].dockerd.has_broken_plugin = true;
        world.have(1, Fault::Agent, 1).await;
        let mut service = spec("volume", 1, 1);
        service["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.role==worker"] });
        first.deploy(&service).await.unwrap();
        wait(15).await;
        let tasks = first.ps("volume").await;
        assert!(tasks[0].starts_with("assigned: waits until its node has announced its volumes"), "{tasks:?}");
        world.lock().machines[1].dockerd.has_broken_plugin = false;
        wait(5).await;
        assert_eq!(first.ps("volume").await, ["running: "]);
    });
}

#[test]
#[ignore = "long"]
fn too_many_volumes_are_a_finding_until_they_are_removed() {
    assert_remedy_ends_finding("remove volumes", |world, is_broken| {
        let engine = &mut world.machines[0].dockerd;
        let volumes = (0..if is_broken { 5_000 } else { 1 }).map(|n| (format!("v{n:0250}"), Files::default()));
        engine.disk.volumes = volumes.collect();
        engine.happened.volumes.notify_one();
    });
}

#[test]
fn file_of_volumes_that_cannot_be_written_is_a_finding_until_its_repair() {
    assert_remedy_ends_finding("make room on that disk", |world, is_broken| {
        let file = world.disk.path().join("0/volumes.json");
        if is_broken { fs::remove_file(&file).and_then(|()| fs::create_dir(&file)) } else { fs::remove_dir_all(&file) }
            .unwrap();
    });
}

async fn set_gateway_labels(world: &Shared, machine: usize, labels: &[&str]) {
    let (task, addresses) = (Some(GATEWAY.to_owned()), vec![format!("10.210.{machine}.1/24")]);
    let labels = labels.iter().map(|label| ((*label).to_owned(), "true".to_owned())).collect();
    let set = vec![EndpointSpec { task, addresses, labels, ..EndpointSpec::default() }];
    let request = EndpointsRequest { set, ..EndpointsRequest::default() };
    world.operator(machine).unwrap().api.writes.daemon.write_endpoints(request, None).await.unwrap();
    world.calm().await;
}

#[test]
fn node_without_wireguard_gets_no_task_of_an_encrypted_network() {
    holds(async |world, first, _| {
        for machine in 0..MACHINES {
            set_gateway_labels(world, machine, &[CAN_ENCRYPT_LABEL, ENCRYPTS_LABEL]).await;
        }
        let network = json!({ "Name": NETWORK, "Driver": "overlay", "Options": { "encrypted": "" } });
        first.api.create_network(&network).await.unwrap();
        set_gateway_labels(world, 1, &[]).await;
        let mut web = spec("web", 1, 6);
        web["TaskTemplate"]["Networks"] = json!([{ "Target": NETWORK }]);
        first.deploy(&web).await.unwrap();
        world.calm().await;
        assert_eq!([0, 1, 2].map(|machine| world.lock().machines[machine].dockerd.running().count()), [3, 0, 3]);
    });
}
