//! The table of the rare states that the runs of a hunt have reached.

use std::fmt::Write as _;

use crate::results::outcome::Outcome;
use crate::world::rare_states::{FIGURE_PREFIX, STATES};

/// The table, and the names of the states that no run has reached. Without a hunt among the runs, the table is empty.
pub fn rare_states(outcomes: &[Outcome]) -> (String, Vec<&'static str>) {
    let (mut table, mut unreached) = (String::new(), Vec::new());
    for (name, what) in STATES {
        let figure = format!("{FIGURE_PREFIX}{name}");
        let counts: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.figures.get(&figure)).collect();
        let runs = counts.iter().filter(|count| ***count > 0).count();
        if runs == 0 {
            unreached.push(*name);
        }
        if !counts.is_empty() {
            // Writing to a string cannot fail.
            let _ = writeln!(table, "  {name:<24}{runs:>7}  {what}");
        }
    }
    if !table.is_empty() {
        table = format!("{:<26}{:>7}\n{table}\n", "rare states", "runs");
    }
    (table, unreached)
}
