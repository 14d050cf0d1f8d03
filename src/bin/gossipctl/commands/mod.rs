//! The commands. Each file has the options, the help text and the output of the command with its name; `node`,
//! `endpoint` and `watch` are folders.
//!
//! `cli` lists the commands and runs them. No command uses `cli`.

pub(crate) mod answer;
pub(crate) mod ask;
pub(crate) mod backup;
pub(crate) mod ca;
pub(crate) mod completions;
pub(crate) mod consul;
pub(crate) mod doctor;
pub(crate) mod endpoint;
pub(crate) mod history;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod join_token;
pub(crate) mod leave;
pub(crate) mod members;
pub(crate) mod metadata;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod notify;
#[cfg(feature = "agent")]
pub(crate) mod prepare;
pub(crate) mod register;
pub(crate) mod render;
pub(crate) mod status;
pub(crate) mod ui;
pub(crate) mod unlock;
pub(crate) mod update;
pub(crate) mod version;
pub(crate) mod watch;
