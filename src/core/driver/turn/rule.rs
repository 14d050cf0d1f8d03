//! The one rule of maintenance, for one service.
//!
//! A node *serves* while it has a usable endpoint. A command that ends that has to leave
//! 1. half of the service's nodes, rounded up, or as many as `--min-usable` says;
//! 2. each port that fails on another node, as a release may break only one port;
//! 3. with more than two nodes, each tag that another node has too.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::NodeId;
use crate::record::network::{NetworkId, PublishedPort};

/// Which marks of other commands count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Marks {
    None,
    /// Those of a lower rank than this command's.
    Lower,
    All,
}

/// Why a node does not serve. An earlier cause tells more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Away {
    /// Another command is about to take its endpoint.
    Marked,
    /// The node is down.
    Down,
    /// Its machine shuts down or reboots.
    ShuttingDown,
    /// The node is suspect, or its endpoints have not arrived.
    Unreachable,
    /// The node is drained.
    Drained,
    /// No server has listened on the port of its endpoint yet.
    Idle,
    /// Its endpoint is unhealthy.
    Unhealthy,
    /// Its endpoint is disabled.
    Disabled,
    /// Its endpoint has vanished.
    Missing,
}

/// What has to stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    /// So many serving nodes.
    Nodes {
        /// Their number.
        count: usize,
        /// The number of nodes that count. `None`: `--min-usable` has set `count`.
        of: Option<usize>,
    },
    /// A usable endpoint with this port.
    Port(u16),
    /// A usable endpoint with this tag.
    Tag(String),
}

/// How a command would break the rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// What would be missing.
    pub need: Need,
    /// The nodes that could provide it.
    pub others: Vec<(NodeId, Away)>,
    /// They would not be enough.
    pub is_hopeless: bool,
}

/// An endpoint.
#[derive(Debug, Clone)]
pub(super) struct Server {
    pub network: NetworkId,
    /// `None`: it is usable.
    pub away: Option<Away>,
    /// It is enabled, and its node is not down.
    pub is_in_use: bool,
    /// Its port is watched, and no server has listened there yet.
    pub is_idle: bool,
    /// This command takes it out.
    pub is_leaving: bool,
    /// Moreover, it has been usable while the command waits.
    pub is_taken: bool,
    /// From which level on a mark covers it.
    pub marked: Option<Marks>,
    pub ports: Vec<PublishedPort>,
    /// In lower case.
    pub tags: BTreeSet<String>,
    pub min_usable: Option<u16>,
}

/// The part of one node in a service.
#[derive(Debug, Clone, Default)]
pub(super) struct Part {
    pub servers: Vec<Server>,
    /// It has the service, in any state. Docker's tasks and exempt endpoints only serve.
    pub is_holder: bool,
    /// It has served lately, or is out for maintenance.
    pub is_expected: bool,
    /// The tags of its endpoints that have vanished.
    pub missing_tags: BTreeSet<String>,
    /// What keeps the whole node from serving.
    pub away: Option<Away>,
}

impl Part {
    fn has_tag(&self, tag: &str) -> bool {
        self.missing_tags.contains(tag) || self.servers.iter().any(|server| server.tags.contains(tag))
    }
}

/// A service, by node.
pub(super) type Service = BTreeMap<NodeId, Part>;

/// A service as it would be after the command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Afterwards<'a> {
    service: &'a Service,
    marks: Marks,
    /// The command takes a server that listens, so an idle endpoint is no substitute.
    takes_listener: bool,
}

impl<'a> Afterwards<'a> {
    pub(super) fn new(service: &'a Service, marks: Marks) -> Self {
        let mut servers = service.values().flat_map(|part| &part.servers);
        Self { service, marks, takes_listener: servers.any(|server| server.is_taken && !server.is_idle) }
    }

