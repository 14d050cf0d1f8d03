//! To which service a published port leads on this node, if the tasks of several services publish it.
//!
//! | two services have the port | it leads to |
//! |---|---|
//! | with the mode `ingress`, in their present specs | the older service, its *owner* |
//! | with the mode `ingress`, one of them only in old tasks | the old tasks until the owner has an enabled task, then the owner |
//! | one of them with the mode `host` | that service, once it has an enabled task on this node |
//!
//! The last two are *takeovers*. A port does not go back while the service that has taken it fails or restarts: clients would bypass a proxy
//! and its login. The tables do not always show that, so each agent remembers the takeovers that it has seen, in [`FILE`]. A takeover is over
//! when the spec of its service no longer has the port. That of a host port is also over when the service wants no task on this node.
//!
//! Endpoints without containers are no tasks: they share a port with all others.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use gossipd::client::Standing;
use gossipd::record::network::PublishMode;
use gossipd::record::{Availability, NodeId};
use serde::{Deserialize, Serialize};

use crate::cluster::Tables;
use crate::cluster::ports::PortClaims;
use crate::host::files::{if_found, write_file};
use crate::host::tools::LastError;
use crate::model::net::PublishedPort;
use crate::model::protocol::Rules;
use crate::model::service::Mode;

/// In the state directory. It exists only after a takeover.
const FILE: &str = "ports.json";

/// For each port, the ids of the services whose tasks with the mode `ingress` get none of its connections on this node.
pub(crate) type Excluded = Arc<BTreeMap<PublishedPort, BTreeSet<String>>>;

/// Ports by their mode, each with the id of the service that has taken it. A new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Takeovers {
    ingress: BTreeSet<(PublishedPort, String)>,
    host: BTreeSet<(PublishedPort, String)>,
}

#[derive(Debug)]
pub(crate) struct PortOwners {
    /// Those with the mode `ingress`, at the last [`Self::decide`].
    claims: PortClaims,
    /// The result of that call.
    excluded: Excluded,
    takeovers: Takeovers,
    file: PathBuf,
    /// What the file contains.
    stored: Takeovers,
    store_error: LastError,
}

impl PortOwners {
    /// Begins with the takeovers that the last process has stored.
    pub(crate) fn load(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        let stored = read(&file).unwrap_or_else(|error| {
            let file = file.display();
            tracing::warn!(
                "cannot read {file}: {error:#}; a port may lead to old tasks until its new service has a task"
            );
            Takeovers::default()
        });
        Self {
            claims: PortClaims::new(),
            excluded: Excluded::default(),
            takeovers: stored.clone(),
            file,
            stored,
            store_error: LastError::default(),
        }
    }

    /// Decides all ports of the node `me`.
    pub(crate) fn decide(&mut self, tables: &Tables, me: NodeId) -> Excluded {
        self.claims = tables.port_claims(PublishMode::Ingress);
        // Other tables may lack a service or its tasks.
        if tables.standing() == Standing::Current {
            self.takeovers.ingress.retain(|(port, id)| has_port(tables, id, *port, PublishMode::Ingress));
            self.takeovers.host.retain(|(port, id)| wants_host_port(tables, id, *port, me));
        }

        let ports: BTreeSet<_> = tables.index.ports().chain(self.claims.keys().copied()).collect();
        let excluded = ports.into_iter().map(|port| (port, self.decide_port(tables, port, me)));
        self.excluded = Arc::new(excluded.filter(|(_, services)| !services.is_empty()).collect());
        Arc::clone(&self.excluded)
    }

    /// The last result of [`Self::decide`], if it still holds after tasks have changed. `changed`: the ports of these tasks.
    pub(super) fn unchanged(
        &mut self,
        tables: &Tables,
        changed: &BTreeSet<PublishedPort>,
        me: NodeId,
    ) -> Option<Excluded> {
        // A task on another node may have replaced the task with a host port of this node.
        let of_host: BTreeSet<_> = self.takeovers.host.iter().map(|(port, _)| *port).collect();
        for port in changed.union(&of_host) {
            let excluded = self.decide_port(tables, *port, me);
            if self.excluded.get(port).map_or(!excluded.is_empty(), |before| *before != excluded) {
                return None;
            }
        }
        Some(Arc::clone(&self.excluded))
    }

    /// Writes the file if the takeovers have changed. After a failure, the next call retries.
    pub(crate) fn store(&mut self) {
        if self.takeovers == self.stored {
            return;
        }
        let written =
            serde_json::to_vec(&self.takeovers).map_err(Into::into).and_then(|text| write_file(&self.file, &text));
        if !self
            .store_error
            .record(&written.context("after a restart of the agent, a port may lead to old tasks again"))
        {
            self.stored.clone_from(&self.takeovers);
        }
    }

