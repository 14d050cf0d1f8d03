//! Own endpoints of a lone node, on a disk that hangs, refuses writes, and outlives the process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rand::rngs::ChaCha12Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::ca::fixture;
use crate::node::tests::{cluster, node_meta};
use crate::node::{Config, PersistedTables};
use crate::record::network::tests::web;
use crate::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use crate::record::{NodeId, NodeMeta, Role, Version};
use crate::wire::endpoint_delta::{Body, Scope};

const ME: NodeId = NodeId::from_bytes([1; 16]);
const NET: NetworkId = NetworkId::from_bytes([9; 16]);
const GRACE: Duration = Duration::from_secs(2);

/// Writers are numbered.
struct Numbers;

impl Requesters for Numbers {
    type Peer = ();
    type Writer = u32;
    type Operator = ();
}

/// For each endpoint, the write that has made it, and whether it is healthy.
type Table = BTreeMap<u8, (u32, bool)>;

struct Host {
    now: Now,
    driver: Driver<Numbers>,
    tables: PersistedTables,
    leases: BTreeMap<OwnEndpoint, Duration>,
    /// What the disk is working on.
    batch: Option<Batch>,
    writes: u32,
    /// Whether each write that has ended has succeeded.
    ended: BTreeMap<u32, bool>,
    /// The content of each version that any process has put in force.
    versions: BTreeMap<Version, Table>,
}

fn start(now: Now, tables: &PersistedTables, leases: BTreeMap<OwnEndpoint, Duration>) -> Driver<Numbers> {
    let generation = now.unix_ms / 1_000;
    let start = Start {
        cluster: cluster(),
        id: ME,
        generation,
        addr: SocketAddr::from(([10, 0, 0, 1], 7946)),
        meta: NodeMeta { role: Role::Worker, started_generation: generation, ..node_meta(1) },
        anchors: fixture::anchor(cluster(), now.unix_ms).into(),
        credential: fixture::credential(cluster(), ME, Role::Worker, now.unix_ms),
        specs: Vec::new(),
        collected: Vec::new(),
        proofs: Vec::new(),
        tables: tables.tables(),
        seed: [1; 32],
        contacts: Vec::new(),
        known_members: Vec::new(),
        config: Config::patient(),
    };
    Driver::start(start, Machine { leases, ..Machine::default() }, now)
}

impl Host {
    fn new() -> Self {
        let now = Now { mono: Instant::from_micros(1_000_000), unix_ms: 1_700_000_000_000 };
        let (tables, leases) = (PersistedTables::default(), BTreeMap::new());
        let driver = start(now, &tables, BTreeMap::new());
        let (ended, versions) = (BTreeMap::new(), BTreeMap::new());
        let mut host = Self { now, driver, tables, leases, batch: None, writes: 0, ended, versions };
        host.write(
            Write::Attach { network: NET, name: "net".to_owned(), vtep: [10, 0, 0, 1].into(), mac: None },
            Terms::Plain,
        );
        host.settle();
        host
    }

    fn table(&self) -> Table {
        let entry = |(name, body): (EndpointName, &Body)| {
            let endpoint = body.endpoint().unwrap();
            (name.id.as_bytes()[0], (endpoint.task.unwrap().parse().unwrap(), endpoint.state == EndpointState::Enabled))
        };
        self.driver.node().endpoints().endpoints(NET).map(entry).collect()
    }

    /// Carries out all actions. Fails if a version gets a second content.
    fn run(&mut self) {
        loop {
            let version = self.driver.node().endpoints().version(Scope::Network(NET), ME);
            let table = self.table();
            assert_eq!(*self.versions.entry(version).or_insert_with(|| table.clone()), table, "{version:?}");
            match self.driver.poll_action(self.now) {
                Some(Action::Store(batch)) => assert!(self.batch.replace(batch).is_none()),
                Some(Action::StoreGeneration(_)) => self.driver.generation_stored(self.now, true),
                Some(Action::Written { writer, outcome }) => {
                    assert!(self.ended.insert(writer, outcome.is_ok()).is_none())
                }
                Some(_) => {}
                None => return,
            }
        }
    }

    fn wait(&mut self, time: Duration) {
        self.now =
            Now { mono: self.now.mono + time, unix_ms: self.now.unix_ms + u64::try_from(time.as_millis()).unwrap() };
        self.driver.handle_timeout(self.now);
        self.run();
    }

    fn write(&mut self, write: Write, terms: Terms) -> u32 {
        self.writes += 1;
        self.driver.write(self.now, write, terms, self.writes).unwrap();
        self.run();
        self.writes
    }

    fn set(&mut self, n: u8, terms: Terms) -> u32 {
        let endpoint = Endpoint { task: Some((self.writes + 1).to_string()), ..web(n) };
        self.write(
            Write::Set { network: NET, endpoints: vec![(EndpointId::from_bytes([n; 16]), Some(endpoint))] },
            terms,
        )
    }

    fn remove(&mut self, n: u8) -> u32 {
        self.write(Write::Set { network: NET, endpoints: vec![(EndpointId::from_bytes([n; 16]), None)] }, Terms::Plain)
    }

