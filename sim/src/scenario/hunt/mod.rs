//! Generates the scenario `hunt`: short, dense runs that look for faults of the core.
//!
//! Each seed draws its own cluster, constants, and a few kinds of faults and of work. A run with all kinds at once would hide most
//! bugs, as each kind undoes what another kind builds up (Groce et al.: *Swarm Testing*, 2012).
//!
//! One seed in ten is a *full* run. The others are short, and cost a tenth as much (`episodes`).
//!
//! A full run has rounds. Each round is a storm and then a calm, which outlasts the deadlines of `world::promises`. Work at the end of
//! the calm has to take effect at once. In each full run, a node dies for longer than these deadlines. The run ends with a calm
//! without any fault, after which all lists and disks are compared.
//!
//! | module | draws |
//! |---|---|
//! | `cluster` | hosts, regions and constants |
//! | `episodes` | the short runs |
//! | `stories` | their episodes that take minutes: new founders, new machines, outdated answers |
//! | `faults` | the faults of a storm |
//! | `lasting` | faults that outlast the deadlines, and the last calm |
//! | `work` | what operators and programs do |
//! | `networks` | attaches, and conflicts about addresses |
//! | `parts` | nothing: the types of a plan that only a hunt has |

mod cluster;
mod episodes;
mod faults;
mod lasting;
mod networks;
pub mod parts;
mod stories;
mod work;

use std::ops::Range;

use rand::RngExt;
use rand::rngs::ChaCha12Rng;
use rand::seq::SliceRandom;

use self::faults::FaultKind;
use self::parts::Hunt;
use self::work::WorkKind;
use super::plan::{Mode, Plan, Recovery};
use crate::world::promises::deadlines::Deadlines;
use crate::world::rng::{Purpose, RngStreams};

/// The multiples of this number are the seeds of full runs.
pub const FULL_EVERY: u64 = 10;

const MS: u64 = 1_000;
const SECOND_US: u64 = 1_000_000;

/// A plan that is being drawn.
struct Draft {
    rng: ChaCha12Rng,
    plan: Plan,
    hunt: Hunt,
    /// The hosts of the cluster. Clones come after them.
    nodes: usize,
    managers: usize,
    /// The kinds that this seed has.
    fault_kinds: Vec<FaultKind>,
    work_kinds: Vec<WorkKind>,
    /// The share of the faults that are aimed.
    aimed_percent: u32,
    /// A manager may demote or remove another manager, which begins a CA rotation.
    may_rotate: bool,
    /// A round has had a death that outlasts the deadlines.
    has_death: bool,
    /// Another node is sure to watch such a death.
    has_witness: bool,
    /// When the last fault or piece of work begins.
    last_us: u64,
    /// The id of the last fault or write load.
    last_id: u64,
}

/// Fills a plan without events. If it has several hosts, it becomes a full run with as many.
pub(super) fn draw(mut plan: Plan) -> Plan {
    let size = Some(std::mem::take(&mut plan.hosts).len()).filter(|size| *size > 1);
    let is_full = size.is_some() || plan.seed.is_multiple_of(FULL_EVERY);
    let number = if is_full && size.is_none() { plan.seed / FULL_EVERY } else { plan.seed };
    let name = if is_full { "hunt" } else { "short hunt" };
    let mut draft = Draft::new(RngStreams::new(number).named(Purpose::RandomFaults, name), plan);
    let span_us = if is_full { draft.draw_run(size) } else { draft.draw_short_run() };
    draft.draw_health();

    let Draft { plan, hunt, .. } = draft;
    // No host has to agree at the end: `world::promises` knows which hosts can.
    let recovery = Recovery { at_us: span_us, within_us: 0, mode: Mode::Core, core: Vec::new() };
    Plan { span_us, matrices_us: vec![span_us], recovery, hunt: Some(hunt), ..plan }
}

/// What a round is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    Storm,
    Repetition,
    Partition,
    LateNetwork,
}

