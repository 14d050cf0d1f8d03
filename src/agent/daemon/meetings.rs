//! Managers notice when two groups merge that were not meant for each other: both have seeds, and no seed of either group is a
//! member of the other. That happens if two clusters have the same tokens, and a machine of one gets a former address of the other.
//!
//! The manager writes the register [`GROUPS_MET`], so that all nodes report the merge, also after a restart.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use gossipd_core::node::{Member, Node};
use gossipd_core::record::spec::SpecValue;
use gossipd_core::record::{NodeId, Role};
use gossipd_core::reserved::GROUPS_MET;
use tokio::time::sleep;

use super::Daemon;
use crate::agent::membership::Membership;
use crate::agent::net::seeds;
use crate::agent::security::settings::{register, register_key};
use crate::agent::security::standing;

/// How long a merge is reported.
const REPORTED_MS: u64 = 24 * 3_600_000;
/// The members of another group arrive within this time.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// New managers that are asked for their seeds, at most.
const ASKED_MAX: usize = 8;

/// The value of the register, if it was written within the last day.
pub(in crate::agent) fn recent(node: &Node, now_ms: u64) -> Option<String> {
    let entry = node.spec(&register_key(GROUPS_MET))?;
    let SpecValue::Register(_, value) = &entry.value else { return None };
    value.clone().filter(|_| now_ms.abs_diff(entry.timestamp.at.ms()) < REPORTED_MS)
}

fn id(member: &Member) -> NodeId {
    member.swim.identity.id
}

impl Daemon {
    /// Looks at each arrival of members, until the protocol core stops.
    pub(super) async fn watch_meetings(&self, of: &Membership) -> Option<()> {
        of.core.wait(|progress| progress.has_synced || progress.is_complete).await.ok()?;
        let mut known: Option<BTreeSet<_>> = None;
        loop {
            let before = of.core.progress();
            if of.trust.role() == Role::Manager {
                let members = of.core.query(Node::members).await.ok()?;
                if let Some(known) = known.replace(members.iter().map(id).collect())
                    && let Some(stranger) = self.stranger(of, &members, &known).await
                {
                    tracing::warn!(%stranger, "this group has merged with a group that has other seeds");
                    let value = format!("{} {stranger}", of.addresses().advertise);
                    if let Err(error) = of.core.change_specs(vec![register(GROUPS_MET, value)]).await {
                        tracing::warn!(%error, "'gossipctl status' does not report the merge");
                    }
                }
            } else {
                known = None;
            }
            of.core
                .wait(|now| now.changes > before.changes || known.is_none() && now.specs > before.specs)
                .await
                .ok()?;
            sleep(SETTLE_TIME).await;
        }
    }

    /// A manager among the new members, if no seed links them to the `known` members.
    async fn stranger(&self, of: &Membership, members: &[Member], known: &BTreeSet<NodeId>) -> Option<SocketAddr> {
        let up = || members.iter().filter(|member| member.status.is_up());
        let is_new_manager = |member: &&Member| !known.contains(&id(member)) && member.role() == Some(Role::Manager);
        let managers: Vec<_> = up().filter(is_new_manager).map(|member| member.swim.identity.addr).collect();
        let first = *managers.first()?;
        // Seeds that lead to no member show nothing.
        let lead_only_to = |seeds: &[SocketAddr], are_known: bool| {
            let mut at_seeds = up().filter(|member| seeds.contains(&member.swim.identity.addr)).peekable();
            at_seeds.peek().is_some() && at_seeds.all(|member| known.contains(&id(member)) == are_known)
        };
        for addr in managers.into_iter().take(ASKED_MAX) {
            let told = standing::ask(standing::connect(&of.trust, addr).await.ok()?).await.ok()??;
            if !lead_only_to(&told.seeds, false) {
                return None;
            }
        }
        let (mut own, _) = seeds::look_up(&self.settings.join_remotes, self.settings.remote_port()).await;
        own.extend(&of.surroundings.seeds.borrow().addresses);
        lead_only_to(&own, true).then_some(first)
    }
}
