//! Settings that all managers follow. They are registers, so they need no message of their own.
//!
//! | register | value |
//! |---|---|
//! | [`CERT_EXPIRY`] | seconds. Without it, managers keep the value of `init` |
//! | [`AUTOLOCK`] | the id of the unlock key, or [`OFF`]. A manager that lacks the register stays [sealed](super::seal) |
//! | [`UNLOCK_KEY`] | `CA:ID:KEY`: the unlock key, encrypted with the private key of the CA with that tag |
//!
//! Managers write the last register again for each new CA. That never changes which key counts.

use std::time::{Duration, SystemTime};

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::ca::{CERT_EXPIRY_MAX, CERT_EXPIRY_MIN};
use gossipd_core::node::{Member, Node, SpecChange};
use gossipd_core::record::spec::{SpecField, SpecKey, SpecValue, Subject};
use gossipd_core::record::{Role, Status};
use gossipd_core::reserved::{AUTOLOCK, CERT_EXPIRY, UNLOCK_KEY};

use super::unlock_key::UnlockKey;
use super::{NO_CA_KEY, Trust, TrustError, join};
use crate::agent::protocol_task::handle::CoreHandle;

const OFF: &str = "off";
/// The major and minor version of the first daemon, and the number of the first services agent, that follow these settings.
const FIRST_VERSION: [u32; 2] = [0, 4];
const FIRST_AGENT: u16 = 4;

/// The registers, as this node knows them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registers {
    cert_expiry_s: Option<u64>,
    autolock: Option<String>,
    wrapped: Option<String>,
}

impl Registers {
    pub(crate) fn of(node: &Node) -> Self {
        let value = |name| register_value(node, name);
        let cert_expiry_s = value(CERT_EXPIRY).and_then(|text| text.parse().ok());
        Self { cert_expiry_s, autolock: value(AUTOLOCK), wrapped: value(UNLOCK_KEY) }
    }

    /// The id of the unlock key. None: autolock is off.
    pub(crate) fn key_id(&self) -> Option<&str> {
        self.autolock.as_deref().filter(|id| *id != OFF)
    }

    /// Whether a member is a manager that runs with the certificate of a worker. So is a new manager, for a moment.
    pub(crate) fn is_locked(&self, member: &Member) -> bool {
        let acts_as_worker = member.meta.as_ref().is_some_and(|meta| meta.role == Role::Worker);
        self.autolock.is_some() && member.status.is_up() && member.role() == Some(Role::Manager) && acts_as_worker
    }

    /// The tag of the CA for which the present unlock key is encrypted, and that text.
    fn wrapped(&self) -> Option<(u32, &str)> {
        let mut parts = self.wrapped.as_deref()?.split(':');
        let (ca, id, key) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
        (Some(id) == self.key_id()).then_some((ca, key))
    }
}

/// Whether a member would keep its secrets open as a manager, and give a locked manager its rights.
pub(crate) fn has_earlier_version(member: &Member) -> bool {
    member.meta.as_ref().is_some_and(|meta| {
        let version = meta.agent_version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
        version.lt(FIRST_VERSION) || meta.services_agent.is_some_and(|agent| agent < FIRST_AGENT)
    })
}

/// The host names of the managers that do not follow these settings.
pub(crate) fn earlier_managers(members: &[Member]) -> Vec<String> {
    let managers = members.iter().filter(|one| one.status != Status::Left && one.role() == Some(Role::Manager));
    managers
        .filter(|one| has_earlier_version(one))
        .filter_map(|one| Some(one.meta.as_ref()?.hostname.clone()))
        .collect()
}

pub(super) fn register_value(node: &Node, name: &str) -> Option<String> {
    let key = SpecKey { subject: Subject::Cluster, field: SpecField::Register(name.to_owned()) };
    if let SpecValue::Register(_, value) = &node.spec(&key)?.value { value.clone() } else { None }
}

pub(crate) fn register(name: &str, value: String) -> SpecChange {
    let value = SpecValue::Register(name.to_owned(), Some(value));
    SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None }
}

pub(crate) fn cert_expiry_change(validity: Duration) -> SpecChange {
    register(CERT_EXPIRY, validity.as_secs().to_string())
}

pub(crate) fn autolock_off() -> SpecChange {
    register(AUTOLOCK, OFF.to_owned())
}

