//! One host: its disk, clock, address, receive buffer, faults, and the node that runs on it.
//!
//! A host survives its processes. A process is one run of the daemon, numbered from 1.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gossipd::driver::{Boot, Company, Driver, Machine, OwnEndpoint, Rotation};
use gossipd::node::{
    Identity, Instant, KnownMember, LoadedSpec, Now, PacketKind, Peer, PersistedTables, RpcError, RpcId, Start, Stats,
    Write,
};
use gossipd::record::format::Since;
use gossipd::record::spec::{Hlc, Timestamp};
use gossipd::record::{Availability, Details, NodeId, NodeMeta, Role, Version};
use gossipd::wire::certificate::{Certified, Credential};
use gossipd::wire::endpoint_delta::{Delta, Key, Scope};
use gossipd::wire::signed_spec::SignedSpec;

use super::cluster::Cluster;
use super::disk_messages::Confirmation;
use super::node_under_test::{NodeUnderTest, Waiters, Writer};
use super::promises::Awaited;
use super::service_state::Services;
use super::trust::Trust;
use crate::scenario::hunt::parts::CallKind;

/// The wall clock at virtual time zero, in milliseconds since the Unix epoch.
pub const EPOCH_UNIX_MS: u64 = 1_700_000_000_000;
/// The port that every node listens on.
const PORT: u16 = 7946;
/// Datagrams that a tap keeps.
const TAPPED_MAX: usize = 4_096;
/// A host counts as healthy this long after its last fault ended, in microseconds.
pub const RECOVERY_US: u64 = 10_000_000;

/// Identifies a host of a world, by the order in which they were added.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(usize);

impl HostId {
    pub(crate) const fn new(index: usize) -> Self {
        Self(index)
    }

    /// Its number, from 0.
    pub const fn index(self) -> usize {
        self.0
    }
}

impl fmt::Debug for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// Counters of all processes of a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// New generations that a running node took because others listed it as down.
    pub new_generations: u64,
    /// Suspicions that their subjects refuted.
    pub refutations: u64,
    /// Probes without an answer.
    pub probes_failed: u64,
    /// Messages held back because the member had refuted.
    pub undead_suppressed: u64,
    /// Errors returned by foca.
    pub swim_errors: u64,
    /// Node metadata refused.
    pub meta_refused: u64,
    /// Datagrams dropped, for any cause.
    pub drops: u64,
    /// Datagrams sent about endpoint tables.
    pub table_datagrams: u64,
    /// Their payload, in bytes.
    pub table_bytes: u64,
    /// Deltas applied.
    pub deltas_applied: u64,
    /// Deltas received that were known already.
    pub deltas_duplicate: u64,
}

impl Totals {
    /// Adds the totals of another host.
    pub fn merge(&mut self, other: &Self) {
        self.new_generations += other.new_generations;
        self.refutations += other.refutations;
        self.probes_failed += other.probes_failed;
        self.undead_suppressed += other.undead_suppressed;
        self.swim_errors += other.swim_errors;
        self.meta_refused += other.meta_refused;
        self.drops += other.drops;
        self.table_datagrams += other.table_datagrams;
        self.table_bytes += other.table_bytes;
        self.deltas_applied += other.deltas_applied;
        self.deltas_duplicate += other.deltas_duplicate;
    }

    /// Adds the counters of one process.
    pub fn add(&mut self, stats: &Stats) {
        self.new_generations += stats.new_generations;
        self.refutations += stats.refutations;
        self.probes_failed += stats.probes_failed;
        self.undead_suppressed += stats.undead_suppressed;
        self.swim_errors += stats.swim_errors;
        self.meta_refused += stats.meta_refused;
        self.drops += stats.drops().map(|(_, count)| count).sum::<u64>();
        for (_, traffic) in stats.sent().filter(|(kind, _)| *kind == PacketKind::Endpoints) {
            self.table_datagrams += traffic.datagrams;
            self.table_bytes += traffic.bytes;
        }
        self.deltas_applied += stats.deltas_applied;
        self.deltas_duplicate += stats.deltas_duplicate;
    }
}

/// What a host has spent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spent {
    /// Wire bytes.
    pub sent_bytes: u64,
    /// Wire bytes.
    pub received_bytes: u64,
    /// CPU time, in nanoseconds.
    pub busy_ns: u64,
    /// The most for one input, or for the timers that were due together.
    pub step_max_ns: u64,
}

