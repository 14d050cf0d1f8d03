//! Which nodes get traffic: the one rule for the daemon's lists, DNS, `render`, Consul's API, the mesh, and the names of containers.
//!
//! Among the nodes of one [`Traffic`] class, [`Nearness`](crate::record::near::Nearness) chooses. It also puts nodes behind a broken link last.
//!
//! Lists of endpoints are stricter than the mesh, as their readers cannot try another node: see [`Offer`].
//!
//! A change of the rule goes into the table test here, and into the table in `docs/concepts.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use crate::health::Source;
use crate::record::network::{Endpoint, EndpointState, NetworkId, Protocol};
use crate::record::{Availability, NodeId, Status};
use crate::reserved::Silence;

/// Whether only the watch of its port has taken an endpoint out.
pub fn is_only_silent(state: EndpointState, labels: &BTreeMap<String, String>) -> bool {
    state == EndpointState::Unhealthy && Silence::of(labels).is_some() && Source::of(labels) != Source::Url
}

/// The server behind an endpoint, as a hash. Endpoints with the same server are *alternatives*, such as `primary` and `replica` of one
/// database: while one is enabled, the failing checks of the others are normal.
///
/// Two nodes have no server in common, as an address such as 127.0.0.1 means another machine on each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server(u64);

impl Server {
    /// `ports`: each with its protocol, its published and its target number. `None`: there is no address or no port.
    pub fn new(
        place: (NodeId, NetworkId),
        service: &str,
        addresses: &[impl Hash],
        ports: impl Iterator<Item = (Protocol, u16, u16)>,
    ) -> Option<Self> {
        let ports: BTreeSet<_> =
            ports.map(|(protocol, published, target)| (protocol.word(), published, target)).collect();
        let mut hasher = DefaultHasher::new();
        (place, service, addresses, &ports).hash(&mut hasher);
        (!addresses.is_empty() && !ports.is_empty()).then(|| Self(hasher.finish()))
    }

    /// The server behind an endpoint of this node in this network.
    pub fn of(place: (NodeId, NetworkId), endpoint: &Endpoint) -> Option<Self> {
        let ports = endpoint.ports.iter().map(|port| (port.protocol, port.published, port.target));
        let addresses = Vec::from_iter(endpoint.addresses.iter().map(|cidr| cidr.addr));
        Self::new(place, &endpoint.service.as_ref()?.name, &addresses, ports)
    }
}

/// What decides whether Prometheus scrapes an endpoint.
#[derive(Debug, Clone, Copy)]
pub struct Scraped<'a> {
    /// Its state.
    pub state: EndpointState,
    /// Its task, `SERVICE.SLOT.ID`, if it belongs to a Docker service.
    pub docker_task: Option<&'a str>,
    /// The status of its node.
    pub status: Status,
    /// The availability of its node.
    pub availability: Option<Availability>,
}

impl<'a> Scraped<'a> {
    fn is_in_use(&self) -> bool {
        self.state != EndpointState::Disabled
            && self.status != Status::Left
            && self.availability != Some(Availability::Drain)
    }

    fn slot(&self) -> Option<&'a str> {
        Some(self.docker_task?.rsplit_once('.')?.0)
    }
}

/// The endpoints that should answer. Those that have failed are among them, so that `up == 0` fires. A Docker task is disabled while it
/// starts, and one on a failed node counts until another task serves its slot.
pub fn scrape_targets<'a, T>(all: Vec<(T, Scraped<'a>)>) -> Vec<T> {
    let ready = all.iter().filter(|(_, one)| one.is_in_use() && one.status == Status::Ready);
    let served: BTreeSet<_> = ready.filter_map(|(_, one)| one.slot()).collect();
    let is_replaced =
        |one: &Scraped<'a>| one.status != Status::Ready && one.slot().is_some_and(|slot| served.contains(slot));
    all.into_iter().filter(|(_, one)| one.is_in_use() && !is_replaced(one)).map(|(target, _)| target).collect()
}

/// Whether the endpoints of a node get new connections. A lower class comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// They do.
    Takes,
    /// They probably work, but should get connections only if no endpoint takes them.
    LastResort,
    /// They are probably gone.
    None,
}

/// When DNS, `render` and Consul's API give the enabled endpoints of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Offer {
    /// Whenever they match the question.
    Usable,
    /// Only if no usable endpoint matches it. The node is suspect and has given no reason, so it may just be late. Or only the watch of
    /// its port has taken the endpoint out: servers such as etcd look up their peers before they listen.
    LastResort,
}

impl Offer {
    /// The best offer that an endpoint can have, whatever its node does.
    pub fn of_endpoint(state: EndpointState, labels: &BTreeMap<String, String>) -> Option<Self> {
        match state {
            EndpointState::Enabled => Some(Self::Usable),
            _ => is_only_silent(state, labels).then_some(Self::LastResort),
        }
    }

    /// The answer to a question, from all that match it: the usable ones, or else the last resort.
    pub fn best<T>(mut matching: Vec<T>, offer: impl Fn(&T) -> Self) -> Vec<T> {
        let best = matching.iter().map(&offer).min();
        matching.retain(|item| Some(offer(item)) == best);
        matching
    }
}

