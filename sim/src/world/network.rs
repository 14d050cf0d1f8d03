//! The network: delay and loss of each packet, and the faults on paths between hosts.
//!
//! Addresses are resolved in `hosts`, TCP connections are simulated in `tcp`.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::ChaCha12Rng;

use super::host::HostId;
use super::rng::{Purpose, RngStreams};
use crate::scenario::plan::{Effect, Network, PPM, Path};

/// Earlier datagrams kept for replay.
const REPLAY_MAX: usize = 64;

/// The ids of cuts that are made without a plan begin here.
const MANUAL_IDS: u64 = 1 << 40;

/// What happens to one datagram.
#[derive(Debug, Default)]
pub(crate) struct Passage {
    /// Time until it arrives, in microseconds; none: it is lost.
    pub(crate) delay_us: Option<u64>,
    /// Time until a second copy arrives, in microseconds.
    pub(crate) copy_us: Option<u64>,
    /// An earlier datagram that arrives with it.
    pub(crate) replayed: Option<Vec<u8>>,
    /// It differs from what was sent, so it must not change the receiver.
    pub(crate) is_altered: bool,
}

/// The pairs of hosts that a fault affects.
enum PathMatcher {
    Sets { from: Vec<bool>, to: Vec<bool>, both: bool },
    Pairs(BTreeSet<(usize, usize)>),
}

impl PathMatcher {
    fn new(path: &Path) -> Self {
        let set = |hosts: &[usize]| {
            let mut bits = vec![false; hosts.iter().max().map_or(0, |last| last + 1)];
            for host in hosts {
                if let Some(bit) = bits.get_mut(*host) {
                    *bit = true;
                }
            }
            bits
        };
        if path.pairs.is_empty() {
            return Self::Sets { from: set(&path.from), to: set(&path.to), both: path.both };
        }
        Self::Pairs(path.pairs.iter().flat_map(|(from, to)| [(*from, *to), (*to, *from)]).collect())
    }

    fn matches(&self, from: HostId, to: HostId) -> bool {
        let (sender, receiver) = (from.index(), to.index());
        match self {
            Self::Pairs(pairs) => pairs.contains(&(sender, receiver)),
            Self::Sets { from, to, both } => {
                let has = |set: &[bool], host: usize| set.get(host).copied().unwrap_or(false);
                has(from, sender) && has(to, receiver) || *both && has(from, receiver) && has(to, sender)
            }
        }
    }
}

struct NetFault {
    id: u64,
    matcher: PathMatcher,
    udp_only: bool,
    effect: Effect,
    rng: ChaCha12Rng,
    is_bad: BTreeMap<(HostId, HostId), bool>,
    /// Earlier datagrams, for replay.
    earlier: Vec<Vec<u8>>,
    hits: u64,
}

impl NetFault {
    fn hits_packet(&mut self, ppm: u32) -> bool {
        let hit = self.rng.random_range(0..PPM) < ppm;
        self.hits += u64::from(hit);
        hit
    }

    /// Whether this fault drops a packet.
    fn drops(&mut self, from: HostId, to: HostId, len: usize) -> bool {
        match self.effect {
            Effect::Cut | Effect::NoRoute => {
                self.hits += 1;
                true
            }
            Effect::Loss { ppm } => self.hits_packet(ppm),
            Effect::Burst { enter_ppm, leave_ppm, bad_ppm } => {
                let draw = self.rng.random_range(0..PPM);
                let bad = self.is_bad.entry((from, to)).or_default();
                *bad = if *bad { draw >= leave_ppm } else { draw < enter_ppm };
                let is_bad = *bad;
                self.hits_packet(if is_bad { bad_ppm } else { 0 })
            }
            Effect::Mtu { bytes } => {
                // Each packet counts as a hit: nodes that respect their size limit send none that is too large.
                self.hits += 1;
                len > bytes
            }
            _ => false,
        }
    }

    /// The additional delay of a packet, in microseconds.
    fn delays_us(&mut self) -> u64 {
        match self.effect {
            Effect::Delay { delay_us, jitter_us } => {
                self.hits += 1;
                delay_us + self.rng.random_range(0..=jitter_us)
            }
            _ => 0,
        }
    }

    /// Alters, delays, copies or replays a datagram that is not dropped.
    fn alter(&mut self, bytes: &mut Vec<u8>, passage: &mut Passage) {
        let effect = self.effect;
        match effect {
            Effect::Reorder { ppm, delay_us } if self.hits_packet(ppm) => {
                passage.delay_us = passage.delay_us.map(|us| us + delay_us);
            }
            Effect::Duplicate { ppm } if self.hits_packet(ppm) => {
                passage.copy_us = passage.delay_us.map(|us| us + self.rng.random_range(0..=us));
            }
            Effect::Corrupt { ppm } if self.hits_packet(ppm) => {
                let bit = self.rng.random_range(0..bytes.len().max(1) * 8);
                if let Some(byte) = bytes.get_mut(bit / 8) {
                    *byte ^= 1 << (bit % 8);
                }
                passage.is_altered = true;
            }
            Effect::Truncate { ppm } if self.hits_packet(ppm) => {
                let len = self.rng.random_range(0..bytes.len().max(1));
                bytes.truncate(len);
                passage.is_altered = true;
            }
            Effect::Replay { ppm } => {
                let at = self.rng.random_range(0..REPLAY_MAX);
                if self.hits_packet(ppm) {
                    passage.replayed = self.earlier.get(at).cloned();
                }
                match self.earlier.get_mut(at) {
                    Some(place) => place.clone_from(bytes),
                    None => self.earlier.push(bytes.clone()),
                }
            }
            _ => {}
        }
    }
}

