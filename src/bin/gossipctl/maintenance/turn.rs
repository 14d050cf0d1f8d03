//! Waits until a command can take endpoints out of use without taking the last server of a service that other nodes have, too.
//!
//! There is no lock and no leader. Commands that start in the same second agree through *marks*, which change no traffic:
//!
//! 1. The command publishes a mark for what it takes out, and waits until the nodes that could compete have it.
//! 2. It goes on if each affected service has a usable endpoint that no other mark covers. Of two commands, at least one sees the
//!    mark of the other here, as each reads only after its own mark has arrived.
//! 3. Otherwise it withdraws its mark if marks of lower node ids alone block it, and keeps waiting. So the lowest id gets its turn.
//! 4. It keeps the mark until the other nodes have its change.
//!
//! A mark is leased, so it expires if the command is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_core::reserved::MARK_TASK_PREFIX;

use super::notes::spec_of;
use super::patience::Patience;
use super::rivals::{Leaving, Rank, Rivals, View, service_of};
use crate::api::{Endpoint, EndpointFilter, EndpointsRequest, LeaseRequest, Member, MemberFilter};
use crate::client::{Client, ClientError, EndpointLease};
use crate::names::{NAMED_MAX, first_names};
use crate::output::{Exit, Failure};
use crate::record::network::HOST_NETWORK;
use crate::record::{NodeId, Role};

/// How long a mark outlasts its command. With `--detach`, the change reaches the other nodes in that time.
const MARK_GRACE: &str = "5s";
/// How long one question about a mark, or about the table of a substitute, waits.
const ACK_WAIT: Duration = Duration::from_secs(1);
/// More services do not fit into a filter.
const FILTERED_MAX: usize = 30;

/// The right to go on.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    mark: Option<EndpointLease>,
    /// The services that lose their last usable endpoint.
    pub(crate) unserved: Vec<String>,
    lost_tags: Vec<String>,
}

impl Turn {
    /// A warning if a name such as `primary.db` stops resolving.
    pub(crate) fn tag_warning(&self) -> Option<String> {
        (!self.lost_tags.is_empty()).then(|| {
            let names = first_names(&self.lost_tags, NAMED_MAX);
            format!(
                "these tags have no usable endpoint now: {names}; give the tag to another endpoint if clients need it"
            )
        })
    }

    /// Removes the mark. If that fails, it expires.
    pub(crate) async fn end(&mut self, client: &Client) {
        let Some(mark) = self.mark.take() else { return };
        let remove = mark.endpoints().iter().map(|endpoint| endpoint.id).collect();
        let request = EndpointsRequest { remove, ..EndpointsRequest::default() };
        let _ = client.set_endpoints(HOST_NETWORK, &request, None).await;
    }
}

/// Why a command cannot go on yet.
enum Obstacle {
    /// It would take the last usable endpoint of this service, which these other nodes have, too.
    Last { service: String, others: String },
    /// It would drain all nodes of this service.
    All { service: String },
    /// These nodes do not have its mark.
    Unconfirmed(String),
    /// This node does not know the endpoints of the others.
    NotSynced,
}

impl Obstacle {
    fn waiting_for(&self) -> String {
        match self {
            Self::Last { service, others } => format!("a turn: {service} first needs a usable endpoint on {others}"),
            Self::All { service } => format!("a turn: {service} first needs a usable endpoint on another node"),
            Self::Unconfirmed(nodes) => format!("a turn: no answer from {nodes}"),
            Self::NotSynced => "a turn: this node has not synced with the other nodes".to_owned(),
        }
    }

    fn failure(&self, limit: &str) -> Failure {
        let cause = match self {
            Self::Last { service, others } => format!(
                "this would take the last usable endpoint of {service}, which is out of use or in maintenance on {others}; \
                 bring it back there, or give it up there with 'gossipctl endpoint rm --service {service}'"
            ),
            Self::All { service } => format!("only these nodes have {service}, so drain fewer of them at a time"),
            Self::Unconfirmed(nodes) => {
                format!("it is unknown whether {nodes} can take the traffic; 'gossipctl doctor' tests the network")
            }
            Self::NotSynced => "this node has not synced, so it does not know the other endpoints".to_owned(),
        };
        let message = format!(
            "nothing was changed within {limit}: {cause}; remove a node that is gone for good with 'gossipctl node rm NODE'; \
             to accept an outage, add --force"
        );
        Failure::new(Exit::Failed, message)
    }
}

