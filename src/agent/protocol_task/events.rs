//! Passes on the protocol core's events: to the log, to waiting tasks, and to the event stream.

use gossipd_core::driver::{Notice, View};
use gossipd_core::node::endpoints::store::RecordChange;
use gossipd_core::node::{Cause, Degraded, Event, Health, Member};
use gossipd_core::record::Status;
use gossipd_core::record::network::{Endpoint, EndpointName};
use gossipd_core::record::spec::{SpecText, SpecValue};

use super::Task;
use super::messages::IdentityConflict;
use crate::agent::convert::{self, ChangeHead};
use crate::agent::mutex::lock;
use crate::agent::symptoms::flapping::Seen;

impl Task {
    pub(super) fn handle_event(&mut self, event: Event) {
        let time_ms = self.clock.now().unix_ms;
        lock(&self.symptoms).served.follow(self.driver.node(), &event, time_ms);
        match event {
            Event::Member { revision, cause, old, new } => self.member_changed(revision, cause, old, new),
            Event::Spec { revision, cause, old, new } => {
                if let Some(spec) = new.as_ref().or(old.as_ref()) {
                    tracing::info!(spec = SpecText(spec).to_string(), in_force = new.is_some(), "spec changed");
                    if matches!(spec.value, SpecValue::Role(_) | SpecValue::Removed) {
                        self.rights.send_replace(());
                    }
                }
                let head = ChangeHead { revision, time_ms, cause };
                self.event_log.publish(convert::spec_change(head, old.as_deref(), new.as_deref()));
                self.progress.send_modify(|progress| progress.specs += 1);
            }
            Event::Endpoints { revision, cause, change, down_since_ms, has_tables } => {
                tracing::trace!(revision, cause = cause.as_str(), ?change, "endpoints changed");
                let (was_down, _) = down_since_ms;
                if let RecordChange::Endpoint { name, old, new } = &change {
                    self.endpoint_changed(*name, old.as_deref(), new.as_deref(), was_down.is_some());
                }
                let what = convert::record_change(&change, down_since_ms, has_tables);
                self.event_log.publish(convert::change(ChangeHead { revision, time_ms, cause }, what));
                if has_tables.0 != has_tables.1 {
                    self.progress.send_modify(|progress| progress.confirmations += 1);
                }
            }
            Event::Bookkeeping { .. } => self.event_log.wake(),
            Event::AddressConflict { revision, network, addr, old, new } => {
                match &new {
                    Some(conflict) => {
                        tracing::warn!(%network, %addr, claims = conflict.to_string(), "several endpoints have the same address; the first one owns it");
                    }
                    None => tracing::info!(%network, %addr, "address conflict resolved"),
                }
                let what = convert::conflict_change(old.as_ref(), new.as_ref());
                let head = ChangeHead { revision, time_ms, cause: Cause::Metadata };
                self.event_log.publish(convert::change(head, what));
            }
            Event::Removed(spec) => {
                // The first removal counts.
                let _ = self.removed.try_send(spec);
            }
            Event::Acked { .. } | Event::ReachabilityTested { .. } => {
                self.progress.send_modify(|progress| progress.confirmations += 1)
            }
            Event::Joined { with } => {
                tracing::info!(%with, "first full-state sync succeeded");
                self.progress.send_modify(|progress| progress.has_synced = true);
            }
            Event::LeaveDone { acknowledged } => {
                self.progress.send_modify(|progress| progress.left = Some(acknowledged));
            }
            Event::Health(health) => log_health(&health),
            Event::IdentityConflict { addr, generation, yields } => {
                let shown = addr.map(tracing::field::display);
                tracing::error!(
                    addr = shown,
                    generation,
                    yields,
                    "another node uses this node's id: its machine has a copy of this one's disk"
                );
                let conflict = IdentityConflict { addr, yields, at_ms: self.clock.now().unix_ms };
                self.progress.send_modify(|progress| progress.conflict = Some(conflict));
            }
        }
    }

