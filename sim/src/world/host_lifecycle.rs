//! What can happen to a host: its node starts, stops, pauses, leaves or moves, and its hardware or its network fails.
//!
//! When that happens is decided by `scenario::plan` and `run`.

use std::net::SocketAddr;
use std::sync::Arc;

use gossipd::node::{Command, Instant, Node, Now, PreformedCluster};
use gossipd::record::spec::Hlc;
use gossipd::record::{NodeId, Role};
use rand::Rng;
use rayon::iter::{IndexedParallelIterator, IntoParallelRefMutIterator, ParallelIterator};

use super::World;
use super::host::{Host, HostFault, HostId};
use super::node_under_test::NodeUnderTest;
use super::operators::RENEW_US;
use super::oracle::observed_members::Row;
use super::rng::Purpose;
use super::sim_event::SimEvent;
use crate::scenario::hunt::parts::Moment;
use crate::scenario::plan::{Disk, Effect, Path};

/// Longest time from the announcement of maintenance to the end of the process, in microseconds.
const MAINTENANCE_DELAY_US: u64 = 2_000_000;

impl World {
    // ---- hosts ---------------------------------------------------------------------------------------------------

    /// Adds a host in `region`. No node runs on it yet. The first host is a manager.
    pub fn add(&mut self, region: usize) -> HostId {
        let id = HostId::new(self.hosts.count());
        let role = if id.index() == 0 { Role::Manager } else { Role::Worker };
        let mut node_id = [0; 16];
        self.cluster.rng().for_host(Purpose::Names, id).fill_bytes(&mut node_id);
        let node_id = NodeId::from_bytes(node_id);
        let member = self.oracle.members.add(node_id, id);
        self.checks.add_owner(id);
        self.oracle.add_view();
        self.net.attach(self.cluster.rng(), id, region);
        self.hosts.add(Host::new(member, node_id, role))
    }

    /// Adds a host, and starts a node on it that knows the addresses of `contacts`.
    pub fn spawn(&mut self, contacts: &[HostId]) -> HostId {
        let id = self.add(0);
        self.set_contacts(id, contacts);
        self.start(id);
        id
    }

    /// Makes the node on `host` a manager, from its next start on.
    pub fn set_manager(&mut self, host: HostId) {
        self.host_mut(host).set_role(Role::Manager, Hlc::default());
    }

    /// Configures the addresses that the node on `host` knows, from its next start on.
    pub fn set_contacts(&mut self, host: HostId, contacts: &[HostId]) {
        let contacts = contacts.iter().map(|contact| self.addr(*contact)).collect();
        self.host_mut(host).set_contacts(contacts);
    }

    /// Adds a host with a copy of the disk of `host`, and starts a node on it: two nodes run with one id.
    pub fn spawn_clone(&mut self, host: HostId) -> HostId {
        let id = self.add(0);
        self.copy_disk(host, id);
        self.start(id);
        id
    }

    /// Copies the disk of `from` to `to`.
    pub fn copy_disk(&mut self, from: HostId, to: HostId) {
        let [source, target] = self.hosts.get_both(from, to);
        target.clone_disk(source);
        self.checks.clones([from, to]);
        let owner = self.owner(to);
        self.oracle.endpoints.set_ambiguous(owner);
    }

    /// Gives `to` the address of `from`. No node runs on either of them.
    pub fn take_address(&mut self, from: HostId, to: HostId) {
        let addr = self.addr(from);
        self.hosts.assign_new_address(from);
        self.hosts.assign_address(to, addr);
    }

    // ---- processes -----------------------------------------------------------------------------------------------

    /// Kills the process on `host`. The kernel continues, and refuses connections.
    pub fn kill(&mut self, host: HostId) {
        self.stop(host, false);
    }

    /// The host loses power.
    pub fn crash(&mut self, host: HostId) {
        self.stop(host, true);
        self.host_mut(host).set_up(false);
        let now_us = self.now_us();
        self.host_mut(host).services.power_lost(now_us);
    }