    fn check(&mut self, n: u8, passes: bool) -> u32 {
        let failure = (!passes).then(|| crate::reserved::Failure::reported("refused".to_owned()));
        self.write(Write::SetHealth { network: NET, id: EndpointId::from_bytes([n; 16]), failure }, Terms::Unchanged)
    }

    /// Puts the batch on the disk, and does not tell the driver. Returns whether there was any.
    fn commit(&mut self) -> bool {
        let Some(batch) = self.batch.take() else { return false };
        for (delta, history) in batch.deltas {
            self.tables.store(&delta, &history);
        }
        for (endpoint, grace) in batch.leases {
            self.leases.remove(&endpoint);
            self.leases.extend(grace.map(|grace| (endpoint, grace)));
        }
        true
    }

    fn store(&mut self) {
        if self.commit() {
            self.driver.stored(Ok(()));
            self.run();
        }
    }

    fn refuse(&mut self) {
        if self.batch.take().is_some() {
            self.driver.stored(Err("no space".to_owned()));
            self.run();
        }
    }

    /// The disk works until it has everything.
    fn settle(&mut self) {
        self.wait(Duration::from_secs(1));
        while self.batch.is_some() {
            self.store();
        }
    }

    fn crash(&mut self) {
        self.now = Now { mono: self.now.mono + Duration::from_secs(1), unix_ms: self.now.unix_ms + 1_000 };
        self.batch = None;
        self.driver = start(self.now, &self.tables, self.leases.clone());
        self.run();
    }
}

#[test]
fn result_of_a_check_overtakes_a_write_that_waits_and_does_not_carry_it_along() {
    let mut host = Host::new();
    let first = host.set(1, Terms::Plain);
    host.settle();
    let (changed, added) = (host.set(1, Terms::Plain), host.set(2, Terms::Plain));
    let failed = host.check(1, false);
    assert_eq!(host.table(), [(1, (first, false))].into());
    assert!(host.ended[&failed] && !host.ended.contains_key(&changed));

    host.settle();
    let expected = [(1, (changed, false)), (2, (added, true))].into();
    assert_eq!(host.table(), expected);
    host.crash();
    assert_eq!(host.table(), expected);
}

#[test]
fn lease_ends_while_the_disk_refuses_and_the_disk_loses_it_later() {
    let mut host = Host::new();
    let (lease, plain) = (host.driver.new_lease(), host.set(2, Terms::Plain));
    host.set(1, Terms::Leased(lease, GRACE));
    host.settle();
    host.driver.release(host.now, lease, GRACE);
    host.wait(GRACE);
    host.refuse();
    assert_eq!((host.table(), host.leases.len()), ([(2, (plain, true))].into(), 1));

    host.settle();
    host.crash();
    assert_eq!((host.table(), host.leases.len()), ([(2, (plain, true))].into(), 0));
}

/// What a program may expect: its confirmed writes in their order, and the last result of each check.
#[derive(Default)]
struct Expected {
    table: Table,
    /// The endpoint of each write that has not ended, and its value.
    pending: BTreeMap<u32, (u8, Option<(u32, bool)>)>,
}

impl Expected {
    fn follow(&mut self, host: &Host) {
        let ended: BTreeSet<_> = self.pending.keys().copied().filter(|write| host.ended.contains_key(write)).collect();
        for write in ended {
            let (n, value) = self.pending.remove(&write).unwrap();
            if host.ended[&write] {
                self.table.remove(&n);
                self.table.extend(value.map(|value| (n, value)));
            }
        }
    }

    fn checked(&mut self, n: u8, passes: bool) {
        let pending = self.pending.values_mut().filter(|(of, _)| *of == n).filter_map(|(_, value)| value.as_mut());
        pending.chain(self.table.get_mut(&n)).for_each(|(_, is_healthy)| *is_healthy = passes);
    }
}

#[test]
fn table_has_exactly_the_confirmed_writes_and_the_last_results_whatever_the_disk_does() {
    for seed in 0..40 {
        let (mut rng, mut host, mut expected) = (ChaCha12Rng::seed_from_u64(seed), Host::new(), Expected::default());
        for step in 0..80 {
            let (n, passes) = (rng.random_range(1..4), rng.random_bool(0.5));
            match rng.random_range(0..20) {
                0..4 => {
                    let write = host.set(n, Terms::Plain);
                    expected.pending.insert(write, (n, Some((write, true))));
                }
                4..6 => _ = expected.pending.insert(host.remove(n), (n, None)),
                6..12 if expected.table.contains_key(&n) => {
                    host.check(n, passes);
                    expected.checked(n, passes);
                }
                12..15 => host.store(),
                15..17 => host.refuse(),
                // The disk may have writes that no program has seen confirmed, and may lack results.
                17 => {
                    _ = passes && host.commit();
                    host.crash();
                    expected = Expected { table: host.table(), ..Expected::default() };
                }
                _ => host.wait(Duration::from_secs(1)),
            }
            expected.follow(&host);
            assert_eq!(host.table(), expected.table, "seed {seed}, step {step}");
        }

        host.settle();
        expected.follow(&host);
        host.crash();
        assert!(expected.pending.is_empty(), "seed {seed}");
        assert_eq!(host.table(), expected.table, "seed {seed}: the disk has what it had missed");
    }
}
