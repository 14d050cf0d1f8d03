//! Stories about a new singleton that would write the files of a running singleton.

use serde_json::{Value, json};

use super::folders::PATH;
use super::operator::Operator;
use super::story::{tell, wait};
use crate::docker_api::http::Request;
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
            first.list_stack(false).await;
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

        first.list_stack(false).await;
        first.force("a").await.unwrap();
        first.force("b").await.unwrap();
        first.deploy(&database("c", "data")).await.unwrap_err();
    });
}
