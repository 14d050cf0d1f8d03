//! Tasks that start and end, as a [`Transaction`] that needs no program. Each run of `nft` reads all chains and maps of the table first:
//! beside 4,000 tasks, that costs more than all other work for a change.
//!
//! The rules are those of [`firewall`], for tasks with equal shares. `nft` writes all other changes, and those that the kernel refuses here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use gossipd::record::network::Protocol;

use super::addresses::Addresses;
use super::config::{Backends, NetworkConfig, differing};
use super::firewall::{self, BOTH_MARKS, MARK, WITH_UDP};
use super::separation;
use super::transaction::{Element, Rule, Transaction, protocol_number};

/// What leads from one configuration to the other. None: that needs `nft`.
pub(super) fn between(before: &NetworkConfig, after: &NetworkConfig) -> Option<Transaction> {
    if !before.differs_only_in_tasks(after) {
        return None;
    }
    let mut transaction = Transaction::default();

    for ((protocol, port), old, new) in changed(&before.published, &after.published) {
        let chain = firewall::chain_of_port((protocol, port));
        let key = [[protocol_number(protocol), 0], [0; 2], port.to_be_bytes(), [0; 2]].concat();
        if let Some(backends) = prepare_chain(&mut transaction, ("published", &key), &chain, old, new) {
            publish(&mut transaction, &chain, protocol, backends)?;
        }
    }

    for (address, old, new) in changed(&before.services, &after.services) {
        let (chain, key) = (firewall::chain_of_service(address), address.octets());
        if let Some(backends) = prepare_chain(&mut transaction, ("services", &key), &chain, old, new) {
            transaction.add_rule(&chain, &Rule::default().mark(MARK.0));
            transaction.add_rule(&chain, &Rule::default().if_protocol(Protocol::Udp).add_destination_to(WITH_UDP));
            transaction.add_choice(&chain, Rule::default(), &equal_tasks(backends)?)?;
        }
        let idle = |backends: Option<&Backends>| backends.filter(|backends| backends.near.is_empty()).map(|_| address);
        change_set(&mut transaction, "idle", &idle(old).into_iter().collect(), &idle(new).into_iter().collect());
    }

    let (old, new) = (&before.separation, &after.separation);
    change_set(&mut transaction, "separated", &old.separated, &new.separated);
    for ((network, old), new) in old.networks.iter().zip(new.networks.values()) {
        change_set(&mut transaction, &separation::set_of_network(network), old, new);
    }
    Some(transaction)
}

/// The keys whose tasks differ, with the tasks before and afterwards.
fn changed<'a, K: Ord + Copy>(
    before: &'a BTreeMap<K, Arc<Backends>>,
    after: &'a BTreeMap<K, Arc<Backends>>,
) -> impl Iterator<Item = (K, Option<&'a Backends>, Option<&'a Backends>)> {
    let keys: BTreeSet<_> = differing(before, after).into_keys().chain(differing(after, before).into_keys()).collect();
    keys.into_iter().map(|key| (key, before.get(&key).map(Arc::as_ref), after.get(&key).map(Arc::as_ref)))
}

/// A chain exists while it has tasks, and an element of a map leads to it. Returns the tasks for which the empty chain needs rules now.
fn prepare_chain<'a>(
    transaction: &mut Transaction,
    (map, key): (&str, &[u8]),
    chain: &str,
    old: Option<&Backends>,
    new: Option<&'a Backends>,
) -> Option<&'a Backends> {
    let existed = old.is_some_and(|backends| !backends.near.is_empty());
    let new = new.filter(|backends| !backends.near.is_empty());
    match (existed, new) {
        (true, Some(_)) => transaction.flush_chain(chain),
        (true, None) => {
            transaction.delete_elements(map, &[Element::key(key)]);
            transaction.flush_chain(chain);
            transaction.delete_chain(chain);
        }
        (false, Some(_)) => {
            transaction.add_chain(chain);
            transaction.add_elements(map, &[Element::goto(key, chain)]);
        }
        (false, None) => {}
    }
    new
}

fn publish(transaction: &mut Transaction, chain: &str, protocol: Protocol, backends: &Backends) -> Option<()> {
    let tasks = equal_tasks(backends).filter(|_| backends.subnets.is_empty())?;
    transaction.add_rule(chain, &Rule::default().mark(BOTH_MARKS.0));

    let own: Vec<_> = tasks.iter().copied().filter(|task| backends.local.contains(task)).collect();
    if !own.is_empty() && own.len() < tasks.len() {
        transaction.add_choice(chain, Rule::default().if_source_in("nodes").if_protocol(protocol), &own)?;
    }
    transaction.add_choice(chain, Rule::default().if_protocol(protocol), &tasks)
}

