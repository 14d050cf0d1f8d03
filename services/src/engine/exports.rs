//! Which volumes other machines reach, too: those of a plugin with the scope `global`, of a file server, or of a folder on a network file
//! system. Two machines reach the same data if the hashes of their *exports* are equal.

use std::collections::BTreeMap;

use super::mounts::{Mounts, NETWORK_FILE_SYSTEMS, hash};
use crate::model::service::is_bind;

/// What the engine says about the driver of a volume.
#[derive(Debug, Clone, Copy)]
pub(super) struct Driver<'a> {
    pub(super) name: &'a str,
    pub(super) scope: &'a str,
    pub(super) options: &'a BTreeMap<String, String>,
}

impl Driver<'_> {
    pub(super) fn is_plugin(&self) -> bool {
        !matches!(self.name, "" | "local")
    }

    fn option(&self, key: &str) -> &str {
        self.options.get(key).map_or("", String::as_str)
    }

    /// See [`Listed::setup`](crate::model::volumes::inventory::Listed::setup). All nodes get the hash, so it is not one of a password.
    /// The engine knows the options of a plugin's volume only on the machine that has created the volume.
    pub(super) fn setup(&self) -> u64 {
        if self.is_plugin() {
            return hash([self.name.trim_end_matches(":latest")]);
        }
        let words = self.options.iter().flat_map(|(key, value)| std::iter::once(key.as_str()).chain(value.split(',')));
        let is_secret = |word: &&str| word.starts_with("pass") || word.starts_with("secret=");
        if self.options.is_empty() { 0 } else { hash(words.filter(|word| !is_secret(word))) }
    }

    /// See [`Listed::export`](crate::model::volumes::inventory::Listed::export).
    pub(super) fn export(&self, mounts: &Mounts) -> u64 {
        let is_shared =
            if self.is_plugin() { self.scope == "global" } else { NETWORK_FILE_SYSTEMS.contains(&self.option("type")) };
        if is_shared {
            self.setup()
        } else if !self.is_plugin() && is_bind(self.option("o")) {
            mounts.export(self.option("device"))
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::mounts::tests::MOUNTS;

    #[test]
    fn only_global_plugins_file_servers_and_their_folders_are_shared() {
        let mounts = Mounts::parse(MOUNTS);
        let facts = |name, scope, options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let driver = Driver { name, scope, options: &options };
            (driver.setup(), driver.export(&mounts))
        };
        let bind = |device| facts("local", "local", &[("type", "none"), ("o", "rw,bind"), ("device", device)]);
        let cifs = |o| facts("local", "local", &[("type", "cifs"), ("o", o), ("device", "//filer/db")]);
        assert_eq!(facts("local", "local", &[]), (0, 0));
        for (setup, export) in [facts("blocks", "local", &[]), bind("/srv"), facts("local", "", &[("type", "tmpfs")])] {
            assert!(setup != 0 && export == 0);
        }
        assert!(
            [facts("filer", "global", &[]), bind("/mnt/filer/db"), cifs("")].iter().all(|(_, export)| *export != 0)
        );
        assert_eq!(cifs("user=ann,password=one"), cifs("user=ann,password=two"));
        assert_ne!(cifs("addr=one"), cifs("addr=two"));
    }
}
