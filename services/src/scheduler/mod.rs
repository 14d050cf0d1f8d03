//! The scheduler: which tasks run on this node.
//!
//! | module | part |
//! |---|---|
//! | [`plan`] | what this node does for a service (pure) |
//! | [`homes`], [`data`], [`departures`] | where the data of a slot is; where a task writes; writers on nodes that have left (pure) |
//! | [`view`] | the tables as the planner needs them |
//! | [`runner`] | does it, with the local Docker Engine |
//! | [`job`] | starts and stops the container of one task. Jobs of Docker's client are services with a [`plan::Job`] |
//! | [`processes`] | the processes of a container, while its engine does not answer |
//! | [`docker_network`] | the engine's network of all tasks |
//! | [`addresses`] | the addresses of this node's containers |
//! | [`task_files`], [`mounted_files`] | configs and secrets: their data, and how it gets into a container |
//! | [`start_failures`], [`report`] | what people learn of tasks that do not start here; findings of `gossipctl status` |
//! | [`spec`], [`placement`], [`template`] | Docker's `ServiceSpec`: what tasks need, where they can run, what differs for each |
//! | [`service`] | a checked spec as the planner needs it |
//! | [`sameness`] | whether two specs have the same tasks |
//! | [`fields`] | which fields of a request have an effect |
//! | [`documents`] | specs in gossipd's registers |
//! | [`virtual_addresses`] | one for each service, in registers, too |
//! | [`completions`] | what jobs have done, in registers, too |
//! | [`record`] | tasks as endpoints of gossipd |

pub(crate) mod addresses;
pub(crate) mod completions;
pub(crate) mod data;
mod departures;
pub(crate) mod docker_network;
pub(crate) mod documents;
pub(crate) mod fields;
pub(crate) mod homes;
pub(crate) mod job;
#[cfg(test)]
mod month;
mod mounted_files;
pub(crate) mod placement;
pub(crate) mod plan;
mod processes;
pub(crate) mod record;
pub(crate) mod registers;
pub(crate) mod report;
pub(crate) mod runner;
pub(crate) mod sameness;
pub(crate) mod service;
#[cfg(test)]
mod simulation;
pub(crate) mod spec;
mod start_failures;
mod task_files;
pub(crate) mod template;
pub(crate) mod view;
pub(crate) mod virtual_addresses;
