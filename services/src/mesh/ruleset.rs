//! What this agent has in nftables. All of its tables change in one transaction.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::Value;

use super::table::Table;
use crate::host::tools::field;
use crate::host::tools::{run, run_line};

#[derive(Debug, Default)]
pub(super) struct Ruleset {
    tables: Vec<Table>,
    /// Another program may have changed them since they were written as a whole.
    needs_check: bool,
    /// Their numbers: another program may have put old ones in their place.
    numbers: BTreeMap<String, u64>,
}

/// The numbers that the kernel has given to present tables, by family and name.
fn numbers() -> Option<BTreeMap<String, u64>> {
    let listed: Value = serde_json::from_str(&run_line("nft -j list tables").ok()?).ok()?;
    let tables = listed.get("nftables")?.as_array()?.iter().filter_map(|object| object.get("table"));
    let number = |table| {
        Some((format!("{} {}", field(table, "family")?, field(table, "name")?), table.get("handle")?.as_u64()?))
    };
    Some(tables.filter_map(number).collect())
}

impl Ruleset {
    /// The numbers of this agent's tables.
    fn own_numbers(&self) -> BTreeMap<String, u64> {
        let is_own = |name: &String| self.tables.iter().any(|table| table.name() == name);
        numbers().unwrap_or_default().into_iter().filter(|(name, _)| is_own(name)).collect()
    }

    /// Another program has changed nftables. Returns whether it has deleted or replaced a table of this agent.
    pub(super) fn request_check(&mut self) -> bool {
        self.needs_check = true;
        self.own_numbers() != self.numbers
    }

    pub(super) const fn needs_check(&self) -> bool {
        self.needs_check
    }

    /// Writes what differs, or all. Returns whether there was anything to write.
    ///
    /// # Errors
    /// `nft` refuses the tables.
    pub(super) fn write(&mut self, tables: Vec<Table>, is_whole: bool) -> Result<bool> {
        if !is_whole && tables == self.tables {
            return Ok(false);
        }
        let is_comparable = !is_whole && tables.len() == self.tables.len();
        let change = || tables.iter().zip(&self.tables).map(|(new, old)| new.change(old)).collect::<Option<String>>();
        // A change is refused if another program has deleted a part.
        if !is_comparable || change().is_none_or(|change| run("nft", &["-f", "-"], &change).is_err()) {
            run("nft", &["-f", "-"], &tables.iter().map(Table::whole).collect::<String>())?;
            self.needs_check = false;
            self.tables = tables;
            self.numbers = self.own_numbers();
        } else {
            self.tables = tables;
        }
        Ok(true)
    }
}
