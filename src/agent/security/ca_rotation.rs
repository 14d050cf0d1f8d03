//! CA rotation, like `docker swarm ca --rotate`: a manager creates a new CA, and every member moves to it.
//!
//! [`Rotation`] decides each step. This module carries the steps out, and `ca_store` stores the CAs.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use gossipd_client::api::Problem;
use gossipd_core::driver::{OwnCertificates, Rotation, RotationStep, end_of_rolls, phase_change};
use gossipd_core::node::{self, Authorities, CaChange, SpecChange, micros};
use gossipd_core::record::NodeId;
use gossipd_core::record::spec::CaPhase;

use super::Trust;
use super::join::{announce_certificate, prepare_reserve};
use crate::agent::mutex::lock;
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
/// change is written, and then calls [`admissions::sign`](super::admissions::sign). `former`: the manager that loses its rights with it.
///
/// # Errors
/// A problem; no CA was created.
pub(crate) async fn new_ca(
    trust: &Trust,
    core: &CoreHandle,
    former: Option<NodeId>,
    reason: Option<String>,
) -> Result<SpecChange, Problem> {
    let step = phase_change(trust.prepare_ca(SystemTime::now()).await?, CaPhase::Trust, reason);
    let (witness, clock) = (Arc::clone(&trust.witness), core.clock);
    let deadline_ms = core.query(move |node| lock(&witness).begin_rotation(node, clock.now(), former)).await?;
    Ok(SpecChange { deadline_ms, ..step })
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
    let is_admitted = core.query(|node| node.is_admitted(node.identity().id)).await.map_err(|e| e.to_string())?;

    let mut done = None;
    loop {
        let own = own_certificates(trust, latest, now);
        done = follower.rotation.next_step(follower.now(), &change, latest, own, done);
        match done {
            None => return Ok(true),
            Some(RotationStep::FetchReserve) => match prepare_reserve(trust, core, latest).await {
                // A finding reports that. This node keeps asking, as a manager of an earlier version may have admitted it.
                Err(_) if !is_admitted => return Ok(false),
                fetched => fetched?,
            },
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

    let mut changes = vec![phase_change(new_ca.to_vec(), next, change.spec.reason.clone())];
    if next == CaPhase::Only {
        changes.extend(core.query(end_of_rolls).await.map_err(|e| e.to_string())?);
    }
    core.change_specs(changes).await.map_err(|e| e.to_string())?;
    tracing::info!(phase = next.word(), "CA rotation: all members have followed, next phase started");
    Ok(())
}