    /// Switches a host without a process on or off.
    pub(crate) fn set_power(&mut self, host: HostId, is_on: bool) {
        if is_on {
            self.host_mut(host).set_up(true);
        } else if self.host(host).is_up() {
            self.crash(host);
        }
    }

    fn stop(&mut self, host: HostId, is_host_down: bool) {
        if !self.is_running(host) {
            return;
        }
        self.log(host, || if is_host_down { "loses power" } else { "stops" }.to_owned());
        self.judge_stop(host);
        let identity = self.host(host).identity();
        let unstored = self.specs_on_their_way_to_disk(host);
        self.oracle.specs.stop(host, &unstored);
        self.stop_tables(host);
        self.oracle.stop_view(host);
        self.hosts.stop(host, self.now_us());
        self.disks.forget_waiting(host);
        self.follow_stop(host, identity);
        self.reset_connections(host, is_host_down);
    }

    /// Restarts the node on `host` with its id and generation. It knows only the configured contacts.
    pub fn restart(&mut self, host: HostId) {
        self.restart_with(host, Disk::NoPeers, false);
    }

    /// As [`World::restart`], at an address that no host had before.
    pub fn restart_at_new_address(&mut self, host: HostId) {
        self.restart_with(host, Disk::NoPeers, true);
    }

    /// Restarts the node on `host` with what is left of its disk.
    pub fn restart_with(&mut self, host: HostId, disk: Disk, new_address: bool) {
        self.restart_after(host, &[disk], new_address);
    }

    /// As [`World::restart_with`], after several changes of the disk.
    pub(crate) fn restart_after(&mut self, host: HostId, disks: &[Disk], new_address: bool) {
        self.kill(host);
        if new_address {
            self.hosts.assign_new_address(host);
        }
        for disk in disks {
            self.change_disk(host, *disk);
        }
        if self.host(host).is_removed() {
            // The daemon starts without a cluster.
            return self.host_mut(host).set_up(true);
        }
        self.start(host);
    }

    fn change_disk(&mut self, host: HostId, disk: Disk) {
        match disk {
            Disk::Intact => {}
            Disk::NoPeers => {
                self.host_mut(host).lose_peers();
                self.forget_address(host, None);
            }
            Disk::OldGeneration => self.host_mut(host).lose_generation(),
            Disk::Restored => self.restore_backup(host),
            Disk::NoTables => self.lose_tables(host, self.oracle.specs.is_removed(self.node_id(host))),
            Disk::Wiped => {
                self.lose_tables(host, true);
                let mut node_id = [0; 16];
                let name = format!("{host}-{}", self.host(host).process());
                self.cluster.rng().named(Purpose::Names, &name).fill_bytes(&mut node_id);
                let node_id = NodeId::from_bytes(node_id);
                let member = self.oracle.members.add(node_id, host);
                self.checks.add_owner(host);
                self.host_mut(host).wipe(member, node_id);
                self.forget_address(host, None);
                self.issue_first_certificate(host);
            }
        }
    }

    /// Replaces the generation on the disk of `host`, and the offset of its wall clock, before its next start.
    pub fn set_old_state(&mut self, host: HostId, generation: u64, skew_ms: i64) {
        self.host_mut(host).set_old_state(generation, skew_ms);
    }

    /// Starts the node on `host`.
    pub fn start(&mut self, host: HostId) {
        if self.host(host).process() == 0 && !self.oracle.endpoints.is_ambiguous(self.owner(host)) {
            self.issue_first_certificate(host);
        }
        self.admit(host);
        let node = self.new_node(host);
        self.run_node(host, node);
    }

    fn new_node(&mut self, id: HostId) -> NodeUnderTest {
        self.log(id, || "starts".to_owned());
        let now_us = self.now_us();
        self.host_mut(id).begin_process(now_us);
        let host = self.host(id);
        self.cluster.new_node(id, host, host.now(now_us), self.hosts.count())
    }

