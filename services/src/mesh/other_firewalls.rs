//! Finds a firewall of another program that drops packets of the mesh: a chain whose policy is `drop`, or firewalld. No rule of the agent's
//! own table can accept them there.
//!
//! The table counts the packets of each [`Way`] before all chains of other programs, and after them. If none of them passes, the firewall
//! becomes a finding.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::config::{NetworkConfig, OWN_LINKS, TABLE, TUNNELS};
use super::table::Table;
use super::{names, narrow_rules, netlink};
use crate::cluster::report::TEXT_CHARS_MAX;
use crate::host::names_link::LINK;
use crate::host::tools::{LastError, field, run_line};
use crate::model::problem::{Kind, Problem, printable};

/// The counters of all ways.
pub(super) const COUNTERS: [&str; 10] =
    ["entered", "passed", "arrived", "admitted", "wrapped", "unwrapped", "rewrapped", "reopened", "asked", "delivered"];
/// Packets that have to be dropped, and none of them passed.
const DROPPED_MIN: u64 = 3;

/// What a list of nftables has of one kind.
pub(super) fn objects<'a>(listed: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    listed.get("nftables").and_then(Value::as_array).into_iter().flatten().filter_map(move |object| object.get(kind))
}

pub(super) fn list(what: &str) -> Result<Value> {
    let line = format!("nft -j list {what}");
    serde_json::from_str(&run_line(&line)?).with_context(|| format!("{line}: invalid output"))
}

/// Packets that a firewall has to admit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    ToTasks,
    /// The first packets of connections from other nodes. firewalld admits other packets to tasks.
    FromNodes,
    /// The packets for the device inside the tunnel.
    Inside,
    /// Those for the device inside that one.
    Innermost,
    /// The queries of containers for the name server. The agent reports any rule that drops all of these queries, not only a chain's policy.
    ToNames,
}

/// What drops the packets of a way.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Firewall {
    /// Its family, table and name.
    Chain(String),
    Firewalld,
    /// A rule of `iptables`, or of these chains.
    Rule(Vec<String>),
}

impl Way {
    const ALL: [Self; 5] = [Self::ToTasks, Self::FromNodes, Self::Inside, Self::Innermost, Self::ToNames];

    /// Before the chains of other programs, and after them.
    const fn counters(self) -> [&'static str; 2] {
        let [entered, passed, arrived, admitted, wrapped, unwrapped, rewrapped, reopened, asked, delivered] = COUNTERS;
        match self {
            Self::ToTasks => [entered, passed],
            Self::FromNodes => [arrived, admitted],
            Self::Inside => [wrapped, unwrapped],
            Self::Innermost => [rewrapped, reopened],
            Self::ToNames => [asked, delivered],
        }
    }

    const fn is_inside(self) -> bool {
        matches!(self, Self::Inside | Self::Innermost)
    }

    /// Whether requests fail without this way. A path that was never encrypted only stays plain.
    fn is_needed(self, config: &NetworkConfig) -> bool {
        match self {
            Self::Inside => config.is_encrypted || config.encryption.is_demanded || !config.secured.is_empty(),
            Self::Innermost => !config.encryption.refused.is_empty(),
            Self::ToTasks | Self::FromNodes | Self::ToNames => true,
        }
    }

    /// The firewall among the listed chains. The chains of `iptables` have rules of the agent, and those for IPv6 see no such packet.
    fn firewall(self, listed: &Value) -> Option<Firewall> {
        let text = |chain, key| field(chain, key).unwrap_or_default();
        let hook = if self.is_inside() { "input" } else { "forward" };
        let is_passed = |chain| text(chain, "hook") == hook && ["ip", "inet"].contains(&text(chain, "family"));
        let mut chains = objects(listed, "chain").filter(|chain| is_passed(*chain) && text(chain, "table") != TABLE);
        let name = |chain| ["family", "table", "name"].map(|key| text(chain, key)).join(" ");
        if self == Self::ToNames {
            // Only their own programs may change these tables.
            let free = chains.filter(|chain| text(*chain, "table") != "firewalld" && text(*chain, "name") != "FORWARD");
            return Some(Firewall::Rule(free.map(name).collect()));
        }
        chains.find_map(|chain| {
            let name = name(chain);
            if text(chain, "table") == "firewalld" {
                // The operator may drop the packets of clients on purpose.
                return (self != Self::ToTasks).then_some(Firewall::Firewalld);
            }
            let is_of_iptables = ["ip filter FORWARD", "ip filter INPUT"].contains(&name.as_str());
            (text(chain, "policy") == "drop" && !is_of_iptables).then_some(Firewall::Chain(name))
        })
    }
}

