//! Endpoint replication: this node's own attachments and endpoints, and those of other members.
//!
//! Each owner writes its own tables only, and numbers its writes. [`EndpointStore`] holds all tables (pure).
//! [`Endpoints`] is the machine around it:
//!
//! | module | part |
//! |---|---|
//! | `store` | the tables of all owners |
//! | `draft`, `persisted` | writes that are not on the disk yet; what the disk holds of the own tables |
//! | `tree_broadcast` | sends a new delta to all attached members, over a tree |
//! | `lazy_repair` | announces versions (IHAVE) and asks for missing deltas (IWANT) |
//! | `anti_entropy` | compares tables by digests and fetches the differences |
//! | `arrivals` | finds out when the tables of a network have come, after this node has attached to it |
//! | `received` | deltas of large messages, which are applied some at a time |
//! | `listeners` | tells listeners of changes and of address conflicts |
//! | `returns` | keeps the return of a member from listeners until its new tables are here |
//! | `applied` | what a program on this node has applied |
//!
//! The modules do not know each other, except that all read `store` and `audience`, and `returns` uses `listeners`.
//! This file passes inputs to them.
//!
//! Inputs: local writes, deltas, announcements, RPCs, alarms, changes of members. Outputs: datagrams, RPCs,
//! [`Event::Endpoints`], [`Event::AddressConflict`], [`Effect::StoreDelta`].
//!
//! # Own writes
//! A write goes into the draft, and its delta to the caller to be stored. When the caller confirms
//! ([`Command::DeltaStored`]), the delta is applied, reported to listeners and broadcast. If it cannot be stored
//! ([`Command::DeltaStoreFailed`]), nothing was changed. The result of a check and the end of a lease do not wait for that: see `draft`.
//!
//! # Members
//! Tables of a member are dropped when it leaves, is removed, or is past its tombstone timeout. Tables of a member that
//! is down stay. After [`COMPARED_DOWN`] they are no longer compared, because new members do not learn of them.
//!
//! [`Event::Endpoints`]: super::Event::Endpoints
//! [`Event::AddressConflict`]: super::Event::AddressConflict
//! [`Effect::StoreDelta`]: super::Effect::StoreDelta
//! [`Command::DeltaStored`]: super::Command::DeltaStored
//! [`Command::DeltaStoreFailed`]: super::Command::DeltaStoreFailed

mod anti_entropy;
pub(in crate::node) mod applied;
mod arrivals;
mod audience;
mod draft;
pub(in crate::node) mod lag;
mod lazy_repair;
mod listeners;
mod mutants;
pub(in crate::node) mod persisted;
mod received;
mod returns;
pub mod store;
mod tree_broadcast;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::anti_entropy::AntiEntropy;
use self::applied::{AppliedChanges, ServiceTag};
use self::arrivals::Arrivals;
use self::audience::{Audience, Rings};
use self::draft::Draft;
use self::lag::{Lag, MissingTables};
use self::lazy_repair::LazyRepair;
use self::listeners::Listeners;
use self::received::{Fetched, Message, RECORDS_AT_ONCE, RECORDS_PER_SIGNATURE, Received};
use self::store::{Conflict, DeltaRefused, EndpointStore, Outcome, Outlook, RecordChange, TableId, WriteError};
use self::tree_broadcast::SendQueue;
use super::context::Context;
use super::events::{StoredTable, Write};
use super::generation::is_credible;
use super::members::member::{Member, StatusChange};
use super::members::member_list::MemberList;
use super::mutants::Mutant;
use super::spread::announcements::Rounds;
use super::timer_table::Alarm;
use super::{Cause, Now, Peer};
use crate::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use crate::record::{NodeId, Status, Version};
use crate::wire::endpoint_delta::{
    Broadcast, Delta, EndpointReply, EndpointRequest, IHave, IWant, RingRange, Scope, VersionRef,
};
use crate::wire::rpc::Digest;

/// How long the tables of a node that is down are compared. Its last deltas have arrived by then.
const COMPARED_DOWN: Duration = Duration::from_secs(60);
/// Time between two attempts to store what the disk has missed.
const STORE_RETRY: Duration = Duration::from_secs(1);

