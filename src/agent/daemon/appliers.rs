//! The programs of this machine that report which changes they have applied. The protocol core gets the lowest revision, so
//! `--wait` waits for the slowest program. A program that names its services holds up only their changes.
//!
//! Their names are stored: after a restart, this node confirms nothing until each program has reported again, or its time is over.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::node::{APPLIED_REPORT_TTL, Command, ServiceTag};
use gossipd_core::record::wanted::Wanted;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::agent::mutex::lock;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::storage::shared::SharedState;

/// Programs beside the services agent, at most.
const NAMES_MAX: usize = 32;
/// A program with more services counts as one that follows all services.
const SERVICES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Program {
    /// It tells its number instead of a name.
    ServicesAgent,
    /// Programs without a name share the empty name.
    Named(String),
    /// It has no write access, so it is not stored, and delays only those who ask for [`ServiceTag::READERS`].
    Reader(String),
}

#[derive(Debug, Clone)]
struct Report {
    revision: u64,
    end: Instant,
    /// The services whose changes wait for the program; `None`: all changes do.
    services: Option<Vec<ServiceTag>>,
}

/// The last report of each program.
#[derive(Debug, Clone, Default)]
struct Reports(BTreeMap<Program, Report>);

impl Reports {
    fn set(&mut self, program: Program, revision: Option<u64>, services: Option<Vec<ServiceTag>>, now: Instant) {
        match revision {
            Some(revision) => self.0.insert(program, Report { revision, end: now + APPLIED_REPORT_TTL, services }),
            None => self.0.remove(&program),
        };
    }

    /// Drops the programs that are silent. Returns whether there was such a program.
    fn expire(&mut self, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, report| report.end > now);
        self.0.len() < before
    }

    /// No report ends before this time, also no report that is still to come.
    fn next_end(&self, now: Instant) -> Instant {
        self.0.values().map(|report| report.end).min().unwrap_or(now + APPLIED_REPORT_TTL)
    }

    fn lowest(&self) -> Option<u64> {
        self.0.values().filter(|report| report.services.is_none()).map(|report| report.revision).min()
    }

    fn lowest_of_services(&self) -> BTreeMap<ServiceTag, u64> {
        let mut lowest = BTreeMap::new();
        for report in self.0.values() {
            for service in report.services.iter().flatten() {
                let revision = lowest.entry(*service).or_insert(report.revision);
                *revision = report.revision.min(*revision);
            }
        }
        lowest
    }

    fn names(&self) -> Vec<String> {
        let name = |program: &Program| if let Program::Named(name) = program { Some(name.clone()) } else { None };
        self.0.keys().filter_map(name).collect()
    }
}

/// The services of a report: names with commas between them, or `*`. A program that follows `TAG.SERVICE` holds up all changes of
/// that service, as a question names no tag.
fn tags(services: &str) -> Vec<ServiceTag> {
    let names = services.split(',').filter(|name| !name.is_empty());
    if services == "*" || names.clone().count() > SERVICES_MAX {
        return vec![ServiceTag::ALL];
    }
    let tagged = names.clone().filter_map(Wanted::as_tag).map(|wanted| wanted.service);
    names.chain(tagged).map(ServiceTag::of).collect()
}

fn check_name(name: &str) -> Result<(), Problem> {
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        let what = format!("name {name:?}: expected up to {NAME_BYTES_MAX} printable ASCII characters");
        return Err(ProblemKind::BadRequest.problem(what));
    }
    Ok(())
}

fn check_count(programs: usize) -> Result<(), Problem> {
    if programs > NAMES_MAX {
        let what =
            format!("{NAMES_MAX} programs report on this node already: let a program use the same name at each start");
        return Err(ProblemKind::Conflict.problem(what));
    }
    Ok(())
}

/// See the module.
pub(in crate::agent) struct Appliers {
    state: SharedState,
    reports: Mutex<Reports>,
    /// Held while the reports change in memory and on the disk.
    update_lock: tokio::sync::Mutex<()>,
}

impl Appliers {
    pub(super) fn new(state: SharedState) -> Self {
        Self { state, reports: Mutex::default(), update_lock: tokio::sync::Mutex::default() }
    }

