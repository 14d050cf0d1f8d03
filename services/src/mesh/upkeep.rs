//! What the mesh has in the kernel beside its tables: links and routes, the rules among those of `iptables`, the ports of the bridge. And the
//! look at other firewalls.
//!
//! Each part runs programs that read all rules or all interfaces of the machine, so each has a [`Worker`]. A pass waits only for the
//! devices of this node. Rules that need the route to another node come with a later pass ([`Routes`]).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow};
use tokio::time::Instant;

use super::config::{NetworkConfig, Place, Remote, SECURE, TUNNEL};
use super::links::Mtus;
use super::other_firewalls::OtherFirewalls;
use super::return_path::ReturnPaths;
use super::underlay::{Daemon, Underlay};
use super::worker::{Progress, Worker};
use super::{iptables, keys, links, wireguard};
use crate::host::local::Local;
use crate::host::tools::{LastError, batch, run_line};
use crate::model::net::Subnet;
use crate::model::problem::Problem;

/// The setting with which this machine forwards packets.
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
/// How long packets are counted after a change of the firewall.
const COUNTING: Duration = Duration::from_secs(5);

/// In the order in which their errors are told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Iptables,
    Links,
    Hairpin,
}

enum Done {
    Iptables(Result<()>),
    Links(Result<()>, Linked),
    Hairpin(Result<()>),
    Counted(OtherFirewalls),
}

/// The links after an order.
struct Linked {
    config: Arc<NetworkConfig>,
    /// The hardware address of the bridge.
    hardware: String,
    /// The public key of the WireGuard device.
    key: Option<String>,
    mtus: Option<Mtus>,
}

/// The routes to other nodes on which rules can rely: they are set up, and no open order removes them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Routes {
    addresses: BTreeMap<Subnet, IpAddr>,
    /// See [`NetworkConfig::secured`].
    pub(super) secured: BTreeSet<Subnet>,
}

impl Routes {
    fn of(config: &NetworkConfig) -> Self {
        let addresses = config.remotes.iter().map(|(subnet, remote)| (*subnet, remote.address)).collect();
        Self { addresses, secured: config.secured.clone() }
    }

    /// Keeps those that an order keeps.
    fn retain(&mut self, order: &NetworkConfig) {
        self.addresses.retain(|subnet, address| order.remotes.get(subnet).is_some_and(|to| to.address == *address));
        self.secured.retain(|subnet| order.secured.contains(subnet));
    }

    /// The subnets of these nodes that have no route.
    pub(super) fn missing(&self, remotes: &BTreeMap<Subnet, Remote>) -> BTreeSet<Subnet> {
        let missing = remotes.iter().filter(|(subnet, remote)| self.addresses.get(subnet) != Some(&remote.address));
        missing.map(|(subnet, _)| *subnet).collect()
    }
}

pub(super) struct Upkeep {
    iptables: Worker<Arc<NetworkConfig>, Done>,
    links: Worker<(Arc<NetworkConfig>, Option<Daemon>), Done>,
    hairpin: Worker<(), Done>,
    /// The order: whether the firewall has changed.
    counters: Worker<bool, Done>,
    /// When to count again after a change of the firewall.
    counting_due: Option<Instant>,
    other_firewalls: OtherFirewalls,
    /// The hardware address of the bridge.
    pub(super) hardware: String,
    /// The public key of the WireGuard device.
    pub(super) key: Option<String>,
    /// None: the tunnel has not been set up yet.
    pub(super) mtus: Option<Mtus>,
    pub(super) routes: Routes,
    /// The last order for the links.
    ordered: Arc<NetworkConfig>,
    /// The number of the last order that changes links, until it is carried out.
    change: Option<usize>,
    /// A pass has waited for news, but has computed its configuration before.
    has_news: bool,
    errors: BTreeMap<Part, String>,
}

/// What the worker for links knows.
struct Links {
    local: Local,
    hardware: String,
    mtus: Option<Mtus>,
}

