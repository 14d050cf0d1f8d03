//! The DNS zone of the cluster, and answers from it. Pure: the server in `dns` gives it the time, and the [part](super::part) of the lists that a name needs.
//!
//! | name | records |
//! |---|---|
//! | `HOST.node.DOMAIN` | A, AAAA: the advertised address of the node |
//! | `SERVICE.service.DOMAIN` | A, AAAA, SRV: the endpoints that can take traffic |
//! | `TAG.SERVICE.service.DOMAIN` | the same, of endpoints with this tag. A service that has the whole name comes first |
//! | `_SERVICE._tcp.service.DOMAIN` | SRV (RFC 2782): the same, with ports of this protocol only |
//! | `HEX.addr.DOMAIN` | A, AAAA: the address that the hexadecimal digits spell. Targets of SRV records |
//!
//! - A name without a usable endpoint has its [last resort](Offer::LastResort). That holds for the name, not for each type of record: clients
//!   of both address families would prefer the IPv6 address of a dead machine to the IPv4 address of its sibling.
//! - A node that is cut off answers with [its own endpoints](traffic::own_first), if the name has any. SRV has no others either, as
//!   HAProxy ignores their priorities.
//! - Answers have no time to live, so a failed endpoint is not cached. Negative answers may be cached for a second.
//! - Until the first full-state sync, a name that this node does not know may exist: the answer is a server failure.
//! - Of a service that prefers near clients, A and AAAA have the endpoints that are near to this node. SRV has all of them, with
//!   priorities.
//! - The order of the records is random; an endpoint with more weight is more often the first.
//! - With a limit, an answer has that many IPv4 and IPv6 addresses, chosen at random. Programs that sort the addresses, as
//!   `getaddrinfo` does, would all take the same one.
//! - An answer that does not fit into a datagram is cut and marked. Most clients ask again over TCP, but HAProxy takes it for the
//!   whole list. So a node always leaves out the same records, far endpoints first.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use gossipd_core::dns::{Answer, Code, Data, Query, Record, Transport, fail, is_truncated, kind};
use gossipd_core::record::near::{self, Nearness, tags, weight};
use gossipd_core::record::network::{Endpoint, Protocol};
use gossipd_core::record::{NodeId, Status};
use gossipd_core::traffic::{self, Offer};

/// Seconds for which a negative answer may be cached.
const NEGATIVE_TTL_S: u32 = 1;
/// The weight of an SRV record for each unit of an endpoint's weight. HAProxy divides by this number, and rounds up.
const SRV_WEIGHT_UNIT: u16 = 256;

/// A node, as far as the zone depends on it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Host<'a> {
    pub id: NodeId,
    pub is_self: bool,
    /// `None`: the zone has no name for it.
    pub name: Option<&'a str>,
    pub status: Status,
    pub addr: IpAddr,
    pub data_path_addr: Option<IpAddr>,
    pub place: near::Place<'a>,
    pub is_unreached: bool,
    pub is_cut_off: bool,
}

/// An address of an endpoint, with one of its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Target {
    addr: IpAddr,
    /// `None`: the endpoint has no port.
    port: Option<(Protocol, u16)>,
    offer: Offer,
    /// It is on this node, which is cut off.
    is_of_cut_off: bool,
    /// Among the targets with its offer. 0: it takes traffic of this node.
    priority: u16,
    weight: u16,
}

/// Sorted by name. The server keeps thousands of zones, most with one service.
type Services = Box<[(String, Box<[Target]>)]>;

/// An address, and its share of the traffic.
type Weighted = (IpAddr, u16);

/// A record of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    priority: u16,
    weight: u16,
    addr: IpAddr,
    port: u16,
}

/// The names of the cluster, in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Zone {
    domain: String,
    serial: u32,
    /// The node that answers.
    me: Option<NodeId>,
    /// Nodes and endpoints may be missing.
    is_partial: bool,
    /// Addresses of each family in one answer, at most.
    address_limit: Option<usize>,
    nodes: BTreeMap<String, Vec<IpAddr>>,
    services: Services,
    /// Names without records above others, relative to the domain: `_tcp.service` above `_web._tcp.service`.
    empty: Box<[String]>,
}

/// The records of a name that exists. One of the zone's own names has none.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Records {
    addresses: Vec<Weighted>,
    targets: Vec<Place>,
}

