//! Registers: small values that programs on managers set for the whole cluster, as signed spec entries.
//!
//! A write may name the version that it replaces. The manager compares that with its own view, and makes the writes of one
//! register in turn. Two managers do not ask each other: if both write at the same time, the later write wins everywhere.
//!
//! A group that is alone may lack the registers of its cluster. So its new registers get a time in 1970, and lose when both meet.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::extract::State;
use gossipd_client::api::{
    Problem, ProblemKind, REGISTERS_AT_ONCE_MAX, RegisterChange, RegisterRequest, RegisterResponse, RegistersRequest,
    RegistersResponse, SpecEntry,
};
use gossipd_core::node::{Node, SpecChange};
use gossipd_core::record::spec::{Hlc, SpecValue, Subject};
use gossipd_core::reserved::hidden::document_of;
use gossipd_core::reserved::reserved_prefix;
use gossipd_core::wire::signed_spec::SignedSpec;
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout};

use super::extract::{Answer, App, Body, Json, MayWrite, Reference, parse_wait, uncancelled};
use super::nodes::{check_unlocked, wait_for_acks};
use super::routes::{Routes, routes};
use crate::agent::convert::api_spec;
use crate::agent::daemon::completion::FORMING;
use crate::agent::hiding::Sight;
use crate::agent::membership::Membership;
use crate::agent::security::settings::register_key;
use crate::agent::time::unix_ms;

#[cfg(test)]
use super::openapi;

/// How long a conditional write without `wait` waits for a new node to join.
const JOIN_PATIENCE: Duration = Duration::from_secs(5);
/// The times of registers that a lone group has created are below this number of milliseconds since the Unix epoch: February 1970.
const EARLY_MS: u64 = 1 << 32;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/registers", post(set_registers))).routes(routes!(
        "/v1/registers/{reference}",
        get(get_register),
        put(set_register)
    ))
}

/// The entry that sets a register, or has deleted it.
async fn entry(membership: &Membership, name: &str) -> Result<Option<SpecEntry>, Problem> {
    let key = register_key(name);
    let entry = membership.core.query(move |node| node.spec(&key)).await?;
    Ok(entry.map(|entry| api_spec(&entry)))
}

/// The same for a caller without write access. What it gets depends on the other registers of the document.
async fn public_entry(membership: &Membership, document: &str, name: &str) -> Result<Option<SpecEntry>, Problem> {
    let (head, pieces) = (register_key(document), format!("{document}/"));
    let read = move |node: &Node| Vec::from_iter(node.spec(&head).into_iter().chain(node.registers(&pieces).cloned()));
    let entries = membership.core.query(read).await?;
    let mut public = Sight::Public.registers(entries.iter()).await?;
    let found = entries.iter().map(|entry| api_spec(entry)).find(|entry| entry.key.as_deref() == Some(name));
    Ok(found.map(|entry| public.apply(entry)))
}

/// A register.
#[cfg_attr(test, utoipa::path(get, path = "/v1/registers/{reference}", params(("reference" = String, Path, example = "scheduler")),
    responses((status = 200, description = "The register.", body = SpecEntry), openapi::OfNetwork)))]
async fn get_register(State(daemon): App, sight: Sight, Reference(name): Reference) -> Answer<SpecEntry> {
    let membership = daemon.member()?;
    let found = match document_of(&name).filter(|_| sight == Sight::Public) {
        Some(document) => public_entry(&membership, document, &name).await?,
        None => entry(&membership, &name).await?,
    };
    let found = found.filter(|entry| entry.value.is_some());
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
    let RegisterRequest { value, if_version, reason, wait } = request;
    let change = RegisterChange { name, value, if_version, reason };
    let Json(RegistersResponse { mut registers, unconfirmed }) = write(daemon.member()?, vec![change], wait).await?;
    let register = registers.pop().ok_or_else(|| Problem::internal("no entry was signed"))?;
    Ok(Json(RegisterResponse { register, unconfirmed }))
}

/// Set or delete several registers. Only on managers.
///
/// The manager stores all of them in one write to its disk. If it refuses one, as for its `if_version`, it writes none. Other nodes and
/// subscribers get them one by one. An entry with `if_version` needs `value`: `null` deletes the register, and a guard writes the present
/// value again. All else is as for a single register.
#[cfg_attr(test, utoipa::path(post, path = "/v1/registers", request_body = RegistersRequest,
    responses((status = 200, description = "Set.", body = RegistersResponse), openapi::OfSpec)))]
async fn set_registers(
    State(daemon): App,
    _: MayWrite,
    Body(Unambiguous(request)): Body<Unambiguous>,
) -> Answer<RegistersResponse> {
    let RegistersRequest { registers, wait } = request;
    if !(1..=REGISTERS_AT_ONCE_MAX).contains(&registers.len()) {
        let count = registers.len();
        return Err(ProblemKind::BadRequest
            .problem(format!("the request has {count} registers: expected 1 to {REGISTERS_AT_ONCE_MAX}")));
    }
    let mut names = BTreeSet::new();
    if let Some(RegisterChange { name, .. }) = registers.iter().find(|change| !names.insert(&change.name)) {
        return Err(ProblemKind::BadRequest
            .problem(format!("the request has register {name:?} twice: name each register once")));
    }
    write(daemon.member()?, registers, wait).await
}

