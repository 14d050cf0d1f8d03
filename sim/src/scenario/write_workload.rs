//! Writes of endpoints by their owners: their part of a plan. Each write has its own random stream, so that it does not
//! change when other parts of the plan are removed.
//!
//! What the tables contain is known to `world::oracle::endpoints`.

use std::collections::BTreeMap;

use gossipd::node::Write;
use gossipd::node::endpoints::store::EndpointStore;
use gossipd::record::network::{Cidr, Endpoint, EndpointId, EndpointState, NetworkId, Service};
use gossipd::record::{NodeId, Version};
use gossipd::wire::endpoint_delta::{Delta, Scope};
use gossipd_core::reserved::Failure;
use rand::RngExt;
use rand::rngs::ChaCha12Rng;
use serde::{Deserialize, Serialize};

use crate::world::host::{EPOCH_UNIX_MS, HostId};
use crate::world::rng::RngStreams;

/// The default network.
pub const NETWORK: u8 = 1;
/// The network in which all owners compete for a few addresses: the endpoints of one slot have the same address.
pub(crate) const CONTESTED: u8 = 5;
/// The network `host`, by the first byte of its id.
const HOST: u8 = b'g';
/// The scope number of attachments. Networks have the numbers from 1.
pub(crate) const ATTACHMENTS: u8 = 0;
/// The generation of data that exists before the run.
pub(crate) const BEFORE: u64 = EPOCH_UNIX_MS / 1_000 - 1;
/// One of this many endpoints has an address that other owners use too.
const SHARED: u32 = 32;

/// The cluster of a file with `[[region]]` has formed, and its nodes get their first endpoints.
pub const FORMED_US: u64 = 3_000_000;
/// The first id of the writes that create the first endpoints of nodes, above all ids of events and of generated faults.
pub(crate) const FIRST_ENDPOINTS_ID: u64 = 1 << 34;
/// Most endpoints of a node after [`WriteKind::Scale`].
pub(crate) const SCALE_MAX: u32 = 16;

/// The kind of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum WriteKind {
    /// Attaches the owner to the network.
    Attach,
    /// Detaches the owner from the network.
    Detach,
    /// From then on, the owner has this many endpoints. All accept traffic.
    Scale {
        /// The number of endpoints.
        count: u32,
    },
    /// Changes some of the owner's endpoints with one delta.
    Endpoints {
        /// The number of endpoints changed.
        count: u32,
        /// The number of endpoints that the owner can have.
        slots: u32,
        /// The percentage of deletions.
        gone_percent: u32,
        /// Additional size of an endpoint, in bytes.
        bytes: u32,
    },
    /// Any write that the API has. `world::promises` judges the answers.
    Mixed {
        /// The number of endpoints that the owner can have.
        slots: u32,
        /// Additional size of an endpoint, in bytes.
        bytes: u32,
        /// The program waits until all members have each write.
        waits: bool,
    },
}

impl WriteKind {
    /// Its name in reports.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Attach => "attach",
            Self::Detach => "detach",
            Self::Scale { .. } => "scale",
            Self::Endpoints { .. } | Self::Mixed { .. } => "endpoints",
        }
    }
}

/// Writes by some owners: all at once, or one after another for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteLoad {
    /// Its id. It selects the random stream, and stays the same when other parts of the plan are removed.
    pub id: u64,
    /// When it begins.
    pub at_us: u64,
    /// When it ends; none: each owner writes once.
    pub until_us: Option<u64>,
    /// Time between two writes.
    pub every_us: u64,
    /// The owners.
    pub by: Vec<usize>,
    /// The network.
    pub network: u8,
    /// The kind of write.
    pub what: WriteKind,
}

impl WriteLoad {
    /// Whether it creates the endpoints that nodes have from the start. That is no event of the file.
    pub const fn is_initial(&self) -> bool {
        self.id >= FIRST_ENDPOINTS_ID
    }

    /// The number and the time of each turn.
    pub fn turns(&self) -> impl Iterator<Item = (u64, u64)> {
        let span_us = self.until_us.map_or(0, |until_us| until_us.saturating_sub(self.at_us));
        let last = span_us.checked_div(self.every_us).unwrap_or(0);
        (0..=last).map(|turn| (turn, self.at_us + turn * self.every_us))
    }

