//! Registers: small values that programs on managers set for the whole cluster, as signed spec entries.
//!
//! A write may name the version that it replaces. The manager compares that with its own view, and makes the writes of one
//! register in turn. Two managers do not ask each other: if both write at the same time, the later write wins everywhere.
//!
//! A group that is alone may lack the registers of its cluster. So its new registers get a time in 1970, and lose when both meet.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, SystemTime};

use axum::extract::State;
use gossipd_client::api::{Problem, ProblemKind, RegisterRequest, RegisterResponse, SpecEntry};
use gossipd_core::node::SpecChange;
use gossipd_core::record::spec::{self, Hlc, SpecField, SpecKey, SpecValue, Subject};
use gossipd_core::reserved::reserved_prefix;
use gossipd_core::wire::signed_spec::SignedSpec;
use tokio::time::{Instant, timeout};

use super::extract::{Answer, App, Body, Json, MayWrite, Reference, parse_wait, uncancelled};
use super::nodes::{check_unlocked, wait_for_acks};
use super::routes::{Routes, routes};
use crate::agent::convert::api_spec;
use crate::agent::daemon::completion::FORMING;
use crate::agent::membership::Membership;
use crate::agent::time::unix_ms;

#[cfg(test)]
use super::openapi;

/// How long a conditional write without `wait` waits for a new node to join.
const JOIN_PATIENCE: Duration = Duration::from_secs(5);
/// The times of registers that a lone group has created are below this number of milliseconds since the Unix epoch: February 1970.
const EARLY_MS: u64 = 1 << 32;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/registers/{reference}", get(get_register), put(set_register)))
}

/// The entry that sets a register, or has deleted it.
async fn entry(membership: &Membership, name: &str) -> Result<Option<SpecEntry>, Problem> {
    let key = SpecKey { subject: Subject::Cluster, field: SpecField::Register(name.to_owned()) };
    let entry = membership.core.query(move |node| node.spec(&key)).await?;
    Ok(entry.map(|entry| api_spec(&entry)))
}

/// A register.
#[cfg_attr(test, utoipa::path(get, path = "/v1/registers/{reference}", params(("reference" = String, Path, example = "scheduler")),
    responses((status = 200, description = "The register.", body = SpecEntry), openapi::OfNetwork)))]
async fn get_register(State(daemon): App, Reference(name): Reference) -> Answer<SpecEntry> {
    let found = entry(&*daemon.member()?, &name).await?.filter(|entry| entry.value.is_some());
    let missing = || ProblemKind::NotFound.problem(format!("there is no register {name:?}"));
    found.map(Json).ok_or_else(missing)
}

/// Set or delete a register. Only on managers.
///
/// This is no lock: of two managers that write at the same time, both may succeed, and the later write stays.
///
/// On a new node that has not `joined` yet, a write with `if_version` waits for `wait`, and then fails with `busy`. Without `wait`, it
/// waits for 5 s, and in the group of a new founder also for the rest of the founder's 60 s. It is dropped if its client hangs up meanwhile.
#[cfg_attr(test, utoipa::path(put, path = "/v1/registers/{reference}", params(("reference" = String, Path, example = "scheduler")),
    request_body = RegisterRequest, responses((status = 200, description = "Set.", body = RegisterResponse), openapi::OfSpec)))]
async fn set_register(
    State(daemon): App,
    _: MayWrite,
    Reference(name): Reference,
    Body(request): Body<RegisterRequest>,
) -> Answer<RegisterResponse> {
    let (membership, mut wait) = (daemon.member()?, parse_wait(request.wait.as_deref())?);
    if request.if_version.is_some() && membership.core.progress().is_forming {
        let started = Instant::now();
        let joined = timeout(
            wait.unwrap_or_else(|| patience(&membership)),
            membership.core.wait(|progress| progress.is_complete),
        );
        joined.await.map_err(|_| {
            ProblemKind::Busy.problem(format!(
                "register {name} was not written: this new node waits for its seeds, so it cannot compare versions yet; try again, the wait ends within 60 s"
            ))
        })??;
        wait = wait.map(|wait| wait.saturating_sub(started.elapsed()));
    }
    uncancelled(async move { set(&membership, name, request, wait).await }).await
}

/// How long a conditional write without `wait` waits. The wait of a founder's group has a known end, and a boot script should not fail for it.
fn patience(membership: &Membership) -> Duration {
    let is_alone = membership.surroundings.alone_since_ms(SystemTime::now()).is_some();
    JOIN_PATIENCE + if is_alone { FORMING.saturating_sub(membership.started.elapsed()) } else { Duration::ZERO }
}

