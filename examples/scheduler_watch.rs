//! Example for schedulers: keeps a list of the nodes that can take tasks, and prints its changes. The list does not
//! change while it cannot be trusted: while the daemon restarts, has not synced, or is isolated.
//!
//! Run it on a machine with a daemon: `cargo run --example scheduler_watch [SOCKET]`.

use std::collections::BTreeMap;

use gossipd::api::{DEFAULT_SOCKET, Member};
use gossipd::client::{Client, ClientError, MemberTable, Notice, Standing, WatchOptions};
use gossipd::record::{Availability, NodeId};

/// Names of the nodes that can take tasks, by id.
type SchedulableNodes = BTreeMap<NodeId, String>;

/// Whether the node is up, and not paused or drained. A suspect node counts as up: most suspicions are refuted, and its tasks run.
fn is_schedulable(member: &Member) -> bool {
    member.status.is_up() && member.availability == Some(Availability::Active)
}

fn schedulable_nodes(table: &MemberTable) -> SchedulableNodes {
    let name = |member: &Member| member.hostname.clone().unwrap_or_else(|| member.id.to_string());
    table.iter().filter(|member| is_schedulable(member)).map(|member| (member.id, name(member))).collect()
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ClientError> {
    let socket = std::env::args().nth(1).unwrap_or_else(|| DEFAULT_SOCKET.to_owned());
    let mut updates = Client::connect(socket).await?.watch(WatchOptions::default());
    let mut table = MemberTable::default();
    let mut before = SchedulableNodes::new();
    while let Some(notice) = updates.next_notice().await {
        match &notice {
            Ok(notice) => table.follow(notice),
            Err(error) if updates.is_over() => eprintln!("{error}"),
            Err(error) => eprintln!("{error}; reconnecting"),
        }
        if let Ok(Notice::Standing(standing)) = notice {
            eprintln!("{standing}");
        }
        // Other nodes may run though the list says otherwise: move no tasks because of it.
        if table.standing() != Standing::Current {
            continue;
        }
        let now = schedulable_nodes(&table);
        for (id, name) in now.iter().filter(|(id, _)| !before.contains_key(id)) {
            println!("{name} ({id}) can take tasks");
        }
        for (id, name) in before.iter().filter(|(id, _)| !now.contains_key(id)) {
            println!("{name} ({id}) cannot take tasks");
        }
        before = now;
    }
    Ok(())
}
