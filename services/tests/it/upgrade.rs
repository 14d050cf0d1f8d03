//! A small upgrade from the released programs and back. `benches/upgrade.rs` does the same at full size.

use std::os::unix::fs::symlink;

use crate::cluster::{Cluster, present_programs, unmet_requirement};
use crate::engine::{Engine, Swarm};
use crate::http::http;
use crate::load::assert_no_failure;
use crate::released_programs::released_programs;
use crate::skip::skip;
use crate::upgrade_trial::{Size, TOOLS, upgrade_and_downgrade};

#[test]
fn no_request_or_write_is_lost_while_nodes_are_upgraded_and_downgraded() {
    let Some(released) = released_programs() else { return };
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let size = Size { services: 1, endpoints: 30, requests: 30, writes: 10 };
    let outcome = upgrade_and_downgrade(dir.path(), (&released, present_programs()), &size);
    assert_no_failure("upgrade and downgrade", &outcome.answers);
    assert!(outcome.writes > 0 && outcome.restarts.len() == 6, "{outcome:?}");
}

#[test]
fn agent_writes_a_service_with_one_version_also_through_the_released_daemon() {
    let Some(released) = released_programs() else { return };
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    for daemon in [present_programs(), &released] {
        let dir = tempfile::tempdir().unwrap();
        for (folder, name) in [(daemon, "gossipd"), (daemon, "gossipctl"), (present_programs(), "gossipctl-service")] {
            symlink(folder.join(name), dir.path().join(name)).unwrap();
        }
        let cluster = Cluster::of(dir.path(), dir.path(), 1);
        let engine = Engine::start(&cluster.hosts[0]);
        let swarm = Swarm::start(&engine);
        let long = "x".repeat(2_000);
        swarm.docker(&format!(
            "service create --detach --no-resolve-image --replicas 0 --env A={long} --name web small"
        ));

        let specs = http(cluster.hosts[0].socket().as_ref(), "GET", "/v1/specs", "").unwrap().body;
        let specs: serde_json::Value = serde_json::from_str(&specs).unwrap();
        let is_of_web = |key: &str| key.starts_with("services/web") || key.starts_with("vips/");
        let registers =
            specs["specs"].as_array().unwrap().iter().filter(|spec| spec["key"].as_str().is_some_and(is_of_web));
        let versions = Vec::from_iter(registers.map(|spec| &spec["version"]));
        assert!(versions.len() > 6, "{specs}");
        assert!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");

        swarm.docker("service update --detach --label-add a=b web");
        let format = "'{{.Spec.Labels.a}} {{index .Spec.TaskTemplate.ContainerSpec.Env 0}}'";
        assert_eq!(swarm.docker(&format!("service inspect --format {format} web")).trim(), format!("b A={long}"));
        swarm.docker("service rm web");
        assert_eq!(swarm.docker("service ls --quiet"), "");
    }
}
