//! What the planner decides.

/// Why a task is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The service has fewer replicas, or is gone.
    Scaled,
    /// Another claim has won.
    ClaimLost,
    /// The node is drained, or no longer meets the constraints. Another one serves the slot.
    Moved,
    /// Another task serves the slot.
    Duplicate,
    /// The task has not served yet, and the service has another version.
    Outdated,
}

/// What this node does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Publish a claim for a slot. `is_move`: a task on another node serves it.
    Claim { slot: u32, rank: i32, is_move: bool },
    /// Publish a claim for a task with the former spec.
    ClaimFallback { slot: u32, rank: i32 },
    /// Get the image and the files of a claimed task.
    Prepare { task: String },
    /// Start the container of a claimed task.
    Start { task: String },
    /// Count the task as one of the present version, which runs the same.
    Keep { task: String },
    /// Start a task of the present version in the place of this one.
    Update { task: String },
    /// Start a task with the spec of this task, which has ended.
    Restart { task: String },
    /// Take a task out of the mesh, then stop it.
    Stop { task: String, reason: Reason },
}

impl Action {
    /// The task of this node that it changes.
    pub(crate) fn task(&self) -> Option<&str> {
        match self {
            Self::Claim { .. } | Self::ClaimFallback { .. } => None,
            Self::Prepare { task }
            | Self::Start { task }
            | Self::Keep { task }
            | Self::Update { task }
            | Self::Restart { task }
            | Self::Stop { task, .. } => Some(task),
        }
    }
}
