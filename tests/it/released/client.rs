//! A program for 0.1.0, which uses every function, field and variant of `gossipd::client` and `gossipd::api`. It has to
//! compile with every later version: a change that needs another line here breaks the programs of users.
//!
//! It matches `FindingCode` with `_`, and other enums without: these get no new variant. `client_fields` keeps
//! structs from getting a new field.
#![allow(dead_code, reason = "it only has to compile")]
#![allow(unreachable_patterns, clippy::needless_update, reason = "later versions may have more variants and fields")]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gossipd::api::watch::{
    Cause, Change, CloseReason, Closed, HEARTBEAT_DEFAULT_S, HEARTBEAT_MAX_S, HEARTBEAT_MIN_S, Hello, Item, Lagged,
    Line, NDJSON, Object, Progress, Topic, UnknownTopic, Values, WatchQuery, matches_labels, matches_status,
};
use gossipd::api::{
    AppliedReport, AttachRequest, AttachResponse, Attachment, CALLER_HEADER, CHECK_FALL_DEFAULT, CHECK_FALL_LABEL,
    CHECK_INTERVAL_DEFAULT, CHECK_INTERVAL_LABEL, CHECK_LABEL, CHECK_RISE_DEFAULT, CHECK_RISE_LABEL,
    CHECK_TIMEOUT_DEFAULT, CHECK_TIMEOUT_LABEL, CaChange, CaPhase, CaResponse, CallRequest, Capacity, CheckSettings,
    ClusterInfo, ClusterState, ClusterStatus, Conflict, DEFAULT_PORT, DEFAULT_SOCKET, Degraded, Diagnosis,
    DoctorRequest, Endpoint, EndpointAcks, EndpointAcksQuery, EndpointFilter, EndpointQuery, EndpointRef, EndpointSpec,
    Endpoints, EndpointsRequest, EndpointsResponse, FILE_LABEL, Finding, FindingCode, ForceClusterRequest,
    ForceClusterResponse, Health, HealthQuery, HostCheck, InitRequest, InitResponse, JoinRequest, JoinResponse,
    JoinToken, LeaderLine, LeaderRequest, LeaseLine, LeaseRequest, LeaveRequest, LeaveResponse, ManagerCounts,
    ManagerStatus, Member, MemberFilter, Members, Metadata, NamedNode, Network, Networks, NodeCounts, NodeOptions,
    PROBLEM_JSON, PathStatus, PeerCheck, Platform, Port, Problem, ProblemKind, PrometheusQuery, PrometheusTargets,
    RegisterRequest, RegisterResponse, RemoveRequest, RemoveResponse, ReplaceRequest, RotateCaRequest, RotateRequest,
    SOCKET_LABEL, SelfInfo, Service, SetStateQuery, Severity, SpecEntry, Specs, StatusReport, Streak, TestingNode,
    UpdateRequest, UpdateResponse, WAIT_MAX, WaitQuery, shorten,
};
use gossipd::client::{
    BODY_BYTES_MAX, CLUSTER_DEADLINE, Client, ClientError, DOCTOR_DEADLINE, EndpointAction, EndpointLease, Feed,
    FeedEvent, LINE_BYTES_MAX, Leadership, MemberTable, NetworkTable, ProgramAnswer, REQUEST_DEADLINE, ResyncReason,
    Subscription, Update, WatchOptions,
};
use gossipd::record::network::{EndpointId, EndpointState, NetworkId, Protocol, PublishMode};
use gossipd::record::{Availability, ClusterId, NodeId, Role, Status};

/// Reads each field.
macro_rules! fields {
    ($($name:ident { $($field:ident: $kind:ty),* })*) => {
        $(const _: fn($name) = |value| { $(let _: $kind = value.$field;)* };)*
    };
}

/// Builds requests that have a default, and reads each field.
macro_rules! requests {
    ($($name:ident { $($field:ident: $kind:ty),* })*) => {
        $(const _: fn($($kind),*) -> $name = |$($field),*| $name { $($field,)* ..Default::default() };)*
        fields! { $($name { $($field: $kind),* })* }
    };
}

