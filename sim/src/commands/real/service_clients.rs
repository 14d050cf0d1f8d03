//! The clients of named services in a real run. They choose from the members and endpoints that the daemon of their host has streamed.

use std::collections::BTreeMap;
use std::time::Instant;

use gossip_sim::Plan;
use gossip_sim::results::outcome::{Requests, ServiceRequests};
use gossip_sim::results::requests::MEASURE_US;
use gossip_sim::results::services::{Answers, Clients, Listing};
use gossip_sim::scenario::periods::Period;
use gossip_sim::scenario::plan::What;
use gossipd::api::watch::{Item, Line, Object, Values};
use gossipd::api::{Endpoint, Member};
use gossipd::record::NodeId;

use super::daemons::{Record, micros};
use super::instances::index_of;

/// What one daemon lists.
#[derive(Default)]
struct Lists<'a> {
    is_joined: bool,
    members: BTreeMap<NodeId, &'a Member>,
    /// By the index of their instances.
    endpoints: BTreeMap<usize, &'a Endpoint>,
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
        if let Some(n) = old.and_then(index_of) {
            self.endpoints.remove(&n);
        }
        self.endpoints.extend(new.and_then(|new| Some((index_of(new)?, new))));
    }

    fn listing(&self, hosts: &BTreeMap<NodeId, usize>) -> Listing {
        let offer =
            |(n, endpoint): (&usize, &&Endpoint)| Some((*n, endpoint.offer(self.members.get(&endpoint.node)?)?));
        let unreached = self.members.values().filter(|member| member.is_unreached());
        Listing {
            offers: self.endpoints.iter().filter_map(offer).collect(),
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
}

/// The requests for each service and tag, and their mean. `is_open`: whether two hosts reach each other at a time.
pub(super) fn measure(
    plan: &Plan,
    streams: &Streams<'_>,
    is_open: impl Fn(usize, usize, u64) -> bool,
) -> (Vec<ServiceRequests>, Vec<Requests>) {
    let Streams { began, from_us, hosts, records, periods } = *streams;
    let mut clients = Clients::new(plan);
    let mut lists: Vec<_> = plan.hosts.iter().map(|_| Lists::default()).collect();
    let mut records = records.iter().peekable();

    for at_us in (0..).map(|n| from_us + n * MEASURE_US).take_while(|at_us| *at_us < plan.span_us) {
        while let Some(record) = records.next_if(|record| micros(began, record.at) <= at_us) {
            if let Some(lists) = lists.get_mut(record.observer) {
                lists.take(record.line.as_ref());
            }
        }
        for (client, lists) in lists.iter_mut().enumerate().filter(|(_, lists)| lists.answers.is_none()) {
            lists.answers = Some(clients.answers(plan, client, &lists.listing(hosts)));
        }

        let is_away = |client: usize| {
            let halts = |what: &What| what.ends_process() || matches!(what, What::Pause | What::Freeze);
            periods.iter().any(|Period { fault, time }| {
                halts(&fault.what) && fault.hosts.contains(&client) && time.contains(&at_us)
            })
        };
        let asking = lists.iter().enumerate().filter(|(client, lists)| lists.is_joined && !is_away(*client));
        let asking: Vec<_> = asking.filter_map(|(client, lists)| Some((client, lists.answers.as_ref()?))).collect();
        clients.measure(plan, at_us, &asking, |client, n| {
            plan.instances.get(n).is_some_and(|instance| {
                instance.answers(periods, at_us) && (instance.host == client || is_open(client, instance.host, at_us))
            })
        });
    }
    clients.results()
}
