//! Storage for a CA rotation: the trusted CAs, their keys on managers, and a reserve certificate of the new CA.

use std::time::{Duration, SystemTime};

use gossipd_core::ca::{Authority, CERT_EXPIRY_MAX, CERT_EXPIRY_MIN, IssuedCertificate, NodeKey};
use gossipd_core::record::Role;
use gossipd_core::record::spec::Hlc;
use gossipd_core::wire::certificate::{Anchor, Credential, ca_tag, expires_at_s};
use gossipd_core::wire::join_rpc::CaSecret;

use super::{NewMembership, Trust, TrustError, ca_secrets, first_manager, is_renewal_time};
use crate::agent::mutex::lock;
use crate::agent::storage::state_dir::{StoredAnchor, StoredCa, StoredCluster, StoredReserve};
use crate::agent::time::unix_ms;

/// The time at which a new CA is made: later than all that are trusted, in whole seconds. So nodes see which one is newer.
fn time_of_new_ca(stored: &StoredCluster, now: SystemTime) -> SystemTime {
    let ends = stored.trusted.iter().filter_map(|anchor| expires_at_s(&anchor.certificate));
    let next_s = ends.max().map_or(0, |end_s| end_s.saturating_sub(CERT_EXPIRY_MAX.as_secs()) + 1);
    now.max(SystemTime::UNIX_EPOCH + Duration::from_secs(next_s))
}

impl Trust {
    /// Tags of the CA in use, and of the reserve certificate's CA (0: there is none).
    pub(crate) fn ca_tags(&self) -> (u32, u32) {
        let inner = lock(&self.inner);
        let reserve = inner.stored.reserve.as_ref().map_or(0, |reserve| ca_tag(&reserve.ca_certificate));
        (ca_tag(&inner.stored.ca_certificate), reserve)
    }

    /// Creates a CA for a rotation, and returns its certificate, DER. Replaces a CA that was created before and is not
    /// trusted yet.
    ///
    /// # Errors
    /// [`TrustError`]; nothing was created.
    pub(crate) async fn prepare_ca(&self, now: SystemTime) -> Result<Vec<u8>, TrustError> {
        let inner = self.edit().await;
        let mut stored = inner.stored.clone();
        let made = time_of_new_ca(&stored, now);
        let manager = stored.manager.as_mut().ok_or_else(|| inner.no_manager())?;
        let (certificate, key, _) = Authority::create(stored.cluster_id, NodeKey::generate()?, made)?;
        manager.cas.retain(|ca| stored.trusted.iter().any(|anchor| anchor.certificate == ca.certificate));
        manager.cas.push(StoredCa { certificate: certificate.clone(), key });
        self.put_in_force(inner, stored, now).await?;
        Ok(certificate)
    }

    /// Creates a membership with this node as the only manager, under a new CA that is trusted beside the old one. It
    /// takes effect with [`Trust::replace`]. The default of `cert_expiry` is the validity of this node's certificate.
    ///
    /// # Errors
    /// [`TrustError::Ca`].
    pub(crate) fn under_new_ca(
        &self,
        cert_expiry: Option<Duration>,
        now: SystemTime,
        decided: Hlc,
    ) -> Result<NewMembership, TrustError> {
        let stored = self.stored();
        let own_ms = stored.certificate_expires_at_ms.saturating_sub(stored.certificate_issued_at_ms);
        let own = Duration::from_millis(own_ms).clamp(CERT_EXPIRY_MIN, CERT_EXPIRY_MAX);
        let cert_expiry = cert_expiry.unwrap_or(own);
        let ca_made = time_of_new_ca(&stored, now);
        let new = first_manager(self.me, stored.cluster_id, stored.options, cert_expiry, now, ca_made, decided);
        let NewMembership(new) = new?;
        let trusted = stored.trusted.into_iter().chain(new.trusted).collect();
        Ok(NewMembership(StoredCluster { trusted, ..new }))
    }

    /// Replaces the membership by another one of the same cluster. Addresses stay.
    ///
    /// # Errors
    /// [`TrustError`]; the old membership stays.
    pub(crate) async fn replace(&self, new: NewMembership, now: SystemTime) -> Result<(), TrustError> {
        if new.credential()?.certified().id != self.me {
            return Err(TrustError::Foreign(self.me));
        }
        let NewMembership(mut new) = new;
        let inner = self.edit().await;
        let old = inner.stored.clone();
        if let Some((manager, former)) = new.manager.as_mut().zip(old.manager) {
            (manager.backup_ca, manager.data_key) = (former.backup_ca, former.data_key);
            manager.former_data_keys = former.former_data_keys;
        }
        let stored = StoredCluster {
            cluster_id: old.cluster_id,
            joined_at_ms: old.joined_at_ms,
            options: old.options,
            chosen_addr: old.chosen_addr,
            data_path: old.data_path,
            unknown: old.unknown,
            interfaces: old.interfaces,
            former_addresses: old.former_addresses,
            ..new
        };
        self.put_in_force(inner, stored, now).await
    }

    /// Whether this manager has the key of that CA.
    pub(crate) fn has_ca_key(&self, certificate: &[u8]) -> bool {
        let inner = lock(&self.inner);
        inner.stored.manager.as_ref().is_some_and(|manager| manager.cas.iter().any(|ca| ca.certificate == certificate))
    }

    /// The keys of the trusted CAs, for another manager.
    pub(crate) fn ca_secrets(&self) -> Vec<CaSecret> {
        ca_secrets(&lock(&self.inner).stored)
    }

