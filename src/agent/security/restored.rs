//! A manager that was restored from a backup which is older than the cluster's CA.
//!
//! The other members have certificates of a CA that it does not know, and whose key is lost if it was the only manager. A
//! removed manager still has the key of the old CA, so nothing that a member says can prove the new one. Therefore the
//! members join again, under the old CA. They keep their ids and endpoints; spec entries that were made under the new CA are lost.
//!
//! A member that returns shows its entries. It takes over the manager's own ones, and drops the others. The manager
//! remembers these for the operator, until they are made again. The operator also has to change the CA, which locks out
//! removed managers. After that, the manager's daemon forgets at its next start which settings are still lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use gossipd_core::node::{Command, Node};
use gossipd_core::record::NodeId;
use gossipd_core::record::spec::{SpecEntry, SpecValue, Subject};
use gossipd_core::wire::certificate::{Anchor, ca_tag, expires_at_s};
use gossipd_core::wire::join_rpc::{Reply, Request};
use gossipd_core::wire::signed_spec::{Batch, SignedSpec};

use super::join::ask_member;
use super::{Trust, TrustError};
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::storage::state_dir::{LostSetting, StoredCluster, StoredManager, StoredRestore};

/// Entries in one request: 2 MB at most.
const SETTINGS_AT_ONCE: usize = 1_000;
/// Lost settings that a manager remembers.
const LOST_MAX: usize = 256;

impl Trust {
    /// Notes which CA the last backup of this manager has. Returns the former note.
    pub(crate) async fn note_backup(&self, ca: Option<u32>) -> Option<u32> {
        let former = self.stored().manager.and_then(|manager| manager.backup_ca);
        match self.change_manager(|manager| manager.backup_ca = ca).await {
            Ok(()) | Err(TrustError::NotManager) => {}
            Err(error) => tracing::warn!(%error, "'gossipctl status' will not tell when this backup is out of date"),
        }
        former
    }

    /// Whether this manager's last backup has a CA that is not in use any more.
    pub(crate) fn is_backup_outdated(&self) -> bool {
        let manager = self.stored().manager;
        manager.and_then(|manager| manager.backup_ca).is_some_and(|tag| tag != self.ca_tags().0)
    }

    /// Notes that this manager was restored, and the settings that were lost.
    async fn note_restore(&self, lost: Vec<LostSetting>) -> Result<(), TrustError> {
        let ca = self.ca_tags().0;
        self.change_manager(|manager| {
            let restore = manager.restore.get_or_insert_with(|| StoredRestore { ca, lost: Vec::new() });
            for setting in lost {
                if restore.lost.len() < LOST_MAX && !restore.lost.contains(&setting) {
                    tracing::warn!(
                        setting = setting.text,
                        "lost, because this manager was restored from an older backup"
                    );
                    restore.lost.push(setting);
                }
            }
        })
        .await
    }

    pub(super) async fn change_manager(&self, change: impl FnOnce(&mut StoredManager)) -> Result<(), TrustError> {
        let mut inner = self.edit().await;
        let mut manager = inner.stored.manager.clone().ok_or(TrustError::NotManager)?;
        change(&mut manager);
        if inner.stored.manager.as_ref() != Some(&manager) {
            inner.stored.manager = Some(manager);
            self.save(inner).await?;
        }
        Ok(())
    }
}

/// Takes over the settings of the manager at `manager`, which has admitted this node again under another CA. `former`: the
/// certificate of the CA that this node trusted before.
pub(crate) async fn take_settings(trust: &Trust, core: &CoreHandle, manager: SocketAddr, former: &[u8]) {
    let Ok(unproven) = core.query(Node::unproven_specs).await else { return };
    let mut theirs = Vec::new();
    for some in unproven.chunks(SETTINGS_AT_ONCE) {
        let request = Request::Settings { ca: former.to_vec(), specs: Batch::by_signer(some.iter()) };
        match ask_member(trust, manager, &request).await {
            Ok((_, Reply::Settings(batches))) => theirs.extend(batches.into_iter().flat_map(Batch::into_specs)),
            Ok(_) => return,
            Err(error) => return tracing::warn!(%error, "the manager's settings were not taken over completely yet"),
        }
    }
    if !unproven.is_empty() {
        let _ = core.command(Command::FollowRestoredManager(theirs)).await;
    }
}

