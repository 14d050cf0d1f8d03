//! What the kernel has of the configuration, and the steps that change the difference.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, Error, Result};
use tokio::sync::watch;
use tokio::time::Instant;

use super::config::{self, NetworkConfig, Place, SECURE, TUNNEL};
use super::other_firewalls::OtherFirewalls;
use super::return_path::{self, ReturnPaths};
use super::ruleset::{self, Ruleset, Written};
use super::sweeps::Sweeps;
use super::underlay::{Daemon, Underlay};
use super::veths::{self, Veths};
use super::worker::Progress;
use super::{CHECK_INTERVAL, RETRY, iptables, links, netlink, notices, separation, wireguard};
use crate::host::local::Local;
use crate::host::names_link;
use crate::host::tools::{batch, run_line};
use crate::model::problem::Problem;

/// The setting with which this machine forwards packets.
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

pub(super) struct Kernel {
    vxlan_id: u32,
    local: Local,
    /// The last applied configuration.
    applied: Option<Arc<NetworkConfig>>,
    ruleset: Ruleset,
    sweeps: Sweeps,
    veths: watch::Receiver<Veths>,
    /// The interfaces of this machine when all ports of the bridge last had the mode hairpin.
    with_hairpin: Option<(BTreeSet<String>, Veths)>,
    /// The hardware address of the bridge.
    hardware: String,
    /// The number of all rules of nftables at the last comparison.
    generation: Option<u32>,
    /// Whether `iptables` has tables of its own.
    is_iptables_legacy: bool,
    other_firewalls: OtherFirewalls,
    /// When the configuration has to be compared with the kernel's configuration again.
    comparison_due: Instant,
}

impl Kernel {
    pub(super) fn new(vxlan_id: u32, local: Local, veths: watch::Receiver<Veths>) -> Self {
        Self {
            vxlan_id,
            local,
            applied: None,
            ruleset: Ruleset::default(),
            sweeps: Sweeps::new(),
            veths,
            with_hairpin: None,
            hardware: String::new(),
            generation: None,
            is_iptables_legacy: iptables::is_legacy(),
            other_firewalls: OtherFirewalls::default(),
            comparison_due: Instant::now(),
        }
    }

    pub(super) fn applied(&self) -> Option<&NetworkConfig> {
        self.applied.as_deref()
    }

    /// Returns when a worker has a result, or the interfaces of containers change: whether a pass is due. The future may be dropped.
    pub(super) async fn next(&mut self) -> bool {
        tokio::select! {
            // Fails if this node has no engine.
            Ok(()) = self.veths.changed() => true,
            () = self.sweeps.next() => false,
        }
    }

    /// That of the workers for which a [confirmation](super::confirmations) waits.
    pub(super) fn progress(&self) -> Vec<Progress> {
        vec![self.sweeps.progress()]
    }

    pub(super) fn is_comparison_due(&self) -> bool {
        self.comparison_due <= Instant::now()
    }

    /// Makes the next pass read links and routes.
    pub(super) fn request_comparison(&mut self) {
        self.comparison_due = Instant::now();
    }

    /// What keeps clients from tasks although the configuration is in force.
    pub(super) fn finding(&self) -> Option<Problem> {
        let config = self.applied.as_ref()?;
        self.other_firewalls.finding(config).or_else(|| notices::finding(config))
    }

    /// Sets up links and routes. A step that fails holds back no other step.
    fn apply_links(&mut self, config: &NetworkConfig, own: Place, daemon: Option<Daemon>) -> Result<()> {
        let mut done = links::ensure_bridge(own.subnet, &self.hardware).map(|hardware| self.hardware = hardware);
        let underlay = Underlay::find(own.address, daemon);
        let tunnels = underlay.and_then(|found| links::ensure_tunnels(config, self.vxlan_id, own.subnet, found));
        done = done.and(tunnels.map(|mtu| self.local.set_tunnel_mtu(mtu)));
        if config.is_encrypted {
            done = done.and(wireguard::set_peers(config, TUNNEL));
        } else if config.has_secure_link {
            done = done.and(wireguard::set_peers(config, SECURE));
        }
        for link in config.tunnels() {
            done = done.and(links::ensure_entries(config, link));
        }
        done.and(ReturnPaths::read(config).and_then(|present| batch("ip", &present.change(config))))
    }

    /// Whether a pass is due: another program may have changed the firewall, or connections have to end. The kernel does not count changes of other tables than
    /// those of nftables, so these are compared at once.
    pub(super) fn needs_look(&self) -> bool {
        let Some((config, subnet)) = self.applied.as_ref().and_then(|config| Some((config, config.subnet()?))) else {
            return false;
        };
        if self.is_iptables_legacy {
            // The next pass reports an error.
            let _ = iptables::accept_packets(subnet, config);
        }
        self.sweeps.is_due()
            || self.other_firewalls.is_due()
            || !forwards_packets()
            || netlink::generation() != self.generation
    }