/// Builds requests that have no default, and reads each field.
macro_rules! whole_requests {
    ($($name:ident { $($field:ident: $kind:ty),* })*) => {
        $(const _: fn($($kind),*) -> $name = |$($field),*| $name { $($field),* };)*
        fields! { $($name { $($field: $kind),* })* }
    };
}

/// Matches each variant. With `; _`, later versions may have more.
macro_rules! variants {
    ($($name:ident { $($variant:ident),* $(; $more:pat)? })*) => {
        $(const _: fn($name) = |value| match value { $($name::$variant => {})* $($more => {})? };)*
    };
}

requests! {
    RotateCaRequest { restart: bool, reason: Option<String> }
    PrometheusQuery { service: Option<String>, port: Option<NonZeroU16> }
    DoctorRequest { nodes: Vec<String>, timeout: Option<String> }
    ForceClusterRequest { cert_expiry: Option<String>, force: bool }
    CheckSettings { interval: Option<String>, timeout: Option<String>, fall: Option<u32>, rise: Option<u32> }
    Metadata { metadata: BTreeMap<String, String> }
    AppliedReport { revision: Option<u64> }
    MemberFilter { status: Option<String>, role: Option<String>, availability: Option<String>, name: Option<String>,
        id: Option<String>, label: Option<String> }
    NodeOptions { listen_addr: Option<String>, advertise_addr: Option<String>, data_path_addr: Option<String>,
        availability: Option<Availability> }
    InitRequest { node: NodeOptions, cert_expiry: Option<String> }
    LeaveRequest { force: bool }
    RotateRequest { expires: Option<String>, max_uses: Option<u32>, revoke: bool }
    HealthQuery { strict: bool }
    CallRequest { task: String, request: String }
    AttachRequest { name: Option<String>, data_path_addr: Option<String>, mac: Option<String>, wait: Option<String>
        }
    EndpointSpec { id: Option<EndpointId>, service: Option<Service>, task: Option<String>, state: EndpointState,
        addresses: Vec<String>, mac: Option<String>, ports: Vec<Port>, aliases: Vec<String>,
        task_aliases: Vec<String>, labels: BTreeMap<String, String> }
    EndpointFilter { network: Option<String>, service: Option<String>, node: Option<String>, state: Option<String>,
        port: Option<String>, usable: bool }
    EndpointsRequest { set: Vec<EndpointSpec>, remove: Vec<EndpointId>, wait: Option<String> }
    ReplaceRequest { endpoints: Vec<EndpointSpec>, wait: Option<String> }
    WaitQuery { wait: Option<String> }
    EndpointQuery { network: Option<String> }
    SetStateQuery { network: Option<String>, wait: Option<String> }
    EndpointAcksQuery { node: Option<String>, version: Option<String>, wait: Option<String> }
    RegisterRequest { value: Option<String>, if_version: Option<u64>, reason: Option<String>, wait: Option<String> }
    UpdateRequest { availability: Option<Availability>, role: Option<Role>, labels_add: BTreeMap<String, String>,
        labels_rm: Vec<String>, reason: Option<String>, deadline: Option<String>, wait: Option<String> }
    RemoveRequest { force: bool, reason: Option<String>, wait: Option<String> }
    WatchQuery { topics: Option<String>, since: Option<u64>, status: Option<String>, label: Option<String>,
        network: Option<String>, heartbeat: Option<String> }
    WatchOptions { topics: Vec<Topic>, labels: Vec<String>, networks: Vec<String>, status: Vec<Status>,
        since: Option<u64>, heartbeat: Duration }
}

whole_requests! {
    JoinRequest { token: String, remotes: Vec<String>, node: NodeOptions }
    Service { id: Option<String>, name: String, vip_v4: Option<Ipv4Addr>, vip_v6: Option<Ipv6Addr> }
    Port { protocol: Protocol, published: u16, target: u16, mode: PublishMode }
    LeaseRequest { network: String, endpoints: Vec<EndpointSpec>, grace: Option<String> }
    LeaderRequest { term: u64 }
}

