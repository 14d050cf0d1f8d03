//! What has become of the tasks and the volumes after a move.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::sleep;

use super::plan::{Plan, should_run};
use crate::cli::volumes::{becomes, is_of};
use crate::cluster::{SharedTables, Tables};
use crate::model::task::State;
use crate::model::volumes::known::Machines;
use crate::model::volumes::move_seal::Slot;
use crate::model::volumes::state::{CopyState, OnDisk};
use crate::planner::advice::{move_command, use_command};

/// How long the tasks may take to run, beside their start period.
const START_WAIT: Duration = Duration::from_secs(120);
/// A program that cannot read its data runs for a moment, too.
const WATCH_TIME: Duration = Duration::from_secs(2);

/// Returns where these slots run.
///
/// # Errors
/// A slot does not run in time. The error names the way back.
pub(super) async fn wait_for_tasks(shared: &SharedTables, plan: &Plan, slots: &[Slot]) -> Result<Vec<String>> {
    let before = shared.snapshot();
    // A reader may follow the copy of another slot.
    let place = |tables: &Tables, slot: &Slot| {
        let mut tasks = tables.tasks().iter().filter(|task| task.node != plan.from && is_of(task, slot));
        tasks.find(|task| task.record.state == State::Running).map(|task| task.node)
    };
    let lacking = |tables: &Tables| slots.iter().find(|slot| should_run(tables, slot) && place(tables, slot).is_none());
    let periods = slots.iter().filter_map(|(service, _)| before.services.find(service)?.spec.health_start_ms);
    becomes(shared, START_WAIT + Duration::from_millis(periods.max().unwrap_or(0)), |tables| lacking(tables).is_none())
        .await;
    sleep(WATCH_TIME).await;
    let tables = shared.snapshot();
    if let Some((service, slot)) = lacking(&tables) {
        let (to, back) = (tables.host_name(plan.to), way_back([&before, &tables], plan));
        bail!("the data is on {to}, but {service}.{slot} does not run: see 'gossipctl service ps {service}'. {back}");
    }
    let line = |slot @ (service, number): &Slot| match place(&tables, slot)? {
        node if node == plan.to => Some(format!("{service}.{number} runs there.")),
        node => Some(format!("{service}.{number} runs on {}.", tables.host_name(node))),
    };
    Ok(slots.iter().filter_map(line).collect())
}

fn way_back([before, tables]: [&Tables; 2], plan: &Plan) -> String {
    let (names, [from, to]) = (plan.held(), [plan.from, plan.to].map(|node| tables.host_name(node)));
    let started = tables.tasks_on(plan.to).filter(|task| task.record.container.is_some());
    // The target may have been the home once before.
    let started =
        started.filter(|task| !before.tasks().iter().any(|old| old.name == task.name && !old.record.state.is_live()));
    if started.flat_map(|task| &task.record.data.volumes).any(|name| names.contains(name)) {
        let (back, names) = (move_command(&to, &from, &names), names.join(" "));
        return format!(
            "A task may have written there. To go back, run 'docker volume rm {names}' on {from}, and then '{back}'"
        );
    }
    let homes = plan.volumes.iter().flat_map(|(name, slots)| slots.iter().map(|slot| ([name.clone()], slot)));
    let commands =
        homes.map(|(name, (service, slot))| format!("'{} --slot {service}.{slot} --stop'", use_command(&from, &name)));
    format!("While no task has run there, the way back is {}", Vec::from_iter(commands).join(" and "))
}

/// Names the volumes with data that the source would take with it, such as those of plain containers.
pub(super) fn left_behind(machines: &Machines, plan: &Plan) -> Option<String> {
    let local = machines.get(plan.from)?.volumes.iter().filter(|(_, volume)| volume.backing().export().is_none());
    let mut names =
        Vec::from_iter(local.map(|(name, _)| name.as_str()).filter(|name| !plan.volumes.contains_key(*name)));
    names.retain(|name| matches!(machines.state(plan.from, name), Some(CopyState::Kept { disk: OnDisk::Data, .. })));
    (!names.is_empty()).then(|| format!("These volumes belong to no slot, and stay behind: {}.", names.join(", ")))
}
