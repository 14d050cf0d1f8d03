//! Keys and certificates of this node, and on managers the cluster's CA and join tokens.
//!
//! [`Trust`] owns them. Every change is stored before it takes effect; a failed write leaves everything unchanged. Changes take
//! turns, and work on a copy ([`Edit`]), so no reader waits for the disk.

pub(super) mod admissions;
pub(super) mod autolock;
pub(super) mod ca_rotation;
mod ca_store;
pub(super) mod founder;
pub(super) mod join;
pub(super) mod join_token;
pub(super) mod lost_managers;
pub(super) mod restored;
pub(super) mod settings;
pub(super) mod standing;
pub(super) mod token_rotation;
pub(super) mod unlock_key;

use std::net::IpAddr;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use gossipd_client::api::{DataKey, NodeOptions, Problem, ProblemKind};
use gossipd_core::ca::{Authority, CaError, IssuedCertificate, NodeKey, random, verify};
use gossipd_core::driver::Witness;
use gossipd_core::node::Peer;
use gossipd_core::record::spec::Hlc;
use gossipd_core::record::{ClusterId, NodeId, Role};
use gossipd_core::wire::certificate::{Anchor, Anchors, Certified, Credential, CredentialError, ca_digest};
use gossipd_core::wire::join_rpc::{
    Admission, CaSecret, FormerMember, Joiner, ManagerSecrets, TokenRecord, key_proof_text, rejoin_text,
};
use rustls::pki_types::CertificateDer;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, watch};

use self::join_token::{Refusal, Token, Tokens, secret_digest, shown_secret};
use self::restored::forget_restore;
use self::unlock_key::UnlockKey;
use super::mutex::lock;
use super::net::addresses::InterfaceAddr;
use super::net::former_addresses::after_move;
use super::net::refused::{Cause, Own, Refused};
use super::net::tls::{self, Configs, peer_of};
use super::storage::files::StateError;
use super::storage::shared::SharedState;
use super::storage::state_dir::{
    StateDir, StoredAnchor, StoredCa, StoredCluster, StoredManager, StoredOptions, Unknown, no_key,
};
use super::time::unix_ms;

const NO_CA_KEY: &str = "this manager does not have the CA's key yet; ask another one";

/// Keys or certificates could not be created, loaded or changed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The state directory.
    #[error(transparent)]
    State(#[from] StateError),
    /// A key or a certificate cannot be created.
    #[error(transparent)]
    Ca(#[from] CaError),
    /// A certificate or a key cannot be used for signatures.
    #[error(transparent)]
    Credential(#[from] CredentialError),
    /// Keys and certificates do not match.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// The certificate belongs to another node.
    #[error("its certificate belongs to another node than this one, {0}: was node.json removed or replaced?")]
    Foreign(NodeId),
    /// This node has left the cluster.
    #[error("this node has left the cluster")]
    NotMember,
    /// This node is no manager.
    #[error("this node is a worker")]
    NotManager,
    /// The request was refused. The text is for the requester.
    #[error("{0}")]
    Refused(String),
}

impl From<Refusal> for TrustError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.to_string())
    }
}

impl From<TrustError> for Problem {
    fn from(error: TrustError) -> Self {
        match error {
            TrustError::NotManager => ProblemKind::NotManager.problem(
                "this node is a worker; join tokens are kept by managers only: ask on a manager (see 'gossipctl members')",
            ),
            TrustError::Refused(reason) => ProblemKind::Conflict.problem(reason),
            other => ProblemKind::Internal.problem(other.to_string()),
        }
    }
}

/// A member asks for a new certificate.
#[derive(Debug, Clone, Copy)]
pub(super) struct RenewalRequest<'a> {
    /// The member.
    pub member: NodeId,
    /// The digest of the CA that is to issue it.
    pub ca: &'a [u8; 32],
    /// The key that the certificate is for.
    pub public_key: [u8; 32],
    /// A signature which proves that the member has the private key.
    pub proof: &'a [u8],
}

