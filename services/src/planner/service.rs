//! A service as the planner needs it: its spec, read by the rules that are in force.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use gossipd::api::Member;

use super::homes::folders::Folders;
use super::homes::{Slots, User, Volumes};
use super::plan::{Job, Service};
use crate::model::cuts::Cuts;
use crate::model::data::{Data, FENCE_DELAY_S, RESTART_GRACE_S_DEFAULT};
use crate::model::document::Document;
use crate::model::mutants::Mutant;
use crate::model::past::Past;
use crate::model::protocol::Rules;
use crate::model::service::{Mode, Mount, ServiceSpec};
use crate::model::task::ServiceRef;

/// Whether a running task stays on its node, as it has a volume there.
pub(crate) fn is_pinned(spec: &ServiceSpec, Version { rules, .. }: Version) -> bool {
    spec.has_volume_of_node(rules) && !spec.has_caches()
}

/// The volumes of a service's nodes, unless they are caches.
pub(crate) fn all_volumes(id: &str, spec: &ServiceSpec, version: Version) -> Option<Volumes> {
    if spec.has_caches() || !spec.has_volume_of_node(version.rules) {
        return None;
    }
    let sources = |is_written| {
        spec.volumes_of_node(version.rules, is_written).filter(|source| !spec.is_cache(source)).map(str::to_owned)
    };
    let written: Vec<_> = sources(true).collect();
    let read: Vec<_> = sources(false).filter(|source| !written.contains(source)).collect();
    (!written.is_empty() || !read.is_empty()).then(|| Volumes {
        service: ServiceRef { id: id.to_owned(), name: spec.name.clone() },
        labels: spec.labels.clone(),
        written,
        read,
        may_read_apart: version.rules.let_readers_stay(),
    })
}

/// The volumes that decide where tasks start.
pub(crate) fn volumes(id: &str, spec: &ServiceSpec, version: Version) -> Option<Volumes> {
    all_volumes(id, spec, version).filter(|_| spec.mode != Mode::Global)
}

pub(crate) const fn slots(spec: &ServiceSpec) -> Slots {
    match spec.mode {
        Mode::Global => Slots::Global,
        Mode::Replicated(total) if spec.is_job() => Slots::Job(total),
        Mode::Replicated(replicas) => Slots::Replicas(replicas),
    }
}

/// What other services need to know of a service with volumes.
pub(crate) fn user<'a>(
    id: &str,
    version: Version,
    spec: &ServiceSpec,
    members: impl Iterator<Item = &'a Member>,
) -> Option<User> {
    let volumes = all_volumes(id, spec, version)?;
    let eligible = members.filter(|member| spec.placement.allows(member, version.rules)).map(|member| member.id);
    Some(User { volumes, slots: slots(spec), eligible: eligible.collect(), runs_on: spec.restart.after_success })
}

/// Whether tasks of a slot on two nodes would reach the same data.
fn shares_data(spec: &ServiceSpec, Version { rules, .. }: Version) -> bool {
    spec.has_remote_volume(rules) || spec.shares_files_across_nodes()
}

/// See [`Service::runs_once`].
pub(crate) fn runs_once(spec: &ServiceSpec) -> bool {
    !spec.restart.after_failure && !Mutant::ReplacesOnlyRun.is_active()
}

/// Whether tasks of several nodes may not run in one slot at the same time, as they share data, or would do the same work twice.
fn is_exclusive(spec: &ServiceSpec, version: Version) -> bool {
    spec.is_job()
        || shares_data(spec, version)
        || spec.mode != Mode::Global && runs_once(spec)
        || volumes("", spec, version).is_some_and(|volumes| !volumes.written.is_empty())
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
    pub(crate) number: u64,
    /// The spec is an earlier one that has come back.
    pub(crate) is_rollback: bool,
    /// The rules of the agent that has written the spec.
    pub(crate) rules: Rules,
}

impl Version {
    pub(crate) fn of(document: &Document) -> Self {
        Self { number: document.version, is_rollback: document.is_rollback, rules: Rules::of(document.rules) }
    }
}

/// What the planner needs.
pub(crate) fn planned_service<'a>(
    id: &str,
    version: Version,
    spec: &ServiceSpec,
    members: impl Iterator<Item = &'a Member>,
) -> Service {
    let Version { number, is_rollback, rules, .. } = version;
    let is_global_job = spec.is_job() && spec.mode == Mode::Global;
    let members = members.filter(|member| !is_global_job || has_joined_before(member, number));
    let eligible: Vec<_> = members.filter(|member| spec.placement.allows(member, rules)).collect();
    let update = spec.update_config(is_rollback);
    let has_data = spec.mounts.iter().any(Mount::may_keep_data);
    let watches_all = has_data || update.has_long_monitor();
    Service {
        id: id.to_owned(),
        version: number,
        cuts: Cuts::default(),
        past: Past { version: number, ..Past::default() },
        mode: spec.mode,
        groups: spec.placement.groups(&eligible),
        reserved: spec.reserved.clone(),
        eligible: eligible.into_iter().map(|member| member.id).collect(),
        host_ports: spec.host_ports(),
        rival_ports: BTreeSet::new(),
        per_node_max: if spec.has_host_port() { Some(1) } else { spec.placement.per_node_max },
        parallelism: update.parallelism,
        update_pause_ms: update.delay_ms.max(update.monitor_ms),
        later_pause_ms: if watches_all { update.delay_ms.max(update.monitor_ms) } else { update.delay_ms },
        monitor_ms: update.monitor_ms,
        on_failure: update.on_failure,
        failures_percent_max: update.failures_percent_max,
        restart: spec.restart,
        runs_once: runs_once(spec),
        is_pinned: is_pinned(spec, version),
        volumes: volumes(id, spec, version),
        shares_data: spec.mode != Mode::Global && shares_data(spec, version),
        is_exclusive: is_exclusive(spec, version),
        runs_alone: false,
        starts_first: false,
        former: None,
        drain_stops_first: false,
        fenced_within_ms: None,
        folders: Folders::default(),
        reaching: None,
        is_stack_growing: false,
        runs: None,
        agent_min: spec.agent_min,
        may_move: spec.may_move(),
        job: spec.job_concurrency.map(|concurrent_max| Job { concurrent_max }),
    }
}

