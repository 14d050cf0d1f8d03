//! Which alerts a snapshot shows. An alert is an outage or a warning, as `classes` decides. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use super::classes::{self, Class, Kind, Source, Via};
use super::snapshot::{Snapshot, Standing, host_of, is_absent, is_drained, is_off};
use crate::api::{
    ContainerState, Finding, FindingCode, Member, RegisteredService, RegisteredState, ServiceCause, ServiceRow,
    ServiceState,
};
use crate::findings::with_parts;
use crate::record::{NodeId, Status};

/// The [`Key::id`] of a daemon that is in no cluster.
const OUTSIDE: &str = "outside";
/// Managers that fail within this time are one incident.
const TOGETHER: Duration = Duration::from_secs(30);
/// A replica that loses its node so near to a drain has lost it by the drain.
const NEAR_DRAIN: Duration = Duration::from_secs(2 * 60);

const CANNOT_CHECK: &str = "cannot check the Docker services";
const CANNOT_STORE: &str = "cannot write to its disk";
const SHORT: &str = "is short of replicas";

/// Names an alert on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub kind: Kind,
    /// The id of a node, the name of a service, or the code of a finding.
    pub id: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Alert {
    pub name: String,
    /// What a message says of the name, such as `is down`.
    pub predicate: String,
    pub detail: String,
    /// When it began by the notifier's clock, if the daemon knows.
    pub begun: Option<Duration>,
    /// The nodes whose shutdown would explain it.
    pub nodes: Vec<NodeId>,
    /// No other notifier sees it.
    pub is_own: bool,
    /// Only for a service of containers, which only managers see.
    pub tasks: Option<Tasks>,
    /// It is a warning that follows from a node that is down, drained or rebooting.
    pub is_consequence: bool,
}

/// What the tasks of a service have to show before its outage is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tasks {
    Serve,
    /// They have been in a crash loop, or may have been.
    StayUp,
}

/// A snapshot, with what the notifier knows beside it.
#[derive(Debug, Clone, Copy)]
pub(super) struct View<'a> {
    pub snapshot: &'a Snapshot,
    pub wants_warnings: bool,
    /// This notifier could check services of containers earlier.
    pub saw_services: bool,
    /// Another notifier can check them now, and send.
    pub is_watched_elsewhere: bool,
}

type Alerts = BTreeMap<Key, Alert>;

/// The name of a notifier's report about its failing command.
pub(super) fn command_report(notifier: &str) -> String {
    format!("notify-{notifier}")
}

impl Key {
    fn new(kind: Kind, id: impl Into<String>) -> Self {
        Self { kind, id: id.into() }
    }

    pub(super) fn is_outside(&self) -> bool {
        self.kind == Kind::Daemon && self.id == OUTSIDE
    }

    /// Whether later messages and reminders name it while it is open.
    pub(super) fn is_repeated(&self) -> bool {
        !self.kind.is_warning() && self.kind != Kind::ServiceGone && !self.is_outside()
    }
}

impl Alert {
    fn new(name: &str, predicate: &str, detail: &str) -> Self {
        Self { name: name.to_owned(), predicate: predicate.to_owned(), detail: detail.to_owned(), ..Self::default() }
    }
}