/// The stored membership, with its keys and certificates in usable form.
#[derive(Clone)]
struct Inner {
    stored: StoredCluster,
    credential: Credential,
    anchors: Anchors,
    /// The CAs whose keys this manager has, in the order of [`StoredManager::cas`].
    authorities: Arc<[Authority]>,
    /// With autolock, on an unlocked manager.
    unlock_key: Option<UnlockKey>,
    /// The node has left. Nothing may be stored any more: the node would be a member again after a restart.
    has_left: bool,
}

/// A change in progress: a copy of the membership, and the turn to replace it. It has no effect unless it is saved.
struct Edit {
    copy: Box<Inner>,
    /// The TLS configurations that come into force with it.
    configs: Option<Arc<Configs>>,
    /// The former file has secrets that the new one seals, so it is overwritten.
    shreds_former: bool,
    turn: OwnedMutexGuard<()>,
}

impl Deref for Edit {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.copy
    }
}

impl DerefMut for Edit {
    fn deref_mut(&mut self) -> &mut Inner {
        &mut self.copy
    }
}

impl Inner {
    fn set_tokens(&mut self, tokens: &Tokens) -> Result<(), TrustError> {
        self.stored.manager.as_mut().ok_or(TrustError::NotManager)?.tokens = tokens.records().to_vec();
        Ok(())
    }

    /// Why this node has no secrets of a manager.
    fn no_manager(&self) -> TrustError {
        if self.stored.sealed.is_empty() {
            TrustError::NotManager
        } else {
            TrustError::Refused(autolock::LOCKED.to_owned())
        }
    }

    /// The private key of the CA in use, and the tokens.
    fn tokens(&self) -> Result<(&[u8], Tokens), TrustError> {
        let manager = self.stored.manager.as_ref().ok_or_else(|| self.no_manager())?;
        let in_use = manager.cas.iter().find(|ca| ca.certificate == self.stored.ca_certificate);
        let ca = in_use.ok_or_else(|| TrustError::Refused(NO_CA_KEY.to_owned()))?;
        Ok((&ca.key, Tokens::new(manager.tokens.clone())))
    }

    /// The CA with the digest `ca`, if this manager has its key, and the managers' secrets.
    fn authority(&self, ca: &[u8; 32]) -> Result<(&Authority, &StoredManager), TrustError> {
        let manager = self.stored.manager.as_ref().ok_or(TrustError::NotManager)?;
        let mut held = manager.cas.iter().zip(self.authorities.iter());
        let found = held.find(|(stored, _)| ca_digest(&stored.certificate) == *ca);
        let (_, authority) = found.ok_or_else(|| TrustError::Refused(NO_CA_KEY.to_owned()))?;
        Ok((authority, manager))
    }
}

fn authorities(stored: &StoredCluster, now: SystemTime) -> Result<Arc<[Authority]>, TrustError> {
    let cas = stored.manager.iter().flat_map(|manager| &manager.cas);
    Ok(cas.map(|ca| Authority::load(stored.cluster_id, &ca.key, now)).collect::<Result<_, _>>()?)
}

fn anchors(stored: &StoredCluster) -> Result<Anchors, TrustError> {
    let trusted: Vec<_> = stored.trusted.iter().map(|anchor| anchor.certificate.as_slice()).collect();
    Ok(Anchors::new(&trusted)?)
}

fn configs(stored: &StoredCluster) -> Result<Configs, TrustError> {
    let StoredCluster { trusted, ca_certificate, certificate, private_key, .. } = stored;
    let trusted = trusted.iter().map(|anchor| anchor.certificate.as_slice());
    Ok(tls::member(trusted, ca_certificate, certificate, private_key)?)
}

