//! Plain foca 2.0, for comparison with gossipd.
//!
//! A [`Baseline`] has the interface and the effects of [`gossipd::node::Node`], so the same world and the same oracle
//! serve both. It consists of:
//! * `foca::Config::new_lan` for the final size of the cluster, known from the start;
//! * an identity that takes a new generation when the cluster lists it as down (foca's `renew`);
//! * foca's postcard codec. Datagrams are not encrypted, which saves 48 bytes each;
//! * the minimum that a user has to add: announces to the contacts, once per second, until foca is `Active`, because
//!   foca does not retry; announces to an address without knowing the node id there; three more rounds of gossip before
//!   a leave is done.
//!
//! Its listing follows foca's notifications: `MemberUp` means ready, `MemberDown` means down, `Rename` is a new
//! generation. foca reports no suspicions and no incarnations, so the listing has none; [`Baseline::suspects`] counts
//! the suspicions in foca's table. A leave looks like a crash. There are no RPCs and no node metadata.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use foca::{Codec as _, Header, Message, NoCustomBroadcast, OwnedNotification, PostcardCodec};
use gossipd::node::{Cause, Command, Effect, Event, Instant, Member, Now, Start, Stats, SwimState};
use gossipd::record::{NodeId, Status};
use gossipd::wire::rpc::Liveness;
use rand::SeedableRng;
use rand::rngs::ChaCha12Rng;
use serde::{Deserialize, Serialize};

/// The largest datagram, in bytes of UDP payload: `max_packet_size` of foca's presets.
pub const DATAGRAM_BYTES_MAX: usize = 1_400;
/// Time between two announces to the contacts.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// Rounds of gossip after a leave.
const LEAVE_ROUNDS: u32 = 3;
/// Time between these rounds.
const LEAVE_ROUND: Duration = Duration::from_millis(200);
/// The id in an announce to an address whose node is not known.
const UNKNOWN_ID: [u8; 16] = [0; 16];

/// The identity of a node, as foca's documentation suggests: a higher generation replaces a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node's id.
    pub id: [u8; 16],
    /// Its generation.
    pub generation: u64,
    /// Its address.
    pub addr: SocketAddr,
}

impl foca::Identity for Identity {
    type Addr = [u8; 16];

    fn renew(&self) -> Option<Self> {
        Some(Self { generation: self.generation.saturating_add(1), ..*self })
    }

    fn addr(&self) -> [u8; 16] {
        self.id
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.generation, self.addr) > (adversary.generation, adversary.addr)
    }
}

impl From<Identity> for gossipd::node::Identity {
    fn from(identity: Identity) -> Self {
        let Identity { id, generation, addr } = identity;
        Self { id: NodeId::from_bytes(id), generation, addr }
    }
}

/// A timer. Of two that are due at the same time, foca's own come first, in foca's order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Foca(foca::Timer<Identity>),
    Announce,
    LeaveRound,
}

type Foca = foca::Foca<Identity, PostcardCodec, ChaCha12Rng, NoCustomBroadcast>;

/// The output of one call of foca.
#[derive(Default)]
struct Outbox {
    sends: Vec<(Identity, Vec<u8>)>,
    timers: Vec<(foca::Timer<Identity>, Duration)>,
    notifications: Vec<OwnedNotification<Identity>>,
}

impl foca::Runtime<Identity> for Outbox {
    fn notify(&mut self, notification: foca::Notification<'_, Identity>) {
        self.notifications.push(notification.to_owned());
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.sends.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, timer: foca::Timer<Identity>, after: Duration) {
        self.timers.push((timer, after));
    }
}

/// A foca node with what its user has to add.
pub struct Baseline {
    foca: Foca,
    /// By time, timer, and order of submission.
    timers: BTreeSet<(Instant, Due, u64)>,
    submitted: u64,
    effects: VecDeque<Effect>,
    table: BTreeMap<NodeId, Member>,
    contacts: BTreeSet<SocketAddr>,
    started_ms: u64,
    revision: u64,
    /// Its own incarnation, read from the last packet sent.
    incarnation: u16,
    joined: bool,
    /// Rounds of gossip that remain before a leave is done.
    leave_rounds: Option<u32>,
    stats: Stats,
}

