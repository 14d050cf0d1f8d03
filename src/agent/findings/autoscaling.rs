//! The findings of nodes that join, found and vanish without an operator. Pure.

use gossipd_client::api::FindingCode;
use gossipd_core::node::{Member, Node};
use gossipd_core::record::spec::{SpecField, SpecKey, Subject, Timestamp};
use gossipd_core::record::{NodeId, Role};

use super::refusals::list;
use crate::agent::daemon::exclusion::Exclusion;
use crate::agent::daemon::unattended::SeedState;
use crate::agent::security::join::token_spec;

const NEW_TOKEN: &str = "get a new token on a manager of that cluster: 'gossipctl join-token -q worker' (for managers: 'gossipctl join-token -q founder'); write it into the token file here, and into the launch template";
const JOIN_BY_HAND: &str =
    "to let it in as a new node, run here the command that 'gossipctl join-token worker' prints on a manager";
const NEW_FOUNDER_TOKEN: &str = "to let it in as a new node, wait until the CA has changed, and write the token that 'gossipctl join-token founder' prints on a manager into the token file here";

/// What a member knows of that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Autoscaling {
    pub seeds: SeedState,
    /// Host names of managers that are no longer listed, and have the key of a trusted CA.
    pub forgotten: Vec<(NodeId, String)>,
    /// This manager lacks the join token of a role, and the manager that has made it is away.
    pub lost_token: Option<Role>,
    /// This node has issued its own certificate, and has not met its cluster since.
    pub is_lone_founder: bool,
    /// A manager of each of two groups that have merged lately.
    pub merged: Option<String>,
    /// `forget_after` is set and has no effect.
    pub keeps_lost_members: bool,
}

/// The last rotations of join tokens, as far as the managers that made them are away.
pub(super) fn orphaned_rotations(node: &Node, members: &[Member]) -> Vec<(Role, Timestamp)> {
    let rotation = |role: &Role| {
        let made = node.spec(&SpecKey { subject: Subject::Cluster, field: SpecField::Token(*role) })?.timestamp;
        let is_there = members.iter().any(|member| member.swim.identity.id == made.signer && member.status.is_up());
        // A revoked token has no secret to lose.
        let has_secret = token_spec(node, *role)?.secret_digest.is_some();
        (has_secret && !is_there).then_some((*role, made))
    };
    Role::ALL.iter().filter_map(rotation).collect()
}

/// What and remedy, for a node in no cluster.
pub(super) fn report_outside(seeds: &SeedState, code: FindingCode) -> Option<(String, String)> {
    if let Some(exclusion) = seeds.exclusion {
        let (own_code, remedy) = match exclusion {
            Exclusion::Removed => (FindingCode::Removed, JOIN_BY_HAND),
            Exclusion::RemovedFounder => (FindingCode::Removed, NEW_FOUNDER_TOKEN),
            Exclusion::Left => (FindingCode::NotInCluster, JOIN_BY_HAND),
        };
        return (code == own_code).then(|| (exclusion.text().to_owned(), remedy.to_owned()));
    }
    let (what, remedy) = match (code, &seeds.join_error) {
        (FindingCode::TokenOutdated, _) => {
            (format!("the token of this node is outdated: the member at {} has a newer CA", seeds.newer_ca?), NEW_TOKEN)
        }
        (FindingCode::NotInCluster, Some(error)) => (
            format!("this node is in no cluster, because its join fails: {error}"),
            "start a manager: this node keeps trying; if a manager runs, check the addresses in join.remotes or --seed; if the token is refused, write a new token into the token file: 'gossipctl join-token -q worker' prints it on a manager",
        ),
        (FindingCode::NotInCluster, None) => (
            "this node is in no cluster".to_owned(),
            "to create a cluster, run 'gossipctl init'; to join a cluster, run here the command that 'gossipctl join-token worker' prints on a manager",
        ),
        _ => return None,
    };
    Some((what, remedy.to_owned()))
}

impl Autoscaling {
    /// `is_apart`: more than the claim of a seed shows that this node may have lost its cluster.
    pub(super) fn report_outdated(&self, is_apart: bool) -> Option<(String, String)> {
        let newer = format!("the member at {} has a newer CA", self.seeds.newer_ca?);
        if self.is_lone_founder {
            return Some((
                format!("this node has founded a cluster of its own with an outdated token: {newer}"),
                format!(
                    "{NEW_TOKEN}; then run 'gossipctl leave --force --rejoin' and 'systemctl restart gossipd' here"
                ),
            ));
        }
        let error = self.seeds.join_error.as_ref().filter(|_| is_apart)?;
        Some((
            format!("{newer}, and this node cannot join again: {error}"),
            format!("{NEW_TOKEN}; this node then joins again by itself, and keeps its id"),
        ))
    }

    pub(super) fn report_alone(&self) -> Option<(String, String)> {
        (!self.seeds.unmet.is_empty() && self.seeds.newer_ca.is_none()).then(|| {
            let what = format!(
                "most seeds have not answered since this group was founded, so the cluster may have another part; no member answers at {}",
                list(&self.seeds.unmet)
            );
            let remedy = "start the other managers, or correct the seeds; 'gossipctl doctor HOST' tests a seed; this warning ends a day after the group was founded";
            (what, remedy.to_owned())
        })
    }

    pub(super) fn report_copy(&self) -> Option<(String, String)> {
        let what = format!(
            "this machine and the seed at {} have the same identity, because gossipd has run on the disk that they were copied from: each machine is a cluster of its own",
            self.seeds.copy?
        );
        let remedy = "run 'gossipctl leave --force --rejoin' and 'systemctl restart gossipd' on all of these machines but one; delete the state directory before you make an image";
        Some((what, remedy.to_owned()))
    }

    pub(super) fn report_merged(&self) -> Option<(String, String)> {
        let what = format!(
            "two groups with the same tokens and different seeds have merged, with the managers at {}: they share all settings and services now",
            self.merged.as_ref()?.replace(' ', " and ")
        );
        let remedy = "if they are meant to be two clusters, give one group new machines with the tokens of another 'gossipctl prepare', and check the settings of the other group; this warning ends a day after the merge";
        Some((what, remedy.to_owned()))
    }

    pub(super) fn report_forgotten(&self) -> Option<(String, String)> {
        let names: Vec<_> = self.forgotten.iter().map(|(id, hostname)| format!("{hostname} ({id})")).collect();
        let ids: Vec<_> = self.forgotten.iter().map(|(id, _)| id.to_string()).collect();
        let what = format!("forgotten managers may still have the key of the CA on their disks: {}", list(&names));
        let remedy = format!(
            "run 'gossipctl node rm {}' on a manager, which also replaces the CA; then put the new tokens into your launch templates",
            ids.join(" ")
        );
        (!ids.is_empty()).then_some((what, remedy))
    }

    pub(super) fn report_lost_token(&self) -> Option<(String, String)> {
        let role = self.lost_token?;
        let what = format!("this manager admits no {role}: the join token was replaced by a manager that is away");
        Some((
            what,
            format!("run 'gossipctl join-token --rotate {role}', and put the new tokens into your launch templates"),
        ))
    }
}
