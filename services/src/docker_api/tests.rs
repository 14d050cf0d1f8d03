//! Requests as Docker's clients and other programs send them.
#![allow(clippy::indexing_slicing, reason = "tests")]

use gossipd::api::RegisterRequest;
use serde_json::{Value, json};

use super::fake::{Agent, HOST_ID};

fn service(name: &str) -> Value {
    json!({ "Name": name, "TaskTemplate": { "ContainerSpec": { "Image": "nginx" } } })
}

/// A service with more fields.
fn with(name: &str, more: Value) -> Value {
    let mut spec = service(name);
    let Value::Object(more) = more else { return spec };
    for (key, value) in more {
        match (spec.get_mut(&key).and_then(Value::as_object_mut), value) {
            (Some(known), Value::Object(value)) => known.extend(value),
            (_, value) => _ = spec.as_object_mut().unwrap().insert(key, value),
        }
    }
    spec
}

#[tokio::test]
async fn node_program_changes_a_service_with_its_parameters_in_the_body() {
    let agent = Agent::start_manager().await;
    // dockerode sends all options in the query and in the body, and its own test has a field that no version of Docker knows.
    let exposed = json!({ "EndpointSpec": { "ExposedPorts": [{ "Protocol": "tcp", "Port": 6379 }] } });
    let (status, created) = agent.ask("POST /services/create?", &with("redis", exposed)).await;
    let warning = "EndpointSpec.ExposedPorts has no effect: this version does not know it";
    assert_eq!((status, &created["Warnings"]), (201, &json!([warning])));
    let before = agent.get("/services/redis").await;
    let version = &before["Version"]["Index"];
    let mut options = before["Spec"].clone();
    options["version"] = version.clone();
    // Dokploy counts the present number up.
    options["TaskTemplate"]["ForceUpdate"] =
        (before["Spec"]["TaskTemplate"]["ForceUpdate"].as_u64().unwrap() + 1).into();
    let line = format!("POST /services/redis/update?Name=redis&version={version}");
    assert_eq!(agent.ask(&line, &options).await, (200, json!({ "Warnings": [] })));
    let after = agent.get("/services/redis").await;
    assert_eq!((&after["Spec"]["TaskTemplate"]["ForceUpdate"], &after["Spec"]["version"]), (&json!(1), &Value::Null));
    // An old version is refused in the words on which programs try again.
    let (status, refusal) = agent.ask(&line, &options).await;
    assert_eq!((status, &refusal["message"]), (500, &json!("rpc error: code = Unknown desc = update out of sequence")));
}

