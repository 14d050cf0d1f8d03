//! Judges a hunt by what users were promised: by the manual, or by the answer to their call.
//!
//! `oracle` compares nodes with their own events and with each other. These rules compare them with the hosts, the disks and the
//! faults of the world, which no node can get wrong. They follow from the course of the run alone, so they hold for a shrunk plan, too.
//!
//! A rule first finds out whether a promise is broken, and only then asks for an [`Excuse`]. So a sweep counts what each excuse has hidden.
//!
//! | module | content |
//! |---|---|
//! | `calm` | which hosts and paths no fault has touched, and since when |
//! | `deadlines` | the times that follow from the constants |
//! | `members`, `data`, `own_services` | how late: what calm nodes have to show |
//! | `failures` | how late a failure shows, also beside other faults |
//! | `prompt` | how late each single wait ends, counted from the last change of the world |
//! | `reach` | how late answers avoid the endpoints that a node cannot reach |
//! | `returns` | how late a member that is down returns, also beside mild faults |
//! | `views`, `starts` | what a node tells its programs about itself: `joined`, `isolated`, a second node with its id |
//! | `claims` | whether a node may say that it is isolated, not joined or muted |
//! | `attaches`, `addresses` | what a network agent relies on: whole tables, and who owns an address |
//! | `turns` | what deploys leave of a service, and that each gets its turn |
//! | `early` | how early: what no node may show yet |
//! | `at_rest` | a cluster without changes: its traffic, and all lists and disks |
//! | `told_specs`, `told_writes`, `told_calls`, `waits` | what operators and programs were told |

mod addresses;
mod at_rest;
mod attaches;
mod calm;
mod claims;
mod data;
pub(crate) mod deadlines;
mod early;
mod failures;
mod members;
mod own_services;
mod prompt;
pub(crate) mod reach;
mod returns;
mod starts;
mod told_calls;
mod told_specs;
mod told_writes;
mod turns;
mod views;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::node::{Degraded, Event, Identity};
use gossipd::record::Version;
use gossipd::record::spec::{SpecEntry, SpecKey};

use self::at_rest::Rest;
use self::calm::Calm;
use self::told_calls::DoctorRun;
use self::told_writes::ToldWrites;
pub(super) use self::waits::Awaited;
use self::waits::Waits;
use super::World;
use super::host::HostId;
use super::oracle::observed_endpoints::TableId;
use crate::checks::{Excuse, Rule};

/// Time between two looks at all nodes.
pub(crate) const LOOK_US: u64 = 250_000;

/// What an observer can be wrong about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Status,
    Metadata,
    Departure,
    View,
    Health,
    Rotation,
    Clone,
    Removal,
    Predecessor,
    Isolated,
    Joining,
    Muted,
    Reach,
    Return,
}

/// The state of all rules.
#[derive(Debug, Default)]
pub(super) struct Promises {
    are_judged: bool,
    calm: Calm,
    /// Since when an observer has been wrong about a host.
    wrong_since_us: BTreeMap<(HostId, HostId, Topic), u64>,
    /// A version that an observer has yet to get, and since when its owner has it.
    owed: BTreeMap<(HostId, TableId), (Version, u64)>,
    /// When any node has first listed an identity as down or as left.
    given_up_us: BTreeMap<(usize, u64), u64>,
    /// The same times by member, and each further time at which a node has listed a member from its disk as down.
    losses_us: BTreeSet<(usize, u64)>,
    /// The identities that any node has listed as suspect.
    suspected: BTreeSet<(usize, u64)>,
    /// The identities that the present process of each host has listed as down or as left.
    buried: BTreeSet<(HostId, u64, usize, u64)>,
    /// The members that the present process of each host has listed as down for the whole retention time.
    forgotten: BTreeSet<(HostId, u64, usize)>,
    /// When each host was last isolated, alone or in a minority.
    minority_us: BTreeMap<HostId, u64>,
    contents: BTreeMap<TableId, views::Content>,
    /// The entry that the entry in force has replaced, by host, process and key.
    replaced: BTreeMap<(HostId, u64, SpecKey), Arc<SpecEntry>>,
    /// When each observer has begun to list each member.
    listed_us: BTreeMap<(HostId, usize), u64>,
    /// When the present process of each host has first told its programs that it is joined.
    joined_us: BTreeMap<(HostId, u64), u64>,
    /// When each observer has last seen a suspect refute.
    refuted_us: BTreeMap<(HostId, usize), u64>,
    /// When each observer has last seen a member return that was down.
    returned_us: BTreeMap<(HostId, usize), u64>,
    unheard_us: failures::Unheard,
    renewals: returns::Renewals,
    prompt: prompt::Prompt,
    claims: claims::Claims,
    starts: starts::Starts,
    attaches: attaches::Attaches,
    precedences: Vec<addresses::Precedence>,
    rest: Rest,
    writes: BTreeMap<HostId, ToldWrites>,
    waits: Waits,
    doctors: BTreeMap<HostId, DoctorRun>,
}

