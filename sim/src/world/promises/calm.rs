//! Which hosts and paths no fault has touched, and since when.
//!
//! A host is *quiet* while its node runs as a member, and no fault slows it or its packets. Two quiet hosts are *connected* while no
//! fault is between them, and they can find each other: one knows the address of the other, or of a host that is connected to it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::deadlines::Deadlines;
use crate::scenario::plan::{Effect, Fault, Path, What};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::Row;

/// A round of gossip carries some tens of spec entries, and each entry is in several rounds.
const ENTRY_US: u64 = 10_000;

/// What a fault may do to the lists of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    /// Nothing: nodes have to bear it without any sign in their lists.
    Nothing,
    /// Its hosts cannot store.
    Disk,
    /// It ends processes. The hosts show whether they run.
    Process,
    /// It slows or silences its hosts, or its path.
    Silence,
}

/// A fault that has begun.
#[derive(Debug)]
pub(super) struct Disturbance {
    pub(super) fault: Fault,
    pub(super) harm: Harm,
    pub(super) from_us: u64,
    pub(super) to_us: Option<u64>,
}

impl Disturbance {
    pub(super) fn hits(&self, host: HostId) -> bool {
        self.fault.hosts.contains(&host.index())
    }

    /// Whether it is on one of two hosts, or between them.
    pub(super) fn is_between(&self, one: HostId, other: HostId) -> bool {
        match &self.fault.what {
            What::Net { path, .. } => {
                path.affects(one.index(), other.index()) || path.affects(other.index(), one.index())
            }
            _ => self.hits(one) || self.hits(other),
        }
    }

    /// The path on which it drops all packets, unless it has ended or has breaks.
    pub(super) const fn lasting_cut(&self) -> Option<&Path> {
        let is_steady = self.to_us.is_none() && self.fault.flap.is_none();
        match &self.fault.what {
            What::Net { path, effect } if is_steady && effect.is_cut() && !path.udp_only => Some(path),
            _ => None,
        }
    }

    pub(super) fn lasts_after(&self, us: u64) -> bool {
        self.to_us.is_none_or(|to_us| to_us > us)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Calm {
    pub(super) disturbances: Vec<Disturbance>,
    /// When a process has last started or stopped on each host.
    pub(super) turnover_us: BTreeMap<HostId, u64>,
    /// The addresses of members that each host has had, and since when.
    addresses: BTreeMap<HostId, BTreeMap<SocketAddr, u64>>,
    /// When each host has first listed a member at an address.
    pub(super) listed_at_us: BTreeMap<(HostId, SocketAddr), u64>,
    connected_since_us: BTreeMap<(HostId, HostId), u64>,
    /// The process of each host that has announced a shutdown, and the process that has begun to say goodbye.
    pub(super) shutdowns: BTreeMap<HostId, u64>,
    pub(super) goodbyes: BTreeMap<HostId, Goodbye>,
}

/// A node leaves, or announces a restart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goodbye {
    pub(super) process: u64,
    pub(super) at_us: u64,
    /// The announced window; 0 for a leave.
    pub(super) window_us: u64,
}

/// The calm of the world at one time.
pub(super) struct Look {
    pub(super) deadlines: Deadlines,
    /// The quiet hosts, and since when they are.
    pub(super) quiet: BTreeMap<HostId, u64>,
    /// The connected pairs in both orders, and since when they are.
    pub(super) connected: BTreeMap<(HostId, HostId), u64>,
    /// What the spec entries of the run may add to the spread of an entry.
    pub(super) queue_us: u64,
    /// All running nodes have been connected for the time to settle, and no other node has stopped in that time.
    pub(super) is_settled: bool,
}

impl Look {
    /// The time for a change to spread. Beside a fault, the change may first take a way that fails.
    pub(super) const fn grace_us(&self) -> u64 {
        if self.is_settled { self.deadlines.spread_us } else { self.deadlines.settle_us }
    }

    /// When an observer has to show what `other` has had since `since_us`; none: they are not connected.
    pub(super) fn due_us(&self, observer: HostId, other: HostId, since_us: u64) -> Option<u64> {
        let connected_us = self.connected.get(&(observer, other))?;
        Some((connected_us + self.deadlines.settle_us).max(since_us + self.grace_us()))
    }
}

const fn harm_of(what: &What) -> Harm {
    match what {
        What::Clock { .. } | What::HostilePackets { .. } | What::ForgedSpecs { .. } => Harm::Nothing,
        What::Net { effect: Effect::Duplicate { .. } | Effect::Replay { .. } | Effect::Mtu { .. }, .. } => {
            Harm::Nothing
        }
        What::Disk { .. } => Harm::Disk,
        What::Kill { .. } | What::Crash { .. } | What::Reboot | What::Leave => Harm::Process,
        _ => Harm::Silence,
    }
}

impl World {
    // ---- what happens --------------------------------------------------------------------------------------------

