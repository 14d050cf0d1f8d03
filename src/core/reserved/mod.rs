//! What the daemon and its programs agree on, beside the types of the API: each name and each form is defined here, once.
//!
//! Released structs and the protocol are frozen, so a feature travels in a label, a register or a line of JSON. The bytes of such a form
//! stay as they are. This module is not part of the API: `gossipd-client` exports only the constants that it has released.
//!
//! | module | content |
//! |---|---|
//! | `names` | the table of all labels, task names and registers of gossipd |

mod names;

pub use self::names::*;
