//! The planner's rules 14 and 15: what only this node knows. These facts delay the actions of this node. They never choose a node, as the
//! other planners would then disagree.
//!
//! A new reason needs a fact and an arm here, its value in `tasks/runner/facts`, and its words in `planner/advice`.

use std::collections::BTreeMap;

use super::{Action, Plan, Reason};
use crate::model::task::State;

/// Whether the Docker Engine lists its containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EngineState {
    Answers,
    /// It has not answered yet, or has been silent for a moment.
    Silent,
    /// It has been silent for so long that only the tasks with data are left.
    Away,
}

/// What moves have done to the volumes of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeAccess {
    Open,
    /// A move copies one of them, or [waits for its decision](crate::model::volumes::move_seal).
    Closed,
    /// A move has held the task, and the data is on another node now, or is missing.
    Gone,
}

/// A task of this node that is live, or can be [restarted](Action::Restart).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskFacts {
    pub(crate) state: State,
    /// A step of the runner works on the task.
    pub(crate) is_busy: bool,
    /// The task writes data that a second task could harm, or is the only run of its slot.
    pub(crate) has_data: bool,
    /// Named volumes decide where the task starts.
    pub(crate) depends_on_volumes: bool,
    /// The task belongs to a job, or runs once.
    pub(crate) is_finite: bool,
    pub(crate) volumes: VolumeAccess,
    /// The task is a claim, and a move brings the volumes of its slot here.
    pub(crate) is_arriving: bool,
    /// A move stops its container.
    pub(crate) is_held: bool,
    /// That container has ended.
    pub(crate) is_suspended: bool,
}

/// This node at the time of a pass.
#[derive(Debug, Clone)]
pub(crate) struct OwnNode {
    pub(crate) engine: EngineState,
    /// gossipd can store the records of tasks.
    pub(crate) can_store: bool,
    /// The other nodes have been told the volumes of this machine.
    pub(crate) has_announced: bool,
    /// The view has these volumes as they are now.
    pub(crate) is_view_current: bool,
    /// Containers run that belong to no task.
    pub(crate) has_strays: bool,
    /// A move holds a volume of this node, or has sealed it.
    pub(crate) is_in_move: bool,
    /// By id, without the tasks whose records this version cannot read.
    pub(crate) tasks: BTreeMap<String, TaskFacts>,
}

/// Why this node delays an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delay {
    Unreadable,
    Engine,
    FullDisk,
    Busy,
    Unannounced,
    Strays,
    Move,
}

/// What this node does with a task whose volume moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveStep {
    /// Stop the container. The task keeps its slot.
    Suspend,
    /// Start a task with the same spec in its place.
    Resume,
    /// End the task.
    End,
}

impl OwnNode {
    /// Rule 14: divides actions into those that happen now, and those that wait.
    pub(crate) fn admit(&self, actions: impl IntoIterator<Item = Action>) -> Plan {
        let mut plan = Plan::default();
        for action in actions {
            match self.delay(&action) {
                None => plan.actions.push(action),
                Some(delay) => plan.delays.extend(action.task().map(|task| (task.to_owned(), delay))),
            }
        }
        plan
    }

    fn delay(&self, action: &Action) -> Option<Delay> {
        let stops = matches!(action, Action::Stop { .. });
        match self.engine {
            EngineState::Answers => {}
            // The agent ends the processes itself. Otherwise their slots would stay taken.
            EngineState::Away if stops => {}
            // The containers are unknown, so the records of this node may be wrong.
            EngineState::Silent | EngineState::Away => return Some(Delay::Engine),
        }
        // No other node would learn of a new task. A stop needs no record.
        if !self.can_store && !stops {
            return Some(Delay::FullDisk);
        }
        // A later version may have written the record. Its container runs on.
        let Some(task) = self.tasks.get(action.task()?) else { return Some(Delay::Unreadable) };
        match action {
            // The next task may not be able to start here, for example on a drained node.
            Action::Stop { reason: Reason::Outdated, .. } if task.is_held => Some(Delay::Move),
            // The home is on the source until the move is decided.
            Action::Stop { reason: Reason::ClaimLost, .. } if task.is_arriving => Some(Delay::Move),
            // A stop cancels the step that starts the task.
            Action::Stop { .. } => None,
            _ if task.is_busy => Some(Delay::Busy),
            Action::Start { .. } | Action::Update { .. } | Action::Restart { .. } => self.delay_of_start(task),
            Action::Claim { .. } | Action::ClaimFallback { .. } | Action::Prepare { .. } | Action::Keep { .. } => None,
        }
    }

    const fn delay_of_start(&self, task: &TaskFacts) -> Option<Delay> {
        match task {
            // The home follows from an earlier list of the engine, and may be gone.
            TaskFacts { depends_on_volumes: true, .. } if !self.is_view_current => Some(Delay::Unannounced),
            // If this machine failed now, no other node would know that it has the data.
            TaskFacts { has_data: true, .. } if !self.has_announced => Some(Delay::Unannounced),
            // A container from before this node joined again may write to the same data.
            TaskFacts { has_data: true, .. } if self.has_strays => Some(Delay::Strays),
            // The other copy of the move would lack what the task writes.
            TaskFacts { volumes: VolumeAccess::Closed, .. } => Some(Delay::Move),
            _ => None,
        }
    }

