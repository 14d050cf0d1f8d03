//! [`Membership`]: the handles of a running membership. `daemon` creates one when this node joins a cluster, and stops
//! it when the node leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use gossipd_client::api::watch::CloseReason;
use gossipd_client::api::{ManagerStatus, Member, Members};
use gossipd_core::node::{self, Command, Degraded, Node};
use gossipd_core::record::Status;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::checker::Checker;
use super::convert::api_member;
use super::event_log::EventLog;
use super::mutex::lock;
use super::net::addresses::{Addresses, SharedAddresses, address_problem};
use super::port_watch::PortWatch;
use super::protocol_task::errors::Stopped;
use super::protocol_task::handle::CoreHandle;
use super::security::Trust;
use super::security::standing::Surroundings;

/// So many that writes of several registers each seldom share one, and go to the disk together.
pub(crate) const REGISTER_LOCKS: usize = 256;

/// A running membership.
pub(super) struct Membership {
    /// Keys and certificates.
    pub trust: Arc<Trust>,
    /// The protocol task.
    pub core: CoreHandle,
    /// What this node knows of its seeds.
    pub surroundings: Arc<Surroundings>,
    /// The leader term that this node publishes.
    pub leadership: Arc<Leadership>,
    /// Held until the new value of a register is in force. A write that compares versions holds it alone; others go to the disk together.
    /// Names share these [`REGISTER_LOCKS`] locks.
    pub register_locks: Vec<tokio::sync::RwLock<()>>,
    /// Held from the check that other managers have the secrets of a manager until it is none any more.
    pub handover_lock: tokio::sync::Mutex<()>,
    /// The history of the event stream.
    pub event_log: Arc<EventLog>,
    /// The watch of registered ports.
    pub ports: Arc<PortWatch>,
    /// The checks of its endpoints.
    pub(super) checker: Checker,
    /// This node's addresses.
    pub addresses: SharedAddresses,
    /// When the tasks were started.
    pub started: Instant,
    /// An interface of this machine must have the advertised address. Otherwise NAT translates it.
    pub must_have_address: bool,
    /// The same for the data-path address.
    pub must_have_data_path: bool,
    /// Stops the tasks.
    pub stop: watch::Sender<bool>,
    /// The tasks of this membership.
    pub tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Membership {
    /// Stops all tasks, and ends event streams with `reason`.
    pub(super) async fn stop(&self, reason: CloseReason) {
        self.event_log.close(reason);
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *lock(&self.tasks));
        for task in tasks {
            // A task that panicked has ended too.
            let _ = task.await;
        }
    }

    /// This node's current addresses.
    pub(super) fn addresses(&self) -> Addresses {
        *lock(&self.addresses)
    }

    /// What is wrong with the addresses of this node on this machine: one was lost, is not there yet after a boot, or its link
    /// is down.
    pub(super) fn address_problems(&self) -> Vec<String> {
        let Addresses { listen, advertise, data_path } = self.addresses();
        let needed = [
            Some(listen.ip()).filter(|ip| !ip.is_unspecified()),
            self.must_have_address.then_some(advertise.ip()),
            self.must_have_data_path.then_some(data_path),
        ];
        let needed: BTreeSet<_> = needed.into_iter().flatten().collect();
        needed.into_iter().filter_map(address_problem).collect()
    }

    /// Whether the member list is complete: `joined` in the API.
    pub(super) fn is_complete(&self) -> bool {
        self.event_log.view().joined
    }

    /// All known members, by host name.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(super) async fn members(&self) -> Result<Members, Stopped> {
        let clock = self.core.clock;
        let read = move |node: &Node| {
            (node.revision(), node.identity().id, node.members(), node.health(), isolated_ms(node, clock.now().mono))
        };
        let (revision, me, listed, health, isolated_ms) = self.core.query(read).await?;
        let now = clock.now().mono;
        let mut members: Vec<_> = listed.into_iter().map(|member| api_member(member, me, &health, now)).collect();
        keep_latest_leader(&mut members);
        estimate_distances(&mut members);
        members.sort_by(|a, b| (&a.hostname, a.id).cmp(&(&b.hostname, b.id)));
        Ok(Members { revision, isolated_ms, members })
    }

    /// The members among which to look for a reference: those with this id or host name, or else all. Their distances and the leader
    /// may be wrong, as these follow from the whole list.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(super) async fn candidates(&self, reference: &str) -> Result<Vec<Member>, Stopped> {
        let (clock, directory, reference) = (self.core.clock, Arc::clone(&self.core.directory), reference.to_owned());
        let read = move |node: &Node| {
            let (me, health) = (node.identity().id, node.health());
            let id = if reference == "self" { Some(me) } else { reference.parse().ok() };
            let named: Vec<_> = lock(&directory).hosts.at(&reference).filter_map(|id| node.member(id)).collect();
            let is_named = |member: &node::Member| member.meta.as_ref().is_some_and(|meta| meta.hostname == reference);
            let found = id
                .and_then(|id| node.member(id))
                .map_or_else(|| named.into_iter().filter(is_named).collect(), |by_id| vec![by_id]);
            Vec::from_iter(found.into_iter().map(|member| api_member(member, me, &health, clock.now().mono)))
        };
        let found = self.core.query(read).await?;
        Ok(if found.is_empty() { self.members().await?.members } else { found })
    }
}

