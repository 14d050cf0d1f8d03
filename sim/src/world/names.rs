//! The names of hosts in texts for people. Checkers and the log write a [`HostId`] or a node id, and get the name from the user's file here.

use gossipd::record::NodeId;

use super::World;
use super::host::HostId;

impl World {
    /// Gives the hosts names, in the order of their ids. A host with an empty name keeps its number.
    pub(crate) fn name_hosts(&mut self, names: impl Iterator<Item = String>) {
        self.names = names.collect();
    }

    /// The name of a host in the user's file, or else its number: `n3`.
    pub(super) fn name(&self, host: HostId) -> String {
        let named = self.names.get(host.index()).filter(|name| !name.is_empty());
        named.cloned().unwrap_or_else(|| host.to_string())
    }

    /// The text, with a name in the place of each number of a host and each node id.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let is_separator = |letter: char| !letter.is_alphanumeric();
        let mut named = String::with_capacity(text.len());
        for piece in text.split_inclusive(is_separator) {
            let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
            match self.host_called(word) {
                Some(host) => named.push_str(&self.name(host)),
                None => named.push_str(word),
            }
            named.push_str(separator);
        }
        named
    }

    fn host_called(&self, word: &str) -> Option<HostId> {
        if let Some(number) = word.strip_prefix('n').and_then(|digits| digits.parse().ok()) {
            return (number < self.hosts.count()).then(|| HostId::new(number));
        }
        let members = &self.oracle.members;
        members.host(members.find(word.parse::<NodeId>().ok()?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Setup;

    #[test]
    fn numbers_of_hosts_and_node_ids_become_names_and_other_words_stay() {
        let mut world = World::new(Setup::new(1));
        let [named, unnamed] = [world.add(0), world.add(0)];
        world.name_hosts(["n1-1".to_owned()].into_iter());

        let text = format!("{named}: {:?} of {} in 5 µs, n2 plan0", Some(named), world.node_id(unnamed));
        assert_eq!(world.with_names(&text), "n1-1: Some(n1-1) of n1 in 5 µs, n2 plan0");
    }
}
