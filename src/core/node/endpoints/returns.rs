//! A member returns with a new start. Its machine may have booted, so its endpoints may be dead although its last table has them.
//!
//! Each start takes the owner's tables to new versions, with all that it withdraws (`Draft::start`). So a table is *outdated* while its version is
//! of a generation before that start. Subscribers go by the status of a member, so they must get its tables first:
//!
//! | this node has | listeners have |
//! |---|---|
//! | a member that was suspect or down, with an outdated table | the member as it was, for [`HOLD`] at most |
//! | the same after that time | the member as it is, and its records marked as those of a node that is down |
//! | the new tables | these tables, then the member as it is, then its records without the mark |
//!
//! The protocol itself treats the member as what it is. An owner whose generations have gone back cannot show that it has renewed
//! its tables. It gets the time of the hold, and no mark.
//!
//! # A member that has stayed ready
//! Its records keep their traffic, as most such starts are restarts of the daemon. But a delta from before the start can arrive late, and
//! enable an endpoint that has died since. So such a delta marks the member's records until the new tables are here.
//!
//! # Without a new start
//! A member that was down behind a cut may have changed its tables there. It returns with a new generation, whose metadata has the versions
//! of the tables that it has changed last. If this node lacks one, listeners have the member as it was until that table is here, for
//! [`HOLD`] at most, and no mark afterwards. So a heal costs nothing for a table that is the same.
//!
//! The simulator checks this in `sim/src/checks/revivals`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::audience;
use super::listeners::mark_down;
use super::store::EndpointStore;
use crate::node::context::{Context, Return};
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::timer_table::Alarm;
use crate::node::{Cause, Member, Now};
use crate::record::network::{Endpoint, EndpointName, EndpointState};
use crate::record::{NodeId, Status, Version};
use crate::wire::endpoint_delta::{Change, Delta, Scope, VersionRef};
use crate::wire::signed_meta::TABLES_MAX;

/// How long listeners do not learn of a return. The tables usually take one round trip.
const HOLD: Duration = Duration::from_secs(1);

fn started(member: &Member) -> Option<u64> {
    member.meta.as_ref().map(|meta| meta.started_generation)
}

/// Whether a change of a member shows that it has started again.
pub(super) fn is_new_start(old: &Member, new: &Member) -> bool {
    started(old).zip(started(new)).is_some_and(|(old, new)| old != new)
}

/// For each outdated table of a member, the first version of its present start. A table without endpoints needs none.
pub(super) fn missing_versions(store: &EndpointStore, member: &Member) -> Vec<VersionRef> {
    let Some(generation) = started(member) else { return Vec::new() };
    let (owner, version) = (member.swim.identity.id, Version { generation, seq: 1 });
    let scopes: BTreeSet<_> = store.endpoints_of(owner).map(|(name, _)| Scope::Network(name.network)).collect();
    let outdated = scopes.into_iter().filter(|scope| store.version(*scope, owner) < version);
    outdated.map(|scope| VersionRef { scope, owner, version }).collect()
}

/// An own table has a new version.
pub(super) fn own_table_changed(core: &mut Context, store: &EndpointStore, scope: Scope, version: Version) {
    core.changed_tables.retain(|(other, _)| *other != scope && store.holds(*other));
    core.changed_tables.insert(0, (scope, version));
    core.changed_tables.truncate(TABLES_MAX);
}

/// The versions in the metadata of a member that this node lacks.
fn newer_tables(store: &EndpointStore, members: &MemberList, owner: NodeId) -> Vec<VersionRef> {
    let told = members.signed_meta(owner).map(|meta| meta.tables()).unwrap_or_default();
    let newer = told.into_iter().filter(|(scope, version)| store.lacks(*scope, owner, *version));
    newer.map(|(scope, version)| VersionRef { scope, owner, version }).collect()
}

/// Whether a return still waits: for the tables, or for the end of the hold if the tables cannot tell.
fn waits(held: &Return, store: &EndpointStore, member: &Member) -> bool {
    if held.is_renewed && member.meta.is_some() {
        let lacks_newer = held.newer.iter().any(|newer| store.lacks(newer.scope, newer.owner, newer.version));
        held.shown.is_some() && lacks_newer || !missing_versions(store, member).is_empty()
    } else {
        held.shown.is_some()
    }
}

/// The return that begins with this change of a member, if any.
fn begin(store: &EndpointStore, members: &MemberList, now: Now, old: &Member, new: &Member) -> Option<Return> {
    let is_new_start = is_new_start(old, new);
    // A table may still be outdated from a start that this node has learned of before.
    let comes_up = new.status.is_up() && new.status != old.status && new.meta.is_some();
    let was_away = matches!(old.status, Status::Suspect | Status::Down);
    if !was_away || new.status == Status::Left || !(is_new_start || comes_up) {
        return None;
    }

    let has_gone_back = is_new_start && started(new).is_some_and(|started| started <= old.swim.identity.generation);
    let held = Return {
        shown: Some(old.clone()),
        down_since_ms: old.down_since_ms(),
        is_renewed: !has_gone_back,
        newer: if old.status == Status::Down { newer_tables(store, members, new.swim.identity.id) } else { Vec::new() },
        since: now.mono,
    };
    let has_endpoints = store.endpoints_of(new.swim.identity.id).next().is_some();
    (has_endpoints && waits(&held, store, new)).then_some(held)
}