/// An input for the process on a host.
pub(crate) enum Input {
    /// A datagram. `is_altered`: it differs from what its sender sent.
    Datagram { from: HostId, bytes: Vec<u8>, is_altered: bool },
    /// The TLS handshake of an incoming connection.
    Handshake { connection: u64 },
    /// A request on a connection.
    Request { connection: u64 },
    /// The result of an RPC that this node started.
    RpcResult { id: RpcId, result: Result<(Peer, Vec<u8>), RpcError> },
    /// A datagram to this address was refused (ICMP port unreachable).
    Refused { to: SocketAddr },
    /// A local program writes endpoints.
    Write { writer: Writer, write: Write },
    /// Another call of a program or an operator.
    Call(CallKind),
    /// A caller begins to wait until all members have its change.
    Wait(Awaited),
    /// A deploy takes its next step.
    Deploy,
    /// The disk has ended a write.
    Stored(Confirmation),
}

/// Receive buffer of a host, in bytes.
pub const BUFFER_BYTES: usize = 4 << 20;
/// Bytes that the kernel accounts for each datagram beside its payload.
const BUFFER_OVERHEAD_BYTES: usize = 512;
/// Inputs that a node takes before it looks at its timers.
const INPUTS_PER_TURN: u32 = 128;

impl Input {
    /// What it takes of the receive buffer.
    const fn buffer_bytes(&self) -> usize {
        match self {
            Self::Datagram { bytes, .. } => bytes.len() + BUFFER_OVERHEAD_BYTES,
            _ => 0,
        }
    }
}

/// What becomes of an input that arrives.
pub(crate) enum Admission {
    /// The process takes it at once.
    Handle(Input),
    /// It waits, and the process has to be scheduled.
    Wake,
    /// It waits for a process that is busy.
    Wait,
    /// It waits for a process that is stopped.
    WaitPaused,
    /// The receive buffer is full.
    Drop,
}

/// How the process takes its inputs: at once, or one by one while it is slow or stopped.
struct InputQueue {
    is_paused: bool,
    /// It takes its next input at a scheduled time.
    is_busy: bool,
    /// Time for each input, in microseconds.
    service_us: u64,
    /// When it was slow last.
    slow_us: u64,
    buffer_max: usize,
    waiting: VecDeque<Input>,
    waiting_bytes: usize,
    /// Inputs taken since it looked at its timers.
    taken: u32,
    /// When its work so far is done, and what the present step has cost, in nanoseconds.
    free_ns: u64,
    step_ns: u64,
    /// Its driver waits for a new generation to be stored. It takes only the results of its disk, and the timers of the driver.
    is_held: bool,
}

impl InputQueue {
    /// When the process can take an input or a timer.
    fn ready_us(&self) -> u64 {
        self.free_ns / 1_000
    }

    /// The position of the waiting input that the process takes next.
    fn next(&self) -> Option<usize> {
        self.waiting.iter().position(|input| !self.is_held || matches!(input, Input::Stored(_)))
    }
}

/// The connection of a host to the network.
#[derive(Default)]
struct Uplink {
    /// Bandwidth limit; none: unlimited.
    bytes_per_s: Option<u64>,
    /// The longest time that a datagram has waited for that limit.
    queued_max_us: u64,
    /// When the last datagram behind the limit leaves.
    free_us: u64,
    /// The same for the bandwidth of a world with costs, in nanoseconds.
    free_ns: u64,
    sent_bytes: u64,
    /// Datagram bytes since they were asked for last.
    recent_bytes: u64,
}

/// The wall clock: its offset and drift.
#[derive(Clone, Copy, Default)]
struct WallClock {
    skew_ms: i64,
    drift_ppm: i64,
    /// The drift began then, in virtual microseconds.
    since_us: u64,
}

/// What a host has on its disk.
#[derive(Debug, Clone, Default)]
struct Disk {
    /// The highest generation.
    generation: u64,
    specs: BTreeMap<u64, Arc<SignedSpec>>,
    /// Times of deletions that all members had, by slot.
    collected: BTreeMap<u64, Hlc>,
    /// Their signed form.
    proofs: BTreeMap<u64, Arc<SignedSpec>>,
    tables: PersistedTables,
    leases: BTreeMap<OwnEndpoint, Duration>,
    /// Addresses of other members.
    contacts: Vec<SocketAddr>,
    members: Vec<KnownMember>,
}

/// A copy of a disk, with the certificates on it.
#[derive(Debug)]
struct Backup {
    disk: Disk,
    role: Role,
    role_set_at: Hlc,
    trust: Trust,
}

/// What a fault does to a host. A host has at most one fault of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostFault {
    Dead,
    Paused,
    Slow,
    SmallBuffer,
    Throttled,
    Clock,
    NoDescriptors,
}

/// The faults of a host.
#[derive(Default)]
struct Faults {
    /// Ids of the faults in effect, by [`HostFault`].
    by_kind: [Option<u64>; 7],
    /// Faults of any kind, those of its network paths included.
    count: u32,
    healthy_from_us: u64,
}