    /// The owners that write in a turn.
    pub fn writers(&self, turn: u64) -> Vec<usize> {
        if self.until_us.is_none() {
            return self.by.clone();
        }
        let place = usize::try_from(turn).unwrap_or_default().checked_rem(self.by.len());
        place.and_then(|place| self.by.get(place)).copied().into_iter().collect()
    }

    /// What `host` writes in a turn.
    pub fn write(&self, rng: RngStreams, turn: u64, host: HostId, vtep: std::net::IpAddr) -> Write {
        let network = network_id(self.network);
        match self.what {
            WriteKind::Attach => Write::Attach { network, name: format!("net{}", self.network), vtep, mac: None },
            WriteKind::Detach => Write::Detach(network),
            WriteKind::Scale { count } => {
                let of_slot = |slot| (endpoint_id(slot), (slot < count).then(|| plain_endpoint(host, slot)));
                Write::Set { network, endpoints: (0..SCALE_MAX).map(of_slot).collect() }
            }
            WriteKind::Endpoints { count, slots, gone_percent, bytes } => {
                let mut rng = rng.for_write(self.id, turn, host);
                let slots = slots.max(1);
                let first = if count >= slots { 0 } else { rng.random_range(0..slots) };
                let of_slot = |slot: u32, rng: &mut ChaCha12Rng| {
                    let is_gone = rng.random_range(0..100) < gone_percent;
                    (endpoint_id(slot), (!is_gone).then(|| endpoint(rng, host, slot, bytes)))
                };
                let endpoints = (first..first + count.min(slots)).map(|slot| of_slot(slot % slots, &mut rng)).collect();
                Write::Set { network, endpoints }
            }
            WriteKind::Mixed { slots, bytes, .. } => {
                let attach = Write::Attach { network, name: format!("net{}", self.network), vtep, mac: None };
                let mut rng = rng.for_write(self.id, turn, host);
                // The first turns attach the owners, so that most later writes are taken.
                let is_first = turn < self.by.len() as u64 && self.network != NETWORK;
                let write = if self.network == CONTESTED {
                    contested_write(&mut rng, slots)
                } else {
                    any_write(&mut rng, (host, network), slots, bytes)
                };
                write.filter(|_| !is_first).unwrap_or(attach)
            }
        }
    }
}

/// A random write; none: an attachment.
fn any_write(rng: &mut ChaCha12Rng, (host, network): (HostId, NetworkId), slots: u32, bytes: u32) -> Option<Write> {
    let slot = rng.random_range(0..slots.max(1));
    let id = endpoint_id(slot);
    let some = |rng: &mut ChaCha12Rng| {
        let of_slot = |slot| {
            let new =
                if rng.random_ratio(1, 8) { plain_endpoint(host, slot) } else { endpoint(rng, host, slot, bytes) };
            (endpoint_id(slot), rng.random_ratio(2, 3).then_some(new))
        };
        (slot..slots).map(of_slot).collect::<Vec<_>>()
    };
    Some(match rng.random_range(0..20_u32) {
        0 | 1 => return None,
        2 => Write::Detach(network),
        3 | 4 => Write::SetState { network, id, state: EndpointState::Disabled },
        5 => Write::SetState { network, id, state: EndpointState::Enabled },
        6..=8 => Write::SetHealth {
            network,
            id,
            failure: rng.random::<bool>().then(|| Failure::reported("refused".to_owned())),
        },
        9 => Write::Replace {
            network,
            endpoints: some(rng).into_iter().filter_map(|(id, new)| Some((id, new?))).collect(),
        },
        10..=14 => Write::Set { network, endpoints: some(rng).into_iter().take(1).collect() },
        _ => Write::Set { network, endpoints: some(rng) },
    })
}

