//! Evaluates selectors of hosts.

use std::collections::{BTreeMap, BTreeSet};

use rand::seq::SliceRandom;

use super::file::{Rule, Selector};
use super::mistake::unknown_among;
use super::regions::Regions;
use super::task_hosts::MISPLACED;
use crate::world::rng::{Purpose, RngStreams};

/// What a selector can refer to.
pub(super) struct SelectorContext<'a> {
    pub(super) rng: RngStreams,
    pub(super) regions: &'a Regions,
    pub(super) groups: &'a BTreeMap<String, Selector>,
}

impl SelectorContext<'_> {
    /// The selected hosts, in ascending order. `seed` selects the random stream, so that selectors do not affect each
    /// other.
    pub(super) fn select(&self, selector: &Selector, seed: &str) -> Result<Vec<usize>, String> {
        self.nested(selector, seed, 0)
    }

    fn nested(&self, selector: &Selector, seed: &str, depth: usize) -> Result<Vec<usize>, String> {
        if depth > 8 {
            return Err("groups refer to each other in a circle".to_owned());
        }
        let nodes = self.regions.hosts();
        let all = 0..nodes;
        let mut hosts: Vec<usize> = match selector {
            Selector::Name(text) if text == "all" => all.collect(),
            Selector::Name(name) | Selector::Rule(Rule::Label(name)) => match self.groups.get(name) {
                Some(group) => self.nested(group, name, depth + 1)?,
                None => self.regions.find(name).ok_or_else(|| self.unknown_name(name))?,
            },
            Selector::Number(host) => vec![*host],
            Selector::List(all) => {
                let selected = all.iter().map(|selector| self.nested(selector, seed, depth + 1));
                selected.collect::<Result<Vec<_>, _>>()?.concat()
            }
            Selector::Rule(rule) => match rule {
                Rule::Range((from, to)) => (*from..*to).collect(),
                Rule::Sample(count) => self.sample(*count, seed),
                Rule::Percent(percent) => self.sample((nodes * percent / 100).max(1), seed),
                Rule::Half(half) if half == "first" => (0..nodes / 2).collect(),
                Rule::Half(_) => (nodes / 2..nodes).collect(),
                Rule::Third(third) => all.filter(|host| host * 3 / nodes.max(1) == *third).collect(),
                Rule::Region(region) => all.filter(|host| self.regions.of(*host) == *region).collect(),
                Rule::Label(_) => Vec::new(),
                // It stands in for the host that the run chooses.
                Rule::WithTask(_) if depth == 0 => self.sample(1, seed),
                Rule::WithTask(_) => return Err(MISPLACED.to_owned()),
                Rule::Not(inner) => {
                    let out = self.nested(inner, seed, depth + 1)?;
                    all.filter(|host| !out.contains(host)).collect()
                }
            },
        };
        hosts.sort_unstable();
        hosts.dedup();
        match hosts.last() {
            None => Err("a selector matches no host".to_owned()),
            Some(last) if *last >= nodes => {
                Err(format!("there is no host {last}: the {nodes} hosts have the numbers 0 to {}", nodes - 1))
            }
            Some(_) => Ok(hosts),
        }
    }

    fn unknown_name(&self, name: &str) -> String {
        let hosts: Vec<_> = (0..self.regions.hosts()).filter_map(|host| self.regions.host_name(host)).collect();
        let listed = (0..self.regions.hosts()).filter(|host| self.regions.listed(*host).is_some());
        let zones: BTreeSet<_> = listed.filter_map(|host| self.regions.full_zone_name(host)).collect();
        let names = ["all"]
            .into_iter()
            .chain(self.regions.names().iter().chain(&zones).chain(self.groups.keys()).map(String::as_str));
        unknown_among("region, group or host", name, names, &hosts)
    }

    fn sample(&self, count: usize, seed: &str) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.regions.hosts()).collect();
        order.shuffle(&mut self.rng.named(Purpose::FaultTargets, seed));
        order.truncate(count);
        order
    }
}
