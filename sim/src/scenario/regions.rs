//! Regions: which hosts are in each, their names, and the delays between them.
//!
//! Scenarios of the catalogue have unnamed regions, and hosts are assigned to them in turn. In a file with `[[region]]`,
//! the hosts of a region have consecutive numbers. They are called `NAME-1`, `NAME-2`, …, and its zones `NAME-a`, `NAME-b`, ….
//! The hosts of `[[node]]` follow these counted hosts.

use super::file::{NetworkFile, RegionFile};
use super::mistake::{Mistake, unknown};
use super::nodes::{self, NodeFile, is_region_name};
use super::plan::{Network, Path};
use super::write_workload::SCALE_MAX;

/// Round-trip time between two regions, unless the file says otherwise, in milliseconds.
const RTT_MS: u64 = 30;
/// One-way delay within a region, in microseconds.
pub(super) const WITHIN_US: u64 = 250;

/// Zones of a region, at most: each has a letter.
const ZONES_MAX: usize = 26;

/// The regions of a scenario.
#[derive(Debug)]
pub(super) struct Regions {
    /// Empty if the regions have no names.
    names: Vec<String>,
    /// The region of each host.
    of: Vec<usize>,
    /// The number of zones of each named region.
    zones: Vec<usize>,
    latency_us: Vec<Vec<u64>>,
    /// The last hosts.
    listed: Vec<NodeFile>,
}

/// Nodes in a scenario, at most. 10,000 need some gigabytes of memory.
pub const NODES_MAX: usize = 10_000;

fn too_many(nodes: usize) -> String {
    format!("{nodes} nodes are too many: a scenario has at most {NODES_MAX}")
}

impl Regions {
    /// The regions of a scenario with `nodes` hosts, or with the hosts of `[[region]]` and `[[node]]`.
    pub(super) fn new(
        files: &[RegionFile],
        listed: &[NodeFile],
        nodes: usize,
        network: &NetworkFile,
    ) -> Result<Self, Mistake> {
        if files.is_empty() {
            let latency_us = network.latency_us.clone().unwrap_or_else(|| vec![vec![WITHIN_US]]);
            let count = latency_us.len().max(1);
            if nodes == 0 {
                return Err("there are no nodes: add a [[region]] with a `name` and its number of `nodes`".into());
            }
            if nodes > NODES_MAX {
                return Err(Mistake::from(too_many(nodes)).within("nodes"));
            }
            let of = (0..nodes).map(|host| host % count).collect();
            return Ok(Self { names: Vec::new(), of, zones: Vec::new(), latency_us, listed: Vec::new() });
        }
        if nodes != 0 {
            let message = if listed.is_empty() {
                "with [[region]], each region has its own `nodes`"
            } else {
                "with [[node]], remove `nodes`"
            };
            return Err(Mistake::from(message).within("nodes"));
        }
        if network.latency_us.is_some() {
            let message = "with [[region]], delays are set by `rtt_ms` in the regions";
            return Err(Mistake::from(message).within("latency_us").within("network"));
        }
        let names: Vec<_> = files.iter().map(|file| file.name.clone()).collect();
        for (n, RegionFile { name, nodes, zones, managers, endpoints, .. }) in files.iter().enumerate() {
            let wrong = |key: &str, message: String| Err(Mistake::from(message).within(key).within(n).within("region"));
            if !is_region_name(name) {
                return wrong("name", format!("`{name}` is no name for a region: use letters, digits and `-`"));
            }
            if names.iter().take(n).any(|other| other == name) {
                return wrong("name", format!("there are two regions `{name}`"));
            }
            let is_host = |other: &&String| {
                let number = name.strip_prefix(other.as_str()).and_then(|rest| rest.strip_prefix('-'));
                number.is_some_and(|number| number.parse::<usize>().is_ok())
            };
            if let Some(other) = files.iter().filter(|file| file.nodes > 0).map(|file| &file.name).find(is_host) {
                return wrong("name", format!("`{name}` is the name of a node in region `{other}`"));
            }
            if managers.is_some_and(|managers| managers > *nodes) {
                return wrong("managers", format!("region `{name}` has {nodes} nodes only"));
            }
            if *endpoints > Some(SCALE_MAX) {
                return wrong("endpoints", format!("a node has at most {SCALE_MAX} endpoints"));
            }
            if *nodes == 0 && listed.iter().all(|node| node.region_among(&names) != Some(n)) {
                return wrong("nodes", format!("region `{name}` has no nodes"));
            }
            let zones_max = (*nodes).clamp(1, ZONES_MAX);
            if !(1..=zones_max).contains(&(*zones as usize)) {
                return wrong("zones", format!("region `{name}` can have 1 to {zones_max} zones"));
            }
            let sum = files.iter().take(n + 1).map(|file| file.nodes).fold(listed.len(), usize::saturating_add);
            if sum > NODES_MAX {
                return wrong("nodes", too_many(sum));
            }
        }
        let of = files.iter().enumerate().flat_map(|(n, file)| std::iter::repeat_n(n, file.nodes)).collect();
        let zones = files.iter().map(|file| file.zones as usize).collect();
        Self { latency_us: latencies(files, &names)?, names, of, zones, listed: Vec::new() }.with(listed)
    }

