//! Services that share volumes begin on one node. If a database and an application began on two nodes, a third service with the volumes of
//! both could start on neither.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::copies::Copy;
use super::{Search, Slots, User, Volumes};

impl<'a> Search<'a> {
    /// The volumes of a slot that some service writes.
    fn written_names(&self, volumes: &Volumes, slot: u32) -> BTreeSet<String> {
        let users = || self.view.storage.users.iter().filter(|user| user.slots != Slots::Global);
        let mut names = volumes.plain_names(&volumes.read, slot);
        names.retain(|name| users().any(|user| user.writes(name).is_some()));
        &names | &volumes.plain_names(&volumes.written, slot)
    }

    /// The services that share volumes with a slot, directly or through each other, and the volumes of them all.
    fn partners(&self, slot: u32) -> (Vec<&'a User>, BTreeSet<String>) {
        let (mut partners, mut names) = (Vec::new(), self.written_names(self.volumes, slot));
        let others = self.others().filter(|user| user.slots != Slots::Global);
        let mut rest: Vec<_> =
            others.map(|user| (user, self.written_names(&user.volumes, user.slots.all().start))).collect();
        while let Some(n) = rest.iter().position(|(_, own)| !own.is_disjoint(&names)) {
            let (user, mut own) = rest.swap_remove(n);
            partners.push(user);
            names.append(&mut own);
        }
        (partners, names)
    }

    /// The nodes among these on which a slot keeps its partners from waiting. All nodes, if there is no such node.
    pub(super) fn near_partners(&self, slot: u32, nodes: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let (partners, names) = self.partners(slot);
        if partners.is_empty() {
            return nodes;
        }
        let own = self.volumes.plain_names(&self.volumes.written, slot);
        let copies: Vec<_> = names.difference(&own).flat_map(|name| self.copies(name, slot)).collect();
        let with = |is_meant: fn(&Copy<'_>) -> bool| {
            copies.iter().filter(|copy| is_meant(copy)).map(|copy| copy.node).collect()
        };
        let claims =
            copies.iter().flat_map(|copy| copy.holders.iter().filter_map(|holder| Some((holder.claim?, copy.node))));
        let suits_all = |node: &NodeId| partners.iter().all(|user| user.eligible.contains(node));
        // The most certain place first: a home of a partner, data that a partner will take, the claim that wins, the constraints.
        let choices: [BTreeSet<_>; 4] = [
            with(|copy| copy.writer().is_some()),
            with(|copy| copy.volume.is_some() && copy.may_have_data()),
            claims.min().map(|(_, node)| node).into_iter().collect(),
            nodes.iter().copied().filter(suits_all).collect(),
        ];
        choices.iter().map(|chosen| chosen & &nodes).find(|chosen| !chosen.is_empty()).unwrap_or(nodes)
    }
}
