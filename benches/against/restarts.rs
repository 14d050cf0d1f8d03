//! What an orderly restart of one daemon costs each node. `S25@25-restarts` and `S25@100-restarts` simulate 20 such restarts.

use std::thread;
use std::time::{Duration, Instant};

use crate::SETTLE_LONG;
use crate::cluster::{Cluster, System};
use crate::machine::{Namespace, Usage};

/// From one restart to the next.
const PAUSE: Duration = Duration::from_millis(500);
/// How long the traffic is counted before the first restart, and after the last restart.
const CALM: Duration = Duration::from_secs(10);

pub(crate) fn measure(nodes: usize, restarts: usize, namespace: &Namespace) {
    let mut cluster = Cluster::form(System::Gossipd, nodes);
    thread::sleep(SETTLE_LONG);
    // The first node is not restarted. Only the traffic of the result is used, which is that of all nodes.
    let first = [cluster.pids()[0]];
    let rate = |span| Usage::over(span, &first, namespace).bytes_per_s.map(|all| all / nodes as f64);
    let (Some(idle), span) = (rate(CALM), PAUSE.mul_f64(restarts as f64) + CALM) else { return };
    let busy = thread::scope(|scope| {
        let (busy, begun) = (scope.spawn(|| rate(span)), Instant::now());
        for turn in 1..=restarts {
            cluster.restart(nodes - turn);
            thread::sleep((begun + PAUSE.mul_f64(turn as f64)).saturating_duration_since(Instant::now()));
        }
        busy.join().unwrap().unwrap()
    });
    let each = (busy - idle) * span.as_secs_f64() / restarts as f64 / 1_000.0;
    println!(
        "{nodes} nodes: a node sends {idle:.0} B/s at rest and {busy:.0} B/s in {span:?} with restarts: {each:.1} KB for each restart"
    );
    assert_eq!(cluster.failures(), 0, "reports of nodes that are down");
}