/// A request in which no entry has `if_version` without `value`. Users of Consul mean a guard by that, and it would delete the register.
/// [`RegisterChange`] cannot tell an absent value from `null`, so the text is read twice.
struct Unambiguous(RegistersRequest);

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Keys {
            registers: Vec<BTreeMap<String, IgnoredAny>>,
        }

        let text = Box::<RawValue>::deserialize(deserializer)?;
        let request: RegistersRequest = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        let keys: Keys = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        for (RegisterChange { name, if_version, .. }, keys) in request.registers.iter().zip(keys.registers) {
            if if_version.is_some() && !keys.contains_key("value") {
                return Err(D::Error::custom(format!(
                    "register {name:?} has if_version but no value; as a guard, give it its present value; to delete it, write \"value\": null"
                )));
            }
        }
        Ok(Self(request))
    }
}

/// Writes registers as soon as this node can compare their versions.
async fn write(
    membership: Arc<Membership>,
    changes: Vec<RegisterChange>,
    wait: Option<String>,
) -> Answer<RegistersResponse> {
    let mut wait = parse_wait(wait.as_deref())?;
    if let Some(RegisterChange { name, .. }) = changes.iter().find(|change| change.if_version.is_some())
        && membership.core.progress().is_forming
    {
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
    uncancelled(async move {
        let signed = store(&membership, changes).await?;
        let unconfirmed = wait_for_acks(&membership, &signed, wait).await?;
        let registers = signed.iter().map(|signed| signed.entry().map(|entry| api_spec(&entry)));
        Ok(RegistersResponse {
            registers: registers.collect::<Result<_, _>>().map_err(Problem::internal)?,
            unconfirmed,
        })
    })
    .await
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

/// Whether a register loses against that of a cluster which this lone group has not met. The services agent and the daemon compare the
/// times of their own registers.
fn may_be_early(name: &str) -> bool {
    reserved_prefix(name).is_none()
}

/// Writes the registers of a lone group, with [early times](early_time).
async fn write_early(membership: &Membership, changes: Vec<SpecChange>) -> Result<Vec<SignedSpec>, Problem> {
    let Membership { trust, core, .. } = membership;
    let (credential, now_ms, mut early) = (trust.credential(), unix_ms(SystemTime::now()), Vec::new());
    // The protocol core checks the changes as any others.
    for checked in core.sign(credential.clone(), changes).await? {
        let mut entry = checked.entry().map_err(Problem::internal)?;
        if matches!(&entry.value, SpecValue::Register(name, _) if may_be_early(name)) {
            let key = entry.key();
            let changed_at = core.query(move |node| node.spec_changed_at(&key)).await?;
            entry.timestamp.at = early_time(changed_at, now_ms).unwrap_or(entry.timestamp.at);
        }
        early.push(SignedSpec::sign(&entry, trust.stored().cluster_id, &credential));
    }
    Ok(core.store_specs(early).await?)
}

/// Refuses a write that names another version than the register has here.
async fn check_version(membership: &Membership, change: &RegisterChange) -> Result<(), Problem> {
    let RegisterChange { name, if_version: Some(expected), .. } = change else { return Ok(()) };
    let present = entry(membership, name).await?.filter(|entry| entry.value.is_some());
    let found = present.as_ref().map_or(0, |entry| entry.version);
    if found == *expected {
        return Ok(());
    }
    let what = match present {
        Some(entry) => format!("node {} has set it to version {found} at {}", entry.by, entry.at),
        None => "it does not exist".to_owned(),
    };
    // Only for the message: versions that round to the same number can be different writes.
    let advice = if *expected as f64 == found as f64 {
        ". If your language has rounded the number, as JavaScript does, send version_string as if_version"
    } else {
        ""
    };
    Err(ProblemKind::Conflict
        .problem(format!("register {name} does not have version {expected}: {what}; read it again{advice}")))
}

/// Stores registers, and puts them in force on this node.
async fn store(membership: &Membership, changes: Vec<RegisterChange>) -> Result<Vec<SignedSpec>, Problem> {
    check_unlocked(membership)?;
    let is_early = changes.iter().any(|change| may_be_early(&change.name))
        && membership.surroundings.alone_since_ms(SystemTime::now()).is_some();
    // All requests take the locks in the same order, so that no two of them wait for each other.
    let (locks, mut is_exclusive) = (&membership.register_locks, BTreeMap::new());
    for change in &changes {
        let place = BuildHasherDefault::<DefaultHasher>::default().hash_one(&change.name) % locks.len() as u64;
        *is_exclusive.entry(place).or_insert(is_early) |= change.if_version.is_some();
    }
    let (mut exclusive, mut shared) = (Vec::new(), Vec::new());
    for (place, lock) in (0..).zip(locks) {
        match is_exclusive.get(&place) {
            Some(true) => exclusive.push(lock.write().await),
            Some(false) => shared.push(lock.read().await),
            None => {}
        }
    }
    for change in &changes {
        check_version(membership, change).await?;
    }
    let changes = Vec::from_iter(changes.into_iter().map(|RegisterChange { name, value, reason, .. }| SpecChange {
        subject: Subject::Cluster,
        value: SpecValue::Register(name, value),
        reason,
        deadline_ms: None,
    }));
    if is_early { write_early(membership, changes).await } else { Ok(membership.core.change_specs(changes).await?) }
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
