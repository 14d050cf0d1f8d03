//! The part of the cluster that decides the answers for one name.

use std::collections::BTreeMap;

use gossipd_core::node::{Member, Node};
use gossipd_core::record::network::{Endpoint, EndpointName, Protocol};
use gossipd_core::record::{NodeId, Status};

use super::zone::Host;
use crate::agent::directory::{Directory, Names, Watched};

/// What the directory is asked for one name of the zone.
#[derive(Debug, Default)]
pub(super) struct Needs<'a> {
    host: Option<&'a str>,
    /// All endpoints with these names.
    services: Vec<&'a str>,
    /// A name also exists if a name below it has records: one endpoint below each of these names, with a port of that protocol.
    above: Vec<(&'a str, Option<Protocol>)>,
}

impl<'a> Needs<'a> {
    /// `relative`: the name without the domain.
    pub(super) fn of(relative: &'a str) -> Self {
        let name = match relative.rsplit_once('.') {
            Some((host, "node")) => return Self { host: Some(host), ..Self::default() },
            Some((name, "service")) => name,
            _ => return Self::default(),
        };
        let (mut services, mut above) = (vec![name], vec![(name, None)]);
        if let Some((before, Ok(protocol))) = name.rsplit_once("._").map(|(before, word)| (before, word.parse())) {
            services.extend([before].into_iter().chain(before.strip_prefix('_')));
            above.push((before, Some(protocol)));
        }
        // The first label may be a tag.
        let tagged: Vec<_> = services.iter().filter_map(|name| Some(name.split_once('.')?.1)).collect();
        services.extend(tagged);
        Self { host: None, services, above }
    }

    /// `usable`: the endpoint, if it can take traffic.
    pub(super) fn endpoints<T: Ord + Copy>(
        &self,
        names: &Names<T>,
        usable: impl Fn(T) -> Option<Endpoint>,
    ) -> BTreeMap<T, Endpoint> {
        let usable = |item: T| Some((item, usable(item)?));
        let witness = |(name, protocol): &(&str, Option<Protocol>)| {
            let end = format!(".{name}");
            let fits = |(_, endpoint): &(T, Endpoint)| {
                // The directory also has the ids of services, which are no names of the zone.
                let mut own = endpoint.service.iter().map(|service| &service.name).chain(&endpoint.aliases);
                own.any(|own| own.to_lowercase().ends_with(&end))
                    && protocol.is_none_or(|protocol| endpoint.ports.iter().any(|port| port.protocol == protocol))
            };
            names.below(name).filter_map(usable).find(fits)
        };
        let named = self.services.iter().flat_map(|name| names.at(name)).filter_map(usable);
        named.chain(self.above.iter().filter_map(witness)).collect()
    }
}

/// The nodes and the endpoints, usable or a last resort, that the answers for one name depend on.
#[derive(Debug)]
pub(super) struct Part {
    me: NodeId,
    members: Vec<Member>,
    is_of_host: bool,
    pub endpoints: BTreeMap<EndpointName, Endpoint>,
    /// The part stays the same while this is the [stamp](Directory::stamp) of these names.
    pub stamp: (u64, Watched),
}

impl Part {
    /// `relative`: the name without the domain.
    pub(super) fn of(node: &Node, directory: &Directory, relative: &str) -> Self {
        let (needs, me) = (Needs::of(relative), node.identity().id);
        let endpoints = needs.endpoints(&directory.endpoints, |name| {
            node.endpoints().endpoint(name).filter(|endpoint| node.offer(name.owner, endpoint).is_some())
        });
        let mut ids: Vec<_> = endpoints.keys().map(|name| name.owner).chain([me]).collect();
        if let Some(host) = needs.host {
            let has_name = |id: &_| node.member(*id).is_some_and(|member| member.status != Status::Left);
            ids.extend(directory.hosts.at(host).chain(directory.hosts.below(host).find(has_name)));
        }
        ids.sort_unstable();
        ids.dedup();
        let members = ids.into_iter().filter_map(|id| node.member(id)).collect();
        let watched: Watched = needs.services.iter().copied().chain(needs.host).collect();
        Self { me, members, is_of_host: needs.host.is_some(), endpoints, stamp: (directory.stamp(&watched), watched) }
    }

    pub(super) fn hosts(&self) -> Vec<Host<'_>> {
        let hosts = self.members.iter().map(|member| {
            let (identity, meta) = (member.swim.identity, member.meta.as_deref());
            Host {
                id: identity.id,
                is_self: identity.id == self.me,
                name: meta.filter(|_| self.is_of_host).map(|meta| meta.hostname.as_str()),
                status: member.status,
                addr: identity.addr.ip(),
                data_path_addr: meta.map(|meta| meta.data_path_addr),
                place: member.place(),
                is_unreached: member.is_unreached,
                is_cut_off: member.is_cut_off,
            }
        });
        hosts.collect()
    }
}
