//! gossipd's registers, as the event stream tells of them.

use gossipd::api::SpecEntry;
use gossipd::api::watch::Values;
use gossipd::client::Update;

/// Whether an update has all registers. Others are gone then.
pub(crate) const fn is_snapshot(update: &Update) -> bool {
    matches!(update, Update::Snapshot { .. })
}

/// Reads the registers of an update: each with its name, and its value, if it has one now.
pub(crate) fn each_register(update: &Update, mut read: impl FnMut(&str, Option<&str>)) {
    each_entry(update, |name, value, _| read(name, value));
}

/// The same, with the entry of each register.
pub(crate) fn each_entry(update: &Update, mut read: impl FnMut(&str, Option<&str>, &SpecEntry)) {
    let mut read = |entry: &SpecEntry, value| {
        if let Some(name) = entry.key.as_deref().filter(|_| entry.field == "register") {
            read(name, value, entry);
        }
    };
    match update {
        Update::Snapshot { specs, .. } => specs.iter().for_each(|entry| read(entry, entry.value.as_deref())),
        Update::Change(change) => {
            let Values::Specs { old, new } = &change.values else { return };
            old.iter().for_each(|entry| read(entry, None));
            new.iter().for_each(|entry| read(entry, entry.value.as_deref()));
        }
        Update::Resumed { .. } | Update::Resync { .. } => {}
    }
}
