//! Members and endpoints as the nodes, services and checks of Consul. Pure.
//!
//! The [last resort](Offer::LastResort) of a service is passing, and so is the check `serfHealth` of its node. In answers about all
//! services, the other instances of that node are critical by their own checks.
//!
//! While this node is cut off, the instances of other nodes are critical in the same way if [an own instance](own_first) matches the question.
//! Without `passing`, the client may select by tags itself, as Traefik and fabio do. Then the own instances must have all tags of the other one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gossipd_core::reserved::LABEL_PREFIX;
use gossipd_core::traffic::own_first;
use serde_json::{Value, json};

use super::query::{Query, Route};
use crate::api::{CHECK_FAILURE_LABEL, Endpoint, Member, Offer, tags, weight};
use crate::record::network::{EndpointId, EndpointState, Protocol};
use crate::record::{NodeId, Status};

/// The output of the check of a node that is suspect or down.
const NOT_LIVE: &str = "Agent not live or unreachable";
/// The value of a label with this prefix is a tag.
const TAG_PREFIX: &str = "consul.tag.";

struct Node {
    member: Member,
    /// Unique: clients match checks to nodes by it.
    name: String,
    meta: BTreeMap<String, String>,
}

/// One port of an endpoint.
struct Instance {
    node: NodeId,
    id: String,
    service: String,
    address: IpAddr,
    port: u16,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    weight: u16,
    state: EndpointState,
    failure: String,
    offer: Option<Offer>,
    /// Its node is back with a new start, and has not told yet whether the endpoint still exists.
    is_outdated: bool,
}

/// The instances of an answer whose checks do not follow from the status of their nodes.
#[derive(Default)]
struct Exceptions<'a> {
    /// They pass although their nodes are suspect: by node and id.
    last_resort: BTreeMap<NodeId, BTreeSet<&'a str>>,
    /// They are critical although their nodes are ready, as this node is cut off and has an instance of its own.
    substituted: BTreeSet<(NodeId, &'a str)>,
}

impl<'a> Exceptions<'a> {
    /// `matching`: all instances that match the question.
    fn among(matching: impl Iterator<Item = (&'a Node, &'a Instance)>, query: &Query) -> Self {
        let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (node, instance) in matching {
            if let Some(offer) = instance.offer {
                by_service.entry(instance.service.to_lowercase()).or_default().push((offer, node, instance));
            }
        }

        let mut exceptions = Self::default();
        for offered in by_service.into_values() {
            let best = Offer::best(offered, |(offer, ..)| *offer);
            let kept = own_first(best.clone(), |(_, node, _)| node.member.is_cut_off());
            let kept_tags: BTreeSet<_> = kept.iter().flat_map(|(.., instance)| &instance.tags).collect();
            for (.., instance) in best {
                if query.passing || instance.tags.iter().all(|tag| kept_tags.contains(tag)) {
                    exceptions.substituted.insert((instance.node, instance.id.as_str()));
                }
            }
            for &(offer, _, instance) in &kept {
                exceptions.substituted.remove(&(instance.node, instance.id.as_str()));
                if offer == Offer::LastResort {
                    exceptions.last_resort.entry(instance.node).or_default().insert(instance.id.as_str());
                }
            }
        }
        exceptions
    }

    fn is_substituted(&self, instance: &Instance) -> bool {
        self.substituted.contains(&(instance.node, instance.id.as_str()))
    }

    fn node_checks(&self, node: &Node) -> Vec<Value> {
        node.checks(self.last_resort.contains_key(&node.member.id))
    }

    fn instance_checks(&self, (node, instance): (&Node, &Instance)) -> Vec<Value> {
        let chosen = self.last_resort.get(&instance.node);
        let is_passed_over = chosen.is_some_and(|chosen| !chosen.contains(instance.id.as_str()));
        instance.checks(node, is_passed_over || self.is_substituted(instance))
    }
}