    fn servers(self) -> impl Iterator<Item = &'a Server> {
        self.service.values().flat_map(|part| &part.servers)
    }

    /// Why a server that the command leaves alone does not serve.
    fn away(self, server: &Server) -> Option<Away> {
        let idle = (server.is_idle && self.takes_listener).then_some(Away::Idle);
        let marked = server.marked.is_some_and(|level| level <= self.marks).then_some(Away::Marked);
        server.away.or(idle).or(marked)
    }

    fn stays(self, server: &Server) -> bool {
        !server.is_leaving && self.away(server).is_none()
    }

    /// The servers that still serve.
    pub(super) fn staying(self) -> impl Iterator<Item = (NodeId, &'a Server)> {
        let all = self.service.iter().flat_map(|(node, part)| part.servers.iter().map(|server| (*node, server)));
        all.filter(move |(_, server)| self.stays(server))
    }

    fn serves(self, part: &Part) -> bool {
        part.servers.iter().any(|server| self.stays(server))
    }

    /// Whether the command ends the serving of a node. One that keeps another endpoint only switches between its servers.
    fn ends(self, part: &Part) -> bool {
        part.servers.iter().any(|server| server.is_taken) && !self.serves(part)
    }

    /// Whether the command takes something that another command could count on.
    pub(super) fn is_contested(self) -> bool {
        let holders = self.service.values().filter(|part| part.is_holder).count();
        self.servers().any(|server| server.is_taken) && (holders > 1 || self.min_usable() > Some(1))
    }

    fn min_usable(self) -> Option<usize> {
        self.servers().filter_map(|server| server.min_usable).max().map(usize::from)
    }

    /// The first part of the rule that would not hold.
    pub(super) fn shortage(self) -> Option<Shortage> {
        let ending = self.service.values().filter(|part| self.ends(part));
        let taken: Vec<_> = ending.flat_map(|part| &part.servers).filter(|server| server.is_taken).collect();
        if taken.is_empty() || !self.is_contested() {
            return None;
        }
        self.too_few_nodes()
            .or_else(|| taken.iter().find_map(|server| self.lost_port(server)))
            .or_else(|| taken.iter().flat_map(|server| &server.tags).find_map(|tag| self.lost_tag(tag)))
    }

    fn counts(self, part: &Part) -> bool {
        let is_there = |server: &Server| server.is_in_use && !(server.is_idle && self.takes_listener);
        part.is_expected || part.servers.iter().any(|server| server.is_taken || is_there(server))
    }

    fn too_few_nodes(self) -> Option<Shortage> {
        let parts = || self.service.values();
        let needed = |nodes: usize| self.min_usable().unwrap_or(nodes.div_ceil(2));
        let counted = parts().filter(|part| self.counts(part)).count();
        if parts().filter(|part| self.serves(part)).count() >= needed(counted) {
            return None;
        }

        let all = parts().filter(|part| part.is_holder || self.counts(part)).count();
        let could_serve = all.saturating_sub(parts().filter(|part| self.ends(part)).count());
        let is_hopeless = could_serve < needed(all);
        let nodes = if is_hopeless { all } else { counted };
        let need = Need::Nodes { count: needed(nodes), of: self.min_usable().is_none().then_some(nodes) };
        Some(Shortage { need, others: self.others(|part| part.is_holder, |_| true), is_hopeless })
    }

    fn lost_port(self, taken: &Server) -> Option<Shortage> {
        let fits = |server: &Server| server.ports == taken.ports;
        let fails = |server: &Server| fits(server) && !server.is_leaving && server.away == Some(Away::Unhealthy);
        if !self.servers().any(fails) || self.staying().any(|(_, server)| fits(server)) {
            return None;
        }
        let others = self.others(|part| part.servers.iter().any(fits), fits);
        Some(Shortage { need: Need::Port(taken.ports.first()?.published), others, is_hopeless: false })
    }

    fn lost_tag(self, tag: &str) -> Option<Shortage> {
        let fits = |server: &Server| server.tags.contains(tag);
        let holders = || self.service.values().filter(|part| part.is_holder);
        let tagged: Vec<_> = holders().filter(|part| part.has_tag(tag)).collect();
        if holders().count() <= 2 || tagged.len() <= 1 || self.staying().any(|(_, server)| fits(server)) {
            return None;
        }
        let is_hopeless = tagged.iter().all(|part| self.ends(part));
        Some(Shortage {
            need: Need::Tag(tag.to_owned()),
            others: self.others(|part| part.has_tag(tag), fits),
            is_hopeless,
        })
    }

    /// The nodes that `has` what is needed and do not provide it, each with the cause.
    fn others(self, has: impl Fn(&Part) -> bool, fits: impl Fn(&Server) -> bool) -> Vec<(NodeId, Away)> {
        let mut others = Vec::new();
        for (node, part) in self.service.iter().filter(|(_, part)| has(part)) {
            let kept = part.servers.iter().filter(|server| !server.is_leaving && fits(server));
            let away = match kept.map(|server| self.away(server)).min() {
                Some(Some(Away::Marked)) => Away::Marked,
                Some(None) => continue,
                _ if self.ends(part) => continue,
                best => part.away.or(best.flatten()).unwrap_or(Away::Missing),
            };
            others.push((*node, away));
        }
        others
    }

    /// The tags that stop resolving.
    pub(super) fn lost_tags(self) -> BTreeSet<&'a str> {
        let taken = self.servers().filter(|server| server.is_taken).flat_map(|server| &server.tags);
        taken.filter(|tag| self.staying().all(|(_, server)| !server.tags.contains(*tag))).map(String::as_str).collect()
    }
}
