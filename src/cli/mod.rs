//! Command line of `gossipd`, and what it shares with `gossipctl` (`src/bin/gossipctl`).
//!
//! | module | content |
//! |---|---|
//! | `daemon`, `dev` | `gossipd run`; `gossipd dev` |
//! | `table` | tables for terminals |
//! | `ui`, `http` | the web page; its server |
//! | `generate` | manual pages and shell completions |
//! | `variables` | environment variables of options |

#[cfg(feature = "agent")]
mod daemon;
#[cfg(feature = "agent")]
mod dev;
pub mod generate;
pub mod http;
pub mod table;
pub mod ui;
mod variables;

#[cfg(feature = "agent")]
pub use self::daemon::gossipd;
pub use self::variables::without_empty_variables;
