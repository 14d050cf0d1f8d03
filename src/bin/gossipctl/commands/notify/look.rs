//! One look at the daemon, and what it proves: which troubles exist, and which are over. All else is unknown.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::api::{
    Finding, FindingCode, Member, RegisteredService, RegisteredState, ServiceState, ServicesReport, Severity,
};
use crate::record::{Availability, NodeId, Status};

/// Problems that many nodes find at once. One notifier tells them.
const SHARED: [FindingCode; 6] = [
    FindingCode::NoManager,
    FindingCode::ManagerLocked,
    FindingCode::ManagerUnsealed,
    FindingCode::VersionSkew,
    FindingCode::DataLost,
    FindingCode::ServiceOpen,
];
/// Problems that [`Standing`] tells, or the trouble of a node that is down.
const TOLD_OTHERWISE: [FindingCode; 4] =
    [FindingCode::Isolated, FindingCode::NotSynced, FindingCode::Removed, FindingCode::ManagersDown];

/// In the order of a message: causes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// The own daemon cannot tell about the cluster.
    Daemon,
    NodeDown,
    Finding,
    ServiceDown,
    ServiceGone,
}

/// Names a trouble on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub kind: Kind,
    /// The id of a node, the name of a service, or the code of a finding.
    pub id: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    pub name: String,
    /// What a message says of the name, such as `is down`.
    pub predicate: String,
    pub detail: String,
    /// The nodes whose shutdown would explain it. Empty for a service of containers, whose nodes the daemon does not tell.
    pub nodes: Vec<NodeId>,
    /// No other notifier sees it.
    pub is_own: bool,
    /// It is about a service of containers, which only managers see.
    pub is_of_tasks: bool,
}

/// What a look says about a trouble that it does not show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Absence {
    Unknown,
    /// Unknown, but not for long: the service waits for its check, or its node is suspect.
    Starting,
    /// With the predicate for a message. `None`: the end is no news, as the trouble has expired or has become another trouble.
    Over(Option<String>),
}

/// How far the daemon knows its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Standing {
    #[default]
    Well,
    Isolated,
    NotSynced,
    NoCluster,
    /// With the error.
    Away(String),
}

#[derive(Debug, Default)]
pub(super) struct Look {
    pub host: String,
    /// Also while the daemon is away, if it has ever answered.
    pub me: Option<NodeId>,
    pub standing: Standing,
    /// The daemon has been well for so long that it lists all members, also those that only its disk knew.
    pub is_settled: bool,
    pub findings: Vec<Finding>,
    pub members: BTreeMap<NodeId, Member>,
    pub services: ServicesReport,
    /// The names of all services of containers. Only a notifier that has just restarted asks for them.
    pub containers: Vec<String>,
}

impl Standing {
    pub(super) fn of(findings: &[Finding], is_in_cluster: bool) -> Self {
        let has = |code| findings.iter().any(|finding| finding.code == code);
        match (is_in_cluster, has(FindingCode::NotSynced), has(FindingCode::Isolated)) {
            (false, _, _) => Self::NoCluster,
            (_, true, _) => Self::NotSynced,
            (_, _, true) => Self::Isolated,
            _ => Self::Well,
        }
    }
}

fn is_drained(member: &Member) -> bool {
    member.availability == Some(Availability::Drain)
}

fn over(predicate: &str) -> Absence {
    Absence::Over(Some(predicate.to_owned()))
}

impl Look {
    /// What is wrong now.
    pub(super) fn troubles(&self) -> BTreeMap<Key, Trouble> {
        let mut all = BTreeMap::new();
        let mut add = |kind, id: &str, name: &str, predicate: &str, detail: &str, nodes: Vec<NodeId>, is_own| {
            let (name, predicate, detail) = (name.to_owned(), predicate.to_owned(), detail.to_owned());
            let is_of_tasks = kind == Kind::ServiceDown && nodes.is_empty();
            all.insert(
                Key { kind, id: id.to_owned() },
                Trouble { name, predicate, detail, nodes, is_own, is_of_tasks },
            );
        };
        let own = || Vec::from_iter(self.me);

        let blindness = match &self.standing {
            Standing::Well => None,
            Standing::Isolated => Some(("is isolated", "it hears no other node")),
            Standing::NotSynced => Some(("has not synced", "it has reached no other node since its start")),
            Standing::NoCluster => Some(("is in no cluster", "")),
            Standing::Away(error) => Some(("does not answer", error.as_str())),
        };
        if let Some((predicate, detail)) = blindness {
            add(Kind::Daemon, "", &self.host, predicate, detail, own(), true);
        }
        for Finding { code, severity, what, .. } in &self.findings {
            let is_own = !SHARED.contains(code);
            if *severity == Severity::Problem
                && !TOLD_OTHERWISE.contains(code)
                && (is_own || self.standing == Standing::Well)
            {
                add(
                    Kind::Finding,
                    code.word(),
                    code.word(),
                    &format!("is found on {}", self.host),
                    what,
                    own(),
                    is_own,
                );
            }
        }

        // A node that has not synced lists all its former members as down.
        if matches!(self.standing, Standing::Well | Standing::Isolated) {
            for member in self.members.values().filter(|member| member.status == Status::Down && !is_drained(member)) {
                let id = member.id.to_string();
                let detail = if member.is_shutting_down() { "it has shut down, and has not returned" } else { "" };
                add(
                    Kind::NodeDown,
                    &id,
                    member.hostname.as_ref().unwrap_or(&id),
                    "is down",
                    detail,
                    vec![member.id],
                    false,
                );
            }
        }
        if self.standing == Standing::Well {
            // A service that wants no task lacks nothing.
            for row in self.services.rows.iter().filter(|row| row.state == ServiceState::Down && row.wanted > 0) {
                let nodes = self.registered(&row.name).map(|service| service.failed.clone()).unwrap_or_default();
                add(Kind::ServiceDown, &row.name, &row.name, "is down", &row.what, nodes, false);
            }
            for gone in &self.services.gone {
                add(Kind::ServiceGone, &gone.name, &gone.name, "is gone", &gone.what, vec![gone.node], false);
            }
        }
        all
    }

