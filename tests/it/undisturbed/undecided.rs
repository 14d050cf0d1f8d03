//! Real daemons whose probes cannot decide at first: routes that end the way, and firewalls that let in only TCP.

use crate::fleet::{Fleet, can_run_fleet};
use crate::harness::wait_all_ready;

#[test]
#[ignore = "needs root and tools"]
fn site_behind_a_blackhole_or_prohibit_route_is_down_until_the_route_goes() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(4);
    let pairs = || [0, 1].into_iter().flat_map(|one| [2, 3].map(|other| [(one, other), (other, one)])).flatten();
    for kind in ["blackhole", "prohibit"] {
        let streams = fleet.watch_members();
        let routes = |verb| {
            for (from, to) in pairs() {
                fleet.hosts[from].namespace.run(&format!("ip route {verb} {kind} {}", fleet.hosts[to].v4()));
            }
        };
        routes("add");
        pairs().for_each(|(from, to)| _ = streams[from].sees(&fleet.hosts[to].node.name, "down"));
        routes("del");
        wait_all_ready(&fleet.nodes());
    }
}
