//! Finds a node that the member list has forgotten, so that an operator can still remove it.
//!
//! An id has no checksum. So only an id that this node has a record of is accepted: a typo must not look like a removal.

use gossipd_client::api::Problem;
use gossipd_core::node::Node;
use gossipd_core::record::{NodeId, Role};
use tokio::task::spawn_blocking;

use super::nodes::Target;
use crate::agent::daemon::Daemon;
use crate::agent::history::{FOLDER, reading};
use crate::agent::security::lost_managers;

/// The former member with this whole id. None: it is unknown, or removed already.
pub(super) async fn find(daemon: &Daemon, reference: &str) -> Result<Option<Target>, Problem> {
    let Ok(id) = reference.parse::<NodeId>() else { return Ok(None) };
    let known = move |node: &Node| {
        let lost = lost_managers::forgotten(node, &node.authorities().trusted, &[]);
        let noted = lost.into_iter().find(|(lost, _)| *lost == id).map(|(_, hostname)| hostname);
        (node.removal(id).is_some(), noted, node.node_spec(id).role())
    };
    let (is_removed, noted, role) = daemon.member()?.core.query(known).await?;
    if is_removed {
        return Ok(None);
    }
    if noted.is_some() {
        return Ok(Some(Target { id, hostname: noted, role: Some(Role::Manager), is_self: false }));
    }

    let folder = daemon.settings.state_dir.join(FOLDER);
    let recorded = spawn_blocking(move || reading::read(&folder, true).map(|text| reading::nodes(&text)));
    let recorded = recorded.await.map_err(Problem::internal)?.unwrap_or_default();
    let hostname = recorded.into_iter().find(|(recorded, _)| *recorded == id.to_string()).map(|(_, name)| name);
    Ok((hostname.is_some() || role.is_some()).then_some(Target { id, hostname, role, is_self: false }))
}
