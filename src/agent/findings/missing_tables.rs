//! The finding `tables-behind`: endpoint tables that do not arrive. Pure.

use std::collections::BTreeSet;

use gossipd_core::node::{Member, MissingTables};
use gossipd_core::record::NodeId;

use super::named::Described;
use super::refusals::{list, name};

/// What is missing, in words.
pub(super) fn describe(missing: &MissingTables, members: &[Member]) -> Described {
    let names = |ids: &BTreeSet<NodeId>| {
        let names: Vec<_> = members.iter().filter(|member| ids.contains(&member.swim.identity.id)).map(name).collect();
        (!names.is_empty()).then(|| list(&names))
    };
    let unfetched = names(&missing.owners).map(|names| format!("the endpoint tables of {names} cannot be fetched"));
    let differing = missing
        .comparisons_fail
        .then(|| "the endpoint tables cannot be compared with those of other members".to_owned());
    let marked =
        names(&missing.returned).map(|names| format!("the endpoints of {names} stay marked as down after a return"));
    let texts = unfetched.or(differing).into_iter().chain(marked).collect();
    Described { texts, nodes: missing.owners.union(&missing.returned).copied().collect() }
}

/// What is wrong, and the remedy; `None` if nothing is missing.
pub(super) fn report(missing: &[String]) -> Option<(String, String)> {
    let what = format!("for more than 10 s, {}: answers of this node may be out of date", missing.join(", and "));
    let remedy = "run 'gossipctl doctor' here: it names the connection that fails, and the repair";
    (!missing.is_empty()).then(|| (what, remedy.to_owned()))
}