/// The answer of a node that is [cut off](crate::reserved::CUT_OFF_KEY), from its usual answer: its own endpoints, as it reaches no others.
///
/// Without an own endpoint the answer stays, because only the port of gossipd may be blocked.
pub fn own_first<T>(mut answer: Vec<T>, is_own: impl Fn(&T) -> bool) -> Vec<T> {
    if answer.iter().any(&is_own) {
        answer.retain(is_own);
    }
    answer
}

/// What a node says when it is asked who serves a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<T> {
    /// These do.
    Found(T),
    /// No endpoint does. Clients may keep this answer, and act on it.
    Denied,
    /// This node knows none, but its lists may be incomplete.
    NotKnownYet,
}

impl<T> Answer<T> {
    /// The answer of a node that has found this in its lists.
    pub fn of(found: Option<T>, is_joined: bool) -> Self {
        match found {
            Some(found) => Self::Found(found),
            None if is_joined => Self::Denied,
            None => Self::NotKnownYet,
        }
    }
}

/// What a node has announced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Announced {
    /// Nothing.
    Nothing,
    /// Its daemon restarts. If the node is suspect meanwhile, its machine is silent.
    Restart,
    /// Its machine shuts down. The node is suspect, and its programs have their grace period.
    Shutdown,
    /// Its disk refuses writes, so it cannot tell that a task has ended.
    CannotStore,
}

impl Announced {
    /// The announcement that counts, if a node has made several.
    pub const fn of(shuts_down: bool, restarts: bool, cannot_store: bool) -> Self {
        match (shuts_down, restarts, cannot_store) {
            (true, _, _) => Self::Shutdown,
            (_, true, _) => Self::Restart,
            (_, _, true) => Self::CannotStore,
            _ => Self::Nothing,
        }
    }
}

/// What the reader knows about the machine of a node that does not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Machine {
    /// Nothing.
    Unknown,
    /// It refuses connections, so only its daemon has ended. That was a moment ago.
    LostDaemon,
    /// It has been without its daemon for a longer time.
    WithoutDaemon,
}

/// What a reader knows about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observed {
    /// Its status.
    pub status: Status,
    /// Its availability.
    pub availability: Option<Availability>,
    /// What it has announced.
    pub announced: Announced,
    /// Its machine.
    pub machine: Machine,
    /// The reader's own node is isolated, so the status of this other node is outdated.
    pub is_cut_off: bool,
}

impl Observed {
    /// A node of which the reader knows only this.
    pub const fn new(status: Status, availability: Option<Availability>) -> Self {
        Self { status, availability, announced: Announced::Nothing, machine: Machine::Unknown, is_cut_off: false }
    }

    /// Whether the node gets new connections.
    pub fn traffic(self) -> Traffic {
        let Self { status, availability, announced, machine, is_cut_off } = self;
        let is_silent = !status.is_up() || status == Status::Suspect && announced == Announced::Restart;
        let is_doubtful = status == Status::Suspect && machine != Machine::LostDaemon;
        if is_cut_off || is_silent && machine != Machine::LostDaemon {
            Traffic::None
        } else if is_doubtful
            || matches!(announced, Announced::Shutdown | Announced::CannotStore)
            || availability == Some(Availability::Drain)
        {
            Traffic::LastResort
        } else {
            Traffic::Takes
        }
    }

    /// When lists have the enabled endpoints of the node; `None`: they do not.
    pub fn offer(self) -> Option<Offer> {
        let is_leaving = matches!(self.announced, Announced::Shutdown | Announced::Restart);
        match self.status {
            _ if self.availability == Some(Availability::Drain) => None,
            Status::Ready => Some(Offer::Usable),
            Status::Suspect if !is_leaving => Some(Offer::LastResort),
            Status::Suspect | Status::Down | Status::Left => None,
        }
    }

