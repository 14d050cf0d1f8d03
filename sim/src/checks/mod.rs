//! Checks: rules that must hold at every step of a run. Each rule counts how often it was checked and violated, and keeps
//! the first violations as text.
//!
//! * `membership`: what a node reports of another one;
//! * `specs`: specs and their signers;
//! * `tables`: endpoint tables;
//! * `streams`: what local watchers receive;
//! * `revivals`: whether a dead endpoint becomes usable again;
//! * `answers`: whether what nodes say about services agrees with what runs;
//! * `resources`: sizes, queues and traffic;
//! * `excuses`: the reasons for which a broken promise is no violation.
//!
//! The rules that only a hunt has are in `world::promises`. Bounds on figures are part of a scenario (`results::metrics`).

mod answers;
mod excuses;
mod membership;
mod resources;
mod revivals;
mod specs;
mod streams;
mod tables;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::node::Config;

pub(crate) use self::excuses::Excuse;
pub use self::excuses::{EXCUSE_PREFIX, EXCUSES};
pub use self::membership::StatusTransition;
pub(crate) use self::resources::open_waits;
pub(crate) use self::specs::{maybe as maybe_entry, words as entry_words};
use crate::results::outcome::{CheckResult, Protocol};
use crate::world::foca_baseline;
use crate::world::host::HostId;

/// Violations kept as text for each rule. Further ones are only counted.
const EXAMPLES_MAX: usize = 8;

