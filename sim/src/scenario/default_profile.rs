//! The runs of the catalogue with the daemon's default profile.
//!
//! A variant without a `profile` has `lan`, and keeps it: scripts rely on its name. It has a *twin* with `patient`, such as `cut-patient`
//! for `cut`. The table `patient` of the file or of the variant has what differs for the twin, such as its bounds.

use toml::{Table, Value};

use super::lay_over;

const WORD: &str = "patient";

/// The name of the twin of a variant.
pub(super) fn twin(variant: &str) -> String {
    if matches!(variant, "" | "lan") { WORD.to_owned() } else { format!("{variant}-{WORD}") }
}

/// Makes the table of a variant, or of its twin.
pub(super) fn apply(table: &mut Table, is_twin: bool) {
    let differences = table.remove(WORD);
    if is_twin {
        table.insert("profile".to_owned(), WORD.into());
        if let Some(Value::Table(differences)) = differences {
            lay_over(table, differences);
        }
    }
}
