//! For the simulation: finds a missed wake-up, and a change that has not led to a plan. At random moments at which the runner would sleep, it
//! reads all tasks and plans all services. That pass has to decide nothing new.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::decisions::{Decided, Decisions};
use super::own_tasks::OwnTasks;
use crate::model::ids::fnv1a;
use crate::model::record::TaskRecord;

/// The longest time between two audits, in milliseconds.
const INTERVAL_MS_MAX: u64 = 3_000;

thread_local! {
    /// The first decision that only an audit has made.
    pub(crate) static MISSED: RefCell<Option<String>> = const { RefCell::new(None) };
    /// The passes of all runners, and their plans for each service, without the audits.
    pub(crate) static PASSES: Cell<usize> = const { Cell::new(0) };
    pub(crate) static PLANS: RefCell<BTreeMap<String, usize>> = const { RefCell::new(BTreeMap::new()) };
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn count_plan(service: &str) {
    if !IS_RUNNING.get() {
        PLANS.with_borrow_mut(|plans| *plans.entry(service.to_owned()).or_default() += 1);
    }
}

/// A pass, as far as an audit compares it.
struct Pass {
    /// The pass may have changed these tasks afterwards. Then the next pass follows when gossipd tells of that change.
    own: Vec<(TaskRecord, bool)>,
    decisions: BTreeSet<String>,
}

pub(super) struct Audit {
    pub(super) due: Instant,
    random: u64,
    /// The present pass is an audit.
    is_running: bool,
    before: Option<Pass>,
    present: Option<Pass>,
}

impl Audit {
    pub(super) fn new() -> Self {
        Self { due: Instant::now(), random: 0, is_running: false, before: None, present: None }
    }

    /// The runner has woken. `is_needless`: nothing has happened, and nothing is due.
    pub(super) fn wake(&mut self, is_needless: bool) {
        self.is_running = is_needless;
        self.before = self.present.take();
        PASSES.set(PASSES.get() + usize::from(!is_needless));
        if self.due <= Instant::now() {
            self.random = fnv1a(self.random.to_be_bytes().into_iter().chain(PASSES.get().to_be_bytes()));
            self.due = Instant::now() + Duration::from_millis(1 + self.random % INTERVAL_MS_MAX);
        }
    }

    pub(super) fn prepare(&self, decisions: &mut Decisions) {
        IS_RUNNING.set(self.is_running);
        if self.is_running {
            decisions.forget_plans();
        }
    }

    pub(super) fn compare(&mut self, own: &OwnTasks, decisions: &Decisions, decided: &Decided) {
        let mut all = BTreeSet::new();
        for (service, action) in &decided.actions {
            all.insert(format!("{action:?} of {:?}", service.as_ref().map(|service| &service.name)));
        }
        all.extend(decided.rollbacks.iter().map(|service| format!("the rollback of {}", service.name)));
        all.extend(decided.turns.iter().map(|(node, service)| format!("the turn of {node} for {service}")));
        all.insert(format!("{:?}", decisions.histories));
        all.insert(format!("{:?}", decisions.news()));
        all.insert(format!("{:?}", decisions.memory.known()));

        let own = own.iter().map(|(_, task)| (task.record.clone(), task.is_busy)).collect();
        if let Some(before) = self.before.as_ref().filter(|before| self.is_running && before.own == own)
            && let Some(new) = all.difference(&before.decisions).next()
        {
            MISSED.with_borrow_mut(|missed| _ = missed.get_or_insert(format!("{new}, after {:?}", before.decisions)));
        }
        self.present = Some(Pass { own, decisions: all });
    }
}