fields! {
    CaResponse { digest: String, certificate: String, change: Option<CaChange> }
    CaChange { digest: String, phase: CaPhase, by: NodeId, since: String, waiting: Vec<NodeId> }
    PrometheusTargets { targets: Vec<String>, labels: BTreeMap<String, String> }
    Diagnosis { node: TestingNode, peers: Vec<PeerCheck>, hosts: Vec<HostCheck>, findings: Vec<Finding> }
    TestingNode { id: NodeId, hostname: String, version: String, advertise_addr: Option<SocketAddr>,
        listen_addr: Option<SocketAddr>, interface: Option<String>, datagram_bytes: u32 }
    PeerCheck { id: NodeId, hostname: Option<String>, address: SocketAddr, status: Status, version: Option<String>,
        udp_out: PathStatus, udp_in: PathStatus, tcp_out: PathStatus, tcp_in: PathStatus, datagram_out_bytes: u32,
        datagram_in_bytes: u32, rtt_us: Option<u64>, clock_ahead_ms: Option<i64>, clock_within_ms: Option<u64> }
    HostCheck { host: String, address: Option<SocketAddr>, tcp: PathStatus, udp: PathStatus, node: Option<NodeId>,
        role: Option<Role>, ca_digest: Option<String> }
    ForceClusterResponse { node_id: NodeId, cluster_id: ClusterId, advertise_addr: SocketAddr, worker_token: String,
        removed: Vec<NamedNode>, to_join: Vec<NamedNode> }
    NamedNode { id: NodeId, hostname: Option<String> }
    SelfInfo { id: NodeId, hostname: String, version: String, state: ClusterState, cluster: Option<ClusterInfo> }
    ClusterInfo { id: ClusterId, ca_digest: String, role: Role, generation: u64, listen_addr: SocketAddr,
        advertise_addr: SocketAddr, data_path_addr: IpAddr, certificate_expires_at: String, joined: bool,
        managers: usize, nodes: usize, revision: u64, health_score: u32, degraded: Vec<Degraded> }
    Member { id: NodeId, hostname: Option<String>, address: SocketAddr, status: Status, since: String,
        availability: Option<Availability>, role: Option<Role>, manager_status: Option<ManagerStatus>,
        leader_term: Option<u64>, labels: BTreeMap<String, String>, spec: Vec<SpecEntry>,
        data_path_addr: Option<IpAddr>, version: Option<String>, platform: Option<Platform>,
        joined_at: Option<String>, certificate_expires_at: Option<String>, capacity: Option<Capacity>,
        daemon_labels: BTreeMap<String, String>, metadata: BTreeMap<String, String>, generation: u64,
        incarnation: u16, last_heard_ms: Option<u64>, rtt_us: Option<u64>, degraded: Vec<Degraded>,
        maintenance_s: Option<u16>, is_self: bool }
    Capacity { cpus: u32, memory_bytes: u64 }
    Platform { os: String, arch: String }
    Members { revision: u64, isolated_ms: Option<u64>, members: Vec<Member> }
    InitResponse { node_id: NodeId, cluster_id: ClusterId, advertise_addr: SocketAddr, worker_token: String,
        manager_token: String }
    JoinResponse { node_id: NodeId, cluster_id: ClusterId, role: Role, admitted_by: SocketAddr, nodes: usize }
    LeaveResponse { acknowledged: bool, has_held_ca_key: bool }
    JoinToken { role: Role, token: Option<String>, expires_at: Option<String>, uses_left: Option<u32>,
        remote: SocketAddr, unconfirmed: Vec<NodeId> }
    Health { state: ClusterState, alive: bool, joined: bool, score: u32, degraded: Vec<FindingCode>,
        findings: Vec<FindingCode> }
    Attachment { network: NetworkId, name: String, node: NodeId, data_path_addr: IpAddr, mac: Option<String>,
        owner_down_since: Option<String> }
    Network { id: NetworkId, name: String, attached: bool, nodes: Vec<Attachment>, endpoints: Option<usize>,
        conflicts: Vec<Conflict> }
    Conflict { network: NetworkId, address: IpAddr, endpoints: Vec<EndpointRef>, services: Vec<String> }
    EndpointRef { node: NodeId, id: EndpointId }
    Networks { revision: u64, networks: Vec<Network> }
    EndpointAcks { version: Option<String>, confirmed: Vec<NodeId>, unconfirmed: Vec<NodeId> }
    AttachResponse { network: Network, seen: EndpointAcks }
    Endpoint { id: EndpointId, network: NetworkId, node: NodeId, service: Option<Service>, task: Option<String>,
        state: EndpointState, addresses: Vec<String>, mac: Option<String>, ports: Vec<Port>, aliases: Vec<String>,
        task_aliases: Vec<String>, labels: BTreeMap<String, String>, owner_down_since: Option<String> }
    Endpoints { revision: u64, isolated_ms: Option<u64>, endpoints: Vec<Endpoint> }
    EndpointsResponse { endpoints: Vec<Endpoint>, seen: EndpointAcks }
    Problem { kind: String, status: u16, title: String, detail: String, candidates: Vec<String> }
    SpecEntry { node: Option<NodeId>, field: String, key: Option<String>, value: Option<String>, by: NodeId,
        at: String, version: u64, reason: Option<String>, deadline: Option<String> }
    RegisterResponse { register: SpecEntry, unconfirmed: Vec<NodeId> }
    Specs { revision: u64, specs: Vec<SpecEntry> }
    UpdateResponse { member: Member, changes_ca: bool, unconfirmed: Vec<NodeId> }
    RemoveResponse { node_id: NodeId, hostname: Option<String>, same_name: Vec<NodeId>, changes_ca: bool,
        unconfirmed: Vec<NodeId> }
    StatusReport { id: NodeId, hostname: String, version: String, state: ClusterState,
        cluster: Option<ClusterStatus>, findings: Vec<Finding> }
    ClusterStatus { id: ClusterId, advertise_addr: SocketAddr, role: Role, availability: Availability,
        nodes: NodeCounts, managers: ManagerCounts }
    NodeCounts { ready: usize, suspect: usize, down: usize, left: usize }
    ManagerCounts { total: usize, reachable: usize }
    Finding { code: FindingCode, severity: Severity, node: Option<NodeId>, what: String, remedy: String }
    UnknownTopic { word: String }
    Hello { node: NodeId, version: String, joined: bool, oldest: u64, revision: u64 }
    Item { object: Object }
    Progress { revision: u64 }
    Change { revision: u64, time: String, cause: Cause, by: Option<NodeId>, values: Values }
    Lagged { told: u64, missed_up_to: u64 }
    Closed { reason: CloseReason }
}