impl Zone {
    /// The zone for the members, and for the endpoints that can take traffic, as this node sees them: those of suspect nodes
    /// are the last resort. Of several nodes with one
    /// host name, those that are up count.
    pub(super) fn new<'a>(
        domain: &str,
        serial: u32,
        members: &[Host<'_>],
        usable: impl IntoIterator<Item = (NodeId, &'a Endpoint)>,
    ) -> Self {
        let mut nodes: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        for statuses in [&[Status::Ready, Status::Suspect][..], &[Status::Down]] {
            let mut found: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
            for member in members.iter().filter(|member| statuses.contains(&member.status)) {
                let Some(hostname) = member.name else { continue };
                found.entry(hostname.to_lowercase()).or_default().push(member.addr);
            }
            for (hostname, addresses) in found {
                nodes.entry(hostname).or_insert(addresses);
            }
        }
        let services = services(members, usable);
        let empty = empty_names(&nodes, &services);
        let me = members.iter().find(|member| member.is_self).map(|member| member.id);
        Self {
            domain: domain.to_lowercase(),
            serial,
            me,
            is_partial: false,
            address_limit: None,
            nodes,
            services,
            empty,
        }
    }

    /// Limits the addresses of each family in one answer.
    pub(super) fn with_address_limit(self, address_limit: Option<usize>) -> Self {
        Self { address_limit, ..self }
    }

    /// Says whether nodes and endpoints may be missing.
    pub(super) fn partial(self, is_partial: bool) -> Self {
        Self { is_partial, ..self }
    }

    /// Approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        /// A name with its pointers.
        const NAME_BYTES: usize = 100;
        let names = 4 + 6 * self.nodes.len() + self.services.len() + self.empty.len();
        names * NAME_BYTES + self.services.iter().map(|(_, targets)| size_of_val(&**targets)).sum::<usize>()
    }

    fn find(&self, relative: &str) -> Option<Records> {
        match self.find_records(relative) {
            None if self.empty.iter().any(|name| name == relative) => {
                Some(Records { addresses: Vec::new(), targets: Vec::new() })
            }
            found => found,
        }
    }

    fn find_records(&self, relative: &str) -> Option<Records> {
        let addresses = |addresses: &[IpAddr]| {
            let addresses = addresses.iter().map(|addr| (*addr, 1)).collect();
            Some(Records { addresses, targets: Vec::new() })
        };
        let is_protocol = |name: &str| name.strip_prefix('_').is_some_and(|word| word.parse::<Protocol>().is_ok());
        if matches!(relative, "" | "node" | "service" | "addr")
            || relative.strip_suffix(".service").is_some_and(is_protocol)
        {
            return addresses(&[]);
        }
        let (name, kind) = relative.rsplit_once('.')?;
        match kind {
            "node" => self.nodes.get(name).and_then(|found| addresses(found)),
            "addr" => parse_hex(name).and_then(|addr| addresses(&[addr])),
            "service" => self.find_service(name),
            _ => None,
        }
    }

    fn find_service(&self, name: &str) -> Option<Records> {
        let rfc2782 = name.strip_prefix('_').and_then(|name| name.rsplit_once("._"));
        let (name, protocol) = match rfc2782 {
            Some((name, protocol)) => match protocol.parse::<Protocol>() {
                Ok(protocol) => (name, Some(protocol)),
                Err(_) => return None,
            },
            None => (name, None),
        };
        let at = self.services.binary_search_by_key(&name, |(name, _)| name).ok();
        let (_, endpoints) = self.services.get(at?)?;
        let has_protocol =
            |target: &&Target| protocol.is_none_or(|wanted| target.port.is_some_and(|(of, _)| of == wanted));
        let endpoints = Offer::best(endpoints.iter().filter(has_protocol).collect(), |target| target.offer);
        let endpoints = traffic::own_first(endpoints, |target| target.is_of_cut_off);
        let records = |target: &&Target| {
            let Target { addr, priority, weight, port, offer: _, is_of_cut_off: _ } = **target;
            port.map(|(_, port)| Place { priority, weight, addr, port })
        };
        // An address that several endpoints have is there once.
        let near = endpoints.iter().filter(|target| target.priority == 0 && protocol.is_none());
        let mut addresses = BTreeMap::new();
        for Target { addr, weight, .. } in near {
            let share = addresses.entry(*addr).or_insert(*weight);
            *share = (*share).max(*weight);
        }
        let addresses = addresses.into_iter().collect();
        Some(Records { addresses, targets: endpoints.iter().filter_map(records).collect() })
    }

    /// Answers a query. `random` decides the order of the records. Returns `None` for data that is no query.
    pub(super) fn answer(&self, query: &[u8], transport: Transport, random: u64) -> Option<Vec<u8>> {
        let query = Query::parse(query)?;
        let question = match query.question() {
            Ok(question) => question,
            Err(code) => return Some(fail(&query, code)),
        };
        let relative = relative(&question.name, &self.domain);
        let Some(relative) = relative.filter(|_| matches!(question.class, kind::CLASS_IN | kind::CLASS_ANY)) else {
            return Some(fail(&query, Code::Refused));
        };
        let wants = |kind: u16| [kind, kind::ANY].contains(&question.kind);
        let record = |owner: &str, data: Data| Record { owner: owner.to_owned(), ttl_s: 0, data };
        let (mut answer, mut code) = (Answer::default(), Code::Ok);
        match traffic::Answer::of(self.find(relative), !self.is_partial) {
            traffic::Answer::NotKnownYet => return Some(fail(&query, Code::ServerFailure)),
            traffic::Answer::Denied => code = Code::NoName,
            traffic::Answer::Found(Records { mut addresses, mut targets }) => {
                targets.retain(|_| wants(kind::SRV));
                let target = |addr| format!("{}.addr.{}", hex(addr), self.domain);
                // Before the shuffle, so that the same addresses are left out each time.
                let additional = targets.iter().map(|place| record(&target(place.addr), Data::Address(place.addr)));
                answer.additional.extend(additional);
                shuffle(&mut addresses, |(_, weight)| *weight, random);
                shuffle(&mut targets, |place| place.weight, random);
                if relative.is_empty() && wants(kind::SOA) {
                    answer.answers.push(self.start());
                }
                for (family, is_v4) in [(kind::A, true), (kind::AAAA, false)] {
                    let of_family = addresses.iter().filter(|(addr, _)| wants(family) && addr.is_ipv4() == is_v4);
                    let chosen = of_family.take(self.address_limit.unwrap_or(usize::MAX));
                    answer.answers.extend(chosen.map(|(addr, _)| record(&question.name, Data::Address(*addr))));
                }
                for Place { priority, weight, addr, port } in targets {
                    let weight = weight.saturating_mul(SRV_WEIGHT_UNIT);
                    let data = Data::Service { priority: priority + 1, weight, port, target: target(addr) };
                    answer.answers.push(record(&question.name, data));
                }
            }
        }
        if answer.answers.is_empty() {
            answer.authority.push(self.start());
        }
        let bytes_max = query.answer_bytes_max(transport);
        let written = answer.write(&query, code, true, bytes_max);
        if !is_truncated(&written) {
            return Some(written);
        }
        answer.answers.sort_by_cached_key(|record| self.rank(&record.data));
        Some(answer.write(&query, code, true, bytes_max))
    }

