//! The protocol's constants, and sets of them.

use std::time::Duration;

use super::mutants::Mutant;
use crate::wire::packet::SECTION_HEADER_BYTES;

/// The largest datagram that can be configured: the UDP payload of a 9,000-byte jumbo frame (IPv6).
pub const DATAGRAM_BYTES_CEILING: usize = 8_952;
/// The smallest datagram that can be configured. It has room for a probe, an update and node metadata.
pub const DATAGRAM_BYTES_FLOOR: usize = 1_000;
/// Bytes of a datagram that foca's packet leaves to other sections.
const OTHER_SECTIONS_BYTES: usize = 280;
/// The shortest time between two probes of foca's.
const SWIM_PROBE_PERIOD_MIN: Duration = Duration::from_secs(1);

/// The protocol's constants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The largest UDP payload that is sent or accepted, encryption included. It must be the same on all nodes.
    /// * Lower: passes links with a small MTU.
    /// * Higher: fewer datagrams, but they are lost where the MTU is smaller.
    pub datagram_bytes_max: usize,
    /// Time between two heartbeats that a node sends, each to another member. A member that has failed is missed within this
    /// time, whatever the size of the cluster.
    /// * Lower: failures are detected sooner; more datagrams, two for each probe.
    /// * Higher: fewer datagrams, later detection.
    pub probe_period: Duration,
    /// The shortest time-out of a direct probe. The time-out follows the measured round-trip time, between this value
    /// and `probe_rtt`. After it, indirect probes start.
    /// * Lower: failures are detected sooner; more needless indirect probes on busy machines.
    /// * Higher: fewer indirect probes, later detection.
    pub probe_rtt_min: Duration,
    /// The longest time-out of a direct probe. It must be less than `probe_period`.
    /// * Lower: slow nodes get indirect probes sooner. Below the real round-trip time, every probe times out.
    /// * Higher: failures are detected later where round-trip times are long or unknown.
    pub probe_rtt: Duration,
    /// Length of a round before the target is suspected: how long this node and the indirect probers try to reach it. The
    /// decision can come after three quarters of it.
    /// * Lower: targets are suspected sooner, but wrongly if they are silent for so long without having failed.
    /// * Higher: fewer wrong suspicions, later detection.
    pub indirect_probe_timeout: Duration,
    /// How many members are asked for indirect probes. Two of them have to confirm the failure.
    /// * Lower: fewer packets.
    /// * Higher: tolerates more packet loss, and more failures at the same time.
    pub indirect_checks: usize,
    /// Length of a round after the target is suspected: how long it can refute before it is declared down. The decision
    /// can come after three quarters of it.
    /// * Lower: failures are detected sooner.
    /// * Higher: more time to refute a wrong suspicion.
    pub suspect_timeout: Duration,
    /// How long a suspect has to be silent at least, before it is declared down: the key `down_after_ms`. A far suspect has half a second at least,
    /// and a round trip.
    /// * Lower: failures are detected sooner.
    /// * Higher: a member stays up if its packets are suddenly so much later, or are lost for so long.
    pub late_answer: Duration,
    /// The same time as `suspect_timeout`, if the target's machine refuses connections from this node and from the indirect probers.
    /// * Lower: ended processes are declared down sooner.
    /// * Higher: a daemon that restarts within this time is never declared down.
    pub refused_timeout: Duration,
    /// How long a process may be silent while its machine still accepts connections: it is stopped, overloaded or
    /// swapping.
    /// * Lower: hanging processes are detected sooner, but paused ones are declared down, too.
    /// * Higher: paused processes stay members for longer.
    pub unresponsive_timeout: Duration,
    /// How long the only other member may be silent. No third node can make indirect probes.
    /// * Lower: its failure is detected sooner, but a short network failure looks the same.
    /// * Higher: tolerates longer network failures.
    pub alone_timeout: Duration,
    /// A node that receives nothing for this long is isolated. It suspects no other node then.
    /// * Lower: a node that is cut off raises fewer wrong suspicions, but a short silence isolates it.
    /// * Higher: short silences do not isolate it.
    pub isolated_after: Duration,
    /// How many members each gossip round is sent to.
    /// * Lower: fewer packets.
    /// * Higher: updates spread faster, and tolerate more packet loss.
    pub fanout: usize,
    /// Time between two gossip rounds while there are updates to send. New updates are sent at once, at most four times
    /// as often. An idle cluster does not gossip.
    /// * Lower: lost packets are made up for sooner; more packets.
    /// * Higher: fewer packets.
    pub gossip_interval: Duration,
    /// How long an update waits for others to share its packet.
    /// * Lower: less delay.
    /// * Higher: fewer packets when many updates come together.
    pub coalesce: Duration,
    /// The longest time between two full-state syncs over TCP, where digests over UDP cannot replace them. It limits
    /// how long a node can lack an update.
    /// * Lower: lost updates are found sooner; more traffic.
    /// * Higher: less traffic.
    pub sync_interval: Duration,
    /// Delay before the first retry of a node that reaches no other member. It doubles up to 0.7 s.
    /// * Lower: the node rejoins sooner.
    /// * Higher: fewer connection attempts.
    pub rejoin_interval: Duration,
    /// How long nodes that left are listed.
    /// * Lower: a shorter list.
    /// * Higher: operators see them longer.
    pub left_retention: Duration,
    /// How long nodes that are down are listed. The time that this node spends off, alone or in a minority does not count.
    /// * Lower: a shorter list.
    /// * Higher: operators see them longer, and other members search for them longer.
    pub down_retention: Duration,
    /// A shorter time for that, in groups whose machines come and go. It applies only while this node can tell a machine that is
    /// gone from a partition.
    pub forget_after: Option<Duration>,
    /// The window that this node announces for its restarts. If several nodes start together, it waits so long for the others, within
    /// 10 to 60 s.
    pub restart_grace: Duration,
    /// Whether the endpoints of a ready, near member come last while this node does not reach the member itself. Turn it off where
    /// only the port of gossipd is closed between some members. The paths to members that were measured as far are checked in any case.
    pub avoid_broken_links: bool,
    /// How long a session key for datagrams is used, on average. It must be more than 80 s.
    /// * Lower: a key that is stolen from memory opens less; each change costs one broadcast of node metadata.
    /// * Higher: fewer broadcasts.
    pub session_key_ttl: Duration,
    /// Makes the node a mutant, for the simulator.
    #[cfg(feature = "mutants")]
    pub mutant: Option<Mutant>,
}

