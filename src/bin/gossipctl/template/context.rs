//! The variables of a template.
//!
//! A name that one node chooses gets into the files of all machines, and must not make them invalid there. So the built-in
//! templates use [`ServiceView::config_name`], [`ServiceView::servers`] and [`NodeView::in_hosts`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use gossipd_core::record::wanted::Wanted;
use gossipd_core::reserved::{HOSTS_LABEL, TASK_LABEL, exported_labels};
use gossipd_core::traffic::{Scraped, is_only_silent, scrape_targets};
use minijinja::value::{Serde, Value};
use serde::Serialize;

use super::slips::{record, with_records};
use super::substitutes::Selectors;
use crate::api::{Endpoint, Member, Offer, Port, nearness, tags, weight};
use crate::record::network::{EndpointState, Protocol};
use crate::record::{NodeId, Status};

/// Names that every machine has for itself.
const OWN_NAMES: [&str; 7] =
    ["localhost", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback", "ip6-localnet", "broadcasthost"];

/// Tests serialise it, to compare [`Context::variables`] with what plain MiniJinja would get.
#[derive(Debug, PartialEq)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Context {
    pub(crate) services: Vec<ServiceView>,
    pub(crate) nodes: Vec<NodeView>,
}

#[derive(Debug, PartialEq)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct ServiceView {
    pub(crate) name: String,
    /// The name for nginx and HAProxy: valid, and unique whatever the case.
    pub(crate) config_name: String,
    /// Each port of each usable endpoint. If there is none, those of the [last resort](LastResort). On a node that has an endpoint of
    /// the service, see [`offer_to_peer`].
    pub(crate) endpoints: Vec<EndpointView>,
    /// Those for clients over TCP, each address and port once.
    pub(crate) servers: Vec<EndpointView>,
    /// What Prometheus should scrape: like `servers`, but with the failed ones. See [`Context::with_targets`].
    pub(crate) targets: Vec<EndpointView>,
}

/// An address and port that can take traffic.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct EndpointView {
    address: IpAddr,
    port: u16,
    protocol: Protocol,
    /// Address and port, with brackets around an IPv6 address.
    hostport: String,
    node: String,
    task: String,
    labels: Labels,
    /// 0: it takes traffic of this machine. Others follow, in this order, when those are gone.
    priority: u16,
    /// Its share of the traffic.
    weight: u16,
    #[cfg_attr(test, serde(skip))]
    owner: NodeId,
    /// In lower case, as DNS has them.
    tags: Vec<String>,
}

/// When the lists of a service have an endpoint of the [last resort](Offer::LastResort).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastResort {
    /// If the service has no usable endpoint.
    PerService,
    /// Also if it has a tag that no usable endpoint has, as in DNS: a standby is no substitute for the primary.
    PerTag,
}

/// One port of an endpoint in the lists of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    pub(crate) owner: NodeId,
    pub(crate) service: String,
    place: (IpAddr, u16, Protocol),
    task: String,
    /// It is in `servers`, not in `endpoints`. A peer that starts is in `endpoints` first.
    is_server: bool,
}

impl Listed {
    /// Whether no further list is to get this port.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_server || self.place.2 != Protocol::Tcp
    }
}

impl ServiceView {
    fn variable(&self) -> Value {
        let Self { name, config_name, endpoints, servers, targets } = self;
        let list = |views: &[EndpointView]| Value::from(Vec::from_iter(views.iter().map(EndpointView::variable)));
        let all = list(endpoints);
        let over_tcp = if servers == endpoints { all.clone() } else { list(servers) };
        record([
            ("name", name.as_str().into()),
            ("config_name", config_name.as_str().into()),
            ("endpoints", all),
            ("servers", over_tcp),
            ("targets", list(targets)),
        ])
    }
}

impl EndpointView {
    fn variable(&self) -> Value {
        let Self { address, port, protocol, hostport, node, task, labels, priority, weight, owner: _, tags } = self;
        record([
            ("address", address.to_string().into()),
            ("port", (*port).into()),
            ("protocol", Serde(protocol).into()),
            ("hostport", hostport.as_str().into()),
            ("node", node.as_str().into()),
            ("task", task.as_str().into()),
            ("labels", labels.0.clone()),
            ("priority", (*priority).into()),
            ("weight", (*weight).into()),
            ("tags", Value::from(tags.clone())),
        ])
    }

