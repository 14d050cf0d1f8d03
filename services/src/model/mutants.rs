//! Mistakes on purpose: the simulations have to find each one. Outside of tests, no mutant is ever active.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// A node fills slots although it sees less than half of the members.
    FillsInMinority,
    /// A node counts suspects among the members that it sees.
    CountsSuspects,
    /// The planner ignores what managers have noted about jobs.
    IgnoresCompletions,
    /// A task of an exclusive service starts beside another task of its slot.
    StartsBesideWriter,
    /// The task of a drained node stops before its successor serves.
    DrainsAtOnce,
    /// Of two tasks of a slot, both give way.
    BothGiveWay,
    /// Of two tasks of a slot, neither gives way.
    NeitherGivesWay,
    /// Both halves of a cluster start tasks that share data.
    BothHalvesWrite,
    /// An update replaces all tasks at once.
    UpdatesAllAtOnce,
    /// A task with data starts before all agents have told their volumes.
    IgnoresAwaitedAgents,
    /// Tasks start on any node, wherever their volumes are.
    NoHomes,
    /// A task starts beside the writer of a removed service.
    IgnoresRemovedWriters,
    /// A task starts beside the writer of a removed node.
    IgnoresDepartedWriters,
    /// A task that should wait for its volume starts on any node.
    NeverWaits,
    /// A reader starts apart from its writer.
    ReadsAnywhere,
    /// The planner forgets which copy a slot has used last.
    ForgetsSlots,
    /// The judge of outages leaves out the slots that no node takes.
    HidesUnplacedSlots,
    /// A head whose text is lost counts as a document.
    KeepsLostText,
    /// The tasks of a spec that has lost against another write run on.
    KeepsLostSpec,
    /// A start that fails because the engine is away counts as a failure of the spec.
    BlamesSpecForEngine,
    /// A task with data starts although a node has not confirmed its record.
    StartsUnconfirmed,
    /// A task starts beside the writer of another service with the same name.
    IgnoresTwin,
    /// A container that has never started has an exit code.
    CreatedHasEnded,
    /// The exit code counts although the engine has not seen the end.
    TrustsUnseenEnd,
    /// Tasks with data count as ended while the engine is silent.
    SilentEngineEndsWriters,
    /// The volumes of another disk count as those of the machine.
    IgnoresDiskMark,
    /// A task starts on whatever folder is behind the name of its home.
    IgnoresMounts,
    /// All nodes wait for ever for the node whose turn it is.
    WaitsForItsTurn,
    /// The agents know of the past only what the present records say, and these lack the time that a task has served.
    ForgetsThePast,
    /// A sealed copy starts tasks.
    IgnoresSeal,
    /// Any failure on a node outranks the number of its tasks, and each service counts the loads by itself.
    FailuresOutrankSpread,
    /// A rule that waits asks for no further pass.
    ForgetsDeadlines,
    /// The change of a task leaves the plan of its service as it is.
    KeepsOldPlans,
    /// The history limit also removes the tasks on which decisions depend.
    HistoryDropsFacts,
    /// A one-shot task that was stopped or lost gets a successor.
    ReplacesOnlyRun,
    /// The only writer of shared data runs on without contact.
    NeverFences,
    /// The substitute of a singleton without data stays, however few nodes its side had.
    AnySubstituteStays,
    /// A singleton loses its slot after some seconds without its agent.
    ReplacesWithoutAgent,
    /// A slot without a home ignores the files in the folders of the hosts.
    FirstStartAnywhere,
    /// A folder counts as filled although its slot has moved on.
    FormerHomeCounts,
    /// A task starts where its network drive is not mounted.
    StartsInMountPoint,
    /// Only a new service is checked for twins, and only against running tasks.
    TwinsOnlyWhileRunning,
}

#[cfg(test)]
thread_local! {
    /// The mutant of this thread.
    pub(crate) static MUTANT: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    #[cfg(test)]
    pub(crate) fn is_active(self) -> bool {
        MUTANT.get() == Some(self)
    }

    #[cfg(not(test))]
    pub(crate) const fn is_active(self) -> bool {
        false
    }
}
