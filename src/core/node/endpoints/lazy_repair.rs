//! Repairs lost deltas: [announces](crate::node::spread::announcements) versions of tables, and [asks](crate::node::spread::wants) for missing
//! deltas. A member that gets a delta without its predecessor asks for the predecessor in the same way.

use std::collections::BTreeMap;
use std::time::Duration;

use super::audience::Audience;
use super::store::{EndpointStore, TableId};
use crate::node::context::{Context, RpcPurpose};
use crate::node::counters::PacketKind;
use crate::node::failure_detector::local_health::LATE;
use crate::node::members::member_list::MemberList;
use crate::node::spread::announcements::{Announcements, FANOUT};
use crate::node::spread::wants::{FETCH_TIMEOUT, Wanted, Wants};
use crate::node::timer_table::Alarm;
use crate::node::{Instant, Now};
use crate::record::Version;
use crate::wire::endpoint_delta::{EndpointRequest, IHave, IWant, Scope, VersionRef};
use crate::wire::rpc::Request;

/// Announcements to one member in one round, at most: one datagram. The rest follows in the next round.
const ANNOUNCED_AT_ONCE: usize = 20;
/// Time before an owner is asked for the version of its new start. Mostly its first sync has brought the version to an announcer by then.
const OWNER_DELAY: Duration = Duration::from_millis(100);
/// How long a process needs for its receive buffer after a short stop.
const STALE: Duration = Duration::from_millis(50);
/// The buffer fills during the stop. A process reads datagrams at least so many times as fast as they arrive.
const CATCH_UP_SPEED: u32 = 50;
/// How long it needs for a full buffer.
const STALE_MAX: Duration = Duration::from_secs(1);

/// Announcements that are due, and missing deltas.
#[derive(Debug)]
pub(super) struct LazyRepair {
    pub(super) announcements: Announcements<TableId>,
    pub(super) wants: Wants<TableId, Version>,
    /// Until then, datagrams may have waited in the receive buffer while this process was stopped.
    stale_until: Instant,
}

impl LazyRepair {
    pub(super) const fn new() -> Self {
        Self {
            announcements: Announcements::new(Alarm::IHave),
            wants: Wants::new(Alarm::IWant),
            stale_until: Instant::ZERO,
        }
    }

    /// Sends the announcements that are due.
    pub(super) fn send_ihave(&mut self, core: &mut Context, audience: &mut Audience<'_>, now: Now) {
        let mut by_scope: BTreeMap<Scope, Vec<IHave>> = BTreeMap::new();
        self.announcements.take_due(core, now, |TableId { scope, owner }| {
            let due = by_scope.entry(scope).or_default();
            let has_room = due.len() < ANNOUNCED_AT_ONCE;
            if has_room {
                due.push(IHave {
                    scope,
                    owner,
                    version: audience.store.version(scope, owner),
                    is_large: false,
                    range: None,
                });
            }
            has_room
        });
        for (scope, announcements) in by_scope {
            for to in audience.choose(core, scope, FANOUT) {
                let mut writer = core.writer();
                writer.ihave(&announcements);
                core.send(to, PacketKind::Endpoints, writer);
            }
        }
    }

    /// This process was stopped for that time: datagrams in its receive buffer are old.
    pub(super) fn distrust_buffer(&mut self, now: Now, stopped: Duration) {
        let reading = (STALE + stopped / CATCH_UP_SPEED).min(STALE_MAX);
        self.stale_until = self.stale_until.max(now.mono + reading);
    }

    /// May a datagram that arrives now be old? The caller handles waiting datagrams before overdue timers.
    pub(super) fn was_stopped(&mut self, core: &Context, now: Now) -> bool {
        let stopped = core.timers.overdue(now.mono);
        if stopped > LATE {
            self.distrust_buffer(now, stopped);
        }
        now.mono < self.stale_until
    }

    /// An owner has started again, or is back from a cut, so it has that version. All members learn that together, and the owner cannot open their datagrams before
    /// its first sync. So it is asked late, and once.
    pub(super) fn expect(&mut self, core: &mut Context, now: Now, version: VersionRef) {
        self.wants.expect(core, now.mono + OWNER_DELAY, version.owner, (version.into(), version.version));
    }

    /// Asks for missing deltas that are due.
    pub(super) fn send_iwant(&mut self, core: &mut Context, store: &EndpointStore, members: &MemberList, now: Now) {
        let want = |TableId { scope, owner }| IWant { scope, owner, since: store.version(scope, owner) };
        let due = self.wants.take_due(core, now, |table, version| store.lacks(table.scope, table.owner, version));
        for (id, Wanted { by_datagram, over_tls }) in due {
            let Some(to) = members.identity(id) else {
                self.wants.fetch_ended(core, now, id);
                continue;
            };
            let mut writer = core.writer();
            writer.iwant(&Vec::from_iter(by_datagram.into_iter().map(want)));
            core.send(to, PacketKind::Endpoints, writer);
            if !over_tls.is_empty() {
                let wants = over_tls.into_iter().map(want).collect();
                let request = Request::Endpoints(EndpointRequest::Fetch { wants, deltas: Vec::new() });
                if !core.rpc(to.addr, Some(id), RpcPurpose::FetchDeltas(id), &request, FETCH_TIMEOUT) {
                    self.wants.fetch_ended(core, now, id);
                }
            }
        }
    }
}