    fn run_node(&mut self, host: HostId, node: NodeUnderTest) {
        self.note_start_of_tables(host, &node);
        let view = self.first_view(host, &node);
        self.hosts.run_node(host, node);
        self.start_witness(host);
        self.open_stream(host);
        self.follow_start(host, view);
        self.judge_start(host);
        self.note_moment(host, Moment::Started);
        self.schedule_renewal(host, RENEW_US);
        self.schedule_timer(host);
        self.look_at_ports_after_boot(host);
        // A node that forgets a member also forgets its address, unless that is a seed.
        if self.cluster.config().forget_after.is_some() {
            let seeds = self.host(host).contacts().to_vec();
            self.command(host, Command::Seeds(seeds));
        }
    }

    /// Starts nodes that know each other already, as if each had synchronized with all others. This saves the time to form
    /// a large cluster. Plain foca cannot do this: its nodes get all addresses instead.
    pub fn start_preformed(&mut self, ids: &[HostId]) {
        let mut nodes: Vec<_> = ids.iter().map(|id| (*id, self.new_node(*id))).collect();
        let own = nodes.iter().filter(|(_, node)| node.gossipd().is_some());
        let rows: Vec<_> =
            own.flat_map(|(id, node)| node.members().into_iter().map(|own| (*id, Arc::new(Row::from(&own))))).collect();
        let now_us = self.now_us();
        let entries = |node: &Node| node.member_entries(Now { mono: Instant::from_micros(now_us), unix_ms: 0 });
        let entries = nodes.iter().filter_map(|(_, node)| node.gossipd()).flat_map(entries).collect();
        if let Ok(cluster) = PreformedCluster::new(self.cluster.cache(), entries) {
            let nows: Vec<_> = ids.iter().map(|id| self.host(*id).now(now_us)).collect();
            // The nodes are independent here, so the order does not matter.
            nodes.par_iter_mut().zip(nows).for_each(|((_, node), now)| {
                if let Some(node) = node.gossipd_mut() {
                    node.join_preformed(now, &cluster);
                }
            });
        }
        nodes.into_iter().for_each(|(id, node)| self.run_node(id, node));
        self.note_preformed(&rows);
    }

    /// The node on `host` leaves the cluster. Its process ends when the leave is done.
    pub fn leave(&mut self, host: HostId) {
        self.log(host, || "leaves".to_owned());
        if let Some(identity) = self.host(host).identity() {
            let member = self.host(host).member();
            self.oracle.members.leave(member, identity.generation);
        }
        self.note_goodbye(host, 0);
        self.command(host, Command::Leave);
    }

    /// The node on `host` announces a maintenance window. Its process ends when that is done, or soon after.
    pub fn announce_maintenance(&mut self, host: HostId, seconds: u16) {
        self.log(host, || format!("announces {seconds} s of maintenance"));
        if let Some(identity) = self.host(host).identity() {
            let member = self.host(host).member();
            self.oracle.members.announce_maintenance(member, identity.generation);
        }
        let process = self.host(host).process();
        self.schedule(self.now_us() + MAINTENANCE_DELAY_US, SimEvent::EndMaintenance { host, process });
        self.note_goodbye(host, seconds);
        self.command(host, Command::Maintenance(seconds));
    }

    /// The node on `host` announces that its machine shuts down. Its process goes on.
    pub fn announce_shutdown(&mut self, host: HostId) {
        self.log(host, || "announces a shutdown".to_owned());
        self.note_shutdown(host);
        self.command(host, Command::Shutdown);
    }

    /// The host gets a new address, and its node is told.
    pub fn change_address(&mut self, host: HostId) {
        let addr: SocketAddr = self.hosts.assign_new_address(host);
        self.log(host, || format!("moves to {addr}"));
        self.command(host, Command::ChangeAddress(addr));
    }

    // ---- faults of a host ----------------------------------------------------------------------------------------

    /// Stops the process (SIGSTOP).
    pub fn pause(&mut self, host: HostId) {
        self.log(host, || "is paused".to_owned());
        self.host_mut(host).pause();
    }

    /// Continues the process (SIGCONT): it handles waiting inputs first, then timers.
    pub fn resume(&mut self, host: HostId) {
        if self.host_mut(host).resume() {
            self.log(host, || "continues".to_owned());
            let process = self.host(host).process();
            self.turn(host, process);
            self.finish_writes(host);
        }
    }

