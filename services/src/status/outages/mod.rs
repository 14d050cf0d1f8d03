//! Which services do not run as wanted. The judge looks at the effect: it takes the slots from the spec, and asks whether a task serves each
//! slot. So an outage with an unknown cause is listed, too. `docs/monitoring.md` has the rules.
//!
//! | module | part |
//! |---|---|
//! | [`facts`] | what the tables say about a service now |
//! | [`cause`] | why a slot is unserved, for programs |
//! | [`slot`] | since when a slot is unserved, and whether that is too long |
//! | [`crash_loop`] | when the failures of a slot are a loop |
//! | [`dead_nodes`] | which nodes that are down a slot waits for |
//! | [`service`] | the verdict on a service and on its update, and its rows |
//! | [`series`] | the verdicts as metrics |
//!
//! Each manager judges alone, in memory, and by its own clock. It reads a service only after a change: verdicts follow from stored times.
//!
//! A change needs a story in `simulation/verdicts`. The daemon judges services without containers, in `agent/symptoms/services`.

#[cfg(feature = "bench")]
pub(crate) mod bench;
mod cause;
mod crash_loop;
mod dead_nodes;
mod facts;
pub(crate) mod series;
mod service;
mod slot;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gossipd::api::{ContainerService, ContainerState, ServicesStatus};
use gossipd::client::Standing;
use gossipd::record::Role;
use tokio::time::{Instant, sleep};

use self::service::{Verdict, Watched};
use super::Listing;
use crate::cluster::stamps::Stamp;
use crate::cluster::{SharedTables, Tables};
use crate::host::clock::now_unix_ms;

/// Interval of looking whether the tables have changed.
const INTERVAL: Duration = Duration::from_secs(2);
/// Interval of reading unchanged tables during an update, whose state also depends on the time.
const UPDATE_INTERVAL_MS: u64 = 30_000;
/// After so long without current tables, the times of the slots begin anew: tasks may have served meanwhile.
const BLIND_MS_MAX: u64 = 30_000;

/// When the tables are read, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Moment {
    /// By the clock of the judge.
    now_ms: u64,
    /// When the earlier facts were last known to hold, by the same clock.
    before_ms: u64,
    unix_ms: u64,
    /// The judge has not seen how the present state came about.
    is_first: bool,
}

#[derive(Debug, Default)]
struct Memory {
    standing: Standing,
    is_worker: bool,
    /// When the tables were last current, and when they were last read.
    now_ms: u64,
    read_ms: Option<u64>,
    read: Stamp,
    /// By their ids.
    services: BTreeMap<String, Watched>,
    has_updates: bool,
    /// The names of services whose specs this version cannot read.
    unreadable: Vec<String>,
}

impl Memory {
    /// Why there are no verdicts.
    const fn doubt(&self) -> Option<&'static str> {
        match self.standing {
            _ if self.is_worker => Some("this node is a worker; ask a manager"),
            Standing::Current => None,
            Standing::Isolated => Some("this manager is isolated; ask another manager"),
            Standing::NotSynced => Some("this manager has not synced with another node; ask another manager"),
            _ => Some("the services agent has not caught up with gossipd; ask again in a moment"),
        }
    }

    fn read(&mut self, listing: &Listing, now_ms: u64) {
        let is_first = self.read_ms.is_none() || now_ms.saturating_sub(self.now_ms) > BLIND_MS_MAX;
        let moment = Moment { now_ms, before_ms: self.now_ms, unix_ms: now_unix_ms(), is_first };
        let services = &listing.tables.services;
        let is_general = is_first || listing.tables.stamps.all_services > self.read;
        if is_general || listing.tables.stamps.registers > self.read {
            self.services.retain(|id, _| services.with_id(id).is_some());
        }
        let due = if is_general {
            services.all().collect()
        } else {
            let updating = self.services.iter().filter(|(_, known)| self.has_updates && known.is_updating());
            let mut due = listing.tables.changed_services(self.read);
            let unchanged = updating.filter(|(id, _)| !listing.tables.has_changed(id, self.read));
            due.extend(unchanged.filter_map(|(id, _)| services.with_id(id)));
            due
        };
        for document in due {
            self.services.entry(document.id.clone()).or_default().take(listing.facts(document), moment);
        }
        self.read = listing.tables.stamps.latest;
        self.has_updates = self.services.values().any(Watched::is_updating);
        self.unreadable = services.unreadable().cloned().collect();
        self.read_ms = Some(now_ms);
    }
}

/// The verdicts of this node. Copies share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Judge(Arc<Mutex<Memory>>);

impl Judge {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the verdicts up to date until the future is dropped.
    pub(crate) async fn follow(self, tables: SharedTables) -> ! {
        let (begun, mut changes) = (Instant::now(), tables.changes());
        loop {
            let is_changed = changes.borrow_and_update().has_changed();
            self.look(tables.snapshot(), is_changed, u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX));
            sleep(INTERVAL).await;
        }
    }

    /// Lets the time pass. `is_changed`: the tables are not those of the last look.
    fn look(&self, tables: Arc<Tables>, is_changed: bool, now_ms: u64) {
        let mut memory = self.memory();
        memory.standing = tables.standing();
        memory.is_worker = tables.own().is_some_and(|own| own.role != Some(Role::Manager));
        if memory.doubt().is_some() {
            return;
        }
        let is_old = |read_ms| memory.has_updates && now_ms.saturating_sub(read_ms) >= UPDATE_INTERVAL_MS;
        if is_changed || memory.read_ms.is_none_or(is_old) {
            memory.read(&Listing::new(tables), now_ms);
        }
        memory.now_ms = now_ms;
    }

    /// The section of `gossipctl status`.
    pub(crate) fn report(&self) -> ServicesStatus {
        let memory = self.memory();
        if let Some(doubt) = memory.doubt() {
            return ServicesStatus::unknown(doubt);
        }

        let mut report = ServicesStatus { not_judged: memory.unreadable.len(), ..ServicesStatus::default() };
        let unreadable = |name: &String| ContainerService::new(name.clone(), ContainerState::Unknown, 0, 0, false);
        let mut containers: Vec<_> = memory.unreadable.iter().map(unreadable).collect();
        for service in memory.services.values() {
            let rows = service.rows(memory.now_ms, now_unix_ms());
            let summary = service.summary(memory.now_ms);
            match service.verdict(memory.now_ms) {
                Verdict::Exempt => report.exempt += 1,
                Verdict::Unknown => report.not_judged += 1,
                Verdict::AsWanted if rows.is_empty() && summary.waiting.is_none() => report.as_wanted += 1,
                Verdict::AsWanted | Verdict::Listed(_) => {}
            }
            report.rows.extend(rows);
            containers.push(summary);
        }

        report.rows.sort_by(|a, b| (a.state, &a.name).cmp(&(b.state, &b.name)));
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        report.containers = Some(containers);
        report
    }

    /// The counts and the rows of [`Self::report`].
    #[cfg(test)]
    pub(crate) fn status(&self) -> ServicesStatus {
        ServicesStatus { containers: None, ..self.report() }
    }
}