impl Config {
    /// Nodes in one data centre or in several regions. All members declare a failed machine down after 0.25 s (median) in one
    /// data centre. Time-outs for far members are longer by their round trips.
    pub const fn lan() -> Self {
        Self {
            datagram_bytes_max: 1_200,
            probe_period: Duration::from_millis(210),
            probe_rtt_min: Duration::from_millis(20),
            probe_rtt: Duration::from_millis(150),
            indirect_probe_timeout: Duration::from_millis(100),
            indirect_checks: 3,
            suspect_timeout: Duration::from_millis(160),
            late_answer: Duration::ZERO,
            refused_timeout: Duration::from_millis(100),
            unresponsive_timeout: Duration::from_millis(6_000),
            alone_timeout: Duration::from_millis(3_000),
            isolated_after: Duration::from_millis(1_500),
            fanout: 3,
            gossip_interval: Duration::from_millis(100),
            coalesce: Duration::from_millis(2),
            sync_interval: Duration::from_millis(30_000),
            rejoin_interval: Duration::from_millis(500),
            left_retention: Duration::from_secs(24 * 3_600),
            down_retention: Duration::from_secs(72 * 3_600),
            forget_after: None,
            restart_grace: Duration::from_secs(10),
            avoid_broken_links: true,
            session_key_ttl: Duration::from_secs(12 * 3_600),
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// The daemon's default. A silent member is suspected as soon as with [`Config::lan`], and one that refuses connections is down as
    /// soon. But up to 3 s of silence, as in a live migration or behind a full queue, have no member declared down.
    pub const fn patient() -> Self {
        Self { late_answer: Duration::from_millis(3_500), ..Self::lan() }
    }

    /// As [`Config::lan`], but more patient: suspects are declared down after 2.5 s, so a short failure of the network has no member
    /// declared down. Processes that stand still, and the only other member, get more time, too.
    pub const fn wan() -> Self {
        Self {
            late_answer: Duration::from_millis(2_500),
            unresponsive_timeout: Duration::from_millis(15_000),
            alone_timeout: Duration::from_millis(10_000),
            ..Self::lan()
        }
    }

    /// Nodes on one machine, for tests.
    pub const fn local() -> Self {
        Self {
            probe_period: Duration::from_millis(150),
            probe_rtt_min: Duration::from_millis(20),
            probe_rtt: Duration::from_millis(100),
            indirect_probe_timeout: Duration::from_millis(120),
            suspect_timeout: Duration::from_millis(200),
            gossip_interval: Duration::from_millis(50),
            coalesce: Duration::from_millis(1),
            sync_interval: Duration::from_millis(10_000),
            rejoin_interval: Duration::from_millis(200),
            ..Self::lan()
        }
    }

    /// The shortest time after which this node may stop listing a member that is down or has left.
    pub fn shortest_retention(&self) -> Duration {
        self.left_retention.min(self.down_retention).min(self.forget_after.unwrap_or(Duration::MAX))
    }

    /// Time between two probes of foca's, beside the heartbeats. They carry SWIM updates and digests.
    pub(super) fn swim_probe_period(&self) -> Duration {
        self.probe_period.max(SWIM_PROBE_PERIOD_MIN)
    }

    /// The largest payload of a datagram before encryption.
    pub(super) const fn payload_bytes_max(&self) -> usize {
        self.datagram_bytes_max.saturating_sub(crate::wire::sealed_packet::OVERHEAD_BYTES)
    }

    /// The largest body of a section that is alone in its datagram.
    pub(super) const fn section_bytes_max(&self) -> usize {
        self.payload_bytes_max().saturating_sub(SECTION_HEADER_BYTES)
    }

    /// The largest packet of foca's, on the wire.
    pub(super) const fn swim_bytes_max(&self) -> usize {
        self.payload_bytes_max().saturating_sub(OTHER_SECTIONS_BYTES)
    }

    /// Whether the node is this mutant.
    #[inline]
    pub(super) const fn has(&self, mutant: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        {
            mutant.is_chosen(self.mutant)
        }
        #[cfg(not(feature = "mutants"))]
        {
            let _ = mutant;
            false
        }
    }
}
