//! [`Daemon`]: joins and leaves clusters. A membership is resumed at the start, created by `init` or `join`, and ended
//! by `leave` or by the removal of this node.
//!
//! Each operation happens completely or not at all. It takes effect with the write of `cluster.json`; everything that
//! can fail, such as binding sockets, is done before that write.

mod appliers;
pub(super) mod completion;
pub(super) mod exclusion;
mod force_new_cluster;
mod join_again;
pub(super) mod meetings;
mod node_meta;
mod seed_watch;
pub(super) mod token_source;
pub(super) mod unattended;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use gossipd_client::api::boot_id;
use gossipd_client::api::watch::CloseReason;
use gossipd_client::api::{
    InitRequest, InitResponse, JoinRequest, JoinResponse, LeaveRequest, LeaveResponse, NodeOptions, Problem,
    ProblemCause, ProblemKind,
};
use gossipd_core::ca::{CERT_EXPIRY_DEFAULT, CERT_EXPIRY_MAX, CERT_EXPIRY_MIN, CaError, random};
use gossipd_core::driver::{Boot, Company, Driver, Machine, OwnEndpoint, Witness};
use gossipd_core::node::{Command, KnownMember, LoadedSpec, Node, Now, Start, StoredTable, Write};
use gossipd_core::record::network::{HOST_NETWORK, NetworkId};
use gossipd_core::record::spec::{Hlc, SpecEntry};
use gossipd_core::record::{ClusterId, NodeId, Role, Status, mistyped};
use gossipd_core::wire::signed_spec::SignedSpec;
use tokio::net::TcpListener;
use tokio::sync::{Mutex as AsyncMutex, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::appliers::Appliers;
use self::completion::{Completion, FORMING};
use self::unattended::SeedState;
use super::config::{ChosenProfile, OnTerminate, Settings};
use super::endpoints::upkeep;
use super::event_log::EventLog;
use super::history;
use super::member_tasks::address_watch::{AddressConfig, AddressWatch};
use super::member_tasks::maintenance::{SavedContacts, maintain, save_contacts, save_outages};
use super::member_tasks::rpc_server::{self, Service};
use super::membership::{Membership, REGISTER_LOCKS, count_nodes};
use super::metrics::{self, Recorder};
use super::mutex::lock;
use super::net::addresses::{
    AddrError, AddrSpec, Addresses, InterfaceAddr, Remote, SharedAddresses, interface_addrs, is_local,
};
use super::net::seeds;
use super::net::sockets::{BindError, Sockets};
use super::net::tcp::Connection;
use super::port_watch::PortWatch;
use super::programs::calls;
use super::programs::reports::ProgramReports;
use super::programs::services_data;
use super::protocol_task::clock::Clock;
use super::protocol_task::handle::CoreHandle;
use super::protocol_task::messages::{Channels, CoreProgress};
use super::protocol_task::{self, TaskEnv};
use super::security::autolock::LOCKED;
use super::security::founder::{self, Damaged, FounderToken};
use super::security::join::{self, JoinError, Joined};
use super::security::join_token::{Refusal, Token, TokenError};
use super::security::lost_managers;
use super::security::standing::{self, Surroundings};
use super::security::unlock_key::UnlockKey;
use super::security::{self, NewMembership, Trust, TrustError};
use super::storage::files::StateError;
use super::storage::listened::Listened;
use super::storage::shared::SharedState;
use super::storage::state_dir::{StateDir, StoredCluster};
use super::time::{parse_duration, rfc3339, shortened, unix_ms};

/// How long a join, and a start of a member, wait for the first full-state sync. After that time they succeed without one.
const FIRST_SYNC_DEADLINE: Duration = Duration::from_secs(5);
/// How long programs wait after the first sync for the lists to be complete.
const LAST_QUESTION: Duration = Duration::from_millis(100);
/// Time limit of a join through all remotes.
const JOIN_DEADLINE: Duration = Duration::from_secs(50);
/// Time limit of a leave. The protocol core gives up earlier.
const LEAVE_DEADLINE: Duration = Duration::from_secs(5);
/// How long a leave waits for suspect managers. A manager that stays suspect for longer, as during its reboot, counts as a manager.
const SUSPECT_MANAGERS_DEADLINE: Duration = Duration::from_secs(10);
/// Time limit to announce a restart. It is short, because it delays the end of the process.
const RESTART_NOTICE_DEADLINE: Duration = Duration::from_secs(1);
/// Pause before a start whose generation is not stored. The next start then has a later one, because it is in a later second.
const UNSTORED_START_PAUSE: Duration = Duration::from_secs(1);

/// Bound sockets of a new member.
struct BoundSockets {
    sockets: Sockets,
    addresses: Addresses,
    /// The advertised address that the daemon chose, if the operator named none.
    chosen: Option<InterfaceAddr>,
}

/// Everything that the protocol core needs at its start and that may fail to load.
struct StartState {
    clock: Clock,
    generation: u64,
    seed: [u8; 32],
    specs: Vec<LoadedSpec>,
    collected: Vec<(u64, Hlc)>,
    proofs: Vec<SignedSpec>,
    tables: Vec<StoredTable>,
    leases: BTreeMap<OwnEndpoint, Duration>,
    listened: Vec<Listened>,
    /// What local programs have attached to this node.
    metadata: BTreeMap<String, String>,
    /// The members before the restart, if they were known.
    members: Option<Vec<KnownMember>>,
    /// Tells this start from that of a copy of the disk.
    process: [u8; 16],
    /// The manager that has admitted this node has not shown that its lists are complete.
    is_admitted_early: bool,
    /// There was another member, so a node without contacts has lost them.
    had_contacts: bool,
}

impl StartState {
    /// Reads the disk.
    fn load(dir: &StateDir, clock: Clock, generation: u64) -> Result<Self, ResumeError> {
        let database = dir.database();
        let leases = database.leases().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read leases: endpoints that were leased stay until they are removed");
            BTreeMap::new()
        });
        Ok(Self {
            clock,
            generation,
            seed: random()?,
            specs: database.specs()?,
            collected: database.collected()?,
            proofs: database.proofs()?,
            tables: database.tables()?,
            leases,
            listened: dir.listened(),
            metadata: dir.metadata(),
            members: None,
            process: random()?,
            is_admitted_early: false,
            had_contacts: false,
        })
    }
}

