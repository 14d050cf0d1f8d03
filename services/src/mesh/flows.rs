//! UDP flows that the kernel tracks, and that lead to tasks that are gone. A client that sends all the time would keep its flow for ever.
//!
//! A list of flows walks through all tracked connections, and any service may take UDP without publishing a port. So the rules note which
//! virtual addresses get UDP, and only the end of a task of these services leads to a list.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use gossipd::record::network::Protocol;

use super::config::{Backends, NetworkConfig, TABLE};
use super::firewall::{BOTH_MARKS, MARK, WITH_UDP, is_to_virtual_address};
use super::flow::Flow;
use super::netlink;
use crate::host::names_link;
use crate::host::tools::run_line;
use crate::model::net::{PublishedPort, only_v4};

#[derive(Debug, Default)]
pub(super) struct Flows {
    /// The virtual addresses with flows in the last list. The set [`WITH_UDP`] has those of all later flows. None: the set is younger than the list.
    listed: Option<BTreeSet<IpAddr>>,
}

impl Flows {
    /// The table was written anew, with an empty set.
    pub(super) fn reset(&mut self) {
        self.listed = None;
    }

    /// Deletes UDP flows that lead elsewhere than new flows, so that the next packet of a client reaches a task. `before`: none if the agent
    /// does not know what the kernel had.
    pub(super) fn forget_stale(&mut self, before: Option<&NetworkConfig>, after: &NetworkConfig) {
        for ((protocol, port), backends) in &after.published {
            let old = || before.and_then(|config| config.published.get(&(*protocol, *port)));
            if *protocol == Protocol::Udp && old() != Some(backends) {
                forget_flows(*port, backends, &after.kept);
            }
        }

        let Some(subnet) = after.subnet() else { return };
        let filter = match before.filter(|before| before.services.keys().eq(after.services.keys())) {
            // A flow from before its address had a rule has no mark.
            None => String::new(),
            // The kernel applies this filter itself.
            Some(before) if self.may_have_lost_task(before, after) => format!(" --mark {MARK}/{BOTH_MARKS}"),
            Some(_) => return,
        };
        let Ok(listed) = run_line(&format!("conntrack -L -p udp --orig-src {subnet}{filter}")) else { return };
        let flows = listed.lines().filter_map(Flow::parse).filter(|flow| is_to_virtual_address(flow.mark));
        self.listed = Some(flows.map(|flow| flow.asked).collect());
        for (asked, target) in stale_flows_of_services(&listed, after) {
            // Fails if there is no such flow any more.
            let _ = run_line(&format!("conntrack -D -p udp --orig-dst {asked} --reply-src {target}"));
        }
    }

    /// Whether a flow may have lost its task. Both configurations have the same virtual addresses.
    fn may_have_lost_task(&self, before: &NetworkConfig, after: &NetworkConfig) -> bool {
        let may_have_flows = |address: Ipv4Addr| {
            self.listed.as_ref().is_none_or(|listed| listed.contains(&address.into()))
                || !netlink::lacks(TABLE, WITH_UDP, address)
        };
        let mut services = before.services.iter().zip(after.services.values());
        services.any(|((address, old), new)| old != new && !old.all.is_subset(&new.all) && may_have_flows(*address))
    }
}

/// The listed flows to a virtual address that lead to none of its tasks: that address, and their target.
fn stale_flows_of_services(listed: &str, config: &NetworkConfig) -> BTreeSet<(IpAddr, IpAddr)> {
    let is_stale = |flow: &Flow| match only_v4(flow.asked).and_then(|asked| config.services.get(&asked)) {
        Some(backends) => !backends.all.contains(&SocketAddr::new(flow.target.ip(), 0)),
        None => is_to_virtual_address(flow.mark),
    };
    listed.lines().filter_map(Flow::parse).filter(is_stale).map(|flow| (flow.asked, flow.target.ip())).collect()
}

