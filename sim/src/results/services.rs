//! The requests for services: which instances a client uses, and what the failed requests amount to.
//!
//! Clients ask for each service and for each tag, and choose as the daemon's DNS does. Simulated and real runs differ only in where
//! the [`Listing`] of a node comes from. In a file without `[[service]]`, all tasks are one service, which grows as they appear.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;
use gossipd::record::near::{Nearness, min_usable, tags, weight};
use gossipd_core::traffic::{Offer, own_first};

use super::outcome::{Region, Requests, ServiceRequests};
use super::requests::with_lengths;
use crate::scenario::instances::{Instance, UNNAMED};
use crate::scenario::nodes::Location;
use crate::scenario::plan::{PPM, Plan};

/// A service is down for a region if all its requests fail for this long. A failover to a farther endpoint is over sooner.
pub const DOWN_US: u64 = 3_000_000;

/// Figures of services have this prefix.
const FIGURE_PREFIX: &str = "service.";

/// A name that clients ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// `db`, or with a tag `primary.db`.
    pub name: String,
    /// `db`.
    pub service: String,
    /// The service fails all requests while a client reaches fewer of its nodes.
    pub min_usable: Option<u16>,
    /// The matching instances, by their indices.
    instances: Vec<usize>,
}

impl Question {
    /// Whether the name has a tag.
    pub fn is_tag(&self) -> bool {
        self.name != self.service
    }

    /// The hosts of its instances.
    pub fn hosts(&self, instances: &[Instance]) -> BTreeSet<usize> {
        self.instances.iter().filter_map(|n| Some(instances.get(*n)?.host)).collect()
    }

    /// Each service in the order of the file, followed by its tags. As in DNS, a service with the whole name hides a tag.
    pub fn all(instances: &[Instance]) -> Vec<Self> {
        let mut first: BTreeMap<&str, usize> = BTreeMap::new();
        let mut matching: BTreeMap<(usize, Option<&str>), Self> = BTreeMap::new();
        for (n, Instance { service, labels, .. }) in instances.iter().enumerate() {
            let place = *first.entry(service).or_insert(n);
            for tag in std::iter::once(None).chain(tags(labels).map(Some)) {
                let name = tag.map_or_else(|| service.clone(), |tag| format!("{tag}.{service}"));
                let new = Self { name, service: service.clone(), min_usable: None, instances: Vec::new() };
                let question = matching.entry((place, tag)).or_insert(new);
                question.instances.push(n);
                question.min_usable = question.min_usable.max(min_usable(labels).filter(|_| tag.is_none()));
            }
        }
        matching
            .into_values()
            .filter(|question| !question.is_tag() || !first.contains_key(question.name.as_str()))
            .collect()
    }
}

/// What the node of a client lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// The instances whose endpoints it offers, by their indices.
    pub offers: BTreeMap<usize, Offer>,
    /// The hosts that it does not reach itself.
    pub unreached: Vec<usize>,
    /// It has heard no other node for a while.
    pub is_cut_off: bool,
}

/// The instances that a client uses, for each question.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers(Vec<Vec<usize>>);

/// The clients of a run, and what they have seen so far.
#[derive(Debug, Clone, Default)]
pub struct Clients {
    instances: Vec<Instance>,
    questions: Vec<Question>,
    locations: Vec<Location>,
    /// A row for each question with a name.
    services: Vec<ServiceRequests>,
    /// The mean over all services.
    requests: Vec<Requests>,
}

impl Clients {
    /// Before the first request.
    pub fn new(plan: &Plan) -> Self {
        let questions = Question::all(&plan.instances);
        let row = |question: &Question| ServiceRequests {
            name: question.name.clone(),
            is_container: question
                .instances
                .iter()
                .filter_map(|n| plan.instances.get(*n))
                .any(|instance| instance.is_container),
            requests: Vec::new(),
        };
        let services = questions.iter().map(row).collect();
        let locations = (0..plan.hosts.len()).map(|host| plan.location(host)).collect();
        Self { instances: plan.instances.clone(), questions, locations, services, requests: Vec::new() }
    }

