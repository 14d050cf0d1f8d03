//! Finds endpoints by the names of their services, and nodes by their host names. So a question about one name costs the same in a cluster of
//! any size.
//!
//! The protocol task keeps the directory up to date. A reader that keeps an answer notes the [stamp](Directory::stamp) of its names. The answer
//! holds until that stamp rises.
//!
//! One DNS zone that follows each change would hold all endpoints a second time, also those that no client asks for.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use gossipd_core::node::{Member, Node};
use gossipd_core::record::NodeId;
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState};
use gossipd_core::reserved::is_bookkeeping;

/// Names share so many stamps. A name that shares its stamp is only looked up more often.
const STAMPS: usize = 16_384;

pub(super) type SharedDirectory = Arc<Mutex<Directory>>;

/// Things by their names, in any case. `a.b` is *below* `b`. The things of a name are sorted.
#[derive(Debug)]
pub(super) struct Names<T>(BTreeMap<Box<str>, Vec<T>>);

/// Names with the same end are neighbours in the order of their keys.
fn key(name: &str) -> Box<str> {
    name.to_lowercase().chars().rev().collect()
}

impl<T> Default for Names<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Ord + Copy> Names<T> {
    pub(super) fn insert(&mut self, name: &str, thing: T) {
        let things = self.0.entry(key(name)).or_default();
        let Err(at) = things.binary_search(&thing) else { return };
        if things.len() == things.capacity() {
            things.reserve_exact(1 + things.len() / 8);
        }
        things.insert(at, thing);
    }

    fn remove(&mut self, name: &str, thing: T) {
        let key = key(name);
        let Some(things) = self.0.get_mut(&key) else { return };
        _ = things.binary_search(&thing).map(|at| things.remove(at));
        if things.is_empty() {
            self.0.remove(&key);
        }
    }

    pub(super) fn at(&self, name: &str) -> impl Iterator<Item = T> + use<'_, T> {
        self.0.get(&key(name)).into_iter().flatten().copied()
    }

    pub(super) fn below(&self, name: &str) -> impl Iterator<Item = T> + use<'_, T> {
        let prefix = format!("{}.", key(name));
        let later = self.0.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        later.take_while(move |(key, _)| key.starts_with(&prefix)).flat_map(|(_, things)| things).copied()
    }
}

/// The names under which the directory has an endpoint.
pub(super) fn names_of(endpoint: &Endpoint) -> impl Iterator<Item = &str> {
    let of_service = endpoint.service.iter().flat_map(|service| [&service.name, &service.id]);
    of_service.chain(&endpoint.aliases).map(String::as_str)
}

fn hostname(member: &Member) -> Option<&str> {
    member.meta.as_ref().map(|meta| meta.hostname.as_str())
}

/// What a reader has looked up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Watched(Vec<usize>);

fn stamp_of(name: &str) -> usize {
    let mut hasher = DefaultHasher::new();
    name.to_lowercase().hash(&mut hasher);
    usize::try_from(hasher.finish() % STAMPS as u64).unwrap_or_default()
}

impl<'a> FromIterator<&'a str> for Watched {
    fn from_iter<I: IntoIterator<Item = &'a str>>(names: I) -> Self {
        Self(names.into_iter().map(stamp_of).collect())
    }
}

#[derive(Debug)]
pub(super) struct Directory {
    /// By the names and ids of their services, and by their aliases.
    pub endpoints: Names<EndpointName>,
    pub hosts: Names<NodeId>,
    /// The number of endpoints in each state, so that a scrape decodes none.
    pub states: BTreeMap<EndpointState, u32>,
    /// The source address of the last authentic datagram of each node.
    pub sources: BTreeMap<NodeId, IpAddr>,
    /// Counts the changes.
    changes: u64,
    /// The last change of the names of each stamp.
    stamps: Vec<u64>,
    /// The last change of this node, whose place decides what is near.
    own_change: u64,
}

impl Directory {
    pub(super) fn note_source(&mut self, node: &Node, sender: NodeId, source: IpAddr) {
        let is_new = self.sources.insert(sender, source).is_none();
        // Forgotten nodes go whenever the map has doubled, so a new node costs constant time on average.
        if is_new && self.sources.len().is_power_of_two() {
            self.sources.retain(|id, _| node.member(*id).is_some());
        }
    }