    fn key(&self) -> (IpAddr, u16, Protocol, &str, &str) {
        (self.address, self.port, self.protocol, &self.node, &self.task)
    }

    /// Whether a template with these selectors would select `other` wherever it selects this endpoint.
    fn is_like(&self, other: &Self, selectors: &Selectors) -> bool {
        let fields = [
            ("address", self.address == other.address),
            ("port", self.port == other.port),
            ("hostport", self.hostport == other.hostport),
            ("node", self.node == other.node),
            ("task", self.task == other.task),
        ];
        self.protocol == other.protocol
            && (!selectors.reads_tags() || BTreeSet::from_iter(&self.tags) == BTreeSet::from_iter(&other.tags))
            && fields.iter().all(|(field, is_equal)| *is_equal || !selectors.tests(field))
            && self.labels.named_by(selectors).eq(other.labels.named_by(selectors))
    }

    fn listed_in(&self, service: &ServiceView, is_server: bool) -> Listed {
        let place = (self.address, self.port, self.protocol);
        Listed { owner: self.owner, service: service.name.clone(), place, task: self.task.clone(), is_server }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct NodeView {
    ip: IpAddr,
    /// Whether other machines may take this node's address for its host name.
    pub(crate) in_hosts: bool,
    #[serde(flatten)]
    pub(crate) member: Member,
    // These replace the fields of `member` with the same names.
    labels: Labels,
    daemon_labels: Labels,
    metadata: Labels,
}

/// Labels or metadata: the only maps of gossipd whose keys may be missing.
#[derive(Debug, Clone, Serialize)]
#[serde(transparent)]
pub(super) struct Labels(Value);

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.map() == other.map()
    }
}

impl Labels {
    fn map(&self) -> Option<&BTreeMap<String, String>> {
        self.0.downcast_object_ref()
    }

    fn of(map: &BTreeMap<String, String>) -> Self {
        Self(Value::from_object(map.clone()))
    }

    fn named_by<'a>(&'a self, selectors: &'a Selectors) -> impl Iterator<Item = (&'a String, &'a String)> {
        let all = self.map().into_iter().flatten();
        all.filter(|(key, value)| selectors.names_label(key, value))
    }

    /// MiniJinja passes a `Value` on as it is. All other maps have keys and values of its own type.
    pub(super) fn is(value: &Value) -> bool {
        value.downcast_object_ref::<BTreeMap<String, String>>().is_some()
    }
}

fn hostname(member: &Member) -> String {
    member.hostname.clone().unwrap_or_else(|| member.id.to_string())
}

/// Makes 0 the lowest priority of the list. Proxies refuse a service that has only endpoints that follow others.
fn from_zero(mut endpoints: Vec<EndpointView>) -> Vec<EndpointView> {
    let lowest = endpoints.iter().map(|endpoint| endpoint.priority).min().unwrap_or_default();
    endpoints.iter_mut().for_each(|endpoint| endpoint.priority -= lowest);
    endpoints
}

/// The usable ones of these views, and the last resort where none is usable, sorted.
fn best<'a>(
    offered: impl Iterator<Item = &'a (Offer, EndpointView)> + Clone,
    last_resort: LastResort,
) -> Vec<EndpointView> {
    let best = Offer::best(offered.clone().collect(), |(offer, _)| *offer);
    let mut views: Vec<_> = best.iter().map(|(_, view)| view.clone()).collect();
    if last_resort == LastResort::PerTag {
        let served: BTreeSet<_> = best.iter().flat_map(|(_, view)| &view.tags).collect();
        let needed = offered.filter(|(_, view)| view.tags.iter().any(|tag| !served.contains(tag)));
        views.extend(needed.map(|(_, view)| view.clone()));
    }
    views.sort_by(|a, b| (a.address, a.port, &a.task).cmp(&(b.address, b.port, &b.task)));
    views
}