impl Draft {
    fn new(rng: ChaCha12Rng, plan: Plan) -> Self {
        Self {
            rng,
            plan,
            hunt: Hunt::default(),
            nodes: 0,
            managers: 0,
            fault_kinds: Vec::new(),
            work_kinds: Vec::new(),
            aimed_percent: 0,
            may_rotate: true,
            has_death: false,
            has_witness: false,
            last_us: 0,
            last_id: 0,
        }
    }

    /// Returns the length of the run.
    fn draw_run(&mut self, size: Option<usize>) -> u64 {
        // Long runs are small, and outlast session keys and retention times.
        let is_long = self.chance(6) && size.is_none();
        self.draw_cluster(is_long, size);
        self.work_kinds = self.some_of(&WorkKind::ALL);
        self.fault_kinds = self.some_of(&FaultKind::ALL);
        self.keep_compatible_kinds();
        self.aimed_percent = self.one_of(&[0, 20, 80]);

        let deadlines = Deadlines::new(&self.plan.config(), &self.plan.network);
        self.first_work();
        let mut at_us = if self.chance(50) { deadlines.settle_us + SECOND_US } else { self.within(0..3 * SECOND_US) };
        let rounds = match self.nodes {
            _ if is_long => self.within(6..9),
            ..10 => self.within(1..4),
            _ => 1,
        };
        for left in (1..=rounds).rev() {
            let needs_death = !self.has_death && self.within(0..left) == 0;
            at_us = self.round(at_us, deadlines, needs_death);
        }

        self.contest_addresses();
        // Storms that wipe or move most machines are worth their run, but may leave no witness of a death.
        if !self.has_witness {
            at_us += self.open_with_death(deadlines);
        }
        if self.plan.services.is_some() && self.chance(40) {
            at_us = self.lose_links(at_us, deadlines);
        }
        if self.chance(if self.nodes == 2 { 50 } else { 8 }) {
            at_us = self.cut_without_datagrams(at_us, deadlines);
        }
        self.hunt.constants.restart_grace_s = self.chance(20).then(|| self.one_of(&[0, 15, 30, 3_600]));
        self.last_calm(at_us, Deadlines::new(&self.plan.config(), &self.plan.network))
    }

    /// Adds a storm and a calm. Returns when the calm ends.
    fn round(&mut self, at_us: u64, deadlines: Deadlines, needs_death: bool) -> u64 {
        let theme = match self.below(100) {
            0..20 => Theme::Repetition,
            20..28 => Theme::LateNetwork,
            // A node that is cut off could not watch the death.
            28..48 if !needs_death && self.nodes > 2 => Theme::Partition,
            _ => Theme::Storm,
        };
        let storm = at_us..match theme {
            Theme::Storm => at_us + self.around(2 * SECOND_US..16 * SECOND_US),
            Theme::Partition => at_us + self.within(4 * SECOND_US..14 * SECOND_US),
            Theme::Repetition => self.repetition(at_us),
            Theme::LateNetwork => self.late_network(at_us),
        };
        let settled_us = storm.end + deadlines.settle_us + SECOND_US;
        let busy = settled_us..settled_us + self.within(SECOND_US..3 * SECOND_US);
        let end_us = busy.end + self.within(4 * SECOND_US..8 * SECOND_US);

        for _ in 0..self.below(4) {
            self.work(&storm);
        }
        let lasting_percent = if needs_death { 0 } else { self.one_of(&[0, 30, 70]) };
        match theme {
            Theme::Storm => self.storm(&storm, lasting_percent, end_us),
            Theme::Partition => self.partition(&storm, end_us),
            Theme::Repetition | Theme::LateNetwork => {}
        }
        for (time, most) in [(&storm, 14), (&busy, 6)] {
            for _ in 0..self.below(most) {
                self.work(time);
            }
        }

        if needs_death || self.chance(15) {
            let died_us = self.death(&storm, end_us, deadlines);
            self.has_death |= needs_death && died_us.is_some();
            return died_us.unwrap_or(end_us);
        }
        let is_calm = self.plan.faults.iter().all(|fault| fault.until_us.is_none_or(|us| us < settled_us));
        if is_calm && self.plan.network.loss_ppm == 0 { self.single_failure(end_us, deadlines) } else { end_us }
    }

