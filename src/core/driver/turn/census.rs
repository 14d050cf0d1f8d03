//! Reads the services that a command concerns from the lists of a node, in the form that the rule takes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Losses;
use super::Turn;
use super::rule::{Afterwards, Away, Marks, Part, Server, Service, Shortage};
use super::served::Served;
use crate::driver::OwnEndpoint;
use crate::node::{Node, Now};
use crate::record::near::{min_usable, tags};
use crate::record::network::{Endpoint, EndpointName, EndpointState, NetworkId};
use crate::record::{Availability, NodeId, NodeMeta, Status};
use crate::reserved::{
    Feature, IDLE_TASK, Mark, Note, NoteReason, Programs, is_covered_by_all, is_held, is_monitored, is_registered,
};
use crate::traffic::Offer;
use crate::wire::endpoint_delta::Body;

/// Up to so many services, looking for their names in the bytes of a record is cheaper than decoding it.
const SEARCHED_MAX: usize = 8;

/// What a command takes out of use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leaving {
    /// These endpoints of this node.
    Endpoints(BTreeSet<OwnEndpoint>),
    /// What `endpoint disable --all` takes on this node.
    All,
    /// All endpoints of these nodes.
    Nodes(BTreeSet<NodeId>),
}

impl Leaving {
    fn includes(&self, me: NodeId, name: EndpointName, endpoint: &Endpoint) -> bool {
        match self {
            Self::Endpoints(own) => name.owner == me && own.contains(&(name.network, name.id)),
            Self::All => name.owner == me && is_covered_by_all(endpoint),
            Self::Nodes(nodes) => nodes.contains(&name.owner),
        }
    }

    fn nodes(&self, me: NodeId) -> Vec<NodeId> {
        match self {
            Self::Endpoints(_) | Self::All => vec![me],
            Self::Nodes(nodes) => nodes.iter().copied().collect(),
        }
    }

    pub(super) fn mark(&self, me: NodeId) -> Mark {
        match self {
            Self::Endpoints(own) if own.len() <= Mark::ENDPOINTS_MAX => {
                Mark { endpoints: own.iter().map(|(_, id)| *id).collect(), ..Mark::default() }
            }
            _ => Mark { nodes: self.nodes(me), ..Mark::default() },
        }
    }
}

/// The service of an endpoint whose loss counts.
pub(super) fn monitored_service(endpoint: &Endpoint) -> Option<&str> {
    endpoint.service.as_ref().filter(|_| is_monitored(&endpoint.labels)).map(|service| service.name.as_str())
}

/// Endpoints that a command takes, as it has last seen them.
pub(super) type Taken = BTreeMap<EndpointName, Endpoint>;

/// These records, with the `restarting` endpoints in place of theirs.
fn decoded<'a>(
    records: impl Iterator<Item = (EndpointName, &'a Body)>,
    restarting: &Taken,
) -> impl Iterator<Item = (EndpointName, Endpoint)> {
    let others = records.filter(|(name, _)| !restarting.contains_key(name));
    others.filter_map(|(name, body)| Some((name, body.endpoint().ok()?))).chain(restarting.clone())
}

/// What keeps a node from serving.
fn node_away(node: &Node, id: NodeId) -> Option<Away> {
    let Some(member) = node.member(id) else { return Some(Away::Down) };
    if !member.status.is_up() {
        Some(Away::Down)
    } else if member.is_shutting_down() {
        Some(Away::ShuttingDown)
    } else if member.availability() == Some(Availability::Drain) {
        Some(Away::Drained)
    } else {
        (member.status == Status::Suspect || node.owner_down_since_ms(id).is_some()).then_some(Away::Unreachable)
    }
}

/// The notes and marks of all nodes.
#[derive(Debug, Default)]
struct Books {
    notes: Vec<(NodeId, Note)>,
    /// Each with its node, and from which level on it counts.
    marks: Vec<(NodeId, Mark, Marks)>,
}

impl Books {
    fn read(node: &Node, turn: &Turn) -> Self {
        let rank = (node.identity().id, Some(turn.task()));
        let mut books = Self::default();
        for (name, body) in node.endpoints().endpoints(NetworkId::HOST).filter(|(_, body)| body.is_bookkeeping()) {
            let Ok(Endpoint { labels, task, .. }) = body.endpoint() else { continue };
            books.notes.extend(Note::of(&labels).map(|note| (name.owner, note)));
            let theirs = (name.owner, task);
            let lacks_idle = |meta: Arc<NodeMeta>| Programs::of(&meta).lack(Feature::IdleMark);
            let is_outdated = theirs.1.as_deref() == Some(IDLE_TASK)
                && node.member(name.owner).and_then(|member| member.meta).is_some_and(lacks_idle);
            if theirs != rank && !is_outdated && node.owner_down_since_ms(name.owner).is_none() {
                let level = if theirs < rank { Marks::Lower } else { Marks::All };
                books.marks.extend(Mark::of(&labels).map(|mark| (name.owner, mark, level)));
            }
        }
        books
    }

