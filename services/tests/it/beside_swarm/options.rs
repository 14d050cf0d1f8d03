//! Options of `docker service create`, `docker service update` and `docker node update`: what the container and the
//! spec have of them, and where tasks run.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::steps::{RUN, Side};
use crate::cluster::wait_for;
use crate::hosts;

scenarios! {
    shared;
    options_reach_spec_and_container_through_update_and_rollback: options;
    options_of_later_docker_engines_are_stored: later_options;
    options_that_remove_an_entry_keep_the_other_entries: removals;
    credential_specs_are_refused_and_generic_resources_are_stored: refused_options,
        "refused, created", "| refused | `--credential-spec` |";
    templates_of_configs_have_the_results_of_go: templates;
    program_that_fails_is_restarted_as_often_as_allowed: restarts;
    constraints_of_any_case_and_with_an_address_place_a_task: constraints;
}

// They change the networks or the tasks of all services.
scenarios! {
    own;
    prune_removes_the_overlay_networks_that_no_service_uses: prune;
    task_that_no_other_node_can_take_runs_on_through_options_of_its_node: node,
        "pause: 1, drain: 1, active: 1, label: same container, role: refused",
        "a task keeps running if no other node can take it";
}

const OPTIONS: &str = "--cap-add NET_ADMIN --cap-drop CHOWN --config source=one,target=/c1 --container-label a=b \
    --container-label c=d --dns 10.130.0.9 --dns-option ndots:3 --dns-search example.org --endpoint-mode dnsrr \
    --entrypoint /bin/busybox --env A=1 --env B=2 --group 60 --health-cmd true --health-interval 60s \
    --health-retries 4 --health-start-period 5s --health-timeout 2s --host db:10.0.0.9 --hostname h1 --init \
    --isolation default --label l=1 --label m=2 --limit-cpu 0.5 --limit-memory 64M --limit-pids 50 --log-driver \
    json-file --log-opt max-size=1m --mount type=tmpfs,target=/t,tmpfs-size=1048576 --mount \
    type=volume,source=v1,target=/v,volume-nocopy --mount type=bind,source=/run,target=/r,readonly --network \
    name=first,alias=x1 --placement-pref spread=node.labels.z --publish mode=host,published=9010,target=80 \
    --read-only --replicas-max-per-node 2 --reserve-cpu 0.1 --reserve-memory 8M --restart-condition on-failure \
    --restart-delay 7s --restart-max-attempts 3 --restart-window 90s --rollback-delay 1s --rollback-failure-action \
    continue --rollback-max-failure-ratio 0.2 --rollback-monitor 3s --rollback-order stop-first \
    --rollback-parallelism 2 --secret source=one,target=s1,mode=0400 --stop-grace-period 20s --stop-signal INT \
    --sysctl net.ipv4.ip_forward=0 --tty --ulimit nofile=100:200 --update-delay 1s --update-failure-action continue \
    --update-max-failure-ratio 0.3 --update-monitor 3s --update-order start-first --update-parallelism 3 --user \
    1000:50 --with-registry-auth --workdir /tmp";

