//! Client of the daemon's local API, for programs on the same machine and for `gossipctl`.
//!
//! - HTTP/1.1 over a Unix socket, by default with a new connection for each request. So a client survives restarts of the daemon.
//! - Each request has a deadline, and each response a size limit.
//! - Requests are not retried: only the caller knows whether a request may be repeated.
//! - [`Client::watch`] follows the event stream and reconnects by itself.
//!
//! The types of requests and responses are in [`crate::api`].

/// The examples of the manual compile.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/rust-client.md")]
mod manual {}

mod error;
mod kept;
mod lead;
mod maintenance;
mod networks;
mod settings;
mod standing;
#[cfg(test)]
mod tests;
mod transport;
mod two_way;
mod watch;

use std::path::Path;
use std::time::Duration;

use hyper::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
#[cfg(test)]
pub(crate) use testkit::fake;
use tokio::io::AsyncRead;

pub use self::error::ClientError;
use self::kept::Kept;
pub use self::lead::Leadership;
pub use self::maintenance::Maintenance;
pub use self::networks::{EndpointAction, EndpointLease, NetworkTable, ProgramAnswer};
pub use self::standing::Standing;
use self::transport::{Limits, LineStream, RawResponse, Server};
pub use self::two_way::ProgramConnection;
pub use self::watch::{Feed, FeedEvent};
pub use self::watch::{MemberTable, Notice, ResyncReason, Subscription, Update, WatchOptions};
use crate::api::{
    AppliedReport, BACKUP_LACKS_HEADER, CaResponse, Diagnosis, DoctorRequest, ForceClusterRequest,
    ForceClusterResponse, Health, HistoryEntry, HistoryQuery, InitRequest, InitResponse, JoinRequest, JoinResponse,
    JoinToken, LeaveRequest, LeaveResponse, Member, MemberFilter, Members, Metadata, ProgramReport, RegisterRequest,
    RegisterResponse, RegistersRequest, RegistersResponse, RemoveRequest, RemoveResponse, RotateCaRequest,
    RotateRequest, SelfInfo, ServicesStatus, SpecEntry, Specs, StatusReport, UpdateRequest, UpdateResponse,
};
use crate::record::Role;

/// Deadline of requests that the daemon answers from its own memory.
pub const REQUEST_DEADLINE: Duration = Duration::from_secs(10);
/// Deadline of requests for which the daemon contacts other nodes first: join, leave, token rotation.
pub const CLUSTER_DEADLINE: Duration = Duration::from_secs(60);
/// Deadline of [`Client::doctor`]: enough for some hundreds of nodes of which none answers.
pub const DOCTOR_DEADLINE: Duration = Duration::from_secs(600);
/// Largest response, in bytes. A list of 10,000 members takes about 6 MB.
pub const BODY_BYTES_MAX: usize = 64 << 20;

/// Longest line of an event stream, in bytes. A change takes about 2,000.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// An event stream is dead after two heartbeat intervals without a line, plus this margin for a busy machine.
const SILENCE_MARGIN: Duration = Duration::from_secs(5);

/// Client of one daemon.
///
/// Dropping the future of a request closes its connection. The daemon still completes a request that it has started.
///
/// ```no_run
/// use gossipd_client::api::{DEFAULT_SOCKET, MemberFilter};
/// use gossipd_client::{Client, ClientError};
///
/// async fn ready_nodes() -> Result<Vec<String>, ClientError> {
///     let client = Client::connect(DEFAULT_SOCKET).await?;
///     let filter = MemberFilter { status: Some("ready".to_owned()), ..MemberFilter::default() };
///     let list = client.members(&filter).await?;
///     Ok(list.members.into_iter().filter_map(|member| member.hostname).collect())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    server: Server,
    limits: Limits,
}

impl Client {
    /// Creates a client for the daemon's socket at `path`. Connects once, to check that a daemon listens there.
    ///
    /// # Errors
    /// [`ClientError::Connect`]: there is no socket, no daemon listens, or the user lacks the permission.
    pub async fn connect(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        Self::with_limits(path.as_ref(), Limits::default()).await
    }

    async fn with_limits(path: &Path, limits: Limits) -> Result<Self, ClientError> {
        transport::connect(path).await?;
        Ok(Self { server: Server { path: path.to_owned(), caller: None, kept: None }, limits })
    }

    /// A client whose requests have only the rights of another user: for programs that serve the users of this machine.
    ///
    /// This process itself has to have the right to write.
    #[must_use]
    pub fn acting_for(&self, uid: u32, gid: u32) -> Self {
        let server = Server { caller: Some(format!("{uid}:{gid}")), ..self.server.clone() };
        Self { server, limits: self.limits }
    }