/// The tasks that get connections, if each connection goes to any of them with the same probability.
fn equal_tasks(Backends { near, is_sticky, .. }: &Backends) -> Option<Vec<SocketAddr>> {
    (firewall::have_equal_shares(near) && !is_sticky).then(|| near.keys().copied().collect())
}

fn change_set(transaction: &mut Transaction, set: &str, old: &Addresses, new: &Addresses) {
    let key = |address: Ipv4Addr| Element::key(&address.octets());
    transaction.delete_elements(set, &old.without(new).iter().map(key).collect::<Vec<_>>());
    transaction.add_elements(set, &new.without(old).iter().map(key).collect::<Vec<_>>());
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use nix::sched::{CloneFlags, unshare};
    use testkit::skip::skip;

    use super::*;
    use crate::host::tools::{run, run_line};
    use crate::mesh::config::Group;
    use crate::random::numbers;

    fn random_config(random: &mut impl FnMut(u32) -> u32) -> NetworkConfig {
        let mut config = NetworkConfig { nodes: [[10, 130, 0, 1].into()].into(), ..NetworkConfig::default() };
        for (n, protocol) in (1..).zip([Protocol::Tcp, Protocol::Tcp, Protocol::Udp, Protocol::Sctp]) {
            // The map of 1,200 tasks needs several messages.
            let count = if random(30) == 0 { 1_200 } else { random(4) };
            let addresses: BTreeSet<_> =
                (0..count).map(|_| Ipv4Addr::from_bits(0x0ad2_0000 + random(2 * count))).collect();
            let backends = |port| {
                let tasks = addresses.iter().map(|address| SocketAddr::from((*address, port)));
                let local = tasks.clone().filter(|task| task.ip() < Ipv4Addr::new(10, 210, 0, 2)).collect();
                Arc::new(Backends { near: tasks.map(|task| (task, 1)).collect(), local, ..Backends::default() })
            };
            config.published.extend((random(4) > 0).then(|| ((protocol, 8_000 + u16::from(n)), backends(80))));
            config.services.extend((random(4) > 0).then(|| ([10, 211, 0, n].into(), backends(0))));
            let addresses = addresses.iter().copied();
            config.separation.separated = config.separation.separated.iter().chain(addresses.clone()).collect();
            config.separation.networks.insert(n.to_string(), addresses.collect());
        }
        config
    }

    /// The sets, maps and chains of the kernel, in an order that does not depend on their age.
    fn listed() -> BTreeSet<String> {
        let listed = run_line("nft list ruleset").unwrap();
        listed.split("\n\t}\n").map(|part| part.trim().to_owned()).collect()
    }

    fn write_whole(config: &NetworkConfig) {
        run("nft", &["-f", "-"], &firewall::table(config).whole()).unwrap();
    }

    #[test]
    #[ignore = "needs root and nft"]
    fn kernel_has_the_same_table_as_after_nft() {
        // Only this thread and its programs enter the namespace.
        if unshare(CloneFlags::CLONE_NEWNET).is_err() || run_line("nft list ruleset").is_err() {
            return skip("needs root and nft");
        }
        let mut random = numbers(1);
        let mut before = random_config(&mut random);
        write_whole(&before);

        for step in 0..60 {
            let after = random_config(&mut random);
            assert!(between(&before, &after).unwrap().commit(), "step {step}");
            let changed = listed();
            write_whole(&after);
            assert_eq!(changed, listed(), "step {step}");
            before = after;
        }

        // Another program has deleted the table.
        run_line("nft flush ruleset").unwrap();
        assert!(!between(&before, &random_config(&mut random)).unwrap().commit());
    }

    #[test]
    fn other_changes_than_those_of_equal_tasks_are_left_to_nft() {
        let task = |n: u8| SocketAddr::from(([10, 210, 0, n], 80));
        let equal = Backends { near: [(task(2), 1), (task(3), 1)].into(), ..Backends::default() };
        let with = |backends: Backends| NetworkConfig {
            published: [((Protocol::Tcp, 80), backends.into())].into(),
            ..NetworkConfig::default()
        };
        let mut with_container = with(equal.clone());
        let group = Group { networks: BTreeSet::new(), is_separated: true, is_internal: false, is_encrypted: false };
        with_container.separation.own.insert([10, 210, 0, 2].into(), group);

        let before = NetworkConfig::default();
        assert!(between(&before, &before).unwrap().is_empty());
        assert!(!between(&before, &with(equal.clone())).unwrap().is_empty());
        for after in [
            with(Backends { is_sticky: true, ..equal.clone() }),
            with(Backends { near: [(task(2), 1), (task(3), 2)].into(), ..equal.clone() }),
            with(Backends { subnets: [Vec::new()].into(), ..equal.clone() }),
            NetworkConfig { hosts: [[10, 130, 0, 9].into()].into(), ..with(equal) },
            with_container,
        ] {
            assert!(between(&before, &after).is_none(), "{after:?}");
        }
    }
}