    /// Whether open connections to the node stay. Otherwise the mesh ends them, so that their clients do not wait.
    pub fn keeps_connections(self) -> bool {
        self.traffic() != Traffic::None || self.machine != Machine::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternatives_have_the_same_node_service_address_and_port() {
        let server = |node, service, addresses: &[&str], ports: &[u16]| {
            let ports = ports.iter().map(|port| (Protocol::Tcp, *port, *port));
            Server::new((NodeId::from_bytes([node; 16]), NetworkId::HOST), service, addresses, ports)
        };
        let first = server(1, "pg", &["a"], &[1, 2]);
        assert!(first.is_some() && first == server(1, "pg", &["a"], &[2, 1]));
        let others = [
            server(2, "pg", &["a"], &[1, 2]),
            server(1, "db", &["a"], &[1, 2]),
            server(1, "pg", &["b"], &[1, 2]),
            server(1, "pg", &["a"], &[1]),
        ];
        assert!(!others.contains(&first));
        assert_eq!([server(1, "pg", &[], &[1]), server(1, "pg", &["a"], &[])], [None; 2]);
    }

    #[test]
    fn failed_endpoint_is_scraped_unless_it_is_out_of_use_or_a_replaced_task() {
        use EndpointState::{Disabled, Enabled, Unhealthy};
        let one = |state, docker_task, status| Scraped { state, docker_task, status, availability: None };
        let all = vec![
            ("unhealthy", one(Unhealthy, None, Status::Ready)),
            ("suspect", one(Enabled, None, Status::Suspect)),
            ("down", one(Enabled, None, Status::Down)),
            ("left", one(Enabled, None, Status::Left)),
            ("disabled", one(Disabled, None, Status::Ready)),
            ("drained", Scraped { availability: Some(Availability::Drain), ..one(Enabled, None, Status::Ready) }),
            ("replaced", one(Enabled, Some("a.b.1.x"), Status::Down)),
            ("replacement", one(Enabled, Some("a.b.1.y"), Status::Ready)),
            ("lost", one(Enabled, Some("a.b.2.x"), Status::Down)),
            ("starting", one(Disabled, Some("a.b.2.y"), Status::Ready)),
        ];
        assert_eq!(scrape_targets(all), ["unhealthy", "suspect", "down", "replacement", "lost"]);
    }
    use crate::record::near::Nearness;

    #[test]
    fn suspect_node_is_the_last_resort_of_lists_unless_it_is_drained_or_has_announced_its_absence() {
        use Announced::{CannotStore, Nothing, Restart, Shutdown};
        use Availability::{Active, Drain, Pause};
        let rows = [
            (Status::Ready, Active, Restart, Some(Offer::Usable)),
            (Status::Ready, Active, CannotStore, Some(Offer::Usable)),
            (Status::Suspect, Active, Nothing, Some(Offer::LastResort)),
            (Status::Suspect, Pause, Nothing, Some(Offer::LastResort)),
            (Status::Suspect, Active, CannotStore, Some(Offer::LastResort)),
            (Status::Suspect, Drain, Nothing, None),
            (Status::Suspect, Active, Shutdown, None),
            (Status::Suspect, Active, Restart, None),
            (Status::Ready, Drain, Nothing, None),
            (Status::Down, Active, Nothing, None),
            (Status::Left, Active, Nothing, None),
        ];
        for (status, availability, announced, offer) in rows {
            let observed = Observed { announced, ..Observed::new(status, Some(availability)) };
            assert_eq!(observed.offer(), offer, "{observed:?}");
            assert_eq!(offer == Some(Offer::Usable), status.takes_traffic(Some(availability)), "{observed:?}");
        }
        let best = |offers: &[Offer]| Offer::best(offers.to_vec(), |offer| *offer);
        assert_eq!(best(&[Offer::LastResort, Offer::Usable, Offer::Usable]), [Offer::Usable; 2]);
        assert_eq!(best(&[Offer::LastResort; 2]), [Offer::LastResort; 2]);
    }

    #[test]
    fn state_of_a_node_decides_its_traffic_and_its_open_connections() {
        use Status::{Down, Left, Ready, Suspect};
        use Traffic::{LastResort, None, Takes};
        let node = |status| Observed::new(status, Some(Availability::Active));
        let with = |availability, status| Observed::new(status, Some(availability));
        let after = |announced, status| Observed { announced, ..node(status) };
        let on = |machine, status| Observed { machine, ..node(status) };
        let rows = [
            (node(Ready), Takes, true),
            (Observed::new(Ready, Option::None), Takes, true),
            (with(Availability::Pause, Ready), Takes, true),
            (after(Announced::Restart, Ready), Takes, true),
            (on(Machine::LostDaemon, Suspect), Takes, true),
            (on(Machine::LostDaemon, Down), Takes, true),
            (node(Suspect), LastResort, true),
            (with(Availability::Drain, Ready), LastResort, true),
            (with(Availability::Drain, Suspect), LastResort, true),
            (Observed { machine: Machine::LostDaemon, ..with(Availability::Drain, Down) }, LastResort, true),
            (after(Announced::Shutdown, Suspect), LastResort, true),
            (after(Announced::CannotStore, Ready), LastResort, true),
            (on(Machine::WithoutDaemon, Down), None, true),
            (after(Announced::Restart, Suspect), None, false),
            (after(Announced::Shutdown, Down), None, false),
            (node(Down), None, false),
            (with(Availability::Drain, Down), None, false),
            (node(Left), None, false),
            (Observed { is_cut_off: true, ..node(Ready) }, None, false),
        ];
        for (observed, traffic, keeps_connections) in rows {
            assert_eq!(
                (observed.traffic(), observed.keeps_connections()),
                (traffic, keeps_connections),
                "{observed:?}"
            );
        }
        let listed = Status::ALL.iter().filter(|status| status.takes_traffic(Option::None));
        assert_eq!(Vec::from_iter(listed), [&Ready]);

        // A ready node behind a broken link comes last in its class.
        let ([reached, unreached], labels) = ([1, 2].map(|n| NodeId::from_bytes([n; 16])), Default::default());
        let nearness = Nearness::default().with_unreached([unreached]);
        let first = |nodes: &[NodeId]| nearness.priorities(nodes.iter().map(|node| (*node, &labels)))[0] == 0;
        assert_eq!([first(&[unreached, reached]), first(&[unreached])], [false, true]);
    }
}