    /// The services that are [`Excluded`] from one port. Notes a takeover of it.
    fn decide_port(&mut self, tables: &Tables, port: PublishedPort, me: NodeId) -> BTreeSet<String> {
        let claims = self.claims.get(&port).map(Vec::as_slice).unwrap_or_default();
        let claiming: BTreeSet<_> = claims.iter().map(|service| &service.id).collect();
        let serving: BTreeSet<_> = tables.publishers(port, PublishMode::Ingress).map(|task| &task.service_id).collect();
        let mut excluded = BTreeSet::new();

        if let Some((owner, younger)) = claims.split_first() {
            excluded.extend(younger.iter().map(|service| &service.id));
            let with_old_tasks = &serving - &claiming;
            let takeover = (port, owner.id.clone());
            if !with_old_tasks.is_empty()
                && (self.takeovers.ingress.contains(&takeover) || tables.has_served(owner, port))
            {
                self.takeovers.ingress.insert(takeover);
                excluded.extend(with_old_tasks);
            }
        }

        if let Some(holder) = self.holder_of_host_port(tables, port, me) {
            // A service that changes the mode of its own port serves it with all its tasks.
            let mut others = &serving | &claiming;
            others.remove(&holder);
            if !others.is_empty() && wants_host_port(tables, &holder, port, me) {
                self.takeovers.host.insert((port, holder));
            }
            excluded.extend(others);
        }
        excluded.into_iter().cloned().collect()
    }

    /// The id of the service that has a port of this node with the mode `host`.
    fn holder_of_host_port(&self, tables: &Tables, port: PublishedPort, me: NodeId) -> Option<String> {
        if let Some(task) = tables.publishers(port, PublishMode::Host).find(|task| task.node == me) {
            return Some(task.service_id.clone());
        }
        let mut earlier = self.takeovers.host.iter().filter(|(taken, _)| *taken == port).map(|(_, id)| id);
        earlier.find(|id| wants_host_port(tables, id, port, me)).cloned()
    }
}

fn read(file: &Path) -> Result<Takeovers> {
    let Some(text) = if_found(fs::read(file))? else { return Ok(Takeovers::default()) };
    Ok(serde_json::from_slice(&text)?)
}

/// Whether the present spec of the service with this id has a port.
fn has_port(tables: &Tables, id: &str, port: PublishedPort, mode: PublishMode) -> bool {
    tables.services.with_id(id).is_some_and(|service| service.spec.publishes(port, mode))
}

/// Whether the service with this id has a host port, and has a task on this node or may get its next task here.
fn wants_host_port(tables: &Tables, id: &str, port: PublishedPort, me: NodeId) -> bool {
    let Some(service) = tables.services.with_id(id).filter(|service| service.spec.publishes(port, PublishMode::Host))
    else {
        return false;
    };
    let live = || tables.tasks().of_service(id).filter(|task| task.record.state.is_live());
    if live().any(|task| task.node == me) {
        return true;
    }

    let is_allowed = tables.members.get(me).is_some_and(|member| {
        member.availability != Some(Availability::Drain)
            && service.spec.placement.allows(member, Rules::of(service.rules))
    });
    let lacks_task = match service.spec.mode {
        Mode::Global => true,
        Mode::Replicated(replicas) => live().count() < replicas as usize,
    };
    is_allowed && lacks_task && !service.spec.is_job()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd::record::network::Protocol;

    use super::*;

    #[test]
    fn takeover_of_a_released_version_is_read() {
        let versions = testkit::released::recorded::versions();
        for version in versions.iter().filter(|version| !testkit::released::recorded::is_before(version, "0.10.0")) {
            let takeovers = read(&version.join("agent").join(FILE)).unwrap();
            assert_eq!(Vec::from_iter(takeovers.ingress.iter().map(|(port, _)| *port)), [(Protocol::Tcp, 8082)]);
        }
    }

    #[test]
    fn file_keeps_its_format_and_a_damaged_file_is_no_takeover() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let mut owners = PortOwners::load(dir.path());
        owners.store();
        assert!(!file.exists());

        owners.takeovers.ingress.insert(((Protocol::Tcp, 80), "s1".to_owned()));
        owners.takeovers.host.insert(((Protocol::Udp, 53), "s2".to_owned()));
        owners.store();
        let text = r#"{"ingress":[[["tcp",80],"s1"]],"host":[[["udp",53],"s2"]]}"#;
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
        assert_eq!(PortOwners::load(dir.path()).takeovers, owners.takeovers);

        fs::write(&file, text.trim_end_matches('}')).unwrap();
        assert_eq!(PortOwners::load(dir.path()).takeovers, Takeovers::default());
    }
}