    /// The position of a record in an answer that is cut. Each node has its own order, so that all endpoints get traffic.
    fn rank(&self, data: &Data) -> (u16, u64) {
        let mut hasher = DefaultHasher::new();
        self.me.hash(&mut hasher);
        let priority = match data {
            Data::Service { priority, port, target, .. } => {
                (target, port).hash(&mut hasher);
                *priority
            }
            Data::Address(addr) => {
                addr.hash(&mut hasher);
                0
            }
            Data::Name(_) | Data::Zone { .. } => 0,
        };
        (priority, hasher.finish())
    }

    /// The record that begins a zone. In a negative answer, it tells how long that may be cached.
    fn start(&self) -> Record {
        let data = Data::Zone { domain: self.domain.clone(), serial: self.serial, negative_ttl_s: NEGATIVE_TTL_S };
        Record { owner: self.domain.clone(), ttl_s: NEGATIVE_TTL_S, data }
    }
}

/// The part of `name` before the domain; `None` if the name is outside of the zone.
pub(super) fn relative<'a>(name: &'a str, domain: &str) -> Option<&'a str> {
    let before = name.strip_suffix(domain)?;
    if before.is_empty() { Some("") } else { before.strip_suffix('.') }
}

fn nearness(members: &[Host<'_>]) -> Nearness {
    let Some(own) = members.iter().find(|member| member.is_self) else { return Nearness::default() };
    let unreached = members.iter().filter(|member| member.is_unreached).map(|member| member.id);
    Nearness::new(own.id, own.place, members.iter().map(|member| (member.id, member.place))).with_unreached(unreached)
}

/// The endpoints of each name of a service, tags included.
fn services<'a>(members: &[Host<'_>], usable: impl IntoIterator<Item = (NodeId, &'a Endpoint)>) -> Services {
    let near = nearness(members);
    let owners: BTreeMap<_, _> = members.iter().map(|member| (member.id, member)).collect();
    let (mut named, mut tagged) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    for (node, endpoint) in usable {
        let names = endpoint.service.iter().map(|service| &service.name).chain(&endpoint.aliases);
        for name in names.map(|name| name.to_lowercase()) {
            for tag in tags(&endpoint.labels) {
                tagged.entry(format!("{}.{name}", tag.to_lowercase())).or_default().push((node, endpoint));
            }
            named.entry(name).or_default().push((node, endpoint));
        }
    }
    for (name, endpoints) in tagged {
        named.entry(name).or_insert(endpoints);
    }
    let targets = |offer: Offer, endpoints: Vec<(NodeId, &Endpoint)>| -> Vec<Target> {
        let priorities = near.priorities(endpoints.iter().map(|(node, endpoint)| (*node, &endpoint.labels)));
        let targets = endpoints.into_iter().zip(priorities).flat_map(|((node, endpoint), priority)| {
            let (owner, weight) = (owners.get(&node).copied(), weight(&endpoint.labels));
            endpoint.addresses.iter().map(|cidr| cidr.addr).flat_map(move |addr| {
                let is_of_node = owner.is_some_and(|node| node.addr == addr || node.data_path_addr == Some(addr));
                let ports = endpoint.ports.iter().map(move |port| Some((port.protocol, port.at(is_of_node))));
                ports.chain(endpoint.ports.is_empty().then_some(None)).map(move |port| Target {
                    addr,
                    port,
                    offer,
                    is_of_cut_off: owner.is_some_and(|node| node.is_cut_off),
                    priority,
                    weight,
                })
            })
        });
        targets.collect()
    };
    let is_last_resort = |(node, endpoint): &(NodeId, &Endpoint)| {
        owners.get(node).is_some_and(|owner| owner.status == Status::Suspect)
            || traffic::is_only_silent(endpoint.state, &endpoint.labels)
    };
    let of_name = |(name, endpoints): (String, Vec<(NodeId, &Endpoint)>)| {
        let (last_resort, usable) = endpoints.into_iter().partition(is_last_resort);
        (name, [targets(Offer::Usable, usable), targets(Offer::LastResort, last_resort)].concat().into())
    };
    named.into_iter().map(of_name).collect()
}

