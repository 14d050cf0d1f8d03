//! Stories about a new singleton that would write the files of a running singleton.

use serde_json::{Value, json};

use super::folders::PATH;
use super::operator::Operator;
use super::story::{tell, wait};
use crate::docker_api::http::Request;
use crate::model::protocol::AGENT_NUMBER;
use crate::model::volumes::folders::Kind;

type Change = fn(&mut Value);

fn database(name: &str, source: &str) -> Value {
    let kind = if source.starts_with('/') { "bind" } else { "volume" };
    json!({ "Name": name, "Labels": { "com.docker.stack.namespace": "shop" }, "TaskTemplate": {
        "ContainerSpec": { "Image": "life:1", "Mounts": [{ "Type": kind, "Source": source, "Target": "/data" }] },
        "Placement": { "Constraints": ["node.hostname==node1"] } } })
}

fn container(spec: &mut Value) -> &mut Value {
    &mut spec["TaskTemplate"]["ContainerSpec"]
}

fn elsewhere(spec: &mut Value) {
    spec["TaskTemplate"]["Placement"]["Constraints"] = json!(["node.hostname==node0"]);
}

impl Operator {
    /// The request with which `docker stack deploy` begins, or with `has_status` that of `docker stack services`.
    pub(super) async fn list_stack(&self, has_status: bool) -> bool {
        let filters = json!({ "label": { "com.docker.stack.namespace=shop": true } }).to_string();
        let request = Request::with_parameters(&[("filters", &filters), ("status", &has_status.to_string())]);
        self.api.services(&request).await.is_ok()
    }
}

#[test]
#[ignore = "slow"]
fn only_the_same_program_on_the_same_files_is_refused() {
    let (volume, local, shared) = (("data", Kind::Local), (PATH, Kind::Local), (PATH, Kind::Network));
    let rows: [(&str, _, Change, bool); 16] = [
        ("volume", volume, |_| {}, true),
        ("local folder", local, |spec| container(spec)["Mounts"][0]["Source"] = "/srv/db/".into(), true),
        ("another tag", volume, |spec| container(spec)["Image"] = "life:2".into(), true),
        ("start-first", local, |spec| spec["UpdateConfig"] = json!({ "Order": "start-first" }), true),
        (
            "template",
            ("data-{{.Task.Slot}}", Kind::Local),
            |spec| container(spec)["Mounts"][0]["Source"] = "data-1".into(),
            true,
        ),
        ("shared folder on another node", shared, elsewhere, true),
        ("volume on another node", volume, elsewhere, false),
        ("local folder on another node", local, elsewhere, false),
        ("a volume for each service", ("{{.Service.Name}}", Kind::Local), |_| {}, false),
        ("a file", (PATH, Kind::NoFolder), |_| {}, false),
        ("another image", volume, |spec| container(spec)["Image"] = "backup:1".into(), false),
        ("other arguments", volume, |spec| container(spec)["Args"] = json!(["dump"]), false),
        ("another path", volume, |spec| container(spec)["Mounts"][0]["Target"] = "/old".into(), false),
        ("a reader", volume, |spec| container(spec)["Mounts"][0]["ReadOnly"] = true.into(), false),
        ("a job", volume, |spec| spec["Mode"] = json!({ "ReplicatedJob": {} }), false),
        ("the label", volume, |spec| spec["Labels"]["gossipd.allow-twin"] = "true".into(), false),
    ];
    tell([2, 1], async |world, first| {
        // A path that was on a file server stays shared.
        let (on_server, others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.1.1 == Kind::Network);
        for (why, (source, kind), change, is_refused) in others.into_iter().chain(on_server) {
            world.make_folders(kind);
            first.deploy(&database("db", source)).await.unwrap();
            world.place("db").await;
            wait(1).await;

            let mut renamed = database("postgres", source);
            change(&mut renamed);
            let refusal = first.deploy(&renamed).await.err();
            assert_eq!(refusal.is_some(), is_refused, "{why}: {refusal:?}");
            assert!(refusal.is_none_or(|text| text.contains("--prune") && text.contains("gossipd.allow-twin=true")));
            let _ = first.remove("postgres").await;
            first.remove("db").await.unwrap();
            wait(4).await;
        }
    });
}