/// The table and the key of a record, and the hash of its content; none: it is deleted.
pub(super) type StoredChange = (Scope, Key, Option<u64>);

/// The writes of one process.
#[derive(Default)]
pub(super) struct OwnWrites {
    /// Writes of endpoints that have not ended.
    pub(super) open: usize,
    /// The versions of its tables that the oracle has.
    pub(super) followed: BTreeMap<Scope, Version>,
    /// All records that its disk has had, without their health.
    pub(super) stored: BTreeSet<StoredChange>,
    /// Spec entries that the node has not confirmed, each with the certificate that has signed it.
    pub(super) signed: Vec<(SignedSpec, Certified)>,
    /// Those of them for which the operator waits until all members have them.
    pub(super) awaited: BTreeSet<Timestamp>,
}

/// One host.
pub(crate) struct Host {
    /// The index of its node id in the member oracle.
    member: usize,
    node_id: NodeId,
    role: Role,
    /// When the role in its certificate was set.
    role_set_at: Hlc,
    pub(super) trust: Trust,
    addr: SocketAddr,
    /// Configured addresses of other nodes.
    contacts: Vec<SocketAddr>,
    disk: Disk,
    /// The last backup. One is also taken when its node learns that it was removed.
    backup: Option<Box<Backup>>,
    /// Its node has gone back to a backup.
    is_restored: bool,
    /// The node has a reason to write its tables again without a request: it lost them once, it has a new key, or a lying member
    /// has claimed later versions of them.
    may_repeat_tables: bool,
    is_removed: bool,
    clock: WallClock,
    is_up: bool,
    /// The machine has lost power, and no start since has stored what it withdraws.
    has_booted: bool,
    /// Counts the processes so far, and so identifies the present one.
    process: u64,
    started_us: u64,
    first_started_us: u64,
    node: Option<NodeUnderTest>,
    /// The identity of the running node, when it was looked at last.
    identity: Option<Identity>,
    /// The earliest scheduled wake-up.
    wake_us: Option<u64>,
    /// The node has left, and its process ends.
    has_left: bool,
    inputs: InputQueue,
    uplink: Uplink,
    pub(super) spent: Spent,
    faults: Faults,
    /// What the present process was asked to write, and what it has put in force.
    pub(super) own_writes: OwnWrites,
    pub(super) services: Services,
    /// Counters of earlier processes.
    past: Totals,
    /// Copies of the datagrams delivered here, if asked for.
    tap: Option<Vec<Vec<u8>>>,
}

impl Host {
    pub(super) fn new(member: usize, node_id: NodeId, role: Role) -> Self {
        Self {
            member,
            node_id,
            role,
            role_set_at: Hlc::default(),
            trust: Trust::default(),
            addr: address(0),
            contacts: Vec::new(),
            disk: Disk::default(),
            backup: None,
            is_restored: false,
            may_repeat_tables: false,
            is_removed: false,
            clock: WallClock::default(),
            is_up: true,
            has_booted: false,
            process: 0,
            started_us: 0,
            first_started_us: u64::MAX,
            node: None,
            identity: None,
            wake_us: None,
            has_left: false,
            inputs: InputQueue {
                is_paused: false,
                is_busy: false,
                service_us: 0,
                slow_us: 0,
                buffer_max: BUFFER_BYTES,
                waiting: VecDeque::new(),
                waiting_bytes: 0,
                taken: 0,
                free_ns: 0,
                step_ns: 0,
                is_held: false,
            },
            uplink: Uplink::default(),
            spent: Spent::default(),
            faults: Faults::default(),
            own_writes: OwnWrites::default(),
            services: Services::default(),
            past: Totals::default(),
            tap: None,
        }
    }

    // ---- identity ------------------------------------------------------------------------------------------------

    pub(super) const fn member(&self) -> usize {
        self.member
    }

    pub(super) const fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// The node id and role in its certificate.
    pub(super) const fn peer(&self) -> Peer {
        Peer { id: self.node_id, role: self.role }
    }

    pub(super) const fn role(&self) -> Role {
        self.role
    }

    pub(super) fn is_manager(&self) -> bool {
        self.role == Role::Manager
    }

    pub(super) const fn role_set_at(&self) -> Hlc {
        self.role_set_at
    }

    pub(super) const fn set_role(&mut self, role: Role, set_at: Hlc) {
        (self.role, self.role_set_at) = (role, set_at);
    }

    /// Its certificate and its key.
    pub(super) fn credential(&self, cluster: &Cluster) -> Credential {
        cluster.ca_numbered(self.trust.in_use).issue(
            self.node_id,
            self.role,
            self.role_set_at,
            self.node_id,
            self.trust.key,
        )
    }

    pub(super) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub(super) const fn set_addr(&mut self, addr: SocketAddr) {
        self.addr = addr;
    }

