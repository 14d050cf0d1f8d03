//! Slips that TOML makes easy: a key below the header of a table of labels, and a label with dots.

use serde::de::DeserializeOwned;

use super::{File, Overrides, Settings, services_dir};

/// Whether the table `T`, which refuses unknown keys, has this key.
pub(in crate::agent) fn is_key_of<T: DeserializeOwned>(key: &str) -> bool {
    let table = toml::Table::from_iter([(key.to_owned(), toml::Value::Boolean(true))]);
    !table.try_into::<T>().is_err_and(|error| error.message().starts_with("unknown field"))
}

/// The end of a message about a line, counted from 1, if TOML has taken a label with dots for a table. Otherwise it is empty.
pub(in crate::agent) fn dotted_label(error: &toml::de::Error, text: &str, line: usize) -> String {
    let line = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let keys = line.split([',', '{']).filter_map(|pair| Some(pair.split_once('=')?.0.trim()));
    let mut labels = keys.map(|key| key.strip_prefix("labels.").unwrap_or(key));
    match labels.find(|key| key.contains('.') && !key.contains(['"', '\''])) {
        Some(key) if error.message().contains("map, expected a string") => {
            format!("; a key with dots needs quotes: \"{key}\"")
        }
        _ => String::new(),
    }
}

impl Settings {
    /// Warnings about a configuration that is valid, but probably not what its writer has meant.
    pub(in crate::agent) fn doubts(&self, overrides: &Overrides) -> Vec<String> {
        let given: Vec<_> = overrides.labels().filter_map(|label| Some(label.split_once('=')?.0.trim())).collect();
        let slipped = self.labels.keys().filter(|key| is_key_of::<File>(key) && !given.contains(&key.as_str()));
        let warning = |key| {
            format!(
                "{key} stands below [labels] in the configuration, so it is a label: if you mean the setting, move it above the first section"
            )
        };
        let mut doubts: Vec<_> = slipped.map(warning).chain(overrides.doubts()).collect();

        // Most machines have no default directory.
        if self.services_dir != services_dir(overrides.config.as_deref())
            && matches!(self.services_dir.try_exists(), Ok(false))
        {
            doubts.push(format!(
                "services_dir = {:?}: there is no such directory, so no file registers a service; correct the path, or create it",
                self.services_dir
            ));
        }
        doubts
    }
}