/// Endpoint replication machine.
#[derive(Debug)]
pub(super) struct Endpoints {
    store: EndpointStore,
    draft: Draft,
    listeners: Listeners,
    rings: Rings,
    queue: SendQueue,
    repair: LazyRepair,
    anti_entropy: AntiEntropy,
    arrivals: Arrivals,
    lag: Lag,
    received: Received,
    applied: AppliedChanges,
    /// This process has detached from a network.
    has_detached: bool,
}

impl Endpoints {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            store: EndpointStore::new(me),
            draft: Draft::new(me),
            listeners: Listeners::default(),
            rings: Rings::default(),
            queue: SendQueue::default(),
            repair: LazyRepair::new(),
            anti_entropy: AntiEntropy::default(),
            arrivals: Arrivals::default(),
            lag: Lag::default(),
            received: Received::default(),
            applied: AppliedChanges::default(),
            has_detached: false,
        }
    }

    /// A program on this node has applied all changes up to a revision; `None`: no program reports any more.
    pub(super) fn report_applied(&mut self, revision: Option<u64>) {
        self.applied.report(revision);
    }

    /// The same for the programs that follow only some services.
    pub(super) fn report_applied_services(&mut self, revisions: BTreeMap<ServiceTag, u64>) {
        self.applied.report_services(revisions);
    }

    /// Whether a program on this node reports what it has applied.
    pub(super) fn is_applied_reported(&self) -> bool {
        self.applied.is_reported()
    }

    /// Whether this node can acknowledge a version: it has it, and a program that reports has applied it.
    pub(super) fn has_applied(&mut self, core: &Context, version: VersionRef) -> bool {
        // A table can overtake the attachment of its owner, and is hidden until then.
        let is_hidden =
            matches!(version.scope, Scope::Network(network) if !self.store.is_attached(network, version.owner));
        !is_hidden
            && self.store.has_version(version.scope, version.owner, version.version)
            && self.applied.includes(version, core.revision)
    }

    /// What a member needs before its confirmation of a version counts. An earlier detach that arrives later would delete the table.
    pub(super) fn prerequisite(&self, me: NodeId, VersionRef { scope, owner, .. }: VersionRef) -> Option<VersionRef> {
        let version = self.store.version(Scope::Attachments, me);
        (self.has_detached && owner == me && scope != Scope::Attachments).then_some(VersionRef {
            scope: Scope::Attachments,
            owner,
            version,
        })
    }

    /// The tables of all owners.
    pub(super) const fn store(&self) -> &EndpointStore {
        &self.store
    }

    /// See [`Node::lasting_conflicts`](super::Node::lasting_conflicts).
    pub(super) fn lasting_conflicts(&self, now: Now) -> Vec<Conflict> {
        self.listeners.lasting_conflicts(now)
    }

    /// For members that a preformed cluster lists at once, and for mutants.
    pub(super) const fn store_mut(&mut self) -> &mut EndpointStore {
        &mut self.store
    }

    /// Lengths of the queues: deltas to send, announcements, missing deltas, pending deltas.
    pub(super) fn queue_lengths(&self) -> [usize; 4] {
        [self.queue.len(), self.repair.announcements.len(), self.repair.wants.len(), self.store.pending()]
    }

    // ---- own writes ----------------------------------------------------------------------------------------------

    /// Writes into the own tables. Returns the version that the write leads to; none: it changes nothing.
    ///
    /// # Errors
    /// [`WriteError`] when a limit is exceeded; then nothing was changed.
    pub(super) fn write(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        write: Write,
    ) -> Result<Option<VersionRef>, WriteError> {
        match write {
            Write::SetHealth { network, id, failure } if !core.config.has(Mutant::ResultsWaitForDisk) => {
                let name = EndpointName { network, owner: core.me.id, id };
                let outcome = self.draft.set_health(core, &mut self.store, name, failure.as_ref())?;
                Ok(self.publish_own(core, members, now, outcome))
            }
            write => {
                self.has_detached |= matches!(write, Write::Detach(_));
                let returning: BTreeMap<_, _> =
                    core.returns.iter().map(|(id, held)| (*id, held.down_since_ms)).collect();
                let mark = |owner| returning.get(&owner).copied().unwrap_or(audience::down_since_ms(members, owner));
                let is_down = |owner| mark(owner).is_some();
                let outlook = Outlook { tables: &self.store, is_down: &is_down, now_ms: now.unix_ms };
                self.draft.write(core, write, self.store.do_claims_count().then_some(outlook))
            }
        }
    }

    /// Deletes own endpoints without waiting for the disk. Returns whether any was there.
    pub(super) fn withdraw(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        (network, ids): (NetworkId, &BTreeSet<EndpointId>),
    ) -> bool {
        let outcome = self.draft.withdraw(core, &mut self.store, network, ids);
        self.publish_own(core, members, now, outcome).is_some()
    }

    /// An own delta is on the disk.
    pub(super) fn delta_stored(&mut self, core: &mut Context, members: &MemberList, now: Now, delta: Arc<Delta>) {
        let before: BTreeSet<_> = self.store.networks().collect();
        let outcome = self.draft.stored(core, &mut self.store, delta);
        let after: BTreeSet<_> = self.store.networks().collect();
        for network in after.difference(&before) {
            self.arrivals.begin(core, &self.store, members, *network);
        }
        self.publish_own(core, members, now, outcome);

        for network in before.difference(&after) {
            self.arrivals.end(core, *network);
        }
        for network in after.difference(&before) {
            anti_entropy::network_attached(core, &self.store, members, now, *network);
        }
        self.follow_arrivals(core, members, now);
    }

    /// Signs, reports and broadcasts the change of an own table, if there is one. Returns its version.
    fn publish_own(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        outcome: Outcome,
    ) -> Option<VersionRef> {
        let delta = outcome.deltas.first()?;
        let (table, since, version) = (TableId::of(delta), delta.since, delta.version());
        self.sign(core, table.scope);
        returns::own_table_changed(core, &self.store, table.scope, version);
        self.settle(core, members, now, Cause::Local, outcome);
        self.queue.push(core, now, table, RingRange::up_to(table.owner), since);
        Some(table.at(version))
    }

    /// Own deltas could not be stored.
    pub(super) fn delta_store_failed(&mut self, core: &mut Context, now: Now) {
        self.draft.reset(&self.store);
        if self.draft.is_disk_behind() {
            core.timers.set_by(now.mono + STORE_RETRY, Alarm::RepairDisk);
        }
    }

    /// Tries again to store what the disk has missed.
    pub(super) fn repair_disk(&mut self, core: &mut Context) {
        self.draft.repair(core);
    }

    /// The own tables between memory and the disk.
    pub(super) const fn draft(&self) -> &Draft {
        &self.draft
    }

    /// Another node holds a version of an own table that this node never wrote (an older disk was restored). This node
    /// writes its table again under a later version.
    fn reassert(&mut self, core: &mut Context, now: Now, scope: Scope, heard: Version) {
        if is_credible(now, heard) && !core.config.has(Mutant::KeepOldGenerations) {
            self.draft.reassert(core, scope, heard);
        }
    }

    /// Loads the own tables from the disk, and takes them to their first versions of this start.
    pub(super) fn restore(
        &mut self,
        core: &mut Context,
        stored: Vec<StoredTable>,
        new_state: impl Fn(EndpointName, &Endpoint) -> Option<EndpointState>,
    ) {
        let is_lost = core.config.has(Mutant::LoseOwnEndpoints);
        for StoredTable { scope, history, records } in stored.into_iter().filter(|_| !is_lost) {
            if let Err(refused) = self.store.restore(scope, history, records) {
                core.stats.count_delta_refused(refused);
            }
        }
        self.draft.start(core, &mut self.store, new_state);
        self.sign_own(core);
        self.arrivals.restore(core, &self.store);
    }

    /// This node has a new certificate: signs the own tables with it. Other members keep their copies with the former
    /// signatures until [`Endpoints::renew_signatures`].
    pub(super) fn sign_own(&mut self, core: &Context) {
        let scopes: Vec<_> = self.store.scopes().collect();
        scopes.into_iter().for_each(|scope| self.sign(core, scope));
    }

    fn sign(&mut self, core: &Context, scope: Scope) {
        self.store.sign(scope, |version, content| core.signer.sign_table(version, content));
    }

    /// All members know this node's new certificate: takes the own tables to new versions, which are signed with it.
    pub(super) fn renew_signatures(&mut self, core: &mut Context) {
        self.draft.renew(core);
    }

    // ---- the tables of a new network -----------------------------------------------------------------------------

    /// Asks for the tables of awaited networks, and tells listeners of those that have come.
    pub(super) fn follow_arrivals(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        for network in self.arrivals.follow(core, &self.store, members, now, self.received.has_fetched()) {
            self.arrivals.end(core, network);
            listeners::tables_arrived(core, &self.store, network);
        }
    }

    /// A member has answered the comparison for an attachment. [`Endpoints::handle_reply`] follows.
    pub(super) fn arrival_answered(&mut self, now: Now, peer: NodeId, attach: (NetworkId, u32), reply: &EndpointReply) {
        if let EndpointReply::Differences(listings) = reply {
            self.arrivals.answered(&self.store, now, peer, attach, listings);
        }
    }

    /// See [`Node::are_tables_coming`](super::Node::are_tables_coming).
    pub(super) fn are_tables_coming(&self, core: &Context, members: &MemberList, network: NetworkId) -> bool {
        self.arrivals.are_coming(core, &self.store, members, network)
    }

    /// A node of a preformed cluster awaits no tables.
    pub(super) fn skip_arrivals(&mut self, core: &mut Context) {
        self.arrivals = Arrivals::default();
        core.awaited_networks.clear();
    }

    // ---- members -------------------------------------------------------------------------------------------------

    /// See [`Node::owner_down_since_ms`](super::Node::owner_down_since_ms).
    pub(super) fn owner_down_since_ms(core: &Context, members: &MemberList, owner: NodeId) -> Option<u64> {
        listeners::down_since_ms(core, members, owner)
    }

    /// A listed member has changed, and listeners are told next. Returns what they have as its old value. If the member has started
    /// again, or is back with other tables, this node asks it for its new tables.
    pub(super) fn follow_return(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        old: Member,
        new: &Member,
    ) -> Member {
        let is_new_start = returns::is_new_start(&old, new);
        let is_returning = |core: &Context| core.returns.contains_key(&new.swim.identity.id);
        let was_returning = is_returning(core);
        let shown = returns::member_changed(core, &self.store, members, now, old, new);
        if is_new_start || is_returning(core) && !was_returning {
            self.want_tables(core, now, new);
        }
        shown
    }

    fn want_tables(&mut self, core: &mut Context, now: Now, member: &Member) {
        let newer = core.returns.get(&member.swim.identity.id).map(|held| held.newer.clone()).unwrap_or_default();
        let missing = returns::missing_versions(&self.store, member).into_iter().chain(newer);
        for version in missing.filter(|version| is_credible(now, version.version)) {
            self.repair.expect(core, now, version);
        }
    }

    /// Listeners have to learn that a member is back, with or without its new tables.
    pub(super) fn hold_ended(&mut self, core: &mut Context, members: &MemberList, now: Now, id: NodeId) {
        returns::hold_ended(core, &self.store, members, id);
        self.listeners.update_conflicts_of(core, &self.store, members, now, id);
        if let Some(member) = members.get(id).filter(|_| core.returns.contains_key(&id)) {
            self.want_tables(core, now, &member.into());
        }
    }

    /// A member appeared, changed or was removed.
    pub(super) fn member_changed(&mut self, core: &mut Context, members: &MemberList, now: Now, change: &StatusChange) {
        let StatusChange { id: owner, cause, old, new, was_marked: was_down } = *change;
        let is_down = listeners::down_since_ms(core, members, owner);
        let status = |state: Option<(Status, u64)>| state.map(|(status, _)| status);
        let (old, new) = (status(old), status(new));
        // A member is back, perhaps after a partition: its tables may differ.
        if old == Some(Status::Down) && new == Some(Status::Ready) {
            self.anti_entropy.repaired();
        }
        match new {
            Some(Status::Ready | Status::Suspect) => self.store.add_owner(owner),
            Some(Status::Down) if old != Some(Status::Down) => self.store.add_owner(owner),
            Some(Status::Down) => {}
            Some(Status::Left) | None => {
                let cause = if new.is_some() { Cause::Left } else { cause };
                let mut outcome = self.store.remove_owner(owner);
                for change in std::mem::take(&mut outcome.changes) {
                    listeners::publish(core, cause, change, (was_down, None));
                }
                self.settle(core, members, now, cause, outcome);
            }
        }
        self.rings.update(&self.store, members, owner);
        if matches!(new, Some(status) if status != Status::Left) {
            listeners::mark_down(core, &self.store, cause, owner, (was_down, is_down));
        }
        if was_down.is_some() != is_down.is_some() {
            self.listeners.update_conflicts_of(core, &self.store, members, now, owner);
        }
    }

    /// Periodic clean-up.
    pub(super) fn tidy(&mut self) {
        self.store.tidy();
    }

    /// Stops comparing the tables of members that have been down for long.
    pub(super) fn retire_down(&mut self, members: &MemberList, now: Now) {
        let is_old = |since_ms| now.since(since_ms) > COMPARED_DOWN;
        for member in members.iter().filter(|member| member.status == Status::Down && is_old(member.since_ms)) {
            self.store.set_compared(member.swim.identity.id, false);
        }
    }

    // ---- deltas of other nodes -----------------------------------------------------------------------------------

    /// Applies a delta that `from` has sent. Returns whether it was new.
    fn apply(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
        cause: Cause,
        delta: Delta,
    ) -> Result<bool, DeltaRefused> {
        let (scope, owner, version) = (delta.scope, delta.owner, delta.version());
        let delta = if from == owner { delta } else { core.config.tampered(delta) };
        let applied = if !is_credible(now, version) {
            Err(DeltaRefused::Malformed)
        } else if self.store.is_news(&delta) && !core.signer.is_table_signed(members, &delta) {
            Err(DeltaRefused::Forged)
        } else {
            if returns::guard_against(core, &self.store, members, now, &delta) {
                self.listeners.update_conflicts_of(core, &self.store, members, now, owner);
            }
            self.store.apply(delta)
        };
        match applied {
            Ok(outcome) => {
                let is_new = !outcome.deltas.is_empty();
                if is_new {
                    core.stats.deltas_applied += 1;
                } else if !outcome.is_behind {
                    core.stats.deltas_duplicate += 1;
                }
                if outcome.is_behind {
                    self.want(core, now, from, VersionRef { scope, owner, version }, false);
                }
                // A start renews only tables with endpoints. If this node had forgotten the owner, it lacks the attachments, too.
                if cause == Cause::Gossip && scope != Scope::Attachments {
                    let version = Version { generation: 0, seq: 1 };
                    self.want(core, now, from, VersionRef { scope: Scope::Attachments, owner, version }, false);
                }
                self.settle(core, members, now, cause, outcome);
                Ok(is_new)
            }
            Err(refused) => {
                core.stats.count_delta_refused(refused);
                if refused == DeltaRefused::Foreign {
                    self.reassert(core, now, scope, version);
                }
                Err(refused)
            }
        }
    }

    /// Takes deltas that came over TLS. Returns whether any of the first ones was new. The others wait.
    pub(super) fn receive(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        peer: Peer,
        deltas: Vec<Delta>,
    ) -> bool {
        self.begin_message(core, members, now, Message::new(peer, deltas, None))
    }

    fn begin_message(&mut self, core: &mut Context, members: &MemberList, now: Now, mut message: Message) -> bool {
        self.apply_some(core, members, now, &mut message);
        let is_any_new = message.is_any_new;
        if message.deltas.is_empty() {
            self.message_applied(core, members, now, message);
        } else {
            self.received.push(core, now, message);
        }
        is_any_new
    }

    /// Applies more of the deltas that wait.
    pub(super) fn apply_received(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let Some(mut message) = self.received.pop(now) else { return };
        self.apply_some(core, members, now, &mut message);
        if message.deltas.is_empty() {
            self.received.resume(core, now, None);
            self.message_applied(core, members, now, message);
        } else {
            self.received.resume(core, now, Some(message));
        }
    }

    fn apply_some(&mut self, core: &mut Context, members: &MemberList, now: Now, message: &mut Message) {
        let mut work = 0;
        while work < RECORDS_AT_ONCE
            && let Some(delta) = message.deltas.pop_front()
        {
            let (table, version) = (TableId::of(&delta), delta.version());
            let is_final = delta.is_snapshot() && delta.owner == message.peer.id;
            work += if self.store.is_news(&delta) { RECORDS_PER_SIGNATURE + delta.changes.len() } else { 0 };
            match self.apply(core, members, now, message.peer.id, Cause::Sync, delta) {
                Ok(is_new) => {
                    message.is_any_new |= is_new;
                    message.is_any_held |= self.store.has_version(table.scope, table.owner, version);
                }
                Err(DeltaRefused::Forged) if !is_final => message.unproven.push(table),
                // The owner may have a new key. The next sync brings its certificate.
                Err(DeltaRefused::Forged) => self.anti_entropy.has_lacked_tables(message.peer.id),
                Err(_) => {}
            }
        }
    }

    /// A delta without a valid signature may be older than the owner's present certificate, or may start from another
    /// content than this node has. Then the owner is asked for a snapshot.
    fn message_applied(&mut self, core: &mut Context, members: &MemberList, now: Now, message: Message) {
        let Message { peer, fetched, is_any_new, is_any_held, unproven, .. } = message;
        if unproven.iter().any(|table| members.swim(table.owner).is_some_and(|swim| swim.is_active())) {
            self.anti_entropy.has_lacked_tables(peer.id);
        }
        anti_entropy::ask_owners(core, &self.store, members, unproven);
        let Some(Fetched { scopes, more, was_new, excluded_owners }) = fetched else { return };
        anti_entropy::stop_comparing(&mut self.store, members, now, excluded_owners);
        if is_any_new || was_new {
            self.anti_entropy.repaired();
        } else {
            self.anti_entropy.futile();
        }
        // If all deltas were refused, the rest would be refused too.
        if !(is_any_held && more && anti_entropy::compare(core, &self.store, members, peer.id)) {
            self.anti_entropy.compared(core, &self.store, members, peer, scopes);
        }
    }

    /// Reports what has changed: to listeners first, then to other nodes that may lack it.
    fn settle(&mut self, core: &mut Context, members: &MemberList, now: Now, cause: Cause, outcome: Outcome) {
        let Outcome { changes, deltas, is_behind: _, contested } = outcome;
        let owners = changes.iter().map(RecordChange::owner).chain(deltas.iter().map(|delta| delta.owner));
        let returning: BTreeSet<_> = owners.filter(|owner| core.returns.contains_key(owner)).collect();
        let followed = self.applied.followed_in(&changes);
        self.listeners.records_changed(core, &self.store, members, now, cause, (changes, contested));
        for owner in returning {
            if returns::tables_changed(core, &self.store, members, owner) {
                self.listeners.update_conflicts_of(core, &self.store, members, now, owner);
            }
        }
        self.applied.changed(followed, &deltas, core.revision);
        for delta in deltas {
            let table = TableId::of(&delta);
            if table.scope == Scope::Attachments {
                self.rings.update(&self.store, members, table.owner);
            }
            let was_lost = self.repair.wants.is_lost(table);
            for range in self.repair.wants.found(table, delta.version()) {
                self.queue.push(core, now, table, range, Version::NONE);
            }
            self.repair.announcements.add(core, now, table, Rounds::after(was_lost));
        }
    }

    // ---- broadcast -----------------------------------------------------------------------------------------------

    /// Deltas have arrived, with the ranges that this node has to cover.
    pub(super) fn handle_deltas(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        broadcasts: Vec<Broadcast>,
    ) {
        let are_stale = self.repair.was_stopped(core, now);
        for Broadcast { range, delta } in broadcasts {
            let (table, since, version) = (TableId::of(&delta), delta.since, delta.version());
            if are_stale {
                self.want(core, now, sender, table.at(version), true);
                continue;
            }
            let copy = range.is_some().then(|| delta.clone());
            let applied = self.apply(core, members, now, sender, Cause::Gossip, delta);
            let Some((range, delta)) = range.zip(copy) else { continue };
            match applied {
                Ok(_) if self.store.has_version(table.scope, table.owner, version) => {
                    self.queue.push(core, now, table, range, since);
                }
                // This node cannot use the delta, but the members in the range may.
                Ok(_) | Err(DeltaRefused::UnknownOwner | DeltaRefused::NotAttached) => {
                    let audience = &mut Audience { store: &self.store, members, rings: &mut self.rings };
                    self.queue.forward(core, audience, now, &delta, range);
                }
                Err(_) => {}
            }
        }
    }

    /// Sends queued deltas, as far as the budget goes.
    pub(super) fn send_queued(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.queue.send_due(core, &mut Audience { store: &self.store, members, rings: &mut self.rings }, now);
    }

    // ---- lazy repair ---------------------------------------------------------------------------------------------

    /// A member announces versions.
    pub(super) fn handle_ihave(&mut self, core: &mut Context, now: Now, sender: NodeId, announced: &[IHave]) {
        for IHave { scope, owner, version, is_large, range } in announced.iter().copied() {
            if owner == core.me.id && version > self.store.version(scope, owner) {
                self.reassert(core, now, scope, version);
            } else if self.store.has_version(scope, owner, version) {
                if let Some(range) = range {
                    self.queue.push(core, now, TableId { scope, owner }, range, Version::NONE);
                }
            } else {
                self.want(core, now, sender, VersionRef { scope, owner, version }, is_large);
                if let Some(range) = range {
                    self.repair.wants.cover(TableId { scope, owner }, range);
                }
            }
        }
    }

    /// A member asks for deltas.
    pub(super) fn handle_iwant(&mut self, core: &mut Context, members: &MemberList, sender: NodeId, wants: &[IWant]) {
        let Some(to) = members.identity(sender) else { return };
        let (deltas, _) = self.store.requested_deltas(wants);
        self.queue.send_deltas(core, to, &deltas);
    }

    /// `from` has this version: schedules a request for it, if this node lacks it.
    pub(super) fn want(&mut self, core: &mut Context, now: Now, from: NodeId, version: VersionRef, is_large: bool) {
        if is_credible(now, version.version) && self.store.lacks(version.scope, version.owner, version.version) {
            self.repair.wants.add(core, now, from, (version.into(), version.version), is_large);
        }
    }

    /// Sends the announcements that are due.
    pub(super) fn send_ihave(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.repair.send_ihave(core, &mut Audience { store: &self.store, members, rings: &mut self.rings }, now);
    }

    /// Asks for missing deltas that are due.
    pub(super) fn send_iwant(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.repair.send_iwant(core, &self.store, members, now);
    }

    /// A fetch of large deltas from `peer` has ended, with or without a result.
    pub(super) fn fetch_ended(&mut self, core: &mut Context, now: Now, peer: NodeId) {
        self.repair.wants.fetch_ended(core, now, peer);
    }

    /// This process was stopped for that time: datagrams in its receive buffer are old.
    pub(super) fn distrust_buffer(&mut self, now: Now, stopped: Duration) {
        self.repair.distrust_buffer(now, stopped);
    }

    // ---- anti-entropy --------------------------------------------------------------------------------------------

    /// The digest over all tables that this node and `peer` hold.
    pub(super) fn digest(&self, peer: NodeId) -> Digest {
        anti_entropy::digest(&self.store, peer)
    }

    /// Members that need a digest in a datagram of its own.
    pub(super) fn digest_peers(&self, core: &mut Context, members: &MemberList) -> Vec<NodeId> {
        anti_entropy::digest_peers(core, &self.store, members)
    }

    /// A digest of another node has arrived. Returns whether it equals this node's.
    pub(super) fn handle_digest(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
        digest: [u8; 8],
    ) -> bool {
        // While deltas of a comparison wait, digests differ.
        let is_equal = !self.received.has_fetched()
            && self.anti_entropy.handle_digest(core, &self.store, members, now, from, digest);
        if is_equal {
            self.lag.succeeded();
        }
        is_equal
    }

    /// A comparison, or the fetch that followed it, got no answer.
    pub(super) fn comparison_failed(&mut self, core: &mut Context, now: Now) {
        self.lag.failed(now);
        self.anti_entropy.failed(core, now);
    }

    /// A joining node goes on without the tables that it cannot fetch. Their networks stay awaited.
    pub(super) fn join_without_tables(&mut self, core: &mut Context) {
        if let Some(peer) = self.anti_entropy.synced_with().filter(|_| !core.phase.has_synced()) {
            self.arrivals.distrust_start();
            core.joined_with(peer);
        }
    }

    /// What has not arrived for some time.
    pub(super) fn missing_tables(&self, core: &Context, members: &MemberList, now: Now) -> MissingTables {
        self.lag.missing(core, &self.store, members, now)
    }

    /// A difference of digests may have lasted too long.
    pub(super) fn difference_timer(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.anti_entropy.difference_timer(core, &self.store, members, now);
    }

    /// Compares with a random member that is attached to a network; `false` if there is none.
    pub(super) fn compare_network(&self, core: &mut Context, members: &MemberList, network: NetworkId) -> bool {
        anti_entropy::compare_network(core, &self.store, members, network)
    }

    /// Members and spec entries are equal with `peer`, whose endpoint digest was `theirs`: compares the tables.
    pub(super) fn state_synced(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        peer: Peer,
        theirs: Digest,
    ) {
        if self.received.has_fetched() {
            // That comparison goes on until it has all tables. A second one would fetch the same.
            self.anti_entropy.await_networks(core, &self.store, peer);
        } else {
            self.anti_entropy.state_synced(core, &self.store, members, now, peer, theirs);
        }
    }

    /// Serves a request of another node.
    pub(super) fn serve(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        peer: Peer,
        request: EndpointRequest,
    ) -> EndpointReply {
        match request {
            EndpointRequest::Compare(requested) => {
                let listings = self.store.differing_buckets(peer.id, &requested);
                EndpointReply::Differences(self.arrivals.with_reservations(&self.store, &requested, listings))
            }
            EndpointRequest::Fetch { wants, mut deltas } => {
                if self.repair.was_stopped(core, now) {
                    for delta in deltas.drain(..) {
                        self.want(core, now, peer.id, TableId::of(&delta).at(delta.version()), true);
                    }
                }
                let owners: BTreeSet<_> = deltas.iter().map(|delta| delta.owner).collect();
                let was_new = self.receive(core, members, now, peer, deltas);
                let uncompared = owners.into_iter().filter(|owner| !self.store.is_compared(*owner)).collect();
                let (deltas, more) = self.store.requested_deltas(&wants);
                EndpointReply::Deltas { deltas, more, was_new, excluded_owners: uncompared }
            }
            EndpointRequest::HasVersion(version) => EndpointReply::HasVersion(self.has_applied(core, version)),
        }
    }

    /// Result of a comparison, or of the fetch that followed it. `scopes` is how many scopes both nodes were known to hold.
    pub(super) fn handle_reply(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        peer: Peer,
        scopes: usize,
        reply: EndpointReply,
    ) {
        self.lag.succeeded();
        match reply {
            EndpointReply::Differences(listings) => {
                if listings.iter().any(|listing| listing.buckets.is_empty()) {
                    self.anti_entropy.has_reservations(peer.id);
                }
                let differences = self.store.differences(&listings);
                self.lag.wanted(&self.store, now, &differences.wants);
                for (scope, heard) in &differences.foreign {
                    self.reassert(core, now, *scope, *heard);
                }
                self.anti_entropy.resolve(core, &self.store, members, peer, scopes, differences);
            }
            EndpointReply::Deltas { deltas, more, was_new, excluded_owners } => {
                let fetched = Fetched { scopes, more, was_new, excluded_owners };
                self.begin_message(core, members, now, Message::new(peer, deltas, Some(fetched)));
            }
            EndpointReply::HasVersion(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