    pub(super) fn contacts(&self) -> &[SocketAddr] {
        &self.contacts
    }

    pub(super) fn set_contacts(&mut self, contacts: Vec<SocketAddr>) {
        self.contacts = contacts;
    }

    /// Stores addresses that a manager has named.
    pub(super) fn add_contacts(&mut self, contacts: Vec<SocketAddr>) {
        self.disk.contacts.extend(contacts);
    }

    // ---- clocks --------------------------------------------------------------------------------------------------

    /// Both of its clocks at virtual time `now_us`.
    pub(super) fn now(&self, now_us: u64) -> Now {
        let WallClock { skew_ms, drift_ppm, since_us } = self.clock;
        let drift_us = i128::from(now_us.saturating_sub(since_us)) * i128::from(drift_ppm) / 1_000_000;
        let drift_ms = i64::try_from(drift_us / 1_000).unwrap_or_default();
        let unix_ms = (EPOCH_UNIX_MS + now_us / 1_000).saturating_add_signed(skew_ms + drift_ms);
        Now { mono: Instant::from_micros(now_us), unix_ms }
    }

    pub(super) const fn set_clock(&mut self, now_us: u64, skew_ms: i64, drift_ppm: i64) {
        self.clock = WallClock { skew_ms, drift_ppm, since_us: now_us };
    }

    // ---- disk ----------------------------------------------------------------------------------------------------

    /// Persists a generation. Returns whether it is higher than all before.
    pub(super) fn persist_generation(&mut self, generation: u64) -> bool {
        let grows = generation > self.disk.generation;
        self.disk.generation = self.disk.generation.max(generation);
        grows
    }

    /// Replaces the generation on the disk, and the offset of the wall clock.
    pub(super) const fn set_old_state(&mut self, generation: u64, skew_ms: i64) {
        self.disk.generation = generation;
        self.clock.skew_ms = skew_ms;
    }

    /// The generation of the running node, or else the one on the disk.
    pub(super) fn generation(&self) -> u64 {
        self.identity.map_or(self.disk.generation, |identity| identity.generation)
    }

    /// The generation of the next process: above the one on the disk, and at least the clock's seconds.
    pub(super) fn next_generation(&self, now_us: u64) -> u64 {
        (self.disk.generation + 1).max(self.now(now_us).unix_ms / 1_000)
    }

    pub(super) fn store_spec(&mut self, slot: u64, spec: Arc<SignedSpec>) {
        self.disk.collected.remove(&slot);
        self.disk.proofs.remove(&slot);
        self.disk.specs.insert(slot, spec);
    }

    pub(super) fn stored_spec(&self, slot: u64) -> Option<&SignedSpec> {
        self.disk.specs.get(&slot).map(|spec| &**spec)
    }

    pub(super) fn stored_specs(&self) -> impl Iterator<Item = &SignedSpec> {
        self.disk.specs.values().map(|spec| &**spec)
    }

    /// The time of a collected deletion.
    pub(super) fn stored_deletion(&self, slot: u64) -> Option<Hlc> {
        self.disk.collected.get(&slot).copied()
    }

    pub(super) fn delete_spec(&mut self, slot: u64, deleted_at: Option<Hlc>) {
        self.disk.specs.remove(&slot);
        self.disk.proofs.remove(&slot);
        match deleted_at {
            Some(at) => self.disk.collected.insert(slot, at),
            None => self.disk.collected.remove(&slot),
        };
    }

    pub(super) fn store_proof(&mut self, slot: u64, deleted_at: Hlc, proof: Arc<SignedSpec>) {
        self.delete_spec(slot, Some(deleted_at));
        self.disk.proofs.insert(slot, proof);
    }

    pub(super) fn store_lease(&mut self, endpoint: OwnEndpoint, grace: Option<Duration>) {
        match grace {
            Some(grace) => self.disk.leases.insert(endpoint, grace),
            None => self.disk.leases.remove(&endpoint),
        };
    }

    pub(super) const fn tables(&self) -> &PersistedTables {
        &self.disk.tables
    }

    pub(super) const fn tables_mut(&mut self) -> &mut PersistedTables {
        &mut self.disk.tables
    }

    /// Writes a table of an earlier generation to the disk.
    pub(super) fn preload_table(&mut self, generation: u64, delta: &Delta) {
        self.disk.generation = generation;
        self.disk.tables.store(delta, &delta.history);
    }

    pub(super) const fn may_repeat_tables(&self) -> bool {
        self.may_repeat_tables
    }

    pub(super) const fn allow_repeated_tables(&mut self) {
        self.may_repeat_tables = true;
    }