    /// Adds the hosts of `[[node]]`.
    fn with(mut self, listed: &[NodeFile]) -> Result<Self, Mistake> {
        if let Some((n, node)) = listed.iter().enumerate().find(|(_, node)| self.find(&node.name).is_some()) {
            let message = format!("`{}` is the name of a region, or of one of its zones or nodes", node.name);
            return Err(Mistake::from(message).within("name").within(n).within("node"));
        }
        self.listed = nodes::in_order(listed, !self.of.is_empty());
        self.of.extend(self.listed.iter().map(|node| node.region_among(&self.names).unwrap_or_default()));
        Ok(self)
    }

    /// The `[[node]]` of a host; none: its region only counts it.
    pub(super) fn listed(&self, host: usize) -> Option<&NodeFile> {
        self.listed.get((host + self.listed.len()).checked_sub(self.hosts())?)
    }

    /// The number of hosts.
    pub(super) const fn hosts(&self) -> usize {
        self.of.len()
    }

    /// The region of a host.
    pub(super) fn of(&self, host: usize) -> usize {
        self.of.get(host).copied().unwrap_or_default()
    }

    /// The names of the regions; none: they have no names.
    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// The zone of a host in its region.
    pub(super) fn zone(&self, host: usize) -> usize {
        self.place(host) % self.zones.get(self.of(host)).copied().unwrap_or(1)
    }

    /// The number of a host in its region, from 0.
    fn place(&self, host: usize) -> usize {
        self.of.iter().take(host).filter(|of| **of == self.of(host)).count()
    }

    /// The paths without faults.
    pub(super) fn network(&self, file: &NetworkFile) -> Network {
        Network { latency_us: self.latency_us.clone(), jitter_percent: file.jitter_percent, loss_ppm: file.loss_ppm }
    }

    /// Whether a path is the link between whole regions, beside which there is a further region.
    pub(super) fn is_link(&self, path: &Path) -> bool {
        let is_whole = |hosts: &[usize]| {
            let is_inside = |host: &usize| hosts.iter().any(|other| self.of(*other) == self.of(*host));
            (0..self.hosts()).filter(is_inside).count() == hosts.len()
        };
        let has_third = (0..self.hosts()).any(|host| !path.from.contains(&host) && !path.to.contains(&host));
        path.pairs.is_empty() && is_whole(&path.from) && is_whole(&path.to) && has_third
    }

    /// The first hosts of each named region.
    pub(super) fn first(&self, region: usize, count: usize) -> impl Iterator<Item = usize> {
        self.of.iter().enumerate().filter(move |(_, of)| **of == region).map(|(host, _)| host).take(count)
    }

    /// The name of a host; none: hosts have no names.
    pub(super) fn host_name(&self, host: usize) -> Option<String> {
        if let Some(node) = self.listed(host) {
            return Some(node.name.clone());
        }
        Some(format!("{}-{}", self.names.get(self.of(host))?, self.place(host) + 1))
    }

    /// The name of a host's zone; none: it has none.
    fn zone_name(&self, host: usize) -> Option<String> {
        if let Some(node) = self.listed(host) {
            return node.zone.clone();
        }
        Some(format!("{}-{}", self.names.get(self.of(host))?, ('a'..='z').nth(self.zone(host))?))
    }

