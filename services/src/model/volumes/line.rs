//! The line of one use. [`lines`](super::lines) says how lines decide. Pure.

use serde::{Deserialize, Serialize};

/// In the order in which lines count. A line is stored as one number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
pub(crate) enum Line {
    /// The task has started by the rules of gossipd 0.4.0 or earlier.
    #[default]
    Unknown,
    Number(u64),
    /// The task has run in another cluster.
    Foreign,
}

impl From<u64> for Line {
    fn from(stored: u64) -> Self {
        match stored {
            0 => Self::Unknown,
            u64::MAX => Self::Foreign,
            number => Self::Number(number),
        }
    }
}

impl From<Line> for u64 {
    fn from(line: Line) -> Self {
        match line {
            Line::Unknown => 0,
            Line::Number(number) => number,
            Line::Foreign => Self::MAX,
        }
    }
}
