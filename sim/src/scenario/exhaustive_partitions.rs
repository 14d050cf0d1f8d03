//! All partitions of three to five nodes into two groups: in both directions and in one, healed in every order, with
//! and without the crash of each node. The profiles `patient` and `lan` take turns from case to case, and from seed to seed.

use super::plan::{Bound, Costs, Disk, Effect, Fault, HostPlan, Network, Path, Plan, Profile, Recovery, What};
use super::watch_workload::WatcherPlan;
use super::write_workload::{NETWORK, WriteKind, WriteLoad};
use crate::results::outcome::Protocol;

const SECOND_US: u64 = 1_000_000;
/// The times of the cut, the crash, the healing of either direction, and the restart.
const CUT_US: u64 = 5 * SECOND_US;
const CRASH_US: u64 = 15 * SECOND_US;
const HEAL_US: [u64; 2] = [35 * SECOND_US, 45 * SECOND_US];
const BACK_US: u64 = 50 * SECOND_US;
const SPAN_US: u64 = 80 * SECOND_US;

/// One case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Case {
    nodes: usize,
    side: usize,
    /// When each direction is healed, beginning with traffic from the first side; none: it is not cut.
    heals: [Option<u64>; 2],
    crash: Option<usize>,
}

fn cases() -> Vec<Case> {
    let [early, late] = HEAL_US.map(Some);
    // Both at once, one before the other, and one direction only.
    let orders = [[late, late], [early, late], [late, early], [late, None], [None, late]];
    let mut all = Vec::new();
    for nodes in 3..=5 {
        // The last node is always on the second side: other cases are the same with exchanged directions.
        for side in 1..1_usize << (nodes - 1) {
            for heals in orders {
                for crash in std::iter::once(None).chain((0..nodes).map(Some)) {
                    all.push(Case { nodes, side, heals, crash });
                }
            }
        }
    }
    all
}

impl Case {
    fn name(self) -> String {
        let Self { nodes, side, heals, crash } = self;
        let heals: Vec<_> =
            heals.iter().map(|us| us.map_or("x".to_owned(), |us| (us / SECOND_US).to_string())).collect();
        let crash = crash.map_or(String::new(), |host| format!("-crash{host}"));
        format!("{nodes}-{side:0width$b}-{}{crash}", heals.join("_"), width = nodes - 1)
    }
}

/// Writes: each node has four endpoints, and changes or deletes some of them before the cut, during it, during the
/// crash, and between the two healings.
fn write_loads(nodes: usize) -> Vec<WriteLoad> {
    let write = |(number, (at_us, gone_percent)): (u64, (u64, u32))| WriteLoad {
        id: 100 + number,
        at_us,
        until_us: None,
        every_us: 0,
        by: (0..nodes).collect(),
        network: NETWORK,
        what: WriteKind::Endpoints { count: 2 + 2 * u32::from(number == 0), slots: 4, gone_percent, bytes: 0 },
    };
    let times = [(3 * SECOND_US, 0), (CUT_US + 100_000, 50), (CRASH_US - 1_000, 50), (CRASH_US + 5 * SECOND_US, 50)];
    (0..).zip(times.into_iter().chain([(HEAL_US[0] + SECOND_US, 70)])).map(write).collect()
}

/// The names of all cases, in order.
pub(super) fn names() -> Vec<String> {
    cases().into_iter().map(Case::name).collect()
}

pub(super) fn plan(label: &str, about: &str, name: &str, seed: u64) -> Result<Plan, String> {
    let found = (0_u64..).zip(cases()).find(|(_, case)| case.name() == name);
    let (number, case) = found.ok_or_else(|| format!("no variant {name}"))?;
    let Case { nodes, side, heals, crash } = case;
    let (one, other): (Vec<usize>, Vec<usize>) = (0..nodes).partition(|host| side >> host & 1 == 1);
    let cut = |id, until_us, from: &[usize], to: &[usize]| Fault {
        id,
        at_us: CUT_US,
        until_us: Some(until_us),
        hosts: (0..nodes).collect(),
        flap: None,
        what: What::Net { path: Path { from: from.to_vec(), to: to.to_vec(), ..Path::default() }, effect: Effect::Cut },
    };
    let [forth, back] = heals;
    let mut faults: Vec<Fault> = Vec::new();
    faults.extend(forth.map(|until_us| cut(1, until_us, &one, &other)));
    faults.extend(back.map(|until_us| cut(2, until_us, &other, &one)));
    faults.extend(crash.map(|host| Fault {
        id: 3,
        at_us: CRASH_US,
        until_us: Some(BACK_US),
        hosts: vec![host],
        flap: None,
        what: What::Crash { disk: Disk::Intact, new_address: false },
    }));
    let host = |n: usize| HostPlan {
        start_us: n as u64 * 1_000,
        contacts: (0..nodes).filter(|contact| *contact != n).collect(),
        attached: true,
        ..HostPlan::default()
    };
    Ok(Plan {
        scenario: format!("{label} exhaustive-partitions"),
        about: about.to_owned(),
        seed,
        span_us: SPAN_US,
        measure_from_us: 0,
        protocol: Protocol::Gossipd,
        profile: if number % 2 == seed % 2 { Profile::Patient } else { Profile::Lan },
        is_profile_assumed: false,
        down_after_ms: None,
        restart_grace_s: None,
        forget_after_us: None,
        idle_faults: false,
        checks: Vec::new(),
        matrices_us: Vec::new(),
        regions: Vec::new(),
        prefers_region: false,
        prefers_zone: false,
        network: Network::lan(),
        costs: Some(Costs::default()),
        recovery: Recovery { at_us: BACK_US, within_us: 5 * SECOND_US, ..Recovery::default() },
        bounds: vec![Bound { name: "conflicts".to_owned(), at_least: None, at_most: Some(0) }],
        faults,
        operator_actions: Vec::new(),
        write_loads: write_loads(nodes),
        instances: Vec::new(),
        services: None,
        watchers: vec![watcher(nodes)],
        history: 256,
        program: None,
        hunt: None,
        hosts: (0..nodes).map(host).collect(),
    })
}

fn watcher(nodes: usize) -> WatcherPlan {
    let on = (0..nodes).collect();
    WatcherPlan { on, at_us: 0, every_us: 100_000, bytes: None, stalls_us: None, drops_every: Some(5) }
}