/// This node's keys and certificates in one cluster.
pub(super) struct Trust {
    /// This node.
    pub me: NodeId,
    state: SharedState,
    /// What is in force. Held for a moment only.
    inner: Arc<Mutex<Inner>>,
    /// Held by an [`Edit`].
    edit_lock: Arc<AsyncMutex<()>>,
    configs: watch::Sender<Arc<Configs>>,
    /// Held while the set of trusted CAs is changed and stored.
    pub ca_change_lock: AsyncMutex<()>,
    /// Held while the [`settings`] are applied.
    settings_lock: AsyncMutex<()>,
    /// The error of the last renewal of this node's certificate; `None` if it succeeded or there was none.
    renewal_error: Mutex<Option<String>>,
    /// This founder admits no node before its first sync, or before that time: the members may know that a token is revoked.
    pub admits_from: Option<tokio::time::Instant>,
    /// The nodes that this manager can sign for after the removal of another manager.
    pub witness: Arc<Mutex<Witness>>,
}

/// A membership that is not stored yet.
pub(super) struct NewMembership(StoredCluster);

impl NewMembership {
    /// The certificate of the CA in use, DER.
    pub(super) fn ca_certificate(&self) -> &[u8] {
        &self.0.ca_certificate
    }

    /// The certificate and key with which this node will sign spec entries.
    ///
    /// # Errors
    /// [`TrustError::Credential`] if it is damaged.
    pub(super) fn credential(&self) -> Result<Credential, TrustError> {
        Ok(Credential::new(&self.0.certificate, &self.0.private_key)?)
    }

    /// Sets the advertised address that the daemon chose, if the operator named none.
    pub(super) fn with_chosen_addr(mut self, chosen: Option<InterfaceAddr>) -> Self {
        self.0.chosen_addr = chosen;
        self
    }
}

/// Creates a new cluster with this node as its first manager.
///
/// # Errors
/// [`TrustError::Ca`] without randomness.
pub(super) fn new_cluster(
    me: NodeId,
    options: NodeOptions,
    cert_expiry: Duration,
    now: SystemTime,
) -> Result<NewMembership, TrustError> {
    first_manager(me, ClusterId::from_bytes(random()?), options.into(), cert_expiry, now, now, Hlc::default())
}

/// Creates the membership of a cluster's only manager, with join tokens and a new CA, which is made at `ca_made`. `decided` is
/// the time of the spec entry that made this node a manager, as in [`Certified`].
fn first_manager(
    me: NodeId,
    cluster_id: ClusterId,
    options: StoredOptions,
    cert_expiry: Duration,
    now: SystemTime,
    ca_made: SystemTime,
    decided: Hlc,
) -> Result<NewMembership, TrustError> {
    let (ca_certificate, ca_key, authority) = Authority::create(cluster_id, NodeKey::generate()?, ca_made)?;
    let key = NodeKey::generate()?;
    let public = key.public();
    let IssuedCertificate { certificate, expires_at_ms } =
        authority.issue(me, Role::Manager, public, cert_expiry, now, decided)?;
    let tokens = Tokens::first(me, [(Role::Worker, random()?), (Role::Manager, random()?)]);
    Ok(NewMembership(StoredCluster {
        format: StoredCluster::FORMAT,
        cluster_id,
        role: Role::Manager,
        joined_at_ms: unix_ms(now),
        options,
        chosen_addr: None,
        trusted: vec![StoredAnchor { certificate: ca_certificate.clone() }],
        reserve: None,
        ca_certificate: ca_certificate.clone(),
        certificate,
        private_key: key.der().clone(),
        certificate_issued_at_ms: unix_ms(now),
        certificate_expires_at_ms: expires_at_ms,
        data_path: None,
        interfaces: Vec::new(),
        former_addresses: Vec::new(),
        manager: Some(StoredManager {
            cas: vec![StoredCa { certificate: ca_certificate, key: ca_key }],
            tokens: tokens.records().to_vec(),
            cert_expiry_s: cert_expiry.as_secs(),
            backup_ca: None,
            restore: None,
            data_key: no_key(),
            former_data_keys: no_key(),
            unknown: Unknown::new(),
        }),
        sealed: Vec::new(),
        unknown: Unknown::new(),
    }))
}