    /// A client that uses a connection again within 2 s, for programs that send many requests. Its clones share these
    /// connections. Use all of them on one tokio runtime, as a connection works only while the runtime that opened it runs.
    #[must_use]
    pub fn keeping_connections(&self) -> Self {
        Self { server: Server { kept: Some(Kept::default()), ..self.server.clone() }, limits: self.limits }
    }

    /// Path of the socket.
    pub fn path(&self) -> &Path {
        &self.server.path
    }

    /// Returns this node. Also works outside a cluster.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn self_info(&self) -> Result<SelfInfo, ClientError> {
        self.get("/v1/self").await
    }

    /// Returns a summary of this node and its cluster, with findings. Also works outside a cluster.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn status(&self) -> Result<StatusReport, ClientError> {
        self.get("/v1/status").await
    }

    /// Returns the profile of this node's protocol constants.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn profile(&self) -> Result<crate::api::ProfileStatus, ClientError> {
        self.get("/v1/status/profile").await
    }

    /// Returns the state of all services. Only a manager knows those of containers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn services_status(&self) -> Result<ServicesStatus, ClientError> {
        self.get("/v1/status/services").await
    }

    /// Returns all troubles of volumes that the services agent of this node knows.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn volumes_status(&self) -> Result<crate::api::VolumesStatus, ClientError> {
        self.get("/v1/status/volumes").await
    }

    /// Returns the addresses from which the gossip of other nodes arrives.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn gossip_sources(&self) -> Result<crate::api::GossipSources, ClientError> {
        self.get("/v1/status/sources").await
    }

    /// Lists the nodes that match the filter, at one revision.
    ///
    /// # Errors
    /// A problem `bad-request` (an unknown word in the filter), `not-in-cluster`.
    pub async fn members(&self, filter: &MemberFilter) -> Result<Members, ClientError> {
        self.get(&format!("/v1/members{}", filter_query(filter))).await
    }

    /// Returns a node, by id, unique prefix of an id, or host name.
    ///
    /// # Errors
    /// A problem `not-found`, `ambiguous` (with candidates), `not-in-cluster`.
    pub async fn member(&self, reference: &str) -> Result<Member, ClientError> {
        self.get(&format!("/v1/members/{}", percent_encode(reference))).await
    }

    /// Changes the spec of a node (availability, role, labels), atomically. With `wait`, returns when all live nodes
    /// have the change, at latest after that time. The response lists the nodes that have not confirmed it.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-found`, `ambiguous`, `conflict`, `bad-request`, `forbidden`, `not-in-cluster`.
    pub async fn update_member(
        &self,
        reference: &str,
        request: &UpdateRequest,
        wait: Option<Duration>,
    ) -> Result<UpdateResponse, ClientError> {
        let request = UpdateRequest { wait: wait.map(milliseconds), ..request.clone() };
        let deadline = self.limits.cluster + wait.unwrap_or_default();
        self.post(&format!("/v1/members/{}/update", percent_encode(reference)), &request, deadline).await
    }

    /// Waits until the programs that confirm changes have applied all that their nodes know now, at most `wait`. After
    /// [`Client::update_member`] with `wait`, that includes the update. The response lists the nodes whose programs have not.
    ///
    /// # Errors
    /// A problem `busy`, `bad-request`, `not-in-cluster`.
    pub async fn wait_applied(&self, wait: Duration) -> Result<crate::api::EndpointAcks, ClientError> {
        let target = format!("/v1/applied?wait={}", milliseconds(wait));
        self.send(Method::GET, &target, None, self.limits.request + wait).await?.json(&target)
    }

    /// The same as [`Client::wait_applied`], but of the programs that follow only some services, only those with this service count. With
    /// an empty name, none of them counts.
    ///
    /// # Errors
    /// As [`Client::wait_applied`].
    pub async fn wait_applied_for(
        &self,
        service: &str,
        wait: Duration,
    ) -> Result<crate::api::EndpointAcks, ClientError> {
        let target = format!("/v1/applied?wait={}&service={}", milliseconds(wait), percent_encode(service));
        self.send(Method::GET, &target, None, self.limits.request + wait).await?.json(&target)
    }

    /// Removes a node from the cluster permanently. `wait` is as in [`Client::update_member`].
    ///
    /// # Errors
    /// A problem `not-manager`, `not-found`, `ambiguous`, `conflict` (the node is not down, or is the last manager),
    /// `forbidden`, `not-in-cluster`.
    pub async fn remove_member(
        &self,
        reference: &str,
        request: &RemoveRequest,
        wait: Option<Duration>,
    ) -> Result<RemoveResponse, ClientError> {
        let request = RemoveRequest { wait: wait.map(milliseconds), ..request.clone() };
        let deadline = self.limits.cluster + wait.unwrap_or_default();
        self.post(&format!("/v1/members/{}/remove", percent_encode(reference)), &request, deadline).await
    }

    /// Replaces the metadata that programs have set on this node.
    ///
    /// # Errors
    /// A problem `bad-request` (too large), `forbidden`.
    pub async fn set_metadata(&self, metadata: &Metadata) -> Result<Metadata, ClientError> {
        self.send_json(Method::PUT, "/v1/self/metadata", metadata, self.limits.request).await
    }

    /// Reports a problem of this program, or its end, as a finding of this node. `name` tells this program's reports from others.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn report_problem(&self, name: &str, report: &ProgramReport) -> Result<ProgramReport, ClientError> {
        let target = format!("/v1/self/reports/{}", percent_encode(name));
        let plain = ProgramReport::new(report.what.clone(), report.remedy.clone(), report.for_s);
        match self.send_json(Method::PUT, &target, report, self.limits.request).await {
            // The daemon of the previous version refuses the kind, the nodes and the services.
            Err(ClientError::Problem(problem)) if problem.status == 400 && plain != *report => {
                self.send_json(Method::PUT, &target, &plain, self.limits.request).await
            }
            answer => answer,
        }
    }

    /// Reports that this program has applied all changes of the event stream up to a revision. While it does, nodes that
    /// wait for a change of endpoints also wait for this program. Report at least every 30 s. `None`: it ends.
    ///
    /// Each program of a node has a `name` of its own, and the lowest revision counts.
    ///
    /// # Errors
    /// A problem `bad-request` (a later revision than the daemon's, or a name that is not up to 64 printable ASCII characters),
    /// `conflict` (32 names), `forbidden`, `not-in-cluster`.
    pub async fn report_applied(&self, name: &str, revision: Option<u64>) -> Result<AppliedReport, ClientError> {
        let report = AppliedReport { revision, name: Some(name.to_owned()) };
        self.send_json(Method::PUT, "/v1/self/applied", &report, self.limits.request).await
    }

    /// The same for a program that holds up only the changes of some services. `services` are their names with commas between them, or
    /// `*` for all services.
    ///
    /// # Errors
    /// As [`Client::report_applied`].
    pub async fn report_applied_for(
        &self,
        name: &str,
        services: &str,
        revision: u64,
    ) -> Result<AppliedReport, ClientError> {
        let target = format!("/v1/self/applied?services={}", percent_encode(services));
        let report = AppliedReport { revision: Some(revision), name: Some(name.to_owned()) };
        self.send_json(Method::PUT, &target, &report, self.limits.request).await
    }

    /// The same for the services agent of this node. All nodes list the number of its rules ([`Member::services_agent`]), until
    /// it reports another one.
    ///
    /// # Errors
    /// As [`Client::report_applied`].
    pub async fn report_applied_by_agent(&self, revision: u64, number: u16) -> Result<AppliedReport, ClientError> {
        let target = format!("/v1/self/applied?services_agent={number}");
        let report = AppliedReport { revision: Some(revision), name: None };
        self.send_json(Method::PUT, &target, &report, self.limits.request).await
    }

    /// Lists all spec entries in force, at one revision.
    ///
    /// # Errors
    /// A problem `not-in-cluster`.
    pub async fn specs(&self) -> Result<Specs, ClientError> {
        self.get("/v1/specs").await
    }

    /// Returns the entry that sets a register of the cluster.
    ///
    /// # Errors
    /// A problem `not-found`, `not-in-cluster`.
    pub async fn register(&self, name: &str) -> Result<SpecEntry, ClientError> {
        self.get(&format!("/v1/registers/{}", percent_encode(name))).await
    }

    /// Sets or deletes a register of the cluster.
    ///
    /// # Errors
    /// A problem `conflict` (another version), `not-manager`, `bad-request`, `forbidden`, `not-in-cluster`.
    pub async fn set_register(&self, name: &str, request: &RegisterRequest) -> Result<RegisterResponse, ClientError> {
        // A new founder holds a conditional write for a minute.
        let deadline = self.limits.cluster * if request.if_version.is_some() { 2 } else { 1 };
        self.send_json(Method::PUT, &format!("/v1/registers/{}", percent_encode(name)), request, deadline).await
    }

    /// Sets or deletes several registers in one write to the disk.
    ///
    /// # Errors
    /// As [`Client::set_register`].
    pub async fn set_registers(&self, request: &RegistersRequest) -> Result<RegistersResponse, ClientError> {
        // A new founder holds a conditional write for a minute.
        self.post("/v1/registers", request, self.limits.cluster * 2).await
    }

    /// Tests the network between this node and others, in both directions. `timeout` applies to each node. Hosts that
    /// are not members are named as `HOST` or `HOST:PORT`; they can be tested before this node has joined a cluster.
    ///
    /// # Errors
    /// A problem `ambiguous`, `bad-request`, `busy` (a test is running), `forbidden`.
    pub async fn doctor(&self, nodes: &[String], timeout: Option<Duration>) -> Result<Diagnosis, ClientError> {
        let request = DoctorRequest { nodes: nodes.to_vec(), timeout: timeout.map(milliseconds) };
        self.post("/v1/doctor", &request, DOCTOR_DEADLINE).await
    }

    /// Creates a cluster with this node as its first manager.
    ///
    /// # Errors
    /// A problem `already-in-cluster`, `bad-request`, `conflict` (the port is in use).
    pub async fn init(&self, request: &InitRequest) -> Result<InitResponse, ClientError> {
        self.post("/v1/cluster/init", request, self.limits.request).await
    }

    /// Makes this node the only manager of its cluster, after all managers were lost.
    ///
    /// # Errors
    /// A problem `not-in-cluster`, `conflict` (a manager is reachable, and `force` is not set), `bad-request`.
    pub async fn force_cluster(&self, request: &ForceClusterRequest) -> Result<ForceClusterResponse, ClientError> {
        self.post("/v1/cluster/force", request, self.limits.request).await
    }

    /// Joins a cluster through one of its members.
    ///
    /// # Errors
    /// A problem `already-in-cluster`, `refused` (invalid token), `unreachable`, `bad-request`.
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinResponse, ClientError> {
        self.post("/v1/cluster/join", request, self.limits.cluster).await
    }

    /// Leaves the cluster. The daemon keeps running and waits for `init` or `join`.
    ///
    /// # Errors
    /// A problem `not-in-cluster`, `conflict` (this is the last manager, or the last one with some secrets, and `force` is not set).
    pub async fn leave(&self, request: &LeaveRequest) -> Result<LeaveResponse, ClientError> {
        self.post("/v1/cluster/leave", request, self.limits.cluster).await
    }

    /// Returns the join token for a role.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`.
    pub async fn join_token(&self, role: Role) -> Result<JoinToken, ClientError> {
        self.get(&format!("/v1/join-tokens/{}", role.word())).await
    }

    /// Returns the join tokens for all roles.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`.
    pub async fn join_tokens(&self) -> Result<Vec<JoinToken>, ClientError> {
        self.get("/v1/join-tokens").await
    }

    /// Replaces or revokes the join token for a role.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`, `bad-request`.
    pub async fn rotate_token(&self, role: Role, request: &RotateRequest) -> Result<JoinToken, ClientError> {
        self.post(&format!("/v1/join-tokens/{}/rotate", role.word()), request, self.limits.cluster).await
    }

    /// Returns the cluster's CA, and the progress of a CA rotation.
    ///
    /// # Errors
    /// A problem `not-in-cluster`.
    pub async fn ca(&self) -> Result<CaResponse, ClientError> {
        self.get("/v1/ca").await
    }

    /// Starts a CA rotation.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`, `conflict` (a rotation is in progress).
    pub async fn rotate_ca(&self, request: &RotateCaRequest) -> Result<CaResponse, ClientError> {
        self.post("/v1/ca/rotate", request, self.limits.cluster).await
    }

    /// Returns the daemon's health. The report of an unhealthy daemon (status 503) is a result, not an error.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn health(&self) -> Result<Health, ClientError> {
        let target = "/v1/health";
        let response = self.send(Method::GET, target, None, self.limits.request).await?;
        if response.status == StatusCode::SERVICE_UNAVAILABLE
            && let Ok(health) = serde_json::from_slice(&response.body)
        {
            return Ok(health);
        }
        response.json(target)
    }

    /// Returns the daemon's metrics in the Prometheus text format.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn metrics(&self) -> Result<String, ClientError> {
        self.text("/metrics").await
    }

    /// Returns the changes that this node has recorded, the oldest first.
    ///
    /// # Errors
    /// A problem `bad-request`, `ambiguous`, `busy`, `conflict` (the history is turned off).
    pub async fn history(&self, query: &HistoryQuery) -> Result<Vec<HistoryEntry>, ClientError> {
        let HistoryQuery { since, until, node, service, limit, initial } = query;
        let limit = &limit.map(|limit| limit.to_string());
        let initial = &initial.then(|| "true".to_owned());
        let query = query_of([
            ("since", since),
            ("until", until),
            ("node", node),
            ("service", service),
            ("limit", limit),
            ("initial", initial),
        ]);
        let lines = self.text(&format!("/v1/history{query}")).await?;
        let entries: Result<_, _> = lines.lines().map(serde_json::from_str).collect();
        entries.map_err(|error| ClientError::InvalidResponse(format!("invalid line from the daemon: {error}")))
    }

    /// Returns the `OpenAPI` document of the API, as JSON text.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn openapi(&self) -> Result<String, ClientError> {
        self.text("/openapi.json").await
    }

    /// Returns a backup of this node: a tar archive of its state directory, with its private keys. The text says which secrets of
    /// services it lacks; `None`: it is complete.
    ///
    /// # Errors
    /// A problem `forbidden`. An error while reading means that the backup is not complete.
    pub async fn backup(&self) -> Result<(impl AsyncRead + Send + Unpin + use<>, Option<String>), ClientError> {
        let opened = transport::open_stream(&self.server, Method::GET, "/v1/backup", None, self.limits);
        let archive = self.within(self.limits.cluster, opened).await?;
        let lacks =
            archive.headers.get(BACKUP_LACKS_HEADER).map(|text| String::from_utf8_lossy(text.as_bytes()).into());
        Ok((ProgramAnswer(archive), lacks))
    }

    /// Watches the cluster, from its current state or from [`WatchOptions::since`] on.
    ///
    /// The first [`Subscription::next`] connects. Errors are returned there.
    pub fn watch(&self, options: WatchOptions) -> Subscription {
        Subscription::new(self.server.clone(), self.limits, options)
    }

    /// Watches the cluster, and returns the unmodified lines of the event stream.
    pub fn feed(&self, options: WatchOptions) -> Feed {
        Feed::new(self.server.clone(), self.limits, options)
    }

    async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, ClientError> {
        self.send(Method::GET, target, None, self.limits.request).await?.json(target)
    }

    async fn text(&self, target: &str) -> Result<String, ClientError> {
        self.send(Method::GET, target, None, self.limits.request).await?.text(target)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        target: &str,
        body: &impl Serialize,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        self.send_json(Method::POST, target, body, deadline).await
    }

    async fn send_json<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        body: &impl Serialize,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body)
            .map_err(|error| ClientError::InvalidRequest(format!("cannot write the request to {target}: {error}")))?;
        self.send(method, target, Some(body), deadline).await?.json(target)
    }

    /// Sends a request whose response is a stream.
    async fn open_stream(
        &self,
        target: &str,
        body: &impl Serialize,
        after: Duration,
    ) -> Result<LineStream, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| ClientError::InvalidRequest(error.to_string()))?;
        self.within(after, transport::open_stream(&self.server, Method::POST, target, Some(body), self.limits)).await
    }

    async fn within<T>(
        &self,
        after: Duration,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let done = tokio::time::timeout(after, work).await;
        done.unwrap_or_else(|_| Err(ClientError::Timeout { path: self.path().to_owned(), after }))
    }

    async fn send(
        &self,
        method: Method,
        target: &str,
        body: Option<Vec<u8>>,
        deadline: Duration,
    ) -> Result<RawResponse, ClientError> {
        let response = transport::send_request(&self.server, method, target, body, self.limits.body_bytes);
        tokio::time::timeout(deadline, response)
            .await
            .unwrap_or_else(|_| Err(ClientError::Timeout { path: self.path().to_owned(), after: deadline }))
    }
}

/// Query string of a filter, with the question mark. Empty for an empty filter.
fn filter_query(filter: &MemberFilter) -> String {
    // Destructured without `..`, so that a new filter is not forgotten here.
    let MemberFilter { status, role, availability, name, id, label } = filter;
    query_of([
        ("status", status),
        ("role", role),
        ("availability", availability),
        ("name", name),
        ("id", id),
        ("label", label),
    ])
}

/// Query string of the pairs that have a value, with the question mark.
fn query_of<'a>(pairs: impl IntoIterator<Item = (&'static str, &'a Option<String>)>) -> String {
    let mut query = String::new();
    for (key, value) in pairs {
        if let Some(value) = value {
            query.push(if query.is_empty() { '?' } else { '&' });
            query.push_str(key);
            query.push('=');
            query.push_str(&percent_encode(value));
        }
    }
    query
}

fn milliseconds(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// Percent-encodes all but the unreserved characters of RFC 3986 §2.3. Safe for path segments and query values.
fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