/// The random streams of a host.
struct HostRngs {
    latency: ChaCha12Rng,
    loss: ChaCha12Rng,
    rpcs: ChaCha12Rng,
}

/// The network of a world.
pub(crate) struct Net {
    network: Network,
    regions: Vec<usize>,
    rngs: Vec<HostRngs>,
    faults: Vec<NetFault>,
    /// Hits of faults that have ended.
    past_hits: BTreeMap<u64, u64>,
    /// The paths of faults that have ended, and when they did last, by id.
    healed: BTreeMap<u64, (PathMatcher, u64)>,
    manual_ids: u64,
}

impl Net {
    pub(crate) const fn new(network: Network) -> Self {
        Self {
            network,
            regions: Vec::new(),
            rngs: Vec::new(),
            faults: Vec::new(),
            past_hits: BTreeMap::new(),
            healed: BTreeMap::new(),
            manual_ids: MANUAL_IDS,
        }
    }

    /// Adds a host. Hosts are added in the order of their ids.
    pub(crate) fn attach(&mut self, rng: RngStreams, host: HostId, region: usize) {
        let [latency, loss, rpcs] =
            [Purpose::Latency, Purpose::Loss, Purpose::Connections].map(|purpose| rng.for_host(purpose, host));
        self.rngs.push(HostRngs { latency, loss, rpcs });
        self.regions.push(region);
    }