    pub(super) fn of(node: &Node) -> Self {
        let (endpoints, hosts, states, sources) = Default::default();
        let mut directory =
            Self { endpoints, hosts, states, sources, changes: 0, stamps: vec![0; STAMPS], own_change: 0 };
        for member in node.members() {
            directory.member_changed(node, None, Some(&member));
        }
        let tables = node.endpoints();
        for (name, body) in tables.networks().flat_map(|network| tables.endpoints(network)) {
            directory.endpoint_changed(name, None, body.endpoint().ok().filter(|it| !is_bookkeeping(it)).as_ref());
        }
        directory
    }

    /// Rises with each change of an endpoint or node at these names or below them, and with each change of the owner of such an endpoint.
    pub(super) fn stamp(&self, watched: &Watched) -> u64 {
        watched.0.iter().filter_map(|at| self.stamps.get(*at)).copied().fold(self.own_change, u64::max)
    }

    fn touch(&mut self, name: &str) {
        self.changes += 1;
        let above = name.match_indices('.').filter_map(|(at, _)| name.get(at + 1..));
        for name in above.chain([name]) {
            if let Some(stamp) = self.stamps.get_mut(stamp_of(name)) {
                *stamp = self.changes;
            }
        }
    }

    pub(super) fn endpoint_changed(&mut self, endpoint: EndpointName, old: Option<&Endpoint>, new: Option<&Endpoint>) {
        for (state, step) in old.map(|old| (old.state, -1)).into_iter().chain(new.map(|new| (new.state, 1))) {
            let count = self.states.entry(state).or_default();
            *count = count.saturating_add_signed(step);
        }
        if let Some((old, new)) = old.zip(new)
            && names_of(old).eq(names_of(new))
        {
            return names_of(new).for_each(|name| self.touch(name));
        }
        for name in old.into_iter().flat_map(names_of) {
            self.endpoints.remove(name, endpoint);
            self.touch(name);
        }
        for name in new.into_iter().flat_map(names_of) {
            self.endpoints.insert(name, endpoint);
            self.touch(name);
        }
    }

    pub(super) fn member_changed(&mut self, node: &Node, old: Option<&Member>, new: Option<&Member>) {
        let Some(id) = new.or(old).map(|member| member.swim.identity.id) else { return };
        if let Some(name) = old.and_then(hostname) {
            self.hosts.remove(name, id);
            self.touch(name);
        }
        if let Some(name) = new.and_then(hostname) {
            self.hosts.insert(name, id);
            self.touch(name);
        }
        if id == node.identity().id {
            self.changes += 1;
            self.own_change = self.changes;
            return;
        }
        for endpoint in node.endpoints().endpoints_of(id).filter_map(|(_, body)| body.endpoint().ok()) {
            names_of(&endpoint).for_each(|name| self.touch(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::network::{EndpointId, NetworkId};

    use super::*;

    #[test]
    fn change_raises_the_stamps_of_its_names_and_of_the_names_above_them_only() {
        let (endpoints, hosts, states) = Default::default();
        let mut directory = Directory {
            endpoints,
            hosts,
            states,
            sources: BTreeMap::new(),
            changes: 0,
            stamps: vec![0; STAMPS],
            own_change: 0,
        };
        let (owner, id) = (NodeId::from_bytes([1; 16]), EndpointId::from_bytes([2; 16]));
        let name = EndpointName { network: NetworkId::HOST, owner, id };
        let named = |alias: &str| Endpoint { aliases: vec![alias.to_owned()], ..Endpoint::default() };
        let stamps = |directory: &Directory| {
            ["web.prod", "prod", "db", "web"].map(|name| directory.stamp(&[name].into_iter().collect()) > 0)
        };
        directory.endpoint_changed(name, None, Some(&named("Web.prod")));
        assert_eq!(stamps(&directory), [true, true, false, false]);
        let found = |all: &Names<_>| [all.at("web.PROD").count(), all.below("prod").count(), all.below("rod").count()];
        assert_eq!(found(&directory.endpoints), [1, 1, 0]);
        directory.endpoint_changed(name, Some(&named("Web.prod")), Some(&named("db")));
        assert_eq!((stamps(&directory), found(&directory.endpoints)), ([true, true, true, false], [0, 0, 0]));
        let (db, before) = (["db"].into_iter().collect(), directory.changes);
        directory.endpoint_changed(name, Some(&named("db")), Some(&named("db")));
        assert!(directory.stamp(&db) > before && directory.endpoints.at("db").eq([name]));
        directory.endpoint_changed(name, Some(&named("db")), None);
        assert!(directory.endpoints.0.is_empty());
    }
}
