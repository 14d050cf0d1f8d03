//! Latency and cost of the broadcast of a write between many nodes.

use super::{EPOCH_MS, MS, World, addr, id, net};
use crate::node::endpoints::*;
use crate::node::tests::{drain, first_rpc};
use crate::node::{Event, PacketKind, Peer};
use crate::record::Role;
use crate::record::network::tests::web;
use crate::wire::rpc::Reply;

const WRITES: u64 = 10;

/// All nodes know all members and attachments from the start.
fn preformed(nodes: usize) -> World {
    let mut world = World::new(nodes);
    let attach = |n: usize| {
        let mut store = EndpointStore::new(id(n));
        let outcome = store.attach(EPOCH_MS / 1_000 + 1, net(), "front".to_owned(), addr(n).ip(), None).unwrap();
        (*outcome.deltas[0]).clone()
    };
    let deltas: Vec<_> = (0..nodes).map(attach).collect();
    for (n, delta) in deltas.iter().enumerate() {
        world.disks[n].store(delta, &delta.history);
        world.start(n);
    }
    let members = Some((0..nodes).flat_map(|n| world.node(n).member_entries(world.now())).collect());
    let state = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
    for n in 0..nodes {
        let now = world.now();
        let node = world.node_mut(n);
        node.handle_timeout(now);
        let sync = first_rpc(&drain(node)).unwrap();
        let peer = Peer { id: id(usize::from(n == 0)), role: Role::Worker };
        node.handle_reply(now, sync, Ok((peer, &state)));
        for delta in &deltas {
            let _ = node.endpoints.store_mut().apply(delta.clone());
        }
        while node.poll_effect().is_some() {}
        world.flush(n);
    }
    world
}

/// Latency and cost of [`WRITES`] writes.
struct Measurement {
    /// Microseconds from a write to each node's listeners, in order.
    times_us: Vec<u64>,
    duplicates: u64,
    datagrams: u64,
    bytes: u64,
}

impl Measurement {
    fn time_us(&self, per_mille: usize) -> u64 {
        self.times_us[(self.times_us.len() - 1) * per_mille / 1_000]
    }
}

fn measure(nodes: usize, loss_percent: u32) -> Measurement {
    let mut world = preformed(nodes);
    world.run_for(2_000 * MS);
    world.loss_percent = loss_percent;
    let traffic = |world: &World| -> (u64, u64) {
        let of = world.nodes.iter().flatten().flat_map(|node| node.stats().sent());
        let of = of.filter(|(kind, _)| *kind == PacketKind::Endpoints).map(|(_, traffic)| traffic);
        of.fold((0, 0), |sum, traffic| (sum.0 + traffic.datagrams, sum.1 + traffic.bytes))
    };
    let (duplicates, before) = (world.duplicates(), traffic(&world));
    let mut times_us = Vec::new();
    for write in 0..WRITES {
        world.events.clear();
        let at_us = world.now_us;
        let owner = usize::try_from(write).unwrap() * 7 % nodes;
        world.set(owner, u8::try_from(write).unwrap(), Some(web(5)));
        world.run_for(2_000 * MS);
        // The end of a node's wait for its tables is an event, too.
        let is_write = |event: &Event| matches!(event, Event::Endpoints { has_tables: (None, None), .. });
        let seen = world.events.iter().filter(|(.., event)| is_write(event));
        times_us.extend(seen.map(|(seen_us, ..)| seen_us - at_us));
    }
    times_us.sort_unstable();
    let after = traffic(&world);
    let (datagrams, bytes) = (after.0 - before.0, after.1 - before.1);
    let measured = Measurement { times_us, duplicates: world.duplicates() - duplicates, datagrams, bytes };
    let each = nodes as u64 * WRITES;
    println!(
        "{nodes} nodes, {loss_percent} % loss: {} of {each} deliveries, {:?} us at 50 %, 99 %, 99.9 % and 100 %; for \
         each node and 1,000 writes {} duplicate deltas, {} datagrams, {} bytes",
        measured.times_us.len(),
        [500, 990, 999, 1_000].map(|per_mille| measured.time_us(per_mille)),
        measured.duplicates * 1_000 / each,
        measured.datagrams * 1_000 / each,
        measured.bytes * 1_000 / each,
    );
    measured
}

#[test]
#[ignore = "long"]
fn write_reaches_60_nodes_fast_and_with_few_duplicates() {
    const NODES: usize = 60;
    for (loss_percent, p99_us) in [(0, 5 * MS), (5, 200 * MS)] {
        let measured = measure(NODES, loss_percent);
        assert_eq!(measured.times_us.len() as u64, NODES as u64 * WRITES);
        assert!(measured.time_us(500) <= 10 * MS && measured.time_us(990) <= p99_us);
        assert!(measured.duplicates <= NODES as u64 * WRITES * 3 / 10);
    }
}
