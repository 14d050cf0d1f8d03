//! A manager in a minority writes no service. It may lack the last deploy, and its write would bring the earlier spec back when the
//! partition heals: the last writer wins. Pure.

use gossipd::client::Standing;

use super::{Cause, Refused};
use crate::cluster::{Tables, view};
use crate::planner::clock::Clock;
use crate::planner::plan::reaches_half;

/// Nodes that the error names, at most.
const NAMED_MAX: usize = 8;

pub(super) fn check(tables: &Tables) -> Result<(), Refused> {
    let mut nodes = view::nodes(tables, &tables.workers(), &Clock::default());
    // A node that hears no other node suspects none, as the fault may be its own.
    let is_isolated = tables.standing() == Standing::Isolated;
    if is_isolated {
        let me = tables.own().map(|own| own.id);
        for (id, node) in &mut nodes {
            node.is_suspect = Some(*id) != me;
        }
    }

    // Only managers write services, so this node has missed no write then.
    let reaches_managers = nodes.values().all(|node| !node.is_manager || node.is_reached());
    if reaches_managers || reaches_half(&nodes, false) {
        return Ok(());
    }

    let unreached =
        Vec::from_iter(nodes.iter().filter(|(_, node)| !node.is_reached()).map(|(id, _)| tables.host_name(*id)));
    // It lists them as ready.
    let force = if is_isolated { " --force" } else { "" };
    let more = if unreached.len() > NAMED_MAX { ", ..." } else { "" };
    let named = unreached.get(..NAMED_MAX).unwrap_or(&unreached).join(", ");
    Err(Cause::Unavailable.refuse(format!(
        "this manager reaches only {} of {} nodes, so a change of a service could undo a deploy that it has missed; use a manager that reaches the others, or bring back {named}{more}; remove machines that are gone for good with 'gossipctl node rm{force} NODE', a manager after 'gossipctl node demote NODE'",
        nodes.len() - unreached.len(),
        nodes.len()
    )))
}