/// The changes that turn autolock on with a new key, or replace the key.
///
/// # Errors
/// This manager lacks the key of the newest CA.
pub(crate) fn new_key(trust: &Trust) -> Result<[SpecChange; 2], TrustError> {
    let key = UnlockKey::generate()?;
    let wrapped = wrap(trust, &key).ok_or_else(|| TrustError::Refused(NO_CA_KEY.to_owned()))?;
    Ok([wrapped, register(AUTOLOCK, key.id())])
}

fn wrap(trust: &Trust, key: &UnlockKey) -> Option<SpecChange> {
    let (ca, ca_key) = trust.ca_key(None)?;
    Some(register(UNLOCK_KEY, format!("{ca}:{}:{}", key.id(), key.wrap(&ca_key)?)))
}

/// Applies the registers to this node.
///
/// # Errors
/// A problem; the next call tries again.
pub(crate) async fn follow(trust: &Trust, core: &CoreHandle) -> Result<(), Problem> {
    let _held = trust.settings_lock.lock().await;
    let me = trust.me;
    let (registers, role) = core.query(move |node| (Registers::of(node), node.node_spec(me).role())).await?;
    // With the standby certificate and without the seal, no later promotion would succeed.
    if trust.is_locked() && role == Some(Role::Worker) && !trust.credential().certified().is_standby() {
        tracing::info!("this locked manager has been demoted: its sealed secrets are deleted");
        return Ok(trust.drop_seal(SystemTime::now())?);
    }
    let Some(own_expiry_s) = trust.cert_expiry_s() else { return Ok(()) };
    let wanted_s = registers.cert_expiry_s.map(|s| s.clamp(CERT_EXPIRY_MIN.as_secs(), CERT_EXPIRY_MAX.as_secs()));
    if let Some(wanted_s) = wanted_s.filter(|wanted_s| *wanted_s != own_expiry_s) {
        trust.change_manager(|manager| manager.cert_expiry_s = wanted_s)?;
    }
    let Some(id) = registers.key_id() else {
        if registers.autolock.is_some() && trust.unlock_key().is_some() {
            trust.set_unlock_key(None)?;
            tracing::info!("autolock is off: the secrets of this manager are no longer sealed");
        }
        return Ok(());
    };
    if trust.unlock_key().is_none_or(|key| key.id() != id) {
        let sent = registers.wrapped().and_then(|(ca, key)| UnlockKey::from_wrapped(key, &trust.ca_key(Some(ca))?.1));
        // Otherwise this manager lacks the key of that CA yet, or another manager has to write the register again.
        let Some(key) = sent.filter(|key| key.id() == id) else { return Ok(()) };
        if role.is_none() {
            // The role came from a token. With its standby certificate, this node would be listed as a worker.
            let value = SpecValue::Role(Role::Manager);
            core.change_specs(vec![SpecChange { subject: Subject::Node(me), value, reason: None, deadline_ms: None }])
                .await?;
        }
        trust.set_unlock_key(Some(key))?;
        tracing::info!("the secrets of this manager are sealed: it needs the unlock key after each start");
    }
    let is_outdated = |(newest, _): (u32, _)| registers.wrapped().is_none_or(|(ca, _)| ca != newest);
    if trust.ca_key(None).is_some_and(is_outdated)
        && let Some(change) = trust.unlock_key().and_then(|key| wrap(trust, &key))
    {
        core.change_specs(vec![change]).await?;
    }
    Ok(())
}

/// Makes a locked manager a manager again.
///
/// # Errors
/// `bad-request`: the key is wrong. `conflict`: this node is not locked.
pub(crate) async fn unlock(trust: &Trust, core: &CoreHandle, key: &str) -> Result<(), Problem> {
    // It may have been demoted.
    follow(trust, core).await?;
    {
        let _held = trust.settings_lock.lock().await;
        if !trust.is_locked() {
            return Err(ProblemKind::Conflict.problem("this node is not locked"));
        }
        let key = key.parse().map_err(|reason: String| ProblemKind::BadRequest.problem(reason))?;
        trust.unlock(key, SystemTime::now()).map_err(|error| match error {
            TrustError::Refused(reason) => ProblemKind::BadRequest.problem(reason),
            error => error.into(),
        })?;
    }
    tracing::info!("this manager is unlocked");
    // The sealed certificate may have expired meanwhile.
    if !trust.is_renewal_due(SystemTime::now()) || join::renew(trust, core).await.is_err() {
        join::announce_certificate(trust, core).await.map_err(Problem::internal)?;
    }
    follow(trust, core).await
}