/// Milliseconds since this node last heard another one, if it is isolated.
pub(super) fn isolated_ms(node: &Node, now: node::Instant) -> Option<u64> {
    node.health().reasons.contains(&Degraded::Isolated).then(|| {
        let heard = node.members().iter().map(|member| member.heard).max().unwrap_or_default();
        node::micros(now - heard) / 1_000
    })
}

/// While one leader takes over from another, both publish a term for a moment. The later term wins.
fn keep_latest_leader(members: &mut [Member]) {
    let leads = |member: &Member| member.manager_status == Some(ManagerStatus::Leader);
    let leaders = members.iter().filter(|member| leads(member));
    let leader = leaders.max_by_key(|member| (member.leader_term, member.id)).map(|member| member.id);
    for member in members.iter_mut().filter(|member| leads(member) && Some(member.id) != leader) {
        member.manager_status = Some(ManagerStatus::Reachable);
    }
}

/// A node that was not measured yet is as far as most in its region.
fn estimate_distances(members: &mut [Member]) {
    let region = |member: &Member| member.region().map(str::to_owned);
    let mut regions: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for member in members.iter() {
        regions.entry(region(member)).or_default().extend(member.distance_us);
    }
    regions.values_mut().for_each(|measured| measured.sort_unstable());
    for member in members.iter_mut().filter(|member| member.distance_us.is_none() && !member.is_self) {
        let measured = regions.get(&region(member));
        member.distance_us = measured.and_then(|measured| measured.get(measured.len() / 2)).copied();
    }
}

/// [`node_count`], or 1 if the protocol task has stopped.
pub(super) async fn count_nodes(core: &CoreHandle) -> usize {
    core.query(node_count).await.unwrap_or(1)
}

/// Number of members that have not left, including this node.
pub(super) fn node_count(node: &Node) -> usize {
    node.count_by_status().iter().filter(|(status, _)| **status != Status::Left).map(|(_, count)| count).sum()
}

/// The leader term that this node publishes for a local scheduler. Each publication belongs to one connection.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    published: Mutex<Option<Published>>,
    /// The id of the latest publication.
    latest: watch::Sender<u64>,
    /// Held while the term is passed to the protocol task, so that the last call passes the latest term.
    update_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug, Clone, Copy)]
struct Published {
    term: u64,
    id: u64,
}

impl Leadership {
    /// Publishes a term, and returns the id of the publication. [`Leadership::announce`] must follow.
    ///
    /// # Errors
    /// The published term, if it is not lower.
    pub(super) fn publish(&self, term: u64) -> Result<u64, u64> {
        let mut published = lock(&self.published);
        if let Some(current) = published.filter(|current| current.term >= term) {
            return Err(current.term);
        }
        let id = *self.latest.borrow() + 1;
        *published = Some(Published { term, id });
        self.latest.send_replace(id);
        Ok(id)
    }

    /// Withdraws a publication. Returns `false` if a later one has replaced it. [`Leadership::announce`] must follow.
    pub(super) fn withdraw(&self, id: u64) -> bool {
        lock(&self.published).take_if(|current| current.id == id).is_some()
    }

    /// Passes the current term to the protocol task, which announces it in the node metadata.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(super) async fn announce(&self, core: &CoreHandle) -> Result<(), Stopped> {
        let _update = self.update_lock.lock().await;
        let term = lock(&self.published).map(|current| current.term);
        core.command(Command::LeaderTerm(term)).await
    }

    /// The id of the latest publication, and its changes.
    pub(super) fn latest(&self) -> watch::Receiver<u64> {
        self.latest.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_was_not_measured_is_as_far_as_most_in_its_region() {
        let member = |(region, distance_us): (&str, Option<u64>)| Member {
            labels: [("region".to_owned(), region.to_owned())].into(),
            distance_us,
            ..testkit::fake::member()
        };
        let nodes =
            [("fra", Some(300)), ("fra", None), ("syd", None), ("fra", Some(9_000)), ("fra", Some(400)), ("", None)];
        let mut members = nodes.map(member);
        estimate_distances(&mut members);
        assert_eq!(
            members.map(|member| member.distance_us),
            [Some(300), Some(400), None, Some(9_000), Some(400), None]
        );
    }
}