/// The membership of a node that a manager has admitted.
pub(super) fn admitted(
    admission: &Admission,
    ca_certificate: Vec<u8>,
    key: &NodeKey,
    options: NodeOptions,
    now: SystemTime,
) -> NewMembership {
    let Admission { cluster, role, certificate, expires_at_ms, trusted, contacts: _, manager } = admission;
    let anchor = |certificate: &Vec<u8>| StoredAnchor { certificate: certificate.clone() };
    NewMembership(StoredCluster {
        format: StoredCluster::FORMAT,
        cluster_id: *cluster,
        role: *role,
        joined_at_ms: unix_ms(now),
        options: options.into(),
        chosen_addr: None,
        trusted: trusted.iter().map(anchor).collect(),
        reserve: None,
        ca_certificate,
        certificate: certificate.clone(),
        private_key: key.der().clone(),
        certificate_issued_at_ms: unix_ms(now),
        certificate_expires_at_ms: *expires_at_ms,
        data_path: None,
        interfaces: Vec::new(),
        former_addresses: Vec::new(),
        manager: manager.clone().map(stored_manager),
        sealed: Vec::new(),
        unknown: Unknown::new(),
    })
}

/// Whether two thirds of a certificate's validity have passed.
fn is_renewal_time(issued_at_ms: u64, expires_at_ms: u64, now: SystemTime) -> bool {
    unix_ms(now) >= issued_at_ms + expires_at_ms.saturating_sub(issued_at_ms) / 3 * 2
}

fn stored_ca(CaSecret { certificate, key }: CaSecret) -> StoredCa {
    StoredCa { certificate, key }
}

/// The keys of the trusted CAs, for another manager. The key of a CA that is only prepared is left out: the requester
/// may be the manager that is about to be removed.
fn ca_secrets(stored: &StoredCluster) -> Vec<CaSecret> {
    let is_trusted = |ca: &&StoredCa| stored.trusted.iter().any(|anchor| anchor.certificate == ca.certificate);
    let secret = |ca: &StoredCa| CaSecret { certificate: ca.certificate.clone(), key: ca.key.clone() };
    stored.manager.iter().flat_map(|manager| &manager.cas).filter(is_trusted).map(secret).collect()
}

fn stored_manager(ManagerSecrets { cas, tokens, cert_expiry_s }: ManagerSecrets) -> StoredManager {
    StoredManager {
        cas: cas.into_iter().map(stored_ca).collect(),
        tokens,
        cert_expiry_s,
        backup_ca: None,
        restore: None,
        data_key: no_key(),
        former_data_keys: no_key(),
        unknown: Unknown::new(),
    }
}

fn secrets(stored: &StoredCluster, manager: &StoredManager) -> ManagerSecrets {
    let StoredManager { tokens, cert_expiry_s, .. } = manager;
    ManagerSecrets { cas: ca_secrets(stored), tokens: tokens.clone(), cert_expiry_s: *cert_expiry_s }
}

impl Trust {
    /// Loads a membership that is stored already.
    ///
    /// # Errors
    /// [`TrustError`] if it is damaged.
    pub(super) fn load(
        me: NodeId,
        state: SharedState,
        mut stored: StoredCluster,
        now: SystemTime,
    ) -> Result<Self, TrustError> {
        forget_restore(&mut stored);
        // Joiners get this certificate, so it must be valid even if it is not trusted any more.
        Anchor::new(&stored.ca_certificate)?;
        let configs = configs(&stored)?;
        let authorities = authorities(&stored, now)?;
        let named = peer_of(&CertificateDer::from(stored.certificate.as_slice()));
        if named != Some(Peer { id: me, role: stored.role }) {
            return Err(TrustError::Foreign(me));
        }
        let credential = Credential::new(&stored.certificate, &stored.private_key)?;
        let anchors = anchors(&stored)?;
        let inner = Inner { stored, credential, anchors, authorities, unlock_key: None, has_left: false };
        Ok(Self {
            me,
            state,
            inner: Arc::new(Mutex::new(inner)),
            edit_lock: Arc::default(),
            configs: watch::Sender::new(Arc::new(configs)),
            ca_change_lock: AsyncMutex::default(),
            settings_lock: AsyncMutex::default(),
            renewal_error: Mutex::default(),
            admits_from: None,
            witness: Arc::default(),
        })
    }

