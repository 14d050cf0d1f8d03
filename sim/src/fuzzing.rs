//! Bodies of fuzz targets for the protocol core. No input may make them panic. A test runs them with random
//! inputs (`sim/tests/it/fuzzing.rs`).

use gossipd::record::{ClusterId, NodeId};
use gossipd::wire::certificate::{Anchors, certified_member};
use gossipd::wire::signed_spec::SignedSpec;
use gossipd::wire::{join_rpc, packet, rpc};

use crate::world::{Setup, World};

/// Time that the cluster needs to form, in microseconds of virtual time.
const FORMED_US: u64 = 2_000_000;
/// Time after the last message, in microseconds: longer than all time-outs of probes.
const AFTERWARDS_US: u64 = 2_000_000;
/// All pauses of an input together, in microseconds. Time alone reaches new code, so a fuzzer would fill its inputs with pauses.
const PAUSES_MAX_US: u64 = 5_000_000;

/// One of three members sends messages with any content to another one, and time passes.
///
/// A message is `kind u8 | length u16 | content`. Kind 0 is the payload of a datagram, kind 1 an RPC request; kind 2 is a
/// pause of as many milliseconds as the length says, up to 5 s in all.
pub fn messages_of_a_member(mut data: &[u8]) {
    let mut world = World::new(Setup::new(1));
    let receiver = world.spawn(&[]);
    let sender = world.spawn(&[receiver]);
    world.spawn(&[receiver]);
    world.run_for(FORMED_US);
    let mut left_us = PAUSES_MAX_US;
    while let Some((&[kind, high, low], rest)) = data.split_first_chunk() {
        let length = u16::from_be_bytes([high, low]);
        let is_pause = kind % 3 == 2;
        let (content, rest) = rest.split_at(if is_pause { 0 } else { rest.len().min(length.into()) });
        match kind % 3 {
            0 => world.send_payload(sender, receiver, content),
            1 => world.send_request(sender, receiver, content),
            _ => {
                let pause_us = left_us.min(u64::from(length) * 1_000);
                left_us -= pause_us;
                world.run_for(pause_us);
            }
        }
        data = rest;
    }
    world.run_for(AFTERWARDS_US);
}

/// Decodes messages, signed objects and certificates.
pub fn wire_objects(data: &[u8]) {
    let cluster = ClusterId::from_bytes([1; 16]);
    let anchors = Anchors::new(&[data]);
    if let Ok(sections) = packet::sections(data) {
        for section in sections {
            match section {
                packet::Section::Meta(metas) => metas.iter().for_each(|meta| drop(meta.meta())),
                packet::Section::SpecBroadcasts(specs) => specs.iter().for_each(|spec| drop(spec.entry())),
                _ => {}
            }
        }
    }
    if let (Ok(spec), Ok(anchors)) = (SignedSpec::from_bytes(data), &anchors) {
        let _ = (spec.entry(), spec.verify(cluster, anchors, NodeId::from_bytes([1; 16])).is_ok());
    }
    let _ = certified_member(data);
    let _ = (rpc::Request::from_bytes(data).is_ok(), rpc::Reply::from_bytes(data).is_ok());
    let _ = (join_rpc::Request::from_bytes(data).is_ok(), join_rpc::Reply::from_bytes(data).is_ok());
}