const CHANGES: &str = "--cap-add SYS_TIME --cap-drop KILL --config-add source=two,target=/c2 --config-rm one \
    --constraint-add node.role==manager --constraint-rm node.role==worker --container-label-add e=f \
    --container-label-rm a --dns-add 10.130.0.8 --dns-rm 10.130.0.9 --dns-option-add ndots:2 --dns-option-rm \
    ndots:3 --dns-search-add example.net --dns-search-rm example.org --endpoint-mode vip --entrypoint '/bin/busybox \
    sh -x' --env-add C=3 --env-rm A --env-rm B --env-rm F --env-rm G --force --group-add 61 --group-rm 60 \
    --host-add db2:10.0.0.10 --host-rm db:10.0.0.9 --hostname h2 --image small:2 --init=false --isolation '' \
    --label-add n=3 --label-rm l --limit-cpu 0.6 --limit-memory 65M --limit-pids 51 --log-driver json-file \
    --log-opt max-size=2m --mount-add type=tmpfs,target=/u --mount-rm /t --network-add name=second,alias=x2 \
    --network-rm first --no-healthcheck --placement-pref-add spread=node.labels.y --placement-pref-rm \
    spread=node.labels.z --publish-add mode=host,published=9011,target=81 --publish-rm 80 --quiet --read-only=false \
    --replicas-max-per-node 3 --reserve-cpu 0.2 --reserve-memory 9M --restart-condition any --restart-delay 8s \
    --restart-max-attempts 4 --restart-window 91s --rollback-delay 2s --rollback-failure-action pause \
    --rollback-max-failure-ratio 0.3 --rollback-monitor 4s --rollback-order start-first --rollback-parallelism 3 \
    --secret-add source=two,target=s2 --secret-rm one --stop-grace-period 21s --stop-signal TERM --sysctl-add \
    net.ipv4.ip_forward=1 --sysctl-rm net.ipv4.ip_forward --tty=false --ulimit-add nofile=101:201 --ulimit-rm nproc \
    --update-delay 2s --update-failure-action pause --update-max-failure-ratio 0.4 --update-monitor 4s \
    --update-order stop-first --update-parallelism 4 --user 1001 --with-registry-auth --workdir /";

/// What `docker inspect` shows of a container. Its name servers and domains are those of the agents: see `network` for
/// their effect.
const FIELDS: [&str; 24] = [
    "Config.Cmd",
    "Config.Entrypoint",
    "Config.Env",
    "Config.Healthcheck",
    "Config.Hostname",
    "Config.StopSignal",
    "Config.Tty",
    "Config.User",
    "Config.WorkingDir",
    "HostConfig.CapAdd",
    "HostConfig.CapDrop",
    "HostConfig.DnsOptions",
    "HostConfig.ExtraHosts",
    "HostConfig.GroupAdd",
    "HostConfig.Init",
    "HostConfig.LogConfig",
    "HostConfig.Memory",
    "HostConfig.MemoryReservation",
    "HostConfig.NanoCpus",
    "HostConfig.PidsLimit",
    "HostConfig.ReadonlyRootfs",
    "HostConfig.Sysctls",
    "HostConfig.Ulimits",
    "Config.Labels.c",
];

/// The container of a service and its spec. `ids`: the objects that it names.
fn shown(side: &Side<'_>, service: &str, containers: &BTreeSet<String>, ids: &[(String, String)]) -> String {
    let id = containers.first().unwrap();
    let format = FIELDS.map(|field| format!("{field}={{{{json .{field}}}}}")).join("\n");
    let container = side.engine.run(&format!("inspect --format '{format}' {id}"));
    let mounts = side.engine.run(&format!("inspect --format '{{{{json .HostConfig.Mounts}}}}' {id}"));
    let mut mounts: Vec<Value> = serde_json::from_str(&mounts).unwrap();
    // The manual says that secrets and configs are among them.
    mounts.retain(|mount| !mount["Source"].as_str().is_some_and(|source| source.starts_with("/run/gossipd-services/")));
    let spec = side.docker(&format!("service inspect --format '{{{{json .Spec}}}}' {service}"));
    let all = format!("{container}\n{mounts:?}\n{spec}");
    ids.iter().fold(all, |text, (name, id)| text.replace(id, name))
}