/// The stored membership cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum ResumeError {
    /// The state directory cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The keys or certificates of the membership cannot be used.
    #[error("{} cannot be used: {source}; restore it from a backup, or remove it and join again", .path.display())]
    Membership {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: Box<TrustError>,
    },
    /// A configured address cannot be used.
    #[error(transparent)]
    Address(#[from] AddrError),
    /// The sockets between nodes cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The system has no randomness.
    #[error(transparent)]
    Randomness(#[from] CaError),
}

/// A mistake in the services directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ServiceError {
    /// `FILE:LINE: MESSAGE`.
    InFile(String),
    /// This directory is missing, and services have gone with it.
    Missing(PathBuf),
}

/// The daemon.
pub(super) struct Daemon {
    /// The configuration.
    pub settings: Settings,
    /// The profile of its protocol constants.
    pub profile: ChosenProfile,
    /// The metrics.
    pub recorder: Recorder,
    /// The state directory.
    pub state: SharedState,
    membership: RwLock<Option<Arc<Membership>>>,
    /// Incremented when a membership begins or ends.
    memberships: watch::Sender<u64>,
    /// The mistake that the last reload has found in the configuration.
    config_error: Mutex<Option<String>>,
    /// Mistakes in the services directory.
    service_errors: Mutex<Vec<ServiceError>>,
    /// Problems that programs on this machine report.
    pub program_reports: ProgramReports,
    /// Programs that confirm changes.
    pub appliers: Arc<Appliers>,
    pub history: history::Shared,
    /// Configured addresses that cannot be bound yet, by their keys.
    listen_errors: Mutex<BTreeMap<&'static str, String>>,
    /// Held while the membership or the stored metadata changes.
    pub membership_lock: AsyncMutex<()>,
    is_stopping: watch::Sender<bool>,
    /// Receives the spec entry that removes this node from the cluster.
    removed: mpsc::Sender<Arc<SpecEntry>>,
    /// How this node was removed from its last cluster; `None` if that did not happen since the daemon started.
    removal: Mutex<Option<String>>,
    /// What the last look at the seeds has found.
    seed_state: Mutex<SeedState>,
}

/// Each membership gets a new node id. So spec entries about the machine's former membership, such as its removal, do
/// not apply to the new one, and machines that start from one image become different nodes.
fn new_id() -> Result<NodeId, Problem> {
    Ok(NodeId::from_bytes(random().map_err(Problem::internal)?))
}

fn address_problem(error: &AddrError) -> Problem {
    let is_unspecified = matches!(error, AddrError::NotReachable(ip) if ip.is_unspecified());
    ProblemKind::BadRequest
        .problem(error.to_string())
        .with_cause(is_unspecified.then_some(ProblemCause::AddressUnspecified))
}

fn bind_problem(error: &BindError) -> Problem {
    let is_in_use = matches!(error, BindError::InUse { .. });
    ProblemKind::Conflict.problem(error.to_string()).with_cause(is_in_use.then_some(ProblemCause::AddressInUse))
}

impl Daemon {
    /// A daemon without a membership.
    pub(super) fn new(
        settings: Settings,
        profile: ChosenProfile,
        state: StateDir,
        recorder: Recorder,
        removed: mpsc::Sender<Arc<SpecEntry>>,
    ) -> Self {
        let state = SharedState::new(state);
        Self {
            appliers: Arc::new(Appliers::new(state.clone())),
            settings,
            profile,
            removed,
            removal: Mutex::new(None),
            seed_state: Mutex::default(),
            recorder,
            state,
            membership: RwLock::new(None),
            memberships: watch::Sender::new(0),
            config_error: Mutex::default(),
            service_errors: Mutex::default(),
            program_reports: ProgramReports::default(),
            history: history::Shared::default(),
            listen_errors: Mutex::default(),
            membership_lock: AsyncMutex::new(()),
            is_stopping: watch::Sender::new(false),
        }
    }

