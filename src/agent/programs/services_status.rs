//! Asks the services agent of this node which services do not run as wanted, and about volumes. The daemon passes the answer on, and keeps nothing.

use std::time::Duration;

use gossipd_client::api::{ServicesStatus, VolumesStatus};
use gossipd_core::node::Node;
use gossipd_core::record::Role;
use gossipd_core::reserved::{AgentRequest, SERVICES};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use super::calls::call_program;
use super::services_data::request;
use crate::agent::membership::Membership;
use crate::agent::protocol_task::errors::Stopped;

/// An agent that hangs delays `gossipctl status` by so much.
const DEADLINE: Duration = Duration::from_secs(2);
/// Longest answer, in bytes.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

fn has_services(node: &Node) -> bool {
    node.register_names(SERVICES).next().is_some()
}

/// One object with the fields of [`ServicesStatus`] and of [`VolumesStatus`].
async fn answer(membership: &Membership) -> Option<Vec<u8>> {
    let asked = async {
        let agent = call_program(&membership.core, request(&AgentRequest::Services(()))).await.ok()?;
        let mut answer = Vec::new();
        agent.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await.ok()?;
        Some(answer)
    };
    timeout(DEADLINE, asked).await.ok().flatten()
}

pub(in crate::agent) async fn ask_about_volumes(membership: &Membership) -> VolumesStatus {
    answer(membership).await.and_then(|answer| serde_json::from_slice(&answer).ok()).unwrap_or_default()
}

/// The agent's answer, or why there is none.
///
/// # Errors
/// [`Stopped`].
pub(in crate::agent) async fn ask(membership: &Membership) -> Result<ServicesStatus, Stopped> {
    if !membership.core.query(has_services).await? {
        return Ok(without_containers());
    }
    let answer = answer(membership).await;
    if let Some(status) = answer.as_ref().and_then(|answer| serde_json::from_slice(answer).ok()) {
        return Ok(status);
    }
    let members = membership.members().await?.members;
    let is_manager = members.iter().any(|member| member.is_self && member.role == Some(Role::Manager));
    let reason = match answer {
        // Without any agent, the registers are those of another program.
        None if members.iter().all(|member| member.services_agent.is_none()) => return Ok(without_containers()),
        _ if !is_manager => "this node is a worker; ask a manager",
        _ => {
            "the services agent of this node, or its Docker Engine, does not answer; start both, or ask another manager"
        }
    };
    Ok(ServicesStatus::unknown(reason))
}

/// The report of a cluster that has no services of containers.
fn without_containers() -> ServicesStatus {
    ServicesStatus { containers: Some(Vec::new()), ..ServicesStatus::default() }
}