    /// Changes what differs from the configuration. Compares it with the kernel's links and routes every [`CHECK_INTERVAL`], and otherwise
    /// with the last configuration only: when a host is gone, connections wait for the new rules. If another program has changed the
    /// firewall, the table is written again then.
    ///
    /// Fails if the tables are not in force. Returns the error of any other step: jobs and `--wait` do not wait for these steps.
    pub(super) fn apply(&mut self, config: NetworkConfig, daemon: Option<Daemon>) -> Result<Option<Error>> {
        let Some(own) = config.own else { return Ok(None) };
        let is_due = self.is_comparison_due();
        // Read before the rules: a change that comes meanwhile leads to another pass.
        let mut generation = netlink::generation();
        let is_changed = generation != self.generation;
        let are_links_due = is_due || !self.applied.as_ref().is_some_and(|before| before.has_links_of(&config));
        let mut done = forward_packets();
        if are_links_due || is_changed {
            // Before packets come through a new link.
            done = done.and(iptables::accept_packets(own.subnet, &config));
        }
        if are_links_due {
            done = done.and(self.apply_links(&config, own, daemon));
        }
        if done.is_err() {
            self.comparison_due = Instant::now() + RETRY;
        } else if are_links_due {
            self.comparison_due = Instant::now() + CHECK_INTERVAL;
        }
        let is_lost = is_changed && self.ruleset.request_check();
        let is_whole = is_lost || is_due && self.ruleset.needs_check();
        let bridge = separation::bridge(&config.separation, &self.veths.borrow_and_update(), &self.hardware);
        let before = if is_whole { None } else { self.applied.as_deref() };
        let others = vec![return_path::table(&config), bridge];
        // Without the bridge, `nft` refuses the tables. The first error names the cause.
        let written = match self.ruleset.write(before, &config, others) {
            Ok(written) => written,
            Err(error) => return done.and(Err(error)),
        };
        if written == Written::Whole {
            self.sweeps.reset();
        }
        if written != Written::Nothing {
            // Then no other program has changed anything, and there is no reason to look.
            let with_own = generation.map(|before| before.wrapping_add(1));
            if netlink::generation() == with_own {
                generation = with_own;
            }
        }
        if is_lost || self.applied() != Some(&config) {
            self.set_applied(config, is_lost);
        }
        self.sweeps.end_connections();
        self.generation = generation;
        if is_due || is_changed || self.other_firewalls.is_due() {
            self.other_firewalls.look(is_changed);
        }
        let interfaces = (veths::interfaces(), self.veths.borrow().clone());
        if are_links_due || self.with_hairpin.as_ref() != Some(&interfaces) {
            let allowed = links::allow_hairpin();
            self.with_hairpin = allowed.is_ok().then_some(interfaces);
            done = done.and(allowed);
        }
        Ok(done.err())
    }

    /// Writes a configuration that differs from the last one only in tasks of other nodes. Returns whether it has done so: else that
    /// needs [`Self::apply`].
    pub(super) fn apply_tasks(&mut self, config: NetworkConfig) -> bool {
        let before = self.applied.as_ref().filter(|_| netlink::generation() == self.generation);
        let Some(written) = before.and_then(|before| ruleset::write_tasks(before, &config)) else { return false };
        if written != Written::Nothing {
            // If another program has written, too, the next look finds another number.
            self.generation = self.generation.map(|before| before.wrapping_add(1));
        }
        self.set_applied(config, false);
        true
    }

    /// Ends the connections that the rules of a new configuration have left behind. `was_lost`: the table was gone, so packets went elsewhere.
    fn set_applied(&mut self, config: NetworkConfig, was_lost: bool) {
        let config = Arc::new(config);
        self.sweeps.update(self.applied.as_deref().filter(|_| !was_lost), &config);
        notices::log(self.applied(), &config);
        self.applied = Some(config);
    }
}

/// Whether this machine forwards packets. The reload of a firewall may end that.
fn forwards_packets() -> bool {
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

/// Removes everything that the agent has set up on this machine. Returns what was there.
pub(crate) fn cleanup() -> Vec<String> {
    let _ = return_path::remove();
    let mut removed = [links::remove(), names_link::remove()].concat();
    for table in
        [format!("inet {}", config::TABLE), format!("inet {}", return_path::TABLE), format!("bridge {}", config::TABLE)]
    {
        if run_line(&format!("nft delete table {table}")).is_ok() {
            removed.push(format!("nftables table {table}"));
        }
    }
    removed.extend(iptables::remove().iter().map(|chain| format!("rule in {chain}")));
    removed
}
