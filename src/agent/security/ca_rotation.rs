//! CA rotation, like `docker swarm ca --rotate`: a manager creates a new CA, and every member moves to it.
//!
//! [`Rotation`] decides each step. This module carries the steps out, and `ca_store` stores the CAs.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use gossipd_core::driver::{OwnCertificates, Rotation, RotationStep, phase_change};
use gossipd_core::node::{self, Authorities, CaChange, SpecChange, micros};
use gossipd_core::record::spec::CaPhase;

use super::join::{announce_certificate, prepare_reserve};
use super::{Trust, TrustError};
use crate::agent::protocol_task::handle::CoreHandle;

/// What [`follow`] remembers between its calls.
pub(crate) struct Follower {
    rotation: Rotation,
    /// The times of `rotation` count from here.
    origin: Instant,
}

impl Default for Follower {
    fn default() -> Self {
        Self { rotation: Rotation::default(), origin: Instant::now() }
    }
}

impl Follower {
    fn now(&self) -> node::Instant {
        node::Instant::from_micros(micros(self.origin.elapsed()))
    }
}

/// Creates a CA. Returns the spec change that starts the rotation to it; the caller holds `ca_change_lock` until that
/// change is written.
///
/// # Errors
/// [`TrustError`]; no CA was created.
pub(crate) async fn new_ca(trust: &Trust, reason: Option<String>) -> Result<SpecChange, TrustError> {
    Ok(phase_change(trust.prepare_ca(SystemTime::now()).await?, CaPhase::Trust, reason))
}

/// Follows the current phase on this node. On a manager, starts the next phase when all members have followed. Returns
/// whether a rotation is in progress.
///
/// # Errors
/// A text for the log; the next call tries again.
pub(crate) async fn follow(trust: &Arc<Trust>, core: &CoreHandle, follower: &mut Follower) -> Result<bool, String> {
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
        follower.rotation = Rotation::default();
        return Ok(false);
    };
    // The sealed certificate of a locked manager is one of the old CA. So the rotation waits until the manager is unlocked.
    if trust.is_locked() {
        return Ok(false);
    }

    let mut done = None;
    loop {
        let own = own_certificates(trust, latest, now);
        done = follower.rotation.next_step(follower.now(), &change, latest, own, done);
        match done {
            None => return Ok(true),
            Some(RotationStep::FetchReserve) => prepare_reserve(trust, core, latest).await?,
            Some(RotationStep::UseReserve) => {
                trust.activate_reserve(now).await.map_err(|e| e.to_string())?;
                announce_certificate(trust, core).await?;
                tracing::info!("now using the certificate of the new CA");
            }
            Some(RotationStep::Begin(next)) => begin_phase(trust, core, &change, latest, next).await?,
        }
    }
}

fn own_certificates(trust: &Trust, new_ca: &[u8], now: SystemTime) -> OwnCertificates {
    let (in_use, reserve) = trust.ca_tags();
    OwnCertificates {
        role: trust.role(),
        in_use,
        reserve,
        is_reserve_due: trust.is_reserve_due(now),
        has_new_key: trust.has_ca_key(new_ca),
    }
}

/// Writes the entry that follows `change`.
async fn begin_phase(
    trust: &Trust,
    core: &CoreHandle,
    change: &CaChange,
    new_ca: &[u8],
    next: CaPhase,
) -> Result<(), String> {
    // An operator may have started another rotation meanwhile.
    let _held = trust.ca_change_lock.lock().await;
    let current = core.query(|node| node.authorities()).await.map_err(|e| e.to_string())?.change;
    if current.is_none_or(|current| current.spec.timestamp != change.spec.timestamp) {
        return Ok(());
    }

    let step = phase_change(new_ca.to_vec(), next, change.spec.reason.clone());
    core.change_specs(vec![step]).await.map_err(|e| e.to_string())?;
    tracing::info!(phase = next.word(), "CA rotation: all members have followed, next phase started");
    Ok(())
}