    pub(super) fn show_view(&self, View { is_joined, is_isolated, is_held_down }: View) {
        if is_joined && !self.progress.borrow().is_complete {
            tracing::info!("the lists of this node are complete");
        }
        self.event_log.change_view(|view| (view.joined, view.isolated) = (is_joined, is_isolated));
        self.progress.send_modify(|progress| {
            progress.is_complete = is_joined;
            progress.is_forming &= !is_joined;
            progress.is_held_down = is_held_down;
        });
    }

    fn endpoint_changed(&self, name: EndpointName, old: Option<&Endpoint>, new: Option<&Endpoint>, was_down: bool) {
        lock(&self.directory).endpoint_changed(name, old, new);

        let now = self.clock.now();
        let services = &mut lock(&self.symptoms).services;
        services.endpoint_changed(now.mono, name, old, new, was_down);
        if let Some(old) = old {
            services.note_end(self.driver.node(), now, name, old, new, was_down);
        }
        // The endpoints of the first sync are not new.
        if let Some(new) = new
            && self.progress.borrow().is_complete
        {
            services.note_begin(old, new);
        }
    }

    fn member_changed(&self, revision: u64, cause: Cause, old: Option<Box<Member>>, new: Option<Box<Member>>) {
        let Some(member) = new.as_deref().or(old.as_deref()) else { return };
        lock(&self.directory).member_changed(self.driver.node(), old.as_deref(), new.as_deref());
        let hostname = member.meta.as_ref().map_or("-", |record| record.hostname.as_str());
        let place = |member: &Member| (member.status, member.swim.identity);
        if old.as_deref().map(place) != new.as_deref().map(place) {
            self.progress.send_modify(|progress| progress.changes += 1);
        }
        let before = old.as_ref().map_or("unknown", |old| old.status.word());
        let after = new.as_ref().map_or("forgotten", |new| new.status.word());
        let (id, address, word) = (member.swim.identity.id, member.swim.identity.addr, cause.as_str());
        let [was, is] = [&old, &new].map(|member| member.as_deref().map(Seen::of));
        lock(&self.symptoms).flapping.member_changed(self.clock.now().mono, id, was, is);
        let was_unreached = old.as_ref().is_some_and(|old| old.is_unreached);
        if before == after && was_unreached != member.is_unreached {
            tracing::info!(node = %id, hostname, %address, reached = was_unreached, "direct path to member changed");
        } else if old.as_ref().is_some_and(|old| old.is_cut_off != member.is_cut_off) {
            tracing::info!(cut_off = member.is_cut_off, "the preference of discovery for local endpoints changed");
        } else if before == after {
            tracing::debug!(node = %id, hostname, %address, status = after, cause = word, "member changed");
        } else if member.status == Status::Suspect {
            tracing::debug!(node = %id, hostname, %address, before, after, cause = word, "member suspected");
        } else {
            tracing::info!(node = %id, hostname, %address, before, after, cause = word, "member status");
        }
        if cause == Cause::Returned && self.driver.node().owner_down_since_ms(id).is_some() && member.status.is_up() {
            tracing::warn!(node = %id, hostname, "member is back before its new endpoints: its former ones stay out of use");
        }
        let (old, new, me) = (old.map(|old| *old), new.map(|new| *new), self.driver.node().identity().id);
        let head = ChangeHead { revision, time_ms: self.clock.now().unix_ms, cause };
        self.event_log.publish(convert::member_change(head, old, new, me));
    }
}

pub(super) fn log(notice: Notice) {
    match notice {
        Notice::Withdrawn(name, state) => {
            tracing::info!(endpoint = %name.id, %state, "an endpoint of an earlier boot is out of use");
        }
        Notice::LeaseEnded(endpoints) => tracing::info!(endpoints, "removed leased endpoints: their program has gone"),
        Notice::UnstoredGeneration(generation) => {
            tracing::warn!(generation, "this node uses a generation that is not stored yet");
        }
    }
}

fn log_health(health: &Health) {
    let reasons: Vec<_> = health.reasons.iter().map(|reason| reason.as_str()).collect();
    let (score, reasons) = (health.score, reasons.join(","));
    if health.reasons.contains(&Degraded::Isolated) {
        tracing::warn!(score, reasons, "no other member answers: the member list stays as it is");
    } else {
        tracing::info!(score, reasons, "local health changed");
    }
}