    /// A fault begins or ends.
    pub(crate) fn note_disturbance(&mut self, fault: &Fault, begins: bool) {
        let (now_us, all) = (self.now_us(), &mut self.promises.calm.disturbances);
        if begins && self.promises.are_judged {
            all.push(Disturbance { fault: fault.clone(), harm: harm_of(&fault.what), from_us: now_us, to_us: None });
        } else {
            all.iter_mut().filter(|known| known.fault.id == fault.id).for_each(|known| known.to_us = Some(now_us));
        }
    }

    pub(super) fn note_turnover(&mut self, host: HostId) {
        self.promises.calm.turnover_us.insert(host, self.now_us());
    }

    pub(in crate::world) fn note_shutdown(&mut self, host: HostId) {
        self.promises.calm.shutdowns.insert(host, self.host(host).process());
    }

    /// The node on `host` leaves, or announces a restart within `window_s`.
    pub(in crate::world) fn note_goodbye(&mut self, host: HostId, window_s: u16) {
        if self.goodbye_of(host).is_none() {
            let (process, window_us) = (self.host(host).process(), u64::from(window_s) * 1_000_000);
            self.promises.calm.goodbyes.insert(host, Goodbye { process, at_us: self.now_us(), window_us });
        }
    }

    /// The node on `host` has learned these addresses of members.
    pub(in crate::world) fn note_addresses(&mut self, host: HostId, addresses: impl IntoIterator<Item = SocketAddr>) {
        let (now_us, known) = (self.now_us(), self.promises.calm.addresses.entry(host).or_default());
        addresses.into_iter().for_each(|addr| _ = known.entry(addr).or_insert(now_us));
    }

    /// The node on `host` need not look for a member at this address any more; none: at any address.
    pub(in crate::world) fn forget_address(&mut self, host: HostId, addr: Option<SocketAddr>) {
        self.promises
            .calm
            .addresses
            .entry(host)
            .or_default()
            .retain(|known, _| addr.is_some_and(|addr| addr != *known));
    }

    // ---- questions -----------------------------------------------------------------------------------------------

    /// The times that the nodes of this world have.
    pub(in crate::world) fn deadlines(&self) -> Deadlines {
        Deadlines::new(self.cluster.config(), self.net.network())
    }

    /// When a fault of a hunt has begun, which may be later than planned.
    pub(crate) fn begun_us(&self, fault: u64) -> Option<u64> {
        self.promises.calm.disturbances.iter().find(|known| known.fault.id == fault).map(|known| known.from_us)
    }

    pub(super) fn disturbances(&self, harm: Harm) -> impl Iterator<Item = &Disturbance> {
        self.promises.calm.disturbances.iter().filter(move |disturbance| disturbance.harm == harm)
    }

    /// The goodbye of the present or last process of `host`.
    pub(super) fn goodbye_of(&self, host: HostId) -> Option<Goodbye> {
        self.promises.calm.goodbyes.get(&host).copied().filter(|goodbye| goodbye.process == self.host(host).process())
    }

    pub(in crate::world) fn shuts_down(&self, host: HostId) -> bool {
        self.promises.calm.shutdowns.get(&host) == Some(&self.host(host).process())
    }

    pub(super) fn turnover_us(&self, host: HostId) -> u64 {
        self.promises.calm.turnover_us.get(&host).copied().unwrap_or_default()
    }

    pub(in crate::world) fn is_cloned(&self, host: HostId) -> bool {
        self.oracle.endpoints.is_ambiguous(self.owner(host))
    }

    /// When the last of these faults has ended; none: one of them lasts.
    pub(super) fn over_since<'a>(mut all: impl Iterator<Item = &'a Disturbance>) -> Option<u64> {
        all.try_fold(0, |last_us: u64, disturbance| Some(last_us.max(disturbance.to_us?)))
    }

    /// Since when the process on `host` has run without a fault that slows it.
    pub(super) fn unhindered_since(&self, host: HostId) -> Option<u64> {
        let over_us = Self::over_since(self.disturbances(Harm::Silence).filter(|fault| fault.hits(host)))?;
        (self.is_running(host) && self.goodbye_of(host).is_none()).then(|| over_us.max(self.turnover_us(host)))
    }

    pub(super) fn quiet_since(&self, host: HostId) -> Option<u64> {
        let is_member = !self.is_cloned(host) && !self.oracle.specs.is_removed(self.node_id(host));
        self.unhindered_since(host).filter(|_| is_member)
    }

    /// Since when both processes have run, and all packets between them have arrived in time.
    pub(super) fn sound_since(&self, one: HostId, other: HostId) -> Option<u64> {
        let over_us = Self::over_since(self.disturbances(Harm::Silence).filter(|fault| fault.is_between(one, other)))?;
        let since_us = over_us.max(self.unhindered_since(one)?).max(self.unhindered_since(other)?);
        self.trust_each_other(one, other).then_some(since_us)
    }