    fn marked(&self, name: EndpointName) -> Option<Marks> {
        let covers = |owner: &NodeId, mark: &Mark| {
            mark.nodes.contains(&name.owner) || *owner == name.owner && mark.endpoints.contains(&name.id)
        };
        self.marks.iter().filter(|(owner, mark, _)| covers(owner, mark)).map(|(.., level)| *level).min()
    }

    /// The taken endpoints whose command restarts, as unhealthy ones. It disables and removes its endpoint, and leaves no note.
    fn restarting(&self, node: &Node, taken: &Taken) -> Taken {
        let is_noted =
            |name: EndpointName| self.notes.iter().any(|(owner, note)| (*owner, note.id) == (name.owner, name.id));
        let is_out = |name| node.endpoints().endpoint(name).is_none_or(|now| now.state == EndpointState::Disabled);
        let out = taken.iter().filter(|(name, last)| is_held(&last.labels) && is_out(**name) && !is_noted(**name));
        out.map(|(name, last)| (*name, Endpoint { state: EndpointState::Unhealthy, ..last.clone() })).collect()
    }

    fn is_idle(&self, name: EndpointName) -> bool {
        self.marks.iter().any(|(owner, mark, _)| *owner == name.owner && mark.idle.contains(&name.id))
    }
}

/// The services of which a command takes an endpoint that is not disabled, by name.
#[derive(Debug)]
pub(super) struct Census {
    services: BTreeMap<String, Service>,
    is_drain: bool,
}

impl Census {
    /// Also updates what the command remembers of its wait.
    pub(super) fn take(node: &Node, served: &Served, turn: &mut Turn, now: Now) -> Self {
        let (me, tables) = (node.identity().id, node.endpoints());
        let books = Books::read(node, turn);
        let before = std::mem::take(&mut turn.taken);
        let restarting = books.restarting(node, &before);
        let own = turn.leaving.nodes(me).into_iter().flat_map(|owner| tables.endpoints_of(owner));
        let mut services = BTreeMap::new();
        for (name, endpoint) in decoded(own, &restarting) {
            if endpoint.state != EndpointState::Disabled && turn.leaving.includes(me, name, &endpoint) {
                services.extend(monitored_service(&endpoint).map(|service| (service.to_owned(), Service::new())));
            }
        }

        let mut census = Self { services, is_drain: matches!(turn.leaving, Leaving::Nodes(_)) };
        if !census.services.is_empty() {
            let names: Vec<_> = census.services.keys().cloned().collect();
            let all = tables.networks().flat_map(|network| tables.endpoints(network));
            let all =
                all.filter(|(_, body)| names.len() > SEARCHED_MAX || names.iter().any(|name| body.may_have(name)));
            census.add_endpoints(node, decoded(all, &restarting), &books, turn, &before);
            census.add_absent(node, &books, served, turn, now);
        }
        census
    }

    fn part(&mut self, node: &Node, service: &str, id: NodeId) -> Option<&mut Part> {
        let service = self.services.get_mut(service)?;
        if !service.contains_key(&id) {
            let is_member = match node.member(id) {
                Some(member) => member.status != Status::Left,
                None => node.possible_members().contains(&id),
            };
            service.extend(is_member.then(|| (id, Part { away: node_away(node, id), ..Part::default() })));
        }
        service.get_mut(&id)
    }