/// Adds the rules for [singletons](crate::model::singleton).
pub(crate) fn add_singleton_rules(service: &mut Service, spec: &ServiceSpec, version: Version) {
    service.runs_alone = spec.runs_alone();
    service.drain_stops_first = spec.asks_to_stop_first();
    // No other node takes over a task that has a home.
    if spec.sole_mounts(version.rules).next().is_some() && !service.has_homes() {
        let fence_s = Some(RESTART_GRACE_S_DEFAULT + FENCE_DELAY_S);
        let data = Data { fence_s, grace_s: spec.stop_grace_s, ..Data::default() };
        service.fenced_within_ms = Some(data.fenced_within_ms());
        service.shares_data = true;
        service.is_exclusive = true;
    }
}

/// Adds what the machines say about the folders of a service. By the spec alone, each path of the host may be a network drive.
pub(crate) fn add_folders(service: &mut Service, spec: &ServiceSpec, version: Version, folders: Folders) {
    if spec.is_singleton() {
        let shares_nothing = folders.are_local && !spec.has_remote_volume(version.rules);
        if shares_nothing {
            service.shares_data = false;
        }
        // No other node takes over a task that has a home.
        if shares_nothing || folders.home.is_some() {
            service.fenced_within_ms = None;
        }
    }
    service.folders = folders;
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::document::Spec as _;
    use crate::model::json::field;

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
            (volume(json!({})), &replicated, [false, false], [false, false]),
            (volume(json!({ "Options": { "type": "nfs" } })), &replicated, [false, false], [false, false]),
        ] {
            for (order, expected) in [("", [on_node, across]), ("start-first", asked)] {
                let spec = json!({ "TaskTemplate": template, "Mode": mode, "UpdateConfig": { "Order": order } });
                let version = Version { number: 1, is_rollback: false, rules: Rules::V3 };
                let typed = ServiceSpec::parse(&spec);
                assert_eq!([typed.starts_first(false), !is_exclusive(&typed, version)], expected, "{spec}");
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
        for (mounts, more, expected) in [
            (json!([volume("data", false)]), &none, [true, true]),
            (json!([volume("data-{{.Task.Slot}}", false), volume("static", true), nfs]), &none, [true, true]),
            (json!([volume("data", false)]), &global, [false, true]),
            (json!([volume("data", false)]), &cache, [false, false]),
            (json!([volume("data", true)]), &none, [false, true]),
            (json!([volume("data-{{.Task.ID}}", false)]), &none, [false, true]),
            (json!([volume("", false)]), &none, [false, false]),
            (json!([nfs]), &none, [false, false]),
        ] {
            let template = json!({ "ContainerSpec": { "Mounts": mounts } });
            let spec =
                json!({ "TaskTemplate": template, "Mode": field(more, "Mode"), "Labels": field(more, "Labels") });
            let version = Version { number: 1, is_rollback: false, rules: Rules::V3 };
            let service = planned_service("s1", version, &ServiceSpec::parse(&spec), std::iter::empty());
            assert_eq!([service.has_homes(), service.is_pinned], expected, "{spec}");
        }
    }

    #[test]
    fn each_batch_of_an_update_is_watched_only_with_data_or_a_long_monitor_time() {
        let volume = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
        for (mounts, update, expected) in [
            (json!([]), json!({}), [5_000, 0]),
            (json!([]), json!({ "Delay": 2_000_000_000 }), [5_000, 2_000]),
            (json!([]), json!({ "Monitor": 6_000_000_000_u64 }), [6_000, 6_000]),
            (volume, json!({}), [5_000, 5_000]),
        ] {
            let spec = json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": mounts } }, "UpdateConfig": update });
            let version = Version { number: 1, is_rollback: false, rules: Rules::V4 };
            let service = planned_service("s1", version, &ServiceSpec::parse(&spec), std::iter::empty());
            assert_eq!([service.update_pause_ms, service.later_pause_ms], expected, "{spec}");
        }
    }

    #[test]
    fn folders_are_kept_apart_also_for_a_spec_of_an_earlier_version() {
        let spec = json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": [{ "Type": "bind", "Source": "/srv" }] } } });
        for rules in [Rules::V2, Rules::V3] {
            let version = Version { number: 1, is_rollback: false, rules };
            assert!(is_exclusive(&ServiceSpec::parse(&spec), version), "{rules:?}");
        }
    }
}
