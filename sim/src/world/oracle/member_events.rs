//! Follows the event stream of each node, and compares every event with the true state.

use std::sync::Arc;

use gossipd::node::{Cause, Event, Identity, Member};
use gossipd::record::Status;

use super::observations::StatusWatch;
use super::observed_members::{ObservedNode, Row};
use crate::checks::{Excuse, StatusTransition};
use crate::results::outcome::StatusChange;
use crate::scenario::hunt::parts::Moment;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::node_under_test::NodeUnderTest;

/// In larger worlds the first appearances of members are not kept.
const FIRST_KEPT_MAX: usize = 64;

/// Whether a row comes from the observer's disk: it has not heard of the member since its start.
fn is_from_disk(row: &Row) -> bool {
    row.identity.generation == 0 && !row.status.is_up()
}

/// Whether it does, and the disk has no word of a leave.
fn is_remembered(row: &Row) -> bool {
    is_from_disk(row) && row.status == Status::Down
}

fn is_active(row: &Row) -> bool {
    row.status.is_up()
}

impl World {
    // ---- convergence ---------------------------------------------------------------------------------------------

    /// Whether every running node lists exactly the running nodes as ready, with their identities, and none as suspect.
    pub fn has_converged(&self) -> bool {
        let Self { hosts, oracle, .. } = self;
        let others = hosts.running_count().saturating_sub(1);
        let is_listed = |host: HostId| oracle.members.correct(self.host(host).member()) as u64 == others;
        let is_true = |(member, row): (usize, &Row)| match row.status {
            Status::Ready => oracle.members.running(member).is_some(),
            Status::Suspect => false,
            Status::Down | Status::Left => true,
        };
        // The counts are cheap; the rows are read only if all counts are right.
        self.running().all(is_listed) && self.running().all(|observer| oracle.view(observer).iter().all(is_true))
    }

    /// Share of ordered pairs of running nodes in which the first lists the second correctly, in parts per million.
    pub fn convergence_ppm(&self) -> u32 {
        let running = self.running_count();
        let pairs = running.saturating_mul(running.saturating_sub(1)).max(1);
        u32::try_from(self.oracle.members.all_correct() as u64 * 1_000_000 / pairs).unwrap_or(u32::MAX)
    }

    /// Whether each running node of `core` lists each other one as ready, with its identity.
    pub fn agree(&self, core: &[HostId]) -> bool {
        core.iter().filter(|observer| self.is_running(**observer)).all(|observer| {
            core.iter()
                .filter(|subject| *subject != observer && self.is_running(**subject))
                .all(|subject| self.lists_correctly(*observer, *subject))
        })
    }

    fn lists_correctly(&self, observer: HostId, subject: HostId) -> bool {
        let row = self.row(observer, subject).map(Row::seen);
        row.zip(self.host(subject).identity()).is_some_and(|(row, identity)| row == (identity, Status::Ready))
    }

    /// Describes up to `count` rows that are not correct.
    pub fn disagreements(&self, count: usize) -> Vec<String> {
        let pairs = self.running().flat_map(|observer| self.running().map(move |subject| (observer, subject)));
        let wrong =
            pairs.filter(|(observer, subject)| observer != subject && !self.lists_correctly(*observer, *subject));
        let words = |(observer, subject)| match self.row(observer, subject).map(Row::seen) {
            Some((identity, status)) => {
                format!("{observer} lists {subject} as {} {}", status.word(), identity.generation)
            }
            None => format!("{observer} does not list {subject}"),
        };
        wrong.map(words).take(count).collect()
    }

    // ---- processes -----------------------------------------------------------------------------------------------

    /// A node has started on `host` with this view.
    pub(in crate::world) fn follow_start(&mut self, host: HostId, view: ObservedNode) {
        *self.oracle.view_mut(host) = view;
        let member = self.host(host).member();
        if let Some(identity) = self.host(host).identity() {
            self.oracle.observations.close_watches(member);
            self.oracle.members.start(member, identity);
            self.recount(member);
        }
    }

