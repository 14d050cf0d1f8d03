//! Which machine has which named volume. The planner starts a task where its data is ([`homes`](crate::planner::homes)).
//!
//! | module | part |
//! |---|---|
//! | [`inventory`] | what the engine and the disk of this machine say |
//! | [`root`], [`disks`] | the folder behind a name; whether it has the data |
//! | [`root_stamp`] | the same by the rule of gossipd 0.6.0, for the upgrade and the way back |
//! | [`machine`] | the volumes of one machine, and which slots have used them |
//! | [`listing`] | what a list of the engine means for these volumes |
//! | [`folders`], [`last_folders`] | the folders of the host that singletons write; where each has done so last |
//! | [`announcement`] | what an agent tells the others, as endpoints |
//! | [`known`] | all machines, from announcements and from memory; what operators have given up or chosen |
//! | [`state`] | what a copy counts as |
//! | [`line`](mod@line), [`lines`] | which copy a slot has used last |
//! | [`move_seal`], [`orders`] | a copy whose move waits for its decision; what the command tells the agents of a move |
//!
//! No manager is needed: each agent announces the volumes of its own engine. gossipd forgets the endpoints of a node that has left, and does
//! not store those of other nodes. So each agent keeps what it has heard, and repeats it for machines that are away.

pub(crate) mod announcement;
pub(crate) mod disks;
pub(crate) mod folders;
pub(crate) mod inventory;
pub(crate) mod known;
pub(crate) mod last_folders;
pub(crate) mod line;
pub(crate) mod lines;
mod listing;
pub(crate) mod machine;
pub(crate) mod move_seal;
pub(crate) mod orders;
pub(crate) mod root;
pub(crate) mod root_stamp;
pub(crate) mod state;
