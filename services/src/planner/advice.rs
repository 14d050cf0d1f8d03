//! What people read about volumes: in `service ps`, in findings, and when they remove a node.

use gossipd::record::NodeId;

use super::homes::{Cause, Wait};
use super::plan::Obstacle;
use crate::model::problem::{Problem, printable};
use crate::model::volumes::known::Machines;

/// Volumes that one sentence names, at most.
const NAMED_MAX: usize = 5;
/// Longest text. Other nodes have chosen the names in it.
const CHARS_MAX: usize = 1_000;

/// The command that gives up volumes of a machine.
fn command(machines: &Machines, node: NodeId, volumes: &[String]) -> String {
    format!("gossipctl service volume forget --node {} {}", machines.name(node), volumes.join(" "))
}

/// Why a task waits for the machine with its volumes, and the ways out.
pub(crate) fn of_wait(machines: &Machines, Wait { node, volumes, cause }: &Wait) -> Problem {
    let name = machines.name(*node);
    let (state, cure) = match cause {
        Cause::Down => ("is down".to_owned(), format!("start {name}")),
        Cause::Gone => ("is no member".to_owned(), format!("let {name} join again")),
        Cause::Silent => ("has no agent or Docker Engine that answers".to_owned(), format!("start both on {name}")),
        Cause::Drained => ("is drained".to_owned(), format!("run 'gossipctl node activate {name}'")),
        Cause::Paused => ("is paused".to_owned(), format!("run 'gossipctl node activate {name}'")),
        Cause::Excluded => ("does not meet the constraints".to_owned(), format!("let {name} meet them")),
        Cause::Lacks(volume, other) => {
            let what = format!(
                "waits for volume {volume}, which is on {}, while {name} has {}",
                machines.name(*other),
                volumes.join(", ")
            );
            let forget = command(machines, *other, std::slice::from_ref(volume));
            return (what, format!("copy the volume to {name}, or start with an empty one: '{forget}'"));
        }
    };
    let what = format!("waits for {name}, which {state}, and has volume {}", volumes.join(", "));
    (what, format!("{cure}, or give its data up: '{}'", command(machines, *node, volumes)))
}

/// What `service ps` says of a slot.
pub(crate) fn of_obstacle(machines: &Machines, obstacle: &Obstacle) -> String {
    let text = match obstacle {
        Obstacle::Home(wait) => {
            let (what, remedy) = of_wait(machines, wait);
            format!("{what}: {remedy}")
        }
        Obstacle::Writer(node) => {
            format!("waits for an earlier task on {}, which may still write to its data", machines.name(*node))
        }
    };
    printable(&text, CHARS_MAX)
}

/// A volume that a service has left on a machine. `home`: where it keeps its data.
pub(crate) fn of_left_behind(
    machines: &Machines,
    service: &str,
    (node, volume): &(NodeId, String),
    home: NodeId,
) -> Problem {
    let (name, home) = (machines.name(*node), machines.name(home));
    let what = format!(
        "service {service} keeps its data on {home}, but {name} has a volume {volume}, too, which may have other data"
    );
    let forget = command(machines, *node, std::slice::from_ref(volume));
    (what, format!("save what you need from the volume on {name}. Then run '{forget}', or remove the volume there"))
}

/// Volumes are not protected, because of these nodes.
pub(crate) fn of_earlier_agents(nodes: &[String]) -> Problem {
    let nodes = nodes.join(", ");
    let what = format!(
        "a task that fails can start on an empty volume of another node, until these nodes have gossipd-services 0.4.0: {nodes}"
    );
    (what, "upgrade them, or remove those that are gone".to_owned())
}

/// The warning for the removal of a node; none: no service has data there.
pub(crate) fn of_removal(machines: &Machines, node: NodeId) -> Option<String> {
    let is_used = |name: &&String| machines.home(node, name).is_some_and(|volume| !volume.uses.is_empty());
    let used: Vec<_> = machines.get(node)?.volumes.keys().filter(is_used).cloned().collect();
    let named = used.get(..used.len().min(NAMED_MAX)).filter(|named| !named.is_empty())?;
    let more = if named.len() < used.len() { " 'gossipctl service volume ls' lists further volumes." } else { "" };
    let text = format!(
        "{} has the data of volume {}: tasks that need it wait until the machine joins again.{more} To give the data up: '{}'",
        machines.name(node),
        named.join(", "),
        command(machines, node, named)
    );
    Some(printable(&text, CHARS_MAX))
}
