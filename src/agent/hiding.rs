//! What a caller without write access gets instead of the registers and the labels of services. [`hidden`] has the rule.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, LazyLock};

use gossipd_client::api::watch::Values;
use gossipd_client::api::{Endpoint, Problem, SpecEntry};
use gossipd_core::record::spec::{self, SpecValue};
use gossipd_core::reserved::hidden;

/// The key of the hash that stands in for the true ones. It is random for each process.
static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// What a caller sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sight {
    All,
    Public,
}

impl Sight {
    pub(super) fn endpoint(self, mut endpoint: Endpoint) -> Endpoint {
        if self == Self::Public {
            hide_hashes(&mut endpoint.labels);
        }
        endpoint
    }

    /// What the caller gets instead of these entries. They have to include all registers of a document whose text it should get.
    pub(super) async fn registers(
        self,
        entries: impl Iterator<Item = &Arc<spec::SpecEntry>>,
    ) -> Result<Replacements, Problem> {
        if self == Self::All {
            return Ok(Replacements::default());
        }
        let entries: Vec<_> = entries.cloned().collect();
        // The specs of a thousand services would hold up the protocol task, which runs on this thread.
        let replace = move || {
            let registers = entries.iter().filter_map(|entry| match &entry.value {
                SpecValue::Register(name, value) => Some((name.as_str(), value.as_deref()?)),
                _ => None,
            });
            Replacements(hidden::public_registers(registers))
        };
        tokio::task::spawn_blocking(replace).await.map_err(Problem::internal)
    }
}

/// Values of registers, by name.
#[derive(Debug, Default)]
pub(super) struct Replacements(BTreeMap<String, String>);

impl Replacements {
    /// Each value is given out once.
    pub(super) fn apply(&mut self, mut entry: SpecEntry) -> SpecEntry {
        if let Some(value) = register_name(&entry).and_then(|name| self.0.remove(name)) {
            entry.value = Some(value);
        }
        entry
    }
}

fn register_name(entry: &SpecEntry) -> Option<&str> {
    entry.key.as_deref().filter(|_| entry.field == "register")
}

pub(super) fn hide_hashes(labels: &mut BTreeMap<String, String>) {
    hidden::hide_hashes(labels, |hash| KEY.hash_one(hash));
}

/// Whether [`hide_change`] may alter a change.
pub(super) fn is_private(values: &Values) -> bool {
    match values {
        Values::Specs { old, new } => {
            old.iter().chain(new).any(|entry| register_name(entry).and_then(hidden::document_of).is_some())
        }
        Values::Endpoints { old, new } => old.iter().chain(new).any(|endpoint| hidden::has_hashes(&endpoint.labels)),
        _ => false,
    }
}

/// A change has one register, so a reader gets no text of a document from it.
pub(super) fn hide_change(values: &mut Values) {
    match values {
        Values::Specs { old, new } => {
            for entry in old.iter_mut().chain(new) {
                let register = register_name(entry).zip(entry.value.as_deref());
                if let Some((_, value)) = hidden::public_registers(register.into_iter()).pop_first() {
                    entry.value = Some(value);
                }
            }
        }
        Values::Endpoints { old, new } => {
            for endpoint in old.iter_mut().chain(new) {
                hide_hashes(&mut endpoint.labels);
            }
        }
        _ => {}
    }
}