    /// The name of a host's zone as `REGION/ZONE`, as several regions may have a zone of one name.
    pub(super) fn full_zone_name(&self, host: usize) -> Option<String> {
        Some(format!("{}/{}", self.names.get(self.of(host))?, self.zone_name(host)?))
    }

    /// The hosts that a name stands for: those of a region or a zone, or one.
    pub(super) fn find(&self, name: &str) -> Option<Vec<usize>> {
        if let Some(region) = self.names.iter().position(|known| known == name) {
            return Some(self.first(region, usize::MAX).collect());
        }
        let named = |name_of: fn(&Self, usize) -> Option<String>| {
            let hosts: Vec<_> =
                (0..self.hosts()).filter(|host| name_of(self, *host).as_deref() == Some(name)).collect();
            (!hosts.is_empty()).then_some(hosts)
        };
        let is_in_one_region = |hosts: &Vec<usize>| {
            hosts.iter().all(|host| hosts.first().map(|first| self.of(*first)) == Some(self.of(*host)))
        };
        named(Self::host_name)
            .or_else(|| named(Self::zone_name).filter(is_in_one_region))
            .or_else(|| named(Self::full_zone_name))
    }
}

/// One-way delays from the round-trip times in the file. Each pair of regions may be in either region's table.
fn latencies(files: &[RegionFile], names: &[String]) -> Result<Vec<Vec<u64>>, Mistake> {
    for (n, file) in files.iter().enumerate() {
        for other in file.rtt_ms.keys() {
            let at = |message: String| Mistake::from(message).within(other).within("rtt_ms").within(n).within("region");
            if *other == file.name {
                return Err(at(format!("`{other}` is this region itself: name the others")));
            }
            if !names.contains(other) {
                return Err(at(unknown("region", other, names.iter().map(String::as_str))));
            }
            let back = files.iter().find(|file| file.name == *other).and_then(|region| region.rtt_ms.get(&file.name));
            if back.is_some_and(|back| Some(back) != file.rtt_ms.get(other)) {
                return Err(at(format!(
                    "region `{other}` has another `rtt_ms` for `{}`: remove one of both",
                    file.name
                )));
            }
        }
    }
    let rtt_ms = |from: &RegionFile, to: &RegionFile| {
        from.rtt_ms.get(&to.name).or_else(|| to.rtt_ms.get(&from.name)).copied().unwrap_or(RTT_MS)
    };
    let row = |from: &RegionFile| {
        let delay = |to: &RegionFile| if from.name == to.name { WITHIN_US } else { rtt_ms(from, to) * 500 };
        files.iter().map(delay).collect()
    };
    Ok(files.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn region(name: &str, nodes: usize, rtt_ms: &[(&str, u64)]) -> RegionFile {
        let rtt_ms: BTreeMap<_, _> = rtt_ms.iter().map(|(name, ms)| ((*name).to_owned(), *ms)).collect();
        RegionFile { name: name.to_owned(), nodes, zones: 1, managers: None, endpoints: None, rtt_ms }
    }

    #[test]
    fn hosts_have_the_names_of_their_region() {
        let files = [region("a", 2, &[("b", 20)]), region("b", 3, &[])];
        let regions = Regions::new(&files, &[], 0, &NetworkFile::default()).unwrap();
        assert_eq!((regions.hosts(), regions.host_name(3).unwrap().as_str()), (5, "b-2"));
        assert_eq!(
            (regions.find("b"), regions.find("a-2"), regions.find("c")),
            (Some(vec![2, 3, 4]), Some(vec![1]), None)
        );
        assert_eq!(regions.latency_us, [[250, 10_000], [10_000, 250]]);
    }

    #[test]
    fn contradictory_and_unknown_regions_are_refused() {
        let refused = |files: &[RegionFile]| {
            Regions::new(files, &[], 0, &NetworkFile::default()).unwrap_err().message().to_owned()
        };
        assert!(refused(&[region("a", 1, &[("b", 2)]), region("b", 1, &[("a", 3)])]).contains("another `rtt_ms`"));
        assert!(refused(&[region("paris", 1, &[("lodnon", 2)]), region("london", 1, &[])]).contains("`london`"));
        assert!(refused(&[region("a", 1, &[]), region("a", 1, &[])]).contains("two regions"));
        assert!(refused(&[region("all", 1, &[])]).contains("no name"));
    }
}
