//! A table of nftables as data: the input for `nft -f` that writes it, and the one that changes only what differs. With 5,000 tasks, a
//! whole table takes 0.12 s of CPU, and the change for one task less than 0.01 s.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

/// The type of sets for subnets.
pub(super) const SUBNETS: &str = "ipv4_addr; flags interval";

/// A set, or a map: then each element has a value.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Set {
    kind: &'static str,
    elements: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Table {
    /// Family and name.
    name: String,
    counters: &'static [&'static str],
    sets: BTreeMap<String, Set>,
    /// The rules of each chain, in lines. Those of packets on their way begin with the place where they are read.
    chains: BTreeMap<String, String>,
}

/// The names of devices, for a rule.
pub(super) fn list(links: &[&str]) -> String {
    match links {
        [link] => format!("\"{link}\""),
        _ => format!("{{ \"{}\" }}", links.join("\", \"")),
    }
}

/// Elements in braces. nftables refuses an empty list.
fn elements<'a>(all: impl Iterator<Item = (&'a String, &'a Option<String>)>) -> String {
    let texts = all.map(|(key, value)| match value {
        Some(value) => format!("{key} : {value}"),
        None => key.clone(),
    });
    let texts: Vec<_> = texts.collect();
    if texts.is_empty() { String::new() } else { format!(" elements = {{ {} }};", texts.join(", ")) }
}

impl Set {
    fn word(&self) -> &'static str {
        if self.kind.contains(" : ") { "map" } else { "set" }
    }

    fn declare(&self, name: &str, present: &BTreeMap<String, Option<String>>) -> String {
        let new = self.elements.iter().filter(|(key, value)| present.get(*key) != Some(*value));
        format!(" {} {name} {{ type {};{} }}\n", self.word(), self.kind, elements(new))
    }
}