impl Baseline {
    /// Creates a node in a cluster of `cluster_size` nodes. It does nothing until the first `handle_*`;
    /// [`Baseline::next_timeout`] is due at once. The metadata, keys and constants in `start` are ignored.
    pub fn new(start: Start, cluster_size: usize, now: Now) -> Self {
        let Start { id, generation, addr, seed, contacts, .. } = start;
        let size = u32::try_from(cluster_size).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        let identity = Identity { id: *id.as_bytes(), generation, addr };
        let config = foca::Config::new_lan(size);
        let mut contacts: BTreeSet<_> = contacts.into_iter().collect();
        contacts.remove(&addr);
        let mut baseline = Self {
            foca: Foca::new(identity, config, ChaCha12Rng::from_seed(seed), PostcardCodec),
            timers: BTreeSet::new(),
            submitted: 0,
            effects: VecDeque::new(),
            table: BTreeMap::new(),
            contacts,
            started_ms: now.unix_ms,
            revision: 1,
            incarnation: 0,
            joined: false,
            leave_rounds: None,
            stats: Stats::default(),
        };
        baseline.submit(now.mono, Due::Announce);
        baseline
    }

    // ---- getters -------------------------------------------------------------------------------------------------

    /// Its present identity.
    pub fn identity(&self) -> gossipd::node::Identity {
        (*self.foca.identity()).into()
    }

    /// All members that foca reported, and this node, by id.
    pub fn members(&self) -> Vec<Member> {
        let mut members: Vec<_> = self.table.values().cloned().collect();
        members.push(member(self.identity(), self.incarnation, Status::Ready, self.started_ms));
        members.sort_by_key(|member| member.swim.identity.id);
        members
    }

    /// How many members foca suspects. foca does not report this.
    pub fn suspects(&self) -> usize {
        self.foca.iter_membership_state().filter(|member| member.state() == foca::State::Suspect).count()
    }

    /// The number of visible changes; 1 at the start.
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether foca was ever `Active`.
    pub const fn is_joined(&self) -> bool {
        self.joined
    }