    pub(super) fn lose_tables(&mut self) {
        (self.disk.tables, self.may_repeat_tables) = (PersistedTables::default(), true);
        self.disk.leases.clear();
        self.services.tables_lost();
    }

    /// Whether its last process has listed this node.
    pub(super) fn remembers(&self, id: NodeId) -> bool {
        self.disk.members.iter().any(|member| member.meta.head.owner == id)
    }

    /// The members that its last process has stored.
    pub(super) fn stored_members(&self) -> &[KnownMember] {
        &self.disk.members
    }

    /// The addresses that its last process has stored.
    pub(super) fn stored_contacts(&self) -> &[SocketAddr] {
        &self.disk.contacts
    }

    pub(super) fn lose_peers(&mut self) {
        (self.disk.contacts, self.disk.members) = (Vec::new(), Vec::new());
    }

    pub(super) const fn lose_generation(&mut self) {
        self.disk.generation = 0;
    }

    /// Becomes a new node with an empty disk.
    pub(super) fn wipe(&mut self, member: usize, node_id: NodeId) {
        (self.member, self.node_id) = (member, node_id);
        (self.disk, self.backup, self.is_restored) = (Disk::default(), None, false);
        (self.role_set_at, self.is_removed) = (Hlc::default(), false);
    }

    /// Takes over the identity and the disk of another host, but not the peers that it knew.
    pub(super) fn clone_disk(&mut self, other: &Self) {
        (self.member, self.node_id) = (other.member, other.node_id);
        self.set_role(other.role, other.role_set_at);
        self.trust.clone_from(&other.trust);
        self.contacts.clone_from(&other.contacts);
        let (contacts, members) = (std::mem::take(&mut self.disk.contacts), std::mem::take(&mut self.disk.members));
        self.disk = Disk { contacts, members, ..other.disk.clone() };
    }

    /// Deletes all state of the cluster after the removal of its node, and keeps a backup.
    pub(super) fn forget_cluster(&mut self) {
        self.back_up();
        self.disk = Disk { generation: self.disk.generation, ..Disk::default() };
        self.is_removed = true;
    }

    pub(super) fn back_up(&mut self) {
        let Self { disk, role, role_set_at, trust, .. } = self;
        let backup = Backup { disk: disk.clone(), role: *role, role_set_at: *role_set_at, trust: trust.clone() };
        self.backup = Some(Box::new(backup));
    }

    /// The CA of the certificate in its backup; none: it has no backup.
    pub(super) fn ca_of_backup(&self) -> Option<usize> {
        self.backup.as_ref().map(|backup| backup.trust.in_use)
    }

    pub(super) fn restore_backup(&mut self) {
        let Some(backup) = self.backup.take() else { return };
        if !std::mem::take(&mut self.is_removed) {
            self.lose_tables();
            self.is_restored = true;
        }
        Backup { disk: self.disk, role: self.role, role_set_at: self.role_set_at, trust: self.trust } = *backup;
    }

    pub(super) const fn is_restored(&self) -> bool {
        self.is_restored
    }

    pub(super) const fn is_removed(&self) -> bool {
        self.is_removed
    }

    pub(super) const fn set_removed(&mut self) {
        self.is_removed = true;
    }

    // ---- process -------------------------------------------------------------------------------------------------

    pub(super) const fn is_up(&self) -> bool {
        self.is_up
    }

    pub(super) const fn set_up(&mut self, is_up: bool) {
        self.is_up = is_up;
        self.has_booted |= !is_up;
    }

    pub(super) const fn has_booted(&self) -> bool {
        self.has_booted
    }

    pub(super) const fn store_boot(&mut self) {
        self.has_booted = false;
    }

    /// What the next process knows of this machine.
    pub(super) fn machine(&self) -> Machine {
        let has_had_members = !self.disk.members.is_empty();
        Machine {
            boot: Some(Boot { id: String::new(), is_new: self.has_booted }),
            company: Company { has_had_members, knows_members: has_had_members, waits_for_seeds: false },
            leases: self.disk.leases.clone(),
        }
    }

    pub(super) fn driver(&self) -> Option<&Driver<Waiters>> {
        self.node.as_ref()?.driver()
    }

    pub(super) fn driver_mut(&mut self) -> Option<&mut Driver<Waiters>> {
        self.node.as_mut()?.driver_mut()
    }

    pub(super) const fn process(&self) -> u64 {
        self.process
    }

    pub(super) const fn started_us(&self) -> u64 {
        self.started_us
    }

    /// When its first process has started; `u64::MAX`: none has.
    pub(super) const fn first_started_us(&self) -> u64 {
        self.first_started_us
    }

    pub(super) const fn is_running(&self) -> bool {
        self.node.is_some()
    }

    pub(super) const fn node(&self) -> Option<&NodeUnderTest> {
        self.node.as_ref()
    }

