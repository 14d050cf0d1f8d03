//! `hosts = { with_task = "shop" }`: an event that hits a host with a task of the user's program.
//!
//! Only the run knows where the tasks are. So the plan has a random host in that place, and the run replaces it when the event begins.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::file::{File, Rule, Selector};
use super::mistake::Mistake;
use super::plan::{Plan, What};

pub(super) const MISPLACED: &str = "`with_task` can only be the whole `hosts` of an event";

/// An event whose host the run chooses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskHost {
    /// Its index in [`Plan::lanes`].
    pub lane: usize,
    /// The host has a task of this service.
    pub service: String,
}

/// What an event of the file has become: ranges of the plan's faults and operator actions.
pub(super) struct Steps {
    pub(super) faults: Range<usize>,
    pub(super) actions: Range<usize>,
}

fn service_of(selector: Option<&Selector>) -> Option<&String> {
    if let Some(Selector::Rule(Rule::WithTask(service))) = selector { Some(service) } else { None }
}

/// The events with this selector. `steps` has an entry for each event.
pub(super) fn of(file: &File, plan: &Plan, steps: &[Steps]) -> Result<Vec<TaskHost>, Mistake> {
    let mut found = Vec::new();
    for (n, (event, Steps { faults, actions })) in file.event.iter().zip(steps).enumerate() {
        let wrong = |message: String, key: &str| Mistake::from(message).within(key).within(n).within("event");
        for (key, selector) in [("from", &event.from), ("to", &event.to), ("by", &event.by)] {
            if service_of(selector.as_ref()).is_some() {
                return Err(wrong(MISPLACED.to_owned(), key));
            }
        }

        let Some(service) = service_of(event.hosts.as_ref()) else { continue };
        if !file.services.contains_key(service) {
            return Err(wrong(format!("this needs a [program], and a section [expect.service.{service}]"), "hosts"));
        }
        let lanes = faults.clone().chain(actions.clone().map(|action| plan.faults.len() + action));
        found.extend(lanes.map(|lane| TaskHost { lane, service: service.clone() }));
    }
    Ok(found)
}

impl TaskHost {
    /// The plan in which this event hits one of `hosts`: the first one from the random host on.
    pub fn choose(&self, plan: &Plan, hosts: &[usize]) -> Plan {
        let mut plan = plan.clone();
        let faults = plan.faults.len();
        let choose = |random: &mut Vec<usize>| {
            let later = hosts.iter().find(|host| random.first().is_some_and(|random| *host >= random));
            if let Some(host) = later.or(hosts.first()) {
                *random = vec![*host];
            }
        };

        let count = plan.hosts.len();
        if let Some(fault) = plan.faults.get_mut(self.lane) {
            let random = fault.hosts.clone();
            choose(&mut fault.hosts);
            if let What::Net { path, .. } = &mut fault.what
                && path.from == random
            {
                path.from.clone_from(&fault.hosts);
                path.to = (0..count).filter(|host| !fault.hosts.contains(host)).collect();
            }
        } else if let Some(action) = plan.operator_actions.get_mut(self.lane - faults) {
            choose(&mut action.subjects);
        }
        plan
    }
}
