//! Periodic jobs of a member: saves contacts and outages, renews the certificate, follows a CA rotation, and keeps the managers'
//! secrets equal. Changes of members or spec entries trigger the jobs early.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use gossipd_core::node::{KnownMember, Node};
use gossipd_core::record::spec::SpecValue;
use gossipd_core::record::{NodeId, Role};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::address_watch;
use crate::agent::metrics;
use crate::agent::mutex::lock;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::protocol_task::messages::CoreProgress;
use crate::agent::security::lost_managers::KnownManagers;
use crate::agent::security::token_rotation::finish_interrupted_rotations;
use crate::agent::security::{Trust, admissions, ca_rotation, join, settings};
use crate::agent::storage::outages::Outages;
use crate::agent::storage::shared::SharedState;
use crate::agent::time::{rfc3339, unix_ms};

/// Time between two runs.
const INTERVAL: Duration = Duration::from_secs(10);
/// Time between two runs during a CA rotation.
const CA_ROTATION_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a change, so that one run handles further changes too.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// Pause between two writes of the member list, for each of its members. So a change costs the same in a cluster of any size.
const SAVE_PAUSE: Duration = Duration::from_millis(5);
/// The same if members have only restarted.
const RESTARTS_PAUSE: Duration = Duration::from_millis(200);
/// An unchanged member list is stored so often within the shortest retention. After a crash, its date tells how long ago the members were alive.
const SAVES_PER_RETENTION: u32 = 8;
/// Managers exchange secrets every so many runs, even without a change.
const MANAGER_SYNC_EVERY: u64 = 6;

/// Runs the jobs until `stop` becomes true or its sender is dropped.
pub(in crate::agent) async fn maintain(
    trust: Arc<Trust>,
    core: CoreHandle,
    state: SharedState,
    mut stop: watch::Receiver<bool>,
) {
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = run_jobs(&trust, &core, &state) => {}
    }
}

/// Counts what starts a run early. The first sync does, as [`note_lost_managers`] waits for it and has to come before the first reaping.
fn triggers(progress: &CoreProgress) -> u64 {
    progress.changes + progress.specs + u64::from(progress.has_synced)
}

async fn run_jobs(trust: &Arc<Trust>, core: &CoreHandle, state: &SharedState) {
    let mut known_managers = core.query(KnownManagers::at_start).await.unwrap_or_default();
    let (mut saved, mut saved_at) = (SavedContacts::default(), Instant::now());
    // The managers with which secrets were exchanged since the last change of a spec entry.
    let mut synced_managers = Vec::new();
    let mut specs = 0;
    let mut changes = 0;
    let mut is_ca_changing = false;
    let mut follower = ca_rotation::Follower::default();
    if let Err(error) = finish_interrupted_rotations(trust, core).await {
        tracing::error!(%error, "an interrupted rotation of a join token was not finished; rotate the token again");
    }
    move_attachments(trust, core).await;
    let retention = core.query(Node::shortest_retention).await.unwrap_or(Duration::MAX);
    for run in 0..=u64::MAX {
        let changed = async {
            match core.wait(|progress| triggers(progress) > changes).await {
                Ok(_) => sleep(SETTLE_TIME).await,
                Err(_) => pending().await,
            }
        };
        let interval = if is_ca_changing { CA_ROTATION_INTERVAL } else { INTERVAL };
        // A change or the end of the interval starts a run.
        let _ = timeout(interval, changed).await;
        changes = triggers(&core.progress());
        // Before the member list is stored without them.
        if trust.role() == Role::Manager {
            note_lost_managers(core, &mut known_managers).await;
        } else if !trust.is_locked() {
            known_managers = KnownManagers::default();
        }
        let since_save = saved_at.elapsed() / u32::try_from(saved.members.len().max(1)).unwrap_or(u32::MAX);
        if since_save >= SAVE_PAUSE && save_contacts(core, state, &mut saved, since_save >= RESTARTS_PAUSE).await {
            saved_at = Instant::now();
        } else if since_save >= RESTARTS_PAUSE && saved_at.elapsed() >= retention / SAVES_PER_RETENTION {
            save_contacts_again(core, state, &mut saved).await;
            saved_at = Instant::now();
        }
        save_outages(core, state).await;
        move_attachments(trust, core).await;
        if specs != core.progress().specs {
            // The new entry may be about a token whose secret this manager does not have.
            specs = core.progress().specs;
            synced_managers.clear();
        }
        admissions::sign(trust, core).await;
        match ca_rotation::follow(trust, core, &mut follower).await {
            Ok(is_changing) => is_ca_changing = is_changing,
            Err(error) => tracing::warn!(error, "this node cannot follow the CA rotation yet"),
        }
        if trust.is_renewal_due(SystemTime::now()) || is_role_change_due(trust, core).await {
            renew_certificate(trust, core).await;
        }
        if let Err(error) = settings::follow(trust, core).await {
            tracing::warn!(%error, "this node cannot follow the settings of the cluster yet");
        }
        if trust.role() == Role::Manager {
            let managers = core.query(Node::managers).await.unwrap_or_default();
            if (managers != synced_managers || run.is_multiple_of(MANAGER_SYNC_EVERY))
                && join::sync_managers(trust, core).await.is_empty()
            {
                synced_managers = managers;
            }
        }
    }
}

async fn note_lost_managers(core: &CoreHandle, known: &mut KnownManagers) {
    let mut reviewed = known.clone();
    let Ok((change, reviewed)) = core.query(move |node| (reviewed.review(node), reviewed)).await else { return };
    *known = reviewed;
    if let Some(change) = change
        && let Err(error) = core.change_specs(vec![change]).await
    {
        tracing::warn!(%error, "a lost manager is not noted yet");
    }
}

