//! Compares the whole state of a node: its listing with its events, with foca's member list and with the true members;
//! and the sizes of its queues.

use std::collections::BTreeMap;

use gossipd::record::NodeId;
use gossipd::record::spec::{NodeSpec, SpecField, Subject};

use super::observed_members::{ObservedNode, Row};
use crate::checks::{Excuse, open_waits};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::node_under_test::NodeUnderTest;

/// How long an observer may list two active nodes at one address within one region, in microseconds. A new node may have taken the address
/// of a node whose failure is not detected yet.
const SHARED_ADDRESS_US: u64 = 2_000_000;

impl World {
    /// Checks the whole listings of all nodes.
    pub fn check_all(&mut self) {
        for id in self.hosts() {
            self.check_mirror(id);
            self.check_listing(id);
        }
    }

    /// Checks the whole listing of one node.
    pub fn check_listing(&mut self, id: HostId) {
        let (host, view) = (self.host(id), self.oracle.view(id));
        let Some(node) = host.node() else { return };
        let members = node.members();
        let has_specs = view.specs().next().is_some();
        let own = members.iter().find(|member| member.swim.identity.id == host.node_id()).map(|own| own.status);
        let others: BTreeMap<_, _> = members
            .iter()
            .filter(|member| member.swim.identity.id != host.node_id())
            .filter_map(|member| Some((self.oracle.members.find(member.swim.identity.id)?, Row::from(member))))
            .collect();
        let is_reported = |member: usize, row: &Row| view.get(member).map(Row::reported) == Some(row.reported());
        let equals_events = others.iter().all(|(member, row)| is_reported(*member, row))
            && view.iter().count() == others.len()
            && view.has_specs(&node.specs());
        let odd = members.iter().find(|member| *member.spec != specs_of(view, member.swim.identity.id));
        let odd = odd.map(|member| format!("{}: {:?}", member.swim.identity.id, member.spec));
        let (existing, members, swim_errors) = (self.oracle.members.count(), members.len(), host.totals().swim_errors);
        self.checks.own(id, own);
        if has_specs {
            self.checks.listed_specs(id, odd.as_deref());
        }
        self.checks.listing(id, equals_events, existing, members, swim_errors);
        self.check_tables_of(id);
    }

    /// Checks the queues of one node, and what it sent since the last call.
    pub(crate) fn check_resources(&mut self, id: HostId) {
        let Some(node) = self.host(id).node() else { return };
        let depths = node.queue_depths();
        let bytes = self.host_mut(id).take_recent_bytes();
        depths.iter().for_each(|(_, depth)| self.counters.note_queue(*depth));
        let signed = self.oracle.specs.signed_since(self.node_id(id), self.now_us().saturating_sub(1_000_000));
        self.checks.resources(id, &depths, self.oracle.members.count(), bytes, signed);
    }

    /// The open waits of all nodes, times the members that each wait may ask.
    pub(crate) fn open_questions(&self) -> u64 {
        let nodes = self.running().filter_map(|id| self.host(id).node());
        (nodes.map(|node| open_waits(&node.queue_depths())).sum::<usize>() * self.oracle.members.count()) as u64
    }

    /// Compares the member list of one node with foca's.
    pub(in crate::world) fn check_mirror(&mut self, id: HostId) {
        let Some(errors) = self.host(id).node().map(NodeUnderTest::member_list_errors) else { return };
        self.checks.mirror(id, &errors);
    }

    /// Reports pairs of active members that a healthy observer has listed at one address for too long. While that host is
    /// cut off, only time-outs show which of them is gone. Without other healthy nodes, no prober confirms the failure soon.
    pub(crate) fn check_shared_addresses(&mut self) {
        let now_us = self.now_us();
        // Far probers may answer too late to count. Then the old node is down only as a silent machine is.
        let limit_us =
            if self.net.has_regions() { SHARED_ADDRESS_US + self.deadlines().down_us } else { SHARED_ADDRESS_US };
        let since_us = now_us.saturating_sub(limit_us);
        for ((observer, one, other), from_us) in self.oracle.members.take_shared_addresses(since_us) {
            let members = &self.oracle.members;
            let (Some(one), Some(other)) = (members.host(one), members.host(other)) else { continue };
            let involved = [observer, one, other];
            let others = self.hosts().filter(|host| !involved.contains(host) && self.is_running(*host));
            let (probers, faulty): (Vec<_>, Vec<_>) = others.partition(|host| self.is_healthy(*host));
            let is_decided_soon = faulty.is_empty() || probers.len() >= 2;
            if self.is_running(observer)
                && !self.excuses([
                    (Excuse::Cloned, self.is_cloned(observer)),
                    (Excuse::SharedAddress, !is_decided_soon || involved.iter().any(|host| !self.is_healthy(*host))),
                ])
            {
                self.checks.shared_address(observer, [one, other], now_us - from_us);
            }
        }
    }
}

/// The specs of one node in a view; none for a removed node.
fn specs_of(view: &ObservedNode, node: NodeId) -> NodeSpec {
    let about = view.specs().filter(|(key, _)| key.subject == Subject::Node(node));
    let all: Vec<_> = about.map(|(_, observed)| &observed.spec).collect();
    let is_removed = all.iter().any(|spec| spec.key().field == SpecField::Removed);
    if is_removed { NodeSpec::default() } else { NodeSpec::collect(all) }
}