    /// When [`Baseline::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|(at, ..)| *at)
    }

    /// Counters since the start. It uses `new_generations`, `refutations`, `probes_failed` and `swim_errors`.
    pub const fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Differences between foca's notifications and its member list: both must have the same active members.
    pub fn member_list_errors(&self) -> Vec<String> {
        let reported = self.table.values().filter(|member| member.status == Status::Ready);
        let reported: BTreeSet<_> = reported.map(|member| member.swim.identity.id).collect();
        let held: BTreeSet<_> = self.foca.iter_members().map(|member| NodeId::from_bytes(member.id().id)).collect();
        reported
            .symmetric_difference(&held)
            .map(|id| format!("{id}: active in the notifications or in the member list only"))
            .collect()
    }

    // ---- inputs --------------------------------------------------------------------------------------------------

    /// Handles a datagram. After a leave it is ignored, because foca would rejoin.
    pub fn handle_datagram(&mut self, now: Now, datagram: &mut [u8]) {
        if self.leave_rounds.is_some() {
            return;
        }
        let addressed = self.addressed(datagram);
        let bytes = addressed.as_deref().unwrap_or(datagram);
        self.drive(now, Cause::Gossip, |foca, outbox| foca.handle_data(bytes, outbox));
    }

    /// Ignored: foca does not use ICMP errors.
    pub const fn handle_icmp_refusal(&mut self, _now: Now, _to: SocketAddr) {}

    /// Carries out a command. Maintenance is not announced: foca has no message for it.
    pub fn handle_command(&mut self, now: Now, command: Command) {
        match command {
            Command::Leave if self.leave_rounds.is_none() => {
                self.leave_rounds = Some(LEAVE_ROUNDS);
                self.drive(now, Cause::Local, |foca, outbox| foca.leave_cluster(outbox));
                self.submit(now.mono + LEAVE_ROUND, Due::LeaveRound);
            }
            // foca has no specs and no endpoints.
            Command::Leave
            | Command::DeltaStored(_)
            | Command::DeltaStoreFailed
            | Command::OwnSpecsStored(_)
            | Command::Credential(_)
            | Command::SpecStored { .. }
            | Command::Applied(_)
            | Command::AppliedOfServices(_)
            | Command::Metadata(_)
            | Command::ServicesAgent(_)
            | Command::Shutdown
            | Command::CannotStore(_)
            | Command::Certificates { .. }
            | Command::TrustAnchors(_)
            | Command::FollowRestoredManager(_)
            | Command::LeaderTerm(_)
            | Command::DataPath(_)
            | Command::TestReachability { .. } => {}
            Command::Maintenance(_) => self.emit(Event::LeaveDone { acknowledged: false }),
            Command::AddContacts(contacts) | Command::Seeds(contacts) => {
                let me = self.foca.identity().addr;
                self.contacts.extend(contacts.into_iter().filter(|contact| *contact != me));
            }
            Command::ChangeAddress(addr) => {
                let Identity { id, generation, addr: _ } = *self.foca.identity();
                let moved = Identity { id, generation: generation.saturating_add(1), addr };
                self.effects.push_back(Effect::PersistGeneration(moved.generation));
                self.incarnation = 0;
                self.drive(now, Cause::Local, |foca, outbox| foca.change_identity(moved, outbox));
            }
        }
    }

    /// Runs all timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        while self.next_timeout().is_some_and(|at| at <= now.mono) {
            match self.timers.pop_first() {
                Some((_, Due::Foca(timer), _)) => self.fire(now, timer),
                Some((_, Due::Announce, _)) => self.announce(now),
                Some((_, Due::LeaveRound, _)) => self.leave_round(now),
                None => return,
            }
        }
    }

    /// The next effect. All effects must be taken after each `handle_*`.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    // ---- foca ----------------------------------------------------------------------------------------------------

    fn drive(&mut self, now: Now, cause: Cause, call: impl FnOnce(&mut Foca, &mut Outbox) -> Result<(), foca::Error>) {
        let mut outbox = Outbox::default();
        if call(&mut self.foca, &mut outbox).is_err() {
            self.stats.swim_errors += 1;
        }
        let Outbox { sends, timers, notifications } = outbox;
        self.note(now, cause, notifications);
        for (timer, after) in timers {
            if matches!(timer, foca::Timer::ChangeSuspectToDown { .. }) {
                self.stats.probes_failed += 1;
            }
            self.submit(now.mono + after, Due::Foca(timer));
        }
        for (to, bytes) in sends {
            self.count_refutation(&bytes);
            self.effects.push_back(Effect::Send { to: to.addr, bytes });
        }
    }

    fn submit(&mut self, at: Instant, due: Due) {
        self.submitted += 1;
        self.timers.insert((at, due, self.submitted));
    }

    fn fire(&mut self, now: Now, timer: foca::Timer<Identity>) {
        let cause = match &timer {
            foca::Timer::ChangeSuspectToDown { .. } => Cause::ProbeTimeout,
            foca::Timer::RemoveDown(gone) => {
                self.forget(*gone);
                Cause::Reaped
            }
            _ => Cause::Gossip,
        };
        self.drive(now, cause, |foca, outbox| foca.handle_timer(timer, outbox));
    }

    fn announce(&mut self, now: Now) {
        if self.joined || self.leave_rounds.is_some() {
            return;
        }
        for addr in self.contacts.clone() {
            let seed = Identity { id: UNKNOWN_ID, generation: 0, addr };
            self.drive(now, Cause::Contact, |foca, outbox| foca.announce(seed, outbox));
        }
        self.submit(now.mono + ANNOUNCE_INTERVAL, Due::Announce);
    }

    fn leave_round(&mut self, now: Now) {
        match self.leave_rounds {
            Some(0) => self.emit(Event::LeaveDone { acknowledged: false }),
            Some(left) => {
                self.leave_rounds = Some(left - 1);
                self.drive(now, Cause::Local, |foca, outbox| foca.gossip(outbox));
                self.submit(now.mono + LEAVE_ROUND, Due::LeaveRound);
            }
            None => {}
        }
    }

    /// Replaces the destination of an announce to this address with this node's id: foca ignores announces to other
    /// ids.
    fn addressed(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let mut rest = datagram;
        let header: Header<Identity> = PostcardCodec.decode_header(&mut rest).ok()?;
        let Identity { id, generation: _, addr } = header.dst;
        let me = *self.foca.identity();
        if header.message != Message::Announce || id != UNKNOWN_ID || addr != me.addr {
            return None;
        }
        let mut bytes = Vec::with_capacity(datagram.len());
        PostcardCodec.encode_header(&Header { dst: me, ..header }, &mut bytes).ok()?;
        bytes.extend_from_slice(rest);
        Some(bytes)
    }

    fn count_refutation(&mut self, mut packet: &[u8]) {
        let header: Result<Header<Identity>, _> = PostcardCodec.decode_header(&mut packet);
        if let Ok(Header { src_incarnation, .. }) = header {
            self.stats.refutations += u64::from(src_incarnation > self.incarnation);
            self.incarnation = src_incarnation;
        }
    }

    // ---- notifications -------------------------------------------------------------------------------------------

    fn note(&mut self, now: Now, cause: Cause, notifications: Vec<OwnedNotification<Identity>>) {
        use OwnedNotification::{Active, Defunct, Idle, MemberDown, MemberUp, Rejoin, Rename};
        let mut up = None;
        let mut rest = notifications.into_iter().peekable();
        while let Some(notification) = rest.next() {
            match notification {
                // Two notifications for one change.
                Rename(_, new) if matches!(rest.peek(), Some(MemberUp(of) | MemberDown(of)) if *of == new) => {}
                Rename(old, new) => {
                    if let Some(status) = self.table.get(&NodeId::from_bytes(old.id)).map(|member| member.status) {
                        self.put(now, cause, new, status);
                    }
                }
                MemberUp(identity) => {
                    up = Some(NodeId::from_bytes(identity.id));
                    self.put(now, cause, identity, Status::Ready);
                }
                MemberDown(identity) => self.put(now, cause, identity, Status::Down),
                Active if !self.joined => {
                    self.joined = true;
                    if let Some(with) = up {
                        self.emit(Event::Joined { with });
                    }
                }
                // foca reports a new generation only after it took it, so it is persisted late.
                Rejoin(identity) => {
                    self.stats.new_generations += 1;
                    self.incarnation = 0;
                    self.effects.push_back(Effect::PersistGeneration(identity.generation));
                }
                Active | Idle | Defunct => {}
            }
        }
    }

    fn put(&mut self, now: Now, cause: Cause, identity: Identity, status: Status) {
        let identity = gossipd::node::Identity::from(identity);
        if identity.id == self.identity().id {
            return;
        }
        let old = self.table.get(&identity.id).cloned();
        if old.as_ref().is_some_and(|old| old.swim.identity == identity && old.status == status) {
            return;
        }
        let new = member(identity, 0, status, now.unix_ms);
        self.table.insert(identity.id, new.clone());
        self.change(cause, old, Some(new));
    }

    /// foca reaps a member without a notification.
    fn forget(&mut self, gone: Identity) {
        let gone = gossipd::node::Identity::from(gone);
        let is_gone = |member: &Member| member.swim.identity == gone && member.status == Status::Down;
        if self.table.get(&gone.id).is_some_and(is_gone) {
            let old = self.table.remove(&gone.id);
            self.change(Cause::Reaped, old, None);
        }
    }

    fn change(&mut self, cause: Cause, old: Option<Member>, new: Option<Member>) {
        self.revision += 1;
        let (old, new) = (old.map(Box::new), new.map(Box::new));
        self.emit(Event::Member { revision: self.revision, cause, old, new });
    }

    fn emit(&mut self, event: Event) {
        self.effects.push_back(Effect::Event(event));
    }
}

