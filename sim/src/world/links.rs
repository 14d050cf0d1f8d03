//! Links with a rate and a queue, as `tc tbf` makes them. Datagrams and connections share them.
//!
//! A packet waits for those before it, and is dropped if the queue is full. A download is no series of packets here: it keeps the
//! queue towards its host nearly full, and causes some loss, as TCP does while it looks for the rate.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::ChaCha12Rng;

use super::World;
use super::connections::Segment;
use super::costs::{FULL_PACKET_BYTES, segment_bytes};
use super::host::HostId;
use super::rng::Purpose;
use crate::scenario::plan::{Link, PPM};

/// How full a download keeps a queue: CUBIC falls back to 70 % after a loss.
const DOWNLOAD_PERCENT: std::ops::RangeInclusive<u64> = 70..=100;
const DOWNLOAD_LOSS_PPM: u32 = 20_000;
/// Packets that a connection sends before it waits for their acknowledgement: the initial window of Linux.
const WINDOW_PACKETS: usize = 10;

/// The links that have a limit, by host.
#[derive(Default)]
pub(super) struct Links(BTreeMap<HostId, Shaped>);

struct Shaped {
    fault: u64,
    link: Link,
    rng: ChaCha12Rng,
    /// When the queues from and to the host are empty.
    out_free_us: u64,
    in_free_us: u64,
}

/// What has become of one window of a segment.
pub(super) enum Crossing {
    /// The whole segment has crossed, so many microseconds later than without limits.
    Whole(u64),
    /// A part has crossed after so many microseconds. The rest follows then.
    Part(u64),
    Lost,
}

/// Puts a packet into the queue that is empty at `free_us`. Returns when it leaves; none: the queue is full.
fn enqueue(link: &Link, free_us: &mut u64, at_us: u64, bytes: u64) -> Option<u64> {
    if *free_us > at_us + link.queue_us {
        return None;
    }
    *free_us = at_us.max(*free_us) + bytes * 8_000 / link.kilobits_per_s;
    Some(*free_us)
}

impl Shaped {
    fn receive(&mut self, at_us: u64, bytes: u64) -> Option<u64> {
        if self.link.download {
            let filled_us = self.link.queue_us * self.rng.random_range(DOWNLOAD_PERCENT) / 100;
            self.in_free_us = self.in_free_us.max(at_us + filled_us);
            if self.rng.random_ratio(DOWNLOAD_LOSS_PPM, PPM) {
                return None;
            }
        }
        enqueue(&self.link, &mut self.in_free_us, at_us, bytes)
    }
}

impl World {
    /// Gives the link of `host` a limit, until [`World::unshape`] names the same fault. Packets in its queues stay there.
    pub fn shape(&mut self, host: HostId, fault: u64, link: Link) {
        let rng = self.cluster.rng().named(Purpose::Loss, &format!("link {fault} {host} {}", self.now_us()));
        let former = self.links.0.get(&host);
        let out_free_us = former.map_or(0, |former| former.out_free_us);
        let in_free_us = former.map_or(0, |former| former.in_free_us);
        self.links.0.insert(host, Shaped { fault, link, rng, out_free_us, in_free_us });
    }

    /// Ends a limit.
    pub fn unshape(&mut self, host: HostId, fault: u64) {
        self.links.0.retain(|shaped_host, shaped| (*shaped_host, shaped.fault) != (host, fault));
    }

    /// Passes a packet through the links of both hosts. Returns its additional delay in microseconds; none: it is dropped.
    pub(super) fn cross_links(&mut self, [from, to]: [HostId; 2], bytes: u64) -> Option<u64> {
        let now_us = self.now_us();
        let mut at_us = now_us;
        if let Some(shaped) = self.links.0.get_mut(&from) {
            self.counters.count_fault_hit(shaped.fault);
            at_us = enqueue(&shaped.link, &mut shaped.out_free_us, at_us, bytes)?;
        }
        if let Some(shaped) = self.links.0.get_mut(&to) {
            self.counters.count_fault_hit(shaped.fault);
            at_us = shaped.receive(at_us, bytes)?;
        }
        Some(at_us - now_us)
    }

    /// Passes the next window of a segment with this payload through the links of both hosts.
    pub(super) fn cross_links_with(
        &mut self,
        connection: u64,
        ends: [HostId; 2],
        segment: Segment,
        payload: usize,
    ) -> Crossing {
        if !ends.iter().any(|host| self.links.0.contains_key(host)) {
            return Crossing::Whole(0);
        }
        let Some(state) = self.connections.open.get_mut(&connection) else { return Crossing::Lost };
        let mut left = std::mem::take(&mut state.uncrossed_bytes).unwrap_or_else(|| segment_bytes(segment, payload));

        let mut last_us = None;
        let mut unsent = left;
        for _ in 0..WINDOW_PACKETS {
            let bytes = unsent.min(FULL_PACKET_BYTES);
            if bytes == 0 {
                break;
            }
            unsent -= bytes;
            if let Some(delay_us) = self.cross_links(ends, bytes) {
                left -= bytes;
                last_us = Some(delay_us);
            }
        }

        if let Some(state) = self.connections.open.get_mut(&connection) {
            state.uncrossed_bytes = (left > 0).then_some(left);
        }
        match last_us {
            Some(delay_us) if left == 0 => Crossing::Whole(delay_us),
            Some(delay_us) => Crossing::Part(delay_us),
            None => Crossing::Lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::world::Setup;

    #[test]
    fn packets_wait_for_earlier_ones_and_are_dropped_when_the_queue_is_full() {
        let mut world = World::new(Setup::new(1));
        let [shaped, other] = [world.add(0), world.add(0)];
        // A packet of 1,000 bytes takes 100 ms.
        world.shape(
            shaped,
            7,
            Link { kilobits_per_s: NonZeroU64::new(80).unwrap(), queue_us: 150_000, download: false },
        );
        for ends in [[shaped, other], [other, shaped]] {
            let delays = [(); 3].map(|()| world.cross_links(ends, 1_000));
            assert_eq!(delays, [Some(100_000), Some(200_000), None]);
        }

        world.unshape(shaped, 7);
        assert_eq!(world.cross_links([other, shaped], 1_000), Some(0));
    }
}