/// Names an endpoint in its network.
pub(super) type Key = (NodeId, EndpointId);

pub(super) const fn key(endpoint: &Endpoint) -> Key {
    (endpoint.node, endpoint.id)
}

/// Members and endpoints with their new values. `None`: it is gone.
#[derive(Default)]
pub(super) struct Changes {
    pub members: BTreeMap<NodeId, Option<Member>>,
    pub endpoints: BTreeMap<Key, Option<Endpoint>>,
}

impl Changes {
    pub(super) fn of<'a>(
        members: impl Iterator<Item = &'a Member>,
        endpoints: impl Iterator<Item = &'a Endpoint>,
    ) -> Self {
        Self {
            members: members.map(|member| (member.id, Some(member.clone()))).collect(),
            endpoints: endpoints.map(|endpoint| (key(endpoint), Some(endpoint.clone()))).collect(),
        }
    }
}

/// What [`Changes`] may have changed in the answers.
#[derive(Default)]
pub(super) struct Touched {
    /// Answers name this node, and sort by their distance from it.
    own: bool,
    nodes: bool,
    /// In lower case.
    services: BTreeSet<String>,
    /// The names of the services, or their tags.
    tags: bool,
}

impl Touched {
    pub(super) fn concerns(&self, query: &Query) -> bool {
        let any = self.nodes || !self.services.is_empty();
        self.own
            || match &query.route {
                Route::HealthOfService(name) | Route::ChecksOfService(name) | Route::Service(name) => {
                    self.services.contains(name)
                }
                Route::Services if query.tags.is_empty() && query.node_meta.is_empty() => self.tags,
                Route::Services | Route::Checks(_) | Route::ChecksOfNode(_) | Route::Node(_) => any,
                Route::Nodes | Route::Agent => self.nodes,
                Route::Datacenters | Route::Leader | Route::MissingKey => false,
            }
    }
}

#[derive(Default)]
pub(super) struct Catalog {
    datacenter: String,
    /// `--udp-ports`.
    udp_ports: bool,
    own: Option<NodeId>,
    nodes: BTreeMap<NodeId, Node>,
    /// The nodes that want each name, in lower case.
    namesakes: BTreeMap<String, BTreeSet<NodeId>>,
    endpoints: BTreeMap<Key, Endpoint>,
    /// By the names of their services in lower case.
    instances: BTreeMap<String, BTreeMap<Key, Vec<Instance>>>,
}

fn wanted_name(member: &Member) -> String {
    member.hostname.clone().unwrap_or_else(|| member.id.to_string())
}

fn service_of(endpoint: &Endpoint) -> Option<String> {
    endpoint.service.as_ref().map(|service| service.name.to_lowercase())
}

fn instances<'a>(
    endpoint: &'a Endpoint,
    owner: Option<&Member>,
    udp_ports: bool,
) -> Option<impl Iterator<Item = Instance> + use<'a>> {
    let (service, labels) = (endpoint.service.as_ref()?, &endpoint.labels);
    let address = endpoint.cidrs().map(|cidr| cidr.addr).min_by_key(IpAddr::is_ipv6)?;
    // A port without a server is critical, even if DNS lists it as a last resort.
    let offer = owner.and_then(|owner| endpoint.offer(owner)).filter(|_| endpoint.state == EndpointState::Enabled);
    let is_outdated = endpoint.owner_down_since.is_some() && owner.is_some_and(|owner| owner.status.is_up());
    let public = || labels.iter().filter(|(key, _)| !key.starts_with(LABEL_PREFIX));
    let tag = |(key, value): (&String, &String)| {
        if key.starts_with(TAG_PREFIX) { value.clone() } else { format!("{key}={value}") }
    };
    // An instance has no protocol, and clients connect to it with TCP.
    let has_tcp = endpoint.ports.iter().any(|port| port.protocol == Protocol::Tcp);
    let ports = endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp || !has_tcp || udp_ports);
    let ports = ports.map(|port| port.at(address, owner)).chain(endpoint.ports.is_empty().then_some(0));
    Some(BTreeSet::from_iter(ports).into_iter().map(move |port| Instance {
        node: endpoint.node,
        id: format!("{}-{port}", endpoint.id),
        service: service.name.clone(),
        address,
        port,
        tags: tags(labels).map(str::to_owned).chain(public().map(tag)).collect(),
        meta: public().map(|(key, value)| (key.clone(), value.clone())).collect(),
        weight: weight(labels),
        state: endpoint.state,
        failure: labels.get(CHECK_FAILURE_LABEL).cloned().unwrap_or_default(),
        offer,
        is_outdated,
    }))
}