    /// Stores a new membership. With this write the node has joined.
    ///
    /// # Errors
    /// [`TrustError`]; nothing was stored.
    pub(super) async fn commit(
        me: NodeId,
        state: SharedState,
        new: NewMembership,
        now: SystemTime,
    ) -> Result<Self, TrustError> {
        let NewMembership(stored) = new;
        let trust = Self::load(me, state, stored, now)?;
        trust.save(trust.edit().await).await?;
        Ok(trust)
    }

    /// Begins a change, after all earlier ones.
    async fn edit(&self) -> Edit {
        let turn = Arc::clone(&self.edit_lock).lock_owned().await;
        Edit { copy: Box::new(lock(&self.inner).clone()), configs: None, shreds_former: false, turn }
    }

    /// Stores a changed membership, then puts it in force. Both happen or neither, also if the caller is dropped.
    async fn save(&self, edit: Edit) -> Result<(), TrustError> {
        let Edit { copy, configs, shreds_former, turn } = edit;
        if copy.has_left {
            return Err(TrustError::NotMember);
        }
        let key = copy.unlock_key.as_ref().filter(|_| copy.stored.manager.is_some());
        let sealed = key.map(|key| autolock::sealed(&copy.stored, key, SystemTime::now()).map(Box::new)).transpose()?;
        let (in_force, tls) = (Arc::clone(&self.inner), self.configs.clone());
        let saved = self.state.write(move |dir| {
            let _turn = turn;
            let former = shreds_former.then(|| dir.cluster_file());
            dir.save_cluster(sealed.as_deref().unwrap_or(&copy.stored))?;
            if let Some(former) = former {
                former.overwrite();
            }
            *lock(&in_force) = *copy;
            if let Some(configs) = configs {
                tls.send_replace(configs);
            }
            Ok(())
        });
        saved.await
    }

    /// [`Self::save`] for a membership with other keys or certificates.
    async fn put_in_force(&self, mut edit: Edit, stored: StoredCluster, now: SystemTime) -> Result<(), TrustError> {
        edit.credential = Credential::new(&stored.certificate, &stored.private_key)?;
        edit.configs = Some(Arc::new(configs(&stored)?));
        edit.authorities = authorities(&stored, now)?;
        edit.anchors = anchors(&stored)?;
        edit.unlock_key = edit.unlock_key.take().filter(|_| stored.manager.is_some());
        edit.stored = stored;
        self.save(edit).await
    }

    /// Deletes the stored membership, and stores nothing from then on.
    ///
    /// # Errors
    /// [`TrustError::State`]; the membership is still stored.
    pub(super) async fn retire(&self) -> Result<(), TrustError> {
        let _turn = self.edit_lock.lock().await;
        lock(&self.inner).has_left = true;
        Ok(self.state.write(StateDir::remove_cluster).await?)
    }

    /// Checks a token's secret. Returns the role that it gives, and the digest of the stored secret. This check is
    /// cheap, and comes before all other work for a joiner.
    ///
    /// # Errors
    /// [`TrustError::Refused`] with a text for the joiner.
    pub(super) fn check_token_secret(
        &self,
        secret: &[u8; 16],
        now: SystemTime,
    ) -> Result<(Role, Option<[u8; 32]>), TrustError> {
        let inner = lock(&self.inner);
        let (ca_key, mut tokens) = inner.tokens()?;
        let role = tokens.admit(ca_key, secret, self.me, unix_ms(now))?;
        let stored = tokens.get(role).and_then(|record| record.secret);
        Ok((role, stored.as_ref().map(secret_digest)))
    }

    /// Whether the number of joins with `role`'s token is limited.
    pub(super) fn is_limited(&self, role: Role) -> bool {
        self.tokens().is_ok_and(|tokens| tokens.get(role).is_some_and(|record| record.max_uses.is_some()))
    }