    /// A liar could sign in the name of its clone. Nodes that trust other CAs refuse each other for good, so a rotation excludes what makes a node miss it. Liars and forgers
    /// have certificates of the first CA only.
    fn keep_compatible_kinds(&mut self) {
        if self.fault_kinds.contains(&FaultKind::Clone) {
            self.fault_kinds.retain(|kind| *kind != FaultKind::Lies);
        }
        let is_rival = |kind: &FaultKind| matches!(kind, FaultKind::Lies | FaultKind::ForgedSpecs | FaultKind::Clone);
        let has_rival = self.fault_kinds.iter().any(is_rival)
            || self.plan.forget_after_us.is_some()
            || self.hunt.constants.retention_s.is_some();
        let demotes = self.work_kinds.iter().any(|kind| matches!(kind, WorkKind::Roles | WorkKind::Removal));

        self.may_rotate = self.work_kinds.contains(&WorkKind::CaRotation) || demotes && (!has_rival || self.chance(50));
        if self.may_rotate {
            self.fault_kinds.retain(|kind| !is_rival(kind));
            (self.plan.forget_after_us, self.hunt.constants.retention_s) = (None, None);
        }
    }

    // ---- random choices ------------------------------------------------------------------------------------------

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn within(&mut self, range: Range<u64>) -> u64 {
        self.rng.random_range(range.start..range.end.max(range.start + 1))
    }

    /// A time within `time`. Half of the times closely follow the beginning or the end of an earlier event, as bugs need coincidences.
    fn moment_in(&mut self, time: &Range<u64>) -> u64 {
        let fault = self.below(self.plan.faults.len());
        let edges = self
            .plan
            .faults
            .get(fault)
            .map(|fault| [fault.at_us, fault.until_us.unwrap_or_default()])
            .unwrap_or_default();
        let [begin_us, end_us] = edges;
        let near_us = self.one_of(&[begin_us, end_us, self.last_us]) + self.around(100..2 * SECOND_US);
        self.last_us = if time.contains(&near_us) && self.chance(70) { near_us } else { self.within(time.clone()) };
        self.last_us
    }

    fn below(&mut self, count: usize) -> usize {
        self.rng.random_range(0..count.max(1))
    }

    /// A number for which each order of magnitude in `range` is equally likely.
    fn around(&mut self, range: Range<u64>) -> u64 {
        let doublings = (range.end / range.start.max(1)).max(1).ilog2();
        let from = range.start << self.rng.random_range(0..=doublings);
        self.within(from.min(range.end - 1)..(2 * from).min(range.end))
    }

    fn one_of<T: Copy + Default>(&mut self, all: &[T]) -> T {
        all.get(self.below(all.len())).copied().unwrap_or_default()
    }

    /// Two or more of `all`, mostly few.
    fn some_of<T: Copy>(&mut self, all: &[T]) -> Vec<T> {
        let mut some = all.to_vec();
        some.shuffle(&mut self.rng);
        some.truncate(2 + self.below(all.len()).min(self.below(all.len())));
        some
    }

    fn any_host(&mut self) -> usize {
        self.below(self.nodes)
    }

    /// Mostly one host, and sometimes all, all but one, or some.
    fn some_hosts(&mut self) -> Vec<usize> {
        let mut hosts: Vec<_> = (0..self.nodes).collect();
        hosts.shuffle(&mut self.rng);
        hosts.truncate(match self.below(10) {
            0..6 => 1,
            6 => self.nodes - 1,
            7 => self.nodes,
            _ => 1 + self.below(self.nodes),
        });
        hosts.sort_unstable();
        hosts
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}