variants! {
    CaPhase { Trust, Use }
    PathStatus { Open, Refused, Silent, Stalled, Broken, Untrusted, Unknown, Other }
    ClusterState { Inactive, Active }
    Degraded { Isolated, UdpBlocked, Slow, ClockSkew, Other }
    ManagerStatus { Leader, Reachable, Unreachable }
    ProblemKind { BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, AlreadyInCluster, NotManager, Conflict,
        Refused, Unreachable, Gone, Busy, Internal }
    Severity { Warning, Problem, Other }
    FindingCode { Removed, NotInCluster, NotSynced, Isolated, UdpBlocked, Slow, ClockSkew, Storage, StoreLost,
        AddressMissing, CertExpired, CertExpiring, NoManager, ManagersDown, CaUnknown, MembersDown, CaChanging,
        ServicesInvalid, FalseReports, Unreachable, NameUnresolved, NotGossipd, UdpBlockedOut, UdpBlockedIn,
        TcpBlockedOut, TcpBlockedIn, CertRefused, MtuSmall, ClockOffset, VersionSkew, Firewall, Other; _ }
    Topic { Members, Specs, Networks, Endpoints, Conflicts }
    Cause { Gossip, Contact, Sync, ProbeTimeout, Left, Metadata, Refuted, Returned, Reaped, Replaced, Local, Spec,
        Other }
    CloseReason { Left, Removed, Shutdown, Other }
    EndpointAction { Enable, Disable, Pass, Fail, Remove }
    Status { Ready, Suspect, Down, Left }
    Availability { Active, Pause, Drain }
    Role { Worker, Manager }
    EndpointState { Enabled, Disabled, Unhealthy }
    Protocol { Tcp, Udp, Sctp }
    PublishMode { Ingress, Host }
}