macro_rules! rules {
    ($($(#[$doc:meta])* $name:ident: $what:literal,)*) => {
        /// A rule.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Rule { $($name,)* }
        const RULES: &[(Rule, &str, &str)] = &[$((Rule::$name, stringify!($name), $what),)*];
    };
}

rules! {
    M1: "status changes only from ready to suspect to down; back to ready needs a higher incarnation or generation; only the node itself can leave",
    M2: "the generation of a member never decreases at an observer, nor does the incarnation within a generation",
    M3: "no node lists an incarnation that the member never had",
    M4: "a running node never lists itself as down",
    M5: "an observer lists one active node per address, except while it detects that the former owner of the address is gone",
    M6: "the event stream, replayed, equals the listing",
    M7: "every listed identity existed",
    M8: "hostile packets change nothing",
    M9: "altered packets change nothing and are counted as dropped",
    M10: "a node that has left is never suspected",
    Mirror: "the member list equals foca's",
    Foca: "foca returns no error",
    Events: "events have the right old value, and revisions without gaps",
    Conflict: "a node reports an id conflict only if its id is used twice",
    Persist: "persisted generations increase",
    A1: "a spec is never lost once a second running node has it, nor replaced by an earlier one",
    A2: "all connected nodes have the same specs after recovery",
    A3: "only specs of authorized signers are accepted",
    A4: "the timestamps of one signer increase",
    A5: "what was deleted stays deleted, also after all machines were replaced one by one",
    Specs: "a member is listed with its specs",
    Joined: "a node that has joined has all specs that its peer had before",
    Acks: "if a signer is told that all members have a spec, they have it, or had a later one that turned out to be invalid",
    Removed: "a removed node is never listed again by a node that knows of the removal",
    Tables: "the events of endpoint tables, replayed, equal the tables, and have the right old value",
    E1: "a node shows only records that their owner wrote",
    E2: "versions of a table increase, each continues the version before, and each version has one content",
    E3: "a deleted record never returns",
    E4: "records are marked together with the status change of their owner, and stay so until the tables of its new start arrive",
    E5: "an owner that restarts has the tables of its disk, without what a boot withdraws, and does not write them again",
    E6: "records of a generation whose disk is lost disappear",
    E7: "two nodes have equal digests exactly if they have equal tables",
    E8: "after recovery all nodes have the owners' tables, and report the same address conflicts",
    E10: "a node has no records of networks that it is not attached to",
    E11: "a write takes effect only when it is stored, except the result of a check and the end of a lease",
    P1: "a snapshot and all later changes, replayed, equal the listing",
    P2: "changes arrive in order, without gaps and repetitions",
    P3: "a watcher that lags is told so, and delays no other watcher",
    P4: "a watcher that resumes gets exactly what it missed, or an error",
    P5: "an endpoint that has ended, or has died with its machine, is not usable again unless its owner says so anew",
    Answers: "a trusted view, and each answer, lacks nothing that has been running and reachable for a while, and has nothing that ended a while ago",
    Told: "what a node has confirmed to an operator or a program is true, also on the disks, and what it refuses is not allowed",
    Calm: "nodes that no fault touches have each other's status, metadata, spec entries and tables in time",
    Late: "a failure, a wait and the end of a service show within the time that the constants give",
    Early: "no member is suspected, down or forgotten without a reason, or before the time of the profile",
    Rest: "a cluster without changes has its lists on its disks, and sends little",
    Claims: "a node says that it is isolated, not joined or muted only while the world gives it a reason",
    D1: "every crash is detected by every healthy node",
    D3: "without loss and slow nodes, no healthy node is suspected",
    D7: "an isolated node reports this, and suspects no healthy node",
    D8: "no node declares a healthy node behind a broken link down, while a healthy node of a third region reaches both",
    Q1: "no datagram exceeds the size limit",
    Q2: "the datagram bytes of a node per second stay within the budget",
    Q3: "every queue stays within its limit",
    Q4: "a node lists no more members than ever existed",
    Q6: "the number of datagrams per second is bounded by the number of nodes",
}

#[derive(Debug, Clone, Default)]
struct Entry {
    checked: u64,
    failed: u64,
    examples: Vec<String>,
    examples_us: Vec<u64>,
}

/// The results of all rules.
#[derive(Debug, Clone)]
pub struct Checks {
    protocol: Protocol,
    entries: Vec<Entry>,
    /// How often each excuse has applied. Rules ask for excuses while they only read the world.
    excused: RefCell<BTreeMap<Excuse, u64>>,
    datagram_bytes_max: usize,
    /// Hosts whose node id another host has too.
    clones: BTreeSet<HostId>,
    /// The host of each member, by its index.
    owners: Vec<HostId>,
    /// Optional rules that the scenario enables.
    enabled: Vec<String>,
    /// The time of the world, for violations.
    now_us: u64,
}

impl Checks {
    pub(crate) fn new(config: &Config, protocol: Protocol) -> Self {
        Self {
            protocol,
            entries: vec![Entry::default(); RULES.len()],
            excused: RefCell::default(),
            datagram_bytes_max: match protocol {
                Protocol::Gossipd => config.datagram_bytes_max,
                Protocol::Foca => foca_baseline::DATAGRAM_BYTES_MAX,
            },
            clones: BTreeSet::new(),
            owners: Vec::new(),
            enabled: Vec::new(),
            now_us: 0,
        }
    }

    pub(crate) const fn set_time(&mut self, now_us: u64) {
        self.now_us = now_us;
    }

    /// Enables optional rules by name.
    pub(crate) fn enable(&mut self, names: &[String]) {
        self.enabled = names.to_vec();
    }

    fn is_enabled(&self, rule: Rule) -> bool {
        RULES.iter().any(|(known, name, _)| *known == rule && self.enabled.iter().any(|enabled| enabled == name))
    }

    /// Whether a rule applies to the protocol. Plain foca has no suspicion events, leaves, specs, endpoints, watchers,
    /// health reports and encryption, and its errors are its own.
    const fn applies(&self, rule: Rule) -> bool {
        use Rule::{
            A1, A2, A3, A4, A5, Acks, Answers, Conflict, D3, D7, D8, E1, E2, E3, E4, E5, E6, E7, E8, E10, E11, Foca,
            Joined, M3, M4, M8, M9, M10, P1, P2, P3, P4, P5, Q3, Removed, Specs, Tables,
        };
        let of_swim = !matches!(rule, M3 | M4 | M8 | M9 | M10 | Foca | Conflict | D3 | D7 | D8 | Q3);
        let of_specs = matches!(rule, A1 | A2 | A3 | A4 | A5 | Specs | Joined | Acks | Removed);
        let of_tables = matches!(rule, E1 | E2 | E3 | E4 | E5 | E6 | E7 | E8 | E10 | E11 | Tables);
        let of_streams = matches!(rule, P1 | P2 | P3 | P4 | P5 | Answers);
        matches!(self.protocol, Protocol::Gossipd) || of_swim && !of_specs && !of_tables && !of_streams
    }

    /// Counts one check. `what` describes a violation.
    pub(crate) fn check(&mut self, rule: Rule, holds: bool, what: impl FnOnce() -> String) {
        if !self.applies(rule) {
            return;
        }
        let Some(entry) = self.entries.get_mut(rule as usize) else { return };
        entry.checked += 1;
        if holds {
            return;
        }
        entry.failed += 1;
        if entry.examples.len() < EXAMPLES_MAX {
            entry.examples.push(what());
            entry.examples_us.push(self.now_us);
        }
    }

    /// The results of all rules that apply. Optional ones are listed if they were checked or enabled.
    pub fn results(&self) -> Vec<CheckResult> {
        let is_optional = |rule| {
            use Rule::{Answers, Calm, Claims, D1, D3, D7, D8, Early, Late, Rest, Told};
            matches!(rule, Answers | Told | Calm | Late | Early | Rest | Claims | D1 | D3 | D7 | D8)
        };
        RULES
            .iter()
            .zip(&self.entries)
            .filter(|((rule, ..), _)| self.applies(*rule))
            .filter(|((rule, ..), entry)| entry.checked > 0 || !is_optional(*rule) || self.is_enabled(*rule))
            .map(|((_, name, what), entry)| {
                let Entry { checked, failed, examples, examples_us } = entry.clone();
                CheckResult {
                    name: (*name).to_owned(),
                    what: (*what).to_owned(),
                    checked,
                    failed,
                    examples,
                    examples_us,
                }
            })
            .collect()
    }

    /// The first violations of all rules, each with the name of its rule.
    pub fn failures(&self) -> Vec<String> {
        let named = |result: CheckResult| {
            let CheckResult { name, examples, .. } = result;
            examples.into_iter().map(move |example| format!("{name}: {example}")).collect::<Vec<_>>()
        };
        self.results().into_iter().flat_map(named).collect()
    }
}
