//! What the kernel has of the configuration, and the steps that change the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Error, Result};
use tokio::sync::watch;
use tokio::time::Instant;

use super::config::{self, NetworkConfig, Remote};
use super::links::Mtus;
use super::ruleset::{self, Ruleset, Written};
use super::sweeps::Sweeps;
use super::underlay::Daemon;
use super::upkeep::{Upkeep, forwards_packets};
use super::veths::{self, Veths};
use super::worker::Progress;
use super::{CHECK_INTERVAL, RETRY, iptables, keys, links, netlink, notices, return_path, secure_link, separation};
use crate::host::local::Local;
use crate::host::names_link;
use crate::host::tools::{LastError, run_line};
use crate::model::net::Subnet;
use crate::model::problem::Problem;

pub(super) struct Kernel {
    /// The last applied configuration.
    applied: Option<Arc<NetworkConfig>>,
    ruleset: Ruleset,
    sweeps: Sweeps,
    upkeep: Upkeep,
    veths: watch::Receiver<Veths>,
    /// The interfaces of this machine when the mode hairpin was last ordered for the ports of the bridge.
    with_hairpin: Option<(BTreeSet<String>, Veths)>,
    /// The number of all rules of nftables at the last comparison.
    generation: Option<u32>,
    /// Whether `iptables` has tables of its own.
    is_iptables_legacy: bool,
    /// When the configuration has to be compared with the kernel's configuration again.
    comparison_due: Instant,
    /// `nft` has not taken the tables. They may lack the bridge, so the next pass waits for the links.
    needs_links: bool,
}

impl Kernel {
    pub(super) fn new(local: Local, veths: watch::Receiver<Veths>) -> Self {
        Self {
            applied: None,
            ruleset: Ruleset::default(),
            sweeps: Sweeps::new(),
            upkeep: Upkeep::new(local),
            veths,
            with_hairpin: None,
            generation: None,
            is_iptables_legacy: iptables::is_legacy(),
            comparison_due: Instant::now(),
            needs_links: true,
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
            is_news = self.upkeep.next() => is_news,
        }
    }

    /// That of the workers for which a [confirmation](super::confirmations) waits.
    pub(super) fn progress(&self) -> Vec<Progress> {
        vec![self.sweeps.progress(), self.upkeep.progress()]
    }

    pub(super) fn is_comparison_due(&self) -> bool {
        self.comparison_due <= Instant::now()
    }

    /// Orders links and routes with the next pass.
    pub(super) fn request_comparison(&mut self) {
        self.comparison_due = Instant::now();
    }

    /// The public key of the WireGuard device, at the last comparison.
    pub(super) fn key(&self) -> Option<&str> {
        self.upkeep.key.as_deref()
    }

    /// The subnets of these nodes to which no rule may lead yet. The first pass waits for all routes.
    pub(super) fn unrouted(&self, remotes: &BTreeMap<Subnet, Remote>) -> BTreeSet<Subnet> {
        self.applied.as_ref().map(|_| self.upkeep.routes.missing(remotes)).unwrap_or_default()
    }

    /// Whether the links do not follow the configuration yet. A pass is due when they do.
    pub(super) const fn changes_links(&self) -> bool {
        self.upkeep.changes_links()
    }

    /// Whether all links and routes are those of the configuration.
    pub(super) fn has_all_links(&self) -> bool {
        self.upkeep.has_all_links()
    }

    pub(super) const fn mtus(&self) -> Option<Mtus> {
        self.upkeep.mtus
    }

    /// Which firewall keeps paths from being encrypted, and the remedy.
    pub(super) fn blockage(&self) -> Option<String> {
        self.upkeep.blockage(self.applied.as_ref()?)
    }

    /// A table of the operator that would drop the packets of the devices inside the tunnel.
    pub(super) fn narrow_table(&self) -> Option<&str> {
        self.upkeep.narrow_table()
    }

    /// What keeps clients from tasks although the configuration is in force.
    pub(super) fn finding(&self) -> Option<Problem> {
        let config = self.applied.as_ref()?;
        self.upkeep.finding(config).or_else(|| notices::finding(config))
    }

    /// Whether a pass is due: another program may have changed the firewall, or connections have to end. The kernel does not count changes of other tables than
    /// those of nftables, so these are compared each time.
    pub(super) fn needs_look(&mut self) -> bool {
        let Some(config) = &self.applied else { return false };
        if self.is_iptables_legacy {
            self.upkeep.order_iptables(config);
        }
        self.sweeps.is_due()
            || self.upkeep.is_counting_due()
            || !forwards_packets()
            || netlink::generation() != self.generation
    }

