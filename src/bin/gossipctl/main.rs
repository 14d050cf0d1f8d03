//! The command-line tool `gossipctl`: a client of the local daemon.
//!
//! `cli` has the list of commands, and runs one. Each command is a file in [`commands`], with its options, its help text
//! and its output. They share:
//!
//! | module | content |
//! |---|---|
//! | `output` | output and exit codes |
//! | `options` | options and values that several commands have |
//! | `filter`, `complete` | `--filter`; names for the Tab key |
//! | `external` | programs `gossipctl-NAME` of users |
//! | `files` | files that commands write |
//! | `names`, `findings` | nodes and networks in messages; findings of `status` and `doctor` |
//! | `sentences` | a line for each remedy of a message |
//! | `follow` | the event stream, for commands that go on |
//! | `question` | the messages between `ask` and `answer` |
//! | `resolver` | whether this machine resolves the cluster's names |
//! | `loopback` | whether a registered server listens on loopback only |
//! | `shared_ports` | ports that a Docker service shares with registered endpoints |
//! | `tunnels` | which tunnels of this node are encrypted |
//! | `ufw` | which ports ufw blocks |
//! | `maintenance` | the turn and the waits of `disable`, `enable`, `drain` and `activate` |
//! | `overview` | the groups of `--help`, and hints for guessed commands |
//! | `shell`, `processes` | commands of users with a time limit; what `/proc` tells |
//! | `template` | templates of `render` |
//!
//! The types of the API are in [`gossipd::api`], the connection to the daemon in [`gossipd::client`]. The modules belong
//! to the program, not to the library, so that the daemon can be built without them.
#![forbid(unsafe_code)]
#![allow(rustdoc::broken_intra_doc_links, reason = "doc comments of arguments are help texts: HOST[:PORT]")]

use gossipd::{api, client, record};
#[cfg(test)]
use testkit::fake;

mod cli;
mod commands;
mod complete;
mod external;
mod files;
mod filter;
mod findings;
mod follow;
mod loopback;
mod maintenance;
mod names;
mod options;
mod output;
mod overview;
mod processes;
mod question;
mod resolver;
mod sentences;
mod services;
mod shared_ports;
mod shell;
mod template;
#[cfg(test)]
mod testing;
mod tunnels;
mod ufw;

fn main() -> std::process::ExitCode {
    cli::gossipctl()
}
