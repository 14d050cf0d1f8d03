//! The tasks of this node, as containers of the local Docker Engine.
//!
//! | module | part |
//! |---|---|
//! | [`runner`] | the loop that owns the tasks, and does what the planner says |
//! | [`access`] | its ways to gossipd and to the engine |
//! | [`container`] | starts and stops the container of one task |
//! | [`listening`] | whether a task without a health check listens yet |
//! | [`acceptance`] | whether the other nodes know of a task before it starts |
//! | [`fence`] | stops the writers of shared data when this node has lost contact |
//! | [`exit`] | whether a container has ended by itself, and how |
//! | [`expected_volumes`] | the last look at the volumes of a task before it starts |
//! | [`files`], [`config_places`], [`mounted_files`] | configs and secrets: their data, and how it gets into a container |
//! | [`start_failures`] | what people learn of tasks that do not start here |
//! | [`volumes_file`] | the known volumes on the agent's disk |

mod acceptance;
pub(crate) mod access;
mod config_places;
pub(crate) mod container;
mod exit;
mod expected_folders;
mod expected_volumes;
pub(crate) mod fence;
mod files;
pub(crate) mod hidden_names;
mod listening;
pub(crate) mod mounted_files;
pub(crate) mod runner;
pub(crate) mod start_failures;
pub(crate) mod volumes_file;