impl Table {
    pub(super) fn new(family: &str, name: &str, counters: &'static [&'static str]) -> Self {
        Self { name: format!("{family} {name}"), counters, ..Self::default() }
    }

    /// Family and name.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Adds a set of this type.
    pub(super) fn set(&mut self, name: &str, kind: &'static str, all: impl IntoIterator<Item = impl Display>) {
        let elements = all.into_iter().map(|element| (element.to_string(), None)).collect();
        self.sets.insert(name.to_owned(), Set { kind, elements });
    }

    /// Adds a map of this type, which names both sides.
    pub(super) fn map<K: Display>(
        &mut self,
        name: &str,
        kind: &'static str,
        all: impl IntoIterator<Item = (K, String)>,
    ) {
        let elements = all.into_iter().map(|(key, value)| (key.to_string(), Some(value))).collect();
        self.sets.insert(name.to_owned(), Set { kind, elements });
    }

    /// Adds a chain with these rules, one in each line.
    pub(super) fn chain(&mut self, name: &str, rules: &str) {
        let lines = rules.lines().map(str::trim).filter(|line| !line.is_empty());
        self.chains.insert(name.to_owned(), lines.map(|line| format!("  {line}\n")).collect());
    }

    /// Adds a chain for packets on their way. `place`: where it is read.
    pub(super) fn hook(&mut self, name: &str, place: &str, rules: &str) {
        self.chain(name, &format!("type {place};\n{rules}"));
    }

    /// The input for `nft -f` that replaces the table, in one transaction.
    pub(super) fn whole(&self) -> String {
        format!("table {0} {{}}\ndelete table {0}\n{1}", self.name, self.content())
    }

    /// The input for `nft -f` that creates the table, and fails if it exists.
    pub(super) fn creation(&self) -> String {
        format!("create table {}\n{}", self.name, self.content())
    }

    fn content(&self) -> String {
        let Self { name, counters, .. } = self;
        let mut text = format!("table {name} {{\n");
        counters.iter().for_each(|counter| _ = writeln!(text, " counter {counter} {{}}"));
        text.extend(self.sets.iter().map(|(name, set)| set.declare(name, &BTreeMap::new())));
        text.extend(self.chains.iter().map(|(name, rules)| format!(" chain {name} {{\n{rules} }}\n")));
        text + "}\n"
    }

    /// The input for `nft -f` that changes only what differs. None: a part has another type, or another place among the chains of other
    /// programs, which cannot be changed.
    pub(super) fn change(&self, before: &Self) -> Option<String> {
        let name = &self.name;
        let place = |rules: &str| rules.lines().next().filter(|line| line.starts_with("  type ")).map(str::to_owned);
        // What goes is named first, and deleted last: other parts may refer to it until then.
        let (mut gone, mut new, mut last) = (String::new(), String::new(), String::new());
        for (set, old) in &before.sets {
            let present = self.sets.get(set);
            if present.is_some_and(|present| present.kind != old.kind) {
                return None;
            }
            let Some(present) = present else {
                let _ = writeln!(last, "delete {} {name} {set}", old.word());
                continue;
            };
            let surplus = old.elements.iter().filter(|(key, value)| present.elements.get(*key) != Some(*value));
            let keys: Vec<_> = surplus.map(|(key, _)| key.as_str()).collect();
            if !keys.is_empty() {
                let _ = writeln!(gone, "delete element {name} {set} {{ {} }}", keys.join(", "));
            }
        }
        for (set, present) in &self.sets {
            let old = before.sets.get(set);
            if old != Some(present) {
                new += &present.declare(set, old.map_or(&BTreeMap::new(), |old| &old.elements));
            }
        }
        for (chain, old) in before.chains.iter().filter(|(chain, old)| self.chains.get(*chain) != Some(*old)) {
            let _ = writeln!(gone, "flush chain {name} {chain}");
            match self.chains.get(chain) {
                Some(present) if place(present) != place(old) => return None,
                Some(_) => {}
                None => last.insert_str(0, &format!("delete chain {name} {chain}\n")),
            }
        }
        for (chain, rules) in self.chains.iter().filter(|(chain, rules)| before.chains.get(*chain) != Some(*rules)) {
            let _ = write!(new, " chain {chain} {{\n{rules} }}\n");
        }
        let new = if new.is_empty() { new } else { format!("table {name} {{\n{new}}}\n") };
        Some(gone + &new + &last)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn table(tasks: &[&str], published: &[(&str, &str)]) -> Table {
        let mut table = Table::new("inet", "t", &["packets"]);
        table.set("tasks", "ipv4_addr", tasks);
        table.map(
            "published",
            "inet_service : verdict",
            published.iter().map(|(port, to)| (port, format!("goto {to}"))),
        );
        table.chain("in", "type nat hook prerouting priority -110;\nth dport vmap @published");
        published.iter().for_each(|(_, to)| table.chain(to, &format!("dnat ip to {}", tasks.concat())));
        table
    }

    #[test]
    fn change_names_only_what_differs() {
        let before = table(&["10.0.0.1"], &[("80", "web"), ("81", "api")]);
        let change = |after: &Table| after.change(&before).unwrap();
        assert_eq!(change(&before), "");
        let after = table(&["10.0.0.2"], &[("80", "new"), ("81", "api")]);
        let expected = "\
delete element inet t published { 80 }
delete element inet t tasks { 10.0.0.1 }
flush chain inet t api
flush chain inet t web
table inet t {
 map published { type inet_service : verdict; elements = { 80 : goto new }; }
 set tasks { type ipv4_addr; elements = { 10.0.0.2 }; }
 chain api {
  dnat ip to 10.0.0.2
 }
 chain new {
  dnat ip to 10.0.0.2
 }
}
delete chain inet t web
";
        assert_eq!(change(&after), expected);
        let mut without = after.clone();
        without.sets.remove("tasks");
        assert_eq!(without.change(&after).unwrap(), "delete set inet t tasks\n");
    }

    #[test]
    fn part_that_cannot_be_changed_needs_the_whole_table() {
        let before = table(&[], &[]);
        let mut moved = before.clone();
        moved.chain("in", "type nat hook prerouting priority -100;");
        let mut retyped = before.clone();
        retyped.set("tasks", "ether_addr", ["02:00:00:00:00:01"]);
        assert_eq!([moved.change(&before), retyped.change(&before)], [None, None]);
    }
}