    /// The running membership, if this node is in a cluster.
    pub(super) fn membership(&self) -> Option<Arc<Membership>> {
        self.membership.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The running membership.
    ///
    /// # Errors
    /// `not-in-cluster`.
    pub(super) fn member(&self) -> Result<Arc<Membership>, Problem> {
        self.membership().ok_or_else(|| {
            ProblemKind::NotInCluster.problem(match self.removed_by() {
                Some(how) => format!("{how}; use 'gossipctl join' to join one as a new node"),
                None if self.seed_state().join_error.is_some() => {
                    "this node is in no cluster yet; 'gossipctl status' tells why its join fails".to_owned()
                }
                None => {
                    "this node is in no cluster; use 'gossipctl init' to create one or 'gossipctl join' to join one"
                        .to_owned()
                }
            })
        })
    }

    /// How this node was removed from its last cluster; `None` if that did not happen since the daemon started.
    pub(super) fn removed_by(&self) -> Option<String> {
        lock(&self.removal).clone()
    }

    /// Changes when a membership begins or ends.
    pub(super) fn memberships(&self) -> watch::Receiver<u64> {
        self.memberships.subscribe()
    }

    /// Notes the mistake that a reload has found in the configuration; `None`: it has found none.
    pub(super) fn note_config_error(&self, error: Option<String>) {
        *lock(&self.config_error) = error;
    }

    /// The mistake that the last reload has found in the configuration.
    pub(super) fn config_error(&self) -> Option<String> {
        lock(&self.config_error).clone()
    }

    /// Replaces the list of mistakes in the services directory.
    pub(super) fn note_service_errors(&self, errors: Vec<ServiceError>) {
        *lock(&self.service_errors) = errors;
    }

    /// The mistakes in the services directory.
    pub(super) fn service_errors(&self) -> Vec<ServiceError> {
        lock(&self.service_errors).clone()
    }

    /// Notes that the address of the configuration key `key` cannot be bound; `None`: it is bound.
    pub(super) fn note_listen_error(&self, key: &'static str, error: Option<String>) {
        let mut errors = lock(&self.listen_errors);
        match error {
            Some(error) => {
                if errors.get(key) != Some(&error) {
                    tracing::error!("{error}");
                }
                errors.insert(key, error);
            }
            None => {
                errors.remove(key);
            }
        }
    }

    /// Configured addresses that cannot be bound yet.
    pub(super) fn listen_errors(&self) -> Vec<String> {
        lock(&self.listen_errors).values().cloned().collect()
    }

    /// This node's id.
    pub(super) fn me(&self) -> NodeId {
        self.state.read().node_id()
    }

    fn set_membership(&self, membership: Option<Arc<Membership>>) {
        if membership.is_some() {
            *lock(&self.removal) = None;
        }
        *lock(&self.seed_state) = SeedState::default();
        *self.membership.write().unwrap_or_else(PoisonError::into_inner) = membership;
        self.memberships.send_modify(|count| *count += 1);
    }

    // ---- resume -----------------------------------------------------------------------------------------------------

    /// Starts the stored membership, if there is one.
    ///
    /// # Errors
    /// [`ResumeError`].
    pub(super) async fn resume(&self) -> Result<(), ResumeError> {
        let _held = self.membership_lock.lock().await;
        self.resume_locked(None).await
    }

    /// [`Daemon::resume`] for a caller that holds `membership_lock`.
    async fn resume_locked(&self, unlock_key: Option<UnlockKey>) -> Result<(), ResumeError> {
        let Some(mut stored) = self.state.write(|dir| dir.cluster()).await? else {
            self.settings.warn_of_addresses(&interface_addrs());
            return Ok(());
        };
        let mut config = AddressConfig::of_member(&stored, &self.settings)?;
        // The configuration may have named an address before, and name none now.
        if let Some(chosen) = config.choose(None)? {
            stored.chosen_addr = Some(chosen);
        }
        let addresses = config.resolve_at_start(&stored.interfaces)?;
        let sockets = Sockets::bind_early(addresses.listen)?;
        let addresses = addresses.with_bound_port(sockets.addr.port());
        let path = self.state.read().cluster_path();
        let trust = Trust::load(self.me(), self.state.clone(), stored, SystemTime::now())
            .map_err(|source| ResumeError::Membership { path, source: Box::new(source) })?;
        if let Some(key) = unlock_key
            && let Err(error) = trust.unlock(key, SystemTime::now()).await
        {
            tracing::warn!(%error, "this manager stays locked");
        }
        let start = self.load_start_state_of_member().await?;
        if let Some(file) = self.state.read().lost_database() {
            tracing::error!(
                file = %file.display(),
                "the database was missing or empty: this node's networks and endpoints are lost; attach it and register them again. Spec entries come back from the other nodes"
            );
        }
        // A locked manager has the certificate of a worker, and may be the only member.
        let had_contacts = trust.role() == Role::Worker && !trust.is_locked() || self.state.read().had_contacts();
        let (contacts, members) = self.state.write(StateDir::contacts).await;
        let start = StartState { members, had_contacts, ..start };
        self.start(trust, sockets, addresses, contacts, start);
        Ok(())
    }

    /// Returns when a new or resumed member has compared its lists with another node, or when none answers. Before that, programs would
    /// take the lists for complete, and forget the endpoints of all other nodes.
    pub(super) async fn first_sync(&self) {
        let Some(membership) = self.membership().filter(|membership| !membership.is_complete()) else { return };
        let left = FIRST_SYNC_DEADLINE.saturating_sub(membership.started.elapsed());
        let synced = async {
            // A node that waits for a late member serves what it has. One that only has a last question to a running member answers after that.
            let _ = membership
                .core
                .wait(|progress| progress.is_complete || progress.has_synced && !progress.is_forming)
                .await;
            let _ = timeout(LAST_QUESTION, membership.core.wait(|progress| progress.is_complete)).await;
        };
        tokio::select! {
            _ = timeout(left, synced) => {}
            () = self.stopping() => {}
        }
    }

    /// The configured addresses of a new member.
    fn address_config(&self, options: &NodeOptions) -> Result<AddressConfig, Problem> {
        if let Some(text) = &options.data_path_addr {
            AddrSpec::without_port(text).map_err(|error| address_problem(&error))?;
        }
        AddressConfig::new(options, &self.settings).map_err(|error| address_problem(&error))
    }

    /// Binds the sockets of a new member. If no address is named, it chooses `local`, or the machine's only address.
    fn bind(mut config: AddressConfig, local: Option<IpAddr>) -> Result<BoundSockets, Problem> {
        let chosen = config.choose(local).map_err(|error| address_problem(&error))?;
        let addresses = config.resolve().map_err(|error| address_problem(&error))?;
        let sockets = Sockets::bind(addresses.listen).map_err(|error| bind_problem(&error))?;
        let addresses = addresses.with_bound_port(sockets.addr.port());
        Ok(BoundSockets { sockets, addresses, chosen })
    }

    // ---- init and join ----------------------------------------------------------------------------------------------

    /// Creates a cluster with this node as its first manager.
    ///
    /// # Errors
    /// A problem; nothing was changed.
    pub(super) async fn init(&self, request: InitRequest) -> Result<InitResponse, Problem> {
        let _held = self.membership_lock.lock().await;
        if let Some(membership) = self.membership() {
            return Err(already_in_cluster(membership.trust.stored().cluster_id));
        }
        let InitRequest { node: options, cert_expiry } = request;
        let cert_expiry = cert_expiry.as_deref().map_or(Ok(CERT_EXPIRY_DEFAULT), parse_cert_expiry)?;
        let BoundSockets { sockets, addresses, chosen } = Self::bind(self.address_config(&options)?, None)?;
        let now = SystemTime::now();
        let me = new_id()?;
        let new =
            security::new_cluster(me, options, cert_expiry, now).map_err(Problem::internal)?.with_chosen_addr(chosen);
        let start = self.load_start_state().await.map_err(Problem::internal)?;
        let trust = self.commit(me, new).await?;
        let cluster_id = trust.stored().cluster_id;
        let membership = self.start(trust, sockets, addresses, Vec::new(), start);
        let token = |role| match membership.trust.token_text(role) {
            Ok(Some(token)) => Ok(token),
            Ok(None) => Err(Problem::internal("a new cluster has no token")),
            Err(error) => Err(Problem::internal(error)),
        };
        tracing::info!(cluster = %cluster_id, listen = %addresses.listen, advertise = %addresses.advertise, "cluster founded");
        Ok(InitResponse {
            node_id: self.me(),
            cluster_id,
            advertise_addr: addresses.advertise,
            worker_token: token(Role::Worker)?,
            manager_token: token(Role::Manager)?,
        })
    }

    /// Joins a cluster.
    ///
    /// # Errors
    /// A problem; nothing was changed.
    pub(super) async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Problem> {
        let _held = self.membership_lock.lock().await;
        if let Some(membership) = self.membership() {
            return Box::pin(self.join_again(&membership, request)).await;
        }
        let JoinRequest { token, remotes, node: options } = request;
        if token.is_empty() {
            return Err(ProblemKind::BadRequest.problem(
                "this node is in no cluster, so it needs a join token: 'gossipctl join-token worker' on a manager prints it",
            ).with_cause(ProblemCause::TokenMissing));
        }
        let token = parse_token(&token)?;
        check_remotes(&remotes)?;
        let config = self.address_config(&options)?;
        // A named address is checked before any other node is contacted.
        let mut bound = config.names_an_address().then(|| Self::bind(config.clone(), None)).transpose()?;
        let (mut found, mut failures) = self.resolve(&remotes).await;
        if let Some(BoundSockets { sockets, addresses, .. }) = &bound {
            // Nothing answers on this node's own sockets yet.
            let own = |addr: &SocketAddr| *addr == addresses.advertise || *addr == sockets.addr;
            failures.extend(found.extract_if(.., |addr| own(addr)).map(|addr| format!("{addr} (this node itself)")));
        }
        let choose_address = |connection: &Connection| {
            if !config.names_an_address() {
                // The connection to a second manager may have another local address. Free the port before the next
                // bind.
                bound = None;
                bound = Some(Self::bind(config.clone(), Some(connection.local))?);
            }
            Ok(bound.as_ref().map(|bound| bound.addresses.advertise))
        };
        let me = new_id()?;
        let asked = Box::pin(join::ask_to_join(me, token, found, options, None, choose_address));
        let joined = self.within_join_deadline(asked).await.map_err(|error| join_problem(error, failures))?;
        let Joined { membership: new, role, by, mut contacts } = joined;
        let BoundSockets { sockets, addresses, chosen } =
            bound.ok_or_else(|| Problem::internal("no address was chosen"))?;
        contacts.push(by);
        contacts.retain(|addr| *addr != addresses.advertise);
        let told = standing::ask_as_joiner(token.ca_digest, by).await;
        let is_admitted_early = !told.as_ref().is_ok_and(|told| told.as_ref().is_some_and(|told| told.is_joined));
        let start = StartState { is_admitted_early, ..self.load_start_state().await.map_err(Problem::internal)? };
        if let Some(since_ms) = told.ok().flatten().and_then(|told| told.alone_since_ms) {
            self.state.write(move |dir| dir.begin_solitude(me, since_ms)).await.map_err(Problem::internal)?;
        }
        self.save_first_contacts(contacts.clone()).await?;
        let trust = self.commit(me, new.with_chosen_addr(chosen)).await?;
        let cluster_id = trust.stored().cluster_id;
        let membership = self.start(trust, sockets, addresses, contacts, start);
        // The node is a member already. The first sync only completes its member list.
        let _ = timeout(FIRST_SYNC_DEADLINE, membership.core.wait(|progress| progress.has_synced)).await;
        let nodes = count_nodes(&membership.core).await;
        tracing::info!(cluster = %cluster_id, %role, %by, advertise = %addresses.advertise, nodes, "joined");
        Ok(JoinResponse { node_id: self.me(), cluster_id, role, former_role: None, admitted_by: by, nodes })
    }

    /// Limits a join by [`JOIN_DEADLINE`], and aborts it when the daemon stops.
    async fn within_join_deadline(
        &self,
        asked: impl Future<Output = Result<Joined, JoinError>>,
    ) -> Result<Joined, JoinError> {
        tokio::select! {
            joined = timeout(JOIN_DEADLINE, asked) => joined.unwrap_or_else(|_| {
                let tried = format!("the join was given up after {} s", JOIN_DEADLINE.as_secs());
                Err(JoinError::Unreachable { tried: vec![tried], unanswered: None, has_other_cluster: false })
            }),
            () = self.stopping() => {
                Err(JoinError::Address(ProblemKind::Conflict.problem("the daemon is shutting down")))
            }
        }
    }

    /// Stores contacts before the commit: a member needs them to find its cluster after a crash.
    async fn save_first_contacts(&self, contacts: Vec<SocketAddr>) -> Result<(), Problem> {
        self.state.write(|dir| dir.save_contacts(contacts, None)).await.map_err(Problem::internal)
    }

    /// Stores a new membership.
    async fn commit(&self, me: NodeId, new: NewMembership) -> Result<Trust, Problem> {
        let committed = Box::pin(async {
            // The node id first: without a membership it has no effect.
            self.state.write(move |dir| dir.take_id(me)).await?;
            Trust::commit(me, self.state.clone(), new, SystemTime::now()).await
        });
        let committed = committed.await.map_err(Problem::internal);
        if committed.is_err() {
            // Contacts may be stored already. Without a membership they have no effect.
            let _ = self.state.write(StateDir::remove_cluster).await;
        }
        committed
    }

    /// The same for a member that starts again. A full disk does not keep it out of its cluster.
    async fn load_start_state_of_member(&self) -> Result<StartState, ResumeError> {
        match self.load_start_state().await {
            Err(ResumeError::State(error)) if error.is_disk_full() => {
                tracing::error!("this node starts, but cannot store anything: {error}");
                sleep(UNSTORED_START_PAUSE).await;
                let clock = Clock::start();
                let load = move |dir: &mut StateDir| {
                    StartState::load(dir, clock, dir.unstored_generation(clock.now().unix_ms / 1_000))
                };
                self.state.write(load).await
            }
            loaded => loaded,
        }
    }

    /// Loads what the protocol core needs. Called before a membership is stored, because it can fail.
    async fn load_start_state(&self) -> Result<StartState, ResumeError> {
        let clock = Clock::start();
        let load = move |dir: &mut StateDir| {
            let generation = dir.next_generation(clock.now().unix_ms / 1_000)?;
            StartState::load(dir, clock, generation)
        };
        self.state.write(load).await
    }

    /// Resolves `HOST` and `HOST:PORT`. Returns each address once, and the remotes that could not be resolved.
    async fn resolve(&self, remotes: &[String]) -> (Vec<SocketAddr>, Vec<String>) {
        seeds::resolve(remotes, self.settings.remote_port()).await
    }

    /// Creates the protocol core, with the changes that each start makes.
    fn driver(
        &self,
        trust: &Trust,
        addresses: Addresses,
        contacts: Vec<SocketAddr>,
        start: StartState,
        waits_for_seeds: bool,
    ) -> Driver<Channels> {
        let StartState { clock, generation, seed, specs, collected, proofs, tables, leases, metadata, members, .. } =
            start;
        let machine = Machine {
            boot: boot_id().map(|id| Boot { id: id.to_owned(), is_new: self.state.read().has_rebooted() }),
            leases,
            company: Company { has_had_members: start.had_contacts, knows_members: members.is_some(), waits_for_seeds },
        };
        let stored = trust.stored();
        let start = Start {
            cluster: stored.cluster_id,
            id: self.me(),
            generation,
            addr: addresses.advertise,
            meta: self.node_meta(&stored, addresses, generation, metadata),
            anchors: trust.anchors(),
            credential: trust.credential(),
            specs,
            collected,
            proofs,
            tables,
            seed,
            contacts,
            known_members: members.unwrap_or_default(),
            config: self.settings.protocol.clone(),
        };
        let mut driver = Driver::start(start, machine, clock.now());
        attach_host_network(driver.node_mut(), clock.now(), addresses.data_path);
        driver.node_mut().handle_command(clock.now(), Command::Applied(self.appliers.resume()));
        driver
    }

    /// What a starting member knows of its seeds, and how long its group still counts as new.
    fn surroundings(&self, stored: &StoredCluster, start: &StartState) -> (Arc<Surroundings>, Option<Duration>) {
        let alone_since_ms = self.state.read().alone_since_ms(stored.joined_at_ms);
        let age = Duration::from_millis(unix_ms(SystemTime::now()).abs_diff(stored.joined_at_ms));
        // Without seeds, nothing would end the solitude.
        let alone_since_ms = alone_since_ms.filter(|_| self.settings.join_token.is_some());
        // After its first minute, a group that is alone has complete lists.
        let is_new = |since_ms: u64| u128::from(stored.joined_at_ms.saturating_sub(since_ms)) < FORMING.as_millis();
        let forming = shortened(FORMING)
            .checked_sub(age)
            .filter(|_| start.is_admitted_early || alone_since_ms.is_some_and(is_new));
        (Arc::new(Surroundings::new(start.process, alone_since_ms)), forming)
    }

    /// Starts the task that follows the addresses of this machine, if they may change. Returns whether an interface has to have the
    /// advertised address.
    fn watch_addresses(
        &self,
        service: &Service,
        listeners: mpsc::Sender<TcpListener>,
        stopped: watch::Receiver<bool>,
        tasks: &mut Vec<JoinHandle<()>>,
    ) -> bool {
        let config = AddressConfig::of_member(&service.trust.stored(), &self.settings).ok();
        let Some(config) = config.filter(AddressConfig::may_change) else { return false };
        let advertises_interface = config.advertises_interface();
        let (addresses, core, trust) =
            (Arc::clone(&service.addresses), service.core.clone(), Arc::clone(&service.trust));
        tasks.push(tokio::spawn(AddressWatch { config, addresses, core, trust, listeners }.run(stopped)));
        advertises_interface
    }

    /// Starts the tasks of a membership.
    fn start(
        &self,
        trust: Trust,
        sockets: Sockets,
        addresses: Addresses,
        contacts: Vec<SocketAddr>,
        mut start: StartState,
    ) -> Arc<Membership> {
        let stored = trust.stored();
        metrics::certificate_expiry(stored.certificate_expires_at_ms);
        let (surroundings, forming) = self.surroundings(&stored, &start);
        let (clock, generation) = (start.clock, start.generation);
        let ports = Arc::new(PortWatch::new(self.state.clone(), std::mem::take(&mut start.listened)));
        let driver = self.driver(&trust, addresses, contacts, start, forming.is_some());
        *lock(&trust.witness) = Witness::at_start(driver.node());
        let trust = Arc::new(trust);
        let Sockets { udp, tcp, addr } = sockets;
        let (stop, stopped) = watch::channel(false);
        let event_log = Arc::new(EventLog::new(driver.node().revision()));
        let env = TaskEnv {
            cluster: stored.cluster_id,
            clock,
            udp,
            tls: trust.watch_configs(),
            state: self.state.clone(),
            event_log: Arc::clone(&event_log),
            removed: self.removed.clone(),
            first_writes: ports.first_writes(driver.node()),
        };
        let (core, core_task) = protocol_task::spawn(driver, env, forming.is_some(), stopped.clone());
        let shared: SharedAddresses = Arc::new(Mutex::new(addresses));
        let service = Arc::new(Service {
            trust: Arc::clone(&trust),
            core: core.clone(),
            surroundings: Arc::clone(&surroundings),
            addresses: Arc::clone(&shared),
            calls: calls::Slots::default(),
        });
        let (listeners, moved) = mpsc::channel(1);
        let server = tokio::spawn(rpc_server::serve(tcp, moved, Arc::clone(&service), stopped.clone()));
        let maintenance = tokio::spawn(maintain(Arc::clone(&trust), core.clone(), self.state.clone(), stopped.clone()));
        let (checker, checks) = upkeep::start(core.clone(), Arc::clone(&event_log), Arc::clone(&ports), &stopped);
        let restore = services_data::restore(core.clone(), self.state.clone(), stopped.clone());
        let mut tasks = vec![core_task, server, maintenance, checks, tokio::spawn(restore)];
        tasks.push(tokio::spawn(Arc::clone(&self.appliers).expire(core.clone(), stopped.clone())));
        let system = interface_addrs();
        if let Some(left) = forming {
            tasks.push(tokio::spawn(Completion::new(&service, left, self.is_lone_founder()).run(stopped.clone())));
        }
        let advertises_interface = self.watch_addresses(&service, listeners, stopped, &mut tasks);
        let must_have_address = advertises_interface || is_local(addresses.advertise.ip(), &system);
        if let Some(warning) = addresses.warning(&system) {
            tracing::warn!(%addr, advertise = %addresses.advertise, "{warning}");
        }
        tracing::info!(%addr, advertise = %addresses.advertise, data_path = %addresses.data_path, generation, role = %stored.role, "gossip listens");
        let membership = Arc::new(Membership {
            register_locks: std::iter::repeat_with(Default::default).take(REGISTER_LOCKS).collect(),
            handover_lock: tokio::sync::Mutex::default(),
            trust,
            core,
            surroundings,
            leadership: Arc::default(),
            event_log,
            ports,
            checker,
            addresses: shared,
            started: tokio::time::Instant::now(),
            must_have_address,
            must_have_data_path: is_local(addresses.data_path, &system),
            stop,
            tasks: Mutex::new(tasks),
        });
        self.set_membership(Some(Arc::clone(&membership)));
        membership
    }

    // ---- leave ------------------------------------------------------------------------------------------------------

    /// Waits while all other managers are suspect. A late manager answers meanwhile, and a vanished manager is down.
    async fn await_suspect_managers(&self, core: &CoreHandle) {
        let are_suspect = |node: &Node| {
            let managers = node.managers();
            let is_suspect = |id| node.member(id).is_some_and(|manager| manager.status == Status::Suspect);
            !managers.is_empty() && managers.into_iter().all(|(id, _)| is_suspect(id))
        };
        let decided = async {
            let mut seen = core.progress().changes;
            while core.query(are_suspect).await.is_ok_and(|are_suspect| are_suspect)
                && let Ok(progress) = core.wait(|progress| progress.changes != seen).await
            {
                seen = progress.changes;
            }
        };
        tokio::select! {
            _ = timeout(SUSPECT_MANAGERS_DEADLINE, decided) => {}
            () = self.stopping() => {}
        }
    }

    /// Leaves the cluster: announces it, then deletes the membership.
    ///
    /// # Errors
    /// A problem. This node is still a member, unless the text says otherwise.
    pub(super) async fn leave(&self, LeaveRequest { force, stay_out }: LeaveRequest) -> Result<LeaveResponse, Problem> {
        let _held = self.membership_lock.lock().await;
        let mut outcome = LeaveResponse::default();
        let store_decision = self.state.write(move |dir| dir.set_stays_out(stay_out).map_err(Problem::internal));
        // A machine that has left through the API, or waits for its seeds, can still be kept out.
        if stay_out && self.membership().is_none() {
            return store_decision.await.map(|()| outcome);
        }
        let membership = self.member()?;
        if membership.trust.is_locked() && !force {
            let otherwise = "With --force it leaves anyway, and the secrets that only it has are lost";
            return Err(ProblemKind::Conflict
                .problem(format!("{LOCKED}. {otherwise}"))
                .with_cause(ProblemCause::Locked));
        }
        if membership.trust.role() == Role::Manager {
            if !force {
                self.await_suspect_managers(&membership.core).await;
            }
            let others = membership.core.query(|node| node.managers().len()).await.map_err(Problem::internal)?;
            outcome.has_held_ca_key = others > 0;
            if others == 0 && !force {
                return Err(ProblemKind::Conflict.problem(
                    "this is the last manager: without it no node can join the cluster or renew a certificate; use --force to leave anyway",
                ));
            }
        }
        let otherwise = "Use --force to leave anyway, and lose that data";
        let _handover =
            if force { None } else { Some(services_data::check_handover(&membership, self.me(), otherwise).await?) };
        store_decision.await?;
        tokio::select! {
            () = calls::before_leave(&membership.core) => {}
            () = self.stopping() => {}
        }
        tokio::select! {
            kept = services_data::erase(&membership, stay_out && !force) => outcome.data_kept = kept,
            () = self.stopping() => {}
        }
        outcome.acknowledged = announce(&membership, Command::Leave, LEAVE_DEADLINE).await;
        membership.stop(CloseReason::Left).await;
        self.set_membership(None);
        membership.trust.retire().await.map_err(|error| {
            Problem::internal(format!(
                "this node has left, but a restart would bring it back into the cluster: {error}"
            ))
        })?;
        tracing::info!(
            acknowledged = outcome.acknowledged,
            stay_out,
            data_kept = outcome.data_kept,
            "left the cluster"
        );
        outcome.joins_again = self.settings.join_token.is_some() && !stay_out;
        Ok(outcome)
    }

    /// Deletes the membership after `spec` has removed this node from its cluster.
    pub(super) async fn handle_removal(&self, spec: &SpecEntry) {
        let _held = self.membership_lock.lock().await;
        let Some(membership) = self.membership() else { return };
        let at = rfc3339(spec.timestamp.at.ms());
        let reason = spec.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
        let how = format!("this node was removed from its cluster by {} at {at}{reason}", spec.timestamp.signer);
        tracing::error!(by = %spec.timestamp.signer, at, reason = spec.reason, "removed from the cluster");
        membership.stop(CloseReason::Removed).await;
        self.set_membership(None);
        *lock(&self.removal) = Some(how);
        if let Err(error) = self.store_removal(&membership.trust.stored().ca_certificate).await {
            tracing::error!(%error, "the removal is not stored: delete the token file, if this machine has such a file");
        }
        if let Err(error) = membership.trust.retire().await {
            tracing::error!(%error, "cannot delete the membership: remove the state directory by hand");
        }
    }

    /// Returns when the daemon stops.
    pub(super) async fn stopping(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_stopping.subscribe().wait_for(|stopping| *stopping).await;
    }

    /// Stops the running membership, and announces a leave or a restart first if so configured. The stored membership
    /// stays.
    pub(super) async fn shut_down(&self) {
        self.is_stopping.send_replace(true);
        let _held = self.membership_lock.lock().await;
        let Some(membership) = self.membership() else { return };
        match (self.settings.on_terminate, self.settings.restart_grace_s) {
            (OnTerminate::Leave, _) => {
                let _ = timeout(LEAVE_DEADLINE, self.note_key_on_disk(&membership)).await;
                announce(&membership, Command::Leave, LEAVE_DEADLINE).await;
            }
            (OnTerminate::Stop, 0) => {}
            (OnTerminate::Stop, grace_s) => {
                let acknowledged = announce(&membership, Command::Maintenance(grace_s), RESTART_NOTICE_DEADLINE).await;
                tracing::info!(grace_s, acknowledged, "restart announced");
            }
        }
        self.stop_membership(&membership).await;
    }

    /// Tells the other managers that this one keeps the key of the CA, in case it does not return.
    async fn note_key_on_disk(&self, Membership { trust, core, .. }: &Membership) {
        let hostname = self.settings.hostname.clone();
        if trust.role() == Role::Manager
            && let Ok(Some(note)) = core.query(move |node| lost_managers::own_note(node, &hostname)).await
            && let Err(error) = core.change_specs(vec![note]).await
        {
            tracing::warn!(%error, "the other managers do not learn that this disk keeps the key of the CA");
        }
    }

    /// Stores the member list now. Otherwise the stored one lags behind for a moment.
    pub(super) async fn store_members(&self, membership: &Membership) {
        save_contacts(&membership.core, &self.state, &mut SavedContacts::default(), true).await;
    }

    /// Stops the running membership. The stored one stays.
    async fn stop_membership(&self, membership: &Membership) {
        self.store_members(membership).await;
        save_outages(&membership.core, &self.state).await;
        membership.stop(CloseReason::Shutdown).await;
        self.set_membership(None);
    }
}

/// Attaches this node to the built-in network `host`. After a restart it is attached already.
fn attach_host_network(node: &mut Node, now: Now, vtep: IpAddr) {
    let attach = Write::Attach { network: NetworkId::HOST, name: HOST_NETWORK.to_owned(), vtep, mac: None };
    if let Err(error) = node.handle_write(now, attach) {
        tracing::error!(%error, "this node is not attached to network host");
    }
}

/// Announces a leave or a restart. Returns whether another member has acknowledged it within `deadline`.
async fn announce(membership: &Membership, command: Command, deadline: Duration) -> bool {
    let acknowledged = async {
        membership.core.command(command).await.ok()?;
        membership.core.wait(|CoreProgress { left, .. }| left.is_some()).await.ok()?.left
    };
    timeout(deadline, acknowledged).await.ok().flatten().unwrap_or(false)
}

/// A founder's token stands for its join token for managers.
fn parse_token(text: &str) -> Result<Token, Problem> {
    if text.starts_with(founder::PREFIX) {
        let token = text.parse::<FounderToken>().ok().and_then(|founder| founder.join_token(Role::Manager));
        return token.ok_or_else(|| ProblemKind::BadRequest.problem(Damaged.to_string()));
    }
    if let Some(mistyped) = mistyped(text) {
        let problem = ProblemKind::BadRequest.problem(format!("the join token was copied wrongly: {mistyped}"));
        return Err(problem.with_cause(ProblemCause::TokenMalformed));
    }
    text.parse().map_err(|error: TokenError| {
        let is_malformed = matches!(error, TokenError::Prefix | TokenError::Parts | TokenError::Mistyped);
        ProblemKind::BadRequest
            .problem(error.to_string())
            .with_cause(is_malformed.then_some(ProblemCause::TokenMalformed))
    })
}

/// Checks the syntax of the remotes of a join.
fn check_remotes(remotes: &[String]) -> Result<(), Problem> {
    if remotes.is_empty() {
        return Err(ProblemKind::BadRequest.problem("no member to join through was named; give one as HOST:PORT"));
    }
    let parsed: Result<Vec<Remote>, AddrError> = remotes.iter().map(|remote| remote.parse()).collect();
    parsed.map(drop).map_err(|error| address_problem(&error))
}

fn already_in_cluster(cluster: ClusterId) -> Problem {
    ProblemKind::AlreadyInCluster
        .problem(format!("this node is already in cluster {cluster}: 'gossipctl join HOST' brings it back if it has lost the others; for another cluster, run 'gossipctl leave' first"))
}

/// The problem for a failed join. `failures` are the remotes that were skipped before any connection.
fn join_problem(error: JoinError, mut failures: Vec<String>) -> Problem {
    match error {
        JoinError::Refused { ref reason, .. } if Refusal::is_unknown(reason) => {
            ProblemKind::Refused.problem(error.to_string()).with_cause(ProblemCause::TokenUnknown)
        }
        JoinError::Refused { .. } | JoinError::NoWayBack { .. } => ProblemKind::Refused.problem(error.to_string()),
        JoinError::Unreachable { tried, unanswered, has_other_cluster } => {
            failures.extend(tried);
            let error = JoinError::Unreachable { tried: failures, unanswered, has_other_cluster };
            ProblemKind::Unreachable
                .problem(error.to_string())
                .with_cause(has_other_cluster.then_some(ProblemCause::OtherCluster))
        }
        JoinError::Address(problem) => problem,
        JoinError::Trust(error) => Problem::internal(error),
    }
}

pub(super) fn parse_cert_expiry(text: &str) -> Result<Duration, Problem> {
    parse_duration("cert expiry", text, CERT_EXPIRY_MIN..=CERT_EXPIRY_MAX, "from 1h to 20 years, such as 2160h")
}