impl Catalog {
    pub(super) fn of(all: Changes, datacenter: &str, udp_ports: bool) -> Self {
        let mut catalog = Self { datacenter: datacenter.to_owned(), udp_ports, ..Self::default() };
        catalog.change(all);
        catalog
    }

    pub(super) fn change(&mut self, Changes { members, mut endpoints }: Changes) -> Touched {
        let nodes = self.change_nodes(members);
        let own = self.own.is_some_and(|own| nodes.contains(&own));
        for node in &nodes {
            let of_node = self.endpoints.range((*node, EndpointId::from_bytes([0; 16]))..);
            for (key, endpoint) in of_node.take_while(|(key, _)| key.0 == *node) {
                endpoints.entry(*key).or_insert_with(|| Some(endpoint.clone()));
            }
        }
        let versions = endpoints.iter().flat_map(|(key, new)| self.endpoints.get(key).into_iter().chain(new));
        let services: BTreeSet<_> = versions.filter_map(service_of).collect();
        let before: Vec<_> = services.iter().map(|service| self.tags_of(service)).collect();
        endpoints.into_iter().for_each(|(key, new)| self.change_endpoint(key, new));
        let tags = services.iter().zip(before).any(|(service, before)| self.tags_of(service) != before);
        Touched { own, nodes: !nodes.is_empty(), services, tags }
    }

    /// Returns the nodes that have changed, also by their names.
    fn change_nodes(&mut self, members: BTreeMap<NodeId, Option<Member>>) -> BTreeSet<NodeId> {
        let (mut changed, mut names): (BTreeSet<_>, _) = (members.keys().copied().collect(), BTreeSet::new());
        for (id, member) in members {
            if let Some(name) = self.nodes.remove(&id).map(|old| wanted_name(&old.member).to_lowercase()) {
                self.namesakes.entry(name.clone()).or_default().remove(&id);
                names.insert(name);
            }
            let Some(member) = member.filter(|member| member.status != Status::Left) else { continue };
            let name = wanted_name(&member).to_lowercase();
            self.namesakes.entry(name.clone()).or_default().insert(id);
            names.insert(name);
            self.own = if member.is_self { Some(id) } else { self.own };
            let meta = member.daemon_labels.clone().into_iter().chain(member.labels.clone()).collect();
            self.nodes.insert(id, Node { member, name: String::new(), meta });
        }
        for name in names {
            changed.extend(self.give_name(&name));
        }
        changed
    }

    /// Of the nodes that want a name, the running node that has joined last gets it. The others add their ids. Returns all of them.
    fn give_name(&mut self, name: &str) -> BTreeSet<NodeId> {
        let ids = self.namesakes.remove(name).unwrap_or_default();
        let members = ids.iter().filter_map(|id| self.nodes.get(id)).map(|node| &node.member);
        let first =
            members.min_by_key(|member| Reverse((member.status.is_up(), &member.joined_at))).map(|member| member.id);
        let last_word = name.rsplit_once('-').and_then(|(_, word)| word.parse().ok());
        // Such a name belongs to the node with that id.
        let first = first.filter(|_| last_word.is_none_or(|id| !self.nodes.contains_key(&id)));
        for id in &ids {
            self.nodes.entry(*id).and_modify(|node| {
                let wanted = wanted_name(&node.member);
                node.name = if Some(*id) == first { wanted } else { format!("{wanted}-{id}") };
            });
        }
        self.namesakes.extend((!ids.is_empty()).then(|| (name.to_owned(), ids.clone())));
        ids
    }

