//! Which services a change of a register concerns. Most writes concern one, so their cost does not grow with the number of services.

use std::collections::BTreeMap;

use gossipd::api::SpecEntry;
use gossipd::api::watch::Values;
use gossipd::client::Update;
use gossipd_core::reserved::{PAST, SERVICES, VIRTUAL_ADDRESSES, reserved_prefix};

use super::Tables;
use super::stamps::{Recent, Stamp};

/// The changes of registers, and the ends of last tasks, that have concerned only their own service.
#[derive(Debug, Clone, Default)]
pub(super) struct SpecChanges {
    /// By the ids of the services that exist.
    pub(super) last: BTreeMap<String, Stamp>,
    /// Also those that were removed.
    pub(super) recent: Recent<String>,
}

pub(super) enum Concerned {
    All,
    /// The services with these ids.
    Only(Vec<String>),
}

/// The values of a spec entry before and after an update.
fn entries(update: &Update) -> Option<Vec<&SpecEntry>> {
    let Update::Change(change) = update else { return None };
    let Values::Specs { old, new } = &change.values else { return None };
    Some(old.iter().chain(new).map(|entry| &**entry).collect())
}

impl Tables {
    /// Returns the services that an update concerns, or `None` if it changes no spec entry. `Tables::apply` asks before and after it.
    pub(super) fn concerned_by(&self, update: &Update) -> Option<Concerned> {
        let entries = entries(update)?;
        let Some(register) =
            entries.first().filter(|entry| entry.field == "register").and_then(|entry| entry.key.as_deref())
        else {
            return Some(Concerned::All);
        };
        if let Some(rest) = register.strip_prefix(SERVICES) {
            return Some(self.concerned_by_spec(rest.split('/').next().unwrap_or(rest)));
        }
        if let Some(rest) = register.strip_prefix(PAST) {
            let service = self.services.with_id(rest.split('/').next().unwrap_or(rest));
            return Some(service.map_or(Concerned::Only(Vec::new()), |service| self.concerned_by_spec(&service.name)));
        }
        if register.starts_with(VIRTUAL_ADDRESSES) {
            let services = entries.iter().filter_map(|entry| self.services.with_id(entry.value.as_deref()?));
            return Some(Concerned::Only(services.map(|service| service.id.clone()).collect()));
        }
        Some(if reserved_prefix(register).is_some() { Concerned::All } else { Concerned::Only(Vec::new()) })
    }

    /// The plans of other services read the mounts and the host ports of a spec. A spec without its text, as when the head of a new
    /// service arrives first, only tells them that its tasks with data are no orphans.
    fn concerned_by_spec(&self, name: &str) -> Concerned {
        match self.services.named(name) {
            Some(service) if service.spec.mounts.is_empty() && !service.spec.has_host_port() => {
                Concerned::Only(vec![service.id.clone()])
            }
            None if !self.tasks.writers().any(|task| task.service_name == name) => Concerned::Only(Vec::new()),
            Some(_) | None => Concerned::All,
        }
    }

    pub(super) fn note_concerned(&mut self, concerned: Concerned) {
        let now = self.stamps.latest;
        let Concerned::Only(ids) = concerned else {
            self.stamps.all_services = now;
            let services = &self.services;
            return self.spec_changes.last.retain(|id, _| services.with_id(id).is_some());
        };
        for id in ids {
            if self.services.with_id(&id).is_some() {
                self.spec_changes.last.insert(id.clone(), now);
            } else {
                self.spec_changes.last.remove(&id);
            }
            self.spec_changes.recent.note(now, id);
        }
    }
}