    /// Whether this node knows its containers, and the view has all seals of its machine.
    pub(crate) fn can_follow_moves(&self) -> bool {
        self.has_announced && self.is_view_current && self.engine == EngineState::Answers
    }

    /// Rule 15.
    pub(crate) fn move_steps(&self) -> Vec<(String, MoveStep)> {
        let step = |task: &TaskFacts| match (task.is_held, task.volumes) {
            // The engine has refused the stop, or the last process of the agent has begun it.
            (true, _) if !task.is_suspended => Some(MoveStep::Suspend),
            (true, VolumeAccess::Closed) => None,
            (true, VolumeAccess::Gone) => Some(MoveStep::End),
            (true, VolumeAccess::Open) => (self.can_store && !self.has_strays).then_some(MoveStep::Resume),
            // A second start would be a second run.
            (false, _) if task.is_finite => None,
            (false, VolumeAccess::Closed) => {
                (self.is_in_move && task.state == State::Running).then_some(MoveStep::Suspend)
            }
            (false, _) => None,
        };
        let idle = self.tasks.iter().filter(|(_, task)| !task.is_busy && self.can_follow_moves());
        idle.filter_map(|(id, task)| Some((id.clone(), step(task)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut OwnNode, &mut TaskFacts);

    /// A healthy node with the running database `t1`, after a change.
    fn node(change: Change) -> OwnNode {
        let mut task = TaskFacts {
            state: State::Running,
            is_busy: false,
            has_data: true,
            depends_on_volumes: true,
            is_finite: false,
            volumes: VolumeAccess::Open,
            is_arriving: false,
            is_held: false,
            is_suspended: false,
        };
        let mut node = OwnNode {
            engine: EngineState::Answers,
            can_store: true,
            has_announced: true,
            is_view_current: true,
            has_strays: false,
            is_in_move: true,
            tasks: BTreeMap::new(),
        };
        change(&mut node, &mut task);
        OwnNode { tasks: [("t1".to_owned(), task)].into(), ..node }
    }

    #[test]
    fn each_fact_delays_only_the_actions_that_it_endangers() {
        let task = || "t1".to_owned();
        let actions = [
            ("claim", Action::Claim { slot: 1, rank: 0, is_move: false }),
            ("prepare", Action::Prepare { task: task() }),
            ("start", Action::Start { task: task() }),
            ("update", Action::Update { task: task() }),
            ("outdate", Action::Stop { task: task(), reason: Reason::Outdated }),
            ("scale", Action::Stop { task: task(), reason: Reason::Scaled }),
        ];
        let rows: [(Change, _, _); 10] = [
            (|node, _| node.engine = EngineState::Silent, Delay::Engine, "claim prepare start update outdate scale"),
            (|node, _| node.engine = EngineState::Away, Delay::Engine, "claim prepare start update"),
            (|node, _| node.can_store = false, Delay::FullDisk, "claim prepare start update"),
            (|_, task| task.is_busy = true, Delay::Busy, "prepare start update"),
            (|node, _| node.has_announced = false, Delay::Unannounced, "start update"),
            (|node, _| node.is_view_current = false, Delay::Unannounced, "start update"),
            (|node, _| node.has_strays = true, Delay::Strays, "start update"),
            (|node, task| (node.has_strays, task.has_data) = (true, false), Delay::Strays, ""),
            (|_, task| task.volumes = VolumeAccess::Closed, Delay::Move, "start update"),
            (|_, task| task.is_held = true, Delay::Move, "outdate"),
        ];
        for (change, delay, delayed) in rows {
            for (name, action) in &actions {
                assert_eq!(node(change).delay(action), delayed.contains(name).then_some(delay), "{name}, {delay:?}");
            }
        }
    }

    #[test]
    fn task_is_suspended_while_its_volume_is_closed_and_then_resumes_or_ends() {
        use MoveStep::{End, Resume, Suspend};
        let rows: [(Change, _); 5] = [
            (|_, _| {}, [None, Some(Suspend), None]),
            (|_, task| task.is_finite = true, [None; 3]),
            (|node, _| node.is_view_current = false, [None; 3]),
            (|_, task| task.is_held = true, [Some(Suspend); 3]),
            (|_, task| (task.is_held, task.is_suspended) = (true, true), [Some(Resume), None, Some(End)]),
        ];
        for (change, expected) in rows {
            let mut node = node(change);
            let steps = [VolumeAccess::Open, VolumeAccess::Closed, VolumeAccess::Gone].map(|access| {
                node.tasks.values_mut().for_each(|task| task.volumes = access);
                node.move_steps().pop().map(|(_, step)| step)
            });
            assert_eq!(steps, expected, "{node:?}");
        }
    }
}