    fn change_endpoint(&mut self, key: Key, new: Option<Endpoint>) {
        if let Some(service) = self.endpoints.remove(&key).as_ref().and_then(service_of)
            && self.instances.get_mut(&service).is_some_and(|all| all.remove(&key).is_some() && all.is_empty())
        {
            self.instances.remove(&service);
        }
        let Some(new) = new else { return };
        let owner = self.nodes.get(&new.node).map(|node| &node.member);
        if let Some((service, instances)) =
            service_of(&new).zip(owner.and_then(|owner| instances(&new, Some(owner), self.udp_ports)))
        {
            self.instances.entry(service).or_default().insert(key, instances.collect());
        }
        self.endpoints.insert(key, new);
    }

    fn instances_of(&self, service: &str) -> impl Iterator<Item = &Instance> + use<'_> {
        self.instances.get(service).into_iter().flat_map(BTreeMap::values).flatten()
    }

    /// What the list of all services says about one of them: its spellings, alone and with each tag.
    fn tags_of(&self, service: &str) -> BTreeSet<(String, Option<String>)> {
        let tags = self
            .instances_of(service)
            .flat_map(|instance| instance.tags.iter().map(Some).chain([None]).map(|tag| (&instance.service, tag)));
        BTreeSet::from_iter(tags).into_iter().map(|(name, tag)| (name.clone(), tag.cloned())).collect()
    }

    pub(super) fn answer(&self, query: &Query) -> Value {
        let (datacenter, own) = (self.datacenter.as_str(), self.own());
        let of_service = |name: &String| self.select(query, self.instances_of(name));
        let all = || self.select(query, self.instances.values().flat_map(BTreeMap::values).flatten());
        let nodes = || {
            let mut nodes: Vec<_> = self.nodes.values().filter(|node| node.fits(query)).collect();
            nodes.sort_by_key(|node| self.rank(query, node));
            nodes.into_iter()
        };
        let named = |name: &String| nodes().find(|node| node.name.to_lowercase() == *name || node.uuid() == *name);
        let on = |id: NodeId| all().filter(move |(_, instance)| instance.node == id);
        match &query.route {
            Route::HealthOfService(name) => {
                let exceptions = Exceptions::among(of_service(name), query);
                Value::from_iter(of_service(name).filter_map(|(node, instance)| {
                    let checks = [exceptions.node_checks(node), exceptions.instance_checks((node, instance))].concat();
                    let is_listed = !query.passing || checks.iter().all(|check| has_state(check, "passing"));
                    is_listed.then(
                        || json!({ "Node": node.json(datacenter, "Meta"), "Service": instance.json(), "Checks": checks }),
                    )
                }))
            }
            Route::Checks(state) => {
                let exceptions = Exceptions::among(all(), query);
                let of_nodes = nodes().flat_map(|node| exceptions.node_checks(node));
                let checks = of_nodes.chain(all().flat_map(|found| exceptions.instance_checks(found)));
                checks.filter(|check| state == "any" || has_state(check, state)).collect()
            }
            Route::ChecksOfService(name) => {
                let exceptions = Exceptions::among(of_service(name), query);
                let checks =
                    |(node, instance): (&Node, &Instance)| instance.checks(node, exceptions.is_substituted(instance));
                of_service(name).flat_map(checks).collect()
            }
            Route::ChecksOfNode(name) => Value::from_iter(named(name).into_iter().flat_map(|node| {
                let exceptions = Exceptions::among(all(), query);
                let of_instances = on(node.member.id).flat_map(|found| exceptions.instance_checks(found));
                Vec::from_iter(exceptions.node_checks(node).into_iter().chain(of_instances))
            })),
            Route::Services => {
                let mut services = BTreeMap::<_, BTreeSet<_>>::new();
                all().for_each(|(_, instance)| services.entry(&instance.service).or_default().extend(&instance.tags));
                json!(services)
            }
            Route::Service(name) => {
                of_service(name).map(|(node, instance)| instance.with_node(node, datacenter)).collect()
            }
            Route::Nodes => nodes().map(|node| node.json(datacenter, "Meta")).collect(),
            Route::Node(name) => {
                json!(named(name).map(|node| {
                    let services = on(node.member.id).map(|(_, instance)| (&instance.id, instance.json()));
                    json!({ "Node": node.json(datacenter, "Meta"), "Services": BTreeMap::from_iter(services) })
                }))
            }
            Route::Datacenters => json!([datacenter]),
            Route::Leader => json!(own.map(|own| own.member.address)),
            Route::Agent => json!(own.map(|own| json!({
                "Config": { "Datacenter": datacenter, "NodeName": own.name, "NodeID": own.uuid(), "Server": false },
                "Member": { "Name": own.name, "Addr": own.member.address.ip(), "Port": own.member.address.port() },
                "Meta": own.meta,
            }))),
            Route::MissingKey => Value::Null,
        }
    }

    fn own(&self) -> Option<&Node> {
        self.nodes.get(&self.own?)
    }

    fn select<'a>(
        &'a self,
        query: &Query,
        all: impl Iterator<Item = &'a Instance>,
    ) -> std::vec::IntoIter<(&'a Node, &'a Instance)> {
        let has_tags = |instance: &&Instance| {
            query.tags.iter().all(|tag| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
        };
        let with_node =
            |instance: &'a Instance| Some((self.nodes.get(&instance.node).filter(|node| node.fits(query))?, instance));
        let mut selected: Vec<_> = all.filter(has_tags).filter_map(with_node).collect();
        selected.sort_by_key(|(node, instance)| (self.rank(query, node), &instance.id));
        selected.into_iter()
    }

    /// Measured round trips would change the order, and so wake clients, all the time.
    fn rank<'a>(&self, query: &Query, node: &'a Node) -> (Option<[bool; 4]>, &'a str) {
        let (own, other) = (self.own().filter(|_| query.near).map(|own| &own.member), &node.member);
        let far = |own: &Member| {
            [other.is_unreached(), other.region() != own.region(), other.zone() != own.zone(), !other.is_self]
        };
        (own.map(far), &node.name)
    }
}

