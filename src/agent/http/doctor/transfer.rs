//! Tests a transfer of several full TCP segments in each direction. The other tests of a connection fit into one segment.

use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{Finding, FindingCode, PeerCheck, Severity};
use gossipd_core::node::{DATAGRAM_BYTES_FLOOR, RpcError};
use gossipd_core::wire::rpc::Request;
use rustls::ClientConfig;

use super::hosts::all;
use crate::agent::net::tcp::{Connection, Topic};

/// Ids in the request: 8 KB. The answer has the metadata of the node for each of the first 16.
const IDS: usize = 512;
/// Members that are tested at the same time.
const AT_ONCE: usize = 8;
/// Findings after which the test ends. Each costs the whole timeout, and more of them would tell nothing new.
const FINDINGS_MAX: usize = 3;

/// The findings about these members, whose other tests have passed.
pub(super) async fn test(peers: &[PeerCheck], config: &Arc<ClientConfig>, timeout: Duration) -> Vec<Finding> {
    let mut findings = Vec::new();
    for chunk in peers.chunks(AT_ONCE) {
        let tested = all(chunk.to_vec(), |peer| {
            let config = Arc::clone(config);
            async move { stalls(&peer, config, timeout).await.then(|| finding(&peer)) }
        });
        findings.extend(tested.await.into_iter().flatten());
        if findings.len() >= FINDINGS_MAX {
            break;
        }
    }
    findings
}

/// Whether the transfer ends in a timeout. Each version answers this request, and changes nothing for it.
async fn stalls(peer: &PeerCheck, config: Arc<ClientConfig>, timeout: Duration) -> bool {
    let request = Request::FetchMeta { owners: vec![peer.id; IDS] }.to_bytes();
    let asked = async { Connection::open(peer.address, config, timeout).await?.ask(Topic::Rpc, &request).await };
    asked.await.is_err_and(|error| error.outcome() == RpcError::Unresponsive)
}

fn finding(peer: &PeerCheck) -> Finding {
    let name = peer.hostname.clone().unwrap_or_else(|| peer.id.to_string());
    Finding::new(
        FindingCode::TransferStalls,
        Severity::Problem,
        format!(
            "a small request to {name} is answered over TCP, and a large transfer stalls: the way drops large packets"
        ),
        remedy(),
    )
    .of_peer(peer.id)
}

/// What helps against a way that drops large TCP packets.
pub(super) fn remedy() -> String {
    format!(
        "correct the MTU on the way, or lower protocol.datagram_bytes_max on all nodes (down to {DATAGRAM_BYTES_FLOOR}): since gossipd 0.8.0 it limits TCP, too"
    )
}