fn options(side: &Side<'_>) -> String {
    let file = side.write("content", "text");
    side.engine.run("tag small small:2");
    let create = |kind: &str, name: &str, more: &str| {
        let line = format!("{kind} create {} {name} {more}", if kind == "network" { "--driver overlay" } else { "" });
        (format!("the {kind} {name}"), side.docker(line.trim_end()))
    };
    let file = file.to_str().unwrap();
    let ids = ["one", "two"].into_iter().flat_map(|name| [create("config", name, file), create("secret", name, file)]);
    let ids: Vec<_> = ids.chain(["first", "second"].map(|name| create("network", name, ""))).collect();

    let env = side.write("env", "F=1\nG=two\n");
    let first = side.create("optional", 1, &format!("--env-file {} {OPTIONS} {RUN}", env.display()));
    let mut states = vec![shown(side, "optional", &first, &ids)];
    let run = RUN.strip_prefix("small sh ").unwrap().replace('\'', "\"");
    side.docker(&format!("service update --detach --no-resolve-image --args '{run}' {CHANGES} optional"));
    let second = side.wait_for_new("optional", &first, 1);
    states.push(shown(side, "optional", &second, &ids));
    side.docker("service update --detach --rollback optional");
    let third = side.wait_for_new("optional", &second, 1);
    states.push(shown(side, "optional", &third, &ids));
    side.docker("service rm optional");
    states.join("\n")
}

/// Creates a service that has no tasks. Returns what the client prints, or else its spec.
fn create_empty(side: &Side<'_>, name: &str, options: &str) -> Result<String, String> {
    let line = format!("service create --detach --no-resolve-image --replicas 0 --name {name} {options} small true");
    let created = side.try_docker(&line);
    if created.code != 0 {
        return Err(created.text);
    }
    let spec = side.docker(&format!("service inspect --format '{{{{json .Spec}}}}' {name}"));
    side.docker(&format!("service rm {name}"));
    Ok(spec)
}

fn later_options(side: &Side<'_>) -> String {
    // The client sends them only to a server with this version of the API.
    let side = side.with_api("1.46");
    let spec = create_empty(&side, "later", "--health-start-interval 1s --oom-score-adj 5").unwrap();
    let container = &serde_json::from_str::<Value>(&spec).unwrap()["TaskTemplate"]["ContainerSpec"];
    format!("Healthcheck={} OomScoreAdj={}", container["Healthcheck"], container["OomScoreAdj"])
}

fn removals(side: &Side<'_>) -> String {
    let options = "--constraint node.labels.a==1 --constraint node.labels.b==2 --sysctl net.ipv4.ip_forward=0 \
        --sysctl net.core.somaxconn=64 --ulimit nofile=100:200 --ulimit nproc=50";
    side.docker(&format!("service create --detach --no-resolve-image --replicas 0 --name less {options} small true"));
    side.docker("service update --detach --constraint-rm node.labels.a==1 --sysctl-rm net.ipv4.ip_forward --ulimit-rm nproc less");
    let format = "replicas {{.Spec.Mode.Replicated.Replicas}}, {{with .Spec.TaskTemplate}}constraints {{json .Placement.Constraints}}, \
        sysctls {{json .ContainerSpec.Sysctls}}, ulimits {{json .ContainerSpec.Ulimits}}{{end}}";
    let shown = side.docker(&format!("service inspect --format '{format}' less"));
    side.docker("service rm less");
    shown
}

fn refused_options(side: &Side<'_>) -> String {
    let options = [("windows", "--credential-spec file://x"), ("gpu", "--generic-resource gpu=1")];
    let result = |(name, options)| if create_empty(side, name, options).is_ok() { "created" } else { "refused" };
    options.map(result).join(", ")
}

fn restarts(side: &Side<'_>) -> String {
    let options = "--no-healthcheck --restart-condition on-failure --restart-delay 100ms --restart-max-attempts 2";
    side.docker(&format!("service create --detach --name restarted {options} small false"));
    let count = || side.docker("service ps --quiet --filter desired-state=shutdown restarted").lines().count();
    wait_for("three tasks", || if count() >= 3 { Ok(()) } else { Err(count().to_string()) });
    thread::sleep(Duration::from_secs(5));
    let tasks = count();
    side.docker("service rm restarted");
    format!("{tasks} tasks")
}

