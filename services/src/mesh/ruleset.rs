//! What this agent has in nftables. All of its tables change in one transaction.

use std::collections::BTreeMap;

use anyhow::Result;

use super::config::NetworkConfig;
use super::table::Table;
use super::{firewall, netlink, task_changes};
use crate::host::tools::run;

/// What [`Ruleset::write`] has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    Nothing,
    Change,
    Whole,
}

#[derive(Debug, Default)]
pub(super) struct Ruleset {
    /// The tables beside that of the [`firewall`].
    others: Vec<Table>,
    /// The names of all tables.
    names: Vec<String>,
    /// Another program may have changed them since they were written as a whole.
    needs_check: bool,
    /// Their numbers: another program may have put old ones in their place.
    numbers: BTreeMap<String, u64>,
}

/// Writes a change of tasks without a program. None: the kernel has not got the change, and `nft` has to write it.
pub(super) fn write_tasks(before: &NetworkConfig, after: &NetworkConfig) -> Option<Written> {
    let transaction = task_changes::between(before, after)?;
    if transaction.is_empty() { Some(Written::Nothing) } else { transaction.commit().then_some(Written::Change) }
}

impl Ruleset {
    /// The numbers of this agent's tables.
    fn own_numbers(&self) -> BTreeMap<String, u64> {
        self.names.iter().filter_map(|name| Some((name.clone(), netlink::table_number(name)?))).collect()
    }

    /// Another program has changed nftables. Returns whether it has deleted or replaced a table of this agent.
    pub(super) fn request_check(&mut self) -> bool {
        self.needs_check = true;
        self.own_numbers() != self.numbers
    }

    pub(super) const fn needs_check(&self) -> bool {
        self.needs_check
    }

    /// Writes what differs from the configuration of the last call. Without that configuration, it writes all.
    ///
    /// # Errors
    /// `nft` refuses the tables.
    pub(super) fn write(
        &mut self,
        before: Option<&NetworkConfig>,
        after: &NetworkConfig,
        others: Vec<Table>,
    ) -> Result<Written> {
        if let Some(written) = before.filter(|_| others == self.others).and_then(|before| write_tasks(before, after)) {
            return Ok(written);
        }

        let change = before.and_then(|before| {
            let of_firewall = (before != after).then(|| firewall::change(before, after));
            let of_others = others.iter().zip(&self.others).map(|(new, old)| new.change(old));
            of_firewall.into_iter().chain(of_others).collect::<Option<String>>()
        });
        let written = match change {
            Some(change) if change.is_empty() => Written::Nothing,
            // A change is refused if another program has deleted a part.
            Some(change) if run("nft", &["-f", "-"], &change).is_ok() => Written::Change,
            _ => {
                let firewall = firewall::table(after);
                let all = || std::iter::once(&firewall).chain(&others);
                run("nft", &["-f", "-"], &all().map(Table::whole).collect::<String>())?;
                self.needs_check = false;
                self.names = all().map(|table| table.name().to_owned()).collect();
                self.numbers = self.own_numbers();
                Written::Whole
            }
        };
        self.others = others;
        Ok(written)
    }
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};
    use testkit::skip::skip;

    use super::*;
    use crate::host::tools::run_line;

    #[test]
    #[ignore = "needs root and nft"]
    fn table_of_each_family_is_lost_when_another_program_deletes_or_replaces_it() {
        // Only this thread and its programs enter the namespace.
        if unshare(CloneFlags::CLONE_NEWNET).is_err() || run_line("nft list ruleset").is_err() {
            return skip("needs root and nft");
        }
        for table in ["inet own", "bridge own"] {
            let nft = |verb: &str| run_line(&format!("nft {verb} table {table}")).unwrap();
            nft("add");
            let mut ruleset = Ruleset { names: vec![table.to_owned()], ..Ruleset::default() };
            ruleset.numbers = ruleset.own_numbers();
            run_line("nft add table ip own").unwrap();
            assert!(!ruleset.request_check(), "{table}");
            for verb in ["delete", "add"] {
                nft(verb);
                assert!(ruleset.request_check(), "{table} {verb}");
            }
        }
    }
}