    /// The node on `host` has stopped; it had this identity.
    pub(in crate::world) fn follow_stop(&mut self, host: HostId, identity: Option<Identity>) {
        let member = self.host(host).member();
        // A clone may run with the same node id.
        let clone = self.hosts.iter().find(|(_, other)| other.member() == member && other.is_running());
        let clone = clone.and_then(|(_, other)| other.identity());
        self.oracle.members.stop(member, identity, clone);
        self.recount(member);
    }

    /// A running node may have taken a new identity.
    pub(in crate::world) fn follow_identity(&mut self, host: HostId) {
        let Some((before, identity)) = self.host_mut(host).identity_change() else { return };
        if before.addr == identity.addr {
            self.log(host, || format!("takes the new generation {}", identity.generation));
            self.note_moment(host, Moment::Returning);
            self.judge_new_generation(host, before.generation);
            let is_healthy = self.is_healthy(host);
            self.oracle.observations.note_new_generation(is_healthy);
        }
        let member = self.host(host).member();
        self.oracle.members.start(member, identity);
        self.recount(member);
        self.judge_generation(host);
    }

    fn recount(&mut self, member: usize) {
        let running = self.hosts.iter().filter(|(_, host)| host.is_running()).map(|(id, _)| id);
        self.oracle.recount(member, running);
    }

    // ---- watches -------------------------------------------------------------------------------------------------

    /// From now on, measures when each of `observers` lists the latest identity of `subject` with `status`.
    pub fn watch(&mut self, subject: HostId, status: Status, observers: &[HostId], is_crash: bool) {
        let member = self.host(subject).member();
        let Some(identity) = self.oracle.members.last_identity(member) else { return };
        let mut waiting = vec![false; self.hosts.count()];
        for observer in observers.iter().filter(|observer| self.is_running(**observer)) {
            let lists = self.row(*observer, subject).is_some_and(|row| row.identity == identity && is_active(row));
            if let Some(waits) = waiting.get_mut(observer.index()) {
                *waits = lists;
            }
        }
        let subject = (subject, member, identity.generation);
        let watch = StatusWatch::new(subject, status, self.now_us(), waiting, is_crash);
        self.oracle.observations.watch(watch);
    }

    /// The number of running nodes that should have seen the status and have not.
    pub fn missed(&self, watch: &StatusWatch) -> usize {
        self.running().filter(|host| watch.is_waiting(*host)).count()
    }

    // ---- events --------------------------------------------------------------------------------------------------

    pub(in crate::world) fn note_event(&mut self, observer: HostId, event: Event) {
        self.trace.number(self.now_us());
        self.trace.number(observer.index() as u64);
        self.trace.event(&event);
        self.publish(observer, &event);
        match event {
            Event::Member { revision, cause, old, new } => {
                if let Some(new) = new.as_deref() {
                    let was_unreached = old.as_ref().is_some_and(|old| old.is_unreached);
                    self.oracle.observations.note_unreached(new.is_unreached && !was_unreached);
                    if cause == Cause::ProbeTimeout {
                        self.check_verdict(observer, new);
                    }
                }
                self.end_pending_marks(observer);
                self.note_revision(observer, revision);
                self.note_member(observer, old.as_deref(), new.as_deref());
            }
            Event::Spec { revision, old, new, .. } => self.note_spec(observer, revision, old, new),
            Event::Endpoints { revision, has_tables: (Some(false), Some(true)), .. } => {
                self.note_revision(observer, revision)
            }
            Event::Endpoints { revision, change, down_since_ms, .. } => {
                self.note_revision(observer, revision);
                self.note_endpoint(observer, &change, down_since_ms);
            }
            Event::Bookkeeping { change, down_since_ms } => self.note_endpoint(observer, &change, down_since_ms),
            Event::AddressConflict { revision, .. } => self.note_revision(observer, revision),
            Event::Removed(_) => self.note_removal(observer),
            Event::LeaveDone { acknowledged } => {
                self.log(observer, || format!("has left, acknowledged: {acknowledged}"))
            }
            Event::Acked { .. } | Event::ReachabilityTested { .. } => {}
            Event::Joined { with } => self.note_joined(observer, with),
            Event::Health(health) => {
                self.log(observer, || {
                    let words: Vec<_> = health.reasons.iter().map(|reason| reason.as_str()).collect();
                    format!("reports health score {} {}", health.score, words.join(" "))
                });
                self.oracle.observations.note_health(&health.reasons);
            }
            Event::IdentityConflict { addr, generation, yields } => {
                self.log(observer, || format!("reports a second node with its id, yields: {yields}"));
                self.checks.conflict(observer, || format!("{observer}: {generation} at {addr:?}"));
                self.oracle.observations.note_id_conflict(observer, yields);
            }
        }
    }