    /// Stores the data-path address with which attachments are written.
    ///
    /// # Errors
    /// [`TrustError`]; the old address stays stored.
    pub(super) async fn note_data_path(&self, addr: IpAddr) -> Result<(), TrustError> {
        let mut inner = self.edit().await;
        inner.stored.data_path = Some(addr);
        self.save(inner).await
    }

    /// Stores the options with which this node starts.
    ///
    /// # Errors
    /// [`TrustError`]; the old options stay stored.
    pub(super) async fn note_options(&self, options: NodeOptions) -> Result<(), TrustError> {
        let mut inner = self.edit().await;
        inner.stored.options = options.into();
        self.save(inner).await
    }

    /// Stores addresses of interfaces, and those that they replace. Those of other interfaces stay stored.
    ///
    /// # Errors
    /// [`TrustError`]; the old addresses stay stored.
    pub(super) async fn note_interfaces(&self, mut interfaces: Vec<InterfaceAddr>) -> Result<(), TrustError> {
        let mut inner = self.edit().await;
        let former = after_move(&inner.stored.former_addresses, &inner.stored.interfaces, &interfaces);
        let is_replaced = |old: &InterfaceAddr| interfaces.iter().any(|new| new.is_same_place(old));
        let kept: Vec<_> = inner.stored.interfaces.iter().filter(|old| !is_replaced(old)).cloned().collect();
        interfaces.extend(kept);
        if interfaces != inner.stored.interfaces {
            inner.stored.interfaces = interfaces;
            inner.stored.former_addresses = former;
            self.save(inner).await?;
        }
        Ok(())
    }

    /// The stored membership.
    pub(super) fn stored(&self) -> StoredCluster {
        lock(&self.inner).stored.clone()
    }

    /// Why this node and that one refuse each other's certificates.
    pub(super) fn why_refused(&self, other: &Refused) -> Cause {
        let stored = self.stored();
        let trusted: Vec<_> = stored.trusted.into_iter().map(|anchor| anchor.certificate).collect();
        other.cause(&Own {
            trusted: &trusted,
            ca: &stored.ca_certificate,
            expires_at_ms: stored.certificate_expires_at_ms,
            now_ms: unix_ms(SystemTime::now()),
        })
    }

    /// The role in this node's certificate.
    pub(super) fn role(&self) -> Role {
        lock(&self.inner).stored.role
    }

    /// The validity of the certificates that this node issues, in seconds. None: it is no manager.
    pub(super) fn cert_expiry_s(&self) -> Option<u64> {
        lock(&self.inner).stored.manager.as_ref().map(|manager| manager.cert_expiry_s)
    }

    /// The key for the data of this manager's programs.
    pub(super) fn data_key(&self) -> DataKey {
        let (inner, mut shown) = (lock(&self.inner), DataKey::default());
        let key = inner.stored.manager.as_ref().map(|manager| &manager.data_key).filter(|key| !key.is_empty());
        (shown.locked, shown.sealed) = (!inner.stored.sealed.is_empty(), inner.unlock_key.is_some());
        shown.key = key.map(|key| hex::encode(&**key));
        let former =
            inner.stored.manager.iter().flat_map(|manager| manager.former_data_keys.chunks(autolock::DATA_KEY_BYTES));
        shown.former = former.map(hex::encode).collect();
        shown
    }

    /// SHA-256 of the certificate of the CA in use.
    pub(super) fn ca_digest(&self) -> [u8; 32] {
        ca_digest(&lock(&self.inner).stored.ca_certificate)
    }

    /// The trusted CAs, to verify spec entries with.
    pub(super) fn anchors(&self) -> Anchors {
        lock(&self.inner).anchors.clone()
    }

    /// The certificate and key with which this node signs spec entries.
    pub(super) fn credential(&self) -> Credential {
        lock(&self.inner).credential.clone()
    }

    /// TLS configurations with the current certificate.
    pub(super) fn configs(&self) -> Arc<Configs> {
        Arc::clone(&self.configs.borrow())
    }

    /// The same, updated after each change.
    pub(super) fn watch_configs(&self) -> watch::Receiver<Arc<Configs>> {
        self.configs.subscribe()
    }