fn member(identity: gossipd::node::Identity, incarnation: u16, status: Status, since_ms: u64) -> Member {
    let liveness = if status == Status::Ready { Liveness::Alive } else { Liveness::Down };
    Member {
        swim: SwimState { identity, incarnation, liveness },
        status,
        since_ms,
        meta: None,
        heard: Instant::ZERO,
        rtt: None,
        distance: None,
        tcp_only: false,
        is_unreached: false,
        is_cut_off: false,
        is_admitted: true,
        spec: std::sync::Arc::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::host;
    use gossipd::node::Config;
    use gossipd::record::spec::Hlc;
    use gossipd::record::{ClusterId, Role};

    const MS: u64 = 1_000;
    const S: u64 = 1_000_000;
    const DELAY_US: u64 = MS;

    fn now(us: u64) -> Now {
        Now { mono: Instant::from_micros(us), unix_ms: host::EPOCH_UNIX_MS + us / MS }
    }

    fn id(n: usize) -> NodeId {
        NodeId::from_bytes([u8::try_from(n).unwrap() + 1; 16])
    }

    /// Several nodes, a network with a constant delay, and a list of all events.
    struct Network {
        now_us: u64,
        sent: u64,
        nodes: Vec<Option<Baseline>>,
        in_flight: BTreeMap<(u64, u64), (SocketAddr, Vec<u8>)>,
        deaf: Option<usize>,
        events: Vec<(u64, usize, Event)>,
        largest: usize,
    }

    impl Network {
        fn new(nodes: usize) -> Self {
            let mut network = Self {
                now_us: 0,
                sent: 0,
                nodes: (0..nodes).map(|_| None).collect(),
                in_flight: BTreeMap::new(),
                deaf: None,
                events: Vec::new(),
                largest: 0,
            };
            (0..nodes).for_each(|n| network.start(n, 1));
            network
        }

        fn start(&mut self, n: usize, generation: u64) {
            let addr = host::address(u32::try_from(n).unwrap());
            let issuer = crate::world::test_ca::TestCa::new(ClusterId::from_bytes([9; 16]));
            let start = Start {
                cluster: ClusterId::from_bytes([9; 16]),
                id: id(n),
                generation,
                addr,
                meta: host::node_meta("n", Role::Worker, addr, now(self.now_us)),
                anchors: issuer.anchor().into(),
                credential: issuer.credential(id(n), Role::Worker, Hlc::default()),
                specs: Vec::new(),
                collected: Vec::new(),
                proofs: Vec::new(),
                tables: Vec::new(),
                seed: [u8::try_from(n).unwrap(); 32],
                contacts: vec![host::address(0), host::address(1)],
                known_members: Vec::new(),
                config: Config::lan(),
            };
            self.nodes[n] = Some(Baseline::new(start, self.nodes.len(), now(self.now_us)));
        }

        fn drain(&mut self, n: usize) {
            while let Some(effect) = self.nodes[n].as_mut().and_then(Baseline::poll_effect) {
                match effect {
                    Effect::Send { to, bytes } => {
                        self.sent += 1;
                        self.largest = self.largest.max(bytes.len());
                        self.in_flight.insert((self.now_us + DELAY_US, self.sent), (to, bytes));
                    }
                    Effect::Event(event) => self.events.push((self.now_us, n, event)),
                    Effect::PersistGeneration(_)
                    | Effect::StoreSpec { .. }
                    | Effect::StoreDelta { .. }
                    | Effect::DeleteSpec { .. } => {}
                    Effect::Rpc { .. } => panic!("foca has no RPCs"),
                }
            }
        }

        fn run_for(&mut self, span_us: u64) {
            let end_us = self.now_us + span_us;
            loop {
                let alarm = |node: &Option<Baseline>| Some(node.as_ref()?.next_timeout()?.as_micros());
                let wake = (0..self.nodes.len()).filter_map(|n| Some((alarm(&self.nodes[n])?, n))).min();
                let flight = self.in_flight.keys().next().copied();
                let next_us = wake.map(|(at, _)| at).into_iter().chain(flight.map(|(at, _)| at)).min();
                let Some(next_us) = next_us.filter(|at| *at <= end_us) else { break };
                self.now_us = self.now_us.max(next_us);
                let at = now(self.now_us);
                if let Some(key) = flight.filter(|(at, _)| *at == next_us) {
                    let (to, mut bytes) = self.in_flight.remove(&key).unwrap();
                    let n = (0..self.nodes.len()).find(|n| host::address(u32::try_from(*n).unwrap()) == to).unwrap();
                    if let Some(node) = self.nodes[n].as_mut().filter(|_| self.deaf != Some(n)) {
                        node.handle_datagram(at, &mut bytes);
                        self.drain(n);
                    }
                } else if let Some((_, n)) = wake {
                    self.nodes[n].as_mut().unwrap().handle_timeout(at);
                    self.drain(n);
                }
            }
            self.now_us = end_us;
            for node in self.nodes.iter().flatten() {
                assert_eq!(node.member_list_errors(), Vec::<String>::new());
            }
        }

        fn statuses(&self, observer: usize) -> Vec<(Status, u64)> {
            let members = self.nodes[observer].as_ref().unwrap().members();
            members.iter().map(|member| (member.status, member.swim.identity.generation)).collect()
        }
    }

    #[test]
    fn nodes_join_and_detect_a_crash_and_a_restart() {
        let mut network = Network::new(8);
        network.run_for(60 * S);
        for n in 0..8 {
            assert_eq!(network.statuses(n), vec![(Status::Ready, 1); 8], "n{n}");
            assert!(network.nodes[n].as_ref().unwrap().is_joined());
        }
        network.nodes[3] = None;
        network.run_for(30 * S);
        for n in [0, 1, 2, 4, 5, 6, 7] {
            assert_eq!(network.statuses(n)[3], (Status::Down, 1), "n{n}");
        }
        network.start(3, 2);
        network.run_for(30 * S);
        for n in 0..8 {
            assert_eq!(network.statuses(n)[3], (Status::Ready, 2), "n{n}");
        }
        assert!(network.largest <= DATAGRAM_BYTES_MAX);
        let new_generations = |node: &Baseline| node.stats().new_generations;
        assert_eq!(network.nodes.iter().flatten().map(new_generations).sum::<u64>(), 0);
    }

    #[test]
    fn revisions_have_no_gaps_and_events_contain_old_values() {
        let mut network = Network::new(6);
        network.run_for(20 * S);
        network.nodes[5] = None;
        network.run_for(30 * S);
        for n in 0..5 {
            let (mut revision, mut rows) = (1, BTreeMap::new());
            for (_, _, event) in network.events.iter().filter(|(_, observer, _)| *observer == n) {
                if let Event::Member { revision: next, old, new, .. } = event {
                    assert_eq!(*next, revision + 1);
                    revision = *next;
                    let row = new.clone().unwrap();
                    assert_eq!(rows.insert(row.swim.identity.id, row), *old);
                }
            }
            assert_eq!(revision, network.nodes[n].as_ref().unwrap().revision());
            assert_eq!(rows.len(), 5);
        }
    }

    #[test]
    fn deaf_node_forces_new_generations_on_others() {
        let mut network = Network::new(8);
        network.run_for(60 * S);
        network.deaf = Some(2);
        network.run_for(120 * S);
        let new_generations: Vec<_> = network.nodes.iter().flatten().map(|node| node.stats().new_generations).collect();
        assert!(new_generations.iter().sum::<u64>() > 0, "{new_generations:?}");
        assert!(network.nodes[2].as_ref().unwrap().stats().probes_failed > 0);
    }

    #[test]
    fn leave_ends_and_looks_like_a_crash() {
        let mut network = Network::new(5);
        network.run_for(30 * S);
        let at = now(network.now_us);
        network.nodes[4].as_mut().unwrap().handle_command(at, Command::Leave);
        network.drain(4);
        network.run_for(2 * S);
        let done = |(_, n, event): &(u64, usize, Event)| *n == 4 && matches!(event, Event::LeaveDone { .. });
        assert_eq!(network.events.iter().filter(|event| done(event)).count(), 1);
        for n in 0..4 {
            assert_eq!(network.statuses(n)[4], (Status::Down, 1), "n{n}");
        }
        assert_eq!(network.nodes[4].as_ref().unwrap().stats().new_generations, 0);
    }

    #[test]
    fn address_change_takes_a_higher_generation() {
        let mut network = Network::new(4);
        network.run_for(30 * S);
        let at = now(network.now_us);
        let addr = network.nodes[1].as_ref().unwrap().identity().addr;
        network.nodes[1].as_mut().unwrap().handle_command(at, Command::ChangeAddress(addr));
        network.drain(1);
        network.run_for(5 * S);
        for n in 0..4 {
            assert_eq!(network.statuses(n)[1], (Status::Ready, 2), "n{n}");
        }
    }

    #[test]
    fn the_same_seeds_give_the_same_run() {
        let run = || {
            let mut network = Network::new(7);
            network.run_for(20 * S);
            network.nodes[1] = None;
            network.run_for(30 * S);
            (network.sent, network.events)
        };
        assert_eq!(run(), run());
    }

    #[test]
    fn traffic_and_detection_times_match_foca() {
        let mut network = Network::new(25);
        network.run_for(60 * S);
        let sent = network.sent;
        network.run_for(60 * S);
        // A ping and an ack per second, and an announce with its reply every 30 seconds.
        let thousandths = (network.sent - sent) * 1_000 / (25 * 60);
        assert!((2_000..2_200).contains(&thousandths), "{thousandths}");
        let crash_us = network.now_us;
        network.nodes[9] = None;
        network.run_for(30 * S);
        let downs = network.events.iter().map(|(at_us, ..)| *at_us).filter(|at_us| *at_us > crash_us);
        let after_us: Vec<_> = downs.map(|at_us| at_us - crash_us).collect();
        // Gossip does not reach all nodes. The others detect the crash by their own probes.
        assert_eq!(after_us.len(), 24);
        // The suspicion timeout is 4 s · log10(25) = 5.6 s.
        assert!(after_us[0] >= 5_600_000 && after_us[12] < 11_000_000, "{after_us:?}");
    }
}