/// How many tasks run with each setting of the only node for them.
fn node(side: &Side<'_>) -> String {
    let own = side.docker("node ls --quiet --filter role=manager");
    let count = || side.containers("placed").len();
    side.create("placed", 1, RUN);
    let mut shown = Vec::new();
    for (availability, on_swarm) in [("pause", 1), ("drain", 0), ("active", 1)] {
        side.docker(&format!("node update --availability {availability} {own}"));
        // Only a Swarm stops a task that no other node can take.
        if side.is_swarm() {
            wait_for(availability, || if count() == on_swarm { Ok(()) } else { Err(count().to_string()) });
        } else if availability == "drain" {
            thread::sleep(Duration::from_secs(10));
        }
        shown.push(format!("{availability}: {}", count()));
    }
    side.docker(&format!("node update --label-add disk=ssd --label-add old=1 {own}"));
    side.docker(&format!("node update --label-rm old {own}"));
    let before = side.containers("placed");
    let constraints = "--constraint-add node.labels.disk==ssd --constraint-add node.labels.old!=1";
    side.docker(&format!("service update --detach {constraints} placed"));
    shown.push(format!("label: {}", side.stays("placed", &before)));
    let demoted = side.try_docker(&format!("node update --role worker {own}"));
    shown.push(format!("role: {}", if demoted.code == 0 { "changed" } else { "refused" }));
    side.docker("service rm placed");
    shown.join(", ")
}

fn constraints(side: &Side<'_>) -> String {
    let address = hosts::v4(side.engine.host.number);
    let constraints = [("Node.Role", "Node.Role==manager".to_owned()), ("node.ip", format!("node.ip=={address}"))];
    let placed = constraints.map(|(name, constraint)| {
        let service = name.to_lowercase().replace('.', "-");
        let created =
            side.try_docker(&format!("service create --detach --name {service} --constraint {constraint} {RUN}"));
        if created.code != 0 {
            return format!("{name}: {}", created.text);
        }
        let count = side.wait_for_new(&service, &BTreeSet::new(), 1).len();
        side.docker(&format!("service rm {service}"));
        format!("{name}: {count}")
    });
    placed.join(", ")
}

const TEMPLATES: &str = r#"{{ if eq (env "A") "1" }}on{{ else }}off{{ end }}
{{ if ne (env "B") "" }}b{{ else if lt (env "A") "2" }}less{{ else }}more{{ end }}
a {{- " b " -}} c {{/* a comment */}} d
{{ with env "A" }}<{{ . }}>{{ end }}{{ with env "B" }}x{{ else }}empty{{ end }}
{{ range $key, $value := .Service.Labels }}{{ $key }}={{ $value }};{{ else }}none{{ end }}
{{ $n := len .Service.Name }}{{ if and (gt $n 3) (not (ge $n 99)) }}{{ $n }}{{ end }} {{ or (env "B") "default" }}
{{ index .Service.Labels "b" }} {{ .Service.Labels.a }} {{ env "A" | printf "%q %s" "x" }} {{ print 1 2 "x" 3 }}
{{ eq (env "A") "0" "1" }} {{ printf "%03d %-3s|%v" 7 "a" true }} {{ `raw\n` }} {{ .Task.Slot }} {{ join "x" "y" }}
"#;

fn templates(side: &Side<'_>) -> String {
    let file = side.write("conditions", TEMPLATES);
    side.docker(&format!("config create --template-driver golang conditions {}", file.display()));
    side.create("conditions", 1, &format!("--env A=1 --label b=2 --label a=1 --config conditions {RUN}"));
    let text = side.exec("conditions", "/bin/busybox cat /conditions").unwrap();
    side.docker("service rm conditions");
    text
}

fn prune(side: &Side<'_>) -> String {
    for options in ["used", "--label keep=1 kept", "--opt encrypted unused"] {
        side.docker(&format!("network create --driver overlay {options}"));
    }
    let is_shown = side.docker("network inspect --format '{{json .Options}}' unused").contains("encrypted");
    side.create("user", 1, &format!("--network used {RUN}"));
    let left = |filter: &str| {
        side.docker(&format!("network prune --force {filter}"));
        side.docker("network ls --filter driver=overlay --format {{.Name}} | grep -vx ingress | sort | xargs")
    };
    format!("encrypted is shown: {is_shown}\n{}\n{}", left("--filter label!=keep"), left(""))
}