struct Waiter<'a> {
    client: &'a Client,
    leaving: &'a Leaving,
    rank: Rank,
    /// The nodes that have had each service during this wait. An endpoint of a program vanishes while that program restarts.
    holders: BTreeMap<String, BTreeSet<NodeId>>,
    turn: Turn,
}

/// Waits for the turn, unless `is_forced`. `present` are the endpoints of the nodes that `leaving` is about.
///
/// # Errors
/// The time is over, or the daemon has failed. Nothing was changed.
pub(crate) async fn take(
    client: &Client,
    leaving: &Leaving,
    present: &[Endpoint],
    is_forced: bool,
    patience: &mut Patience,
) -> Result<Turn, Failure> {
    let taken = present.iter().filter(|endpoint| leaving.includes(endpoint.node, endpoint));
    let holders: BTreeMap<_, _> = taken.filter_map(service_of).map(|name| (name.to_owned(), BTreeSet::new())).collect();
    if holders.is_empty() {
        return Ok(Turn::default());
    }

    // The time keeps commands in different containers apart, which may have the same process id.
    let nanos = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
    let rank = (client.self_info().await?.id, format!("{MARK_TASK_PREFIX}{}-{nanos}", std::process::id()));
    let mut waiter = Waiter { client, leaving, rank, holders, turn: Turn::default() };
    if is_forced {
        let view = waiter.look().await?;
        return Ok(waiter.into_turn(&view));
    }
    loop {
        let obstacle = match waiter.attempt().await? {
            Ok(view) => return Ok(waiter.into_turn(&view)),
            Err(obstacle) => obstacle,
        };
        if !patience.pause(&obstacle.waiting_for()).await {
            waiter.turn.end(client).await;
            return Err(obstacle.failure(&patience.limit()));
        }
    }
}

