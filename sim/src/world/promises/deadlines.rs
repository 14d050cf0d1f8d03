//! The times that nodes have, as they follow from their constants and from the manual (`docs/failure-detection.md`).

use gossipd::node::{Config, micros};

use crate::scenario::plan::Network;

const SECOND_US: u64 = 1_000_000;
/// The longest time-out of an RPC, which is also how long a start waits for members at least.
pub(super) const RPC_US: u64 = 10 * SECOND_US;
/// A start waits for members for its `restart_grace`, but no longer than this.
const PATIENCE_MAX_US: u64 = 60 * SECOND_US;
/// A node may take a new generation once in 4.5 s, and the news takes a moment.
const RETURN_US: u64 = 5 * SECOND_US;
/// A member of which a probe has had no sign for this time is suspect, unless twice `alone_timeout` is longer.
const UNHEARD_US: u64 = 10 * SECOND_US;
/// A node sends a heartbeat to each of 20 members within this time.
const TURN_US: u64 = 5 * SECOND_US;
/// The longest pause between two searches of a small cluster: four times 0.7 s, and a quarter of jitter.
const SEARCH_US: u64 = 3_500_000;
/// A node sends its digests this often. Two in a row have to differ, and syncs are as far apart.
const DIGEST_US: u64 = SECOND_US;
/// Nodes look for old members this often.
pub(super) const REAP_US: u64 = 10 * SECOND_US;
/// A verdict takes three rounds: before the suspicion, to confirm it, and after it. Each waits for the target and for a far prober, with
/// 1.25 round trips for each. Then the verdict travels for half a round trip.
const ROUND_TRIPS: u64 = 8;

/// Times in microseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Deadlines {
    /// What distances add to a verdict, or to the spread of a change.
    pub(crate) far_us: u64,
    /// From the end of a fault until the nodes agree: a request that the fault has caught times out, and then a node returns.
    pub(crate) settle_us: u64,
    /// Until all nodes of a calm cluster have a change.
    pub(crate) spread_us: u64,
    /// Until all nodes of a calm cluster suspect a silent machine, or list a killed process as down.
    pub(crate) suspect_us: u64,
    /// Until they list a silent machine as down.
    pub(crate) down_us: u64,
    /// Until a node suspects a member of which it has no sign, whatever keeps it from a verdict. The member's turn has to come first.
    pub(crate) unheard_us: u64,
    /// From a missing answer until two rounds of probes have decided, with room for lost packets.
    pub(crate) round_us: u64,
    /// Until a node has tried the address of a lost member.
    pub(crate) search_us: u64,
    /// Until digests have shown a difference, and a sync has ended it.
    pub(crate) repair_us: u64,
    /// What a long `restart_grace` adds to the wait of a start for members.
    pub(crate) longer_start_us: u64,
}

/// The time that each of several deploys may take: its turn, its change, its work and its return.
pub(crate) const DEPLOY_US: u64 = 3_000_000;

impl Deadlines {
    pub(crate) fn new(config: &Config, network: &Network) -> Self {
        let one_way_us = network.latency_us.iter().flatten().copied().max().unwrap_or_default();
        let far_us = ROUND_TRIPS * 2 * one_way_us;
        let settle_us = RPC_US + RETURN_US + far_us;
        Self {
            far_us,
            settle_us,
            // A lost datagram may have to wait for digests, and these for a sync.
            spread_us: if network.loss_ppm == 0 { SECOND_US / 2 + far_us } else { settle_us },
            suspect_us: SECOND_US + far_us,
            down_us: SECOND_US + micros(config.late_answer) + far_us,
            unheard_us: UNHEARD_US.max(2 * micros(config.alone_timeout)) + TURN_US + far_us,
            round_us: micros(config.probe_rtt + 4 * (config.indirect_probe_timeout + config.suspect_timeout)),
            search_us: SEARCH_US,
            repair_us: DIGEST_US * if network.loss_ppm == 0 { 4 } else { 6 },
            longer_start_us: micros(config.restart_grace).min(PATIENCE_MAX_US).saturating_sub(RPC_US),
        }
    }
}
