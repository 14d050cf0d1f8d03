//! CA rotation, like `docker swarm ca --rotate`: a manager creates a new CA, and every member moves to it.
//!
//! Three spec entries follow each other, one for each [`CaPhase`]:
//! 1. `Trust`: members trust the new CA beside the old one, and get a reserve certificate of it.
//! 2. `Use`: members use that certificate, and managers sign spec entries again with it.
//! 3. `Only`: members trust the new CA only.
//!
//! A manager writes the next entry when all members have followed the last one. So all members can always verify each
//! other, and a member that is down delays the rotation until it returns or is removed. Any manager continues a
//! rotation if the one that started it fails.
//!
//! `node::spec::ca_rotation` derives the trusted CAs from the spec entries; `ca_store` stores them.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use gossipd_core::node::{Authorities, SpecChange};
use gossipd_core::record::Role;
use gossipd_core::record::spec::{CaPhase, CaStep, SpecValue, Subject, Timestamp};
use gossipd_core::wire::certificate::ca_tag;

use super::join::{announce_certificate, prepare_reserve};
use super::{Trust, TrustError};
use crate::agent::protocol_task::handle::CoreHandle;

/// How long all members must have followed a phase before the next one starts. In this time this manager learns of
/// nodes that another manager admitted before it knew the phase.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Creates a CA. Returns the spec change that starts the rotation to it; the caller holds `ca_change_lock` until that
/// change is written.
///
/// # Errors
/// [`TrustError`]; no CA was created.
pub(crate) async fn new_ca(trust: &Trust, reason: Option<String>) -> Result<SpecChange, TrustError> {
    Ok(phase_change(trust.prepare_ca(SystemTime::now()).await?, CaPhase::Trust, reason))
}

fn phase_change(certificate: Vec<u8>, phase: CaPhase, reason: Option<String>) -> SpecChange {
    let value = SpecValue::Ca(CaStep { certificate, phase });
    SpecChange { subject: Subject::Cluster, value, reason, deadline_ms: None }
}

/// Follows the current phase on this node. On a manager, starts the next phase when all members have followed. Returns
/// whether a rotation is in progress.
///
/// # Errors
/// A text for the log; the next call tries again.
pub(crate) async fn follow(
    trust: &Arc<Trust>,
    core: &CoreHandle,
    followed: &mut Option<FollowedSince>,
) -> Result<bool, String> {
    let now = SystemTime::now();
    let (Authorities { trusted, change }, is_change) = {
        let _held = trust.ca_change_lock.lock().await;
        let cas = core.query(|node| node.authorities()).await.map_err(|e| e.to_string())?;
        let is_change = trust.set_trusted_cas(&cas.trusted, now).await.map_err(|e| e.to_string())?;
        (cas, is_change)
    };
    if is_change {
        tracing::info!(cas = trusted.len(), "trusted CAs changed");
        announce_certificate(trust, core).await?;
    }
    let (Some(change), Some(latest)) = (change, trusted.last()) else {
        *followed = None;
        return Ok(false);
    };
    // The sealed certificate of a locked manager is one of the old CA. So the rotation waits until the manager is unlocked.
    if trust.is_locked() {
        return Ok(false);
    }
    let tag = ca_tag(latest);
    let (in_use, reserve) = trust.ca_tags();
    if in_use != tag && (reserve != tag || trust.is_reserve_due(now)) {
        prepare_reserve(trust, core, latest).await?;
    }
    // A manager also issues certificates with the CA in use, so it needs that CA's key first.
    let can_issue = trust.role() == Role::Worker || trust.has_ca_key(latest);
    if in_use != tag && change.phase == CaPhase::Use && can_issue {
        trust.activate_reserve(now).await.map_err(|e| e.to_string())?;
        announce_certificate(trust, core).await?;
        tracing::info!("now using the certificate of the new CA");
    }
    if !change.waiting.is_empty() {
        *followed = None;
    } else if trust.role() == Role::Manager && has_settled(followed, change.spec.timestamp) {
        // An operator may have started another rotation meanwhile.
        let _held = trust.ca_change_lock.lock().await;
        let current = core.query(|node| node.authorities()).await.map_err(|e| e.to_string())?.change;
        if current.is_none_or(|current| current.spec.timestamp != change.spec.timestamp) {
            return Ok(true);
        }
        let next = match change.phase {
            CaPhase::Trust => CaPhase::Use,
            CaPhase::Use | CaPhase::Only => CaPhase::Only,
        };
        let step = phase_change(latest.clone(), next, change.spec.reason.clone());
        core.change_specs(vec![step]).await.map_err(|e| e.to_string())?;
        tracing::info!(phase = next.word(), "CA rotation: all members have followed, next phase started");
    }
    Ok(true)
}

/// The entry of a phase, and since when this manager knows that all members have followed it.
pub(crate) type FollowedSince = (Timestamp, Instant);

/// Whether all members have followed the phase for [`SETTLE_TIME`].
fn has_settled(followed: &mut Option<FollowedSince>, phase: Timestamp) -> bool {
    let (_, since) = followed.filter(|(of, _)| *of == phase).unwrap_or((phase, Instant::now()));
    *followed = Some((phase, since));
    since.elapsed() >= SETTLE_TIME
}
