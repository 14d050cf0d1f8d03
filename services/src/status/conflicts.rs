//! Findings that all nodes report: about writes that have met, and agents that do not answer.

use std::time::Duration;

use gossipd::api::Member;
use gossipd::record::network::{PORTS_MAX, PublishMode};
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::ALLOW_TWIN_LABEL;
use tokio::time::sleep;

use crate::cluster::daemon::Daemon;
use crate::cluster::ports::LostPort;
use crate::cluster::report::Reporter;
use crate::cluster::{SharedTables, Tables};
use crate::model::document::{Document, Undone};
use crate::model::problem::{Kind, Problem, printable};

/// Interval of looking.
const INTERVAL: Duration = Duration::from_secs(3);

/// Longest list of the fields of a spec.
const FIELDS_CHARS_MAX: usize = 200;

/// Reports what two looks in a row have found, until the future is dropped: the registers of one write arrive one by one.
pub(crate) async fn report(daemon: &dyn Daemon, tables: &SharedTables) -> ! {
    let (mut reporter, mut found) = (Reporter::new(&[Kind::Conflicts]), Vec::new());
    loop {
        sleep(INTERVAL).await;
        let present = findings(&tables.snapshot());
        reporter.tell(daemon, present.iter().filter(|problem| found.contains(*problem)).cloned().collect()).await;
        found = present;
    }
}

/// All findings.
pub(crate) fn findings(tables: &Tables) -> Vec<Problem> {
    let ports = tables.lost_ports().into_iter().map(|lost| of_both(&lost, of_port));
    let ports = ports.chain(tables.yielded_ports().into_iter().map(|lost| of_both(&lost, of_yielded_port)));
    let ports = ports.chain(tables.shadowed_ports().into_iter().map(|lost| of_both(&lost, of_shadowed_port)));
    let networks = of_each(tables, |service| of_network(tables, service));
    let files = of_each(tables, |service| of_file(tables, service));
    let agents = of_silent_agents(tables).into_iter().chain(of_full_disks(tables));
    agents
        .chain(of_each(tables, |service| of_undone(tables, service)))
        .chain(of_each(tables, of_twin))
        .chain(of_each(tables, of_spec))
        .chain(of_each(tables, of_port_count))
        .chain(ports)
        .chain(networks)
        .chain(files)
        .collect()
}

fn of_each(tables: &Tables, check: impl Fn(&Document) -> Option<Problem>) -> impl Iterator<Item = Problem> {
    tables.services.all().filter_map(move |service| Some(check(service)?.of_service(&service.name)))
}

fn of_both(lost: &LostPort, describe: fn(&LostPort) -> Problem) -> Problem {
    describe(lost).of_service(&lost.loser.name).of_service(&lost.winner.name)
}

fn of_undone(tables: &Tables, service: &Document) -> Option<Problem> {
    let (name, Undone { by, at, fields }) = (&service.name, service.undone.as_ref()?);
    let (node, fields) = (tables.host_name(*by), printable(&fields.join(", "), FIELDS_CHARS_MAX));
    Some(Problem::new(
        Kind::Conflicts,
        format!(
            "a change of service {name} was undone by a manager that had not seen it: {fields}, written through {node} at {at}"
        ),
        format!("repeat the change, or deploy its stack again; to keep the present spec: docker service update {name}"),
    ))
}

/// Why a service gets no task, and the ways out.
pub(super) fn of_twin(service: &Document) -> Option<Problem> {
    let (name, other) = (&service.name, service.spec.awaited_twin()?);
    Some(Problem::new(
        Kind::Conflicts,
        format!(
            "service {name} waits for service {other}, as it would be a second writer with the same program and files"
        ),
        format!(
            "if you have renamed the service, use 'docker stack deploy --prune', or run 'docker service rm {other}'; if both can share the files, deploy a stack file that has both, or give {name} the label {ALLOW_TWIN_LABEL}=true"
        ),
    ))
}

/// Another version, or another program, has stored a spec that this agent refuses.
fn of_spec(service: &Document) -> Option<Problem> {
    let (name, problem) = (&service.name, service.spec.problem.as_ref()?);
    Some(Problem::new(
        Kind::Conflicts,
        format!("service {name} gets no new tasks, and its containers keep running: {problem}"),
        format!(
            "on a manager, correct the spec with 'docker service update {name}'; or remove the service with 'docker service rm {name}'"
        ),
    ))
}

/// A write refuses so many ports, but a stored spec may have them.
fn of_port_count(service: &Document) -> Option<Problem> {
    let (name, count) = (&service.name, service.spec.ports.len());
    (count > PORTS_MAX).then(|| {
        Problem::new(
            Kind::Conflicts,
            format!("service {name} publishes {count} ports, and gossipd passes on only the first {PORTS_MAX}"),
            format!("on a manager, remove ports with 'docker service update --publish-rm PORT {name}'; or create the service with --network host, and without --publish"),
        )
    })
}

/// The ids of some members, and their host names as a list for people. None: there is no such member.
fn host_names(tables: &Tables, is_meant: impl Fn(&&Member) -> bool) -> Option<(Vec<NodeId>, String)> {
    let ids: Vec<_> = tables.members.iter().filter(is_meant).map(|member| member.id).collect();
    let names: Vec<_> = ids.iter().map(|id| tables.host_name(*id)).collect();
    (!ids.is_empty()).then(|| (ids, names.join(", ")))
}

