//! What `status` says about the encryption of this node's tunnels. A plain pair is no finding, so an upgrade pages nobody.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use gossipd_core::reserved::{BLOCKED_LABEL, GATEWAY, OFFER_LABEL, SEALED_LABEL, Sealed, TunnelOffer};
use serde::Serialize;

use crate::api::{Endpoint, Member};
use crate::names::{NAMED_MAX, first_names};
use crate::record::Status;

#[derive(Debug, Serialize)]
pub(crate) struct Tunnels {
    /// The number of nodes with which all traffic is encrypted.
    encrypted: usize,
    /// This node encrypts with `wireguard-go`.
    userspace: bool,
    plain: Vec<Plain>,
}

/// Nodes with which some traffic is plain.
#[derive(Debug, Serialize)]
struct Plain {
    nodes: Vec<String>,
    why: String,
}

/// The endpoint in which the services agent of a node describes its tunnels.
#[derive(Clone, Copy)]
struct Gateway<'a>(&'a Endpoint);

impl Gateway<'_> {
    fn offer(self) -> Option<TunnelOffer> {
        self.0.labels.get(OFFER_LABEL).map(|word| TunnelOffer::of_word(word))
    }

    fn has_signed_for(self, other: Self) -> bool {
        let address = other.0.addresses.first().and_then(|address| address.split('/').next()?.parse().ok());
        let sealed = self.0.labels.get(SEALED_LABEL).map(|text| Sealed::parse(text));
        sealed.zip(address).is_some_and(|(sealed, address): (_, Ipv4Addr)| sealed.has(address))
    }

    /// Why its pairs are plain. `place`: `here` or `there`.
    fn obstacle(self, place: &str) -> Option<String> {
        let blockage = self.0.labels.get(BLOCKED_LABEL).map(|text| format!("{place}: {text}"));
        Some(match self.offer() {
            None => format!("the services agent {place} is older than 0.12.0, or has --encrypted"),
            Some(TunnelOffer::Off) => format!("the services agent {place} has --plain-tunnels"),
            Some(TunnelOffer::Unavailable) => {
                blockage.unwrap_or_else(|| format!("the kernel {place} has no WireGuard"))
            }
            Some(TunnelOffer::PortInUse) => {
                format!("another program {place} has a UDP port that encryption needs, by default 4788 or 4791")
            }
            Some(TunnelOffer::SmallMtu) => {
                format!("the MTU {place} is too small: an encrypted tunnel would not carry packets of 1280 bytes")
            }
            Some(TunnelOffer::Kernel | TunnelOffer::Userspace) => blockage?,
        })
    }
}

impl Tunnels {
    /// None: this node has no tunnels whose pairs could be plain.
    pub(crate) fn of(members: &[Member], endpoints: &[Endpoint]) -> Option<Self> {
        let gateways = endpoints.iter().filter(|endpoint| endpoint.task.as_deref() == Some(GATEWAY));
        let gateways: BTreeMap<_, _> = gateways.map(|endpoint| (endpoint.node, Gateway(endpoint))).collect();
        let own = *gateways.get(&members.iter().find(|member| member.is_self)?.id)?;
        let userspace = own.offer()? == TunnelOffer::Userspace;

        let mut encrypted = 0;
        let mut plain = BTreeMap::<String, Vec<String>>::new();
        for member in members.iter().filter(|member| !member.is_self && member.status != Status::Left) {
            let Some(peer) = gateways.get(&member.id).copied() else { continue };
            if own.has_signed_for(peer) && peer.has_signed_for(own) {
                encrypted += 1;
                continue;
            }
            let why = own.obstacle("here").or_else(|| peer.obstacle("there"));
            let why = why.unwrap_or_else(|| "no probe of full size has passed through WireGuard yet".to_owned());
            plain.entry(why).or_default().push(member.hostname.clone().unwrap_or_else(|| member.id.to_string()));
        }
        let plain = Vec::from_iter(plain.into_iter().map(|(why, nodes)| Plain { nodes, why }));
        (encrypted > 0 || !plain.is_empty()).then_some(Self { encrypted, userspace, plain })
    }

    /// Each with its name.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let all = self.encrypted + self.plain.iter().map(|plain| plain.nodes.len()).sum::<usize>();
        let how = if self.userspace { " (by wireguard-go, which takes much more CPU than the kernel)" } else { "" };
        let plain = self
            .plain
            .iter()
            .map(|Plain { nodes, why }| ("Plain:", format!("{} ({why})", first_names(nodes, NAMED_MAX))));
        std::iter::once(("Tunnels:", format!("{} of {all} encrypted{how}", self.encrypted))).chain(plain).collect()
    }
}