impl Upkeep {
    pub(super) fn new(local: Local) -> Self {
        let mut own = Links { local, hardware: String::new(), mtus: None };
        let at_start = OtherFirewalls::at_start();
        let mut other_firewalls = at_start.clone();
        let mut unread = LastError::default();
        Self {
            iptables: Worker::new(|config: Arc<NetworkConfig>| {
                let accept = || config.subnet().map_or(Ok(()), |subnet| iptables::accept_packets(subnet, &config));
                Done::Iptables(forward_packets().and(accept()))
            }),
            links: Worker::new(move |(config, daemon): (Arc<NetworkConfig>, _)| {
                let done = config.own.map_or(Ok(()), |place| own.apply(&config, place, daemon));
                let key = wireguard_link(&config).and_then(|link| wireguard::private_key(link).ok()?);
                let key = key.as_ref().map(keys::public);
                Done::Links(done, Linked { config, hardware: own.hardware.clone(), key, mtus: own.mtus })
            }),
            hairpin: Worker::new(|()| Done::Hairpin(links::allow_hairpin())),
            counters: Worker::new(move |is_changed| {
                unread.record(&other_firewalls.look(is_changed));
                Done::Counted(other_firewalls.clone())
            }),
            counting_due: None,
            other_firewalls: at_start,
            hardware: String::new(),
            key: None,
            mtus: None,
            routes: Routes::default(),
            ordered: Arc::default(),
            change: None,
            has_news: false,
            errors: BTreeMap::new(),
        }
    }

    pub(super) fn order_iptables(&mut self, config: &Arc<NetworkConfig>) {
        self.iptables.order(Arc::clone(config));
    }

    pub(super) async fn finish_iptables(&mut self) {
        if let Some(done) = self.iptables.finish().await {
            self.take(done);
        }
    }

    pub(super) fn order_links(&mut self, config: &Arc<NetworkConfig>, daemon: Option<Daemon>) {
        self.links.order((Arc::clone(config), daemon));
        if !self.has_ordered_links(config) {
            self.change = Some(self.links.progress().ordered);
        }
        self.routes.retain(config);
        self.ordered = Arc::clone(config);
    }

    pub(super) fn has_ordered_links(&self, config: &NetworkConfig) -> bool {
        self.ordered.has_links_of(config)
    }

    /// Whether an order that changes links is open. Its end is news.
    pub(super) const fn changes_links(&self) -> bool {
        self.change.is_some()
    }

    /// Whether the last order for the links is carried out, without an error.
    pub(super) fn has_all_links(&self) -> bool {
        !self.changes_links() && !self.errors.contains_key(&Part::Links)
    }

    pub(super) async fn finish_links(&mut self) {
        if let Some(done) = self.links.finish().await {
            self.has_news |= self.take(done);
        }
    }

    pub(super) fn order_hairpin(&mut self) {
        self.hairpin.order(());
    }

    /// See [`OtherFirewalls::look`].
    pub(super) fn order_counting(&mut self, is_changed: bool) {
        let is_changed = is_changed || self.counters.waiting == Some(true);
        self.counting_due = is_changed.then(|| Instant::now() + COUNTING);
        self.counters.order(is_changed);
    }

    pub(super) fn is_counting_due(&self) -> bool {
        self.counting_due.is_some_and(|due| due <= Instant::now())
    }

    /// Returns when a worker has a result: whether that changes a table, an error or a finding. The future may be dropped.
    pub(super) async fn next(&mut self) -> bool {
        if std::mem::take(&mut self.has_news) {
            return true;
        }
        let done = tokio::select! {
            done = self.iptables.next() => done,
            done = self.links.next() => done,
            done = self.hairpin.next() => done,
            done = self.counters.next() => done,
        };
        self.take(done)
    }

    /// A new task cannot reach itself before its port of the bridge has the mode hairpin.
    pub(super) fn progress(&self) -> Progress {
        self.hairpin.progress()
    }

    /// The first error among the last results.
    pub(super) fn error(&self) -> Option<Error> {
        self.errors.values().next().map(|error| anyhow!("{error}"))
    }