    fn note_member(&mut self, observer: HostId, old: Option<&Member>, new: Option<&Member>) {
        let Some(id) = new.or(old).map(|member| member.swim.identity.id) else { return };
        if id == self.node_id(observer) {
            return self.checks.own(observer, new.map(|member| member.status));
        }
        let Some(member) = self.oracle.members.find(id) else {
            return self.checks.unknown_node(observer, &format!("{id}"));
        };
        if new.is_some() {
            self.check_not_removed(observer, member, id);
        }
        let row = new.and_then(|new| self.oracle.members.share_row(member, new.into()));
        let before = self.oracle.replace_row(observer, member, row.clone());
        let (before, row) = (before.as_deref(), row.as_deref());
        self.expect_marks(observer, before, row);
        self.follow_lives_of(observer, member);
        let reported = old.map(Row::from);
        self.check_transition(observer, member, reported.as_ref(), before, row);
        if let Some(row) = row {
            let (seen, now_us) = ((row.identity.generation, row.status), self.now_us());
            self.oracle.observations.note_status(observer, member, seen, now_us);
        }
        if before.map(Row::seen) != row.map(Row::seen) {
            self.note_status_change(observer, member, before, row);
        }
    }

    fn check_transition(
        &mut self,
        observer: HostId,
        member: usize,
        reported: Option<&Row>,
        old: Option<&Row>,
        new: Option<&Row>,
    ) {
        if let Some(row) = new {
            self.refresh_incarnation(member, row);
        }
        let (view, members) = (self.oracle.view(observer), &self.oracle.members);
        let Some(subject) = members.host(member) else { return };
        let active = new.filter(|row| is_active(row));
        let shares_address = |row: &Row, other: usize| {
            view.get(other).is_some_and(|other| is_active(other) && other.identity.addr == row.identity.addr)
        };
        let other = active.and_then(|row| members.others_at(member, row).find(|other| shares_address(row, *other)));
        let is_cloned = self.is_cloned(subject);
        let has_left = new.is_some_and(|row| !is_remembered(row) && members.has_left(member, row.identity.generation));
        let is_suspected = new.is_some_and(|row| matches!(row.status, Status::Suspect | Status::Down));
        let transition = StatusTransition {
            observer,
            subject,
            reported,
            old,
            new,
            identity_existed: new.is_none_or(|row| is_from_disk(row) || members.had_identity(member, row.identity)),
            incarnation_max: new
                .and_then(|row| members.incarnation(member, row.identity.generation))
                .filter(|_| !is_cloned),
            has_left,
            // An announced shutdown makes a node suspect on purpose.
            must_know_leave: old.is_some_and(|old| old.status == Status::Left)
                || has_left && !self.shuts_down(subject) && !(is_suspected && self.excuse_missed_leave(subject)),
            shares_address: other.is_some(),
            is_calm: self.net.is_lossless()
                && self.net.is_clear()
                && self.is_healthy(subject)
                && self.is_healthy(observer),
        };
        self.checks.transition(&transition);
        let now_us = self.now_us();
        self.oracle.members.note_shared_address(observer, member, other, now_us);
    }

    fn excuse_missed_leave(&self, subject: HostId) -> bool {
        self.excuses([
            (Excuse::GoodbyeBesideFault, !self.is_goodbye_undisturbed(subject)),
            (Excuse::LeaveWithLongMetadata, self.has_long_metadata(subject)),
        ])
    }

