//! A new founder waits a minute for its seeds. A change waits with it, before the change has read a table or taken the writer:
//! the tables may lack a running cluster, and a client that gives up must leave nothing behind.

use gossipd::api::{ProblemKind, RegisterRequest};
use gossipd::client::{Client, ClientError};
use gossipd::record::Role;
use gossipd_core::reserved::SWARM;

use super::{Cause, Refused};

/// Whether this node is a manager whose lists may be incomplete.
pub(crate) async fn may_wait(client: &Client) -> bool {
    let cluster = client.self_info().await.ok().and_then(|node| node.cluster);
    cluster.is_some_and(|cluster| cluster.role == Role::Manager && !cluster.joined)
}

/// Returns when gossipd takes conditional writes. Cancel safe.
///
/// # Errors
/// gossipd has not waited for that.
pub(crate) async fn wait(client: &Client) -> Result<(), Refused> {
    // gossipd decides how long a write waits. No register has this version, so the write changes nothing.
    let request = RegisterRequest { if_version: Some(u64::MAX), ..RegisterRequest::default() };
    match client.set_register(&format!("{SWARM}default"), &request).await {
        Err(ClientError::Problem(problem)) if problem.known_kind() == Some(ProblemKind::Busy) => {
            Err(Cause::Unavailable
                .refuse("nothing was changed: this new node waits for its seeds; try again in a minute"))
        }
        // The change itself reports any other refusal.
        _ => Ok(()),
    }
}
