//! What users of released versions rely on: the tasks, services and configs that they have, and the answers of the Docker
//! API. `tests/released` has both, and what gossipd said at that time.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

pub(crate) mod group;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use gossipd::client::{Client, Update, WatchOptions};
use gossipd::record::network::Protocol;
use gossipd_core::reserved::TASK_LABEL;
use serde_json::{Value, json};
use testkit::fake::FakeDaemon;
use testkit::released::fake;
use testkit::released::recorded::{copy_agent_state, is_before, lines, lost, versions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use crate::blobs::{Blobs, Reference};
use crate::cluster::documents::Documents;
use crate::cluster::{ListedTask, SharedTables};
use crate::docker_api::api::Api;
use crate::docker_api::sockets;
use crate::engine::Docker;
use crate::model::document::{Document, FileSpec, Spec, is_login_name};
use crate::model::network::NetworkSpec;
use crate::model::record::TaskRecord;
use crate::model::task::State;
use crate::tasks::mounted_files;

/// The tables of an agent whose gossipd says what the released one said.
async fn tables(daemon: &FakeDaemon) -> (Client, SharedTables) {
    let client = Client::connect(&daemon.path()).await.unwrap();
    let tables = SharedTables::new();
    let snapshot = client.watch(WatchOptions::default()).next().await.unwrap().unwrap();
    assert!(matches!(snapshot, Update::Snapshot { .. }));
    tables.apply(&snapshot);
    (client, tables)
}

/// The names of the documents, which all have to be readable.
fn names<T: Spec>(documents: &Documents<T>) -> String {
    assert_eq!(documents.unreadable().count(), 0);
    documents
        .all()
        .map(|document| document.name.as_str())
        .filter(|name| !is_login_name(name))
        .collect::<Vec<_>>()
        .join(" ")
}

/// What the recorder has made with a version: services, overlay networks, configs, secrets.
fn made_with(version: &Path) -> [&'static str; 4] {
    match version.file_name().unwrap().to_str().unwrap() {
        "0.1.0" => ["failing once web", "front", "greeting", ""],
        "0.2.0" => [
            "failing once private shop_job shop_web web",
            "front shop_back shop_default",
            "greeting large shop_page",
            "password shop_token",
        ],
        "0.3.0" | "0.4.0" | "0.5.0" => [
            "batch failing once private reader shop_job shop_web store web",
            "front inner sealed shop_back shop_default",
            "greeting large shop_page",
            "password shop_token",
        ],
        "0.6.0" => [
            "batch failing once paused private reader reverted shop_job shop_web store web",
            "front inner sealed shop_back shop_default",
            "greeting large shop_page",
            "password shop_token",
        ],
        "0.7.0" => [
            "batch failing once paused private reader retried reverted shop_job shop_web site store web",
            "front inner sealed shop_back shop_default",
            "greeting large shop_page",
            "password shop_token",
        ],
        "0.8.0" | "0.9.0" => [
            "batch direct failing once paused private reader retried reverted shop_job shop_web site store web",
            "front inner sealed shop_back shop_default",
            "greeting large shop_page",
            "password shop_token",
        ],
        _ => [
            "batch direct failing former once paused private reader retried reverted shop_job shop_web site store taker web",
            "front inner sealed shop_back shop_default",
            "greeting large shop_page",
            "password shop_token",
        ],
    }
}

#[tokio::test]
async fn services_configs_secrets_and_tasks_of_released_versions_are_read() {
    for version in versions() {
        let daemon = fake::daemon(&version);
        let (_, tables) = tables(&daemon).await;
        let tables = tables.snapshot();
        assert_eq!(
            [names(&tables.services), names(&tables.overlays), names(&tables.configs), names(&tables.secrets)],
            made_with(&version)
        );
        let web = tables.services.find("web").unwrap();
        let env = |content: &Value| content["TaskTemplate"]["ContainerSpec"]["Env"].clone();
        assert_eq!((env(&web.content), web.previous.as_ref().map(env)), (["A=2"].into(), Some(["A=1"].into())));
        let labelled = tables.network.endpoints().filter(|endpoint| endpoint.labels.contains_key(TASK_LABEL)).count();
        assert!(labelled > 5 && tables.tasks().iter().count() == labelled);
        let is_read =
            |task: &ListedTask| !task.record.is_unreadable && tables.services.find(&task.service_id).is_some();
        assert!(tables.tasks().iter().all(is_read), "{:?}", tables.tasks());
    }
}

/// Versions before 0.3.0 had none of these.
#[tokio::test]
async fn jobs_virtual_addresses_and_protected_networks_of_released_versions_are_read() {
    for version in versions().iter().filter(|version| !is_before(version, "0.3.0")) {
        let daemon = fake::daemon(version);
        let (_, tables) = tables(&daemon).await;
        let tables = tables.snapshot();
        let batch = tables.services.find("batch").unwrap();
        assert_eq!(tables.completions.done(&batch.id, batch.version), [0, 1, 2].into());

        let store = tables.services.find("store").unwrap();
        let shown = lines(version, "docker.ndjson").into_iter().find(|line| line["request"] == "GET /services/store");
        let address = tables.virtual_addresses.of(&store.id).unwrap();
        assert_eq!(shown.unwrap()["answer"]["Endpoint"]["VirtualIPs"][0]["Addr"], format!("{address}/16"));
        let volume = json!([{ "Type": "volume", "Source": "rows", "Target": "/rows" }]);
        assert_eq!(store.content["TaskTemplate"]["ContainerSpec"]["Mounts"], volume);

        let network = |name| &tables.overlays.find(name).unwrap().content;
        assert_eq!(network("inner")["Internal"], true);
        assert_eq!(network("sealed")["Options"], json!({ "encrypted": "" }));
    }
}

/// Each attempt at an update is a version of its service. Versions before 0.7.0 had one attempt, and did not store why they rolled back.
#[tokio::test]
async fn failed_attempts_of_released_versions_are_told_apart() {
    for version in versions().iter().filter(|version| !is_before(version, "0.7.0")) {
        let daemon = fake::daemon(version);
        let tables = tables(&daemon).await.1.snapshot();
        let failed = |service: &Document| -> BTreeSet<_> {
            let records = tables.tasks().of_service(&service.id).map(|task| &task.record);
            records.filter(|record| record.state == State::Failed).map(|record| record.version).collect()
        };

        let retried = tables.services.find("retried").unwrap();
        assert_eq!((failed(retried).len(), failed(retried).last()), (2, Some(&retried.version)));
        assert!(retried.previous_spec().is_some_and(|previous| *previous != retried.content));

        let reverted = tables.services.find("reverted").unwrap();
        assert_eq!(failed(reverted), [reverted.failed_version.unwrap()].into());
        assert_eq!(reverted.previous_spec(), None);
    }
}

#[tokio::test]
async fn config_that_a_released_version_has_mounted_stays_a_mount_and_its_file_ends_with_its_task() {
    for version in versions().iter().filter(|version| !is_before(version, "0.7.0")) {
        let daemon = fake::daemon(version);
        let tables = tables(&daemon).await.1.snapshot();
        let site = tables.services.find("site").unwrap();
        assert!(!site.spec.copies_configs());

        let copy = tempfile::tempdir().unwrap();
        copy_agent_state(version, copy.path());
        let task = &tables.tasks().of_service(&site.id).next().unwrap().name;
        let file = copy.path().join("task-files").join(task).join("0");
        assert_eq!(fs::read_to_string(&file).unwrap(), "hello\n");
        mounted_files::remove(copy.path(), task);
        assert!(!file.exists());
    }
}

#[tokio::test]
async fn task_of_a_released_version_keeps_its_host_port() {
    for version in versions().iter().filter(|version| !is_before(version, "0.8.0")) {
        let daemon = fake::daemon(version);
        let tables = tables(&daemon).await.1.snapshot();
        let direct = tables.services.find("direct").unwrap();
        let task = tables.tasks().of_service(&direct.id).next().unwrap();
        assert_eq!(task.record.host_ports, [(Protocol::Tcp, 8443)].into());
        assert_eq!(task.record.host_ports, direct.spec.host_ports());
    }
}

/// 0.1.0 had no blobs.
#[tokio::test]
async fn blobs_of_released_versions_are_read() {
    for version in versions().iter().filter(|version| !version.ends_with("0.1.0")) {
        let daemon = fake::daemon(version);
        let (_, tables) = tables(&daemon).await;
        let copy = tempfile::tempdir().unwrap();
        copy_agent_state(version, copy.path());
        let (tables, blobs) = (tables.snapshot(), Blobs::new(copy.path()));
        let text = |document: &std::sync::Arc<Document<FileSpec>>| {
            let reference = Reference::parse(document.content["Data"].as_str().unwrap())?;
            let text = blobs.read(&reference.hash).unwrap().unwrap_or_else(|| panic!("{} is lost", document.name));
            assert_eq!(text.len(), reference.bytes, "{}", document.name);
            Some((document.name.clone(), text.to_vec()))
        };
        let found: BTreeMap<_, _> = tables.configs.all().chain(tables.secrets.all()).filter_map(text).collect();
        assert!(found["password"].ends_with(b"secret"));
        assert!(found["large"].len() == 900_000 && found["large"].starts_with(b"a line of a large config\n"));
        assert!(found.keys().any(|name| is_login_name(name)));
    }
}

/// The records of tasks that a version has stored. The last release has them in its event stream.
fn task_records(version: &Path) -> Vec<Value> {
    if version != testkit::released::recorded::latest() {
        return lines(version, "task-records.ndjson");
    }
    let lines = lines(version, "watch.ndjson");
    let endpoints = lines.iter().flat_map(|line| ["value", "old", "new"].map(|name| &line[name]));
    let labels = endpoints.filter_map(|endpoint| endpoint["labels"][TASK_LABEL].as_str());
    labels.map(|label| serde_json::from_str(label).unwrap()).collect()
}

#[test]
fn task_records_of_released_versions_keep_their_fields() {
    for version in versions() {
        let mut states = BTreeSet::new();
        for old in task_records(&version) {
            let (_, new) = serde_json::from_value::<TaskRecord>(old.clone()).unwrap().label();
            assert_eq!(lost(&old, &serde_json::from_str(&new).unwrap(), &[]), [""; 0], "{old}");
            states.insert(old["state"].as_str().unwrap().to_owned());
        }
        assert_eq!(
            states.into_iter().collect::<Vec<_>>().join(" "),
            "claimed complete failed running shutdown starting"
        );
    }
}

/// Sends a request to the Docker API. Returns status and body.
async fn ask(socket: &Path, line: &str, body: &Value) -> (u64, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let head =
        format!("{line} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut stream = UnixStream::connect(socket).await.unwrap();
    stream.write_all((head + &body).as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
}

/// Of a one-shot task that had ended, 0.1.0 said that another one waits. None ever came.
fn without_phantoms(answer: &Value) -> Value {
    let is_phantom = |task: &Value| {
        let condition = task.pointer("/Spec/RestartPolicy/Condition");
        task.pointer("/Status/State") == Some(&"pending".into()) && condition == Some(&"none".into())
    };
    let mut answer = answer.clone();
    if let Some(tasks) = answer.as_array_mut() {
        tasks.retain(|task| !is_phantom(task));
    }
    answer
}

/// 0.1.0 and 0.2.0 said that the program of each ended task had the exit code 0, also if it had failed.
fn without_exit_codes(mut answer: Value) -> Value {
    for task in answer.as_array_mut().into_iter().flatten() {
        if let Some(status) = task.get_mut("Status").and_then(Value::as_object_mut)
            && ["failed", "shutdown"].map(Value::from).contains(&status["State"])
        {
            status["ContainerStatus"].as_object_mut().unwrap().remove("ExitCode");
        }
    }
    answer
}

/// The first network of each task, which is the only one that 0.1.0 named.
fn with_first_network(mut answer: Value) -> Value {
    for task in answer.as_array_mut().into_iter().flatten() {
        if let Some(Value::Array(networks)) = task.get_mut("NetworksAttachments") {
            networks.truncate(1);
        }
    }
    answer
}

/// 0.1.0 and 0.2.0 named the mode of virtual addresses, and had none: names led to the tasks.
fn with_present_mode(recorded: &Value) -> Value {
    serde_json::from_str(&recorded.to_string().replace(r#""Mode":"vip""#, r#""Mode":"dnsrr""#)).unwrap()
}

/// Versions before 0.4.0 did not show the subnet from which the containers of a network have their addresses.
fn without_pool(mut answer: Value) -> Value {
    let networks =
        if let Value::Array(all) = &mut answer { all.as_mut_slice() } else { std::slice::from_mut(&mut answer) };
    for subnets in networks.iter_mut().filter_map(|network| network.pointer_mut("/IPAM/Config")?.as_array_mut()) {
        assert_eq!(subnets.remove(0)["Subnet"], "10.210.0.0/16");
    }
    answer
}

/// 0.1.0 and 0.2.0 said the name of a network where a stack has it. The client looks for its id, so it could not take a service out of one.
fn with_network_ids(mut recorded: Value, networks: &Documents<NetworkSpec>) -> Value {
    for one in recorded.as_array_mut().into_iter().flatten() {
        // The networks of a service, or of a task.
        for place in ["/Spec/TaskTemplate/Networks", "/Spec/Networks"] {
            let attached = one.pointer_mut(place).and_then(Value::as_array_mut).into_iter().flatten();
            for target in attached.filter_map(|network| network.get_mut("Target")) {
                *target = networks.find(target.as_str().unwrap()).unwrap().id.clone().into();
            }
        }
    }
    recorded
}

#[tokio::test]
#[ignore = "slow"]
async fn docker_api_answers_as_released_versions_do() {
    for version in versions() {
        let daemon = fake::daemon(&version);
        let (client, tables) = tables(&daemon).await;
        let (socket, networks) = (daemon.path().with_file_name("docker"), tables.snapshot().overlays.clone());
        let api = Api::new(client, Docker::new(PathBuf::from("/nowhere")), tables, Blobs::new(Path::new("")));
        let (path, group) = (socket.clone(), fs::metadata(daemon.path()).unwrap().gid().to_string());
        let server = tokio::spawn(async move { sockets::serve(&path, Some(&group), api).await });
        while !socket.exists() && !server.is_finished() {
            tokio::task::yield_now().await;
        }
        // Without an engine, the client still learns a version of the API that Docker 29 accepts.
        let mut stream = UnixStream::connect(&socket).await.unwrap();
        stream.write_all(b"HEAD /_ping HTTP/1.1\r\nConnection: close\r\n\r\n").await.unwrap();
        let mut head = String::new();
        stream.read_to_string(&mut head).await.unwrap();
        assert!(head.contains("\r\nApi-Version: 1.44\r\n"), "{head}");
        // 'docker stack ps' sends such a filter.
        for (filter, count) in [(r#"{"label":["com.docker.stack.namespace=none"]}"#, 0), (r#"{"name":["web.1"]}"#, 2)] {
            let (_, tasks) =
                ask(&socket, &format!("GET /tasks?filters={}", filter.replace('"', "%22")), &Value::Null).await;
            assert_eq!(tasks.as_array().unwrap().len(), count, "{filter}: {tasks}");
        }
        let recorded = lines(&version, "docker.ndjson");
        assert!(recorded.len() > 10);
        for line in recorded {
            let request = line["request"].as_str().unwrap();
            let (status, mut answer) = ask(&socket, &request.replace('"', "%22"), &line["body"]).await;
            assert_eq!(Some(status), line["status"].as_u64(), "{request}: {answer}");
            let (mut recorded, mut changing) = (line["answer"].clone(), Vec::new());
            if is_before(&version, "0.2.0") {
                recorded = without_phantoms(&recorded);
                answer = with_first_network(answer);
            }
            if is_before(&version, "0.3.0") {
                recorded = with_present_mode(&with_network_ids(without_exit_codes(recorded), &networks));
                // They numbered the versions of an object in another way, and named no containers of a network.
                changing.extend(["Index", "Containers"]);
            }
            if is_before(&version, "0.4.0") {
                answer = without_pool(answer);
                // They did not show that a network is encrypted.
                if recorded.get("Options").is_some_and(Value::is_null)
                    && answer["Options"] == json!({ "encrypted": "" })
                {
                    recorded["Options"] = answer["Options"].clone();
                }
            }
            if is_before(&version, "0.11.0") && request.contains("insertDefaults") {
                // They showed a computed order, which clients then stored.
                changing.push("Order");
            }
            assert_eq!(lost(&recorded, &answer, &changing), [""; 0], "{request}");
        }
    }
}
