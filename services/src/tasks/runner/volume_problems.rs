//! What is wrong with the volumes of all services. The search is costly, so it runs once for each poll at most, and only after a change.

use std::collections::BTreeSet;

use crate::model::problem::Problem;
use crate::planner::advice::{self, Advice};
use crate::planner::clock::Clock;
use crate::planner::homes::remarks::Remark;
use crate::planner::homes::{Storage, Wait};
use crate::planner::plan::{Obstacle, Service, View, obstacles, remarks};

#[derive(Debug, Default)]
pub(super) struct VolumeProblems {
    found: Vec<Problem>,
    /// Until when they hold, unless something changes.
    until_ms: u64,
    /// No poll has read them yet.
    is_unread: bool,
}

impl VolumeProblems {
    /// A service with volumes may have changed.
    pub(super) const fn set_old(&mut self) {
        self.until_ms = 0;
    }

    /// Searches if that is due. `services`: those with volumes, each with its name.
    pub(super) fn refresh<'a>(&mut self, view: View<'_>, services: impl Iterator<Item = (&'a str, Service)>) {
        let clock = &Clock::at(view.clock.now_ms());
        if std::mem::replace(&mut self.is_unread, true) || clock.now_ms() < self.until_ms {
            return;
        }
        let view = View { clock, ..view };
        let machines = &view.storage.machines;
        let mut waiting = Vec::new();
        let mut remarked = Vec::new();
        let mut named_copies = BTreeSet::new();
        for (name, service) in services {
            for (slot, obstacle) in obstacles(view, &service) {
                let (Obstacle::Home(wait), false) = (obstacle, service.is_stack_growing) else { continue };
                // That takes one round trip.
                if matches!(wait, Wait::Unsurveyed(_)) {
                    continue;
                }
                let problem =
                    Advice { machines, service: name, slot }.of_wait(&wait).of_nodes(wait.nodes()).of_service(name);
                waiting.push(Problem { what: format!("task {name}.{slot} {}", problem.what), ..problem });
            }
            if let Some(place) = &service.folders.off_drive {
                remarked.push(advice::of_folder_off_drive(machines, name, place).of_nodes([place.0]).of_service(name));
            }
            for found @ (_, copy, remark) in &remarks(view, &service) {
                if !matches!(remark, Remark::OtherCopy { .. }) || named_copies.insert(copy.clone()) {
                    remarked.push(advice::of_remark(machines, name, found).of_nodes([copy.0]).of_service(name));
                }
            }
        }

        // `status` has room for a few findings, so the waiting slots come first.
        self.found = [waiting, remarked].concat();
        self.until_ms = clock.deadline_ms();
    }

    /// What the last search has found, and what concerns no single service.
    pub(super) fn read(&mut self, storage: &Storage, now_unix_ms: u64) -> Vec<Problem> {
        self.is_unread = false;
        let sealed = advice::of_seals(&storage.machines, now_unix_ms);
        sealed.into_iter().chain(self.found.iter().cloned()).collect()
    }
}
