//! A run that pauses at any time, and takes further events. It ends as [`run_plan`](crate::run_plan) does with its last plan.

use std::rc::Rc;

use crate::results::outcome::Outcome;
use crate::run::{Run, Step, timeline};
use crate::scenario::plan::{Fault, Plan};
use crate::world::messages::Message;
use crate::world::{Logs, World};

/// A run that its caller moves on.
pub struct SteppedRun {
    run: Run,
    steps: Vec<(u64, Step)>,
    /// The number of steps that are done.
    done: usize,
    /// The time up to which all steps are done. The world can be up to a poll for agreement behind.
    now_us: u64,
    ended: Option<Outcome>,
}

impl SteppedRun {
    /// A run at time 0.
    pub fn new(plan: Plan) -> Self {
        let (steps, config) = (timeline(&plan), plan.config());
        Self { run: Run::new(plan, config, Logs::Off), steps, done: 0, now_us: 0, ended: None }
    }

    /// The present plan.
    pub fn plan(&self) -> &Plan {
        &self.run.plan
    }

    /// Hosts and nodes.
    pub const fn world(&self) -> &World {
        &self.run.world
    }

    /// The messages since the last call. The first call starts the recording.
    pub fn take_messages(&mut self) -> Vec<Message> {
        self.run.world.take_messages()
    }

    /// Virtual time, in microseconds.
    pub const fn now_us(&self) -> u64 {
        self.now_us
    }

    /// The faults that are on.
    pub fn active_faults(&self) -> impl Iterator<Item = &Fault> {
        self.plan().faults.iter().zip(&self.run.active).filter(|(_, is_on)| **is_on).map(|(fault, _)| fault)
    }

    /// Whether the run has reached its end.
    pub const fn has_ended(&self) -> bool {
        self.ended.is_some()
    }

    /// The outcome up to now. Bounds and the agreement after the faults have a meaning at the end only.
    pub fn outcome(&self) -> Outcome {
        self.ended.clone().unwrap_or_else(|| self.run.outcome())
    }

    /// Runs until this time, or until the end. An earlier time changes nothing.
    pub fn run_to(&mut self, until_us: u64) {
        if self.has_ended() {
            return;
        }
        let span_us = self.plan().span_us;
        self.now_us = until_us.clamp(self.now_us, span_us);
        while let Some((at_us, step)) = self.steps.get(self.done).filter(|(at_us, _)| *at_us <= self.now_us) {
            self.run.advance(*at_us, *at_us);
            self.run.step(step);
            self.done += 1;
        }
        self.run.advance(self.steps.get(self.done).map_or(span_us, |(at_us, _)| *at_us), self.now_us);
        if self.now_us == span_us {
            self.ended = Some(self.run.finish());
        }
    }

    /// Goes on with another plan. If that plan has another past, the run begins again at time 0.
    ///
    /// Status matrices that are recorded keep their times.
    pub fn replace_plan(&mut self, plan: Plan) {
        let steps = timeline(&plan);
        let is_past = |(at_us, _): &&(u64, Step)| *at_us <= self.now_us;
        let counts = |(_, step): &&(u64, Step)| *step != Step::Matrix;
        let [ours, theirs] = [&self.steps, &steps].map(|all| all.iter().take_while(is_past).filter(counts));
        if self.has_ended() || !ours.eq(theirs) || !only_adds(self.plan(), &plan) {
            *self = Self::new(plan);
            return;
        }
        self.done = steps.iter().take_while(is_past).count();
        self.steps = steps;
        self.run.plan = Rc::new(plan);
        self.run.take_new_events();
    }
}

/// Whether `new` is `old` with further faults and operator actions, and with other ends of faults.
fn only_adds(old: &Plan, new: &Plan) -> bool {
    let mut cut = Plan { matrices_us: old.matrices_us.clone(), ..new.clone() };
    cut.faults.truncate(old.faults.len());
    cut.operator_actions.truncate(old.operator_actions.len());
    cut.faults.iter_mut().zip(&old.faults).for_each(|(fault, old)| fault.until_us = old.until_us);
    cut == *old
}