/// The names above those of nodes and services. To resolvers, a name that does not exist has none below it.
fn empty_names(nodes: &BTreeMap<String, Vec<IpAddr>>, services: &Services) -> Box<[String]> {
    let above = |name: &str, kind: &str| -> Vec<String> {
        name.match_indices('.').filter_map(|(at, _)| Some(format!("{}.{kind}", name.get(at + 1..)?))).collect()
    };
    let mut empty: BTreeSet<_> = nodes.keys().flat_map(|name| above(name, "node")).collect();
    for (name, targets) in services {
        empty.extend(above(name, "service"));
        let protocols: BTreeSet<_> =
            targets.iter().filter_map(|target| target.port).map(|(protocol, _)| protocol).collect();
        for protocol in protocols {
            empty.extend(above(&format!("_{name}._{protocol}"), "service"));
        }
    }
    empty.into_iter().collect()
}

/// An answer for a daemon that is in no cluster.
pub(super) fn server_failure(query: &[u8]) -> Option<Vec<u8>> {
    Some(fail(&Query::parse(query)?, Code::ServerFailure))
}

/// Orders the items at random. The first one is each of them as often as its weight says. Random bits from `seed` (xorshift64).
fn shuffle<T>(items: &mut Vec<T>, weight: impl Fn(&T) -> u16, seed: u64) {
    let mut state = seed | 1;
    let mut random = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        // From 0 to 1, without 0.
        (f64::from(u32::try_from(state >> 32).unwrap_or_default()) + 1.0) / (f64::from(u32::MAX) + 1.0)
    };
    // The time until a thing happens that happens `weight` times a second: the first one is chosen by weight.
    let mut timed: Vec<_> =
        items.drain(..).map(|item| (-random().ln() / f64::from(weight(&item).max(1)), item)).collect();
    timed.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    items.extend(timed.into_iter().map(|(_, item)| item));
}

fn hex(addr: IpAddr) -> String {
    match addr {
        IpAddr::V4(addr) => hex::encode(addr.octets()),
        IpAddr::V6(addr) => hex::encode(addr.octets()),
    }
}

fn parse_hex(text: &str) -> Option<IpAddr> {
    let bytes = hex::decode(text).ok()?;
    let v4 = <[u8; 4]>::try_from(bytes.as_slice()).map(|bytes| IpAddr::V4(Ipv4Addr::from(bytes)));
    v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(|bytes| IpAddr::V6(Ipv6Addr::from(bytes)))).ok()
}

