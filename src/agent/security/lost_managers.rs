//! Managers that the member list has forgotten. Their disks have the key of the CA.
//!
//! So managers note them in a register ([`LostManagers`]). An entry counts while its CA is trusted.

use std::collections::BTreeMap;

use gossipd_core::node::{Member, Node, SpecChange};
use gossipd_core::record::spec::Timestamp;
use gossipd_core::record::{NodeId, Role, Status};
use gossipd_core::reserved::{LostManager, LostManagers, Register as _};
use gossipd_core::wire::certificate::ca_tag;

use super::settings::{read, register_key, write};

/// So many entries, with so much of their host names, fit into a register. The removal of one of them replaces the key of all.
const ENTRIES_MAX: usize = 6;
const HOSTNAME_BYTES_MAX: usize = 44;

/// The entries of trusted CAs, without the nodes that are removed.
fn entries(node: &Node, trusted: &[Vec<u8>]) -> BTreeMap<NodeId, LostManager> {
    let LostManagers(mut entries) = read(node).unwrap_or_default();
    entries.retain(|id, lost| trusted.iter().any(|ca| ca_tag(ca) == lost.ca) && node.removal(*id).is_none());
    entries
}

fn entry(ca: u32, hostname: &str) -> LostManager {
    LostManager { ca, hostname: hostname.chars().filter(char::is_ascii_graphic).take(HOSTNAME_BYTES_MAX).collect() }
}

/// When the register was last written, and by which manager.
fn last_write(node: &Node) -> Option<Timestamp> {
    Some(node.spec(&register_key(LostManagers::NAME))?.timestamp)
}

/// The write with which a manager notes itself before it leaves with its disk intact. The others cannot tell that from `gossipctl leave`,
/// which deletes the key.
pub(crate) fn own_note(node: &Node, hostname: &str) -> Option<SpecChange> {
    let trusted = node.authorities().trusted;
    let mut noted = entries(node, &trusted);
    noted.insert(node.identity().id, entry(ca_tag(trusted.last()?), hostname));
    (node.has_synced() && noted.len() <= ENTRIES_MAX).then(|| write(&LostManagers(noted)))
}

/// The managers that this node has known and that have not left.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownManagers {
    hostnames: BTreeMap<NodeId, String>,
    /// The generations in which they have been up without an entry. An entry that appears then may be their [`own_note`].
    generations: BTreeMap<NodeId, u64>,
    /// The last write of the register, if an earlier process of this node has made it.
    former_write: Option<Timestamp>,
}

impl KnownManagers {
    /// Those of the stored member list. The first sync may already drop some of them.
    pub(crate) fn at_start(node: &Node) -> Self {
        let mut known = BTreeMap::new();
        for member in node.known_members() {
            let (id, Ok(meta)) = (member.meta.head.owner, member.meta.meta()) else { continue };
            if node.node_spec(id).role().unwrap_or(meta.role) == Role::Manager {
                known.insert(id, meta.hostname);
            }
        }
        let former_write = last_write(node).filter(|write| write.signer == node.identity().id);
        Self { hostnames: known, generations: BTreeMap::new(), former_write }
    }

    /// Follows the member list. Returns the write that notes the lost managers, if the register lacks any. Until it has them, they stay here.
    pub(crate) fn review(&mut self, node: &Node) -> Option<SpecChange> {
        let (trusted, members) = (node.authorities().trusted, node.members());
        let newest = ca_tag(trusted.last()?);
        let mut noted = entries(node, &trusted);
        let mut vanished = std::mem::take(&mut self.hostnames);
        let generations = std::mem::take(&mut self.generations);
        // It may be about to leave. If it has returned instead, it deletes its entry itself.
        let writer = last_write(node).filter(|write| Some(*write) != self.former_write).map(|write| write.signer);
        let mut down = Vec::new();
        for member in &members {
            let id = member.swim.identity.id;
            vanished.remove(&id);
            if member.status.is_up() {
                let generation = member.swim.identity.generation;
                let is_manager = member.role() == Some(Role::Manager);
                let is_current = generations.get(&id) == Some(&generation) || !noted.contains_key(&id);
                if is_manager && is_current {
                    self.generations.insert(id, generation);
                } else if !is_manager || writer != Some(id) {
                    noted.remove(&id);
                }
            }
            let Some(meta) = &member.meta else { continue };
            if member.role() == Some(Role::Manager) && member.status != Status::Left {
                self.hostnames.insert(id, meta.hostname.clone());
                if member.status == Status::Down {
                    down.push((id, meta));
                }
            }
        }
        vanished.retain(|id, _| {
            !noted.contains_key(id) && node.removal(*id).is_none() && node.node_spec(*id).role() != Some(Role::Worker)
        });
        self.hostnames.extend(vanished.clone());
        // Before its first sync, this node would replace entries that it has not seen.
        if !node.has_synced() {
            return None;
        }

        // Members of the stored list may be unlisted only until this node has heard of them.
        if !vanished.is_empty() {
            for member in node.known_members() {
                vanished.remove(&member.meta.head.owner);
            }
        }
        let mut lost = vanished;
        // In a group whose machines come and go, this manager may be gone before the other one is forgotten.
        for (id, meta) in down.into_iter().filter(|_| node.forgets_early()) {
            if !noted.contains_key(&id) || [meta.details.certificate_ca, meta.details.reserve_ca].contains(&newest) {
                lost.insert(id, meta.hostname.clone());
            }
        }

        for (id, hostname) in lost {
            if noted.contains_key(&id) || noted.len() < ENTRIES_MAX {
                noted.insert(id, entry(newest, &hostname));
            } else if node.member(id).is_none() {
                self.hostnames.remove(&id);
            }
        }
        (noted != entries(node, &trusted)).then(|| write(&LostManagers(noted)))
    }
}

/// The noted managers that are no longer listed, with their host names.
pub(crate) fn forgotten(node: &Node, trusted: &[Vec<u8>], members: &[Member]) -> Vec<(NodeId, String)> {
    let is_listed = |id: NodeId| members.iter().any(|member| member.swim.identity.id == id);
    entries(node, trusted).into_iter().filter(|(id, _)| !is_listed(*id)).map(|(id, lost)| (id, lost.hostname)).collect()
}
