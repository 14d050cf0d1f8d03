//! Managers that have failed while `forget_after` was set. The member list forgets them, but their disks have the key of the CA.
//!
//! So managers note them in a register ([`LostManagers`]). An entry counts while its CA is trusted.

use std::collections::BTreeMap;

use gossipd_core::node::{Member, Node, SpecChange};
use gossipd_core::record::{NodeId, Role, Status};
use gossipd_core::reserved::{LostManager, LostManagers};
use gossipd_core::wire::certificate::ca_tag;

use super::settings::{read, write};

/// So many entries, with so much of their host names, fit into a register. One entry is enough for the finding.
const ENTRIES_MAX: usize = 6;
const HOSTNAME_BYTES_MAX: usize = 44;

/// The entries of trusted CAs.
fn entries(node: &Node, trusted: &[Vec<u8>]) -> BTreeMap<NodeId, LostManager> {
    let LostManagers(mut entries) = read(node).unwrap_or_default();
    entries.retain(|_, lost| trusted.iter().any(|ca| ca_tag(ca) == lost.ca));
    entries
}

/// The write that adds the managers that are down, if the register lacks any.
pub(crate) fn to_note(node: &Node) -> Option<SpecChange> {
    let (trusted, members) = (node.authorities().trusted, node.members());
    let newest = ca_tag(trusted.last()?);
    let mut noted = entries(node, &trusted);
    noted.retain(|id, _| !members.iter().any(|member| member.swim.identity.id == *id && member.status.is_up()));
    let before = noted.clone();
    for manager in members.iter().filter(|member| member.status == Status::Down && member.role() == Some(Role::Manager))
    {
        let (id, Some(meta)) = (manager.swim.identity.id, &manager.meta) else { continue };
        let has_newest = [meta.details.certificate_ca, meta.details.reserve_ca].contains(&newest);
        let is_due = if noted.contains_key(&id) { has_newest } else { noted.len() < ENTRIES_MAX };
        if is_due {
            let name = meta.hostname.chars().filter(char::is_ascii_graphic).take(HOSTNAME_BYTES_MAX);
            noted.insert(id, LostManager { ca: newest, hostname: name.collect() });
        }
    }
    (noted != before).then(|| write(&LostManagers(noted)))
}

/// The host names of the noted managers that are no longer listed.
pub(crate) fn forgotten(node: &Node, trusted: &[Vec<u8>], members: &[Member]) -> Vec<String> {
    let is_listed = |id: NodeId| members.iter().any(|member| member.swim.identity.id == id);
    entries(node, trusted).into_iter().filter(|(id, _)| !is_listed(*id)).map(|(_, lost)| lost.hostname).collect()
}
