//! Settings that all managers follow. They are registers, so they need no message of their own.
//!
//! They are [`CertExpiry`], [`Autolock`] and [`WrappedKey`]. Managers write the last register again for each new CA. That never changes which key
//! counts.

use std::time::{Duration, SystemTime};

use gossipd_client::api::{Problem, ProblemCause, ProblemKind};
use gossipd_core::ca::{CERT_EXPIRY_MAX, CERT_EXPIRY_MIN};
use gossipd_core::node::{Member, Node, SpecChange};
use gossipd_core::record::Role;
use gossipd_core::record::spec::{SpecField, SpecKey, SpecValue, Subject};
use gossipd_core::reserved::{Autolock, CertExpiry, Register, WrappedKey};

use super::unlock_key::UnlockKey;
use super::{NO_CA_KEY, Trust, TrustError, join};
use crate::agent::protocol_task::handle::CoreHandle;

/// The registers, as this node knows them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registers {
    cert_expiry: Option<CertExpiry>,
    autolock: Option<Autolock>,
    wrapped: Option<WrappedKey>,
}

impl Registers {
    pub(crate) fn of(node: &Node) -> Self {
        Self { cert_expiry: read(node), autolock: read(node), wrapped: read(node) }
    }

    /// The id of the unlock key. None: autolock is off.
    pub(crate) fn key_id(&self) -> Option<&str> {
        if let Some(Autolock::Key(id)) = &self.autolock { Some(id) } else { None }
    }

    /// Whether a member is a manager that runs with the certificate of a worker. So is a new manager, for a moment.
    pub(crate) fn is_locked(&self, member: &Member) -> bool {
        let acts_as_worker = member.meta.as_ref().is_some_and(|meta| meta.role == Role::Worker);
        self.autolock.is_some() && member.status.is_up() && member.role() == Some(Role::Manager) && acts_as_worker
    }

    /// The present unlock key, encrypted.
    fn wrapped(&self) -> Option<&WrappedKey> {
        self.wrapped.as_ref().filter(|wrapped| Some(wrapped.id.as_str()) == self.key_id())
    }
}

pub(crate) fn register_key(name: &str) -> SpecKey {
    SpecKey { subject: Subject::Cluster, field: SpecField::Register(name.to_owned()) }
}

pub(super) fn read<R: Register>(node: &Node) -> Option<R> {
    if let SpecValue::Register(_, value) = &node.spec(&register_key(R::NAME))?.value {
        R::parse(value.as_deref()?)
    } else {
        None
    }
}

pub(super) fn write<R: Register>(value: &R) -> SpecChange {
    register(R::NAME, value.print())
}

pub(crate) fn register(name: &str, value: String) -> SpecChange {
    let value = SpecValue::Register(name.to_owned(), Some(value));
    SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None }
}

pub(crate) fn cert_expiry_change(validity: Duration) -> SpecChange {
    write(&CertExpiry(validity.as_secs()))
}

pub(crate) fn autolock_off() -> SpecChange {
    write(&Autolock::Off)
}

/// The changes that turn autolock on with a new key, or replace the key.
///
/// # Errors
/// This manager lacks the key of the newest CA.
pub(crate) fn new_key(trust: &Trust) -> Result<[SpecChange; 2], TrustError> {
    let key = UnlockKey::generate()?;
    let wrapped = wrap(trust, &key).ok_or_else(|| TrustError::Refused(NO_CA_KEY.to_owned()))?;
    Ok([wrapped, write(&Autolock::Key(key.id()))])
}

fn wrap(trust: &Trust, key: &UnlockKey) -> Option<SpecChange> {
    let (ca, ca_key) = trust.ca_key(None)?;
    Some(write(&WrappedKey { ca, id: key.id(), key: key.wrap(&ca_key)? }))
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
        return Ok(trust.drop_seal(SystemTime::now()).await?);
    }
    let Some(own_expiry_s) = trust.cert_expiry_s() else { return Ok(()) };
    let wanted_s =
        registers.cert_expiry.map(|CertExpiry(s)| s.clamp(CERT_EXPIRY_MIN.as_secs(), CERT_EXPIRY_MAX.as_secs()));
    if let Some(wanted_s) = wanted_s.filter(|wanted_s| *wanted_s != own_expiry_s) {
        trust.change_manager(|manager| manager.cert_expiry_s = wanted_s).await?;
    }
    let Some(id) = registers.key_id() else {
        if registers.autolock.is_some() && trust.unlock_key().is_some() {
            trust.set_unlock_key(None).await?;
            tracing::info!("autolock is off: the secrets of this manager are no longer sealed");
        }
        return Ok(());
    };
    if trust.unlock_key().is_none_or(|key| key.id() != id) {
        let sent =
            registers.wrapped().and_then(|sent| UnlockKey::from_wrapped(&sent.key, &trust.ca_key(Some(sent.ca))?.1));
        // Otherwise this manager lacks the key of that CA yet, or another manager has to write the register again.
        let Some(key) = sent.filter(|key| key.id() == id) else { return Ok(()) };
        if role.is_none() {
            // The role came from a token. With its standby certificate, this node would be listed as a worker.
            let value = SpecValue::Role(Role::Manager);
            core.change_specs(vec![SpecChange { subject: Subject::Node(me), value, reason: None, deadline_ms: None }])
                .await?;
        }
        trust.set_unlock_key(Some(key)).await?;
        tracing::info!("the secrets of this manager are sealed: it needs the unlock key after each start");
    }
    let is_outdated = |(newest, _): (u32, _)| registers.wrapped().is_none_or(|wrapped| wrapped.ca != newest);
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
            return Err(ProblemKind::Conflict.problem("this node is not locked").with_cause(ProblemCause::NotLocked));
        }
        let wrong_key = |reason: String| ProblemKind::BadRequest.problem(reason).with_cause(ProblemCause::WrongKey);
        let key = key.parse().map_err(wrong_key)?;
        trust.unlock(key, SystemTime::now()).await.map_err(|error| match error {
            TrustError::Refused(reason) => wrong_key(reason),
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

#[cfg(test)]
mod tests {
    use gossipd_core::reserved::LostManagers;

    use super::*;

    fn released<R: Register>(variant: &str) -> R {
        let text = testkit::contract::line(&format!("{}{variant}", R::NAME));
        let value = R::parse(text).unwrap();
        assert_eq!(value.print(), text);
        value
    }

    #[test]
    fn registers_have_the_released_bytes() {
        let registers =
            Registers { cert_expiry: Some(released("")), autolock: Some(released("")), wrapped: Some(released("")) };
        assert_eq!(registers.cert_expiry, Some(CertExpiry(90 * 24 * 3_600)));
        assert_eq!(
            registers.wrapped().map(|wrapped| (wrapped.ca, wrapped.key.as_str())),
            Some((0x1234_5678, "00ff10"))
        );
        assert_eq!(released::<Autolock>(", off"), Autolock::Off);
        let names = released::<LostManagers>("").0.into_values().map(|manager| manager.hostname);
        assert_eq!(Vec::from_iter(names), ["m2", "m:1"]);
    }
}