    /// Changes what differs from the configuration. Compares it with the kernel's links and routes every [`CHECK_INTERVAL`], and otherwise
    /// with the last configuration only. If another program has changed the firewall, the table is written again then.
    ///
    /// Fails if the tables are not in force. Returns the last error of any other step: jobs and `--wait` do not wait for these steps.
    pub(super) async fn apply(&mut self, config: NetworkConfig, daemon: Option<Daemon>) -> Result<Option<Error>> {
        if config.own.is_none() {
            return Ok(None);
        }
        let mut config = Arc::new(config);
        let is_due = self.is_comparison_due();
        // Read before the rules: a change that comes meanwhile leads to another pass.
        let mut generation = netlink::generation();
        let is_changed = generation != self.generation;
        let are_links_due = self.prepare(&config, daemon, is_due, is_changed).await;
        // This node tells that it encrypts only when its routes have moved.
        if config.secured != self.upkeep.routes.secured {
            Arc::make_mut(&mut config).secured.clone_from(&self.upkeep.routes.secured);
        }

        let is_lost = is_changed && self.ruleset.request_check();
        let is_whole = is_lost || is_due && self.ruleset.needs_check();
        let bridge = separation::bridge(&config.separation, &self.veths.borrow_and_update(), &self.upkeep.hardware);
        let before = if is_whole { None } else { self.applied.as_deref() };
        let others = vec![return_path::table(&config), bridge];
        let written = self.ruleset.write(before, &config, others);
        // Without the bridge, `nft` refuses the tables. The first error names the cause.
        self.needs_links = written.is_err();
        let written = written.map_err(|error| self.upkeep.error().unwrap_or(error))?;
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
        self.generation = generation;

        self.sweeps.end_connections();
        if is_due || is_changed || self.upkeep.is_counting_due() {
            self.upkeep.order_counting(is_changed);
        }
        let interfaces = (veths::interfaces(), self.veths.borrow().clone());
        if self.with_hairpin.replace(interfaces) != self.with_hairpin || are_links_due {
            self.upkeep.order_hairpin();
        }
        let error = self.upkeep.error();
        if error.is_some() {
            self.comparison_due = self.comparison_due.min(Instant::now() + RETRY);
        }
        Ok(error)
    }

    /// Orders the [upkeep](super::upkeep) that is due, and waits for new devices of this node. Returns whether links were due.
    async fn prepare(
        &mut self,
        config: &Arc<NetworkConfig>,
        daemon: Option<Daemon>,
        is_due: bool,
        is_changed: bool,
    ) -> bool {
        let has_new_devices = self.applied().is_none_or(|before| !before.has_devices_of(config));
        let lacks_devices = has_new_devices || self.needs_links;
        let are_links_due = is_due || lacks_devices || !self.upkeep.has_ordered_links(config);
        if is_due || is_changed || has_new_devices || !forwards_packets() {
            self.upkeep.order_iptables(config);
        }
        if has_new_devices {
            // Other nodes use a device as soon as it is up, and Docker or ufw would drop their packets.
            self.upkeep.finish_iptables().await;
        }
        if is_due {
            self.comparison_due = Instant::now() + CHECK_INTERVAL;
        }
        if are_links_due {
            self.upkeep.order_links(config, daemon);
        }
        if lacks_devices {
            // The tables name the bridge and its hardware address, and lead into the tunnels.
            self.upkeep.finish_links().await;
        }
        are_links_due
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
        self.set_applied(Arc::new(config), false);
        true
    }

    /// Ends the connections that the rules of a new configuration have left behind. `was_lost`: the table was gone, so packets went elsewhere.
    fn set_applied(&mut self, config: Arc<NetworkConfig>, was_lost: bool) {
        self.sweeps.update(self.applied.as_deref().filter(|_| !was_lost), &config);
        notices::log(self.applied(), &config);
        self.applied = Some(config);
    }
}

/// Removes everything that the agent has set up on this machine. Returns what was there.
pub(crate) fn cleanup(state_dir: &Path) -> Vec<String> {
    LastError::default().record(&return_path::remove());
    let mut removed = [links::remove(), names_link::remove()].concat();
    for table in
        [format!("inet {}", config::TABLE), format!("inet {}", return_path::TABLE), format!("bridge {}", config::TABLE)]
    {
        if run_line(&format!("nft delete table {table}")).is_ok() {
            removed.push(format!("nftables table {table}"));
        }
    }
    removed.extend(iptables::remove().iter().map(|chain| format!("rule in {chain}")));
    for file in [keys::FILE, secure_link::FILE].map(|name| state_dir.join(name)) {
        if std::fs::remove_file(&file).is_ok() {
            removed.push(file.display().to_string());
        }
    }
    removed
}