fn has_state(check: &Value, state: &str) -> bool {
    check.get("Status").is_some_and(|status| status == state)
}

/// `failure`: why the check is critical.
fn check(node: &Node, of: Option<&Instance>, [id, name, kind]: [&str; 3], failure: Option<&str>) -> Value {
    let well = if id == "serfHealth" { "Agent alive and reachable" } else { "" };
    let (notes, output) = if kind == "maintenance" { (failure, None) } else { (None, failure) };
    json!({
        "Node": node.name, "CheckID": id, "Name": name, "Type": kind, "Definition": {}, "CreateIndex": 1, "ModifyIndex": 1,
        "Status": failure.map_or("passing", |_| "critical"), "Notes": notes.unwrap_or_default(), "Output": output.unwrap_or(well),
        "ServiceID": of.map_or("", |instance| &instance.id), "ServiceName": of.map_or("", |instance| &instance.service),
        "ServiceTags": of.map_or(&[][..], |instance| &instance.tags),
    })
}

const fn families(address: IpAddr) -> [&'static str; 2] {
    if address.is_ipv4() { ["lan_ipv4", "wan_ipv4"] } else { ["lan_ipv6", "wan_ipv6"] }
}

impl Node {
    fn fits(&self, query: &Query) -> bool {
        query.node_meta.iter().all(|(key, value)| self.meta.get(key) == Some(value))
    }