/// The time for a write of a lone group; `None`: the register is older than the solitude, and the write gets the present time.
/// Of two lone groups, the group that has created the register first wins.
fn early_time(changed_at: Option<Hlc>, now_ms: u64) -> Option<Hlc> {
    match changed_at {
        None => Some(Hlc::from_ms(EARLY_MS.saturating_sub(now_ms / 1_000).max(1))),
        Some(at) => at.next().filter(|_| at.ms() < EARLY_MS),
    }
}

/// Writes a register so that it loses against the register of a cluster that this group has not met.
async fn write_early(membership: &Membership, change: SpecChange) -> Result<Vec<SignedSpec>, Problem> {
    let Membership { trust, core, .. } = membership;
    let key = SpecKey { subject: change.subject, field: change.value.field() };
    let changed_at = core.query(move |node| node.spec_changed_at(&key)).await?;
    let Some(at) = early_time(changed_at, unix_ms(SystemTime::now())) else {
        return Ok(core.change_specs(vec![change]).await?);
    };
    // The protocol core checks the change as any other.
    let (credential, mut early) = (trust.credential(), Vec::new());
    for checked in core.sign(credential.clone(), vec![change]).await? {
        let mut entry = checked.entry().map_err(Problem::internal)?;
        entry.timestamp.at = at;
        early.push(SignedSpec::sign(&entry, trust.stored().cluster_id, &credential));
    }
    Ok(core.store_specs(early).await?)
}

async fn set(
    membership: &Membership,
    name: String,
    request: RegisterRequest,
    wait: Option<Duration>,
) -> Result<RegisterResponse, Problem> {
    let RegisterRequest { value, if_version, reason, wait: _ } = request;
    check_unlocked(membership)?;
    // The services agent and the daemon compare the times of their registers.
    let is_reserved = reserved_prefix(&name).is_some();
    let is_early = !is_reserved && membership.surroundings.alone_since_ms(SystemTime::now()).is_some();
    let locks = &membership.register_locks;
    let place = usize::try_from(BuildHasherDefault::<DefaultHasher>::default().hash_one(&name) % locks.len() as u64);
    let lock = place.ok().and_then(|place| locks.get(place)).ok_or_else(|| Problem::internal("no lock"))?;
    let held = if if_version.is_some() || is_early {
        (Some(lock.write().await), None)
    } else {
        (None, Some(lock.read().await))
    };
    if let Some(expected) = if_version {
        let present = entry(membership, &name).await?.filter(|entry| entry.value.is_some());
        let found = present.as_ref().map_or(0, |entry| entry.version);
        if found != expected {
            let what = match present {
                Some(entry) => format!("node {} has set it to version {found} at {}", entry.by, entry.at),
                None => "it does not exist".to_owned(),
            };
            // Only for the message: versions that round to the same number can be different writes.
            let advice = if expected as f64 == found as f64 {
                ". If your language has rounded the number, as JavaScript does, send version_string as if_version"
            } else {
                ""
            };
            return Err(ProblemKind::Conflict
                .problem(format!("register {name} does not have version {expected}: {what}; read it again{advice}")));
        }
    }
    let value = SpecValue::Register(name, value);
    let change = SpecChange { subject: Subject::Cluster, value, reason, deadline_ms: None };
    let signed = if is_early {
        write_early(membership, change).await?
    } else {
        membership.core.change_specs(vec![change]).await?
    };
    drop(held);
    let unconfirmed = wait_for_acks(membership, &signed, wait).await?;
    let entry: Option<spec::SpecEntry> = signed.first().and_then(|signed| signed.entry().ok());
    let register = entry.map(|entry| api_spec(&entry)).ok_or_else(|| Problem::internal("no entry was signed"))?;
    Ok(RegisterResponse { register, unconfirmed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn register_of_a_lone_group_stays_earlier_than_real_times_and_the_first_creation_wins() {
        const NOW_MS: u64 = 1_800_000_000_000;
        let [first, second] = [NOW_MS, NOW_MS + 1_000].map(|now_ms| early_time(None, now_ms).unwrap());
        let changed = early_time(Some(second), NOW_MS + 2_000).unwrap();
        assert!(second < changed && changed < first && first.ms() < EARLY_MS);
        assert_eq!(early_time(Some(Hlc::from_ms(NOW_MS)), NOW_MS), None);
    }
}