impl View<'_> {
    /// What is wrong now.
    pub(super) fn alerts(&self) -> Alerts {
        let mut all = Alerts::new();
        self.add_daemon(&mut all);
        self.add_findings(&mut all);
        // A node that has not synced lists all its former members as down.
        if matches!(self.snapshot.standing, Standing::Well | Standing::Isolated) {
            self.add_nodes(&mut all);
        }
        if self.snapshot.standing == Standing::Well {
            self.add_blind_manager(&mut all);
            self.add_rows(&mut all);
            self.add_containers(&mut all);
            self.add_registered(&mut all);
        }

        // The outage of a service says more than its warning.
        let down = all.keys().filter(|key| key.kind == Kind::ServiceDown);
        for key in Vec::from_iter(down.map(|key| Key::new(Kind::ServiceShort, &key.id))) {
            all.remove(&key);
        }
        all.retain(|key, _| self.wants_warnings || !key.kind.is_warning());
        all
    }

    /// The alerts that this node, its members and its services could have. A post has only hashes, and these give them their names.
    pub(super) fn possible_alerts(&self) -> Alerts {
        let snapshot = self.snapshot;
        let mut all = Alerts::new();
        all.insert(Key::new(Kind::Daemon, ""), self.of_own_node("does not work", ""));
        all.insert(Key::new(Kind::ServicesUnknown, ""), self.of_own_node(CANNOT_CHECK, ""));
        all.insert(Key::new(Kind::ServicesUnwatched, ""), self.unwatched(""));
        all.extend(classes::codes().filter_map(|(code, class)| self.of_finding(code, class, "")));
        for member in snapshot.members.values() {
            all.insert(Key::new(Kind::NodeDown, member.id.to_string()), of_member(member, "is down", ""));
            all.insert(Key::new(Kind::NodeStorage, member.id.to_string()), of_member(member, CANNOT_STORE, ""));
        }

        for name in &snapshot.stored_services {
            for kind in [Kind::ServiceDown, Kind::ServiceShort, Kind::UpdateFailed] {
                let alert = Alert { tasks: Some(Tasks::StayUp), ..Alert::new(name, "is down", "") };
                all.insert(Key::new(kind, name), alert);
            }
        }
        for RegisteredService { name, failed, tags, .. } in snapshot.services.registered.iter().flatten() {
            for name in tags.iter().map(|tag| format!("{}.{name}", tag.name)) {
                all.insert(Key::new(Kind::ServiceDown, &name), Alert::new(&name, "is down", ""));
            }
            for kind in [Kind::ServiceDown, Kind::ServiceShort, Kind::ServiceGone] {
                all.insert(Key::new(kind, name), Alert { nodes: failed.clone(), ..Alert::new(name, "is down", "") });
            }
        }
        all.retain(|key, _| self.wants_warnings || !key.kind.is_warning());
        all
    }

    /// The outages that this node does not show, though another node may be right about them.
    pub(super) fn doubtful(&self) -> impl Iterator<Item = Key> {
        let suspects = self.snapshot.members.values().filter(|member| member.status == Status::Suspect);
        let containers = self.snapshot.services.containers.iter().flatten();
        let unstable = containers.filter(|service| !service.is_stable && service.state != ContainerState::Exempt);
        let nodes = suspects.map(|member| Key::new(Kind::NodeDown, member.id.to_string()));
        nodes.chain(unstable.map(|service| Key::new(Kind::ServiceDown, &service.name)))
    }

    fn of_own_node(&self, predicate: &str, detail: &str) -> Alert {
        Alert {
            nodes: Vec::from_iter(self.snapshot.me),
            is_own: true,
            ..Alert::new(&self.snapshot.host, predicate, detail)
        }
    }

    fn add_daemon(&self, all: &mut Alerts) {
        let (id, predicate, detail) = match &self.snapshot.standing {
            Standing::Well => return,
            Standing::Isolated => ("", "is isolated", "it hears no other node"),
            Standing::NotSynced => ("", "has not synced", "it has reached no other node since its start"),
            Standing::Removed => ("", "is in no cluster", "it was removed"),
            Standing::NoCluster => (OUTSIDE, "is in no cluster", ""),
            Standing::Left => (OUTSIDE, "has left the cluster", "its notifier no longer watches the cluster"),
            Standing::Away(error) => ("", "does not answer", error.as_str()),
        };
        all.insert(Key::new(Kind::Daemon, id), self.of_own_node(predicate, detail));
    }

    /// `None`: it is not sent as a finding.
    fn of_finding(&self, code: FindingCode, class: Class, what: &str) -> Option<(Key, Alert)> {
        let (kind, via, verb) = match class {
            Class::Ignored(_) | Class::Outage(Via::Rule(_)) | Class::Warning(Via::Rule(_)) => return None,
            Class::Outage(via) => (Kind::Finding, via, "found"),
            Class::Warning(via) => (Kind::FindingWarning, via, "reported"),
        };
        let alert = Alert {
            name: code.word().to_owned(),
            is_own: via != Via::Cluster,
            ..self.of_own_node(&format!("is {verb} on {}", self.snapshot.host), what)
        };
        Some((Key::new(kind, code.word()), alert))
    }

    fn add_findings(&self, all: &mut Alerts) {
        for finding in &self.snapshot.findings {
            let Some((key, mut alert)) = self.of_finding(finding.code, classes::of_finding(finding), &finding.what)
            else {
                continue;
            };
            if !alert.is_own && self.snapshot.standing != Standing::Well {
                continue;
            }

            let is_about_others = classes::of_finding(finding) != Class::Warning(Via::Own);
            alert.is_consequence = key.kind.is_warning() && is_about_others && self.follows_from_absent_node(finding);
            if finding.code == FindingCode::ManagersDown {
                let Some(manager) = self.last_manager_without_alert() else { continue };
                alert.nodes = vec![manager.id];
                alert.begun = self.snapshot.time_of(&manager.since);
            }
            if finding.code == FindingCode::ProgramReport {
                let Some(further) = self.further_reports(finding) else { continue };
                alert.detail = further.what;
            }
            all.insert(key, alert);
        }
    }

    /// The manager that failed last, unless it has an alert of its own, or one that failed with it has.
    fn last_manager_without_alert(&self) -> Option<&Member> {
        let failed_at = |manager: &Member| self.snapshot.time_of(&manager.since).unwrap_or_default();
        let last = self.snapshot.managers().max_by_key(|manager| failed_at(manager))?;
        let has_alert = |manager: &Member| !is_drained(manager) && failed_at(manager) + TOGETHER >= failed_at(last);
        (!self.snapshot.managers().any(has_alert)).then_some(last)
    }

    /// `program-report` joins all reports. Those of the services agent have findings of their own, and a notifier whose command fails
    /// cannot send that.
    fn further_reports(&self, reports: &Finding) -> Option<Finding> {
        let own = Some(command_report(&self.snapshot.notifier));
        with_parts(reports, |part| part.code == reports.code && part.report != own)
    }

    /// A drain only explains problems with tasks, and with the work on its machine. Many clusters keep a manager drained for good, and its
    /// broken link or missing data must not stay silent.
    fn follows_from_absent_node(&self, finding: &Finding) -> bool {
        use FindingCode::{MembersFlapping, NetworkTrouble, ServiceTrouble, VolumeTrouble};
        let may_follow_from_drain =
            matches!(finding.code, MembersFlapping | NetworkTrouble | ServiceTrouble | VolumeTrouble);
        let explains: fn(&Member) -> bool = if may_follow_from_drain { is_absent } else { is_off };
        let mut reports = finding.parts.iter().filter(|part| part.report.is_some());
        self.snapshot.any_of(&finding.nodes, explains)
            && reports.all(|part| self.snapshot.any_of(&part.nodes, explains))
    }

    fn add_nodes(&self, all: &mut Alerts) {
        let snapshot = self.snapshot;
        let stays_suspect = |member: &Member| {
            let Some(finding) = snapshot.finding(FindingCode::MembersSuspect) else { return false };
            member.status == Status::Suspect && finding.nodes.contains(&member.id)
        };

        for member in snapshot.members.values() {
            if !is_drained(member) && (member.status == Status::Down || stays_suspect(member)) {
                let detail = match member.status {
                    _ if member.is_shutting_down() => "it has shut down, and has not returned",
                    Status::Suspect => {
                        "it is silent, but stays suspect as no member confirms that, so its tasks do not move"
                    }
                    _ => "",
                };
                let alert = Alert { begun: snapshot.time_of(&member.since), ..of_member(member, "is down", detail) };
                all.insert(Key::new(Kind::NodeDown, member.id.to_string()), alert);
            }

            // The own node has the finding `storage`.
            let is_other = Some(member.id) != snapshot.me && snapshot.standing == Standing::Well;
            if is_other && member.status.is_up() && member.cannot_store() {
                let alert = of_member(member, CANNOT_STORE, "it may be full; 'gossipctl status' there names the error");
                all.insert(Key::new(Kind::NodeStorage, member.id.to_string()), alert);
            }
        }
    }

    fn unwatched(&self, reason: &str) -> Alert {
        // A manager that reboots may be the one that watches them.
        let nodes = self.snapshot.managers().map(|manager| manager.id).collect();
        Alert {
            nodes,
            ..Alert::new(&self.snapshot.host, CANNOT_CHECK, &format!("no other notifier can either; {reason}"))
        }
    }

    fn add_blind_manager(&self, all: &mut Alerts) {
        let snapshot = self.snapshot;
        let Some(reason) = &snapshot.services.unknown else { return };
        let is_locked = snapshot
            .finding(FindingCode::ManagerLocked)
            .is_some_and(|locked| snapshot.me.is_some_and(|me| locked.nodes.contains(&me)));
        if !snapshot.is_manager() || is_locked {
            return;
        }

        if self.saw_services && !self.is_watched_elsewhere {
            all.insert(Key::new(Kind::ServicesUnwatched, ""), self.unwatched(reason));
        } else {
            let is_consequence = snapshot.me.and_then(|me| snapshot.members.get(&me)).is_some_and(is_absent);
            let alert = Alert { is_consequence, ..self.of_own_node(CANNOT_CHECK, reason) };
            all.insert(Key::new(Kind::ServicesUnknown, ""), alert);
        }
    }

    fn add_rows(&self, all: &mut Alerts) {
        for row in &self.snapshot.services.rows {
            let Some(kind) = classes::rule(Source::State(row.state.word())) else { continue };
            let predicate = match row.state {
                // A service that wants no task lacks nothing.
                ServiceState::Down if row.wanted == 0 => continue,
                ServiceState::Down => "is down",
                ServiceState::Short => SHORT,
                _ if kind == Kind::UpdateFailed => "has a failed update",
                _ => "is not as wanted",
            };

            let registered = self.snapshot.registered(&row.name).filter(|_| kind == Kind::ServiceDown);
            let failed = registered.map(|service| service.failed.clone()).unwrap_or_default();
            let nodes = if row.tag.is_some() { row.nodes.clone() } else { failed };
            let name = row.full_name();
            let has_failed_by_itself = matches!(row.state, ServiceState::Paused | ServiceState::RolledBack);
            let alert = Alert {
                begun: Some(self.snapshot.seconds_ago(row.for_s)),
                tasks: nodes.is_empty().then_some(Tasks::Serve),
                nodes,
                is_consequence: kind.is_warning() && !has_failed_by_itself && self.lacks_absent_node(row),
                ..Alert::new(&name, predicate, &row.what)
            };
            all.insert(Key::new(kind, name), alert);
        }
    }

    /// Whether a service is short or stuck because a node is down, drained or rebooting.
    fn lacks_absent_node(&self, row: &ServiceRow) -> bool {
        let snapshot = self.snapshot;
        let is_waiting = snapshot.container(&row.name).is_some_and(|service| service.waiting.is_some());
        if is_waiting || row.cause == ServiceCause::NodeDown || snapshot.any_of(&row.nodes, is_absent) {
            return true;
        }

        // Many clusters keep a manager drained for good. That does not explain a replica that finds no node weeks later.
        let has_taken_room = |member: &Member| {
            let drain = member.spec.iter().find(|setting| setting.field == "availability" && is_drained(member));
            match drain.and_then(|drain| snapshot.time_of(&drain.at)) {
                Some(drained) => drained.abs_diff(snapshot.seconds_ago(row.for_s)) <= NEAR_DRAIN,
                None => true,
            }
        };
        row.cause == ServiceCause::NoSuitableNode
            && snapshot.members.values().any(|member| is_absent(member) && has_taken_room(member))
    }

    /// Outages that have no row `down`, or not yet. They have its key, so that row adds no second alert.
    fn add_containers(&self, all: &mut Alerts) {
        for service in self.snapshot.services.containers.iter().flatten() {
            if let Some(crash_loop) = &service.crash_loop
                && let Some(kind) = classes::rule(Source::State("crash_loop"))
            {
                let crashing = Alert::new(&service.name, "is crashing again and again", &crash_loop.what);
                let alert = all.entry(Key::new(kind, &service.name)).or_insert(crashing);
                let begun = self.snapshot.seconds_ago(crash_loop.for_s);
                alert.begun = Some(alert.begun.map_or(begun, |other| other.min(begun)));
                alert.tasks = Some(Tasks::StayUp);
            }

            if let Some(waiting) = service.waiting.as_ref().filter(|waiting| waiting.is_outage)
                && let Some(kind) = classes::rule(Source::State("waiting"))
            {
                // Without the alert of a node, such as a drained one, the service has its usual minute.
                let has_alert = |node: &NodeId| all.contains_key(&Key::new(Kind::NodeDown, node.to_string()));
                if waiting.nodes.iter().any(has_alert) {
                    let down = Alert {
                        begun: Some(self.snapshot.seconds_ago(waiting.for_s)),
                        tasks: Some(Tasks::Serve),
                        ..Alert::new(&service.name, "is down", &waiting.what)
                    };
                    all.entry(Key::new(kind, &service.name)).or_insert(down).nodes.clone_from(&waiting.nodes);
                }
            }
        }
    }

    fn add_registered(&self, all: &mut Alerts) {
        let snapshot = self.snapshot;
        if let Some(kind) = classes::rule(Source::State("gone")) {
            for gone in &snapshot.services.gone {
                let begun = Some(snapshot.seconds_ago(gone.for_s));
                let alert = Alert { begun, nodes: vec![gone.node], ..Alert::new(&gone.name, "is gone", &gone.what) };
                all.insert(Key::new(kind, &gone.name), alert);
            }
        }

        let Some(kind) = classes::rule(Source::State("degraded")) else { return };
        let registered = snapshot.services.registered.iter().flatten();
        for service in registered.filter(|service| service.state == RegisteredState::Degraded) {
            let failed = service.failed.iter().filter_map(|node| snapshot.members.get(node));
            let hosts = Vec::from_iter(failed.filter(|member| !is_absent(member)).map(host_of));
            let detail = format!("its check fails on {}", hosts.join(", "));
            let alert = Alert { is_consequence: hosts.is_empty(), ..Alert::new(&service.name, SHORT, &detail) };
            all.entry(Key::new(kind, &service.name)).or_insert(alert);
        }
    }
}

fn of_member(member: &Member, predicate: &str, detail: &str) -> Alert {
    Alert { nodes: vec![member.id], ..Alert::new(&host_of(member), predicate, detail) }
}
