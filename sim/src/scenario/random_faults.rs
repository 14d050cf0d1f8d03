//! Generates random faults for ten virtual minutes, followed by recovery.

use gossipd::record::{Availability, Role};
use rand::RngExt;
use rand::rngs::ChaCha12Rng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::plan::{Disk, Effect, Fault, Flap, OperatorAction, Path, Profile, SpecSetting, What};
use super::write_workload::{NETWORK, WriteKind, WriteLoad};
use crate::world::rng::{Purpose, RngStreams};

const SECOND_US: u64 = 1_000_000;
/// When the first fault can begin, and the last one ends.
pub(super) const FROM_US: u64 = 10 * SECOND_US;
pub(super) const TO_US: u64 = 610 * SECOND_US;
/// Kinds of faults.
const KINDS: u32 = 16;
/// Number of faults.
const FAULTS: std::ops::RangeInclusive<u64> = 6..=24;
/// Number of operator actions.
const OPERATOR_ACTIONS: std::ops::RangeInclusive<u64> = 4..=32;
/// Kinds of operator actions.
const OPERATOR_ACTION_KINDS: u32 = 13;
/// The number of hosts whose addresses all nodes know.
pub(super) const CONTACTS: usize = 3;
/// Number of write loads, without the first one.
const WRITE_LOADS: std::ops::RangeInclusive<u64> = 6..=30;
/// The id of the first write load, above all ids of faults.
const FIRST_WRITE_LOAD: u64 = 1 << 33;
/// The id of the first fault, above all ids of faults in scenario files.
const FIRST_ID: u64 = 1 << 32;
/// The names of the random streams for operator actions and for writes. Other names would change all runs.
const STREAMS: [&str; 2] = ["decrees", "writings"];

/// Half of the seeds have the daemon's default, and the others `lan`.
pub(super) fn profile(rng: RngStreams) -> Profile {
    if rng.named(Purpose::RandomFaults, "profile").random() { Profile::Patient } else { Profile::Lan }
}

/// The faults. The first `replaceable` hosts are managers that founders may replace.
pub(super) fn faults(rng: RngStreams, nodes: usize, replaceable: usize) -> Vec<Fault> {
    let founders = founders(rng, nodes, replaceable);
    let mut rng = rng.stream(Purpose::RandomFaults);
    let count = rng.random_range(FAULTS);
    (0..count).map(|n| fault(FIRST_ID + n, &mut rng, nodes)).chain(founders).collect()
}

/// In one run of three, two or more managers are replaced at once. Each new manager starts with an empty disk and reaches no other node
/// for a while, as a founder does that has issued its own certificate.
fn founders(rng: RngStreams, nodes: usize, managers: usize) -> Vec<Fault> {
    let mut rng = rng.named(Purpose::RandomFaults, "founders");
    if managers < 2 || rng.random_range(0..3_u32) != 0 {
        return Vec::new();
    }
    let (at_us, mut faults) = (rng.random_range(FROM_US..TO_US - 70 * SECOND_US), Vec::new());
    for host in 0..rng.random_range(2..=managers) {
        let start_us = at_us + rng.random_range(SECOND_US..10 * SECOND_US);
        let met_us = start_us + rng.random_range(0..60 * SECOND_US);
        let to = (0..nodes).filter(|other| *other != host).collect();
        let apart =
            What::Net { path: Path { from: vec![host], to, both: true, ..Path::default() }, effect: Effect::Cut };
        let replaced = What::Kill { disk: Disk::Wiped, new_address: false, announce_s: None };
        for (until_us, what) in [(start_us, replaced), (met_us, apart)] {
            let id = FIRST_ID + FAULTS.end() + faults.len() as u64;
            faults.push(Fault { id, at_us, until_us: Some(until_us), hosts: vec![host], flap: None, what });
        }
    }
    faults
}

/// Spec changes: mostly by managers, and some by nodes about themselves.
pub(super) fn operator_actions(rng: RngStreams, nodes: usize, managers: usize) -> Vec<OperatorAction> {
    let [name, _] = STREAMS;
    let mut rng = rng.named(Purpose::RandomFaults, name);
    let count = rng.random_range(OPERATOR_ACTIONS);
    (0..count).map(|_| operator_action(&mut rng, nodes, managers)).collect()
}

/// Writes: first all nodes write some endpoints, then a few of them write, attach and detach at random times.
pub(super) fn write_loads(rng: RngStreams, nodes: usize) -> Vec<WriteLoad> {
    let [_, name] = STREAMS;
    let mut rng = rng.named(Purpose::RandomFaults, name);
    let count = rng.random_range(WRITE_LOADS);
    let all = WriteKind::Endpoints { count: 4, slots: 4, gone_percent: 0, bytes: 0 };
    let first = WriteLoad {
        id: FIRST_WRITE_LOAD,
        at_us: FROM_US / 2,
        until_us: None,
        every_us: 0,
        by: (0..nodes).collect(),
        network: NETWORK,
        what: all,
    };
    std::iter::once(first).chain((1..=count).map(|n| write_load(FIRST_WRITE_LOAD + n, &mut rng, nodes))).collect()
}