    fn add_endpoints(
        &mut self,
        node: &Node,
        endpoints: impl Iterator<Item = (EndpointName, Endpoint)>,
        books: &Books,
        turn: &mut Turn,
        taken_before: &Taken,
    ) {
        let me = node.identity().id;
        let own_nodes = turn.leaving.nodes(me);
        for (name, endpoint) in endpoints {
            let Some(service) = &endpoint.service else { continue };
            let Some(part) = self.part(node, &service.name, name.owner) else { continue };

            let is_usable = part.away.is_none() && node.offer(name.owner, &endpoint) == Some(Offer::Usable);
            let away = match endpoint.state {
                EndpointState::Enabled => (!is_usable).then_some(part.away.unwrap_or(Away::Missing)),
                EndpointState::Unhealthy => Some(Away::Unhealthy),
                EndpointState::Disabled => Some(Away::Disabled),
            };
            let is_leaving = turn.leaving.includes(me, name, &endpoint);
            // Only an operator's decision ends the wait. After a fault, the endpoint may serve again a second later.
            let still_waits = taken_before.contains_key(&name)
                && endpoint.state != EndpointState::Disabled
                && part.away != Some(Away::Drained)
                && (part.away, name.owner) != (Some(Away::ShuttingDown), me);
            let is_taken = is_leaving && is_monitored(&endpoint.labels) && (is_usable || still_waits);
            turn.taken.extend(is_taken.then(|| (name, endpoint.clone())));

            part.is_holder |= is_monitored(&endpoint.labels);
            if is_monitored(&endpoint.labels) && (is_held(&endpoint.labels) || !is_registered(&endpoint.labels)) {
                turn.holders.insert((service.name.clone(), name.owner));
            }
            let has_address = !endpoint.addresses.is_empty();
            part.servers.push(Server {
                network: name.network,
                away,
                is_in_use: endpoint.state == EndpointState::Enabled && has_address && part.away != Some(Away::Down),
                // The new server of a switch from blue to green may have started since the last look at its port.
                is_idle: books.is_idle(name) && (is_leaving || !own_nodes.contains(&name.owner)),
                is_leaving,
                is_taken,
                marked: books.marked(name),
                tags: tags(&endpoint.labels).map(str::to_lowercase).collect(),
                min_usable: min_usable(&endpoint.labels),
                ports: endpoint.ports,
            });
        }
    }

    /// Adds what the endpoints do not tell: which nodes have lost theirs, and which are expected back.
    fn add_absent(&mut self, node: &Node, books: &Books, served: &Served, turn: &Turn, now: Now) {
        for (owner, note) in &books.notes {
            let Some(part) = self.part(node, &note.service, *owner) else { continue };
            part.is_holder |= note.is_held;
            part.is_expected |= note.reason != NoteReason::Disable && !note.was_unhealthy && part.is_holder;
            if note.is_held {
                part.missing_tags.extend(note.tags.iter().map(|tag| tag.to_lowercase()));
            }
        }

        let waited_for = turn.holders.iter().map(|(service, id)| (service.as_str(), *id));
        for (service, id) in waited_for.chain(served.without_endpoints(node, now.unix_ms)) {
            if let Some(part) = self.part(node, service, id) {
                part.is_holder = true;
            }
        }
        for (name, service) in &mut self.services {
            for (id, part) in service.iter_mut().filter(|(_, part)| part.is_holder) {
                part.is_expected |= served.counts(node, name, *id, now.unix_ms);
            }
        }
    }

    fn afterwards(&self, marks: Marks) -> impl Iterator<Item = (&str, Afterwards<'_>)> {
        self.services.iter().map(move |(name, service)| (name.as_str(), Afterwards::new(service, marks)))
    }

    pub(super) fn is_contested(&self) -> bool {
        self.afterwards(Marks::None).any(|(_, service)| service.is_contested())
    }

    pub(super) fn shortages(&self, marks: Marks) -> impl Iterator<Item = (&str, Shortage)> {
        self.afterwards(marks).filter_map(|(name, service)| Some((name, service.shortage()?)))
    }

    pub(super) fn has_service(&self, id: NodeId) -> bool {
        self.services.values().any(|service| service.get(&id).is_some_and(|part| part.is_holder))
    }

    /// The tables with one substitute for each service.
    pub(super) fn substitutes(&self) -> BTreeSet<(NetworkId, NodeId)> {
        let first = self.afterwards(Marks::All).filter_map(|(_, service)| service.staying().next());
        first.map(|(id, server)| (server.network, id)).collect()
    }

    pub(super) fn losses(&self) -> Losses {
        let mut losses = Losses::default();
        for (name, service) in &self.services {
            let afterwards = Afterwards::new(service, Marks::None);
            let takes_any = service.values().flat_map(|part| &part.servers).any(|server| server.is_taken);
            if afterwards.staying().next().is_some() {
                losses.tags.extend(afterwards.lost_tags().into_iter().map(|tag| format!("{tag}.{name}")));
            } else if takes_any || self.is_drain {
                // A broken service on a drained node does not return when its server is repaired.
                losses.services.push(name.clone());
            }
        }
        losses
    }
}