#[cfg(test)]
mod tests {
    use gossipd_client::api::{PREFER_LABEL, TAGS_LABEL, WEIGHT_LABEL};
    use gossipd_core::record::network::{PublishMode, PublishedPort, Service};
    use simple_dns::rdata::{OPT, RData};
    use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord, TYPE};

    use super::super::part::Needs;
    use super::*;
    use crate::agent::directory::{Names, names_of};

    const ME: NodeId = NodeId::from_bytes([1; 16]);

    fn member(name: &'static str, ip: &str, status: Status) -> Host<'static> {
        Host {
            id: ME,
            is_self: false,
            name: Some(name),
            status,
            addr: ip.parse().unwrap(),
            data_path_addr: None,
            place: near::Place::default(),
            is_unreached: false,
            is_cut_off: false,
        }
    }

    fn in_zone(id: NodeId, zone: &'static str, is_self: bool) -> Host<'static> {
        Host {
            id,
            is_self,
            place: near::Place { region: None, zone: Some(zone) },
            ..member("a", "10.0.0.1", Status::Ready)
        }
    }

    fn endpoint(service: &str, address: &str, port: u16) -> Endpoint {
        Endpoint {
            service: Some(Service { id: service.to_owned(), name: service.to_owned(), vip_v4: None, vip_v6: None }),
            addresses: vec![address.parse().unwrap()],
            ports: vec![PublishedPort {
                protocol: Protocol::Tcp,
                published: port,
                target: port,
                mode: PublishMode::Host,
            }],
            aliases: vec!["www".to_owned()],
            ..Endpoint::default()
        }
    }

    fn zone(endpoints: usize) -> Zone {
        let members = [
            member("swarm1", "10.0.0.1", Status::Ready),
            member("Swarm2", "10.0.0.9", Status::Down),
            member("Swarm2", "fd00::2", Status::Ready),
            member("old", "10.0.0.4", Status::Left),
        ];
        let endpoints = (1..=endpoints).map(|n| endpoint("Web", &format!("10.0.{}.{}/32", n / 250, n % 250 + 1), 8080));
        let endpoints: Vec<_> = endpoints.collect();
        Zone::new("gossip.internal", 7, &members, endpoints.iter().map(|endpoint| (ME, endpoint)))
    }

    fn query(name: &str, kind: QTYPE, udp_bytes: Option<u16>) -> Vec<u8> {
        let mut packet = Packet::new_query(9);
        packet.questions.push(Question::new(Name::new(name).unwrap(), kind, QCLASS::CLASS(CLASS::IN), false));
        *packet.opt_mut() =
            udp_bytes.map(|bytes| OPT { opt_codes: Vec::new(), udp_packet_size: bytes, version: 0, flags: 0 });
        packet.build_bytes_vec().unwrap()
    }

    /// The answers as text, or the error code.
    fn ask(zone: &Zone, name: &str, kind: TYPE) -> Result<Vec<String>, RCODE> {
        let bytes = zone.answer(&query(name, QTYPE::TYPE(kind), None), Transport::Datagram, 1).unwrap();
        let reply = Packet::parse(&bytes).unwrap();
        assert!(reply.id() == 9 && reply.has_flags(PacketFlag::RESPONSE));
        if reply.rcode() != RCODE::NoError {
            return Err(reply.rcode());
        }
        let text = |record: &ResourceRecord<'_>| match &record.rdata {
            RData::A(data) => Ipv4Addr::from(data.address).to_string(),
            RData::AAAA(data) => Ipv6Addr::from(data.address).to_string(),
            RData::SRV(data) => format!("{} {}", data.port, data.target),
            other => format!("{other:?}"),
        };
        let mut answers: Vec<_> = reply.answers.iter().map(text).collect();
        answers.sort();
        Ok(answers)
    }

    #[test]
    fn name_has_the_endpoints_of_suspect_nodes_only_if_no_usable_one_matches() {
        let late = NodeId::from_bytes([2; 16]);
        let members =
            [member("a", "10.0.0.1", Status::Ready), Host { id: late, ..member("b", "10.0.0.2", Status::Suspect) }];
        let mut of_late = endpoint("web", "10.0.0.2/32", 80);
        of_late.addresses.push("fd00::2/128".parse().unwrap());
        of_late.labels.insert(TAGS_LABEL.to_owned(), "primary".to_owned());
        of_late.ports.push(PublishedPort { protocol: Protocol::Udp, ..of_late.ports[0] });
        let endpoints =
            [(ME, endpoint("web", "10.0.0.1/32", 80)), (late, of_late), (late, endpoint("db", "10.0.0.2/32", 5432))];
        let zone =
            Zone::new("gossip.internal", 7, &members, endpoints.iter().map(|(node, endpoint)| (*node, endpoint)));
        for (name, kind, expected) in [
            ("web", TYPE::A, &["10.0.0.1"][..]),
            ("web", TYPE::AAAA, &[]),
            ("web", TYPE::SRV, &["80 0a000001.addr.gossip.internal"]),
            ("_web._tcp", TYPE::SRV, &["80 0a000001.addr.gossip.internal"]),
            (
                "_web._udp",
                TYPE::SRV,
                &["80 0a000002.addr.gossip.internal", "80 fd000000000000000000000000000002.addr.gossip.internal"],
            ),
            ("primary.web", TYPE::A, &["10.0.0.2"]),
            ("db", TYPE::A, &["10.0.0.2"]),
        ] {
            assert_eq!(
                ask(&zone, &format!("{name}.service.gossip.internal"), kind).unwrap(),
                expected,
                "{name} {kind:?}"
            );
        }
    }

    #[test]
    fn cut_off_node_answers_with_its_own_endpoints_if_the_name_has_any() {
        let other = NodeId::from_bytes([2; 16]);
        let members = [
            Host { is_self: true, is_cut_off: true, ..member("a", "10.0.0.1", Status::Ready) },
            Host { id: other, ..member("b", "10.0.0.2", Status::Ready) },
        ];
        let mut of_other = endpoint("web", "10.0.0.2/32", 80);
        of_other.labels.insert(TAGS_LABEL.to_owned(), "primary".to_owned());
        of_other.ports.push(PublishedPort { protocol: Protocol::Udp, ..of_other.ports[0] });
        let endpoints =
            [(ME, endpoint("web", "10.0.0.1/32", 80)), (other, of_other), (other, endpoint("db", "10.0.0.2/32", 5432))];
        let zone =
            Zone::new("gossip.internal", 7, &members, endpoints.iter().map(|(node, endpoint)| (*node, endpoint)));
        for (name, kind, expected) in [
            ("web.service", TYPE::A, "10.0.0.1"),
            ("web.service", TYPE::SRV, "80 0a000001.addr.gossip.internal"),
            ("_web._udp.service", TYPE::SRV, "80 0a000002.addr.gossip.internal"),
            ("primary.web.service", TYPE::A, "10.0.0.2"),
            ("db.service", TYPE::A, "10.0.0.2"),
            ("b.node", TYPE::A, "10.0.0.2"),
        ] {
            assert_eq!(ask(&zone, &format!("{name}.gossip.internal"), kind).unwrap(), [expected], "{name} {kind:?}");
        }
    }

    #[test]
    fn names_of_nodes_and_services_have_their_records() {
        let zone = zone(2);
        type Case<'a> = (&'a str, TYPE, Result<&'a [&'a str], RCODE>);
        let cases: &[Case<'_>] = &[
            ("swarm1.node.gossip.internal", TYPE::A, Ok(&["10.0.0.1"])),
            ("SWARM1.Node.gossip.internal", TYPE::A, Ok(&["10.0.0.1"])),
            ("swarm1.node.gossip.internal", TYPE::AAAA, Ok(&[])),
            ("swarm2.node.gossip.internal", TYPE::AAAA, Ok(&["fd00::2"])),
            ("swarm2.node.gossip.internal", TYPE::A, Ok(&[])),
            ("old.node.gossip.internal", TYPE::A, Err(RCODE::NameError)),
            ("web.service.gossip.internal", TYPE::A, Ok(&["10.0.0.2", "10.0.0.3"])),
            ("www.service.gossip.internal", TYPE::A, Ok(&["10.0.0.2", "10.0.0.3"])),
            (
                "web.service.gossip.internal",
                TYPE::SRV,
                Ok(&["8080 0a000002.addr.gossip.internal", "8080 0a000003.addr.gossip.internal"]),
            ),
            (
                "_web._tcp.service.gossip.internal",
                TYPE::SRV,
                Ok(&["8080 0a000002.addr.gossip.internal", "8080 0a000003.addr.gossip.internal"]),
            ),
            ("_web._udp.service.gossip.internal", TYPE::SRV, Ok(&[])),
            ("0a000002.addr.gossip.internal", TYPE::A, Ok(&["10.0.0.2"])),
            ("_tcp.service.gossip.internal", TYPE::A, Ok(&[])),
            ("_other.service.gossip.internal", TYPE::A, Err(RCODE::NameError)),
            ("db.service.gossip.internal", TYPE::A, Err(RCODE::NameError)),
            ("service.gossip.internal", TYPE::A, Ok(&[])),
            ("example.org", TYPE::A, Err(RCODE::Refused)),
            ("xgossip.internal", TYPE::A, Err(RCODE::Refused)),
        ];
        for (name, kind, expected) in cases {
            let expected = expected.map(|texts| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
            assert_eq!(ask(&zone, name, *kind), expected, "{name} {kind:?}");
        }
    }

    /// A query with EDNS: its version, and its flags.
    fn edns_query(kind: u16, version: u8, flags: u16) -> Vec<u8> {
        let mut query = query("swarm1.node.gossip.internal", QTYPE::TYPE(TYPE::A), None);
        let kind_at = query.len() - 4;
        query[kind_at..][..2].copy_from_slice(&kind.to_be_bytes());
        // Root, OPT, 1,232 bytes, extended code.
        query.extend([0, 0, 41, 4, 208, 0, version]);
        query.extend(flags.to_be_bytes());
        query.extend([0, 0]);
        query[11] = 1;
        query
    }

    #[test]
    fn later_version_of_edns_is_refused() {
        let reply = zone(1).answer(&edns_query(1, 1, 0), Transport::Datagram, 1).unwrap();
        // The code is 16: its upper part stands in the record of EDNS, which is the last one.
        assert_eq!((reply[3] & 0xf, &reply[reply.len() - 6..]), (0, &[1, 0, 0, 0, 0, 0][..]));
    }

    #[test]
    fn resolver_that_asks_for_signatures_or_any_type_gets_an_answer() {
        const WITH_SIGNATURES: u16 = 0x8000;
        let zone = zone(1);
        let reply = zone.answer(&edns_query(1, 0, WITH_SIGNATURES), Transport::Datagram, 1).unwrap();
        assert_eq!((reply[3] & 0xf, reply[7], &reply[reply.len() - 6..]), (0, 1, &[0, 0, 0x80, 0, 0, 0][..]));
        // SSHFP, TLSA, SVCB, HTTPS, and a type that does not exist.
        for kind in [44, 52, 64, 65, 65_000] {
            let reply = zone.answer(&edns_query(kind, 0, 0), Transport::Datagram, 1).unwrap();
            assert_eq!((reply[3] & 0xf, reply[7], reply[9]), (0, 0, 1), "type {kind} is empty");
        }
    }

    #[test]
    fn limited_answer_has_another_address_each_time() {
        let zone = zone(3).with_address_limit(Some(1));
        let query = query("web.service.gossip.internal", QTYPE::ANY, None);
        let one_of = |random: u64| {
            let bytes = zone.answer(&query, Transport::Datagram, random.wrapping_mul(0x9e37_79b9_7f4a_7c15)).unwrap();
            let reply = Packet::parse(&bytes).unwrap();
            let is_address = |record: &&ResourceRecord<'_>| matches!(record.rdata, RData::A(_));
            let addresses: Vec<_> =
                reply.answers.iter().filter(is_address).map(|record| format!("{record:?}")).collect();
            assert_eq!((addresses.len(), reply.answers.len()), (1, 4), "records of services are complete");
            addresses.concat()
        };
        assert_eq!((0..50).map(one_of).collect::<BTreeSet<_>>().len(), 3);
    }

    #[test]
    fn negative_answer_has_a_short_soa() {
        let bytes =
            zone(1).answer(&query("db.service.gossip.internal", QTYPE::ANY, None), Transport::Datagram, 1).unwrap();
        let reply = Packet::parse(&bytes).unwrap();
        let RData::SOA(soa) = &reply.name_servers[0].rdata else { panic!("{reply:?}") };
        assert_eq!((soa.serial, soa.minimum, reply.name_servers[0].ttl), (7, 1, 1));
    }

    #[test]
    fn long_answer_is_truncated_in_a_datagram_and_complete_over_tcp() {
        let zone = zone(500);
        for (edns, limit) in [(None, 512), (Some(4096), 1_232), (Some(100), 512)] {
            let query = query("web.service.gossip.internal", QTYPE::TYPE(TYPE::A), edns);
            let short = zone.answer(&query, Transport::Datagram, 1).unwrap();
            let reply = Packet::parse(&short).unwrap();
            assert!(short.len() <= limit && reply.answers.len() > 20, "{} bytes", short.len());
            assert!(reply.has_flags(PacketFlag::TRUNCATION) && reply.opt().is_some() == edns.is_some());
            let long = zone.answer(&query, Transport::Stream, 1).unwrap();
            let reply = Packet::parse(&long).unwrap();
            assert!(reply.answers.len() == 500 && !reply.has_flags(PacketFlag::TRUNCATION));
        }
    }

    #[test]
    fn answer_to_a_loopback_address_may_fill_the_buffer_of_the_client() {
        for (edns, is_whole) in [(None, false), (Some(2_000), false), (Some(8_192), true)] {
            let query = query("web.service.gossip.internal", QTYPE::TYPE(TYPE::SRV), edns);
            let bytes = zone(100).answer(&query, Transport::Loopback, 1).unwrap();
            let reply = Packet::parse(&bytes).unwrap();
            assert!(bytes.len() <= usize::from(edns.unwrap_or(512)));
            assert_eq!((reply.answers.len() == 100, reply.has_flags(PacketFlag::TRUNCATION)), (is_whole, !is_whole));
        }
    }

    #[test]
    fn cut_answer_has_the_same_near_endpoints_each_time_and_others_on_another_node() {
        let id = |number: u8| NodeId::from_bytes([number; 16]);
        let answers = |me: u8, kind: TYPE| {
            let members = [(1, "a"), (2, "a"), (3, "b")].map(|(number, zone)| in_zone(id(number), zone, number == me));
            let endpoints: Vec<_> = (0..200)
                .map(|n| Endpoint {
                    labels: [(PREFER_LABEL.to_owned(), "zone".to_owned())].into(),
                    ..endpoint("web", &format!("10.0.0.{n}/32"), 80)
                })
                .collect();
            let zone = Zone::new("gossip.internal", 7, &members, [id(3), id(1)].into_iter().cycle().zip(&endpoints));
            let query = query("web.service.gossip.internal", QTYPE::TYPE(kind), Some(1_232));
            let answer = |n: u64| zone.answer(&query, Transport::Datagram, n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            (1..10).filter_map(answer).collect::<BTreeSet<_>>()
        };
        for kind in [TYPE::A, TYPE::SRV] {
            assert_eq!(answers(1, kind).len(), 1, "{kind:?}");
            assert_ne!(answers(1, kind), answers(2, kind), "{kind:?}");
        }
        let bytes = answers(1, TYPE::SRV).pop_first().unwrap();
        let is_near = |record: &ResourceRecord<'_>| matches!(&record.rdata, RData::SRV(data) if data.priority == 1);
        assert!(Packet::parse(&bytes).unwrap().answers.iter().all(is_near));
    }

    #[test]
    fn srv_weight_divided_by_256_and_rounded_up_is_the_weight_of_the_endpoint() {
        for weight in [1_u16, 2, 255, 256] {
            let labels = [(WEIGHT_LABEL.to_owned(), weight.to_string())].into();
            let endpoint = Endpoint { labels, ..endpoint("web", "10.0.0.1/32", 80) };
            let query = query("web.service.gossip.internal", QTYPE::TYPE(TYPE::SRV), None);
            let bytes = Zone::new("gossip.internal", 7, &[], [(ME, &endpoint)]).answer(&query, Transport::Stream, 1);
            let bytes = bytes.unwrap();
            let RData::SRV(data) = &Packet::parse(&bytes).unwrap().answers[0].rdata else { panic!("{bytes:?}") };
            assert_eq!(data.weight.div_ceil(256), weight);
        }
    }

    #[test]
    fn order_of_the_records_differs() {
        let (zone, query) = (zone(5), query("web.service.gossip.internal", QTYPE::TYPE(TYPE::A), None));
        let answers: BTreeSet<_> = (0..50_u64)
            .map(|n| zone.answer(&query, Transport::Datagram, n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).unwrap())
            .collect();
        assert!(answers.len() > 20, "{}", answers.len());
    }

    #[test]
    fn near_endpoints_are_the_addresses_and_all_are_services_with_priorities() {
        let (other, far) = (NodeId::from_bytes([2; 16]), NodeId::from_bytes([3; 16]));
        let members = [in_zone(ME, "a", true), in_zone(other, "a", false), in_zone(far, "b", false)];
        let with = |address: &str, tags: &str| {
            let labels = [(PREFER_LABEL, "zone"), (TAGS_LABEL, tags), (WEIGHT_LABEL, "7")];
            let labels = labels.iter().filter(|(_, value)| !value.is_empty());
            let labels = labels.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            Endpoint { labels, ..endpoint("db", address, 5432) }
        };
        let endpoints = [(other, with("10.0.0.2/32", "")), (far, with("10.0.0.3/32", "Primary,eu"))];
        let usable = endpoints.iter().map(|(node, endpoint)| (*node, endpoint));
        let zone = Zone::new("gossip.internal", 7, &members, usable);
        let found = |name: &str, kind| ask(&zone, name, kind).unwrap();
        assert_eq!(found("db.service.gossip.internal", TYPE::A), ["10.0.0.2"]);
        let query = query("db.service.gossip.internal", QTYPE::TYPE(TYPE::SRV), None);
        let reply = zone.answer(&query, Transport::Datagram, 1).unwrap();
        let services = Packet::parse(&reply).unwrap().answers.into_iter().map(|record| match record.rdata {
            RData::SRV(data) => (data.priority, data.weight, data.port),
            other => panic!("{other:?}"),
        });
        assert_eq!(services.collect::<BTreeSet<_>>(), [(1, 7 * 256, 5432), (3, 7 * 256, 5432)].into());
        // The only one with this tag takes the traffic, wherever it is.
        assert_eq!(found("primary.db.service.gossip.internal", TYPE::A), ["10.0.0.3"]);
        assert_eq!(ask(&zone, "replica.db.service.gossip.internal", TYPE::A), Err(RCODE::NameError));
    }

    #[test]
    fn service_with_the_whole_name_comes_before_a_tag() {
        let mut tagged = endpoint("db", "10.0.0.2/32", 1);
        tagged.labels = [(TAGS_LABEL.to_owned(), "primary".to_owned())].into();
        let endpoints = [tagged, endpoint("primary.db", "10.0.0.3/32", 1)];
        let zone = Zone::new("gossip.internal", 7, &[], endpoints.iter().map(|endpoint| (ME, endpoint)));
        assert_eq!(ask(&zone, "primary.db.service.gossip.internal", TYPE::A).unwrap(), ["10.0.0.3"]);
    }

    #[test]
    fn address_with_three_times_the_weight_comes_first_three_times_as_often() {
        let first = |seed: u64| {
            let mut items = vec![("a", 1), ("b", 3)];
            shuffle(&mut items, |(_, weight)| *weight, seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            items[0].0
        };
        let heavy = (1..=4_000).filter(|seed| first(*seed) == "b").count();
        assert!((2_900..=3_100).contains(&heavy), "{heavy} of 4,000");
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn part_for_a_name_answers_as_the_whole_zone(
            told in proptest::collection::vec(("(_?[ab]\\.){0,2}[abA]", "[abc]", "[ab]?", "tcp|udp"), 0..6),
            asked in proptest::collection::vec("(_?[abc]\\.){0,3}(_tcp\\.|_udp\\.)?service", 40),
        ) {
            let (members, mut names) = ([member("swarm1", "10.0.0.1", Status::Ready)], Names::default());
            let endpoints = Vec::from_iter(told.iter().zip(1..).map(|((service, alias, tag, protocol), n)| {
                let mut endpoint = endpoint(service, &format!("10.0.9.{n}/24"), 80);
                (endpoint.aliases, endpoint.ports[0].protocol) = (vec![alias.clone()], protocol.parse().unwrap());
                Endpoint { labels: [(TAGS_LABEL.to_owned(), tag.clone())].into(), ..endpoint }
            }));
            for (at, endpoint) in endpoints.iter().enumerate() {
                names_of(endpoint).for_each(|name| names.insert(name, at));
            }
            let zone = |endpoints: Vec<&Endpoint>| Zone::new("gossip.internal", 7, &members, endpoints.into_iter().map(|endpoint| (ME, endpoint)));
            let whole = zone(endpoints.iter().collect());
            for name in asked {
                let part = Needs::of(&name).endpoints(&names, |at| Some(endpoints[at].clone()));
                let (found, expected) = (zone(part.values().collect()).find(&name), whole.find(&name));
                // `b._udp` is above `_a.b._udp` for the tag `a` of `b`. The part may lack a service `a.b` that hides this tag.
                let is_empty = found == Some(Records { addresses: Vec::new(), targets: Vec::new() });
                let may_differ = is_empty && expected.is_none() && name.ends_with("p.service");
                proptest::prop_assert!(found == expected || may_differ, "{name}: {found:?}, not {expected:?}");
            }
        }

        #[test]
        fn any_bytes_are_answered_or_ignored(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..100)) {
            let _ = zone(1).answer(&bytes, Transport::Datagram, 1);
            let _ = server_failure(&bytes);
        }

        #[test]
        fn damaged_query_is_answered_or_ignored(at in 0_usize..45, byte in proptest::num::u8::ANY) {
            let mut bytes = query("web.service.gossip.internal", QTYPE::ANY, Some(1_000));
            bytes[at] = byte;
            let _ = zone(1).answer(&bytes, Transport::Datagram, 1);
        }
    }

    #[test]
    fn srv_record_has_the_published_port_of_mode_host_at_the_address_of_the_node() {
        let members = [member("swarm1", "10.0.0.1", Status::Ready)];
        for (address, expected) in [("10.0.0.1/32", "8080 0a000001"), ("10.0.9.5/24", "80 0a000905")] {
            let mut web = endpoint("web", address, 8080);
            web.ports[0].target = 80;
            let zone = Zone::new("gossip.internal", 7, &members, [(ME, &web)]);
            assert_eq!(
                ask(&zone, "web.service.gossip.internal", TYPE::SRV),
                Ok(vec![format!("{expected}.addr.gossip.internal")])
            );
        }
    }
}