fn write_load(id: u64, rng: &mut ChaCha12Rng, nodes: usize) -> WriteLoad {
    let at_us = rng.random_range(FROM_US..TO_US);
    let mut by: Vec<usize> = (0..nodes).collect();
    by.shuffle(rng);
    by.truncate(rng.random_range(1..=nodes.min(4)));
    let count = rng.random_range(1..=4);
    let bytes = if rng.random_range(0..12_u32) == 0 { 4_000 } else { 0 };
    let what = match rng.random_range(0..8_u32) {
        0 => WriteKind::Detach,
        1 | 2 => WriteKind::Attach,
        _ => WriteKind::Endpoints { count, slots: 8, gone_percent: rng.random_range(10..90), bytes },
    };
    let lasts = matches!(what, WriteKind::Endpoints { .. }) && rng.random_range(0..2_u32) == 0;
    let until_us = lasts.then(|| (at_us + rng.random_range(SECOND_US..60 * SECOND_US)).min(TO_US));
    let every_us = rng.random_range(20_000..2 * SECOND_US);
    let network = if rng.random_range(0..4_u32) == 0 { NETWORK + 1 } else { NETWORK };
    WriteLoad { id, at_us, until_us, every_us, by, network, what }
}

fn operator_action(rng: &mut ChaCha12Rng, nodes: usize, managers: usize) -> OperatorAction {
    let at_us = rng.random_range(FROM_US..TO_US);
    let mut by = rng.random_range(0..managers.max(1));
    let mut subject = rng.random_range(0..nodes);
    let setting = match rng.random_range(0..OPERATOR_ACTION_KINDS) {
        0..=4 => {
            let all = [Availability::Active, Availability::Pause, Availability::Drain];
            SpecSetting::Availability { to: *all.choose(rng).unwrap_or(&Availability::Drain) }
        }
        5..=7 => {
            let value = rng.random_range(0..4_u32);
            SpecSetting::Label { key: "zone".to_owned(), value: (value > 0).then(|| value.to_string()) }
        }
        8 => SpecSetting::Role { to: Role::Manager },
        9 => {
            subject = rng.random_range(0..managers.max(1));
            SpecSetting::Role { to: Role::Worker }
        }
        10 => {
            // Nodes whose addresses all others know stay.
            subject = rng.random_range(CONTACTS.min(nodes - 1)..nodes);
            SpecSetting::Remove
        }
        _ => {
            by = subject;
            SpecSetting::Availability { to: Availability::Drain }
        }
    };
    OperatorAction {
        at_us,
        by: vec![by],
        subjects: vec![subject],
        reason: None,
        wait_for_acks: rng.random_range(0..2_u32) == 0,
        setting,
    }
}

fn fault(id: u64, rng: &mut ChaCha12Rng, nodes: usize) -> Fault {
    let at_us = rng.random_range(FROM_US..TO_US - 10 * SECOND_US);
    let longest_us = (TO_US - at_us).min(120 * SECOND_US);
    let until_us = at_us + rng.random_range(SECOND_US..=longest_us);
    let mut order: Vec<usize> = (0..nodes).collect();
    order.shuffle(rng);
    let few = rng.random_range(1..=(nodes / 4).max(1));
    let hosts: Vec<usize> = order.iter().copied().take(few).collect();
    let others: Vec<usize> = order.into_iter().skip(few).collect();
    let flaps = rng.random_range(0..4_u32) == 0;
    let flap = flaps.then(|| Flap {
        on_us: rng.random_range(SECOND_US / 2..10 * SECOND_US),
        off_us: rng.random_range(SECOND_US / 2..10 * SECOND_US),
    });
    let what = what(rng, &hosts, &others);
    let flap = flap.filter(|_| matches!(what, What::Net { .. } | What::Pause | What::Slow { .. }));
    // Some faults last until recovery. Those outside a healthy core never end.
    let stays = rng.random_range(0..4_u32) == 0;
    Fault { id, at_us, until_us: (!stays).then_some(until_us), hosts, flap, what }
}

fn what(rng: &mut ChaCha12Rng, hosts: &[usize], others: &[usize]) -> What {
    let path = |both, outward: bool| {
        let (from, to) = if outward { (hosts, others) } else { (others, hosts) };
        Path { from: from.to_vec(), to: to.to_vec(), both, ..Path::default() }
    };
    let outward = rng.random_range(0..2_u32) == 0;
    let ppm = rng.random_range(50_000..800_000);
    let disk = [Disk::Intact, Disk::NoPeers, Disk::OldGeneration]
        .get(rng.random_range(0..3_usize))
        .copied()
        .unwrap_or_default();
    let net = |effect| What::Net { path: path(false, outward), effect };
    match rng.random_range(0..KINDS) {
        0 => What::Kill { disk, new_address: false, announce_s: None },
        // Nodes whose addresses all others know keep them.
        1 => What::Crash { disk, new_address: outward && hosts.iter().all(|host| *host >= CONTACTS) },
        2 => What::Kill { disk: Disk::Wiped, new_address: false, announce_s: None },
        3 => What::Pause,
        4 => What::Slow { service_us: rng.random_range(1_000..400_000) },
        5 => What::Clock { step_ms: rng.random_range(-300_000..300_000), drift_ppm: rng.random_range(-200..200) },
        6 | 7 => What::Net { path: path(true, outward), effect: Effect::Cut },
        8 => net(Effect::Cut),
        9 => net(Effect::Loss { ppm }),
        10 => net(Effect::Burst { enter_ppm: 20_000, leave_ppm: 100_000, bad_ppm: ppm }),
        11 => net(Effect::Delay { delay_us: rng.random_range(1_000..400_000), jitter_us: 50_000 }),
        12 => net(Effect::Reorder { ppm, delay_us: 30_000 }),
        13 => net(Effect::Duplicate { ppm }),
        14 => net(Effect::Corrupt { ppm: ppm / 10 }),
        _ => net(Effect::Replay { ppm: ppm / 10 }),
    }
}