    /// Adds a task of a file without `[[service]]`. Returns its index.
    pub fn add_task(&mut self, host: usize, labels: BTreeMap<String, String>) -> usize {
        let n = self.instances.len();
        self.instances.push(Instance::unnamed(host, labels));
        match self.questions.first_mut() {
            Some(question) => question.instances.push(n),
            None => {
                let (name, service) = (UNNAMED.to_owned(), UNNAMED.to_owned());
                self.questions.push(Question { name, service, min_usable: None, instances: vec![n] });
            }
        }
        n
    }

    /// The answers of the node on `client`.
    pub fn answers(&self, client: usize, listing: &Listing) -> Answers {
        let id = |host: usize| NodeId::from_bytes((host as u128).to_be_bytes());
        let places = self.locations.iter().enumerate().map(|(host, location)| (id(host), location.place()));
        let own = self.locations.get(client).map(Location::place).unwrap_or_default();
        let nearness = Nearness::new(id(client), own, places).with_unreached(listing.unreached.iter().copied().map(id));

        let answer = |question: &Question| {
            let offered =
                question.instances.iter().filter_map(|n| Some((*n, self.instances.get(*n)?, *listing.offers.get(n)?)));
            let mut best = Offer::best(offered.collect(), |(.., offer)| *offer);
            if listing.is_cut_off {
                best = own_first(best, |(_, instance, _)| instance.host == client);
            }
            let priorities =
                nearness.priorities(best.iter().map(|(_, instance, _)| (id(instance.host), &instance.labels)));
            best.iter().zip(priorities).filter(|(_, priority)| *priority == 0).map(|((n, ..), _)| *n).collect()
        };
        Answers(self.questions.iter().map(answer).collect())
    }

    /// Records one measurement. `clients`: the hosts whose clients run. `answers`: whether each instance answers. `is_open`: whether two
    /// hosts reach each other.
    pub fn measure(
        &mut self,
        plan: &Plan,
        at_us: u64,
        clients: &[(usize, &Answers)],
        answers: &[bool],
        is_open: impl Fn(usize, usize) -> bool,
    ) {
        let serving = |client: usize, n: &usize| {
            let host = self.instances.get(*n).filter(|_| answers.get(*n) == Some(&true))?.host;
            (host == client || is_open(client, host)).then_some(host)
        };
        let weights: Vec<_> = self.instances.iter().map(|instance| u64::from(weight(&instance.labels))).collect();
        let share = |client: usize, used: &Vec<usize>| {
            let weight = |n: &usize| weights.get(*n).copied().unwrap_or_default();
            let all: u64 = used.iter().map(weight).sum();
            let successful: u64 = used.iter().filter(|n| serving(client, n).is_some()).map(weight).sum();
            (successful * u64::from(PPM)).checked_div(all).and_then(|ppm| u32::try_from(ppm).ok()).unwrap_or_default()
        };
        let has_nodes = |client: usize, service: &Question| {
            let nodes = || BTreeSet::from_iter(service.instances.iter().filter_map(|n| serving(client, n))).len();
            service.min_usable.is_none_or(|needed| nodes() >= usize::from(needed))
        };

        let (mut of_all, mut last_service) = (Vec::new(), None);
        for (n, question) in self.questions.iter().enumerate() {
            // Tags follow their service.
            let service = *last_service.insert(last_service.filter(|_| question.is_tag()).unwrap_or(question));
            let share = |(client, given): &(usize, &Answers)| {
                let used = given.0.get(n).filter(|_| has_nodes(*client, service));
                (*client, used.map_or(0, |used| share(*client, used)))
            };
            let shares: Vec<_> = clients.iter().map(share).collect();
            if let Some(row) = self.services.get_mut(n) {
                push(&mut row.requests, Requests::of_clients(plan, at_us, shares.iter().copied()));
            }
            if !question.is_tag() {
                of_all.extend(shares);
            }
        }
        push(&mut self.requests, Requests::of_clients(plan, at_us, of_all.into_iter()));
    }

    /// Records that the last measurement still holds.
    pub fn repeat(&mut self, at_us: u64) {
        for samples in self.services.iter_mut().map(|service| &mut service.requests).chain([&mut self.requests]) {
            if let Some(last) = samples.last() {
                push(samples, Requests { at_us, ppm: last.ppm.clone() });
            }
        }
    }

    /// Whether anything was measured.
    pub const fn have_begun(&self) -> bool {
        !self.requests.is_empty()
    }