impl Promises {
    pub(super) const fn are_judged(&self) -> bool {
        self.are_judged
    }
}

impl World {
    /// From now on, the rules of this module apply.
    pub(crate) const fn judge_promises(&mut self) {
        self.promises.are_judged = true;
    }

    /// Looks at all nodes. Call it every [`LOOK_US`].
    pub(crate) fn look_at_promises(&mut self) {
        let look = self.look();
        self.judge_claims(&look);
        self.judge_members(&look);
        self.judge_failures(&look);
        self.judge_reach(&look);
        self.judge_returns(&look);
        self.judge_views(&look);
        self.judge_data(&look);
        self.judge_promptness(&look);
        self.judge_own_services();
        self.judge_awaited_tables(&look);
        self.judge_addresses();
        self.judge_open_waits(&look);
        self.judge_open_doctors();
        self.note_minorities();
        self.judge_rest(&look);
    }

    /// The node on `host` reports an event. The oracle has not seen the event yet.
    pub(super) fn judge_event(&mut self, host: HostId, event: &Event) {
        if !self.promises.are_judged {
            return;
        }
        self.reach_by_event(event);
        match event {
            Event::Member { cause, old, new, .. } => self.judge_change(host, *cause, old.as_deref(), new.as_deref()),
            Event::Spec { old: Some(old), new, .. } => self.judge_spec_change(host, old, new.as_deref()),
            Event::Health(health) if health.reasons.contains(&Degraded::Isolated) => self.judge_isolation(host),
            Event::Endpoints { .. } => self.judge_attachment(host, event),
            Event::Acked { nonce } => self.judge_wait(host, *nonce),
            Event::ReachabilityTested { .. } => self.judge_doctor(host),
            Event::LeaveDone { acknowledged } => self.judge_goodbye(host, *acknowledged),
            Event::IdentityConflict { yields: true, .. } => self.judge_yielding(host),
            _ => {}
        }
    }

    /// A node has started on `host`.
    pub(super) fn judge_start(&mut self, host: HostId) {
        if self.promises.are_judged {
            self.note_turnover(host);
            self.note_addresses(host, self.host(host).contacts().to_vec());
            self.note_first_view(host);
            self.judge_loaded_specs(host);
            self.judge_loaded_tables(host);
        }
    }

    /// The node on `host` is about to stop.
    pub(super) fn judge_stop(&mut self, host: HostId) {
        if self.promises.are_judged {
            self.note_turnover(host);
            self.note_last_view(host);
            self.reach_by_counters(host);
        }
    }

    /// Counts one check. `what` describes a violation.
    fn promise(&mut self, rule: Rule, holds: bool, what: impl FnOnce(&Self) -> String) {
        let text = (!holds).then(|| what(self));
        self.checks.check(rule, holds, || text.unwrap_or_default());
    }

    /// A promise is broken. Counts the excuse if it applies, and returns whether it does.
    pub(super) fn excuse(&self, excuse: Excuse, applies: bool) -> bool {
        if applies {
            self.checks.count_excuse(excuse);
        }
        applies
    }

    /// The same for the first of several excuses that applies.
    pub(super) fn excuses<const N: usize>(&self, all: [(Excuse, bool); N]) -> bool {
        all.into_iter().any(|(excuse, applies)| self.excuse(excuse, applies))
    }

    /// The same for two nodes that need not treat each other as members.
    pub(super) fn excuse_strangers(&self, one: HostId, other: HostId) -> bool {
        let is_removed = |host| self.oracle.specs.is_removed(self.node_id(host));
        self.excuses([
            (Excuse::Cloned, self.is_cloned(one) || self.is_cloned(other)),
            (Excuse::Removed, is_removed(one) || is_removed(other)),
            (Excuse::OtherCa, !self.trust_each_other(one, other)),
        ])
    }

    /// Notes whether an observer is right. Returns since when it has been wrong.
    fn wrong_since(&mut self, key: (HostId, HostId, Topic), is_right: bool) -> Option<u64> {
        let now_us = self.now_us();
        if is_right {
            self.promises.wrong_since_us.remove(&key);
            return None;
        }
        Some(*self.promises.wrong_since_us.entry(key).or_insert(now_us))
    }

    /// The host on which this node id runs, or has run last, unless a new node has taken the host.
    fn host_of(&self, identity: Identity) -> Option<HostId> {
        let members = &self.oracle.members;
        members
            .find(identity.id)
            .and_then(|member| members.host(member))
            .filter(|host| self.node_id(*host) == identity.id)
    }
}