/// Answers [`Request::Settings`] with this manager's entries.
pub(super) async fn settings(trust: &Trust, core: &CoreHandle, ca: &[u8], specs: Vec<Batch>) -> Reply {
    let stored = trust.stored();
    let newest = stored.trusted.iter().filter_map(|anchor| expires_at_s(&anchor.certificate)).max();
    let is_newer =
        Anchor::new(ca).is_ok_and(|anchor| anchor.belongs_to(stored.cluster_id)) && expires_at_s(ca) > newest;
    let compare = move |node: &Node| {
        let theirs: Vec<SignedSpec> = specs.into_iter().flat_map(Batch::into_specs).collect();
        let (own, lost) = node.compare_unproven(&theirs);
        let setting = |entry: SpecEntry| {
            Some(LostSetting { text: text(node, &entry)?, key: entry.key(), at: entry.timestamp.at })
        };
        let lost: Vec<_> = lost.into_iter().filter_map(setting).collect();
        (Batch::by_signer(own.iter()), lost)
    };
    let Ok((own, lost)) = core.query(compare).await else {
        return Reply::Refused("the manager is shutting down".to_owned());
    };
    // Otherwise the member was restored, and not this manager.
    if is_newer && let Err(error) = trust.note_restore(lost).await {
        tracing::warn!(%error, "the names of lost settings are not stored");
    }
    Reply::Settings(own)
}

/// Forgets a restore after which the CA was changed.
pub(super) fn forget_restore(stored: &mut StoredCluster) {
    let ca = ca_tag(&stored.ca_certificate);
    if let Some(manager) = &mut stored.manager {
        manager.restore.take_if(|restore| restore.ca != ca);
    }
}

/// The consequences of a restore that operators still have to look after.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Restore {
    /// The CA was not changed since. A manager that was removed after the backup has its key.
    pub has_old_ca: bool,
    /// Settings that were lost, and have not been made again.
    pub lost: Vec<String>,
}

impl Restore {
    /// `None`: this node is no manager that was restored.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn of(trust: &Trust, core: &CoreHandle) -> Result<Option<Self>, Stopped> {
        let Some(StoredRestore { ca, lost }) = trust.stored().manager.and_then(|manager| manager.restore) else {
            return Ok(None);
        };
        let still_lost = move |node: &Node| {
            let listed: BTreeSet<_> = node.members().iter().map(|member| member.swim.identity.id).collect();
            let is_lost = |LostSetting { key, at, .. }: &LostSetting| {
                // The manager refuses settings for a node that it does not list any more.
                let has_subject = !matches!(key.subject, Subject::Node(id) if !listed.contains(&id));
                has_subject && node.spec_changed_at(key).is_none_or(|changed_at| changed_at <= *at)
            };
            lost.into_iter().filter(is_lost).map(|setting| setting.text).collect()
        };
        Ok(Some(Self { has_old_ca: ca == trust.ca_tags().0, lost: core.query(still_lost).await? }))
    }
}

/// A setting in words; `None` if operators do not make it.
fn text(node: &Node, entry: &SpecEntry) -> Option<String> {
    let of = match entry.subject {
        Subject::Node(id) => format!(" of {}", name(node, id)),
        Subject::Cluster => String::new(),
    };
    Some(match &entry.value {
        SpecValue::Availability(availability) => format!("availability {availability}{of}"),
        SpecValue::Role(role) => format!("role {role}{of}"),
        SpecValue::Label(key, Some(value)) => format!("label {key}={value}{of}"),
        SpecValue::Label(key, None) => format!("removal of label {key}{of}"),
        SpecValue::Removed => format!("removal{of}"),
        SpecValue::Register(name, Some(_)) => format!("register {name}"),
        SpecValue::Register(name, None) => format!("removal of register {name}"),
        SpecValue::Token(..) | SpecValue::Ca(_) | SpecValue::Other(..) => return None,
    })
}

fn name(node: &Node, id: NodeId) -> String {
    let members = node.members();
    let member = members.iter().find(|member| member.swim.identity.id == id);
    member.and_then(|member| member.meta.as_ref()).map_or_else(|| id.to_string(), |meta| meta.hostname.clone())
}
