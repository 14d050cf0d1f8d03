//! What has to hold when all faults have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::engine::{Run, is_server, version_of};
use super::{Machine, Shared, World};
use crate::cluster::Tables;
use crate::model::problem::Kind;
use crate::model::service::{Mode, ServiceSpec};

/// The longest delay of a restart is 160 s.
const CALM_MAX: Duration = Duration::from_secs(400);
/// How long a finding lasts until the operator follows it.
const PATIENCE: Duration = Duration::from_secs(16);

impl World {
    pub(super) fn tables(&self, machine: usize) -> Arc<Tables> {
        self.machines[machine].agent.as_ref().unwrap().1.snapshot()
    }

    /// The findings about writes that have met, and their remedies.
    pub(super) fn conflicts(&self, machine: usize) -> Vec<(String, String)> {
        let reports = self.machines[machine].gossipd.reports.iter();
        reports
            .filter(|(name, _)| Kind::of(name) == Some(Kind::Conflicts))
            .map(|(_, report)| report.clone())
            // Of two writes that meet, one is undone.
            .filter(|(what, _)| !what.contains("was undone"))
            .collect()
    }

    /// Rule 3.
    fn wrong_tasks(&self) -> Option<String> {
        let (mut wanted, mut running) = (BTreeMap::new(), BTreeMap::new());
        for service in self.tables(0).services.all().filter(|service| is_server(&service.spec)) {
            let count = if let Mode::Replicated(replicas) = service.spec.mode {
                replicas as usize
            } else {
                self.machines.len()
            };
            wanted.extend((count > 0).then(|| ((service.name.clone(), service.spec.image.clone(), false), count)));
        }
        for one in self.machines.iter().flat_map(|machine| machine.dockerd.running()) {
            *running.entry((one.spec.name.clone(), one.spec.image.clone(), one.is_unhealthy)).or_default() += 1;
        }
        (wanted != running).then(|| format!("wrong tasks: {running:?} run, and {wanted:?} should"))
    }

    /// Rule 4.
    fn broken_object(&self, machine: usize) -> Option<String> {
        let (tables, first) = (self.tables(machine), self.tables(0));
        let indexes =
            |tables: &Tables| Vec::from_iter(tables.services.all().map(|service| (service.id.clone(), service.index)));
        let ghost = tables.services.unreadable().chain(tables.services.lost()).next();
        if ghost.is_some() || indexes(&tables) != indexes(&first) {
            return Some(format!("broken object: node{machine} has {:?}, and cannot read {ghost:?}", indexes(&tables)));
        }
        if let Some(piece) = tables.services.stray_pieces(&|_| true).first() {
            return Some(format!("stray piece: {piece}"));
        }
        let without_address = tables.services.all().find(|service| tables.virtual_addresses.of(&service.id).is_none());
        without_address.map(|service| format!("no address: {} on node{machine}", service.name))
    }

    /// The part of rule 4 that holds at any time.
    pub(super) fn open_service(&self) -> Option<String> {
        self.machines.iter().filter_map(|machine| machine.agent.as_ref()).find_map(|(_, tables)| {
            let tables = tables.snapshot();
            let mut inner = tables.services.all().filter(|service| service.name.starts_with("inner"));
            let open = inner.find(|service| {
                !tables.is_separated(service)
                    || !tables.are_internal(service.spec.membership.networks(), tables.is_separated(service))
            });
            open.map(|service| format!("open: {} reaches the outside", service.name))
        })
    }

    /// Rule 5.
    fn open_job(&self) -> Option<String> {
        let tables = self.tables(0);
        let job = tables.services.all().find(|service| service.spec.is_job())?;
        let Mode::Replicated(total) = job.spec.mode else { return None };
        let done = self.machines.iter().flat_map(|machine| &machine.dockerd.done);
        let done: BTreeSet<_> = done.filter(|(image, _)| *image == job.spec.image).map(|(_, slot)| *slot).collect();
        (!(0..total).all(|slot| done.contains(&slot))).then(|| format!("job is not done: {done:?} of {total}"))
    }

    /// An operator deploys a version. `present`: the version that the manager has. The write of another manager may come between two equal writes.
    pub(super) fn note_deployment(&mut self, service: &str, present: Option<String>, version: String) {
        let (last, changes) = &mut self.deployed;
        let earlier = last.insert(service.to_owned(), version.clone());
        if [earlier, present].iter().any(|known| known.as_ref() != Some(&version)) {
            *changes.entry((service.to_owned(), version)).or_default() += 1;
        }
    }

