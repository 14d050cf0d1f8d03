//! gossipd's protocol core between the stand-ins. It decides which members are up, whether a node is isolated, and when news arrives.
//!
//! Each stand-in numbers the states of its own table, and writes the latest number as an endpoint. Another stand-in gets that state
//! when its core has the number. Registers do not travel, so a story writes no spec meanwhile.

use std::time::Duration;

use gossip_sim::scenario::write_workload::{NETWORK, network_id};
use gossip_sim::{HostId, Setup, World as Cores};
use gossipd::record::Status;
use gossipd::record::network::{Endpoint, EndpointId};
use gossipd_core::node::{Degraded, Write};
use tokio::time::sleep;

use super::{Gossipd, Table, set_down};
use crate::simulation::{Shared, TICK, World};

struct Protocol {
    cores: Cores,
    /// By machine.
    hosts: Vec<HostId>,
    /// By machine: all states that its table has had.
    states: Vec<Vec<Table>>,
    partition: Option<u64>,
}

impl Protocol {
    fn new(seed: u64, world: &World) -> Self {
        let machines = world.machines.len();
        let mut setup = Setup::new(seed);
        // The rounds of probes take the rest of that time.
        setup.node.late_answer = world.machines[0].gossipd.down_after.saturating_sub(Duration::from_millis(500));
        let mut cores = Cores::new(setup);
        let hosts = Vec::from_iter((0..machines).map(|_| cores.add(0)));
        for host in &hosts {
            cores.set_contacts(*host, &hosts);
            cores.set_manager(*host);
            cores.attach_before_start(*host);
            cores.start(*host);
            cores.run_for(1_000);
        }
        cores.run_until(60_000_000, Cores::has_converged).unwrap();
        Self { cores, hosts, states: vec![Vec::new(); machines], partition: None }
    }

    fn tick(&mut self, world: &mut World) {
        let [left, right] = [0, 1]
            .map(|side| Vec::from_iter(world.all().filter(|n| world.machines[*n].side == side).map(|n| self.hosts[n])));
        if right.is_empty() {
            self.partition.take().into_iter().for_each(|partition| self.cores.heal(partition));
        } else if self.partition.is_none() {
            self.partition = Some(self.cores.split(&left, &right));
        }
        world.machines.iter().for_each(|machine| self.send(&machine.gossipd));
        self.cores.run_for(TICK.as_micros().try_into().unwrap());
        world.machines.iter_mut().for_each(|machine| self.receive(&mut machine.gossipd));
    }

    fn send(&mut self, daemon: &Gossipd) {
        let (own, states) = (&daemon.known.tables[daemon.me], &mut self.states[daemon.me]);
        if states.last().is_none_or(|last| last.version < own.version) {
            let number = Endpoint { task: Some(states.len().to_string()), ..Endpoint::default() };
            let endpoints = vec![(EndpointId::from_bytes([1; 16]), Some(number))];
            self.cores.write(self.hosts[daemon.me], 0, Write::Set { network: network_id(NETWORK), endpoints });
            states.push(own.clone());
        }
    }

    fn receive(&self, daemon: &mut Gossipd) {
        let core = self.cores.node(self.hosts[daemon.me]).unwrap();
        let machine_of = |id| self.hosts.iter().position(|host| self.cores.node_id(*host) == id).unwrap();
        let ahead_ms = daemon.clock_ahead_ms;
        for listed in core.members() {
            daemon.change_member(machine_of(listed.swim.identity.id), |member| match listed.status {
                Status::Down if member.status != Status::Down => set_down(member, ahead_ms),
                status => member.status = status,
            });
        }
        for (name, body) in core.endpoints().endpoints(network_id(NETWORK)) {
            let (owner, number) = (machine_of(name.owner), body.endpoint().unwrap().task.unwrap());
            let table = &self.states[owner][number.parse::<usize>().unwrap()];
            if daemon.known.tables[owner].version < table.version {
                daemon.set_table(owner, table);
            }
        }
        daemon.is_isolated = core.health().reasons.contains(&Degraded::Isolated);
        daemon.reader.iter().for_each(|reader| reader.set_standing(daemon.standing()));
    }
}

/// Runs the rest of a story with the real protocol.
pub(in crate::simulation) async fn connect(world: &Shared, seed: u64, story: impl Future<Output = ()>) {
    let mut protocol = Protocol::new(seed, &world.lock());
    world.lock().has_real_protocol = true;
    let ticks = async {
        loop {
            protocol.tick(&mut world.lock());
            sleep(TICK).await;
        }
    };
    tokio::select! {
        biased;
        () = story => {}
        () = ticks => {}
    }
}