fn read_lines(line: Line, lease: LeaseLine, leader: LeaderLine) {
    match line {
        Line::Hello(line) => drop::<Hello>(line),
        Line::Item(Item { object, .. }) => match object {
            Object::Members { value, .. } => drop::<Box<Member>>(value),
            Object::Specs { value, .. } => drop::<Box<SpecEntry>>(value),
            Object::Networks { value, .. } => drop::<Box<Attachment>>(value),
            Object::Endpoints { value, .. } => drop::<Box<Endpoint>>(value),
            Object::Conflicts { value, .. } => drop::<Box<Conflict>>(value),
            Object::Other => {}
        },
        Line::Synced(Progress { revision, .. }) | Line::Heartbeat(Progress { revision, .. }) => _ = revision,
        Line::Change(change) => {
            let Change { values, .. } = *change;
            let _: (Option<Topic>, Option<NetworkId>) = (values.topic(), values.network());
            match values {
                Values::Members { old, new, .. } => drop::<[Option<Box<Member>>; 2]>([old, new]),
                Values::Specs { old, new, .. } => drop::<[Option<Box<SpecEntry>>; 2]>([old, new]),
                Values::Networks { old, new, .. } => drop::<[Option<Box<Attachment>>; 2]>([old, new]),
                Values::Endpoints { old, new, .. } => drop::<[Option<Box<Endpoint>>; 2]>([old, new]),
                Values::Conflicts { old, new, .. } => drop::<[Option<Box<Conflict>>; 2]>([old, new]),
                Values::Other => {}
            }
        }
        Line::Lagged(line) => _ = line,
        Line::Closed(line) => _ = line,
        Line::Other => {}
    }
    match lease {
        LeaseLine::Leased { endpoints, .. } => drop::<Vec<Endpoint>>(endpoints),
        LeaseLine::Heartbeat | LeaseLine::Superseded | LeaseLine::Other => {}
    }
    match leader {
        LeaderLine::Leading { term, .. } | LeaderLine::Heartbeat { term, .. } | LeaderLine::Superseded { term, .. } => {
            _ = term
        }
        LeaderLine::Other => {}
    }
}

fn read_updates(event: FeedEvent, update: Update, error: ClientError) {
    let read_reason = |reason: ResyncReason| {
        let _: String = reason.to_string();
        match reason {
            ResyncReason::Lagged { told, missed_up_to, .. } => _ = [told, missed_up_to],
            ResyncReason::Gone(detail) => drop::<String>(detail),
            ResyncReason::OtherNode { was, is, .. } => _ = [was, is],
        }
    };
    match event {
        FeedEvent::Line(line, text) => _ = (line, text.len()),
        FeedEvent::Resync(reason) => read_reason(reason),
    }
    match update {
        Update::Snapshot { revision, members, specs, networks, endpoints, conflicts, .. } => {
            let _: (u64, Vec<Member>, Vec<SpecEntry>) = (revision, members, specs);
            let _: (Vec<Attachment>, Vec<Endpoint>, Vec<Conflict>) = (networks, endpoints, conflicts);
        }
        Update::Change(change) => drop::<Change>(change),
        Update::Resumed { revision, .. } => _ = revision,
        Update::Resync { reason, .. } => read_reason(reason),
    }
    let _: &dyn std::error::Error = &error;
    match error {
        ClientError::Connect { path, error, hint, .. } => {
            drop::<(PathBuf, std::io::Error, String)>((path, error, hint))
        }
        ClientError::Problem(problem) => drop::<Problem>(problem),
        ClientError::Protocol(message) => drop::<String>(message),
        ClientError::Timeout { path, after, .. } => drop::<(PathBuf, Duration)>((path, after)),
    }
}