    /// The requests for each question, and the mean over all services.
    pub fn results(&self) -> (Vec<ServiceRequests>, Vec<Requests>) {
        let measured = self.services.iter().filter(|service| !service.requests.is_empty());
        (measured.cloned().collect(), self.requests.clone())
    }
}

/// Of equal samples in a row, only the first and the last are kept.
fn push(samples: &mut Vec<Requests>, new: Requests) {
    match samples.as_mut_slice() {
        [.., before, last] if before.ppm == new.ppm && last.ppm == new.ppm => last.at_us = new.at_us,
        _ => samples.push(new),
    }
}

/// What a run meant for the clients of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outage {
    /// How long it was down for the region that it failed longest.
    pub down_us: u64,
    /// The regions for which it was down; empty: for all that had clients, or for none.
    pub down_only_for: Vec<usize>,
    /// It was still down when the run ended.
    pub lasts: bool,
    /// How long any request failed.
    pub disturbed_us: u64,
    /// The highest share of a region's requests that failed, in parts per million.
    pub failed_ppm: u64,
}

impl Outage {
    /// Sums up the samples of one service.
    pub fn of(regions: &[Region], requests: &[Requests]) -> Self {
        // A cluster in which no node runs has no clients, and serves none from outside.
        let share = |sample: &Requests, region: usize| match sample.ppm.get(region).copied().flatten() {
            None if sample.ppm.iter().all(Option::is_none) => Some(0),
            share => share,
        };
        let samples: Vec<_> = with_lengths(requests).collect();
        let mut outage = Self::default();
        for (sample, length_us) in &samples {
            let lowest = (0..regions.len()).filter_map(|region| share(sample, region)).min().unwrap_or(PPM);
            outage.failed_ppm = outage.failed_ppm.max(u64::from(PPM.saturating_sub(lowest)));
            outage.disturbed_us += if lowest < PPM { *length_us } else { 0 };
        }

        let mut is_served_elsewhere = false;
        for region in 0..regions.len() {
            let fails = |sample: &Requests| share(sample, region) == Some(0);
            let mut down_us = 0;
            for stretch in samples.chunk_by(|(one, _), (next, _)| fails(one) == fails(next)) {
                let length_us: u64 = stretch.iter().map(|(_, length_us)| length_us).sum();
                let Some((last, _)) = stretch.last().filter(|(last, _)| fails(last) && length_us >= DOWN_US) else {
                    continue;
                };
                down_us += length_us;
                outage.lasts |= requests.last() == Some(last);
                let is_served = |(sample, _): &&(&Requests, u64)| sample.ppm.iter().any(|ppm| *ppm > Some(0));
                // Some regions notice an end or a return a moment before others.
                is_served_elsewhere |= 2 * stretch.iter().filter(is_served).map(|(_, us)| us).sum::<u64>() > length_us;
            }
            outage.down_us = outage.down_us.max(down_us);
            outage.down_only_for.extend((down_us > 0).then_some(region));
        }
        if !is_served_elsewhere {
            outage.down_only_for.clear();
        }
        outage
    }

    /// Sorts outages: the worst one is the greatest.
    pub const fn severity(&self) -> (bool, bool, u64, u64) {
        (
            self.down_us > 0,
            self.down_only_for.is_empty(),
            self.down_us,
            self.failed_ppm.saturating_mul(self.disturbed_us),
        )
    }
}

/// The name of a figure of a service: `service.db.down_ms`.
pub(crate) fn figure_name(service: &str, figure: &str) -> String {
    format!("{FIGURE_PREFIX}{service}.{figure}")
}

/// The service and the figure in such a name.
pub(crate) fn split_figure(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(FIGURE_PREFIX)?.rsplit_once('.')
}

/// The figures of all services, for bounds in scenario files.
pub fn figures(regions: &[Region], services: &[ServiceRequests]) -> BTreeMap<String, u64> {
    let mut figures = BTreeMap::new();
    for ServiceRequests { name, requests, .. } in services {
        let Outage { down_us, disturbed_us, failed_ppm, .. } = Outage::of(regions, requests);
        let all = [
            ("down_ms", down_us / 1_000),
            ("disturbed_ms", disturbed_us / 1_000),
            ("lowest_ppm", u64::from(PPM) - failed_ppm),
        ];
        figures.extend(all.map(|(figure, value)| (figure_name(name, figure), value)));
    }
    figures
}
