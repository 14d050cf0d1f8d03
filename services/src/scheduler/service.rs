//! A service as the planner needs it: its spec is checked, and read by the rules that are in force.

use std::time::{Duration, UNIX_EPOCH};

use gossipd::api::Member;
use serde_json::Value;

use super::documents::Document;
use super::fields::{agent_min, check_fields};
use super::homes::Volumes;
use super::plan::{Mode, OnFailure, Restart, Service};
use super::spec::{
    check_name, has_caches, has_host_port, has_remote_volume, has_volume_of_node, is_job, job, milliseconds, mode,
    shares_files_across_nodes, update_config, volumes_of_node,
};
use super::{placement, template};
use crate::json_fields::{field, list, path, text};
use crate::protocol::Rules;

/// Tasks of one service, at most.
const REPLICAS_MAX: u32 = 10_000;
/// Label of a service: its tasks stay where they are when another node has fewer.
const REBALANCE_LABEL: &str = "gossipd.rebalance";

/// Checks a spec.
///
/// # Errors
/// What is invalid or not supported.
pub(crate) fn check_spec(spec: &Value) -> Result<(), String> {
    check_fields(spec)?;
    let modes = field(spec, "Mode").as_object().into_iter().flatten().filter(|(_, mode)| !mode.is_null());
    if modes.into_iter().count() > 1 {
        return Err("the spec has several modes: name one".to_owned());
    }
    if is_job(spec) && !field(spec, "UpdateConfig").is_null() {
        return Err("rpc error: code = InvalidArgument desc = Jobs may not have an update config".to_owned());
    }
    check_name("name", text(field(spec, "Name")), 63)?;
    if text(path(spec, "TaskTemplate.ContainerSpec.Image")).is_empty() {
        return Err("the spec names no image".to_owned());
    }
    placement::check(spec)?;
    template::check(spec)?;
    if matches!(mode(spec), Mode::Replicated(replicas) if replicas > REPLICAS_MAX) {
        return Err(format!("up to {REPLICAS_MAX} replicas are possible"));
    }
    let ports = list(path(spec, "EndpointSpec.Ports"));
    if let Some(port) = ports.iter().find(|port| field(port, "PublishedPort").as_u64().unwrap_or(0) == 0) {
        let target = field(port, "TargetPort");
        return Err(format!("port {target} needs a published port: --publish published=8080,target={target}"));
    }
    Ok(())
}

/// Whether a running task stays on its node, as it has a volume there.
pub(crate) fn is_pinned(spec: &Value, Version { rules, common, .. }: Version) -> bool {
    has_volume_of_node(spec, rules) && !(common.keep_homes() && has_caches(spec))
}

/// The volumes that decide where tasks start: those that they write, or else those that they read.
pub(crate) fn volumes(id: &str, spec: &Value, version: Version) -> Option<Volumes> {
    if !version.common.keep_homes() || has_caches(spec) || mode(spec) == Mode::Global {
        return None;
    }
    [true, false].into_iter().find_map(|is_written| {
        let sources: Vec<_> = volumes_of_node(spec, version.rules, is_written).map(str::to_owned).collect();
        (!sources.is_empty()).then(|| Volumes {
            service: (id.to_owned(), text(field(spec, "Name")).to_owned()),
            labels: field(spec, "Labels").clone(),
            sources,
            is_written,
        })
    })
}

/// Whether tasks of a slot on two nodes would reach the same data.
fn shares_data(spec: &Value, Version { rules, common, .. }: Version) -> bool {
    has_remote_volume(spec, rules) || common.keep_folders_apart() && shares_files_across_nodes(spec)
}

/// Whether tasks of several nodes may not run in one slot at the same time, as they share data, or would do the same work twice.
fn is_exclusive(spec: &Value, version: Version) -> bool {
    let may_move = version.common.keep_homes() || !is_pinned(spec, version);
    may_move && (is_job(spec) || shares_data(spec, version))
        || volumes("", spec, version).is_some_and(|one| one.is_written)
}

/// Whether a node has a part in a job that began at this time. As in a Swarm, a global job runs on the nodes that were there.
fn has_joined_before(member: &Member, began_ms: u64) -> bool {
    let joined = member.joined_at.as_deref().and_then(|at| humantime::parse_rfc3339_weak(at).ok());
    joined.is_none_or(|joined| joined < UNIX_EPOCH + Duration::from_millis(began_ms))
}

