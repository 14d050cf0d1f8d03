//! What makes `endpoint disable`, `endpoint enable`, `node drain` and `node activate` return only when it is safe to go on.
//!
//! | module | content |
//! |---|---|
//! | `patience` | the options, the time limit, and the lines that say what a command waits for |
//! | `notes` | the endpoints that carry notes and marks |
//! | `rivals` | which services a command would take the last server of. Pure |
//! | `turn` | waits until it would not |
//! | `confirm` | waits until all nodes and their proxies have a change |

pub(crate) mod confirm;
pub(crate) mod notes;
pub(crate) mod patience;
mod rivals;
pub(crate) mod turn;

pub(crate) use self::rivals::Leaving;