/// The list of a service on the node `me`, which is cut off. Endpoints with a [substitute](super::substitutes) on that node become
/// fallbacks. A template that knows no fallbacks does not get them.
fn with_substitutes(views: &[EndpointView], me: NodeId, selectors: &Selectors) -> Vec<EndpointView> {
    let own: Vec<_> = views.iter().filter(|view| view.owner == me).collect();
    let mut kept = Vec::new();
    for view in views {
        let has_substitute = view.owner != me && own.iter().any(|own| view.is_like(own, selectors));
        if !has_substitute {
            kept.push(view.clone());
        } else if selectors.reads_priority() {
            kept.push(EndpointView { priority: view.priority.saturating_add(1), ..view.clone() });
        }
    }
    kept
}

/// The list of a service without the lower priority that a broken link gives to endpoints without a substitute. If a template selects
/// the primary, its list would otherwise have only a fallback, and nginx refuses the whole file for that.
///
/// `unreached`: the nodes behind broken links within this node's region.
fn with_irreplaceable_first(
    views: &[EndpointView],
    unreached: &BTreeSet<NodeId>,
    selectors: &Selectors,
) -> Vec<EndpointView> {
    let mut adapted = views.to_vec();
    for view in adapted.iter_mut().filter(|view| unreached.contains(&view.owner)) {
        let alike: Vec<_> = views.iter().filter(|other| view.is_like(other, selectors)).collect();
        if alike.iter().all(|other| unreached.contains(&other.owner)) {
            view.priority -= alike.iter().map(|other| other.priority).min().unwrap_or_default();
        }
    }
    adapted
}

/// The offer of an endpoint to another member of its service. A member that restarts stays a peer: if each change of the list restarts
/// the members, they would otherwise restart each other without end.
fn offer_to_peer(endpoint: &Endpoint, owner: &Member) -> Option<Offer> {
    if !is_only_silent(endpoint.state, &endpoint.labels) {
        return endpoint.offer(owner);
    }
    Endpoint { state: EndpointState::Enabled, ..endpoint.clone() }.offer(owner)
}

/// One view for each port of the endpoint.
fn views(endpoint: &Endpoint, owner: &Member, priority: u16) -> Vec<EndpointView> {
    let task = endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string());
    let Some(cidr) = endpoint.cidrs().next() else { return Vec::new() };
    let labels = Labels::of(&exported_labels(&endpoint.labels));
    let view = |port: &Port| EndpointView {
        address: cidr.addr,
        port: port.at(cidr.addr, Some(owner)),
        protocol: port.protocol,
        hostport: SocketAddr::new(cidr.addr, port.at(cidr.addr, Some(owner))).to_string(),
        node: hostname(owner),
        task: task.clone(),
        labels: labels.clone(),
        priority,
        weight: weight(&endpoint.labels),
        owner: owner.id,
        tags: tags(&endpoint.labels).map(str::to_lowercase).collect(),
    };
    endpoint.ports.iter().map(view).collect()
}

/// The endpoints of each wanted name, which is `SERVICE` or `TAG.SERVICE`. Without names, those of each service.
fn by_name<'a, 'b>(
    endpoints: impl Iterator<Item = &'a Endpoint>,
    wanted: impl Iterator<Item = &'b str>,
) -> BTreeMap<String, Vec<&'a Endpoint>> {
    let wanted = Vec::from_iter(wanted);
    let tagged = wanted.iter().filter_map(|name| Wanted::as_tag(name)).map(|tagged| tagged.service);
    let read: BTreeSet<_> = tagged.chain(wanted.iter().copied()).collect();
    let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for endpoint in endpoints {
        if let Some(service) = &endpoint.service
            && (read.is_empty() || read.contains(service.name.as_str()))
        {
            by_service.entry(service.name.clone()).or_default().push(endpoint);
        }
    }
    if wanted.is_empty() {
        return by_service;
    }

    let meant = |name: &str| {
        let wanted = Wanted::of(name, |name| by_service.contains_key(name));
        let all = by_service.get(wanted.service).into_iter().flatten().copied();
        (name.to_owned(), all.filter(|endpoint| wanted.includes(wanted.service, &endpoint.labels)).collect())
    };
    wanted.into_iter().map(meant).collect()
}