async fn call_every_request(path: &Path) -> Result<(), ClientError> {
    let client: Client = Client::connect(path).await?.acting_for(0, 0);
    let (_, wait): (&Path, _) = (client.path(), Some(Duration::from_secs(1)));
    let _: SelfInfo = client.self_info().await?;
    let _: StatusReport = client.status().await?;
    let _: Members = client.members(&MemberFilter::default()).await?;
    let _: Member = client.member("self").await?;
    let _: UpdateResponse = client.update_member("self", &UpdateRequest::default(), wait).await?;
    let _: RemoveResponse = client.remove_member("a", &RemoveRequest::default(), wait).await?;
    let _: Metadata = client.set_metadata(&Metadata::default()).await?;
    let _: AppliedReport = client.report_applied(Some(1)).await?;
    let _: Specs = client.specs().await?;
    let _: SpecEntry = client.register("a").await?;
    let _: RegisterResponse = client.set_register("a", &RegisterRequest::default()).await?;
    let _: Diagnosis = client.doctor(&["a".to_owned()], wait).await?;
    let _: InitResponse = client.init(&InitRequest::default()).await?;
    let _: ForceClusterResponse = client.force_cluster(&ForceClusterRequest::default()).await?;
    let join = JoinRequest { token: String::new(), remotes: Vec::new(), node: NodeOptions::default() };
    let _: JoinResponse = client.join(&join).await?;
    let _: LeaveResponse = client.leave(&LeaveRequest::default()).await?;
    let _: JoinToken = client.join_token(Role::Worker).await?;
    let _: Vec<JoinToken> = client.join_tokens().await?;
    let _: JoinToken = client.rotate_token(Role::Worker, &RotateRequest::default()).await?;
    let _: CaResponse = client.ca().await?;
    let _: CaResponse = client.rotate_ca(&RotateCaRequest::default()).await?;
    let _: Health = client.health().await?;
    let _: [String; 2] = [client.metrics().await?, client.openapi().await?];
    let _: Networks = client.networks().await?;
    let _: Network = client.network("a").await?;
    let _: AttachResponse = client.attach("a", &AttachRequest::default(), wait).await?;
    let _: EndpointAcks = client.detach("a", wait).await?;
    let _: Endpoints = client.endpoints(&EndpointFilter::default()).await?;
    let _: Endpoint = client.endpoint("a", Some("b")).await?;
    let _: EndpointsResponse = client.set_endpoints("a", &EndpointsRequest::default(), wait).await?;
    let _: EndpointsResponse = client.replace_endpoints("a", &ReplaceRequest::default(), wait).await?;
    let _: EndpointsResponse = client.change_endpoint("a", Some("b"), EndpointAction::Pass, wait).await?;
    let _: EndpointAcks = client.endpoint_acks("a", Some("b"), Some("1.1"), Duration::ZERO).await?;
    let answer: ProgramAnswer = client.call("a", &CallRequest::default()).await?;
    let _: &dyn tokio::io::AsyncRead = &answer;
    let request = LeaseRequest { network: String::new(), endpoints: Vec::new(), grace: None };
    let mut lease: EndpointLease = client.lease(&request).await?;
    let _: &[Endpoint] = lease.endpoints();
    let () = lease.lost().await?;
    let mut leadership: Leadership = client.lead(1).await?;
    let _: u64 = leadership.term();
    leadership.lost().await
}