#[test]
fn pruned_service_makes_way_for_its_new_name() {
    tell([2, 1], async |world, first| {
        first.deploy(&database("db", "data")).await.unwrap();
        world.place("db").await;
        first.remove("db").await.unwrap();
        first.deploy(&database("postgres", "data")).await.unwrap();
        assert_eq!(world.place("postgres").await, 1);
    });
}

#[test]
fn twins_of_one_stack_file_are_created_and_take_updates() {
    tell([2, 1], async |world, first| {
        first.list_stack(false).await;
        first.deploy(&database("a", "data")).await.unwrap();
        world.place("a").await;
        first.list_stack(true).await;
        first.deploy(&database("b", "data")).await.unwrap();

        for (name, replicas) in [("a", 0), ("b", 0), ("a", 1), ("b", 1)] {
            first.scale(name, replicas).await.unwrap();
        }
        let other = world.operator(0).unwrap();
        other.force("a").await.unwrap();
        other.force("b").await.unwrap();
        other.deploy(&database("c", "data")).await.unwrap_err();
        assert!(world.within(20, |world| world.places("a") == [1] && world.places("b") == [1]).await);
    });
}

#[test]
#[ignore = "slow"]
fn new_role_of_a_stack_starts_in_whatever_order_the_client_writes() {
    for order in [["a", "b", "c"], ["a", "c", "b"], ["c", "b", "a"]] {
        tell([2, 1], async |world, first| {
            for names in [&["a", "b"][..], &order] {
                first.list_stack(false).await;
                for name in names {
                    first.deploy(&database(name, "data")).await.unwrap();
                }
                assert!(world.within(10, |world| names.iter().all(|name| world.places(name) == [1])).await);
            }
            for (name, replicas) in [("a", 0), ("c", 0), ("a", 1), ("c", 1)] {
                first.scale(name, replicas).await.unwrap();
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn each_remedy_ends_the_wait_of_a_twin_and_an_update_of_the_other_service_does_not() {
    for remedy in ["docker service rm db", "stack file that has both", "gossipd.allow-twin=true"] {
        tell([2, 1], async |world, first| {
            first.deploy(&database("db", "data")).await.unwrap();
            world.place("db").await;
            first.list_stack(false).await;
            first.deploy(&database("postgres", "data")).await.unwrap();
            first.inspect("db").await;
            first.force("db").await.unwrap();
            wait(20).await;
            let (_, advice) = world.finding_with(0, "service postgres waits for service db").unwrap();
            assert!(advice.contains(remedy) && world.places("postgres").is_empty(), "{advice}");
            assert!(first.ps("postgres").await.concat().starts_with("pending: waits for service db"));

            if remedy.contains(" rm ") {
                first.remove("db").await.unwrap();
            } else if remedy.contains("both") {
                first.list_stack(false).await;
                for name in ["postgres", "db"] {
                    first.deploy(&database(name, "data")).await.unwrap();
                }
            } else {
                first.update("postgres", |spec| spec["Labels"]["gossipd.allow-twin"] = "true".into()).await.unwrap();
            }
            assert_eq!(world.place("postgres").await, 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn renamed_service_that_rests_cannot_come_back_beside_its_new_name() {
    tell([2, 1], async |world, first| {
        first.deploy(&database("db", "data")).await.unwrap();
        world.place("db").await;
        first.scale("db", 0).await.unwrap();
        first.deploy(&database("postgres", "data")).await.unwrap();
        world.place("postgres").await;
        assert_eq!(world.places("db"), [0; 0]);

        for (resting, running) in [("db", "postgres"), ("postgres", "db")] {
            let refusal = first.scale(resting, 1).await.unwrap_err();
            assert!(refusal.contains(&format!("'docker service rm {running}'")), "{refusal}");
            first.scale(running, 0).await.unwrap();
            first.scale(resting, 1).await.unwrap();
        }
    });
}

#[test]
fn twin_in_a_deploy_is_refused_beside_an_earlier_agent() {
    tell([2, 2], async |world, first| {
        world.change_members(|machine, member| member.services_agent = Some(AGENT_NUMBER - u16::from(machine == 1)));
        first.deploy(&database("db", "data")).await.unwrap();
        first.list_stack(false).await;
        assert!(first.deploy(&database("postgres", "data")).await.unwrap_err().contains("a second writer"));
    });
}