/// Adds the chains that count.
pub(super) fn add_counters(config: &NetworkConfig, table: &mut Table) {
    let [to_tasks, from_nodes, inside, innermost, to_names] = Way::ALL.map(Way::counters);
    let places = [("entering", "receiving", -149), ("forwarded", "received", 300)];
    let counters = to_tasks.into_iter().zip(from_nodes).zip(inside.into_iter().zip(innermost)).zip(to_names);
    for ((forward, input, priority), (((to_tasks, from_nodes), inside), to_names)) in places.into_iter().zip(counters) {
        let rules = format!(
            "oifname {OWN_LINKS} counter name \"{to_tasks}\"
            ct state new iifname {TUNNELS} counter name \"{from_nodes}\"
            oifname \"{LINK}\" counter name \"{to_names}\""
        );
        table.hook(forward, &format!("filter hook forward priority {priority}"), &rules);
        let count = |((link, port), name)| format!("iifname \"{link}\" udp dport {port} counter name \"{name}\"\n");
        let rules: String = config.inner_ports().into_iter().zip([inside.0, inside.1]).map(count).collect();
        if !rules.is_empty() {
            table.hook(input, &format!("filter hook input priority {priority}"), &rules);
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct OtherFirewalls {
    /// Packets before and after the chains of other programs, at the last look.
    counted: BTreeMap<Way, [u64; 2]>,
    found: BTreeMap<Way, Firewall>,
    /// A table with [narrow rules](narrow_rules). Once there is none, the agent does not look for one again.
    pub(super) narrow: Option<String>,
}

impl OtherFirewalls {
    /// Looks for narrow rules at once, before this node offers encryption.
    pub(super) fn at_start() -> Self {
        Self { narrow: LastError::default().take(narrow_rules::find()).flatten(), ..Self::default() }
    }

    /// Compares the counters with those of the last look. `is_changed`: the firewall has changed since then, perhaps for the better.
    ///
    /// # Errors
    /// `nft` fails. What was found before stays.
    pub(super) fn look(&mut self, is_changed: bool) -> Result<()> {
        if self.narrow.is_some() {
            self.narrow = narrow_rules::find()?;
        }

        let table = format!("inet {TABLE}");
        let counters = match list(&format!("counters table {table}")) {
            // Another program has deleted the table.
            Err(_) if netlink::table_number(&table).is_none() => Value::Null,
            counters => counters?,
        };
        Way::ALL.into_iter().try_for_each(|way| self.count(way, &counters, is_changed, || list("chains")))
    }

    pub(super) fn has_found_same(&self, other: &Self) -> bool {
        self.found == other.found && self.narrow == other.narrow
    }

    fn count(
        &mut self,
        way: Way,
        counters: &Value,
        is_changed: bool,
        chains: impl Fn() -> Result<Value>,
    ) -> Result<()> {
        let packets = |name| {
            let mut counter = objects(counters, "counter").filter(|counter| field(counter, "name") == Some(name));
            counter.next().and_then(|counter| counter.get("packets")?.as_u64()).unwrap_or_default()
        };
        let now @ [entered, passed] = way.counters().map(packets);
        // A new table counts from zero.
        let [had_entered, had_passed] = self.counted.insert(way, now).filter(|old| *old <= now).unwrap_or_default();
        if is_changed || passed > had_passed {
            self.found.remove(&way);
        } else if entered.saturating_sub(had_entered) >= DROPPED_MIN {
            let firewall = way.firewall(&chains()?);
            self.found.remove(&way);
            self.found.extend(firewall.map(|firewall| (way, firewall)));
        }
        Ok(())
    }

    /// What is wrong, and how to fix it. A firewall that drops more comes first.
    pub(super) fn finding(&self, config: &NetworkConfig) -> Option<Problem> {
        self.found.iter().find(|(way, _)| way.is_needed(config)).map(|found| Self::problem(found, config))
    }

    /// The same for a firewall that keeps paths from being encrypted, in one text.
    pub(super) fn blockage(&self, config: &NetworkConfig) -> Option<String> {
        let found = self.found.iter().find(|(way, _)| way.is_inside() && config.has_secure_link)?;
        let Problem { what, remedy, .. } = Self::problem(found, config);
        Some(printable(&format!("{what}; {remedy}"), TEXT_CHARS_MAX))
    }

    fn problem(found: (&Way, &Firewall), config: &NetworkConfig) -> Problem {
        let (way, chain) = match found {
            (way, Firewall::Chain(chain)) => (way, chain),
            (_, Firewall::Rule(chains)) => return dropped_queries(chains, names::address(config)),
            (_, Firewall::Firewalld) => {
                let what = "firewalld refuses the packets of other nodes for the tasks of this node";
                let remedy =
                    "run firewall-cmd --permanent --zone=trusted --add-interface=gossipd+ && firewall-cmd --reload";
                return Problem::new(Kind::Mesh, what, remedy);
            }
        };
        let rule = |condition: &str| format!("insert rule {chain} {condition} accept");
        let (packets, rules, they) = if way.is_inside() {
            let of_port = |(link, port)| rule(&format!("iifname {link} udp dport {port}"));
            let rules = Vec::from_iter(config.inner_ports().into_iter().map(of_port));
            (
                "the packets inside the tunnel",
                rules.join("; "),
                if rules.len() == 1 { "the rule" } else { "both rules" },
            )
        } else {
            (
                "all packets to tasks",
                format!("{}; {}", rule("iifname gossipd*"), rule("oifname gossipd*")),
                "both rules",
            )
        };
        Problem::new(
            Kind::Mesh,
            format!("the firewall of this node drops {packets}: the policy of the nftables chain '{chain}' is 'drop'"),
            format!("run nft '{rules}', and add {they} to the file from which the firewall is loaded"),
        )
    }
}

/// The finding about queries that a rule of `iptables`, or of these chains, drops.
fn dropped_queries(chains: &[String], address: Ipv4Addr) -> Problem {
    let inserts: Vec<_> = chains.iter().map(|chain| format!("insert rule {chain} oifname {LINK} accept")).collect();
    let nft = if inserts.is_empty() { String::new() } else { format!("nft '{}'; ", inserts.join("; ")) };
    Problem::new(
        Kind::Mesh,
        format!(
            "the containers of this node find no service by its name: its firewall drops their queries to {address}"
        ),
        format!(
            "run {nft}iptables -I FORWARD -o {LINK} -j ACCEPT, and add the rules to the file from which the firewall is loaded"
        ),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Chains that are never to blame, and this chain.
    fn chains(table: &str, hook: &str, policy: &str) -> Value {
        let chain = |family: &str, table: &str, name: &str, hook: &str, policy: &str| json!({ "chain": { "family": family, "table": table, "name": name, "hook": hook, "policy": policy } });
        json!({ "nftables": [
            { "metainfo": {} },
            chain("ip", "filter", "FORWARD", "forward", "drop"),
            chain("ip", "filter", "INPUT", "input", "drop"),
            chain("ip6", "filter", "FORWARD", "forward", "drop"),
            chain("inet", TABLE, "forward", "forward", "drop"),
            chain("inet", table, hook, hook, policy),
        ] })
    }

    #[test]
    fn chain_is_a_finding_while_no_packet_passes_it() {
        let (open, closed) = (chains("filter", "forward", "accept"), chains("filter", "forward", "drop"));
        let mut obstacle = OtherFirewalls::default();
        let mut look = |entered: u64, passed: u64, is_changed: bool, chains: &Value| {
            let counter = |name: &str, packets: u64| json!({ "counter": { "name": name, "packets": packets } });
            let counters = json!({ "nftables": [counter("entered", entered), counter("passed", passed)] });
            obstacle.count(Way::ToTasks, &counters, is_changed, || Ok(chains.clone())).unwrap();
            obstacle.finding(&NetworkConfig::default()).map(|problem| problem.what.contains("'inet filter forward'"))
        };
        assert_eq!(look(9, 9, false, &closed), None, "packets pass");
        assert_eq!(look(10, 9, false, &closed), None, "one packet");
        assert_eq!(look(20, 9, false, &open), None, "a rule drops them, on purpose");
        assert_eq!(look(30, 9, false, &closed), Some(true));
        assert_eq!(look(30, 9, false, &closed), Some(true), "no request since then");
        assert_eq!(look(30, 9, true, &closed), None, "the firewall has changed");
        assert_eq!(look(5, 0, false, &closed), Some(true), "the counters are new");
        assert_eq!(look(6, 1, false, &closed), None);
    }

    #[test]
    fn only_a_firewall_on_the_way_of_the_packets_is_named() {
        let named = |chains: Value| [Way::ToTasks, Way::FromNodes, Way::Inside].map(|way| way.firewall(&chains));
        let input = Firewall::Chain("inet filter input".to_owned());
        assert_eq!(named(chains("filter", "input", "drop")), [None, None, Some(input)]);
        assert_eq!(named(chains("firewalld", "forward", "accept")), [None, Some(Firewall::Firewalld), None]);
        assert_eq!(named(chains("firewalld", "input", "accept")), [None, None, Some(Firewall::Firewalld)]);
    }
}