async fn renew_certificate(trust: &Trust, core: &CoreHandle) {
    let outcome = join::renew(trust, core).await;
    trust.note_renewal(&outcome);
    match outcome {
        Ok(()) => tracing::info!(role = %trust.role(), "certificate renewed"),
        Err(error) => log_failed_renewal(trust, &error),
    }
    metrics::certificate_expiry(trust.stored().certificate_expires_at_ms);
}

/// Whether this node needs a new certificate because of its role in the spec: the certificate has another role, or is
/// older than the spec entry. (A demotion followed by a promotion gives the same role, but other rights to sign.)
async fn is_role_change_due(trust: &Trust, core: &CoreHandle) -> bool {
    let me = trust.me;
    let Ok(Some(spec)) = core.query(move |node| node.node_spec(me).role.clone()).await else { return false };
    let certified = trust.credential().certified();
    if certified.is_standby() {
        return !trust.is_locked() || spec.value == SpecValue::Role(Role::Worker);
    }
    spec.value != SpecValue::Role(certified.role) || certified.role_assigned_at < spec.timestamp.at
}

async fn move_attachments(trust: &Trust, core: &CoreHandle) {
    if let Err(error) = address_watch::move_attachments(trust, core).await {
        tracing::warn!(error, "attachments do not have this node's new data-path address yet");
    }
}

fn log_failed_renewal(trust: &Trust, error: &str) {
    let expires_at = rfc3339(trust.stored().certificate_expires_at_ms);
    if unix_ms(SystemTime::now()) >= trust.stored().certificate_expires_at_ms {
        tracing::error!(
            error,
            expires_at,
            role = %trust.role(),
            "the certificate has expired: join again with a token for the same role, which 'gossipctl join-token' prints on a manager"
        );
    } else {
        tracing::warn!(error, expires_at, "certificate not renewed yet");
    }
}

/// What was stored last.
#[derive(Debug, Default)]
pub(in crate::agent) struct SavedContacts {
    /// The addresses of other members.
    contacts: Vec<SocketAddr>,
    /// Each member with its generation, and since when it is down.
    members: Vec<(NodeId, u64, Option<u64>)>,
    /// This node knows that it is the only member.
    is_only_member: bool,
}

impl SavedContacts {
    fn is_like(&self, other: &Self, with_restarts: bool) -> bool {
        let key = |&(id, generation, down_since_ms): &_| (id, with_restarts.then_some(generation), down_since_ms);
        (&self.contacts, self.is_only_member) == (&other.contacts, other.is_only_member)
            && self.members.iter().map(key).eq(other.members.iter().map(key))
    }
}

/// Stores the addresses of other members and the member list, unless `saved` is the same. Other changes of node
/// metadata do not cause a write: they are stored with the next one. Without `with_restarts`, nor do new generations. Returns whether it has
/// written.
pub(in crate::agent) async fn save_contacts(
    core: &CoreHandle,
    state: &SharedState,
    saved: &mut SavedContacts,
    with_restarts: bool,
) -> bool {
    let known = |node: &Node| (node.contacts(), node.known_members());
    let is_complete = core.progress().is_complete;
    let Ok((contacts, mut members)) = core.query(known).await else { return false };
    let now_ms = unix_ms(SystemTime::now());
    for member in &mut members {
        member.alive_ms.get_or_insert(now_ms);
    }

    let key =
        |member: &KnownMember| (member.meta.head.owner, member.meta.head.version.generation, member.down_since_ms);
    let is_only_member = is_complete && members.is_empty();
    let to_save = SavedContacts { contacts, members: members.iter().map(key).collect(), is_only_member };
    let members = Some(members).filter(|members| is_only_member || !members.is_empty());
    let replaces_members = is_only_member && state.read().had_contacts();
    if to_save.contacts.is_empty() && !replaces_members || to_save.is_like(saved, with_restarts) {
        return false;
    }
    let contacts = to_save.contacts.clone();
    let written = state.write(move |dir| {
        // This write goes on if the task is stopped. After a leave it must not make the file again.
        if dir.cluster_path().exists() { dir.save_contacts(contacts, members) } else { Ok(()) }
    });
    match written.await {
        Ok(()) => *saved = to_save,
        Err(error) => tracing::warn!(%error, "contacts not saved"),
    }
    true
}

/// Stores an unchanged member list with the present date. After a failure, `saved` still describes the file.
async fn save_contacts_again(core: &CoreHandle, state: &SharedState, saved: &mut SavedContacts) {
    if saved.members.is_empty() {
        return;
    }
    let mut again = SavedContacts::default();
    save_contacts(core, state, &mut again, true).await;
    if !again.members.is_empty() {
        *saved = again;
    }
}

/// Stores the services that are down or gone, if they have changed.
pub(in crate::agent) async fn save_outages(core: &CoreHandle, state: &SharedState) {
    let (symptoms, clock) = (Arc::clone(&core.symptoms), core.clock);
    let changed = move |node: &Node| -> Option<Outages> {
        let mut symptoms = lock(&symptoms);
        symptoms.services.review(node, clock.now());
        let servers = symptoms.served.to_store(node);
        Some(Outages { servers, ..symptoms.services.to_store(node) }).filter(|outages| *outages != symptoms.stored)
    };
    let Ok(Some(outages)) = core.query(changed).await else { return };

    let copy = outages.clone();
    // As with the contacts, no write after a leave makes the file again.
    let written = state.write(move |dir| if dir.cluster_path().exists() { dir.save_outages(copy) } else { Ok(()) });
    match written.await {
        Ok(()) => lock(&core.symptoms).stored = outages,
        Err(error) => tracing::warn!(%error, "the services that are down or gone are not saved"),
    }
}