    /// Admits a joiner. `is_running`: the member with its id answers with a valid certificate.
    ///
    /// # Errors
    /// [`TrustError::Refused`] with a text for the joiner.
    pub(super) async fn admit(
        &self,
        asked: &Joiner,
        contacts: Vec<SocketAddr>,
        is_running: bool,
        now: SystemTime,
    ) -> Result<Admission, TrustError> {
        let Joiner { node_id: joiner, secret, public_key, proof, former_member: former } = asked;
        let (joiner, public_key) = (*joiner, *public_key);
        if joiner == self.me {
            return Err(TrustError::Refused(format!(
                "the manager itself has the node id {joiner}: the joiner's state directory is a copy of the manager's; remove it and join again"
            )));
        }
        if is_running && !former.as_ref().is_some_and(|former| self.was_member(joiner, &public_key, former)) {
            return Err(TrustError::Refused(format!(
                "node {joiner} is a member already and answers: if it has just left, try again in a few seconds; if this machine's state directory is a copy, remove it and join again"
            )));
        }
        if !verify(&public_key, &key_proof_text(&self.ca_digest(), joiner), proof) {
            return Err(TrustError::Refused(
                "the joiner does not have the private key of the certificate that it wants".to_owned(),
            ));
        }
        let mut inner = self.edit().await;
        let (authority, manager) = inner.authority(&ca_digest(&inner.stored.ca_certificate))?;
        let (ca_key, mut tokens) = inner.tokens()?;
        let role = tokens.admit(ca_key, secret, self.me, unix_ms(now))?;
        let validity = Duration::from_secs(manager.cert_expiry_s);
        let IssuedCertificate { certificate, expires_at_ms } =
            authority.issue(joiner, role, public_key, validity, now, Hlc::default())?;
        let secrets = (role == Role::Manager)
            .then(|| ManagerSecrets { tokens: tokens.records().to_vec(), ..secrets(&inner.stored, manager) });
        let admission = Admission {
            cluster: inner.stored.cluster_id,
            role,
            certificate,
            expires_at_ms,
            trusted: inner.stored.trusted.iter().map(|anchor| anchor.certificate.clone()).collect(),
            contacts,
            manager: secrets,
        };
        // The number of uses matters only for a limited token. It must survive a restart.
        if tokens.get(role).is_some_and(|record| record.max_uses.is_some()) {
            inner.set_tokens(&tokens)?;
            self.save(inner).await?;
        }
        Ok(admission)
    }

    /// Whether the joiner has the key of a certificate that this cluster issued to its node id.
    fn was_member(&self, joiner: NodeId, public_key: &[u8; 32], former: &FormerMember) -> bool {
        let FormerMember { certificate, signature } = former;
        let text = rejoin_text(&self.ca_digest(), public_key);
        self.anchors().verify_signer(certificate, &text, signature).is_ok_and(|(certified, _)| certified.id == joiner)
    }

    /// Issues a new certificate for a member, with `role` as the spec entry of time `decided` says. A manager also gets
    /// the managers' secrets.
    ///
    /// # Errors
    /// [`TrustError::Refused`] with a text for the member.
    pub(super) fn renew(
        &self,
        request: &RenewalRequest<'_>,
        role: Role,
        decided: Hlc,
        now: SystemTime,
    ) -> Result<(IssuedCertificate, Option<ManagerSecrets>), TrustError> {
        let RenewalRequest { member, ca, public_key, proof } = *request;
        if !verify(&public_key, &key_proof_text(ca, member), proof) {
            return Err(TrustError::Refused(
                "the requester does not have the private key of the certificate that it wants".to_owned(),
            ));
        }
        let inner = lock(&self.inner);
        let (authority, manager) = inner.authority(ca)?;
        let validity = Duration::from_secs(manager.cert_expiry_s);
        let issued = authority.issue(member, role, public_key, validity, now, decided)?;
        Ok((issued, (role == Role::Manager).then(|| secrets(&inner.stored, manager))))
    }

