//! Draws the hosts, the regions and the constants of a hunt.

use gossipd::node::{DATAGRAM_BYTES_CEILING, DATAGRAM_BYTES_FLOOR};

use super::parts::Constants;
use super::{Draft, MS, SECOND_US};
use crate::scenario::plan::{Costs, HostPlan, Profile};
use crate::scenario::regions::WITHIN_US;
use crate::scenario::service_workload::ServicesPlan;
use crate::scenario::watch_workload::WatcherPlan;

impl Draft {
    pub(super) fn draw_cluster(&mut self, is_long: bool, size: Option<usize>) {
        // Most rules of the failure detector differ for two, three and four nodes. Lists of over 16 members are synced in parts.
        let drawn = match self.below(100) {
            _ if is_long => 3 + self.below(3),
            0..7 => 2,
            7..80 => 3 + self.below(3),
            80..98 => 6 + self.below(4),
            _ if self.chance(20) => 21 + self.below(20),
            _ => 17 + self.below(4),
        };
        self.nodes = size.unwrap_or(drawn);
        self.managers = 1 + self.below(self.nodes.min(3));
        self.draw_hosts(25, 25);
        self.draw_network(70);
        self.draw_constants(is_long);
        self.draw_watchers();
        self.plan.services = self.chance(50).then(ServicesPlan::default);
    }

    /// The rest of a short run's cluster. All its hosts start at once. Distances often make the moments longer in which a fault matters.
    pub(super) fn draw_small_cluster(&mut self) {
        self.draw_hosts(60, 0);
        self.draw_network(50);
        self.draw_constants(false);
        self.draw_watchers();
        self.plan.services = self.chance(25).then(ServicesPlan::default);
    }

    /// In so many percent of the runs, all hosts are contacts, and some start late.
    fn draw_hosts(&mut self, all_contacts_percent: u32, late_percent: u32) {
        let contacts = if self.chance(all_contacts_percent) { self.nodes } else { 1 + self.below(3) }.min(self.nodes);
        let stagger_us = self.one_of(&[0, MS, 50 * MS]);
        let has_late_hosts = self.chance(late_percent);
        for host in 0..self.nodes {
            let is_late = has_late_hosts && host >= contacts.max(2) && self.chance(50);
            let plan = HostPlan {
                start_us: if is_late { self.within(0..30 * SECOND_US) } else { host as u64 * stagger_us },
                contacts: (0..contacts).filter(|contact| *contact != host).collect(),
                manager: host > 0 && host < self.managers,
                attached: self.chance(85),
                ..HostPlan::default()
            };
            self.plan.hosts.push(plan);
        }
    }

    fn draw_network(&mut self, one_region_percent: u32) {
        self.plan.network.loss_ppm = self.one_of(&[0, 0, 0, 0, 1_000, 10_000]);
        self.plan.costs = self.chance(80).then(Costs::default);
        if self.nodes < 3 || self.chance(one_region_percent) {
            return;
        }

        let count = 2 + self.below(self.nodes.min(4) - 1);
        let regions: Vec<_> = (0..self.nodes).map(|host| if host < count { host } else { self.below(count) }).collect();
        self.draw_distances(count, &regions);
    }

    /// Puts the hosts into `count` regions, in the order of `regions` from any host on.
    pub(super) fn draw_distances(&mut self, count: usize, regions: &[usize]) {
        let first = self.below(self.nodes);
        for (host, region) in self.plan.hosts.iter_mut().zip(regions.iter().cycle().skip(first)) {
            host.region = *region;
        }
        // No way through a third region is shorter than the direct way.
        let to_middle_us: Vec<_> = (0..count).map(|_| self.around(4 * MS..64 * MS)).collect();
        let row = |(from, near_us): (usize, &u64)| {
            let delay_us = |(to, far_us): (usize, &u64)| if from == to { WITHIN_US } else { near_us + far_us };
            to_middle_us.iter().enumerate().map(delay_us).collect()
        };
        self.plan.network.latency_us = to_middle_us.iter().enumerate().map(row).collect();
    }

    fn draw_constants(&mut self, is_long: bool) {
        self.plan.profile =
            self.one_of(&[Profile::Patient, Profile::Patient, Profile::Patient, Profile::Lan, Profile::Wan]);
        self.plan.down_after_ms = self.chance(10).then(|| self.one_of(&[500, 1_500, 6_000]));
        self.plan.forget_after_us = self.chance(12).then(|| self.within(10 * SECOND_US..40 * SECOND_US));
        self.hunt.disk_us = self.one_of(&[0, MS, MS, 10 * MS, 100 * MS]);
        self.hunt.constants = Constants {
            datagram_bytes_max: self.chance(20).then(|| self.one_of(&[DATAGRAM_BYTES_FLOOR, DATAGRAM_BYTES_CEILING])),
            fanout: self.chance(10).then(|| self.one_of(&[2, 6])),
            indirect_checks: self.chance(10).then(|| self.one_of(&[2, 5])),
            retention_s: self.chance(if is_long { 40 } else { 10 }).then(|| self.within(10..40)),
            session_key_ttl_s: is_long.then_some(81),
            restart_grace_s: None,
        };
    }

    fn draw_watchers(&mut self) {
        self.plan.history = self.one_of(&[8, 64, 1_000]);
        for _ in 0..self.below(3) {
            let watcher = WatcherPlan {
                on: self.some_hosts(),
                at_us: 0,
                every_us: self.around(200 * MS..3 * SECOND_US),
                bytes: self.chance(30).then_some(2_000),
                stalls_us: None,
                drops_every: self.chance(50).then(|| self.within(2..8)),
            };
            self.plan.watchers.push(watcher);
        }
    }
}