/// Deletes the flows of a published UDP port that lead to no present task, or to one from an address without the port. A client that
/// sends all the time would keep them for ever: those to a task that is gone, and those from before the port was published.
fn forget_flows(port: u16, backends: &Backends, kept: &BTreeSet<(Ipv4Addr, PublishedPort)>) {
    let flows = run_line(&format!("conntrack -L -p udp --orig-port-dst {port}")).unwrap_or_default();
    // Flows to other machines pass this one: it asks name servers, for example.
    let is_here = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    let is_kept = |address: IpAddr| kept.iter().any(|(own, key)| *own == address && *key == (Protocol::Udp, port));
    let is_published = |address: IpAddr| is_here(address).then(|| !is_kept(address) && backends.answer_at(address));
    for (address, _) in stale_flows(&flows, &backends.all, is_published) {
        if address == names_link::ADDRESS || address == names_link::SOCKETS {
            continue;
        }
        // Flows from other nodes to a task here keep their way back: they are not translated on this node.
        let end = if is_here(address) { "reply-src" } else { "dst-nat" };
        let _ = run_line(&format!("conntrack -D -p udp --orig-port-dst {port} --{end} {address}"));
    }
}

/// The targets of listed flows that lead elsewhere than new ones: address and port. `is_published`: whether an address has the published
/// port; none: it is one of another machine.
fn stale_flows(
    listed: &str,
    tasks: &BTreeSet<SocketAddr>,
    is_published: impl Fn(IpAddr) -> Option<bool>,
) -> BTreeSet<(IpAddr, u16)> {
    let stale = |flow: Flow| {
        (tasks.contains(&flow.target) != is_published(flow.asked)?).then_some((flow.target.ip(), flow.target.port()))
    };
    listed.lines().filter_map(Flow::parse).filter_map(stale).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn flows_of_a_virtual_address_to_none_of_its_tasks_are_stale() {
        let backends = Backends { all: ["10.210.2.2:0".parse().unwrap()].into(), ..Backends::default() };
        let config =
            NetworkConfig { services: [([10, 211, 0, 7].into(), backends.into())].into(), ..NetworkConfig::default() };
        for (asked, target, mark, is_stale) in [
            ("10.211.0.7", "10.210.2.2", 0x0800_0000, false),
            ("10.211.0.7", "10.210.2.3", 0x0800_0000, true),
            // From before the address had a rule.
            ("10.211.0.7", "10.211.0.7", 0, true),
            // Of a service that is removed.
            ("10.211.0.8", "10.210.2.2", 0x0800_0000, true),
            ("10.130.0.1", "10.210.2.3", 0x0c00_0000, false),
            ("9.9.9.9", "9.9.9.9", 0, false),
        ] {
            let line = format!(
                "udp 17 29 src=10.210.1.2 dst={asked} sport=1 dport=2 src={target} dst=10.210.1.2 sport=2 dport=1 mark={mark}"
            );
            assert_eq!(stale_flows_of_services(&line, &config).len(), usize::from(is_stale), "{line}");
        }
    }

    #[test]
    fn flows_to_no_present_task_or_from_an_address_without_the_port_are_stale() {
        let flow_to = |asked: &str, target: &str| {
            format!(
                "udp      17 29 src=10.130.0.9 dst={asked} sport=40000 dport=8080 src={target} dst=10.130.0.9 sport=80 dport=40000 mark=0 use=1\n"
            )
        };
        let flow = |target: &str| flow_to("10.130.0.1", target);
        let others = flow_to("9.9.9.9", "9.9.9.9") + &flow_to("127.0.0.53", "127.0.0.53");
        let listed = flow("10.210.1.2") + &flow("10.210.2.2") + &flow("10.130.0.1") + &others;
        let tasks = ["10.210.1.2:80".parse().unwrap()].into();
        let stale = |has_port: bool| {
            stale_flows(&listed, &tasks, |address| (address == IpAddr::from([10, 130, 0, 1])).then_some(has_port))
        };
        assert_eq!(stale(true), [([10, 130, 0, 1].into(), 80), ([10, 210, 2, 2].into(), 80)].into());
        assert_eq!(stale(false), [([10, 210, 1, 2].into(), 80)].into());
    }
}