    /// The troubles that the listed nodes and services could have. A post has only hashes, and these give them their names.
    pub(super) fn possible_troubles(&self) -> BTreeMap<Key, Trouble> {
        let mut all = BTreeMap::new();
        let mut add = |kind, id: &str, name: &str, predicate: &str, nodes, is_of_tasks| {
            let trouble = Trouble {
                name: name.to_owned(),
                predicate: predicate.to_owned(),
                detail: String::new(),
                nodes,
                is_own: false,
                is_of_tasks,
            };
            all.insert(Key { kind, id: id.to_owned() }, trouble);
        };
        for member in self.members.values() {
            let id = member.id.to_string();
            add(Kind::NodeDown, &id, member.hostname.as_ref().unwrap_or(&id), "is down", vec![member.id], false);
        }
        for code in SHARED {
            add(Kind::Finding, code.word(), code.word(), &format!("is found on {}", self.host), Vec::new(), false);
        }
        for name in &self.containers {
            add(Kind::ServiceDown, name, name, "is down", Vec::new(), true);
        }
        for RegisteredService { name, failed, .. } in self.services.registered.iter().flatten() {
            add(Kind::ServiceDown, name, name, "is down", failed.clone(), false);
            add(Kind::ServiceGone, name, name, "is gone", Vec::new(), false);
        }
        all
    }

    /// What has become of a trouble that [`Self::troubles`] no longer has.
    pub(super) fn absence(&self, key: &Key, last: &Trouble) -> Absence {
        let is_seen = match self.standing {
            Standing::Well => true,
            Standing::Isolated | Standing::NotSynced => last.is_own,
            Standing::NoCluster | Standing::Away(_) => false,
        };
        match key.kind {
            _ if !is_seen => Absence::Unknown,
            Kind::Daemon => over("works again"),
            Kind::Finding => over(&format!("has ended on {}", self.host)),
            Kind::NodeDown => match last.nodes.first().and_then(|id| self.members.get(id)) {
                Some(member) if member.status == Status::Ready => over("is back"),
                Some(member) if member.status == Status::Left => over("has left"),
                Some(member) if is_drained(member) => over("is drained now"),
                None if self.is_settled => over("is no longer listed"),
                Some(_) | None => Absence::Unknown,
            },
            Kind::ServiceDown if last.is_of_tasks => self.absence_of_tasks(&key.id),
            Kind::ServiceDown | Kind::ServiceGone => self.absence_of_endpoints(key),
        }
    }

    fn absence_of_tasks(&self, service: &str) -> Absence {
        // The agent does not say which services it has not judged yet.
        if self.services.unknown.is_some() || self.services.not_judged > 0 {
            return Absence::Unknown;
        }
        let is_short = self.services.rows.iter().any(|row| row.name == service && row.state == ServiceState::Short);
        over(if is_short { "is no longer down, but short of tasks" } else { "is no longer down" })
    }

    fn absence_of_endpoints(&self, key: &Key) -> Absence {
        if self.services.registered.is_none() {
            return Absence::Unknown;
        }
        match self.registered(&key.id).map(|service| service.state) {
            Some(RegisteredState::Ready) => over("is up again"),
            Some(RegisteredState::Degraded) => over("is up again in part"),
            Some(RegisteredState::Starting | RegisteredState::Suspect) => Absence::Starting,
            Some(RegisteredState::Drained) => over("is drained now"),
            Some(RegisteredState::Disabled) => over("is disabled now"),
            Some(RegisteredState::Exempt) => over("is exempt now"),
            Some(RegisteredState::Down) => Absence::Over(None),
            Some(_) => Absence::Unknown,
            None if key.kind == Kind::ServiceGone || self.services.gone.iter().any(|gone| gone.name == key.id) => {
                Absence::Over(None)
            }
            None if self.is_settled => over("is no longer registered"),
            None => Absence::Unknown,
        }
    }

    fn registered(&self, name: &str) -> Option<&RegisteredService> {
        let all = self.services.registered.as_ref()?;
        all.get(all.binary_search_by(|service| service.name.as_str().cmp(name)).ok()?)
    }
}
