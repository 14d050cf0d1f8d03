//! How late: what quiet nodes have to show about running members.

use gossipd::node::micros;
use gossipd::record::network::{Cidr, Endpoint};
use gossipd::record::{Availability, Status};
use gossipd_core::traffic::Offer;

use super::Topic;
use super::calm::{Harm, Look};
use super::deadlines::REAP_US;
use crate::checks::{Excuse, Rule};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::Row;
use crate::world::rare_states::Rare;

/// Gossip of metadata can miss a node. Then two digests in a row differ, a second apart, and lead to a sync.
const REPAIR_US: u64 = 3_000_000;

fn word(row: Option<&Row>) -> &'static str {
    row.map_or("not listed", |row| row.status.word())
}

impl World {
    pub(super) fn judge_members(&mut self, look: &Look) {
        for (observer, subject) in look.connected.keys().copied() {
            self.judge_peer(look, observer, subject);
            self.judge_departures(look, observer, subject);
            self.judge_predecessors(look, observer, subject);
        }
        for observer in look.quiet.keys().copied() {
            self.judge_offers(observer);
        }
        for observer in self.running() {
            for subject in self.running().filter(|subject| !look.connected.contains_key(&(observer, *subject))) {
                self.count_unjudged(observer, subject);
            }
        }
    }

    /// Two running nodes that are not connected owe each other nothing. Counts why, if a user would notice it.
    fn count_unjudged(&self, observer: HostId, subject: HostId) {
        let says_goodbye = |host| self.goodbye_of(host).is_some() || self.shuts_down(host);
        if observer == subject
            || self.status(observer, subject) == Some(Status::Ready)
            || says_goodbye(observer)
            || says_goodbye(subject)
        {
            return;
        }
        if !self.excuse_strangers(observer, subject) {
            self.excuses([
                (Excuse::FaultyPair, self.sound_since(observer, subject).is_none()),
                (Excuse::NoAddress, true),
            ]);
        }
    }

    /// Counts a check of something that `observer` may get wrong for a while. `is_excused` is asked when that time is over.
    pub(super) fn promise_in_time(
        &mut self,
        look: &Look,
        key: (HostId, HostId, Topic),
        is_right: bool,
        is_excused: impl FnOnce(&Self) -> bool,
        what: impl FnOnce(&Self) -> String,
    ) {
        let (observer, other, topic) = key;
        let repaired_us = self.wrong_since(key, is_right).map(|since_us| match topic {
            Topic::Metadata => since_us + REPAIR_US,
            // If generations do not tell which node came last, the observer has to see the new node stay for this time.
            Topic::Predecessor => {
                let connected_us = look.connected.get(&(observer, other)).copied().unwrap_or_default();
                since_us.max(connected_us) + 2 * micros(self.cluster.config().unresponsive_timeout) + REAP_US
            }
            _ => since_us,
        });
        let is_starting = topic == Topic::View && !self.is_joined(observer);
        let longer_us = if is_starting { look.deadlines.longer_start_us } else { 0 };
        let due_us = repaired_us.and_then(|repaired_us| Some(look.due_us(observer, other, repaired_us)? + longer_us));
        self.promise(Rule::Calm, due_us.is_none_or(|due_us| self.now_us() < due_us) || is_excused(self), what);
    }

