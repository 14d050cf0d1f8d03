//! A set of the addresses of containers. Each configuration has a copy, so the set is one sorted list: beside 4,000 tasks, a tree has
//! hundreds of parts to copy, compare and drop.

use std::net::Ipv4Addr;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Addresses(Vec<u32>);

impl Addresses {
    pub(super) fn iter(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.0.iter().copied().map(Ipv4Addr::from_bits)
    }

    /// Returns whether the address is new.
    pub(super) fn insert(&mut self, address: Ipv4Addr) -> bool {
        let place = self.0.binary_search(&address.to_bits()).err();
        place.map(|place| self.0.insert(place, address.to_bits())).is_some()
    }

    pub(super) fn remove(&mut self, address: Ipv4Addr) {
        if let Ok(place) = self.0.binary_search(&address.to_bits()) {
            self.0.remove(place);
        }
    }

    /// The addresses that another set lacks.
    pub(super) fn without(&self, other: &Self) -> Self {
        let mut others = other.0.iter().peekable();
        let is_own = |address: &&u32| {
            while others.next_if(|other| other < address).is_some() {}
            others.peek() != Some(address)
        };
        Self(self.0.iter().filter(is_own).copied().collect())
    }
}

impl FromIterator<Ipv4Addr> for Addresses {
    fn from_iter<I: IntoIterator<Item = Ipv4Addr>>(addresses: I) -> Self {
        let mut all: Vec<_> = addresses.into_iter().map(Ipv4Addr::to_bits).collect();
        all.sort_unstable();
        all.dedup();
        Self(all)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::random::numbers;

    #[test]
    fn random_changes_give_the_same_addresses_as_in_a_tree() {
        let mut random = numbers(1);
        let (mut list, mut tree) = (Addresses::default(), BTreeSet::new());
        for _ in 0..500 {
            let address = Ipv4Addr::from_bits(random(20));
            if random(2) == 0 {
                assert_eq!(list.insert(address), tree.insert(address));
            } else {
                list.remove(address);
                tree.remove(&address);
            }

            let other: Vec<_> = (0..random(20)).map(|_| Ipv4Addr::from_bits(random(20))).collect();
            let rest = &tree - &other.iter().copied().collect();
            assert!(list.without(&other.into_iter().collect()).iter().eq(rest));
        }
    }
}