    /// Rule 8, for a container that starts.
    pub(super) fn check_run(&mut self, run: Run, spec: &ServiceSpec) {
        let starts = self.starts.entry(run.clone()).or_default();
        *starts += 1;
        let changes = self.deployed.1.get(&(spec.name.clone(), run.1.clone())).copied().unwrap_or(1);
        if *starts > changes && !spec.restart.after_failure && !self.may_repeat || self.settled.contains(&run) {
            self.report(format!("second run: {} {run:?}", spec.name));
        }
    }

    /// The runs that the services want whose tasks can complete, each with whether it is the only run of its slot.
    fn wanted_runs(&self) -> Vec<(Run, bool)> {
        let (tables, mut runs) = (self.tables(0), Vec::new());
        for service in tables.services.all().filter(|service| !is_server(&service.spec) && !service.spec.is_job()) {
            let Mode::Replicated(replicas) = service.spec.mode else { continue };
            let run = |slot: u32| (service.id.clone(), version_of(&service.content), slot.to_string());
            runs.extend((1..=replicas).map(|slot| (run(slot), !service.spec.restart.after_failure)));
        }
        runs
    }

    /// Rule 9.
    fn open_run(&self) -> Option<String> {
        let has_result = |(run, is_only): &(Run, bool)| {
            self.machines.iter().any(|machine| {
                machine.dockerd.completed.contains(run) || *is_only && machine.dockerd.failed.contains(run)
            })
        };
        self.wanted_runs().into_iter().find(|run| !has_result(run)).map(|(run, _)| format!("work is not done: {run:?}"))
    }

    /// Rule 6.
    fn wrong_findings(&self, machine: usize) -> Option<String> {
        let tables = self.tables(machine);
        let with_port = tables.services.all().filter(|service| !service.spec.ports.is_empty()).count();
        let is_gone = |network| tables.overlays.find(network).is_none();
        let without_network =
            tables.services.all().filter(|service| service.spec.membership.networks().any(is_gone)).count();
        let (found, wanted) = (self.conflicts(machine), with_port.saturating_sub(1) + without_network);
        (found.len() != wanted).then(|| format!("wrong findings: node{machine} has {found:?}, not {wanted}"))
    }

    fn difference(&self) -> Option<String> {
        let of_machine = |machine| self.broken_object(machine).or_else(|| self.wrong_findings(machine));
        self.all()
            .find_map(of_machine)
            .or_else(|| self.wrong_tasks())
            .or_else(|| self.open_job())
            .or_else(|| self.open_run())
            .or_else(|| self.reader_without_rows())
    }
}

impl Shared {
    /// Notes the runs that have completed, when their successors would have started.
    pub(super) async fn settle(&self) {
        if !self.lock().wanted_runs().is_empty() {
            sleep(Duration::from_secs(8)).await;
            self.calm().await;
            let runs = self.lock().wanted_runs();
            self.lock().settled.extend(runs.into_iter().map(|(run, _)| run));
        }
    }

    /// Waits until all services run as they should. An operator follows each finding about a waiting task that lasts.
    pub(super) async fn calm(&self) {
        let end = Instant::now() + CALM_MAX;
        let mut seen = (Vec::new(), Instant::now());
        let mut forced = None;
        loop {
            sleep(Duration::from_secs(2)).await;
            let mut waits = self.volume_findings(0);
            let lacks_disk = |(what, _): &(String, String)| what.contains("no longer has that copy");
            let of_reader =
                waits.iter().find(|finding| lacks_disk(finding) || finding.0.contains(" reads volume ")).cloned();
            waits.retain(|(what, _)| {
                (what.contains(" waits ") || what.contains(" waits:")) && !what.contains("its writer")
            });
            waits.extend(of_reader.filter(|_| waits.is_empty()));
            if waits != seen.0 {
                seen = (waits, Instant::now());
            } else if let Some(wait) = waits.first().filter(|_| seen.1.elapsed() >= PATIENCE) {
                self.end_wait(wait).await;
                seen.1 = Instant::now();
            }
            if let Some((_, remedy)) = self.finding_with(0, "runs only once") {
                let name = remedy.split("--force ").nth(1).unwrap().split(';').next().unwrap();
                // The finding may be some seconds old.
                if forced.is_none_or(|at: Instant| at.elapsed() > PATIENCE) {
                    forced = Some(Instant::now());
                    let _ = self.operator(0).unwrap().force(name).await;
                }
            }
            let mut world = self.lock();
            for Machine { gossipd, dockerd, .. } in &mut world.machines {
                dockerd.has_local_images |= gossipd.reports.values().any(|(what, _)| what.contains("no such image"));
            }
            match world.difference() {
                Some(difference) if Instant::now() > end => return world.report(difference),
                Some(_) => {}
                None => return world.note("calm"),
            }
        }
    }
}