impl Waiter<'_> {
    fn rivals<'a>(&'a self, view: &'a View) -> Rivals<'a> {
        Rivals { view, leaving: self.leaving, rank: &self.rank }
    }

    /// Reads the marks first: a command removes its mark after its change, so the later lists have that change.
    async fn look(&mut self) -> Result<View, ClientError> {
        let disabled = EndpointFilter {
            network: Some(HOST_NETWORK.to_owned()),
            state: Some("disabled".to_owned()),
            ..EndpointFilter::default()
        };
        let mut carriers = self.client.endpoints(&disabled).await?.endpoints;
        carriers.retain(Endpoint::is_bookkeeping);

        let names: Vec<_> = self.holders.keys().map(String::as_str).collect();
        let service = (names.len() <= FILTERED_MAX).then(|| names.join(","));
        let endpoints =
            self.client.endpoints(&EndpointFilter { service, ..EndpointFilter::default() }).await?.endpoints;
        let members = self.client.members(&MemberFilter::default()).await?.members;
        let view =
            View { members: members.into_iter().map(|member| (member.id, member)).collect(), endpoints, carriers };

        for (service, holders) in &mut self.holders {
            holders.retain(|node| view.is_member(*node));
            holders.extend(view.holders(service));
        }
        Ok(view)
    }

    /// The affected services that more than one node has.
    fn shared(&self, view: &View) -> Vec<String> {
        let is_shared = |service: &&str| self.holders.get(*service).is_some_and(|holders| holders.len() > 1);
        self.rivals(view).affected().into_iter().filter(is_shared).map(str::to_owned).collect()
    }

    /// The first shared service without a substitute, if the marks that `yields_to` selects count.
    fn blocked(&self, view: &View, yields_to: impl Fn(&Rank) -> bool) -> Option<Obstacle> {
        let rivals = self.rivals(view);
        let service = self.shared(view).into_iter().find(|service| rivals.substitute(service, &yields_to).is_none())?;
        let holders = self.holders.get(&service).into_iter().flatten().copied();
        let is_other = |node: &NodeId| match self.leaving {
            Leaving::Endpoints(_) => *node != self.rank.0,
            Leaving::Nodes(nodes) => !nodes.contains(node),
        };
        let others = hostnames(view, holders.filter(is_other));
        Some(if others.is_empty() { Obstacle::All { service } } else { Obstacle::Last { service, others } })
    }

    /// One round of the steps in the module's header. Returns the view in which the command may go on.
    async fn attempt(&mut self) -> Result<Result<View, Obstacle>, ClientError> {
        let is_synced = self.client.self_info().await?.cluster.is_some_and(|cluster| cluster.joined);
        let view = self.look().await?;
        if !is_synced && !self.rivals(&view).affected().is_empty() {
            return Ok(Err(Obstacle::NotSynced));
        }
        if self.shared(&view).is_empty() {
            return Ok(Ok(view));
        }
        if let Some(obstacle) = self.blocked(&view, |rank| *rank < self.rank) {
            self.turn.end(self.client).await;
            return Ok(Err(obstacle));
        }

        if let Some(obstacle) = self.publish_mark(&view).await? {
            return Ok(Err(obstacle));
        }
        self.await_substitutes(&view).await;
        let view = self.look().await?;
        Ok(self.blocked(&view, |_| true).map_or(Ok(view), Err))
    }

    /// Only the nodes with the services can disable them, and only managers can drain other nodes.
    async fn publish_mark(&mut self, view: &View) -> Result<Option<Obstacle>, ClientError> {
        let (me, task) = &self.rank;
        // A restart of the daemon ends the lease.
        let is_published = view.carriers.iter().any(|own| own.node == *me && own.task.as_ref() == Some(task));
        if self.turn.mark.is_none() || !is_published {
            let endpoints = vec![spec_of(self.leaving.mark(*me).carrier(task.clone()))];
            let request =
                LeaseRequest { network: HOST_NETWORK.to_owned(), endpoints, grace: Some(MARK_GRACE.to_owned()) };
            self.turn.mark = Some(self.client.lease(&request).await?);
        }

        let mut late = self.client.endpoint_acks(HOST_NETWORK, None, None, ACK_WAIT).await?.unconfirmed;
        let may_compete = |member: &Member| {
            let has_service = self.holders.values().any(|holders| holders.contains(&member.id));
            !member.is_self && !member.is_shutting_down() && (has_service || member.role == Some(Role::Manager))
        };
        late.retain(|node| view.members.get(node).is_none_or(may_compete));
        Ok((!late.is_empty()).then(|| Obstacle::Unconfirmed(hostnames(view, late.into_iter()))))
    }

    /// A substitute may have returned a moment ago. A proxy that got this command's change first would have no server.
    async fn await_substitutes(&self, view: &View) {
        let shared = self.shared(view);
        let substitutes = shared.iter().filter_map(|service| self.rivals(view).substitute(service, |_| true));
        let tables: BTreeSet<_> = substitutes.map(|endpoint| (endpoint.network, endpoint.node)).collect();
        for (network, node) in tables {
            // The wait after the change names a node that is late.
            let _ = self.client.endpoint_acks(&network.to_string(), Some(&node.to_string()), None, ACK_WAIT).await;
        }
    }

    fn into_turn(self, view: &View) -> Turn {
        let rivals = self.rivals(view);
        let unserved = rivals.affected().into_iter().filter(|service| rivals.remaining(service).next().is_none());
        let unserved = unserved.map(str::to_owned).collect();
        let lost_tags = rivals.lost_tags().into_iter().collect();
        Turn { mark: self.turn.mark, unserved, lost_tags }
    }
}

fn hostnames(view: &View, nodes: impl Iterator<Item = NodeId>) -> String {
    let name = |id| view.members.get(&id).and_then(|member| member.hostname.clone()).unwrap_or_else(|| id.to_string());
    let mut names: Vec<_> = nodes.map(name).collect();
    names.sort();
    first_names(&names, NAMED_MAX)
}