    /// Begins a membership, of which the stored programs have applied nothing. Returns the lowest revision.
    pub(super) fn resume(&self) -> Option<u64> {
        let (state, mut reports) = (self.state.read(), lock(&self.reports));
        let agent = state.services_agent().map(|_| Program::ServicesAgent);
        *reports = Reports::default();
        for program in state.appliers().into_iter().map(Program::Named).chain(agent) {
            reports.set(program, Some(0), None, Instant::now());
        }
        reports.lowest()
    }

    /// A program has applied all changes up to a revision; `None`: it reports no longer.
    ///
    /// `agent` is the number of the services agent's rules. It stays until the agent reports another number, so a restart of the
    /// agent or of the daemon changes nothing for the other nodes.
    ///
    /// # Errors
    /// A problem; nothing was changed.
    pub(in crate::agent) async fn report(
        &self,
        core: &CoreHandle,
        name: String,
        agent: Option<u16>,
        revision: Option<u64>,
        services: Option<&str>,
    ) -> Result<(), Problem> {
        check_name(&name)?;
        let _update = self.update_lock.lock().await;
        let mut reports = lock(&self.reports).clone();
        let number = match agent {
            Some(_) => revision.and(agent),
            // The way to take back the number of an agent that is gone.
            None if name.is_empty() && revision.is_none() && !reports.0.contains_key(&Program::ServicesAgent) => None,
            None => self.state.read().services_agent(),
        };
        reports.set(
            agent.map_or(Program::Named(name), |_| Program::ServicesAgent),
            revision,
            services.map(tags),
            Instant::now(),
        );
        let names = reports.names();
        check_count(names.len())?;
        self.store(names, number).await.map_err(Problem::internal)?;
        *lock(&self.reports) = reports;
        core.command(Command::ServicesAgent(number)).await?;
        self.tell(core).await
    }

    /// The same for the clients of a program that needs no write access.
    ///
    /// # Errors
    /// A problem; nothing was changed.
    pub(in crate::agent) async fn report_read(
        &self,
        core: &CoreHandle,
        name: String,
        revision: Option<u64>,
    ) -> Result<(), Problem> {
        check_name(&name)?;
        let _update = self.update_lock.lock().await;
        let mut reports = lock(&self.reports).clone();
        reports.set(Program::Reader(name), revision, Some(vec![ServiceTag::READERS]), Instant::now());
        check_count(reports.0.keys().filter(|program| matches!(program, Program::Reader(_))).count())?;
        *lock(&self.reports) = reports;
        self.tell(core).await
    }

    /// Most reports change no name. They do not wait for other writes.
    async fn store(&self, names: Vec<String>, number: Option<u16>) -> io::Result<()> {
        if self.state.read().has_appliers(&names, number) {
            return Ok(());
        }
        self.state.write(move |dir| dir.set_appliers(names, number)).await
    }

    async fn tell(&self, core: &CoreHandle) -> Result<(), Problem> {
        let reports = lock(&self.reports).clone();
        let lowest = reports.lowest();
        core.command(Command::AppliedOfServices(reports.lowest_of_services())).await?;
        Ok(core.command(Command::Applied(lowest)).await?)
    }

    /// Ends the wait for programs that have become silent, until `stop`.
    pub(super) async fn expire(self: Arc<Self>, core: CoreHandle, mut stop: watch::Receiver<bool>) {
        loop {
            let end = lock(&self.reports).next_end(Instant::now());
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                () = sleep_until(end) => {}
            }
            let _update = self.update_lock.lock().await;
            if lock(&self.reports).expire(Instant::now()) {
                // If the protocol task has stopped, `stop` follows.
                let _ = self.tell(&core).await;
                let names = lock(&self.reports).names();
                // A name that stays on the disk ends once more after the next start.
                let _ = self.store(names, self.state.read().services_agent()).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_program_counts_until_its_own_time_is_over() {
        let (mut reports, start) = (Reports::default(), Instant::now());
        let half = start + APPLIED_REPORT_TTL / 2;
        reports.set(Program::Named("slow".to_owned()), Some(1), None, start);
        reports.set(Program::ServicesAgent, Some(9), None, half);
        assert_eq!((reports.expire(half), reports.lowest()), (false, Some(1)));
        let end = reports.next_end(half);
        assert_eq!((end, reports.expire(end), reports.lowest()), (start + APPLIED_REPORT_TTL, true, Some(9)));
        assert_eq!((reports.expire(reports.next_end(end)), reports.lowest()), (true, None));
    }
}