    /// An observer knows a higher incarnation than the oracle: reads it from the subject.
    fn refresh_incarnation(&mut self, member: usize, row: &Row) {
        let members = &self.oracle.members;
        let Some(known) = members.incarnation(member, row.identity.generation) else { return };
        if row.incarnation <= known {
            return;
        }
        // A wiped host runs another member, and a clone may have kept the id.
        let node =
            self.running().filter_map(|host| self.host(host).node()).find(|node| node.identity() == row.identity);
        let listed = node.map(NodeUnderTest::members).unwrap_or_default();
        let own = listed.iter().find(|own| own.swim.identity == row.identity).map(|own| own.swim.incarnation);
        // A process that has ended cannot be asked. The next process may repeat its generation at another address.
        let has_ended = members.running(member) != Some(row.identity);
        let incarnation = own.or(has_ended.then_some(u16::MAX));
        if let Some(incarnation) = incarnation {
            self.oracle.members.raise_incarnation(member, incarnation);
        }
    }

    fn note_status_change(&mut self, observer: HostId, member: usize, old: Option<&Row>, new: Option<&Row>) {
        let members = &self.oracle.members;
        let (Some(subject), Some(row)) = (members.host(member), new.or(old)) else { return };
        let is_removed = self.oracle.specs.is_removed(row.identity.id);
        let change = StatusChange {
            at_us: self.now_us(),
            observer: observer.index(),
            subject: subject.index(),
            old: old.map(|row| row.status),
            new: new.map(|row| row.status),
            generation: row.identity.generation,
            subject_runs: members.running(member) == Some(row.identity) && !is_removed,
            subject_is_healthy: self.is_healthy(subject),
            observer_is_healthy: self.is_healthy(observer),
        };
        self.log(observer, || {
            let word = |status: Option<Status>| status.map_or("not listed", Status::word);
            format!("lists {subject}: {} -> {}", word(change.old), word(change.new))
        });
        let is_away = change.generation > 0 && members.is_away(member, change.generation);
        let is_first = change.old.is_none() && change.new == Some(Status::Ready);
        let is_kept = !is_first || self.hosts.count() <= FIRST_KEPT_MAX;
        self.oracle.observations.note_change(observer, member, change, is_away, is_kept);
    }

    /// Nodes that start as a preformed cluster list each other from the start. `rows` are the rows of their own.
    pub(in crate::world) fn note_preformed(&mut self, rows: &[(HostId, Arc<Row>)]) {
        for (observer, _) in rows {
            let host = self.host(*observer);
            let (own, since_ms) = (host.member(), host.now(self.now_us()).unix_ms);
            self.oracle.view_mut(*observer).reserve_exact(rows.len());
            for (subject, row) in rows {
                let member = self.host(*subject).member();
                if member == own {
                    continue;
                }
                let is_same = row.since_ms == since_ms;
                let row = if is_same { Arc::clone(row) } else { Arc::new(Row { since_ms, ..Row::clone(row) }) };
                self.oracle.replace_row(*observer, member, Some(row));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::plan::Disk;
    use crate::world::Setup;

    #[test]
    fn incarnation_of_a_wiped_node_is_not_read_from_the_next_node_on_its_host() {
        let mut world = World::new(Setup::new(1));
        let first = world.spawn(&[]);
        let wiped = world.spawn(&[first]);
        world.run_until(5_000_000, World::has_converged).unwrap();
        let (member, row) = (world.host(wiped).member(), Row::clone(world.row(first, wiped).unwrap()));
        world.restart_with(wiped, Disk::Wiped, false);
        // The next node learns of its predecessor.
        world.run_for(10_000_000);
        assert_ne!(world.host(wiped).member(), member);
        let generation = row.identity.generation;
        world.refresh_incarnation(member, &Row { incarnation: 1, ..row });
        assert_eq!(
            world.oracle.members.incarnation(member, generation),
            Some(u16::MAX),
            "no node knows its highest one"
        );
    }
}