    pub(super) const fn node_mut(&mut self) -> Option<&mut NodeUnderTest> {
        self.node.as_mut()
    }

    /// Begins the next process: it takes a new generation.
    pub(super) fn begin_process(&mut self, now_us: u64) {
        self.is_up = true;
        self.process += 1;
        self.own_writes = OwnWrites::default();
        self.trust.rotation = Rotation::default();
        self.started_us = now_us;
        self.first_started_us = self.first_started_us.min(now_us);
        self.disk.generation = self.next_generation(now_us);
    }

    /// The input with which its node starts.
    pub(super) fn start(&self, id: HostId, now: Now, cluster: &Cluster) -> Start {
        let mut meta = node_meta(&id.to_string(), self.role, self.addr, now);
        (meta.details.certificate_ca, meta.details.reserve_ca) = cluster.tags(&self.trust);
        Start {
            cluster: cluster.id(),
            id: self.node_id,
            generation: self.disk.generation,
            addr: self.addr,
            meta,
            anchors: cluster.anchors(&self.trust),
            credential: self.credential(cluster),
            specs: self
                .disk
                .specs
                .values()
                .map(|spec| LoadedSpec { signed: (**spec).clone(), is_verified: true })
                .collect(),
            collected: self.disk.collected.iter().map(|(slot, at)| (*slot, *at)).collect(),
            proofs: self.disk.proofs.values().map(|proof| (**proof).clone()).collect(),
            tables: self.disk.tables.tables(),
            seed: cluster.rng().node_seed(id, self.process),
            contacts: self.contacts.iter().chain(&self.disk.contacts).copied().collect(),
            known_members: self.disk.members.clone(),
            config: cluster.config().clone(),
        }
    }

    pub(super) fn run_node(&mut self, node: NodeUnderTest) {
        self.identity = Some(node.identity());
        self.node = Some(node);
    }

    /// Ends the present process. Its counters and its disk stay.
    pub(super) fn stop(&mut self, now_us: u64) {
        if let Some(node) = self.node.take() {
            self.past.add(node.stats());
            (self.disk.contacts, self.disk.members) = (node.contacts(), node.known_members());
            let now_ms = self.now(now_us).unix_ms;
            for member in &mut self.disk.members {
                member.alive_ms.get_or_insert(now_ms);
            }
        }
        (self.identity, self.wake_us, self.has_left) = (None, None, false);
        self.services.daemon_ended();
        let inputs = &mut self.inputs;
        (inputs.is_paused, inputs.is_busy, inputs.taken) = (false, false, 0);
        inputs.waiting.clear();
        inputs.waiting_bytes = 0;
        inputs.is_held = false;
    }

    /// The identity of the running node; none: no node runs.
    pub(super) const fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// The previous and the present identity of the running node, if it has changed since the last call.
    pub(super) fn identity_change(&mut self) -> Option<(Identity, Identity)> {
        let present = self.node.as_ref()?.identity();
        let before = self.identity.replace(present)?;
        (before != present).then_some((before, present))
    }

    pub(super) const fn has_left(&self) -> bool {
        self.has_left
    }

    pub(super) const fn set_left(&mut self) {
        self.has_left = true;
    }

    /// Counters of all processes.
    pub(super) fn totals(&self) -> Totals {
        let mut totals = self.past;
        if let Some(node) = &self.node {
            totals.add(node.stats());
        }
        totals
    }

    // ---- inputs --------------------------------------------------------------------------------------------------

    /// Decides what becomes of an input that arrives now.
    pub(super) fn admit(&mut self, now_us: u64, input: Input) -> Admission {
        let inputs = &mut self.inputs;
        let is_awaited = matches!(input, Input::Stored(_)) && inputs.is_held;
        let is_free = !inputs.is_busy && !inputs.is_held && inputs.service_us == 0 && inputs.ready_us() <= now_us;
        if !inputs.is_paused && (is_free || is_awaited) {
            return Admission::Handle(input);
        }
        let bytes = input.buffer_bytes();
        if bytes > 0 && inputs.waiting_bytes + bytes > inputs.buffer_max {
            return Admission::Drop;
        }
        inputs.waiting_bytes += bytes;
        inputs.waiting.push_back(input);
        match (inputs.is_paused, inputs.is_busy || inputs.is_held) {
            (true, _) => Admission::WaitPaused,
            (false, true) => Admission::Wait,
            (false, false) => Admission::Wake,
        }
    }

    /// Makes the process busy. Returns when it takes its next input.
    pub(super) fn begin_turn(&mut self, now_us: u64) -> u64 {
        self.inputs.is_busy = true;
        now_us.max(self.inputs.ready_us()) + self.inputs.service_us
    }