/// Names for configuration files: `svc/x` becomes `svc-x`. If several names differ in nothing else, all but one get a suffix,
/// which does not depend on the other names.
fn config_names(names: &[String]) -> Vec<String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let valid = |name: &str| -> String { name.chars().map(|c| if is_valid(c) { c } else { '-' }).collect() };
    // Names that need no change keep theirs.
    let is_plain = |name: &String| name.chars().all(|c| is_valid(c) && !c.is_ascii_uppercase());
    if names.iter().all(is_plain) {
        return names.to_vec();
    }

    let mut taken: BTreeSet<_> = names.iter().filter(|name| is_plain(name)).cloned().collect();
    let unique = |name: &String| {
        let hash = gossipd_core::reserved::fnv1a_32(name.bytes());
        let mut found = valid(name);
        while !is_plain(name) && !taken.insert(found.to_lowercase()) {
            found = format!("{found}-{hash:08x}");
        }
        found
    };
    names.iter().map(unique).collect()
}

/// Whether `/etc/hosts` of other machines may have this name: not one that they use for themselves, nor one of a domain that
/// the cluster does not own.
fn is_in_hosts(member: &Member, domain: &str) -> bool {
    let name = hostname(member).to_lowercase();
    let is_own_name =
        OWN_NAMES.contains(&name.as_str()) || name.starts_with("localhost.") || name.ends_with(".localhost");
    let is_foreign =
        name.contains('.') && !name.strip_suffix(&domain.to_lowercase()).is_some_and(|own| own.ends_with('.'));
    member.labels.contains_key(HOSTS_LABEL) || !(is_own_name || is_foreign)
}