    fn uuid(&self) -> String {
        let digits =
            |(at, byte): (usize, &u8)| format!("{}{byte:02x}", if [4, 6, 8, 10].contains(&at) { "-" } else { "" });
        self.member.id.as_bytes().iter().enumerate().map(digits).collect()
    }

    fn json(&self, datacenter: &str, meta: &str) -> Value {
        let address = self.member.address.ip();
        let tagged = BTreeMap::from_iter(["lan", "wan"].into_iter().chain(families(address)).map(|tag| (tag, address)));
        json!({
            "ID": self.uuid(), "Node": self.name, "Address": address, "Datacenter": datacenter, "TaggedAddresses": tagged,
            meta: self.meta, "CreateIndex": 1, "ModifyIndex": 1,
        })
    }

    fn checks(&self, has_last_resort: bool) -> Vec<Value> {
        let Member { status, availability, spec, .. } = &self.member;
        // Each check tells one cause for which the node takes no traffic.
        let drain = (!Status::Ready.takes_traffic(*availability)).then(|| {
            let reason =
                spec.iter().find(|entry| entry.field == "availability").and_then(|entry| entry.reason.as_deref());
            check(self, None, ["_node_maintenance", "Node Maintenance Mode", "maintenance"], reason.or(Some("drained")))
        });
        let failure = (!status.takes_traffic(None) && !has_last_resort).then_some(NOT_LIVE);
        drain.into_iter().chain([check(self, None, ["serfHealth", "Serf Health Status", ""], failure)]).collect()
    }
}

impl Instance {
    fn json(&self) -> Value {
        let tagged = BTreeMap::from(
            families(self.address).map(|tag| (tag, json!({ "Address": self.address, "Port": self.port }))),
        );
        json!({
            "ID": self.id, "Service": self.service, "Tags": self.tags, "Address": self.address, "TaggedAddresses": tagged,
            "Meta": self.meta, "Port": self.port, "Weights": { "Passing": self.weight, "Warning": 1 }, "EnableTagOverride": false,
            "Proxy": { "MeshGateway": {}, "Expose": {} }, "Connect": {}, "CreateIndex": 1, "ModifyIndex": 1,
        })
    }

    /// The flat form of the catalog.
    fn with_node(&self, node: &Node, datacenter: &str) -> Value {
        let (Value::Object(of_node), Value::Object(own)) = (node.json(datacenter, "NodeMeta"), self.json()) else {
            return Value::Null;
        };
        let own = own.into_iter().filter(|(key, _)| !key.ends_with("Index")).chain([("Kind".to_owned(), json!(""))]);
        own.map(|(key, value)| (format!("Service{}", key.replace("Service", "Name")), value)).chain(of_node).collect()
    }

    /// Each instance has a check of its own: fabio drops instances without a check. `is_passed_over`: the check of its node
    /// passes, but the instance should get no traffic.
    fn checks(&self, node: &Node, is_passed_over: bool) -> Vec<Value> {
        let disabled = (!matches!(self.state, EndpointState::Enabled | EndpointState::Unhealthy)).then(|| {
            let id = format!("_service_maintenance:{}", self.id);
            check(node, Some(self), [&id, "Service Maintenance Mode", "maintenance"], Some("disabled"))
        });
        let (id, name) = (format!("service:{}", self.id), format!("Service '{}' check", self.service));
        let failure = match self.state {
            EndpointState::Unhealthy => Some(self.failure.as_str()),
            EndpointState::Enabled if is_passed_over || self.is_outdated => Some(NOT_LIVE),
            _ => None,
        };
        disabled.into_iter().chain([check(node, Some(self), [&id, &name, "ttl"], failure)]).collect()
    }
}