    pub(super) const fn begin_step(&mut self) {
        self.inputs.step_ns = 0;
    }

    /// The process needs so long for something, after its earlier work.
    pub(super) fn work(&mut self, now_us: u64, time_ns: u64) {
        let Self { inputs, spent, .. } = self;
        (inputs.free_ns, inputs.step_ns) = (inputs.free_ns.max(now_us * 1_000) + time_ns, inputs.step_ns + time_ns);
        (spent.busy_ns, spent.step_max_ns) = (spent.busy_ns + time_ns, spent.step_max_ns.max(inputs.step_ns));
    }

    /// Whether the turn of `process` takes place: the process still runs, and is not stopped.
    pub(super) const fn may_take_turn(&mut self, process: u64) -> bool {
        if self.process == process && self.inputs.is_paused {
            self.inputs.is_busy = false;
        }
        self.process == process && !self.inputs.is_paused
    }

    /// The next input of a busy process.
    pub(super) fn next_input(&mut self, now_us: u64) -> Option<Input> {
        let inputs = &mut self.inputs;
        if inputs.service_us > 0 {
            inputs.slow_us = now_us;
        }
        let input = inputs.waiting.remove(inputs.next()?)?;
        inputs.waiting_bytes = inputs.waiting_bytes.saturating_sub(input.buffer_bytes());
        inputs.taken += 1;
        Some(input)
    }

    /// Whether a busy process looks at its timers before the next input.
    pub(super) fn is_timer_turn(&self) -> bool {
        self.inputs.waiting.is_empty() || self.inputs.taken >= INPUTS_PER_TURN
    }

    /// The process looks at its timers.
    pub(super) const fn reset_turn(&mut self) {
        self.inputs.taken = 0;
    }

    /// Ends a turn. Returns whether another one follows.
    pub(super) fn end_turn(&mut self) -> bool {
        self.inputs.is_busy = self.is_running() && self.inputs.next().is_some();
        self.inputs.is_busy
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.inputs.is_paused
    }

    pub(super) fn reads_datagrams(&self) -> bool {
        self.is_running() && !self.inputs.is_paused && !self.inputs.is_held
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.inputs.is_busy
    }

    pub(super) const fn pause(&mut self) {
        self.inputs.is_paused = self.node.is_some();
    }

    /// Continues a stopped process. Returns whether it was stopped.
    pub(super) const fn resume(&mut self) -> bool {
        if !self.inputs.is_paused {
            return false;
        }
        (self.inputs.is_paused, self.inputs.is_busy, self.wake_us) = (false, true, None);
        true
    }

    /// Holds the inputs of the process while its driver pauses. Returns whether a pause has ended.
    pub(super) fn follow_pause(&mut self) -> bool {
        let is_held = self.driver().is_some_and(|driver| driver.paused_until().is_some());
        std::mem::replace(&mut self.inputs.is_held, is_held) && !is_held
    }

    /// Whether inputs wait, and no turn is scheduled for them.
    pub(super) fn needs_turn(&self) -> bool {
        !self.inputs.is_busy && !self.inputs.is_paused && self.inputs.next().is_some()
    }

    pub(super) const fn set_service_time(&mut self, service_us: u64) {
        self.inputs.service_us = service_us;
    }

    /// When the process was slow last; 0: never.
    pub(super) const fn slow_us(&self) -> u64 {
        self.inputs.slow_us
    }

    pub(super) const fn set_buffer(&mut self, bytes: usize) {
        self.inputs.buffer_max = bytes;
    }

    /// When to schedule a wake-up for the node's next timer; none: an earlier one is scheduled, or no timer is set.
    pub(super) fn next_wake_up(&mut self, now_us: u64) -> Option<u64> {
        if self.inputs.is_paused || self.inputs.is_busy {
            return None;
        }
        let due_us = self.node.as_ref()?.next_timeout_us()?.max(now_us).max(self.inputs.ready_us());
        let is_earlier = self.wake_us.is_none_or(|wake_us| due_us < wake_us);
        is_earlier.then(|| *self.wake_us.insert(due_us))
    }

    /// Takes a scheduled wake-up; `false`: a later one has replaced it.
    pub(super) fn take_wake_up(&mut self, now_us: u64) -> bool {
        self.wake_us.take_if(|wake_us| *wake_us == now_us).is_some()
    }

    // ---- network -------------------------------------------------------------------------------------------------

    /// Sends a datagram. Returns when it leaves, and whether the bandwidth limit applied.
    pub(super) fn send(&mut self, now_us: u64, wire_bytes: u64) -> (u64, bool) {
        let uplink = &mut self.uplink;
        uplink.sent_bytes += wire_bytes;
        uplink.recent_bytes += wire_bytes;
        let Some(rate) = uplink.bytes_per_s else { return (now_us, false) };
        uplink.free_us = now_us.max(uplink.free_us) + wire_bytes * 1_000_000 / rate.max(1);
        uplink.queued_max_us = uplink.queued_max_us.max(uplink.free_us - now_us);
        (uplink.free_us, true)
    }

