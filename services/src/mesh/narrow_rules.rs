//! Finds an nftables table of the operator that was written for the plain tunnel: it forwards the packets of [`TUNNEL`], and would drop
//! those of the devices inside it. A [trial](super::trials) cannot find that out, as its probe ends at the other node and is not forwarded.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value;

use super::config::{CLIENTS, SECURE, TABLE, TUNNEL};
use super::other_firewalls::{list, objects};
use crate::host::tools::field;

/// The family and the name of the first such table.
///
/// # Errors
/// `nft` fails.
pub(super) fn find() -> Result<Option<String>> {
    let chains = list("chains")?;
    let name = |chain| Some(format!("{} {}", field(chain, "family")?, field(chain, "table")?));
    let tables: BTreeSet<_> = objects(&chains, "chain").filter(|chain| forwards(chain)).filter_map(name).collect();

    for table in tables {
        if is_narrow(&list(&format!("table {table}"))?) {
            return Ok(Some(table));
        }
    }
    Ok(None)
}

/// What `status` says about such a table.
pub(super) fn blockage(table: &str) -> String {
    format!(
        "the forward rules of the nftables table '{table}' name {TUNNEL}, but not {SECURE} and {CLIENTS}; let them name \"gossipd*\""
    )
}

/// Whether a chain sees the forwarded packets of tasks. The chain of `iptables` has rules of the agent for all devices.
fn forwards(chain: &Value) -> bool {
    let text = |key| field(chain, key).unwrap_or_default();
    let has_own_rules = text("table") == TABLE || ["family", "table", "name"].map(text) == ["ip", "filter", "FORWARD"];
    text("hook") == "forward" && ["ip", "inet"].contains(&text("family")) && !has_own_rules
}

fn is_narrow(table: &Value) -> bool {
    let words = forwarding_words(table);
    let names = |link: &str| {
        let fits = |word: &&str| word.strip_suffix('*').is_some_and(|prefix| link.starts_with(prefix));
        words.contains(link) || words.iter().any(fits)
    };
    let drops = words.contains("drop") || words.contains("reject");
    drops && names(TUNNEL) && !(names(SECURE) && names(CLIENTS))
}

/// All words of the chains that forward, and of the chains, sets and maps to which these refer.
fn forwarding_words(table: &Value) -> BTreeSet<&str> {
    let mut words = BTreeSet::new();
    for chain in objects(table, "chain").filter(|chain| forwards(chain)) {
        words.extend(["name", "policy"].into_iter().filter_map(|key| field(chain, key)));
    }

    loop {
        let count = words.len();
        for (kind, owner, content) in [("rule", "chain", "expr"), ("set", "name", "elem"), ("map", "name", "elem")] {
            for object in objects(table, kind) {
                if field(object, owner).is_some_and(|name| words.contains(name)) {
                    add_words(object.get(content).unwrap_or(&Value::Null), &mut words);
                }
            }
        }
        if words.len() == count {
            return words;
        }
    }
}

/// A verdict is a key, and the name of a set begins with `@`.
fn add_words<'a>(value: &'a Value, words: &mut BTreeSet<&'a str>) {
    match value {
        Value::String(text) => _ = words.insert(text.trim_start_matches('@')),
        Value::Array(items) => {
            for item in items {
                add_words(item, words);
            }
        }
        Value::Object(fields) => {
            for (key, item) in fields {
                words.insert(key);
                add_words(item, words);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Only a rule can lead to the chain `other` and to the set `links`.
    fn table(policy: &str, rule: &Value) -> Value {
        let chain = json!({ "family": "inet", "table": "own", "name": "out", "hook": "forward", "policy": policy });
        json!({ "nftables": [
            { "chain": chain },
            { "set": { "name": "links", "elem": ["eth1", TUNNEL] } },
            { "rule": { "chain": "other", "expr": [from(TUNNEL), { "accept": null }] } },
            { "rule": { "chain": "out", "expr": rule } },
        ] })
    }

    fn from(links: impl Into<Value>) -> Value {
        json!({ "match": { "op": "==", "left": { "meta": { "key": "iifname" } }, "right": links.into() } })
    }

    #[test]
    fn table_is_narrow_if_it_can_drop_forwarded_packets_and_names_the_tunnel_without_the_devices_inside() {
        for (policy, rule, expected) in [
            ("drop", from(TUNNEL), true),
            ("drop", from("gossipdtun*"), true),
            ("drop", from("@links"), true),
            ("drop", from(json!({ "set": [TUNNEL, SECURE] })), true),
            ("drop", json!({ "jump": { "target": "other" } }), true),
            ("accept", json!([from(TUNNEL), { "reject": null }]), true),
            ("accept", from(TUNNEL), false),
            ("drop", from("gossipd*"), false),
            ("drop", from(json!({ "set": [TUNNEL, SECURE, CLIENTS] })), false),
            ("drop", from("gossipd0"), false),
        ] {
            assert_eq!(is_narrow(&table(policy, &rule)), expected, "{policy} {rule}");
        }
    }
}
