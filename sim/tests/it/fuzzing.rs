//! The fuzz targets with random changes of valid messages.

use gossip_sim::fuzzing;
use gossipd::record::NodeId;
use gossipd::record::spec::{Hlc, Timestamp};
use gossipd::wire::endpoint_delta::{EndpointRequest, RingRange};
use gossipd::wire::packet::{ProbeMessage, Writer};
use gossipd::wire::rpc::Request;
use gossipd::wire::spec_broadcast::SpecHave;
use rand::rngs::ChaCha12Rng;
use rand::{RngExt, SeedableRng};

/// Valid messages, of the kinds that `messages_of_a_member` tells apart.
fn valid_messages() -> Vec<(u8, Vec<u8>)> {
    let payload = |write: &dyn Fn(&mut Writer) -> bool| {
        let mut writer = Writer::new(1_000);
        assert!(write(&mut writer));
        (0, writer.finish())
    };
    let request = |request: Request| (1, request.to_bytes());
    vec![
        payload(&|writer| {
            writer.probe(&ProbeMessage::Ack { nonce: 5, generation: 1, incarnation: 2, signature: None })
        }),
        payload(&|writer| writer.swim(&[1; 60])),
        payload(&|writer| writer.deltas(&[3; 60])),
        payload(&|writer| writer.spec_want(&[1, u64::MAX]) == 2),
        payload(&|writer| {
            let timestamp = Timestamp { at: Hlc::from_ms(1), signer: NodeId::from_bytes([1; 16]) };
            writer.spec_have(&[SpecHave { slot: 1, timestamp, is_large: true, range: Some(RingRange(1)) }]) == 1
        }),
        request(Request::FetchSpecs { slots: vec![1] }),
        request(Request::Alive { suspicion: None, challenge: Some(1) }),
        request(Request::FetchMeta { owners: Vec::new() }),
        request(Request::Endpoints(EndpointRequest::Compare(Vec::new()))),
        request(Request::Endpoints(EndpointRequest::Fetch { wants: Vec::new(), deltas: Vec::new() })),
        (2, vec![0; 100]),
    ]
}

#[test]
#[ignore = "slow"]
fn changed_messages_cause_no_panic() {
    let mut rng = ChaCha12Rng::from_seed([7; 32]);
    let valid = valid_messages();
    for _ in 0..30 {
        let mut data = Vec::new();
        for _ in 0..20 {
            let (kind, mut content) = valid[rng.random_range(0..valid.len())].clone();
            for _ in 0..rng.random_range(0..4) {
                let at = rng.random_range(0..content.len());
                content[at] = rng.random();
            }
            fuzzing::wire_objects(&content);
            data.push(kind);
            data.extend(u16::try_from(content.len()).unwrap().to_be_bytes());
            if kind != 2 {
                data.extend(content);
            }
        }
        fuzzing::messages_of_a_member(&data);
    }
}