    /// How long a datagram that has left after `since_us` may have waited for a bandwidth limit.
    pub(super) const fn queued_us(&self, since_us: u64) -> u64 {
        if self.uplink.free_us > since_us { self.uplink.queued_max_us } else { 0 }
    }

    /// Sends bytes that take so long, after the earlier work and the earlier bytes. Returns when they have left.
    pub(super) fn transmit(&mut self, now_us: u64, bytes: u64, time_ns: u64) -> u64 {
        self.spent.sent_bytes += bytes;
        self.uplink.free_ns = self.uplink.free_ns.max(self.inputs.free_ns).max(now_us * 1_000) + time_ns;
        self.uplink.free_ns / 1_000
    }

    pub(super) const fn count_rpc_bytes(&mut self, bytes: usize) {
        self.uplink.sent_bytes += bytes as u64;
    }

    /// Wire bytes sent so far.
    pub(super) const fn sent_bytes(&self) -> u64 {
        self.uplink.sent_bytes
    }

    /// Datagram bytes sent since the last call.
    pub(super) const fn take_recent_bytes(&mut self) -> u64 {
        std::mem::replace(&mut self.uplink.recent_bytes, 0)
    }

    pub(super) const fn throttle(&mut self, bytes_per_s: Option<u64>) {
        self.uplink.bytes_per_s = bytes_per_s;
    }

    /// Starts to keep copies of delivered datagrams.
    pub(super) fn tap(&mut self) {
        self.tap.get_or_insert_default();
    }

    pub(super) const fn is_tapped(&self) -> bool {
        self.tap.is_some()
    }

    pub(super) fn record_datagram(&mut self, bytes: &[u8]) {
        if let Some(tapped) = self.tap.as_mut().filter(|tapped| tapped.len() < TAPPED_MAX) {
            tapped.push(bytes.to_vec());
        }
    }

    pub(super) fn tapped(&self) -> &[Vec<u8>] {
        self.tap.as_deref().unwrap_or_default()
    }

    pub(super) fn take_tapped(&mut self) -> Vec<Vec<u8>> {
        self.tap.as_mut().map(std::mem::take).unwrap_or_default()
    }

    // ---- faults --------------------------------------------------------------------------------------------------

    /// The id of the fault of that kind in effect.
    pub(super) fn fault(&self, kind: HostFault) -> Option<u64> {
        self.faults.by_kind.get(kind as usize).copied().flatten()
    }

    pub(super) fn set_fault(&mut self, kind: HostFault, fault: Option<u64>) {
        if let Some(place) = self.faults.by_kind.get_mut(kind as usize) {
            *place = fault;
        }
    }

    /// A fault of any kind begins.
    pub(super) const fn begin_fault(&mut self) {
        self.faults.count += 1;
    }

    /// A fault of any kind ends.
    pub(super) const fn end_fault(&mut self, now_us: u64) {
        self.faults.count = self.faults.count.saturating_sub(1);
        self.faults.healthy_from_us = now_us + RECOVERY_US;
    }

    /// Whether it has no fault, and had none in the last ten seconds.
    pub(super) const fn is_healthy(&self, now_us: u64) -> bool {
        self.faults.count == 0 && now_us >= self.faults.healthy_from_us
    }
}

/// The number of an address of the world, from 0.
pub(crate) fn address_number(addr: SocketAddr) -> Option<usize> {
    let SocketAddr::V4(addr) = addr else { return None };
    let base = Ipv4Addr::new(10, 0, 0, 1).to_bits();
    (addr.port() == PORT).then(|| addr.ip().to_bits().checked_sub(base)).flatten().map(|number| number as usize)
}

/// The address with that number.
pub(crate) fn address(number: u32) -> SocketAddr {
    (Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits().saturating_add(number)), PORT).into()
}

/// The metadata of a node on this host.
pub(crate) fn node_meta(name: &str, role: Role, addr: SocketAddr, now: Now) -> NodeMeta {
    NodeMeta {
        hostname: name.to_owned(),
        role,
        availability: Availability::Active,
        data_path_addr: addr.ip(),
        // It has each feature that the core asks for: a release alone changes no run.
        agent_version: "1.0.0".to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        joined_at_ms: now.unix_ms,
        started_generation: 0,
        left: false,
        maintenance_s: 0,
        details: Details::default(),
        protocols: Since::default(),
        services_agent: Since::default(),
        shuts_down: Since::default(),
        cannot_store: Since::default(),
    }
}
