//! Enumerations whose values are words in JSON, filters and configuration: status, availability and role of a node.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::limits::RecordError;
use crate::traffic::{Observed, Traffic};

macro_rules! word_enum {
    ($(#[$doc:meta])* $name:ident, $what:literal, $expected:literal { $($(#[$vdoc:meta])* $variant:ident = $word:literal / $shown:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "lowercase")]
        #[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
        #[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
        pub enum $name {
            $($(#[$vdoc])* $variant),+
        }

        impl $name {
            /// All values, in order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The word in JSON, filters and configuration.
            pub const fn word(self) -> &'static str {
                match self { $(Self::$variant => $word),+ }
            }

            /// The capitalised word for tables in the terminal.
            pub const fn title(self) -> &'static str {
                match self { $(Self::$variant => $shown),+ }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.word())
            }
        }

        impl FromStr for $name {
            type Err = RecordError;

            fn from_str(text: &str) -> Result<Self, RecordError> {
                match text.to_ascii_lowercase().as_str() {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(RecordError::Word { what: $what, value: text.to_owned(), expected: $expected }),
                }
            }
        }
    };
}

pub(super) use word_enum;

word_enum! {
    /// The status of a node, as detected by gossip.
    Status, "a status", "ready, suspect, down, left" {
        /// The node answers probes.
        Ready = "ready" / "Ready",
        /// Probes of the node failed. It can still refute the suspicion.
        Suspect = "suspect" / "Suspect",
        /// The node has failed.
        Down = "down" / "Down",
        /// The node has left the cluster by itself.
        Left = "left" / "Left",
    }
}

word_enum! {
    /// Whether the scheduler may assign tasks to a node, set by an operator. Independent of its [`Status`].
    #[derive(Default)]
    Availability, "an availability", "active, pause, drain" {
        /// The node accepts new tasks.
        #[default]
        Active = "active" / "Active",
        /// The node keeps its tasks, but accepts no new ones.
        Pause = "pause" / "Pause",
        /// The node accepts no new tasks, and its tasks must move to other nodes.
        Drain = "drain" / "Drain",
    }
}

impl Status {
    /// Whether the node counts as running: no failure is confirmed, and it has not left.
    pub const fn is_up(self) -> bool {
        matches!(self, Self::Ready | Self::Suspect)
    }

    /// Whether the endpoints of a node take traffic: it is ready, and operators have not drained it.
    pub fn takes_traffic(self, availability: Option<Availability>) -> bool {
        Observed::new(self, availability).traffic() == Traffic::Takes
    }
}

word_enum! {
    /// The role of a node in its cluster.
    Role, "a role", "worker, manager" {
        /// The node runs tasks.
        Worker = "worker" / "Worker",
        /// The node also admits new members and signs spec entries.
        Manager = "manager" / "Manager",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn words_ignore_case_and_an_unknown_word_is_refused_with_the_list() {
        assert_eq!("Drain".parse::<Availability>().unwrap(), Availability::Drain);
        let error = "sleep".parse::<Availability>().unwrap_err().to_string();
        assert_eq!(error, "\"sleep\" is not an availability: expected one of active, pause, drain");
    }
}
