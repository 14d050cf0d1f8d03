//! What a manager with autolock has on its disk: the membership of a worker, with its own membership sealed inside.
//!
//! So it starts as a worker, with a [standby certificate](Certified::is_standby). No manager gives that certificate the rights of a manager,
//! whatever role the node has. The unlock key is in memory only.
//!
//! The registers of autolock are in `settings`, and the key of the services agent is in `services/src/blobs/key`.

use std::time::{Duration, SystemTime};

use gossipd_core::ca::{Authority, IssuedCertificate, NodeKey, random};
use gossipd_core::record::Role;
use gossipd_core::wire::certificate::{Certified, Credential, ca_tag};
use zeroize::Zeroizing;

use super::unlock_key::UnlockKey;
use super::{NO_CA_KEY, Trust, TrustError};
use crate::agent::mutex::lock;
use crate::agent::storage::state_dir::{FILE_BYTES, StoredCluster};
use crate::agent::time::unix_ms;

/// What a locked manager tells those who need a manager.
pub(crate) const LOCKED: &str = "this manager is locked: run 'gossipctl unlock' or 'docker swarm unlock' here";
pub(super) const DATA_KEY_BYTES: usize = 32;
/// A program can be stopped for so many changes of the unlock key, and still open its data.
const FORMER_DATA_KEYS_MAX: usize = 100;

/// The form in which the membership of a manager is stored with this key.
pub(super) fn sealed(stored: &StoredCluster, key: &UnlockKey, now: SystemTime) -> Result<StoredCluster, TrustError> {
    let manager = stored.manager.as_ref().ok_or(TrustError::NotManager)?;
    let ca = manager.cas.iter().find(|ca| ca.certificate == stored.ca_certificate);
    let ca = ca.ok_or_else(|| TrustError::Refused(NO_CA_KEY.to_owned()))?;
    let me = Credential::new(&stored.certificate, &stored.private_key)?.certified().id;
    let (standby, validity) = (NodeKey::generate()?, Duration::from_secs(manager.cert_expiry_s));
    let IssuedCertificate { certificate, expires_at_ms } = Authority::load(stored.cluster_id, &ca.key, now)?.issue(
        me,
        Role::Worker,
        standby.public(),
        validity,
        now,
        Certified::STANDBY,
    )?;
    let mut text = Zeroizing::new(Vec::with_capacity(FILE_BYTES));
    let sealed = serde_json::to_writer(&mut *text, stored).ok().and_then(|()| key.seal(&text));
    Ok(StoredCluster {
        role: Role::Worker,
        certificate,
        private_key: standby.der().clone(),
        certificate_issued_at_ms: unix_ms(now),
        certificate_expires_at_ms: expires_at_ms,
        reserve: None,
        manager: None,
        sealed: sealed.ok_or_else(|| TrustError::Refused("the secrets of this manager cannot be sealed".to_owned()))?,
        ..stored.clone()
    })
}

impl Trust {
    /// Whether this node is a manager that waits for its unlock key.
    pub(crate) fn is_locked(&self) -> bool {
        !lock(&self.inner).stored.sealed.is_empty()
    }

    /// The key with which the secrets of this manager are sealed on its disk.
    pub(crate) fn unlock_key(&self) -> Option<UnlockKey> {
        lock(&self.inner).unlock_key.clone()
    }

    /// Stores the secrets of this manager again: sealed with a key, or open.
    ///
    /// # Errors
    /// [`TrustError`]; they stay as they were.
    pub(super) async fn set_unlock_key(&self, key: Option<UnlockKey>) -> Result<(), TrustError> {
        let mut inner = self.edit().await;
        let manager = inner.stored.manager.as_mut().ok_or(TrustError::NotManager)?;
        // An earlier disk or backup has the earlier data key, open or sealed with the earlier unlock key.
        if key.is_some() {
            let former = manager.data_key.iter().chain(manager.former_data_keys.iter());
            manager.former_data_keys =
                Vec::from_iter(former.copied().take(FORMER_DATA_KEYS_MAX * DATA_KEY_BYTES)).into();
            manager.data_key = random::<DATA_KEY_BYTES>()?.to_vec().into();
        }
        inner.unlock_key = key;
        inner.shreds_former = true;
        self.save(inner).await
    }

    /// Opens the sealed membership, and puts it in force. Addresses and trusted CAs stay as they are now.
    ///
    /// # Errors
    /// [`TrustError::Refused`]: the key is wrong.
    pub(crate) async fn unlock(&self, key: UnlockKey, now: SystemTime) -> Result<(), TrustError> {
        let mut inner = self.edit().await;
        let opened =
            key.open(&inner.stored.sealed).and_then(|text| serde_json::from_slice::<StoredCluster>(&text).ok());
        let opened = opened.ok_or_else(|| {
            let rotated = "if the key was rotated while this manager was down or locked, use the earlier key";
            TrustError::Refused(format!("this key does not unlock this manager; {rotated}"))
        })?;
        let StoredCluster { options, chosen_addr, trusted, data_path, interfaces, former_addresses, unknown, .. } =
            inner.stored.clone();
        let stored =
            StoredCluster { options, chosen_addr, trusted, data_path, interfaces, former_addresses, unknown, ..opened };
        inner.unlock_key = Some(key);
        self.put_in_force(inner, stored, now).await
    }

    /// Deletes the sealed membership of a manager that has been demoted while it was locked.
    ///
    /// # Errors
    /// [`TrustError`]; it stays.
    pub(super) async fn drop_seal(&self, now: SystemTime) -> Result<(), TrustError> {
        let inner = self.edit().await;
        let stored = StoredCluster { sealed: Vec::new(), ..inner.stored.clone() };
        self.put_in_force(inner, stored, now).await
    }

    /// The private key of the CA with this tag, or of the newest trusted CA, with its tag.
    pub(super) fn ca_key(&self, tag: Option<u32>) -> Option<(u32, Zeroizing<Vec<u8>>)> {
        let inner = lock(&self.inner);
        let tag = tag.or_else(|| Some(ca_tag(&inner.stored.trusted.last()?.certificate)))?;
        let ca = inner.stored.manager.as_ref()?.cas.iter().find(|ca| ca_tag(&ca.certificate) == tag)?;
        Some((tag, Zeroizing::new(ca.key.to_vec())))
    }
}
