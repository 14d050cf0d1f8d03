//! UDP flows that the kernel tracks, and that lead to tasks that are gone. A client that sends all the time would keep its flow for ever.
//!
//! A list of flows walks through all tracked connections, and any service may take UDP without publishing a port. So the rules note which
//! virtual addresses get UDP, and only the end of a task of these services leads to a list.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use gossipd::record::network::Protocol;

use super::config::{NetworkConfig, TABLE};
use super::firewall::{WITH_UDP, is_to_virtual_address};
use super::flow::Flow;
use super::netlink;
use crate::host::names_link;
use crate::model::net::only_v4;

/// Which flows to virtual addresses may be stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suspects {
    Marked,
    /// A flow from before its address had a rule has no mark.
    All,
}

#[derive(Debug, Default)]
pub(super) struct Flows {
    /// The virtual addresses with flows in the last list. The set [`WITH_UDP`] has those of all later flows. None: the set is younger than the list.
    pub(super) listed: Option<BTreeSet<IpAddr>>,
}

impl Flows {
    /// Which flows to virtual addresses may lead elsewhere than new flows. `before`: none if the agent does not know what the kernel had.
    pub(super) fn suspects(&self, before: Option<&NetworkConfig>, after: &NetworkConfig) -> Option<Suspects> {
        match before.filter(|before| after.services.keys().all(|address| before.services.contains_key(address))) {
            None => Some(Suspects::All),
            Some(before) => self.may_have_lost_task(before, after).then_some(Suspects::Marked),
        }
    }

    /// Whether a flow may have lost its task. A removed service has lost all of its tasks.
    fn may_have_lost_task(&self, before: &NetworkConfig, after: &NetworkConfig) -> bool {
        let may_have_flows = |address: Ipv4Addr| {
            self.listed.as_ref().is_none_or(|listed| listed.contains(&address.into()))
                || !netlink::lacks(TABLE, WITH_UDP, address)
        };
        before.services.iter().any(|(address, old)| {
            let new = after.services.get(address);
            let has_lost = new.map_or(!old.all.is_empty(), |new| old != new && !old.all.is_subset(&new.all));
            has_lost && may_have_flows(*address)
        })
    }
}

/// The published UDP ports whose flows may lead elsewhere than new flows.
pub(super) fn changed_ports(before: Option<&NetworkConfig>, after: &NetworkConfig) -> BTreeSet<u16> {
    let udp = after.published.iter().filter(|((protocol, _), _)| *protocol == Protocol::Udp);
    let changed = udp.filter(|(port, backends)| before.and_then(|config| config.published.get(port)) != Some(backends));
    changed.map(|((_, port), _)| *port).collect()
}

/// Whether a flow goes to a virtual address, and leads to none of its tasks.
pub(super) fn is_stale_at_service(flow: &Flow, config: &NetworkConfig) -> bool {
    match only_v4(flow.asked.ip()).and_then(|asked| config.services.get(&asked)) {
        Some(backends) => !backends.all.contains(&SocketAddr::new(flow.target.ip(), 0)),
        None => is_to_virtual_address(flow.mark),
    }
}

/// Whether a flow to an address of this machine, and to a published port, leads elsewhere than new flows: to a task that is gone, to no task
/// as it is from before the port was published, or to a task although its address does not have the port.
pub(super) fn is_stale_at_port(flow: &Flow, config: &NetworkConfig) -> bool {
    let (address, port) = (flow.asked.ip(), (Protocol::Udp, flow.asked.port()));
    let Some(backends) = config.published.get(&port) else { return false };
    let is_kept = only_v4(address).is_some_and(|address| config.kept.contains(&(address, port)));
    let is_for_names = [names_link::ADDRESS, names_link::SOCKETS].map(IpAddr::from).contains(&flow.target.ip());
    backends.all.contains(&flow.target) != (!is_kept && backends.answer_at(address)) && !is_for_names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::config::Backends;

    fn flow(asked: &str, target: &str, mark: u32) -> Flow {
        let [asked, target] = [asked, target].map(|end| end.parse().unwrap());
        Flow { protocol: 17, client: [10, 210, 1, 2].into(), asked, target, mark, is_unaccepted: false }
    }

    #[test]
    fn removed_service_needs_a_list_only_if_it_had_tasks_and_a_new_service_always_does() {
        let config = |services: &[(u8, &[&str])]| {
            let services = services.iter().map(|(number, tasks)| {
                let all = tasks.iter().map(|task| task.parse().unwrap()).collect();
                ([10, 211, 0, *number].into(), Backends { all, ..Backends::default() }.into())
            });
            NetworkConfig { services: services.collect(), ..NetworkConfig::default() }
        };
        let (web, idle, new) = ((1, &["10.210.2.2:0"][..]), (2, &[][..]), (3, &[][..]));
        for (after, expected) in [
            (&[web, idle][..], None),
            (&[web], None),
            (&[idle], Some(Suspects::Marked)),
            (&[(1, &[])], Some(Suspects::Marked)),
            (&[web, new], Some(Suspects::All)),
        ] {
            assert_eq!(Flows::default().suspects(Some(&config(&[web, idle])), &config(after)), expected, "{after:?}");
        }
    }

    #[test]
    fn flows_of_a_virtual_address_to_none_of_its_tasks_are_stale() {
        let backends = Backends { all: ["10.210.2.2:0".parse().unwrap()].into(), ..Backends::default() };
        let config =
            NetworkConfig { services: [([10, 211, 0, 7].into(), backends.into())].into(), ..NetworkConfig::default() };
        for (asked, target, mark, is_stale) in [
            ("10.211.0.7:2", "10.210.2.2:2", 0x0800_0000, false),
            ("10.211.0.7:2", "10.210.2.3:2", 0x0800_0000, true),
            // From before the address had a rule.
            ("10.211.0.7:2", "10.211.0.7:2", 0, true),
            // Of a service that is removed.
            ("10.211.0.8:2", "10.210.2.2:2", 0x0800_0000, true),
            ("10.130.0.1:2", "10.210.2.3:2", 0x0c00_0000, false),
            ("9.9.9.9:2", "9.9.9.9:2", 0, false),
        ] {
            assert_eq!(is_stale_at_service(&flow(asked, target, mark), &config), is_stale, "{asked} {target}");
        }
    }

    #[test]
    fn flows_to_no_present_task_or_from_an_address_without_the_port_are_stale() {
        let (port, backends) = ((Protocol::Udp, 8080), Backends::default());
        let backends = Backends { all: ["10.210.1.2:80".parse().unwrap()].into(), ..backends };
        let with_port = NetworkConfig { published: [(port, backends.into())].into(), ..NetworkConfig::default() };
        let without_port = NetworkConfig { kept: [([10, 130, 0, 1].into(), port)].into(), ..with_port.clone() };
        for (target, expected) in [
            ("10.210.1.2:80", [false, true]),
            ("10.210.2.2:80", [true, false]),
            ("10.130.0.1:8080", [true, false]),
            ("192.0.0.53:53", [false, false]),
        ] {
            let flow = flow("10.130.0.1:8080", target, 0);
            assert_eq!([&with_port, &without_port].map(|config| is_stale_at_port(&flow, config)), expected, "{target}");
        }
    }
}