    /// See [`OtherFirewalls::finding`].
    pub(super) fn finding(&self, config: &NetworkConfig) -> Option<Problem> {
        self.other_firewalls.finding(config)
    }

    /// See [`OtherFirewalls::blockage`].
    pub(super) fn blockage(&self, config: &NetworkConfig) -> Option<String> {
        self.other_firewalls.blockage(config)
    }

    /// See [`OtherFirewalls::narrow`].
    pub(super) fn narrow_table(&self) -> Option<&str> {
        self.other_firewalls.narrow.as_deref()
    }

    /// Returns whether the result is news.
    fn take(&mut self, done: Done) -> bool {
        match done {
            Done::Iptables(result) => self.note(Part::Iptables, result),
            Done::Hairpin(result) => self.note(Part::Hairpin, result),
            Done::Links(result, linked) => {
                let is_news = self.take_links(linked);
                self.note(Part::Links, result) || is_news
            }
            Done::Counted(counted) => {
                !std::mem::replace(&mut self.other_firewalls, counted).has_found_same(&self.other_firewalls)
            }
        }
    }

    /// Returns whether they are news.
    fn take_links(&mut self, Linked { config, hardware, key, mtus }: Linked) -> bool {
        let mut routes = Routes::of(&config);
        routes.retain(&self.ordered);
        let has_ended = self.change.take_if(|order| *order <= self.links.progress().finished).is_some();
        let is_news =
            has_ended || (&routes, &hardware, &key, mtus) != (&self.routes, &self.hardware, &self.key, self.mtus);
        (self.routes, self.hardware, self.key, self.mtus) = (routes, hardware, key, mtus);
        is_news
    }

    /// Returns whether the part has begun or ended to fail.
    fn note(&mut self, part: Part, result: Result<()>) -> bool {
        match result {
            Ok(()) => self.errors.remove(&part).is_some(),
            Err(error) => self.errors.insert(part, format!("{error:#}")).is_none(),
        }
    }
}

impl Links {
    /// Sets up links and routes. A step that fails holds back no other step.
    fn apply(&mut self, config: &NetworkConfig, own: Place, daemon: Option<Daemon>) -> Result<()> {
        let mut done = links::ensure_bridge(own.subnet, &self.hardware).map(|hardware| self.hardware = hardware);
        done = done.and(Underlay::find(own.address, daemon).and_then(|underlay| {
            let tunnels = links::ensure_tunnels(config, own.subnet, underlay);
            let mtus = self.mtus.insert(Mtus::of(config, underlay));
            self.local.set_tunnel_mtu(mtus.of_tasks(config));
            tunnels
        }));
        if let Some(link) = wireguard_link(config) {
            done = done.and(wireguard::set_peers(config, link));
        }
        for link in config.tunnels() {
            done = done.and(links::ensure_entries(config, link));
        }
        done.and(ReturnPaths::read().and_then(|present| batch("ip", &present.change(config))))
    }
}

/// The WireGuard device of a configuration.
fn wireguard_link(config: &NetworkConfig) -> Option<&'static str> {
    if config.is_encrypted { Some(TUNNEL) } else { config.has_secure_link.then_some(SECURE) }
}

/// Whether this machine forwards packets. The reload of a firewall may end that.
pub(super) fn forwards_packets() -> bool {
    std::fs::read_to_string(FORWARDING).is_ok_and(|value| value.trim() == "1")
}

/// Lets this machine forward packets, as Docker does.
fn forward_packets() -> Result<()> {
    if forwards_packets() {
        return Ok(());
    }
    // Else this machine would forward packets between all its networks.
    if run_line("iptables -w -P FORWARD DROP").is_err() {
        tracing::warn!("this machine now forwards packets between its networks, as there is no iptables to stop it");
    }
    tracing::info!("sysctl net.ipv4.ip_forward=1");
    std::fs::write(FORWARDING, "1").with_context(|| format!("cannot write {FORWARDING}"))
}