    /// The whole machines stand still, until [`World::thaw`] names the same fault.
    pub fn freeze(&mut self, hosts: &[HostId], fault: u64) {
        let from = hosts.iter().map(|host| host.index()).collect();
        let path = Path { from, to: (0..self.hosts.count()).collect(), both: true, ..Path::default() };
        self.begin_net_fault(fault, &path, Effect::Cut);
        for host in hosts {
            self.pause(*host);
        }
    }

    /// The machines go on. Their clocks have followed the time.
    pub fn thaw(&mut self, hosts: &[HostId], fault: u64) {
        self.end_net_fault(fault);
        for host in hosts {
            self.resume(*host);
        }
    }

    /// Sets the time that the node on `host` needs for each input.
    pub fn slow(&mut self, host: HostId, service_us: u64) {
        self.host_mut(host).set_service_time(service_us);
    }

    /// Sets the size of the receive buffer.
    pub fn set_buffer(&mut self, host: HostId, bytes: usize) {
        self.host_mut(host).set_buffer(bytes);
    }

    /// Sets or removes a bandwidth limit for outgoing datagrams.
    pub fn throttle(&mut self, host: HostId, bytes_per_s: Option<u64>) {
        self.host_mut(host).throttle(bytes_per_s);
    }

    /// Sets the offset and the drift of the wall clock.
    pub fn set_clock(&mut self, host: HostId, skew_ms: i64, drift_ppm: i64) {
        let now_us = self.now_us();
        self.host_mut(host).set_clock(now_us, skew_ms, drift_ppm);
    }

    /// Notes which fault of a kind affects `host`, so that its effects are counted.
    pub(crate) fn set_fault(&mut self, host: HostId, kind: HostFault, fault: Option<u64>) {
        self.host_mut(host).set_fault(kind, fault);
    }

    /// A fault begins to affect `host`, which is no longer healthy.
    pub(crate) fn begin_fault(&mut self, host: HostId) {
        self.host_mut(host).begin_fault();
    }

    /// A fault no longer affects `host`.
    pub(crate) fn end_fault(&mut self, host: HostId) {
        let now_us = self.now_us();
        self.host_mut(host).end_fault(now_us);
    }

    // ---- faults of the network -----------------------------------------------------------------------------------

    /// Drops all packets from any of `from` to any of `to`. Returns the id for [`World::heal`].
    pub fn cut(&mut self, from: &[HostId], to: &[HostId]) -> u64 {
        self.cut_paths(from, to, false)
    }

    /// Drops all packets in both directions. Returns the id for [`World::heal`].
    pub fn split(&mut self, one: &[HostId], other: &[HostId]) -> u64 {
        self.cut_paths(one, other, true)
    }

    /// Drops only the datagrams from any of `from` to any of `to`. Returns the id for [`World::heal`].
    pub fn cut_udp(&mut self, from: &[HostId], to: &[HostId]) -> u64 {
        let [from, to] = [from, to].map(|hosts| hosts.iter().map(|host| host.index()).collect());
        let id = self.net.next_manual_id();
        self.begin_net_fault(id, &Path { from, to, udp_only: true, ..Path::default() }, Effect::Cut);
        id
    }

    fn cut_paths(&mut self, from: &[HostId], to: &[HostId], both: bool) -> u64 {
        let [from, to] = [from, to].map(|hosts| hosts.iter().map(|host| host.index()).collect());
        let id = self.net.next_manual_id();
        self.begin_net_fault(id, &Path { from, to, both, ..Path::default() }, Effect::Cut);
        id
    }

    /// Ends a cut.
    pub fn heal(&mut self, cut: u64) {
        self.end_net_fault(cut);
    }

    pub(crate) fn begin_net_fault(&mut self, id: u64, path: &Path, effect: Effect) {
        self.net.begin(self.cluster.rng(), id, path, effect);
    }

    pub(crate) fn end_net_fault(&mut self, id: u64) {
        self.net.end(id, self.now_us());
    }
}