    /// Puts a new certificate of this node in force, issued by `ca`. A node that becomes a manager stores the managers'
    /// secrets; one that becomes a worker deletes them.
    ///
    /// # Errors
    /// [`TrustError`]; the old certificate stays.
    pub(super) async fn install(
        &self,
        ca: &[u8],
        key: &NodeKey,
        issued: IssuedCertificate,
        secrets: Option<ManagerSecrets>,
        now: SystemTime,
    ) -> Result<(), TrustError> {
        let inner = self.edit().await;
        let certified @ Certified { id, role, .. } = Credential::new(&issued.certificate, key.der())?.certified();
        let is_standby = certified.is_standby();
        if id != self.me {
            return Err(TrustError::Foreign(self.me));
        }
        if ca != inner.stored.ca_certificate {
            return Err(TrustError::Refused("another CA has come into use meanwhile".to_owned()));
        }
        if !inner.stored.sealed.is_empty() && role == Role::Manager || inner.unlock_key.is_some() && is_standby {
            return Err(TrustError::Refused("this manager is locked, or has just been unlocked".to_owned()));
        }
        let held = inner.stored.manager.clone().or(secrets.map(stored_manager)).filter(|_| role == Role::Manager);
        let stored = StoredCluster {
            role,
            manager: held,
            // The reserve certificate has the old role.
            reserve: inner.stored.reserve.clone().filter(|_| role == inner.stored.role),
            certificate: issued.certificate,
            certificate_issued_at_ms: unix_ms(now),
            certificate_expires_at_ms: issued.expires_at_ms,
            private_key: key.der().clone(),
            ..inner.stored.clone()
        };
        self.put_in_force(inner, stored, now).await
    }

    /// Whether two thirds of the certificate's validity have passed.
    pub(super) fn is_renewal_due(&self, now: SystemTime) -> bool {
        let inner = lock(&self.inner);
        let StoredCluster { certificate_issued_at_ms: from, certificate_expires_at_ms: to, .. } = inner.stored;
        is_renewal_time(from, to, now)
    }

    /// Remembers the result of a renewal of this node's certificate.
    pub(super) fn note_renewal(&self, outcome: &Result<(), String>) {
        *lock(&self.renewal_error) = outcome.as_ref().err().cloned();
    }

    /// The error of the last renewal of this node's certificate; `None` if it succeeded or there was none.
    pub(super) fn renewal_error(&self) -> Option<String> {
        lock(&self.renewal_error).clone()
    }

    /// The join tokens, on a manager.
    ///
    /// # Errors
    /// [`TrustError::NotManager`].
    pub(super) fn tokens(&self) -> Result<Tokens, TrustError> {
        let inner = lock(&self.inner);
        let manager = inner.stored.manager.as_ref().ok_or_else(|| inner.no_manager())?;
        Ok(Tokens::new(manager.tokens.clone()))
    }

    /// The text of `role`'s join token; `None` if it is revoked.
    ///
    /// # Errors
    /// [`TrustError::NotManager`].
    pub(super) fn token_text(&self, role: Role) -> Result<Option<String>, TrustError> {
        let inner = lock(&self.inner);
        let (ca_key, tokens) = inner.tokens()?;
        let secret = tokens.get(role).and_then(|record| record.secret).map(|stored| shown_secret(ca_key, &stored));
        let ca_digest = ca_digest(&inner.stored.ca_certificate);
        Ok(secret.map(|secret| Token { ca_digest, secret }.to_string()))
    }

    /// Merges newer tokens. Returns all tokens known after that.
    ///
    /// # Errors
    /// [`TrustError`]; nothing was merged.
    pub(super) async fn merge_tokens(&self, theirs: Vec<TokenRecord>) -> Result<Vec<TokenRecord>, TrustError> {
        let mut inner = self.edit().await;
        let manager = inner.stored.manager.as_ref().ok_or(TrustError::NotManager)?;
        let mut tokens = Tokens::new(manager.tokens.clone());
        if tokens.merge(theirs) {
            inner.set_tokens(&tokens)?;
            self.save(inner).await?;
        }
        Ok(tokens.records().to_vec())
    }
}