/// A random write in the network [`CONTESTED`]; none: an attachment.
fn contested_write(rng: &mut ChaCha12Rng, slots: u32) -> Option<Write> {
    let (network, slot) = (network_id(CONTESTED), rng.random_range(0..slots.max(1)));
    let id = endpoint_id(slot);
    let [.., slot_low] = slot.to_be_bytes();
    let endpoint = Endpoint {
        addresses: vec![Cidr { addr: [10, 9, 0, slot_low].into(), prefix: 8 }],
        labels: BTreeMap::from([("number".to_owned(), rng.random::<u64>().to_string())]),
        ..Endpoint::default()
    };
    Some(match rng.random_range(0..20_u32) {
        0..=2 => return None,
        3 => Write::Detach(network),
        4..=6 => Write::SetState { network, id, state: EndpointState::Disabled },
        7..=9 => Write::SetState { network, id, state: EndpointState::Enabled },
        10 | 11 => Write::Set { network, endpoints: vec![(id, None)] },
        _ => Write::Set { network, endpoints: vec![(id, Some(endpoint))] },
    })
}

/// The id of a network, by its number.
pub const fn network_id(number: u8) -> NetworkId {
    if number == HOST { NetworkId::HOST } else { NetworkId::from_bytes([number; 16]) }
}

/// The number of a scope: 0 for attachments, or that of the network.
pub(crate) fn scope_number(scope: Scope) -> u8 {
    match scope {
        Scope::Attachments => ATTACHMENTS,
        Scope::Network(network) => network.as_bytes().first().copied().unwrap_or_default(),
    }
}

/// The scope with that number.
pub(crate) const fn scope(number: u8) -> Scope {
    if number == ATTACHMENTS { Scope::Attachments } else { Scope::Network(network_id(number)) }
}

/// The id of an endpoint, by its slot.
pub fn endpoint_id(slot: u32) -> EndpointId {
    let mut bytes = [0; 16];
    bytes.iter_mut().zip(slot.to_be_bytes()).for_each(|(place, byte)| *place = byte);
    EndpointId::from_bytes(bytes)
}

/// The slot of such an id.
pub(crate) fn slot_of(id: EndpointId) -> u32 {
    u32::from_be_bytes(id.as_bytes().first_chunk().copied().unwrap_or_default())
}

/// An enabled endpoint with its own address.
fn plain_endpoint(host: HostId, slot: u32) -> Endpoint {
    let [_, _, high, low] = u32::try_from(host.index()).unwrap_or_default().to_be_bytes();
    let [.., slot_low] = slot.to_be_bytes();
    let addr = [10, 128 | high, low, slot_low];
    Endpoint { addresses: vec![Cidr { addr: addr.into(), prefix: 8 }], ..Endpoint::default() }
}

/// A random endpoint, different each time.
pub fn endpoint(rng: &mut ChaCha12Rng, host: HostId, slot: u32, bytes: u32) -> Endpoint {
    let [_, _, high, low] = u32::try_from(host.index()).unwrap_or_default().to_be_bytes();
    let [.., slot_low] = slot.to_be_bytes();
    let is_shared = rng.random_range(0..SHARED) == 0;
    let addr = if is_shared { [10, 9, 0, slot_low] } else { [10, 128 | high, low, slot_low] };
    let state = [EndpointState::Enabled, EndpointState::Disabled, EndpointState::Unhealthy];
    let state = state.get(rng.random_range(0..3_usize)).copied().unwrap_or_default();
    let size = usize::try_from(bytes).unwrap_or_default();
    let parts =
        (0..size.div_ceil(30_000)).map(|part| (format!("part{part}"), "x".repeat((size - part * 30_000).min(30_000))));
    let number = ("number".to_owned(), rng.random::<u64>().to_string());
    let service =
        Service { id: "web".to_owned(), name: "web".to_owned(), vip_v4: Some([10, 8, 0, 1].into()), vip_v6: None };
    Endpoint {
        service: Some(service),
        task: Some(format!("web.{slot}")),
        state,
        addresses: vec![Cidr { addr: addr.into(), prefix: 8 }],
        labels: BTreeMap::from_iter(parts.chain([number])),
        ..Endpoint::default()
    }
}

/// The delta that attached a node before the run.
pub(crate) fn attachment_before_start(id: NodeId, vtep: std::net::IpAddr) -> Option<Delta> {
    let name = format!("net{NETWORK}");
    let outcome = EndpointStore::new(id).attach(BEFORE, network_id(NETWORK), name, vtep, None).ok()?;
    let step = outcome.deltas.first()?;
    assert!(step.version() > Version::NONE);
    Some((**step).clone())
}