async fn follow(client: &Client) {
    let options = WatchOptions::default();
    let mut feed: Feed = client.feed(options.clone());
    let _: Option<Result<FeedEvent, ClientError>> = feed.next().await;
    let _: bool = feed.is_over();
    let (mut members, mut networks) = (MemberTable::of(&options), NetworkTable::default());
    let mut updates: Subscription = client.watch(options);
    let next: Option<Result<Update, ClientError>> = updates.next().await;
    if let Some(Ok(update)) = next {
        members.apply(&update);
        networks.apply(&update);
    }
    let _: (u64, u64) = (members.revision(), networks.revision());
    let _: Option<&Member> = members.iter().find_map(|member| members.get(member.id));
    let _: Option<&Attachment> = networks.attachments().find_map(|one| networks.attachment(one.network, one.node));
    let _: Option<IpAddr> = networks.endpoints().find_map(|endpoint| networks.addresses(endpoint).next());
    let _: Option<&Conflict> = networks.conflicts().next();
}

fn call_every_function(status: Status, labels: &BTreeMap<String, String>) {
    let words: [&str; 13] = [
        CaPhase::Use.word(),
        Degraded::Slow.word(),
        ManagerStatus::Leader.title(),
        Severity::Problem.word(),
        FindingCode::Slow.word(),
        Topic::Members.word(),
        Cause::Spec.word(),
        status.word(),
        status.title(),
        Availability::Pause.word(),
        Role::Worker.word(),
        EndpointState::Enabled.word(),
        Protocol::Tcp.word(),
    ];
    let _: [Result<bool, _>; 2] = [words[0].parse().map(|topic: Topic| topic == Topic::Specs), Ok(status.is_up())];
    let _: (Option<&FindingCode>, Option<&Topic>) = (FindingCode::ALL.first(), Topic::ALL.first());
    let _: bool =
        matches_status(&[status], Some(status), None) || matches_labels(&[], labels) || status.takes_traffic(None);
    let mut streak = Streak::new(2, 1);
    let _: Option<bool> = streak.add(true);
    let _: Option<(String, String)> = CheckSettings::default().labels("tcp://127.0.0.1:80".to_owned()).next();
    let port: Port = Port::of_machine(Protocol::Tcp, 80);
    let _: EndpointSpec = EndpointSpec::of_service("web".to_owned(), None, vec![port]);
    let kind = ProblemKind::ALL.first().copied().unwrap_or(ProblemKind::Busy);
    let _: (&str, u16) = (kind.code(), kind.status());
    let problem: Problem = kind.problem(shorten(String::new())).with_candidates(Vec::new());
    let _: [Option<ProblemKind>; 2] = [problem.known_kind(), Problem::internal("disk").known_kind()];
    let _: (String, Result<NodeId, _>) = (NodeId::from_bytes([1; 16]).to_string(), "a".parse());
    let _: (Result<ClusterId, _>, Result<NetworkId, _>, Result<EndpointId, _>) =
        ("a".parse(), "a".parse(), "a".parse());
}

const TEXTS: [&str; 11] = [
    CALLER_HEADER,
    CHECK_FALL_LABEL,
    CHECK_INTERVAL_LABEL,
    CHECK_LABEL,
    CHECK_RISE_LABEL,
    CHECK_TIMEOUT_LABEL,
    DEFAULT_SOCKET,
    FILE_LABEL,
    NDJSON,
    PROBLEM_JSON,
    SOCKET_LABEL,
];
const TIMES: [Duration; 6] =
    [CHECK_INTERVAL_DEFAULT, CHECK_TIMEOUT_DEFAULT, CLUSTER_DEADLINE, DOCTOR_DEADLINE, REQUEST_DEADLINE, WAIT_MAX];
const NUMBERS: ([u64; 3], [u32; 2], [usize; 2], u16) = (
    [HEARTBEAT_DEFAULT_S, HEARTBEAT_MIN_S, HEARTBEAT_MAX_S],
    [CHECK_FALL_DEFAULT, CHECK_RISE_DEFAULT],
    [BODY_BYTES_MAX, LINE_BYTES_MAX],
    DEFAULT_PORT,
);