    /// Since when one of two hosts has looked for the other at its address. A node that has members tries one address at a time, at
    /// random. So while another address is out of date, an address counts only from the time at which its member was listed.
    pub(super) fn acquainted_since(&self, one: HostId, other: HostId) -> Option<u64> {
        let since = |host: HostId, sought: HostId| {
            let known = self.promises.calm.addresses.get(&host)?;
            let is_tried = self.oracle.view(host).iter().all(|(_, row)| !row.status.is_up())
                || known.keys().all(|addr| self.hosts.at(*addr).is_some_and(|at| self.is_running(at)));
            let is_listed = self.row(host, sought).is_some_and(|row| row.identity.addr == self.addr(sought));
            // A node does not look for a new member at the address of a member that it lists as up.
            let is_former =
                |row: &Row| row.identity.addr == self.addr(sought) && row.identity.id != self.node_id(sought);
            let is_taken = self.oracle.view(host).iter().any(|(_, row)| row.status.is_up() && is_former(row));
            let known_us = known.get(&self.addr(sought)).copied().filter(|_| !is_taken)?;
            if is_tried {
                return Some(known_us);
            }
            let listed_us = self.promises.calm.listed_at_us.get(&(host, self.addr(sought))).filter(|_| is_listed)?;
            Some(known_us.max(*listed_us))
        };
        since(one, other).into_iter().chain(since(other, one)).min()
    }

    /// Whether two nodes have found and accepted each other since that time, if no fault is between them. Other scenarios than a hunt
    /// see to that themselves.
    pub(in crate::world) fn can_meet_since(&self, one: HostId, other: HostId, since_us: u64) -> bool {
        let is_known = || self.acquainted_since(one, other).is_some_and(|known_us| known_us <= since_us);
        !self.promises.are_judged || one == other || is_known() && self.trust_each_other(one, other)
    }

    /// Whether a fault has silenced a member for `host` within the last `for_us`.
    pub(super) fn has_recent_silence(&self, host: HostId, for_us: u64) -> bool {
        let since_us = self.now_us().saturating_sub(for_us);
        let mut recent = self.disturbances(Harm::Silence).filter(|fault| fault.lasts_after(since_us));
        recent.any(|fault| self.hosts().any(|other| other != host && fault.is_between(host, other)))
    }

    /// Whether this is a hunt in which nothing has delayed a packet for that time.
    pub(in crate::world) fn is_all_swift(&self, for_us: u64) -> bool {
        let mut faults =
            self.disturbances(Harm::Silence).filter(|fault| fault.lasts_after(self.now_us().saturating_sub(for_us)));
        self.promises.are_judged && self.net.is_lossless() && faults.all(|fault| fault.fault.what == What::Pause)
    }

    /// Finds the quiet and the connected hosts.
    pub(super) fn look(&mut self) -> Look {
        let (now_us, deadlines) = (self.now_us(), self.deadlines());
        let quiet: BTreeMap<_, _> = self.hosts().filter_map(|host| Some((host, self.quiet_since(host)?))).collect();
        let pairs = quiet.keys().flat_map(|one| quiet.keys().map(move |other| (*one, *other)));
        let sound: BTreeMap<_, _> = pairs
            .filter(|(one, other)| one < other)
            .filter_map(|pair| Some((pair, self.sound_since(pair.0, pair.1)?)))
            .collect();

        let mut groups: BTreeMap<_, _> = quiet.keys().map(|host| (*host, *host)).collect();
        for (one, other) in sound.keys().filter(|(one, other)| self.acquainted_since(*one, *other).is_some()) {
            if let (Some(&kept), Some(&merged)) = (groups.get(one), groups.get(other)) {
                groups.values_mut().filter(|group| **group == merged).for_each(|group| *group = kept);
            }
        }
        let before = std::mem::take(&mut self.promises.calm.connected_since_us);
        let together = sound.into_iter().filter(|((one, other), _)| groups.get(one) == groups.get(other));
        let both_orders = together.flat_map(|((one, other), sound_us)| {
            let since_us = before.get(&(one, other)).map_or(now_us, |since_us| sound_us.max(*since_us));
            [((one, other), since_us), ((other, one), since_us)]
        });
        let connected: BTreeMap<_, _> = both_orders.collect();
        self.promises.calm.connected_since_us.clone_from(&connected);

        let running = self.running().count();
        let last_us =
            self.promises.calm.turnover_us.values().chain(connected.values()).copied().max().unwrap_or_default();
        let over_us = Self::over_since(self.disturbances(Harm::Silence));
        let is_settled = quiet.len() == running
            && connected.len() == running * running.saturating_sub(1)
            && over_us.is_some_and(|over_us| over_us.max(last_us) + deadlines.settle_us <= now_us);
        let queue_us = self.oracle.specs.all().len() as u64 * ENTRY_US;
        Look { deadlines, quiet, connected, queue_us, is_settled }
    }
}