    /// The paths without faults.
    pub(crate) const fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) const fn has_regions(&self) -> bool {
        self.network.latency_us.len() > 1
    }

    /// Whether packets are lost only through faults.
    pub(crate) const fn is_lossless(&self) -> bool {
        self.network.loss_ppm == 0
    }

    /// Whether no path has a fault.
    pub(crate) const fn is_clear(&self) -> bool {
        self.faults.is_empty()
    }

    /// Decides what happens to a datagram, and may alter `bytes`. Delay and loss are always drawn, so that a change of one
    /// does not affect the random numbers of the other.
    pub(crate) fn datagram(&mut self, from: HostId, to: HostId, bytes: &mut Vec<u8>) -> Passage {
        let base_us = self.base_us(from, to);
        let (jitter_percent, loss_ppm) = (self.network.jitter_percent, self.network.loss_ppm);
        let Some(rngs) = self.rngs.get_mut(from.index()) else { return Passage::default() };
        let mut delay_us = jittered_us(base_us, jitter_percent, &mut rngs.latency);
        let mut lost = rngs.loss.random_range(0..PPM) < loss_ppm;
        for fault in self.faults.iter_mut().filter(|fault| fault.matcher.matches(from, to)) {
            lost |= fault.drops(from, to, bytes.len());
            delay_us += fault.delays_us();
        }
        if lost {
            return Passage::default();
        }
        let mut passage = Passage { delay_us: Some(delay_us), ..Passage::default() };
        let sent = (!self.faults.is_empty()).then(|| bytes.clone());
        for fault in self.faults.iter_mut().filter(|fault| fault.matcher.matches(from, to)) {
            fault.alter(bytes, &mut passage);
        }
        // Two faults may have flipped the same bit.
        passage.is_altered &= sent.is_some_and(|sent| sent != *bytes);
        passage
    }

    /// The delay of a TCP segment, in microseconds; none: it is lost.
    pub(crate) fn segment_us(&mut self, from: HostId, to: HostId) -> Option<u64> {
        let base_us = self.base_us(from, to);
        let (jitter_percent, loss_ppm) = (self.network.jitter_percent, self.network.loss_ppm);
        let rngs = self.rngs.get_mut(from.index())?;
        let mut delay_us = jittered_us(base_us, jitter_percent, &mut rngs.rpcs);
        let mut lost = rngs.rpcs.random_range(0..PPM) < loss_ppm;
        for fault in self.faults.iter_mut().filter(|fault| !fault.udp_only && fault.matcher.matches(from, to)) {
            lost |= fault.drops(from, to, 0);
            delay_us += fault.delays_us();
        }
        (!lost).then_some(delay_us)
    }

    /// Whether a cut drops packets that are under way from `from` to `to`. Counts as a hit.
    pub(crate) fn is_cut(&mut self, from: HostId, to: HostId, udp: bool) -> bool {
        let cut = self
            .faults
            .iter_mut()
            .find(|fault| fault.effect.is_cut() && (udp || !fault.udp_only) && fault.matcher.matches(from, to));
        if let Some(fault) = cut {
            fault.hits += 1;
            return true;
        }
        false
    }

    /// Whether a connection from `from` to `to` fails at once. Counts as a hit.
    pub(crate) fn lacks_route(&mut self, from: HostId, to: HostId) -> bool {
        let refuses = |fault: &&mut NetFault| {
            fault.effect == Effect::NoRoute && !fault.udp_only && fault.matcher.matches(from, to)
        };
        let Some(fault) = self.faults.iter_mut().find(refuses) else { return false };
        fault.hits += 1;
        true
    }

    /// Whether no cut exists between two hosts, in either direction.
    pub(crate) fn is_open(&self, one: HostId, other: HostId, udp: bool) -> bool {
        let cuts = |fault: &NetFault| fault.effect.is_cut() && (udp || !fault.udp_only);
        let matches = |fault: &NetFault| fault.matcher.matches(one, other) || fault.matcher.matches(other, one);
        !self.faults.iter().any(|fault| cuts(fault) && matches(fault))
    }

    /// Whether a cut drops all packets from `from` to `to`.
    pub(crate) fn drops_all(&self, from: HostId, to: HostId) -> bool {
        self.faults.iter().any(|fault| fault.effect.is_cut() && !fault.udp_only && fault.matcher.matches(from, to))
    }

    /// Whether no fault has affected any packet since that time.
    pub(crate) fn is_all_sound_since(&self, since_us: u64) -> bool {
        self.faults.is_empty() && self.healed.values().all(|(_, at_us)| *at_us <= since_us)
    }

    /// Whether no fault has affected the packets between two hosts since that time.
    pub(crate) fn is_sound_since(&self, one: HostId, other: HostId, since_us: u64) -> bool {
        let healed = self.healed.values().filter(|(_, at_us)| *at_us > since_us).map(|(matcher, _)| matcher);
        let mut paths = self.faults.iter().map(|fault| &fault.matcher).chain(healed);
        !paths.any(|path| path.matches(one, other) || path.matches(other, one))
    }

    /// Loss on all paths, in parts per million.
    pub(crate) const fn loss_ppm(&self) -> u32 {
        self.network.loss_ppm
    }

    /// The ids of all present cuts.
    pub(crate) fn cuts(&self) -> impl Iterator<Item = u64> {
        self.faults.iter().filter(|fault| fault.effect.is_cut()).map(|fault| fault.id)
    }

    /// An id for a cut without a plan.
    pub(crate) const fn next_manual_id(&mut self) -> u64 {
        self.manual_ids += 1;
        self.manual_ids
    }

    /// Begins a fault on a path.
    pub(crate) fn begin(&mut self, rng: RngStreams, id: u64, path: &Path, effect: Effect) {
        self.faults.push(NetFault {
            id,
            matcher: PathMatcher::new(path),
            udp_only: path.udp_only,
            effect,
            rng: rng.for_fault(id),
            is_bad: BTreeMap::new(),
            earlier: Vec::new(),
            hits: 0,
        });
    }

    /// Ends a fault.
    pub(crate) fn end(&mut self, id: u64, now_us: u64) {
        if let Some(at) = self.faults.iter().position(|fault| fault.id == id) {
            let NetFault { hits, matcher, .. } = self.faults.remove(at);
            *self.past_hits.entry(id).or_default() += hits;
            self.healed.insert(id, (matcher, now_us));
        }
    }

    /// Packets that a fault has affected so far.
    pub(crate) fn hits(&self, id: u64) -> u64 {
        let present = self.faults.iter().filter(|fault| fault.id == id).map(|fault| fault.hits).sum::<u64>();
        present + self.past_hits.get(&id).copied().unwrap_or_default()
    }

    /// The one-way delay without faults and jitter, in microseconds.
    pub(crate) fn base_us(&self, from: HostId, to: HostId) -> u64 {
        let region = |host: HostId| self.regions.get(host.index()).copied().unwrap_or_default();
        let row = self.network.latency_us.get(region(from));
        row.and_then(|row| row.get(region(to))).copied().unwrap_or_default()
    }
}

fn jittered_us(base_us: u64, percent: u64, rng: &mut ChaCha12Rng) -> u64 {
    let spread_us = base_us * percent / 100;
    base_us - spread_us.min(base_us) + rng.random_range(0..=2 * spread_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bit_flipped_by_two_faults_is_unaltered() {
        let mut net = Net::new(Network { latency_us: vec![vec![250]], jitter_percent: 0, loss_ppm: 0 });
        let [one, other] = [0, 1].map(HostId::new);
        for host in [one, other] {
            net.attach(RngStreams::new(1), host, 0);
        }
        let path = Path { from: vec![0], to: vec![1], ..Path::default() };
        for id in [1, 2] {
            net.begin(RngStreams::new(1), id, &path, Effect::Corrupt { ppm: PPM });
        }
        let altered: Vec<_> = (0..100)
            .map(|_| {
                let mut bytes = vec![7];
                let passage = net.datagram(one, other, &mut bytes);
                assert_eq!(passage.is_altered, bytes != [7]);
                passage.is_altered
            })
            .collect();
        assert!(altered.contains(&true) && altered.contains(&false));
    }
}