#[tokio::test]
async fn service_is_answered_in_the_words_of_docker_whoever_has_sent_it() {
    let agent = Agent::start_manager().await;
    // docker-py writes the mode and the template driver in lower case, Portainer has networks in their old place.
    let back = agent.create("networks", &json!({ "Name": "shop_back", "Driver": "overlay" })).await;
    let mut sent = with("agent", json!({ "mode": { "global": {} }, "Networks": [{ "Target": "shop_back" }] }));
    sent["endpointspec"] = json!({ "ports": [{ "targetport": 80, "publishedport": 8080, "protocol": "TCP" }] });
    sent["RollbackConfig"] = json!({ "order": "stop-first" });
    agent.create("services", &sent).await;
    let found = agent.get("/services/agent").await;
    let template = json!({ "ContainerSpec": { "Image": "nginx", "Isolation": "default" }, "ForceUpdate": 0, "Runtime": "container",
        "Networks": [{ "Target": back }] });
    let port = json!({ "TargetPort": 80, "PublishedPort": 8080, "Protocol": "tcp", "PublishMode": "ingress" });
    let rollback = json!({ "Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "stop-first" });
    let expected = json!({ "Name": "agent", "Labels": {}, "TaskTemplate": template, "Mode": { "Global": {} },
        "EndpointSpec": { "Mode": "vip", "Ports": [port] }, "RollbackConfig": rollback });
    assert_eq!(found["Spec"], expected);
    // What a program has read, it sends back: nothing changes, and no task is replaced.
    let update = format!("POST /services/agent/update?version={}", found["Version"]["Index"]);
    assert_eq!(agent.ask(&update, &found["Spec"]).await.0, 200);
    let after = agent.get("/services/agent").await;
    assert_eq!(after["Spec"], expected);
    assert!(after.get("UpdateStatus").is_none(), "{after}");

    agent.create("configs", &json!({ "Name": "c", "Data": "eA==", "Templating": { "name": "golang" } })).await;
    assert_eq!(
        agent.get("/configs/c").await["Spec"],
        json!({ "Name": "c", "Labels": {}, "Data": "eA==", "Templating": { "Name": "golang" } })
    );
}

#[tokio::test]
async fn service_keeps_its_virtual_address_until_it_is_removed() {
    let agent = Agent::start_manager().await;
    let back = agent.create("networks", &json!({ "Name": "back", "Driver": "overlay" })).await;
    let networks = json!({ "TaskTemplate": { "Networks": [{ "Target": "back" }] } });
    let id = agent.create("services", &with("web", networks.clone())).await;
    let endpoint = async |name: &str| agent.get(&format!("/services/{name}")).await["Endpoint"].clone();
    let first = endpoint("web").await;
    assert_eq!(first["VirtualIPs"][0]["NetworkID"], json!(back));
    assert!(first["VirtualIPs"][0]["Addr"].as_str().unwrap().starts_with("10.211."), "{first}");
    let mut list = with("list", networks);
    list["EndpointSpec"] = json!({ "Mode": "dnsrr" });
    agent.create("services", &list).await;
    assert_eq!(endpoint("list").await["VirtualIPs"], json!([]));

    let update = async |spec: &Value| {
        let version = agent.get("/services/web").await["Version"]["Index"].clone();
        let line = format!("POST /services/web/update?version={version}");
        assert_eq!(agent.ask(&line, spec).await.0, 200);
    };
    let spec = agent.get("/services/web").await["Spec"].clone();
    update(&spec).await;
    assert_eq!(endpoint("web").await, first);
    // A stored service of gossipd 0.2.0 has no address. Then a service keeps those of its tasks until a client asks for one.
    let address = agent.api.tables.snapshot().virtual_addresses.of(&id).unwrap();
    let none = RegisterRequest::default();
    agent.api.client.set_register(&format!("vips/{address}"), &none).await.unwrap();
    assert_eq!(agent.get("/services/web").await["Spec"], spec, "it has only lost its address");
    let head = agent.api.client.register("services/web").await.unwrap().value.unwrap();
    let mut head: Value = serde_json::from_str(&head).unwrap();
    (head["id"], head["is_separated"]) = ("old".into(), false.into());
    let of_earlier = RegisterRequest { value: Some(head.to_string()), ..none };
    agent.api.client.set_register("services/web", &of_earlier).await.unwrap();
    let old = agent.get("/services/web").await["Spec"].clone();
    assert_eq!(old["EndpointSpec"]["Mode"], json!("dnsrr"));
    for (asked, has_one) in [(&old, false), (&spec, false), (&old, false)] {
        update(asked).await;
        assert_eq!(endpoint("web").await["VirtualIPs"] != json!([]), has_one, "{asked}");
    }
    let mut asked = old;
    asked["EndpointSpec"]["Mode"] = json!("vip");
    update(&asked).await;
    assert_eq!(endpoint("web").await["VirtualIPs"][0]["NetworkID"], json!(back));
}

#[tokio::test]
async fn removal_of_a_service_deletes_its_pieces_and_no_register_of_a_user() {
    let agent = Agent::start_manager().await;
    let (client, users) = (&agent.api.client, ["services/web/owner", "services/web/team/a/0"]);
    let id = agent.create("services", &service("web")).await;
    for name in users {
        let request = RegisterRequest { value: Some("ann".to_owned()), ..RegisterRequest::default() };
        client.set_register(name, &request).await.unwrap();
    }
    let piece = format!("services/web/{}/a/0", &client.self_info().await.unwrap().id.to_string()[..8]);
    client.register(&piece).await.unwrap();
    assert_eq!(agent.ask("DELETE /services/web", &Value::Null).await.0, 200);
    client.register(&piece).await.unwrap_err();
    for name in users {
        assert_eq!(client.register(name).await.unwrap().value.as_deref(), Some("ann"), "{name}");
    }
    // Its address is known as an agent's, also to a process that has never seen the service.
    let orphans = agent.api.tables.snapshot().virtual_addresses.orphans(|_| false);
    assert_eq!(orphans.into_keys().collect::<Vec<_>>(), [id]);
}

#[tokio::test]
async fn id_from_an_answer_is_valid_in_the_next_request() {
    let agent = Agent::start_manager().await;
    // Ansible takes the ids of networks from their list, that of the machine included.
    let listed = agent.get("/networks").await;
    assert_eq!(listed[0]["Id"], HOST_ID);
    let id =
        agent.create("services", &with("h", json!({ "TaskTemplate": { "Networks": [{ "Target": HOST_ID }] } }))).await;
    assert_eq!(agent.get("/services/h").await["Spec"]["TaskTemplate"]["Networks"], json!([{ "Target": HOST_ID }]));
    // 'docker service update --network-rm host' compares with this one.
    assert_eq!(agent.get("/networks/host?scope=swarm").await["Id"], HOST_ID);
    // Earlier agents know it by its name only.
    let stored = agent.api.tables.snapshot().services.find("h").unwrap().content.clone();
    assert_eq!(stored["TaskTemplate"]["Networks"], json!([{ "Target": "host" }]));
    let short: String = id.chars().take(12).collect();
    let service = |reference: &str| format!("GET /tasks?filters={{\"service\":[\"{reference}\"]}}");
    for reference in [&id, &short, "h"] {
        assert_eq!(agent.ask(&service(reference), &Value::Null).await.0, 200);
    }
    let (status, refusal) = agent.ask(&service("none"), &Value::Null).await;
    assert_eq!((status, &refusal["message"]), (404, &json!("service none not found")));
    let net = agent
        .create(
            "networks",
            &json!({ "Name": "n", "Driver": "overlay", "IPAM": { "Config": [{ "Subnet": "10.77.0.0/24" }] } }),
        )
        .await;
    // Ansible replaces a network whose subnet is another one.
    let addresses = &agent.get(&format!("/networks/{net}")).await["IPAM"];
    assert_eq!(addresses["Config"], json!([{ "Subnet": "10.210.0.0/16" }, { "Subnet": "10.77.0.0/24" }]));
    assert_eq!(addresses["Options"], json!({ "gossipd.without-effect": "10.77.0.0/24" }));
    assert_eq!(agent.ask("GET /networks/n?scope=local", &Value::Null).await.0, 404);
}

#[tokio::test]
async fn next_request_is_answered_for_the_new_cluster() {
    let agent = Agent::start().await;
    let leave = async |line: &str| agent.ask(line, &Value::Null).await.0;
    // Clean-up code of docker-py passes over this status only.
    assert_eq!(leave("POST /swarm/leave?force=1").await, 503);
    for n in 0..3 {
        assert_eq!(agent.ask("POST /swarm/init", &json!({})).await.0, 200);
        assert_eq!(agent.get("/services").await, json!([]), "those of the former cluster");
        agent.create("secrets", &json!({ "Name": "pw", "Data": "eA==" })).await;
        let id = agent.create("services", &service("web")).await;
        agent.get(&format!("/services/{id}")).await;
        let (status, refusal) = agent.ask("POST /swarm/init", &json!({})).await;
        let message = refusal["message"].as_str().unwrap();
        assert!(status == 503 && message.starts_with("This node is already part of a swarm."), "{n}: {refusal}");
        assert_eq!(leave("POST /swarm/leave").await, 503, "the last manager");
        assert_eq!(leave("POST /swarm/leave?force=1").await, 200);
        assert_eq!(agent.ask("GET /services", &Value::Null).await.0, 503);
    }
}

#[tokio::test]
async fn login_without_a_name_is_none() {
    let agent = Agent::start_manager().await;
    // {}, as 'docker service create --with-registry-auth' sends it without a login; ann with a password.
    for (name, login, expected) in [("a", "e30=", 0), ("b", "eyJ1c2VybmFtZSI6ImFubiIsInBhc3N3b3JkIjoieCJ9", 1)] {
        let header = format!("X-Registry-Auth: {login}\r\n");
        assert_eq!(agent.ask_with("POST /services/create", &header, &service(name)).await.0, 201);
        assert_eq!(agent.api.tables.snapshot().secrets.all().count(), expected, "{login}");
    }
}

#[tokio::test]
async fn secrets_and_configs_are_checked_at_each_write() {
    let agent = Agent::start_manager().await;
    for kind in ["secrets", "configs"] {
        let word = kind.trim_end_matches('s');
        let sha = "a".repeat(64);
        let id = agent.create(kind, &json!({ "Name": sha, "Data": "eA==" })).await;
        let (status, refusal) =
            agent.ask(&format!("POST /{kind}/create"), &json!({ "Name": "x", "Data": "I'm no base64" })).await;
        assert!(
            status == 400 && refusal["message"].as_str().unwrap().contains("illegal base64 data at input byte 1"),
            "{refusal}"
        );
        let (status, refusal) =
            agent.ask(&format!("POST /{kind}/create"), &json!({ "Name": sha, "Data": "eA==" })).await;
        let expected = format!("rpc error: code = AlreadyExists desc = {word} {sha} already exists");
        assert_eq!((status, &refusal["message"]), (409, &json!(expected)));

        let found = agent.get(&format!("/{kind}/{id}")).await;
        assert_eq!(found["Spec"]["Labels"], json!({}));
        let update = |version: &Value| format!("POST /{kind}/{id}/update?version={version}");
        let labels = json!({ "a": "b" });
        for body in [json!({ "Name": "other", "Labels": labels }), json!({ "Name": sha, "Data": "eQ==" })] {
            let (status, refusal) = agent.ask(&update(&found["Version"]["Index"]), &body).await;
            let expected = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed";
            assert_eq!((status, &refusal["message"]), (400, &json!(expected)));
        }
        let body = json!({ "Name": sha, "Labels": labels });
        assert_eq!(agent.ask(&update(&found["Version"]["Index"]), &body).await.0, 200);
        assert_eq!(agent.ask(&update(&found["Version"]["Index"]), &body).await.0, 500, "an old version");
        assert_eq!(agent.get(&format!("/{kind}/{id}")).await["Spec"]["Labels"], labels);
        let listed = async |filters: &str| agent.ask(&format!("GET /{kind}?filters={filters}"), &Value::Null).await;
        assert_eq!(listed(r#"{"name":["aaa"]}"#).await.1.as_array().unwrap().len(), 1);
        assert_eq!(listed(r#"{"colour":["red"]}"#).await.0, 400);
    }
    let names = agent.get(r#"/secrets?filters={"names":["aaa"]}"#).await;
    assert_eq!(names, json!([]), "a part of the name");
}

#[tokio::test]
async fn config_that_an_earlier_version_has_not_checked_hides_no_other() {
    let agent = Agent::start_manager().await;
    agent.create("configs", &json!({ "Name": "good", "Data": "eA==" })).await;
    let documents = agent.api.tables.snapshot().configs.clone();
    let (content, change) = (json!({ "Name": "bad", "Data": "no base64!" }), crate::cluster::documents::Change::new(1));
    documents.write(&agent.api.writes.writer().await.unwrap(), ("bad", "b1"), (&content, 0), change).await.unwrap();
    let listed = agent.get("/configs").await;
    let data: Vec<_> =
        listed.as_array().unwrap().iter().map(|file| (&file["Spec"]["Name"], &file["Spec"]["Data"])).collect();
    assert_eq!(data, [(&json!("bad"), &Value::Null), (&json!("good"), &json!("eA=="))]);
}

#[tokio::test]
async fn port_that_the_agent_chooses_is_not_in_the_spec() {
    let agent = Agent::start_manager().await;
    let sent = with(
        "web",
        json!({ "EndpointSpec": { "Ports": [{ "TargetPort": 80 }, { "TargetPort": 81, "PublishedPort": 8081 }] } }),
    );
    agent.create("services", &sent).await;
    let found = agent.get("/services/web").await;
    let published =
        |ports: &Value| ports.as_array().unwrap().iter().map(|port| port["PublishedPort"].as_u64()).collect::<Vec<_>>();
    // Ansible compares this with its playbook.
    assert_eq!(published(&found["Spec"]["EndpointSpec"]["Ports"]), [None, Some(8081)]);
    let chosen = published(&found["Endpoint"]["Ports"]);
    assert!(chosen[0].is_some_and(|port| (30_000..=32_767).contains(&port)) && chosen[1] == Some(8081), "{chosen:?}");
    // It stays.
    let update = format!("POST /services/web/update?version={}", found["Version"]["Index"]);
    assert_eq!(agent.ask(&update, &found["Spec"]).await.0, 200);
    let after = agent.get("/services/web").await;
    assert_eq!((&after["Spec"], published(&after["Endpoint"]["Ports"])), (&found["Spec"], chosen));
}

#[tokio::test]
async fn value_of_another_kind_is_refused_by_name() {
    let agent = Agent::start_manager().await;
    for (more, expected) in [
        (
            json!({ "Mode": { "Replicated": { "Replicas": "3" } } }),
            "invalid Mode.Replicated.Replicas: expected a whole number, not a text",
        ),
        (
            json!({ "TaskTemplate": { "Networks": "back" } }),
            "invalid TaskTemplate.Networks: expected a list, not a text",
        ),
        (json!({ "Labels": { "a": 1 } }), "invalid Labels: expected an object of texts, not other values"),
        (
            json!({ "UpdateConfig": { "Order": "last" } }),
            "invalid UpdateConfig.Order \"last\": expected stop-first, start-first",
        ),
    ] {
        let (status, refusal) = agent.ask("POST /services/create", &with("x", more)).await;
        assert_eq!((status, &refusal["message"]), (400, &json!(expected)));
    }
}

#[tokio::test]
async fn cluster_has_labels_and_no_key() {
    let agent = Agent::start().await;
    let spec = json!({ "Labels": { "team": "blue" }, "AcceptancePolicy": { "Policies": [] } });
    assert_eq!(agent.ask("POST /swarm/init", &json!({ "ListenAddr": "0.0.0.0:4500", "Spec": spec })).await.0, 200);
    let cluster = agent.get("/info").await["Swarm"]["Cluster"].clone();
    assert_eq!(cluster["Spec"]["Labels"], json!({ "team": "blue" }));
    let mut spec = cluster["Spec"].clone();
    spec["Labels"] = json!({ "team": "red" });
    let update = format!("POST /swarm/update?version={}", cluster["Version"]["Index"]);
    assert_eq!(agent.ask(&update, &spec).await, (200, Value::Null));
    assert_eq!(agent.get("/info").await["Swarm"]["Cluster"]["Spec"]["Labels"], json!({ "team": "red" }));
    assert_eq!(agent.ask(&update, &spec).await.0, 500, "an old version");
    assert_eq!(agent.get("/swarm/unlockkey").await, json!({ "UnlockKey": "" }));
}

#[tokio::test]
async fn nodes_have_what_programs_read_without_a_look() {
    let agent = Agent::start_manager().await;
    let node = agent.get("/nodes/swarm1").await;
    // Portainer and Swarmpit choose among the drivers.
    let plugins = node["Description"]["Engine"]["Plugins"].as_array().unwrap();
    assert!(plugins.contains(&json!({ "Type": "Network", "Name": "overlay" })), "{node}");
    let (status, refusal) = agent.ask("GET /nodes/nope", &Value::Null).await;
    assert_eq!((status, &refusal["message"]), (404, &json!("node nope not found")));
    let update = format!("POST /nodes/swarm1/update?version={}", node["Version"]["Index"]);
    let (status, refusal) = agent.ask(&update, &json!({ "Role": "worker", "Availability": "active" })).await;
    // Ansible looks for these words.
    assert!(
        status == 400
            && refusal["message"].as_str().unwrap().contains("attempting to demote the last manager of the swarm")
    );
}

#[tokio::test]
async fn head_of_a_request_may_be_as_long_as_for_docker() {
    let agent = Agent::start_manager().await;
    let data = "YWFh".repeat(60_000);
    assert_eq!(
        agent
            .ask(&format!("POST /configs/create?Name=big&Data={data}"), &json!({ "Name": "big", "Data": "eA==" }))
            .await
            .0,
        201
    );
    let line = format!("GET /configs/{}", "a".repeat(1 << 20));
    assert_eq!(agent.ask(&line, &Value::Null).await.0, 431);
}

#[tokio::test]
async fn past_events_of_engine_and_cluster_come_in_chunks() {
    let agent = Agent::start_manager().await;
    agent.create("services", &service("web")).await;
    let line = r#"GET /events?since=0&until=4000000000&filters={"scope":["swarm"]}"#;
    let is_told = async || {
        let (head, body) = agent.exchange(line, "", &Value::Null).await;
        // docker-py takes an answer without chunks for an error.
        assert!(head.contains("Transfer-Encoding: chunked") && body.ends_with("\r\n0\r\n\r\n"), "{head} {body}");
        let (engine, cluster) = (body.find("container").unwrap(), body.find(r#""Action":"create""#));
        cluster.is_some_and(|cluster| cluster > engine && body.contains(r#""name":"web""#))
    };
    // The agent looks at the cluster a moment later.
    while !is_told().await {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn page_of_a_service_saves_what_it_shows() {
    let agent = Agent::start_manager().await;
    let net = agent.create("networks", &json!({ "Name": "n", "Driver": "overlay" })).await;
    // Portainer's form has the network in its old place, and no published port.
    let sent = json!({ "Name": "web", "Networks": [{ "Target": "n" }], "EndpointSpec": { "Ports": [{ "TargetPort": 80 }] },
        "TaskTemplate": { "ContainerSpec": { "Image": "nginx", "Mounts": [] }, "Placement": { "Constraints": [] }, "Resources": { "Limits": {} } },
        "Mode": { "Replicated": { "Replicas": 1 } } });
    agent.create("services", &sent).await;
    let before = agent.get("/services/web").await;
    // Its page sends the ports of the endpoint, networks in both places, and the number of a registry.
    let mut config = before["Spec"].clone();
    config["EndpointSpec"] = json!({ "Mode": "vip", "Ports": before["Endpoint"]["Ports"] });
    config["TaskTemplate"]["LogDriver"] = Value::Null;
    config["Networks"] = json!([{ "Target": net }]);
    config["registryId"] = 3.into();
    let update = format!("POST /services/web/update?version={}", before["Version"]["Index"]);
    let (status, answer) = agent.ask(&update, &config).await;
    assert_eq!(
        (status, &answer["Warnings"][0]),
        (200, &json!("registryId has no effect: this version does not know it"))
    );
    let after = agent.get("/services/web").await;
    assert_eq!(after["Spec"]["TaskTemplate"], before["Spec"]["TaskTemplate"]);
    assert_eq!(after["Endpoint"]["Ports"], before["Endpoint"]["Ports"]);
    assert!(after.get("UpdateStatus").is_none(), "the same tasks run on: {after}");
}

#[tokio::test]
async fn job_has_the_fields_and_refusals_of_docker() {
    let agent = Agent::start_manager().await;
    for (n, (sent, stored)) in [
        (json!({}), [1, 1]),
        (json!({ "TotalCompletions": 5 }), [1, 5]),
        (json!({ "MaxConcurrent": 3 }), [3, 3]),
        (json!({ "MaxConcurrent": 0, "TotalCompletions": 2 }), [0, 2]),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("job{n}");
        agent.create("services", &with(&name, json!({ "Mode": { "ReplicatedJob": sent } }))).await;
        let found = agent.get(&format!("/services/{name}")).await;
        let expected = json!({ "ReplicatedJob": { "MaxConcurrent": stored[0], "TotalCompletions": stored[1] } });
        assert_eq!(found["Spec"]["Mode"], expected);
        let status = json!({ "RunningTasks": 0, "DesiredTasks": stored[0], "CompletedTasks": 0 });
        assert_eq!((&found["ServiceStatus"], found.get("UpdateStatus")), (&status, None));
        assert!(found["JobStatus"]["LastExecution"].is_string(), "{found}");
    }
    agent.create("services", &service("web")).await;
    let listed = async |mode: &str| {
        let listed = agent.get(&format!(r#"/services?filters={{"mode":["{mode}"]}}"#)).await;
        listed.as_array().unwrap().len()
    };
    assert_eq!((listed("replicated").await, listed("replicated-job").await, listed("global-job").await), (1, 4, 0));

    let config = with("x", json!({ "Mode": { "GlobalJob": {} }, "UpdateConfig": {} }));
    let (status, refusal) = agent.ask("POST /services/create", &config).await;
    let expected = "rpc error: code = InvalidArgument desc = Jobs may not have an update config";
    assert_eq!((status, &refusal["message"]), (400, &json!(expected)));
    let before = agent.get("/services/job0").await;
    let update = format!("POST /services/job0/update?version={}", before["Version"]["Index"]);
    for mode in [json!({ "GlobalJob": {} }), json!({ "Replicated": {} })] {
        let (status, refusal) = agent.ask(&update, &with("job0", json!({ "Mode": mode }))).await;
        let expected = "rpc error: code = Unimplemented desc = service mode change is not allowed";
        assert_eq!((status, &refusal["message"]), (501, &json!(expected)));
    }
    // Each update runs it again.
    assert_eq!(agent.ask(&update, &before["Spec"]).await.0, 200);
    let after = agent.get("/services/job0").await;
    let iteration = |service: &Value| service["JobStatus"]["JobIteration"]["Index"].as_u64().unwrap();
    assert!(iteration(&after) > iteration(&before));
}

#[tokio::test]
async fn requests_for_containers_outside_of_overlay_networks_are_not_changed() {
    let agent = Agent::start_manager().await;
    agent.create("networks", &json!({ "Name": "office", "Driver": "overlay", "Attachable": true })).await;
    let create = async |body: Value| agent.ask("POST /containers/create?name=shell", &body).await;
    let in_network = |name: &str| json!({ "Image": "alpine", "HostConfig": { "NetworkMode": name, "Dns": null } });
    for body in [json!({ "Image": "alpine" }), in_network("default"), in_network("host"), in_network("container:a")] {
        assert_eq!(create(body.clone()).await, (201, body));
    }
    assert_eq!(create(in_network("local")).await, (201, in_network("local")));
}

#[tokio::test]
#[ignore = "long"]
async fn container_in_an_overlay_network_is_refused_after_a_wait_for_the_subnet() {
    let agent = Agent::start_manager().await;
    agent.create("networks", &json!({ "Name": "office", "Driver": "overlay", "Attachable": true })).await;
    let body = json!({ "Image": "alpine", "HostConfig": { "NetworkMode": "office", "Dns": null } });
    let (status, answer) = agent.ask("POST /containers/create?name=shell", &body).await;
    assert!(status == 500 && answer["message"].as_str().unwrap().contains("no subnet"), "{answer}");
}

/// Stores a service without the checks of this version.
async fn store(agent: &Agent, spec: &Value) {
    let (writer, change) = (agent.api.writes.writer().await.unwrap(), crate::cluster::documents::Change::new(1));
    agent.api.tables.snapshot().services.write(&writer, ("web", "w1"), (spec, 0), change).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn value_that_is_refused_today_keeps_no_stored_service_from_being_scaled_or_deployed() {
    let container = |more: Value| json!({ "ContainerSpec": more });
    let port = |target: u16| json!({ "PublishedPort": 80, "TargetPort": target });
    for (template, more, refusal) in [
        (json!({ "RestartPolicy": { "Condition": "always" } }), json!({}), "expected none, on-failure, any"),
        (json!({}), json!({ "UpdateConfig": { "Order": "sideways" } }), "expected stop-first, start-first"),
        (json!({}), json!({ "EndpointSpec": { "Mode": "round" } }), "expected vip, dnsrr"),
        (json!({}), json!({ "UpdateConfig": { "Parallelism": -1 } }), "Parallelism -1: expected 0 to"),
        (
            json!({}),
            json!({ "Labels": { "gossipd.publish.adress": "10.0.0.0/8" } }),
            "did you mean gossipd.publish.address?",
        ),
        (json!({}), json!({ "EndpointSpec": { "Ports": [port(80), port(20)] } }), "duplicate published ports provided"),
        (json!({}), json!({ "Labels": { "n": 1 } }), "expected an object of texts"),
        (json!({ "Networks": [{ "Target": "gone" }] }), json!({}), "no overlay network"),
        (container(json!({ "DNSConfig": { "Nameservers": ["dns.example"] } })), json!({}), "expected an IP address"),
        (container(json!({ "TTY": "yes" })), json!({}), "expected true or false"),
        (container(json!({ "Env": ["A={{.Task.Nothing}}"] })), json!({}), "Nothing"),
        (container(json!({ "Secrets": [{ "SecretID": "gone", "File": { "Name": "a" } }] })), json!({}), "not found"),
    ] {
        let (agent, mut spec) = (Agent::start_manager().await, more);
        (spec["Name"], spec["TaskTemplate"]) = ("web".into(), template);
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "nginx".into();
        let (_, answer) = agent.ask("POST /services/create", &spec).await;
        assert!(answer["message"].as_str().is_some_and(|message| message.contains(refusal)), "{spec}: {answer}");

        store(&agent, &spec).await;
        agent.api.writes.scale("web", 2).await.unwrap_or_else(|refusal| panic!("{spec}: {refusal}"));
        let scaled = agent.get("/services/web").await;
        assert_eq!(
            (&scaled["Spec"]["Mode"]["Replicated"]["Replicas"], scaled.get("UpdateStatus")),
            (&json!(2), None),
            "{spec}"
        );
        let (status, answer) =
            agent.ask(&format!("POST /services/web/update?version={}", scaled["Version"]["Index"]), &spec).await;
        assert_eq!(status, 200, "{spec}: {answer}");
    }
}

#[tokio::test]
async fn stored_values_that_a_client_cannot_read_are_in_no_list() {
    let agent = Agent::start_manager().await;
    let network = json!({ "Name": "typo", "Driver": "overlay", "IPAM": { "Config": [{ "Subnet": "10.9.0.0", "Gateway": "10.9.0.1" }] } });
    let (status, answer) = agent.ask("POST /networks/create", &network).await;
    let refusal = r#"invalid IPAM.Config.Subnet "10.9.0.0": expected a subnet such as 10.9.0.0/24"#;
    assert_eq!((status, &answer["message"]), (400, &json!(refusal)));
    let change = crate::cluster::documents::Change::new(1);
    let overlays = agent.api.tables.snapshot().overlays.clone();
    overlays.write(&agent.api.writes.writer().await.unwrap(), ("typo", "n1"), (&network, 0), change).await.unwrap();
    assert_eq!(
        agent.get("/networks/typo").await["IPAM"]["Config"][1],
        json!({ "Subnet": null, "Gateway": "10.9.0.1" })
    );

    let container =
        json!({ "Image": "nginx", "DNSConfig": { "Nameservers": ["dns.example", "10.0.0.1", "fe80::1%eth0"] } });
    store(&agent, &json!({ "Name": "web", "TaskTemplate": { "ContainerSpec": container } })).await;
    let shown = &agent.get("/services").await[0]["Spec"]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(shown["DNSConfig"]["Nameservers"], json!(["10.0.0.1", "fe80::1%eth0"]));
}

#[tokio::test]
async fn config_at_resolv_conf_gets_a_warning_at_create_and_update() {
    let agent = Agent::start_manager().await;
    let (_, config) = agent.ask("POST /configs/create", &json!({ "Name": "resolver", "Data": "eA==" })).await;
    let spec = |target: &str| {
        let configs = json!([{ "ConfigID": config["ID"], "ConfigName": "resolver", "File": { "Name": target, "UID": "0", "GID": "0", "Mode": 292 } }]);
        json!({ "Name": "web", "TaskTemplate": { "ContainerSpec": { "Image": "nginx", "Configs": configs } } })
    };
    let warns = |(status, answer): (u16, Value)| {
        assert!(status < 300, "{answer}");
        answer["Warnings"].to_string().contains("config resolver replaces /etc/resolv.conf")
    };
    assert!(warns(agent.ask("POST /services/create", &spec("/etc/resolv.conf")).await));
    for (target, expected) in [("/etc/resolv.conf.new", false), ("etc/resolv.conf", true)] {
        let line =
            format!("POST /services/web/update?version={}", agent.get("/services/web").await["Version"]["Index"]);
        assert_eq!(warns(agent.ask(&line, &spec(target)).await), expected, "{target}");
    }
}

#[tokio::test]
async fn unknown_label_of_gossipd_and_a_change_of_the_mode_are_refused() {
    let agent = Agent::start_manager().await;
    let mut spec = json!({ "Name": "web", "Labels": { "gossipd.wieght": "2", "gossipd.weight": "2" }, "Mode": { "Global": {} },
        "TaskTemplate": { "ContainerSpec": { "Image": "nginx" } } });
    let (status, answer) = agent.ask("POST /services/create", &spec).await;
    assert!(status == 400 && answer["message"].as_str().unwrap().contains("did you mean gossipd.weight?"), "{answer}");
    spec["Labels"] = json!({ "gossipd.weight": "2" });
    assert_eq!(agent.ask("POST /services/create", &spec).await.0, 201);
    spec["Mode"] = json!({ "Replicated": {} });
    let line = format!("POST /services/web/update?version={}", agent.get("/services/web").await["Version"]["Index"]);
    let (status, answer) = agent.ask(&line, &spec).await;
    assert!(status == 501 && answer["message"].as_str().unwrap().ends_with("service mode change is not allowed"));
}

#[tokio::test]
async fn network_whose_containers_would_not_get_its_driver_or_its_mtu_is_refused() {
    let agent = Agent::start_manager().await;
    let mtu = json!({ "com.docker.network.driver.mtu": "large" });
    for (network, status, reason) in [
        (json!({ "Name": "n", "Driver": "macvlan", "Scope": "swarm" }), 501, "the driver macvlan is not supported"),
        (json!({ "Name": "n", "Scope": "swarm", "ConfigFrom": { "Network": "lan" } }), 501, "is not supported"),
        (json!({ "Name": "n", "Driver": "overlay", "Options": mtu }), 400, "mtu=large: expected a number"),
    ] {
        let (found, answer) = agent.ask("POST /networks/create", &network).await;
        assert!(found == status && answer["message"].as_str().unwrap().contains(reason), "{found}: {answer}");
    }
}

#[tokio::test]
async fn option_of_a_network_without_an_effect_gets_a_warning() {
    let agent = Agent::start_manager().await;
    for (name, mut body, warning) in [
        (
            "plain",
            json!({ "IPAM": { "Driver": "default", "Options": {} }, "EnableIPv4": true, "ConfigOnly": false }),
            "",
        ),
        ("driver", json!({ "IPAM": { "Driver": "dhcp" } }), "the IPAM driver"),
        ("option", json!({ "IPAM": { "Options": { "a": "b" } } }), "the IPAM driver"),
        ("six", json!({ "EnableIPv4": false }), "--ipv4=false"),
        ("config", json!({ "ConfigOnly": true }), "--config-only"),
    ] {
        (body["Name"], body["Driver"]) = (name.into(), "overlay".into());
        let (status, answer) = agent.ask("POST /networks/create", &body).await;
        let found = answer["Warning"].as_str().unwrap();
        assert!(status == 201 && found.starts_with(warning) && found.is_empty() == warning.is_empty(), "{answer}");
    }
}

#[tokio::test]
async fn local_and_overlay_network_share_a_name_only_where_docker_allows_it() {
    let agent = Agent::start_manager().await;
    for (version, driver, is_checked, status) in [
        (44, "overlay", false, 409),
        (41, "overlay", true, 409),
        (41, "overlay", false, 201),
        (41, "bridge", false, 409),
    ] {
        let network = json!({ "Name": "local", "Driver": driver, "CheckDuplicate": is_checked });
        assert_eq!(agent.ask(&format!("POST /v1.{version}/networks/create"), &network).await.0, status, "{network}");
    }
    agent.create("services", &with("web", json!({ "TaskTemplate": { "Networks": [{ "Target": "local" }] } }))).await;
    let (_, answer) = agent.ask("POST /networks/create", &json!({ "Name": "other" })).await;
    assert_eq!(answer["message"], "not found by the engine");
}
