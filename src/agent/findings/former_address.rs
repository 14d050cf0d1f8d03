//! The finding `former-address`: this node has moved to another address, and its interface has the former one, too.

use std::net::{IpAddr, SocketAddr};

use crate::agent::daemon::Daemon;
use crate::agent::member_tasks::address_watch::AddressConfig;
use crate::agent::membership::Membership;
use crate::agent::net::addresses::{Addresses, InterfaceAddr, interface_addrs};
use crate::agent::net::former_addresses::after_move;

/// Two addresses between which the operator has to choose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FormerAddress {
    pub(super) in_use: InterfaceAddr,
    pub(super) former: IpAddr,
    /// The options of `join` that fix the former address.
    pub(super) to_return: String,
    /// The options of `join` that fix the address in use.
    pub(super) to_stay: String,
    /// With this node's own address, `join` needs no other member.
    pub(super) own: SocketAddr,
}

impl FormerAddress {
    pub(super) fn of(daemon: &Daemon, membership: &Membership) -> Option<Self> {
        let stored = membership.trust.stored();
        let now = membership.addresses();
        let config = AddressConfig::of_member(&stored, &daemon.settings).ok().filter(AddressConfig::may_change)?;
        let system = interface_addrs();
        let in_use: Vec<_> = system.iter().filter(|address| now.ips().contains(&address.ip)).cloned().collect();
        // With a full disk, the last move is not stored.
        let former = after_move(&stored.former_addresses, &stored.interfaces, &in_use);
        Self::among(&config, &now, &former, &system)
    }

    /// An IP address that the operator has named is never in doubt.
    fn among(
        config: &AddressConfig,
        now: &Addresses,
        former: &[InterfaceAddr],
        system: &[InterfaceAddr],
    ) -> Option<Self> {
        let following = config.following(now);
        let (in_use, former) = following.iter().find_map(|(_, _, ip)| {
            let in_use = system.iter().find(|address| address.ip == *ip)?;
            let former =
                former.iter().find(|old| old.is_same_place(in_use) && *old != in_use && system.contains(old))?;
            Some((in_use.clone(), former.ip))
        })?;

        // `join` refuses the name of an interface with two addresses, so the remedy replaces it in all options.
        let options = |chosen: IpAddr| {
            let affected = following.iter().filter(|(_, _, ip)| *ip == in_use.ip);
            let words = affected.map(|(option, spec, _)| format!("{option} {}", spec.fixed_at(chosen)));
            words.collect::<Vec<_>>().join(" ")
        };
        let to_return = options(former);
        let to_stay = options(in_use.ip);
        Some(Self { in_use, former, to_return, to_stay, own: now.advertise })
    }

    /// What is wrong, and the remedy.
    pub(super) fn report(&self) -> (String, String) {
        let Self { in_use: InterfaceAddr { name, ip }, former, to_return, to_stay, own } = self;
        let what = format!(
            "this node has moved from {former} to {ip}, and {name} now has both addresses: other nodes and DNS use {ip}, which may be a floating address"
        );
        let remedy = format!(
            "if {former} is this machine's own address, run 'gossipctl join {to_return} {own}' here; if {ip} is, run 'gossipctl join {to_stay} {own}'"
        );
        (what, remedy)
    }
}

#[cfg(test)]
mod tests {
    use gossipd_client::api::NodeOptions;

    use super::*;

    /// The finding of a node with these options, which has moved from 10.0.0.1 to 10.0.0.100. `also`: a further address of the machine.
    fn found([listen, advertise, data_path]: [&str; 3], also: (&str, [u8; 4])) -> Option<FormerAddress> {
        let address = |name: &str, ip: [u8; 4]| InterfaceAddr { name: name.to_owned(), ip: ip.into() };
        let option = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let options = NodeOptions {
            listen_addr: option(listen),
            advertise_addr: option(advertise),
            data_path_addr: option(data_path),
            availability: None,
        };
        let config = AddressConfig::of_options(&options);
        let own = SocketAddr::from(([10, 0, 0, 100], 7946));
        let now = Addresses { listen: own, advertise: own, data_path: own.ip() };
        let system = [address("eth1", [10, 0, 0, 100]), address(also.0, also.1)];
        FormerAddress::among(&config, &now, &[address("eth1", [10, 0, 0, 1])], &system)
    }

    #[test]
    fn remedy_replaces_each_interface_name_and_named_addresses_have_no_finding() {
        for (options, expected) in [
            (["", "eth1", ""], Some("--advertise-addr 10.0.0.1")),
            (["eth1:7000", "", ""], Some("--listen-addr 10.0.0.1:7000")),
            (["0.0.0.0", "eth1", "eth1"], Some("--advertise-addr 10.0.0.1 --data-path-addr 10.0.0.1")),
            (["", "10.0.0.100", ""], None),
            (["10.0.0.100", "", ""], None),
        ] {
            let found = found(options, ("eth1", [10, 0, 0, 1]));
            assert_eq!(found.map(|found| found.to_return).as_deref(), expected, "{options:?}");
        }
    }

    #[test]
    fn no_finding_unless_the_same_interface_has_the_former_address() {
        for also in [("eth1", [10, 0, 0, 2]), ("eth2", [10, 0, 0, 1])] {
            assert_eq!(found(["", "eth1", ""], also), None, "{also:?}");
        }
    }
}