/// A node whose agent does not answer cannot report that itself.
fn of_silent_agents(tables: &Tables) -> Option<Problem> {
    let workers = tables.agents();
    let is_silent = |member: &&Member| {
        let has_tasks = || tables.tasks_on(member.id).any(|task| task.record.state.is_live());
        member.status == Status::Ready
            && !member.is_self
            && !member.is_shutting_down()
            && !workers.contains(&member.id)
            && has_tasks()
    };
    let (ids, nodes) = host_names(tables, is_silent)?;
    Some(Problem::new(
        Kind::Conflicts,
        format!(
            "the state of the tasks on {nodes} is unknown: the services agent or the Docker Engine does not answer there"
        ),
        format!(
            "on {nodes}: systemctl restart gossipd-services; if that does not help, 'gossipctl status' there names the cause"
        ),
    ).of_nodes(ids))
}

/// Each such node has the finding `storage`. This finding says what follows for the tasks.
fn of_full_disks(tables: &Tables) -> Option<Problem> {
    let is_full = |member: &&Member| member.status.is_up() && !member.is_self && tables.is_mute(member.id);
    let (ids, nodes) = host_names(tables, is_full)?;
    Some(Problem::new(
        Kind::Conflicts,
        format!(
            "the state of the tasks on {nodes} is unknown, and no task starts there: gossipd cannot write to its disk"
        ),
        format!("on {nodes}: make room on that disk, or make it writable; 'gossipctl status' there names the disk"),
    ).of_nodes(ids))
}

fn of_port(lost @ LostPort { port: (protocol, port), winner, loser }: &LostPort) -> Problem {
    let (winner, name) = (&winner.name, &loser.name);
    Problem::new(
        Kind::Conflicts,
        format!("port {port}/{protocol} does not lead to service {name}: the older service {winner} has the same port"),
        remedy_by_other_port(lost),
    )
}

fn of_yielded_port(LostPort { port: (protocol, port), winner, loser }: &LostPort) -> Problem {
    let (winner, name) = (&winner.name, &loser.name);
    Problem::new(
        Kind::Conflicts,
        format!(
            "port {port}/{protocol} no longer leads to the old tasks of service {name}: service {winner} has taken it"
        ),
        remedy_by_update(name),
    )
}

fn of_shadowed_port(lost @ LostPort { port: (protocol, port), winner, loser }: &LostPort) -> Problem {
    let is_loser_old = !loser.spec.publishes(lost.port, PublishMode::Ingress);
    let is_winner_old = !winner.spec.publishes(lost.port, PublishMode::Host);
    let remedy = match (is_loser_old, is_winner_old) {
        (true, _) => remedy_by_update(&loser.name),
        (false, true) => remedy_by_update(&winner.name),
        (false, false) => remedy_by_other_port(lost),
    };

    let loser = format!("{}service {}", if is_loser_old { "the old tasks of " } else { "" }, loser.name);
    let winner = format!("{}service {}", if is_winner_old { "an old task of " } else { "" }, winner.name);
    Problem::new(
        Kind::Conflicts,
        format!("port {port}/{protocol} does not lead to {loser} on nodes where {winner} publishes it with mode=host"),
        remedy,
    )
}

fn remedy_by_other_port(LostPort { port, loser, .. }: &LostPort) -> String {
    let command = loser.spec.unpublish_command(*port, PublishMode::Ingress);
    format!("on a manager: {command}, then --publish-add another port")
}

fn remedy_by_update(name: &str) -> String {
    format!(
        "let the update of {name} end; if it is paused, see why with 'gossipctl service ps {name}', and deploy a corrected spec"
    )
}

fn of_network(tables: &Tables, service: &Document) -> Option<Problem> {
    let is_gone = |network: &&str| tables.overlays.name(network).is_none();
    let network = service.spec.membership.networks().find(is_gone)?;
    let is_internal = tables.are_internal(service.spec.membership.networks(), tables.is_separated(service));
    let (name, effect) =
        (&service.name, if is_internal { "; its tasks reach nothing outside of their networks" } else { "" });
    Some(Problem::new(
        Kind::Conflicts,
        format!("service {name} uses the network {network}, which was removed by a concurrent change{effect}"),
        format!(
            "on a manager, deploy its stack again; without a stack, run 'docker service rm {name}', and create the service again"
        ),
    ))
}

/// Running tasks have their files. Without this finding, the loss would show only when a task has to be replaced.
fn of_file(tables: &Tables, service: &Document) -> Option<Problem> {
    let kinds =
        [("secret", &service.spec.secrets, &tables.secrets), ("config", &service.spec.configs, &tables.configs)];
    kinds.into_iter().find_map(|(kind, references, documents)| {
        let file = &references.iter().find(|reference| documents.find(&reference.id).is_none())?.name;
        let (fate, create) = if documents.has_name(file) {
            (format!("replaced by another {kind} of that name"), String::new())
        } else {
            ("removed by a concurrent change".to_owned(), format!("docker {kind} create {file} FILE, then "))
        };
        let name = &service.name;
        Some(Problem::new(Kind::Conflicts,
            format!("service {name} uses the {kind} {file}, which was {fate}; no new task can start"),
            format!("on a manager: {create}docker service update --{kind}-rm {file} --{kind}-add {file} {name}, with its former target and mode"),
        ))
    })
}
