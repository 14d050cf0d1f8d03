//! The clients of a real run. They choose from the members and endpoints that the daemon of their host has streamed.
//!
//! In a plan without named services, each endpoint is a task, which answers while its own daemon runs and lists it.

use std::collections::BTreeMap;
use std::time::Instant;

use gossip_sim::Plan;
use gossip_sim::results::outcome::{FaultLane, Requests, ServiceRequests};
use gossip_sim::results::requests::{MEASURE_US, REQUESTS_FROM_US};
use gossip_sim::results::services::{Answers, Clients, Listing};
use gossip_sim::scenario::periods::{Period, is_scaled_away};
use gossip_sim::scenario::plan::What;
use gossipd::api::watch::{Item, Line, Object, Values};
use gossipd::api::{Endpoint, Member};
use gossipd::record::NodeId;
use gossipd::record::network::EndpointId;

use super::daemons::{Record, micros};
use super::instances::{index_of, slot_of};

/// What one daemon lists.
#[derive(Default)]
struct Lists<'a> {
    is_joined: bool,
    members: BTreeMap<NodeId, &'a Member>,
    endpoints: BTreeMap<(NodeId, EndpointId), &'a Endpoint>,
    /// None: the lists have changed since.
    answers: Option<Answers>,
}

impl<'a> Lists<'a> {
    fn take(&mut self, line: Option<&'a Line>) {
        match line {
            // The daemon has stopped, or a new stream begins.
            None | Some(Line::Hello(_)) => *self = Self::default(),
            Some(Line::Synced(synced)) => self.is_joined = synced.view.joined,
            Some(Line::View(view)) => self.is_joined = view.joined,
            Some(Line::Item(Item { object: Object::Members { value }, .. })) => self.change_member(None, Some(value)),
            Some(Line::Item(Item { object: Object::Endpoints { value }, .. })) => {
                self.change_endpoint(None, Some(value))
            }
            Some(Line::Change(change)) => match &change.values {
                Values::Members { old, new } => self.change_member(old.as_deref(), new.as_deref()),
                Values::Endpoints { old, new } => self.change_endpoint(old.as_deref(), new.as_deref()),
                _ => {}
            },
            _ => {}
        }
        self.answers = None;
    }

    fn change_member(&mut self, old: Option<&Member>, new: Option<&'a Member>) {
        if let Some(old) = old {
            self.members.remove(&old.id);
        }
        self.members.extend(new.map(|new| (new.id, new)));
    }

    fn change_endpoint(&mut self, old: Option<&Endpoint>, new: Option<&'a Endpoint>) {
        if let Some(old) = old {
            self.endpoints.remove(&(old.node, old.id));
        }
        self.endpoints.extend(new.map(|new| ((new.node, new.id), new)));
    }

    /// `index`: the instance behind an endpoint.
    fn listing(
        &self,
        hosts: &BTreeMap<NodeId, usize>,
        mut index: impl FnMut(&'a Endpoint) -> Option<usize>,
    ) -> Listing {
        let offer = |it: &&'a Endpoint| Some((index(it)?, it.offer(self.members.get(&it.node)?)?));
        let unreached = self.members.values().filter(|member| member.is_unreached());
        Listing {
            offers: self.endpoints.values().filter_map(offer).collect(),
            unreached: unreached.filter_map(|member| hosts.get(&member.id).copied()).collect(),
            is_cut_off: self.members.values().any(|member| member.is_cut_off()),
        }
    }
}

/// What a real run has recorded.
pub(super) struct Streams<'a> {
    /// Time 0 of the plan.
    pub(super) began: Instant,
    /// All endpoints were usable at this time.
    pub(super) from_us: u64,
    pub(super) hosts: &'a BTreeMap<NodeId, usize>,
    pub(super) records: &'a [Record],
    pub(super) periods: &'a [Period<'a>],
    /// When each write of the plan was made.
    pub(super) write_lanes: &'a [FaultLane],
}

/// The requests for each service and tag, and their mean. `is_open`: whether two hosts reach each other at a time.
pub(super) fn measure(
    plan: &Plan,
    streams: &Streams<'_>,
    is_open: impl Fn(usize, usize, u64) -> bool,
) -> (Vec<ServiceRequests>, Vec<Requests>) {
    let Streams { began, from_us, hosts, records, periods, write_lanes } = *streams;
    let is_named = !plan.instances.is_empty();
    // Beside a program, only a bound on requests needs clients.
    let has_bound = plan.bounds.iter().any(|bound| bound.name.starts_with("requests_") && bound.has_limit());
    if plan.regions.is_empty() || plan.program.is_some() && !has_bound {
        return Default::default();
    }

    let mut clients = Clients::new(plan);
    let mut lists: Vec<_> = plan.hosts.iter().map(|_| Lists::default()).collect();
    let mut tasks: Vec<(usize, &Endpoint)> = Vec::new();
    let mut records = records.iter().peekable();
    let from_us = if is_named { from_us } else { REQUESTS_FROM_US };
    for at_us in (0..).map(|n| from_us + n * MEASURE_US).take_while(|at_us| *at_us < plan.span_us) {
        while let Some(record) = records.next_if(|record| micros(began, record.at) <= at_us) {
            if let Some(lists) = lists.get_mut(record.observer) {
                lists.take(record.line.as_ref());
            }
        }
        for (client, lists) in lists.iter_mut().enumerate().filter(|(_, lists)| lists.answers.is_none()) {
            let listing = lists.listing(hosts, |endpoint| {
                if is_named {
                    return index_of(endpoint);
                }
                let host = *hosts.get(&endpoint.node)?;
                let known = tasks.iter().position(|(_, task)| (task.node, task.id) == (endpoint.node, endpoint.id));
                Some(known.unwrap_or_else(|| {
                    tasks.push((host, endpoint));
                    clients.add_task(host, endpoint.labels.clone())
                }))
            });
            lists.answers = Some(clients.answers(client, &listing));
        }

        let is_away = |host: usize| {
            let halts = |what: &What| what.ends_process() || matches!(what, What::Pause | What::Freeze);
            periods.iter().any(|Period { fault, time }| {
                halts(&fault.what) && fault.hosts.contains(&host) && time.contains(&at_us)
            })
        };
        let runs = |(host, task): &(usize, &Endpoint)| {
            let writes = write_lanes.iter().map(|lane| lane.from_us).zip(&plan.write_loads);
            let begun = writes.filter(|(from_us, _)| (1..=at_us).contains(from_us));
            lists.get(*host).is_some_and(|own| own.endpoints.contains_key(&(task.node, task.id)))
                && !is_away(*host)
                && !slot_of(task).is_some_and(|slot| is_scaled_away(begun, *host, slot))
        };
        let of_instances = plan.instances.iter().map(|instance| instance.answers(periods, at_us));
        let answers = Vec::from_iter(of_instances.chain(tasks.iter().map(runs)));
        // Before the first task, there is nothing to request.
        if is_named || clients.have_begun() || answers.contains(&true) {
            let asking = lists.iter().enumerate().filter(|(client, lists)| lists.is_joined && !is_away(*client));
            let asking: Vec<_> = asking.filter_map(|(client, lists)| Some((client, lists.answers.as_ref()?))).collect();
            clients.measure(plan, at_us, &asking, &answers, |client, host| is_open(client, host, at_us));
        }
    }
    clients.results()
}