/// Which version of a service a spec is, and which rules are in force for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    /// Higher than that of an earlier spec with other tasks.
    pub(crate) revision: u64,
    /// The spec is an earlier one that has come back.
    pub(crate) is_rollback: bool,
    /// Those of the agent that has written the spec, if the agents of all nodes know them.
    pub(crate) rules: Rules,
    /// Those that the agents of all nodes know.
    pub(crate) common: Rules,
}

impl Version {
    /// `common`: see [`Tables::common_rules`](crate::tables::Tables::common_rules).
    pub(crate) fn of(document: &Document, common: Rules) -> Self {
        Self {
            revision: document.revision,
            is_rollback: document.is_rollback,
            rules: Rules::of(document.rules).min(common),
            common,
        }
    }
}

/// What the planner needs.
pub(crate) fn planned_service<'a>(
    id: &str,
    version: Version,
    spec: &Value,
    members: impl Iterator<Item = &'a Member>,
) -> Service {
    let Version { revision, is_rollback, rules, .. } = version;
    let (mode, job) = (mode(spec), job(spec));
    let is_global_job = job.is_some() && mode == Mode::Global;
    let members = members.filter(|member| !is_global_job || has_joined_before(member, revision));
    let eligible: Vec<_> = placement::eligible(spec, rules, members).collect();
    let update = update_config(spec, is_rollback);
    let pause = [milliseconds(field(update, "Delay")), milliseconds(field(update, "Monitor")).or(Some(5_000))];
    let restart = path(spec, "TaskTemplate.RestartPolicy");
    let condition = text(field(restart, "Condition"));
    let attempts = field(restart, "MaxAttempts").as_u64().filter(|attempts| *attempts > 0);
    let per_node = path(spec, "TaskTemplate.Placement.MaxReplicas").as_u64().filter(|max| *max > 0);
    let per_node = if has_host_port(spec) { Some(1) } else { per_node };
    let small = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let ratio = field(update, "MaxFailureRatio").as_f64().unwrap_or(0.0).clamp(0.0, 1.0);
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 100")]
    let failures_percent_max = (ratio * 100.0) as u32;
    Service {
        id: id.to_owned(),
        version: revision,
        mode,
        groups: placement::groups(spec, &eligible),
        reserved: placement::reserved(spec),
        eligible: eligible.into_iter().map(|member| member.id).collect(),
        per_node_max: per_node.map(small),
        parallelism: field(update, "Parallelism").as_u64().map_or(1, small),
        update_pause_ms: pause.into_iter().flatten().max().unwrap_or(0),
        on_failure: match text(field(update, "FailureAction")) {
            "continue" => OnFailure::Continue,
            "rollback" => OnFailure::Rollback,
            _ => OnFailure::Pause,
        },
        failures_percent_max,
        restart: Restart {
            after_failure: condition != "none",
            after_success: job.is_none() && (condition.is_empty() || condition == "any"),
            delay_ms: milliseconds(field(restart, "Delay")).unwrap_or(5_000),
            attempts_max: attempts.map(small),
        },
        is_pinned: is_pinned(spec, version),
        volumes: volumes(id, spec, version),
        shares_data: mode != Mode::Global && shares_data(spec, version),
        is_exclusive: is_exclusive(spec, version),
        runs: None,
        agent_min: agent_min(spec),
        may_move: path(spec, "Labels").get(REBALANCE_LABEL).is_none_or(|value| value != "false"),
        job,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::spec::starts_first;
    use super::*;

    #[test]
    fn old_task_stops_first_wherever_two_could_meet() {
        let bind = |source: &str| json!({ "ContainerSpec": { "Mounts": [{ "Type": "bind", "Source": source, "Target": "/x" }] } });
        let read_only =
            json!({ "ContainerSpec": { "Mounts": [{ "Type": "bind", "Source": "/srv", "ReadOnly": true }] } });
        let volume = |driver: Value| json!({ "ContainerSpec": { "Mounts": [{ "Type": "volume", "Source": "data", "VolumeOptions": { "DriverConfig": driver } }] } });
        let hostname = |name: &str| json!({ "ContainerSpec": { "Hostname": name } });
        let (replicated, global) = (json!({ "Replicated": {} }), json!({ "Global": {} }));
        // Whether two tasks of a slot may run on one node, and on two; and the same if the user asks for it.
        for (template, mode, [on_node, across], asked) in [
            (json!({}), &replicated, [true, true], [true, true]),
            (read_only, &replicated, [true, true], [true, true]),
            (bind("/run/docker.sock"), &replicated, [true, true], [true, true]),
            (bind("/srv/data"), &replicated, [false, false], [true, true]),
            (bind("/srv/{{.Node.Hostname}}"), &replicated, [false, true], [true, true]),
            (bind("/srv/{{.Task.ID}}"), &replicated, [true, true], [true, true]),
            (hostname("db"), &replicated, [false, true], [true, true]),
            (hostname("db-{{.Task.Slot}}"), &replicated, [false, true], [true, true]),
            (json!({ "Placement": { "MaxReplicas": 1 } }), &replicated, [false, true], [true, true]),
            (json!({}), &global, [false, true], [true, true]),
            (bind("/srv/data"), &global, [false, true], [true, true]),
            // Those of the node never leave it.
            (volume(json!({})), &replicated, [false, true], [false, true]),
            (volume(json!({ "Options": { "type": "nfs" } })), &replicated, [false, false], [false, false]),
        ] {
            for (order, expected) in [("", [on_node, across]), ("start-first", asked)] {
                let spec = json!({ "TaskTemplate": template, "Mode": mode, "UpdateConfig": { "Order": order } });
                let version = Version { revision: 1, is_rollback: false, rules: Rules::Third, common: Rules::Third };
                assert_eq!([starts_first(&spec, false), !is_exclusive(&spec, version)], expected, "{spec}");
            }
        }
    }

    #[test]
    fn only_writable_volumes_that_later_tasks_mount_again_have_homes() {
        let volume =
            |source: &str, is_read_only: bool| json!({ "Type": "volume", "Source": source, "ReadOnly": is_read_only });
        let nfs = json!({ "Type": "volume", "Source": "data", "VolumeOptions": { "DriverConfig": { "Options": { "type": "nfs" } } } });
        let (none, global) = (json!({}), json!({ "Mode": { "Global": {} } }));
        let cache = json!({ "Labels": { "gossipd.volumes": "cache" } });
        // Whether its tasks wait for a machine, and whether running ones stay on a drained node.
        for (mounts, more, common, expected) in [
            (json!([volume("data", false)]), &none, Rules::Fourth, [true, true]),
            (
                json!([volume("data-{{.Task.Slot}}", false), volume("static", true), nfs]),
                &none,
                Rules::Fourth,
                [true, true],
            ),
            (json!([volume("data", false)]), &none, Rules::Third, [false, true]),
            (json!([volume("data", false)]), &global, Rules::Fourth, [false, true]),
            (json!([volume("data", false)]), &cache, Rules::Fourth, [false, false]),
            (json!([volume("data", false)]), &cache, Rules::Third, [false, true]),
            (json!([volume("data", true)]), &none, Rules::Fourth, [false, true]),
            (json!([volume("data-{{.Task.ID}}", false)]), &none, Rules::Fourth, [false, true]),
            (json!([volume("", false)]), &none, Rules::Fourth, [false, false]),
            (json!([nfs]), &none, Rules::Fourth, [false, false]),
        ] {
            let template = json!({ "ContainerSpec": { "Mounts": mounts } });
            let spec =
                json!({ "TaskTemplate": template, "Mode": field(more, "Mode"), "Labels": field(more, "Labels") });
            let version = Version { revision: 1, is_rollback: false, rules: Rules::Third, common };
            let service = planned_service("s1", version, &spec, std::iter::empty());
            assert_eq!([service.has_homes(), service.is_pinned], expected, "{spec}");
        }
    }

    #[test]
    fn folders_are_kept_apart_when_all_agents_do_so() {
        let spec = json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": [{ "Type": "bind", "Source": "/srv" }] } } });
        for (stored, common, expected) in [(Rules::Second, Rules::Third, true), (Rules::Third, Rules::Second, false)] {
            let version = Version { revision: 1, is_rollback: false, rules: stored.min(common), common };
            assert_eq!(is_exclusive(&spec, version), expected, "{stored:?}, {common:?}");
        }
    }
}