/// A member has changed in the list, and listeners are told next. Returns what they have as its old value.
pub(super) fn member_changed(
    core: &mut Context,
    store: &EndpointStore,
    members: &MemberList,
    now: Now,
    old: Member,
    new: &Member,
) -> Member {
    let id = new.swim.identity.id;
    if core.config.has(Mutant::ReadyBeforeTable) {
        return old;
    }
    let Some(held) = core.returns.remove(&id) else {
        if let Some(held) = begin(store, members, now, &old, new) {
            core.returns.insert(id, held);
            core.timers.set(now.mono + HOLD, Alarm::Return(id));
        }
        return old;
    };

    // The metadata of a new start comes before the news that the member is alive.
    let is_gone_again = !new.status.is_up() && (new.status, new.swim) != (old.status, old.swim);
    if is_gone_again || !waits(&held, store, new) {
        return held.shown.unwrap_or(old);
    }
    core.returns.insert(id, held);
    old
}

/// A delta is about to be applied. Marks the records of its owner if it is from before the owner's start, and enables an endpoint.
/// Returns whether it has.
pub(super) fn guard_against(
    core: &mut Context,
    store: &EndpointStore,
    members: &MemberList,
    now: Now,
    delta: &Delta,
) -> bool {
    let (scope, id, version) = (delta.scope, delta.owner, delta.version());
    let Scope::Network(network) = scope else { return false };
    let meta = members.get(id).filter(|owner| owner.status == Status::Ready).and_then(|owner| owner.meta);
    if meta.is_none_or(|meta| version.generation >= meta.started_generation) || core.returns.contains_key(&id) {
        return false;
    }
    // The first copy of a table brings nothing back.
    let held = store.version(scope, id);
    if held == Version::NONE || held >= version {
        return false;
    }

    let is_enabled =
        |endpoint: Option<Endpoint>| endpoint.is_some_and(|endpoint| endpoint.state == EndpointState::Enabled);
    let enables = |change: &Change| {
        let name = EndpointName { network, owner: id, id: change.key.endpoint() };
        is_enabled(change.body.as_ref().and_then(|body| body.endpoint().ok())) && !is_enabled(store.endpoint(name))
    };
    if !delta.changes.iter().any(enables) {
        return false;
    }

    let down_since_ms = Some(now.unix_ms);
    core.returns
        .insert(id, Return { shown: None, down_since_ms, is_renewed: true, newer: Vec::new(), since: now.mono });
    core.timers.set(now.mono + HOLD, Alarm::Return(id));
    mark_down(core, store, Cause::Returned, id, (None, down_since_ms));
    true
}

/// Tables of a member have changed, and listeners know that. Returns whether its return has ended.
pub(super) fn tables_changed(core: &mut Context, store: &EndpointStore, members: &MemberList, id: NodeId) -> bool {
    let Some((held, member)) = core.returns.get(&id).zip(members.get(id)) else { return false };
    let member = Member::from(member);
    let has_ended = !waits(held, store, &member);
    if has_ended {
        end(core, store, members, member);
    }
    has_ended
}

/// The time of a hold is over.
pub(super) fn hold_ended(core: &mut Context, store: &EndpointStore, members: &MemberList, id: NodeId) {
    let Some((held, member)) = core.returns.get_mut(&id).zip(members.get(id)) else { return };
    let member = Member::from(member);
    let is_outdated = held.is_renewed && !missing_versions(store, &member).is_empty();
    if !(is_outdated && member.status.is_up()) {
        return end(core, store, members, member);
    }
    let Some(shown) = held.shown.take() else { return };

    // The marks first: the records of a suspect have none yet.
    let was_down = held.down_since_ms;
    let is_down = Some(was_down.unwrap_or(shown.since_ms));
    held.down_since_ms = is_down;
    mark_down(core, store, Cause::Returned, id, (was_down, is_down));
    show(core, shown, member);
}

fn end(core: &mut Context, store: &EndpointStore, members: &MemberList, member: Member) {
    let id = member.swim.identity.id;
    let Some(Return { shown, down_since_ms: was_down, .. }) = core.returns.remove(&id) else { return };
    core.timers.stop(Alarm::Return(id));
    if let Some(shown) = shown {
        show(core, shown, member);
    }
    mark_down(core, store, Cause::Returned, id, (was_down, audience::down_since_ms(members, id)));
}

/// Tells listeners of all that has happened to a member during the hold.
fn show(core: &mut Context, shown: Member, member: Member) {
    let cause = Cause::Metadata.of_change(Some(&shown), &member);
    core.member_event(cause, Some(Box::new(shown)), Some(Box::new(member)));
}