    /// Connected nodes list each other as they are.
    fn judge_peer(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let Some(own) = self.node(subject).and_then(|node| node.member(node.identity().id)) else { return };
        let status = if self.shuts_down(subject) { Status::Suspect } else { Status::Ready };
        let row = self.row(observer, subject);
        let is_listed = row.is_some_and(|row| {
            row.seen() == (own.swim.identity, status) && row.identity.addr == self.addr(subject) && !row.is_unreached
        });
        let has_meta = row.is_some_and(|row| row.meta == own.meta);

        self.promise_in_time(
            look,
            (observer, subject, Topic::Status),
            is_listed,
            |_| false,
            |world| {
                let row = world.row(observer, subject);
                let (identity, is_unreached) = (row.map(|row| row.identity), row.is_some_and(|row| row.is_unreached));
                format!(
                    "{observer} still shows the running {subject} as {}: {identity:?}, unreached: {is_unreached}",
                    word(row)
                )
            },
        );
        self.promise_in_time(
            look,
            (observer, subject, Topic::Metadata),
            has_meta || !is_listed,
            |_| false,
            |_| format!("{observer} still has old metadata of {subject}"),
        );
        let is_due = look.due_us(observer, subject, 0).is_some_and(|due_us| due_us <= self.now_us());
        let has_fault = self.disturbances(Harm::Silence).any(|fault| fault.to_us.is_none());
        self.reach_if(Rare::CalmBesideFault, is_due && has_fault);
    }

    /// A leave that one node knows reaches the nodes that list the member as down.
    fn judge_departures(&mut self, look: &Look, observer: HostId, other: HostId) {
        let missed = self.oracle.view(other).iter().find(|(member, left)| {
            let row = self.oracle.view(observer).get(*member).filter(|_| left.status == Status::Left);
            row.is_some_and(|row| row.identity == left.identity && row.status != Status::Left)
        });
        let missed = missed.and_then(|(member, _)| self.oracle.members.host(member));
        self.promise_in_time(
            look,
            (observer, other, Topic::Departure),
            missed.is_none(),
            |_| false,
            |_| format!("{observer} has still not learned from {other} that {} has left", missed.unwrap_or(other)),
        );
    }

    /// A node that has run at the address of `subject` before it is no longer listed (`docs/limits.md`, "Nodes").
    fn judge_predecessors(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let (addr, id) = (self.addr(subject), self.node_id(subject));
        let is_former = |row: &Row| row.identity.addr == addr && row.identity.id != id && row.status != Status::Left;
        let is_gone = !self
            .oracle
            .view(observer)
            .iter()
            .any(|(_, row)| is_former(row) && row.meta.as_ref().is_none_or(|meta| meta.maintenance_s == 0));
        // Only a ready node replaces another node, and a node that has announced a shutdown stays suspect.
        let shuts_down =
            self.row(observer, subject).and_then(|row| row.meta.as_ref()).is_some_and(|meta| *meta.shuts_down);
        self.promise_in_time(
            look,
            (observer, subject, Topic::Predecessor),
            is_gone || shuts_down,
            |_| false,
            |_| format!("{observer} still lists the former node at the address of {subject}"),
        );
    }

    /// The table "Which nodes get traffic" in `docs/concepts.md`.
    fn judge_offers(&mut self, observer: HostId) {
        let Some(node) = self.node(observer) else { return };
        let endpoint =
            Endpoint { addresses: vec![Cidr { addr: [10, 0, 0, 1].into(), prefix: 8 }], ..Endpoint::default() };
        let wrong = self.oracle.view(observer).iter().find_map(|(member, row)| {
            let has_announced = row.meta.as_ref().is_some_and(|meta| *meta.shuts_down || meta.maintenance_s > 0);
            let expected = match row.status {
                _ if row.specs.availability() == Some(Availability::Drain) => None,
                Status::Ready => Some(Offer::Usable),
                Status::Suspect if !has_announced => Some(Offer::LastResort),
                Status::Suspect | Status::Down | Status::Left => None,
            };
            let offer = node.offer(row.identity.id, &endpoint);
            let awaits_tables = offer.is_none() && node.owner_down_since_ms(row.identity.id).is_some();
            (offer != expected && !self.excuse(Excuse::AwaitedTables, awaits_tables))
                .then(|| (self.oracle.members.host(member), row.status, offer))
        });
        self.promise(Rule::Calm, wrong.is_none(), |_| {
            format!("{observer} offers the endpoints of a node wrongly: {wrong:?}")
        });
    }
}