impl Context {
    /// [`Context::select`] for a template that names no tags.
    #[cfg(test)]
    pub(crate) fn new<'a>(
        members: impl Iterator<Item = &'a Member>,
        endpoints: impl Iterator<Item = &'a Endpoint>,
        wanted: &[String],
        domain: &str,
    ) -> Self {
        Self::select(members, endpoints, wanted, domain, LastResort::PerService)
    }

    /// The services that have endpoints, or that are wanted. All lists are sorted, so the same state gives the same text.
    /// `members` are as the event stream has them: without measurements, which change without an event and would change the
    /// text. `domain` is that of the cluster's own names.
    pub(crate) fn select<'a>(
        members: impl Iterator<Item = &'a Member>,
        endpoints: impl Iterator<Item = &'a Endpoint>,
        wanted: &[String],
        domain: &str,
        last_resort: LastResort,
    ) -> Self {
        let members: Vec<_> = members.collect();
        let owners: BTreeMap<_, _> = members.iter().map(|member| (member.id, *member)).collect();
        let by_service = by_name(endpoints, wanted.iter().map(String::as_str));
        let near = nearness(members.iter().copied());
        let offered = |all: &[(&Endpoint, &Member)], offer_of: fn(&Endpoint, &Member) -> Option<Offer>| {
            let mut offered = Vec::new();
            for offer in [Offer::Usable, Offer::LastResort] {
                let alike =
                    Vec::from_iter(all.iter().filter(|(endpoint, owner)| offer_of(endpoint, owner) == Some(offer)));
                let priorities = near.priorities(alike.iter().map(|(endpoint, _)| (endpoint.node, &endpoint.labels)));
                let views = alike
                    .iter()
                    .zip(priorities)
                    .flat_map(|((endpoint, owner), priority)| views(endpoint, owner, priority));
                offered.extend(views.map(|view| (offer, view)));
            }
            offered
        };
        let names: Vec<_> = by_service.keys().cloned().collect();
        let services = by_service.into_iter().zip(config_names(&names)).map(|((name, all), config_name)| {
            let all = Vec::from_iter(all.into_iter().filter_map(|one| Some((one, *owners.get(&one.node)?))));
            let for_clients = offered(&all, Endpoint::offer);
            let lists_peers = all.iter().any(|(_, owner)| owner.is_self)
                && all.iter().any(|(endpoint, _)| is_only_silent(endpoint.state, &endpoint.labels));
            let for_peers = lists_peers.then(|| offered(&all, offer_to_peer));
            let endpoints = best(for_peers.as_ref().unwrap_or(&for_clients).iter(), last_resort);
            let mut servers = best(for_clients.iter().filter(|(_, view)| view.protocol == Protocol::Tcp), last_resort);
            servers.dedup_by_key(|server| (server.address, server.port));
            ServiceView { name, config_name, endpoints, servers: from_zero(servers), targets: Vec::new() }
        });
        let services = services.collect();
        let present = members.into_iter().filter(|member| member.status != Status::Left);
        let view = |member: &Member| {
            let member = Member { hostname: Some(hostname(member)), ..member.clone() };
            NodeView {
                ip: member.address.ip(),
                in_hosts: is_in_hosts(&member, domain),
                labels: Labels::of(&member.labels),
                daemon_labels: Labels::of(&member.daemon_labels),
                metadata: Labels::of(&member.metadata),
                member,
            }
        };
        let mut nodes: Vec<_> = present.map(view).collect();
        nodes.sort_by(|a, b| (&a.member.hostname, a.member.id).cmp(&(&b.member.hostname, b.member.id)));
        Self { services, nodes }
    }

    /// The context as a template gets it. Services are many, so they do not take the way through serde.
    pub(super) fn variables(&self) -> Value {
        let services = Vec::from_iter(self.services.iter().map(ServiceView::variable));
        record([("services", services.into()), ("nodes", with_records(Serde(&self.nodes).into()))])
    }

    /// This context with the `targets` of its services. Few templates read them.
    pub(crate) fn with_targets<'a>(mut self, endpoints: impl Iterator<Item = &'a Endpoint>) -> Self {
        let owners: BTreeMap<_, _> = self.nodes.iter().map(|node| (node.member.id, &node.member)).collect();
        let described = |endpoint: &'a Endpoint| {
            let owner = *owners.get(&endpoint.node)?;
            let docker_task = endpoint.task.as_deref().filter(|_| endpoint.labels.contains_key(TASK_LABEL));
            let scraped =
                Scraped { state: endpoint.state, docker_task, status: owner.status, availability: owner.availability };
            Some((views(endpoint, owner, 0), scraped))
        };
        let mut by_name = by_name(endpoints, self.services.iter().map(|service| service.name.as_str()));

        for service in &mut self.services {
            let all = by_name.remove(&service.name).into_iter().flatten().filter_map(described);
            let views = scrape_targets(all.collect()).into_iter().flatten();
            service.targets = views.filter(|view| view.protocol == Protocol::Tcp).collect();
            service.targets.sort_by(|a, b| a.key().cmp(&b.key()));
            service.targets.dedup_by_key(|target| (target.address, target.port));
        }
        self
    }

    /// This context, where each service that has lost all endpoints keeps those of other nodes that `former` has.
    pub(crate) fn with_lost_services(self, former: &Self) -> Self {
        let me = self.nodes.iter().find(|node| node.member.is_self).map(|node| hostname(&node.member));
        let of_others = |endpoints: &[EndpointView]| {
            from_zero(endpoints.iter().filter(|endpoint| Some(&endpoint.node) != me.as_ref()).cloned().collect())
        };
        let mut services: BTreeMap<_, _> =
            self.services.into_iter().map(|service| (service.name.clone(), service)).collect();
        for ServiceView { name, endpoints, servers, targets, .. } in &former.services {
            let (endpoints, servers) = (of_others(endpoints), of_others(servers));
            if !endpoints.is_empty() && services.get(name).is_none_or(|present| present.endpoints.is_empty()) {
                services.insert(
                    name.clone(),
                    ServiceView {
                        name: name.clone(),
                        config_name: String::new(),
                        endpoints,
                        servers,
                        targets: targets.clone(),
                    },
                );
            }
        }
        let names = config_names(&services.keys().cloned().collect::<Vec<_>>());
        let services =
            services.into_values().zip(names).map(|(service, config_name)| ServiceView { config_name, ..service });
        Self { services: services.collect(), nodes: self.nodes }
    }

    /// What a template gets instead of this context; `None`: this node is not cut off, and reaches all members of its region.
    pub(super) fn adapted_to(&self, selectors: &Selectors) -> Option<Self> {
        let members = || self.nodes.iter().map(|node| &node.member);
        let me = members().find(|member| member.is_self)?;
        let unreached = members().filter(|member| member.is_unreached() && member.region() == me.region());
        let unreached: BTreeSet<_> = unreached.map(|member| member.id).collect();
        if !me.is_cut_off() && unreached.is_empty() {
            return None;
        }

        let adapt = |views: &[EndpointView]| {
            let views = with_irreplaceable_first(views, &unreached, selectors);
            if me.is_cut_off() { with_substitutes(&views, me.id, selectors) } else { views }
        };
        let services = self.services.iter().map(|service| ServiceView {
            name: service.name.clone(),
            config_name: service.config_name.clone(),
            endpoints: adapt(&service.endpoints),
            servers: adapt(&service.servers),
            targets: service.targets.clone(),
        });
        Some(Self { services: services.collect(), nodes: self.nodes.clone() })
    }

    /// The endpoints of some nodes.
    pub(crate) fn listed(&self, of: impl Fn(&NodeId) -> bool + Copy) -> impl Iterator<Item = Listed> {
        self.services.iter().flat_map(move |service| {
            let endpoints = service.endpoints.iter().map(|view| view.listed_in(service, false));
            let servers = service.servers.iter().map(|view| view.listed_in(service, true));
            endpoints.chain(servers).filter(move |listed| of(&listed.owner))
        })
    }

    /// This context without the endpoints, services and nodes that are new: `former` does not have them, and they have not `returned`.
    /// An endpoint that both have is as in
    /// `former`, so that the text of a template does not differ because of its labels. Only its priority is the present one: the nearest
    /// endpoints may be gone.
    pub(crate) fn without_new(&self, former: &Self, returned: &BTreeSet<Listed>) -> Self {
        let services = self.services.iter().filter_map(|service| {
            let known =
                former.services.get(former.services.binary_search_by(|known| known.name.cmp(&service.name)).ok()?)?;
            let both = |known: &[EndpointView], present: &[EndpointView], is_server| {
                if known == present {
                    return from_zero(present.to_vec());
                }
                let known: BTreeMap<_, _> = known.iter().map(|view| (view.key(), view)).collect();
                let kept = present.iter().filter_map(|view| match known.get(&view.key()) {
                    Some(known) => Some(EndpointView { priority: view.priority, ..(*known).clone() }),
                    None => returned.contains(&view.listed_in(service, is_server)).then(|| view.clone()),
                });
                from_zero(kept.collect())
            };
            Some(ServiceView {
                name: service.name.clone(),
                config_name: service.config_name.clone(),
                endpoints: both(&known.endpoints, &service.endpoints, false),
                servers: both(&known.servers, &service.servers, true),
                targets: service.targets.clone(),
            })
        });
        let known: BTreeSet<_> = former.nodes.iter().map(|node| node.member.id).collect();
        let nodes = self.nodes.iter().filter(|node| known.contains(&node.member.id)).cloned();
        Self { services: services.collect(), nodes: nodes.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_for_configuration_files_are_valid_and_unique_whatever_the_case() {
        let named = |names: &[&str]| config_names(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(named(&["Web", "api.v1", "svc/x"]), ["Web", "api.v1", "svc-x"]);
        assert_eq!(named(&["WEB", "Web", "web"]), ["WEB-9214d4b1", "Web-72645431", "web"]);
        let many = named(&["A b", "Web", "a b", "a-b", "a/b", "web", "web-72645431"]);
        let folded: BTreeSet<_> = many.iter().map(|name| name.to_lowercase()).collect();
        assert_eq!((folded.len(), many[3].as_str()), (7, "a-b"));
        // The name does not change with services that differ.
        assert_eq!(named(&["Web", "other", "web"])[0], named(&["WEB", "Web", "web"])[1]);
    }

    #[test]
    fn host_names_of_other_domains_need_a_label_of_a_manager() {
        let with = |name: &str, labels: &[(&str, &str)]| {
            let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            is_in_hosts(&Member { hostname: Some(name.to_owned()), labels, ..crate::fake::member() }, "gossip.internal")
        };
        for (name, expected) in [
            ("swarm1", true),
            ("db.node.gossip.internal", true),
            ("localhost", false),
            ("LOCALHOST.localdomain", false),
            ("ip6-loopback", false),
            ("a.localhost", false),
            ("registry.example.org", false),
        ] {
            assert_eq!(with(name, &[]), expected, "{name}");
            assert!(with(name, &[(HOSTS_LABEL, "")]), "{name}");
        }
    }
}