    /// Merges another manager's keys of trusted CAs.
    ///
    /// # Errors
    /// [`TrustError`]; nothing was merged.
    pub(crate) async fn merge_cas(&self, theirs: Vec<CaSecret>, now: SystemTime) -> Result<(), TrustError> {
        let inner = self.edit().await;
        let mut stored = inner.stored.clone();
        let manager = stored.manager.as_mut().ok_or(TrustError::NotManager)?;
        for CaSecret { certificate, key } in theirs {
            let is_known = manager.cas.iter().any(|ca| ca.certificate == certificate);
            let is_trusted = inner.stored.trusted.iter().any(|anchor| anchor.certificate == certificate);
            let public = NodeKey::from_der(&key)?.public();
            let fits = Anchor::new(&certificate).is_ok_and(|anchor| anchor.has_key(&public));
            if is_trusted && fits && !is_known {
                manager.cas.push(StoredCa { certificate, key });
            }
        }
        if stored.manager == inner.stored.manager {
            return Ok(());
        }
        self.put_in_force(inner, stored, now).await
    }

    /// Trusts exactly these CAs, oldest first. Returns whether this is a change.
    ///
    /// # Errors
    /// [`TrustError`]; the old ones stay trusted.
    pub(crate) async fn set_trusted_cas(&self, cas: &[Vec<u8>], now: SystemTime) -> Result<bool, TrustError> {
        let inner = self.edit().await;
        if inner.stored.trusted.iter().map(|anchor| &anchor.certificate).eq(cas) {
            return Ok(false);
        }
        let mut stored = inner.stored.clone();
        stored.trusted = cas.iter().map(|certificate| StoredAnchor { certificate: certificate.clone() }).collect();
        // Keep the key of a CA that was created and is not trusted yet.
        let was_trusted = |ca: &[u8]| inner.stored.trusted.iter().any(|anchor| anchor.certificate == ca);
        if let Some(manager) = &mut stored.manager {
            manager.cas.retain(|ca| cas.contains(&ca.certificate) || !was_trusted(&ca.certificate));
        }
        stored.reserve = stored.reserve.filter(|reserve| cas.contains(&reserve.ca_certificate));
        self.put_in_force(inner, stored, now).await?;
        Ok(true)
    }

    /// Whether the reserve certificate must be renewed: the rotation may wait long for a node that is down.
    pub(crate) fn is_reserve_due(&self, now: SystemTime) -> bool {
        let inner = lock(&self.inner);
        let reserve = inner.stored.reserve.as_ref();
        reserve.is_some_and(|reserve| is_renewal_time(reserve.issued_at_ms, reserve.expires_at_ms, now))
    }

    /// Stores a reserve certificate of another CA.
    ///
    /// # Errors
    /// [`TrustError`]; nothing was stored.
    pub(crate) async fn store_reserve(
        &self,
        ca_certificate: Vec<u8>,
        key: &NodeKey,
        IssuedCertificate { certificate, expires_at_ms }: IssuedCertificate,
        now: SystemTime,
    ) -> Result<(), TrustError> {
        let inner = self.edit().await;
        let private_key = key.der().clone();
        if Credential::new(&certificate, &private_key)?.certified().id != self.me {
            return Err(TrustError::Foreign(self.me));
        }
        let issued_at_ms = unix_ms(now);
        let reserve = StoredReserve { ca_certificate, certificate, private_key, issued_at_ms, expires_at_ms };
        let stored = StoredCluster { reserve: Some(reserve), ..inner.stored.clone() };
        self.put_in_force(inner, stored, now).await
    }

    /// Puts the reserve certificate in force, if there is one.
    ///
    /// # Errors
    /// [`TrustError`]; the old certificate stays.
    pub(crate) async fn activate_reserve(&self, now: SystemTime) -> Result<(), TrustError> {
        let inner = self.edit().await;
        let Some(reserve) = inner.stored.reserve.clone() else { return Ok(()) };
        let StoredReserve { ca_certificate, certificate, private_key, issued_at_ms, expires_at_ms } = reserve;
        let role = Credential::new(&certificate, &private_key)?.certified().role;
        let stored = StoredCluster {
            role,
            manager: inner.stored.manager.clone().filter(|_| role == Role::Manager),
            reserve: None,
            ca_certificate,
            certificate,
            private_key,
            certificate_issued_at_ms: issued_at_ms,
            certificate_expires_at_ms: expires_at_ms,
            ..inner.stored.clone()
        };
        self.put_in_force(inner, stored, now).await
    }
}

#[cfg(test)]
mod tests {
    use gossipd_client::api::NodeOptions;
    use gossipd_core::record::NodeId;

    use super::super::new_cluster;
    use super::*;
    use crate::agent::storage::shared::SharedState;
    use crate::agent::storage::state_dir::StateDir;

    #[tokio::test]
    async fn ca_of_a_takeover_is_newer_than_the_old_one_also_if_a_clock_was_ahead() {
        let (dir, me, now) = (tempfile::tempdir().unwrap(), NodeId::from_bytes([1; 16]), SystemTime::now());
        let state = SharedState::new(StateDir::open(dir.path(), me).unwrap());
        let day = Duration::from_secs(24 * 3_600);
        let first = new_cluster(me, NodeOptions::default(), 90 * day, now + day).unwrap();
        let trust = Trust::commit(me, state, first, now).await.unwrap();
        let new = trust.under_new_ca(None, now, Hlc::default()).unwrap();
        assert!(expires_at_s(new.ca_certificate()) > expires_at_s(&trust.stored().ca_certificate));
    }
}
