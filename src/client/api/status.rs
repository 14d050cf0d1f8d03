//! API types of `GET /v1/status`: a summary of the node and its cluster, with findings.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use super::schema;
use super::{ClusterState, ReportKind};
use crate::record::{Availability, ClusterId, NodeId, Role};

/// Response of `GET /v1/status`: summary of this node and its cluster, with findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StatusReport {
    /// Id of this node.
    pub id: NodeId,
    /// Host name of this node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Hostname))]
    pub hostname: String,
    /// Version of the daemon.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub version: String,
    /// Whether the node is in a cluster.
    pub state: ClusterState,
    /// The cluster. `null` while inactive.
    pub cluster: Option<ClusterStatus>,
    /// Findings, problems first. Empty if all is well. The daemon does not ask other nodes for them; `POST /v1/doctor`
    /// does.
    pub findings: Vec<Finding>,
}

/// Response of `GET /v1/status/sources`: where the gossip of other nodes comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct GossipSources {
    /// The nodes that this daemon has heard since its start.
    pub sources: Vec<GossipSource>,
}

/// The source address of a node's last authenticated datagram. Behind NAT, it may differ from the node's advertised address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct GossipSource {
    /// Id of the node.
    pub node: NodeId,
    /// The source address.
    #[cfg_attr(feature = "schema", schema(value_type = schema::IpAddress))]
    pub address: IpAddr,
}

/// Summary of the cluster, as this node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ClusterStatus {
    /// Id of the cluster.
    pub id: ClusterId,
    /// Address that the other nodes use to reach this node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub advertise_addr: SocketAddr,
    /// Role of this node.
    pub role: Role,
    /// Availability of this node.
    pub availability: Availability,
    /// Number of nodes by status, this node included.
    pub nodes: NodeCounts,
    /// Number of managers, this node included.
    pub managers: ManagerCounts,
    /// Upgrade in progress. `null` while all nodes run one version.
    #[serde(default)]
    pub upgrade: Option<Upgrade>,
    /// Latest protocol that all nodes know, also those that are down. Later ones are not used for data that all nodes store.
    #[serde(default)]
    pub protocol: Option<u8>,
}

/// Response of `GET /v1/status/profile`: the set of protocol constants that this node has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ProfileStatus {
    /// `patient`, `lan`, `wan` or `local`.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub name: String,
    /// Always `null`: only the key `profile` selects a profile.
    pub selected_by: Option<String>,
}

/// Upgrade in progress: some nodes run an earlier version than others. Nodes that have left do not count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Upgrade {
    /// Latest version that a node runs.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub version: String,
    /// Number of nodes that run it.
    pub nodes: usize,
    /// Number of all nodes.
    pub total: usize,
}

/// Number of nodes by status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct NodeCounts {
    /// Nodes that answer.
    pub ready: usize,
    /// Nodes that may have failed.
    pub suspect: usize,
    /// Nodes that have failed.
    pub down: usize,
    /// Nodes that have left the cluster.
    pub left: usize,
}

/// Number of managers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ManagerCounts {
    /// Managers that have not left.
    pub total: usize,
    /// Managers that answer.
    pub reachable: usize,
}

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum Severity {
    /// The cluster works, but an operator should look at it.
    Warning,
    /// Something does not work.
    Problem,
    /// A severity that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

impl Severity {
    /// The word in JSON, tables and metrics.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Problem => "problem",
            Self::Other => "other",
        }
    }
}

/// Makes [`FindingCode`] from one list: what each code means, its word, and the command that reports it.
macro_rules! finding_codes {
    ($(#[doc = $meaning:literal] $code:ident = $word:literal by $command:literal,)+) => {
        /// Code of a finding. The codes are stable. Later versions add some: match them with `_`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        #[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
        #[non_exhaustive]
        pub enum FindingCode {
            $(
                #[doc = $meaning]
                $code,
            )+
            /// A code that this version does not know, from a newer daemon.
            #[serde(other)]
            Other,
        }

        impl FindingCode {
            /// All codes of this version, in the order of the enum.
            pub const ALL: [Self; [$($word),+].len()] = [$(Self::$code),+];

            /// The word in JSON, tables and metrics.
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$code => $word,)+
                    Self::Other => "other",
                }
            }

            /// The command of `gossipctl` that reports it: `status` or `doctor`. The latter also reports all of the former.
            pub const fn command(self) -> &'static str {
                match self {
                    $(Self::$code => $command,)+
                    Self::Other => "status",
                }
            }

            /// What it means, in a sentence.
            pub const fn meaning(self) -> &'static str {
                let text = match self {
                    $(Self::$code => $meaning,)+
                    Self::Other => "This version does not know the code.",
                };
                text.trim_ascii_start()
            }
        }
    };
}

finding_codes! {
    /// This node was removed from its cluster.
    Removed = "removed" by "status",
    /// This node is not in a cluster.
    NotInCluster = "not-in-cluster" by "status",
    /// No full-state sync with another member has succeeded since gossipd started.
    NotSynced = "not-synced" by "status",
    /// This node hears no other member.
    Isolated = "isolated" by "status",
    /// This node reaches other members over TCP only.
    UdpBlocked = "udp-blocked" by "status",
    /// This node, or its datagrams, are delayed.
    Slow = "slow" by "status",
    /// This node's clock differs from the clocks of most other members.
    ClockSkew = "clock-skew" by "status",
    /// The state directory cannot be written: this node confirms no spec changes.
    Storage = "storage" by "status",
    /// This node's store.redb was missing or empty when gossipd started.
    StoreLost = "store-lost" by "status",
    /// No interface of this machine has the advertised address.
    AddressMissing = "address-missing" by "status",
    /// This node's certificate has expired.
    CertExpired = "cert-expired" by "status",
    /// This node's certificate is due for renewal, and renewal fails.
    CertExpiring = "cert-expiring" by "status",
    /// This node knows no manager.
    NoManager = "no-manager" by "status",
    /// No manager is reachable.
    ManagersDown = "managers-down" by "status",
    /// Other members have a CA that this node does not know: it has to join again.
    CaUnknown = "ca-unknown" by "status",
    /// Members are down.
    MembersDown = "members-down" by "status",
    /// A CA rotation is in progress. The old CA is valid until it completes.
    CaChanging = "ca-changing" by "status",
    /// A file in the services directory has a mistake.
    ServicesInvalid = "services-invalid" by "status",
    /// A health check of this node's endpoints fails.
    ChecksFailing = "checks-failing" by "status",
    /// A member keeps reporting healthy nodes as failed.
    FalseReports = "false-reports" by "status",
    /// Neither UDP nor TCP reaches the tested node or host.
    Unreachable = "unreachable" by "doctor",
    /// The name of the tested host does not resolve.
    NameUnresolved = "name-unresolved" by "doctor",
    /// A program other than gossipd answers at the tested host.
    NotGossipd = "not-gossipd" by "doctor",
    /// Datagrams to the tested node or host do not arrive.
    UdpBlockedOut = "udp-blocked-out" by "doctor",
    /// Datagrams from the tested node do not arrive.
    UdpBlockedIn = "udp-blocked-in" by "doctor",
    /// Connections to the tested node or host fail.
    TcpBlockedOut = "tcp-blocked-out" by "doctor",
    /// Connections from the tested node fail.
    TcpBlockedIn = "tcp-blocked-in" by "doctor",
    /// The tested node or this node rejects the other's certificate.
    CertRefused = "cert-refused" by "doctor",
    /// Large datagrams are lost on the path to or from the tested node.
    MtuSmall = "mtu-small" by "doctor",
    /// The clocks of both nodes differ by more than 10 s; above 1 h it is a problem.
    ClockOffset = "clock-offset" by "doctor",
    /// Some nodes are two or more versions apart, or do not understand each other.
    VersionSkew = "version-skew" by "status",
    /// The firewall of this machine blocks other nodes. Only root can test that.
    Firewall = "firewall" by "doctor",
    /// Little room is left for new labels, configs and services.
    SpecsFull = "specs-full" by "status",
    /// An address of the configuration, for DNS or metrics, cannot be used.
    ListenFailed = "listen-failed" by "status",
    /// Another machine runs with a copy of this node's disk.
    IdentityConflict = "identity-conflict" by "status",
    /// A program on this machine reports a problem, such as 'gossipctl render'.
    ProgramReport = "program-report" by "status",
    /// This manager's last backup is older than the cluster's CA.
    BackupOutdated = "backup-outdated" by "status",
    /// Settings are lost, because this manager was restored from an older backup.
    SettingsLost = "settings-lost" by "status",
    /// Packets to a region, or back, are lost.
    RegionLossy = "region-lossy" by "doctor",
    /// The way to a region and back takes longer than any cable needs.
    RegionSlow = "region-slow" by "doctor",
    /// This node does not reach members that others reach: the link to them is broken.
    LinkBroken = "link-broken" by "status",
    /// A manager waits for its unlock key.
    ManagerLocked = "manager-locked" by "status",
    /// Autolock is on, but a manager has not sealed its secrets.
    ManagerUnsealed = "manager-unsealed" by "status",
    /// The cluster has a newer CA than the token of this node.
    TokenOutdated = "token-outdated" by "status",
    /// This manager is in a new group, and most of its seeds have not answered yet.
    FounderAlone = "founder-alone" by "status",
    /// A manager that is no longer listed has had the key of the present CA.
    ManagerForgotten = "manager-forgotten" by "status",
    /// No remaining manager has admitted a member, while the CA rotation after the removal of a manager waits.
    NotAdmitted = "not-admitted" by "status",
    /// This manager lacks a join token, and the manager that made it is away.
    TokenLost = "token-lost" by "status",
    /// Autolock is on, but the token file of this node has the key of the CA.
    AutolockTokenFile = "autolock-token-file" by "status",
    /// Two groups with the same tokens and different seeds have merged within the last day.
    GroupsMerged = "groups-merged" by "status",
    /// More members are in the subnet of this node than the kernel's table of neighbours holds.
    NeighbourTable = "neighbour-table" by "status",
    /// No manager has the data of a secret, a login or a large config.
    DataLost = "data-lost" by "status",
    /// A manager lacks the data of secrets or configs, or cannot seal it.
    DataAtRisk = "data-at-risk" by "status",
    /// Writes to services conflict, or the services agent of a node does not answer.
    ServiceTrouble = "service-trouble" by "status",
    /// Tasks do not start on this node.
    TasksFailing = "tasks-failing" by "status",
    /// A task waits for its volume, or a volume has further copies.
    VolumeTrouble = "volume-trouble" by "status",
    /// Published ports, tunnels or names of containers do not work on this node.
    NetworkTrouble = "network-trouble" by "status",
    /// Endpoint tables of other members have not arrived for 10 s, so answers may be out of date.
    TablesBehind = "tables-behind" by "status",
    /// Small requests to the tested node are answered over TCP, and a large transfer stalls.
    TransferStalls = "transfer-stalls" by "doctor",
    /// Several endpoints or services have had one address in use for 10 s.
    AddressConflict = "address-conflict" by "status",
    /// Other members cannot write to their state directories.
    MembersStorage = "members-storage" by "status",
    /// Other members have been suspect or down several times within minutes.
    MembersFlapping = "members-flapping" by "status",
    /// At the last reload, the configuration had a mistake that would stop the next start.
    ConfigInvalid = "config-invalid" by "status",
    /// Members stay suspect, because too few other members confirm their failure.
    MembersSuspect = "members-suspect" by "status",
    /// A registered service of this node accepts connections on loopback only.
    LoopbackOnly = "loopback-only" by "doctor",
    /// This node has moved to another address, and its interface has the former address, too.
    FormerAddress = "former-address" by "status",
    /// The kernel does not list its listeners, so registered ports without a check are not watched.
    WatchOff = "watch-off" by "status",
}

/// Body of `PUT /v1/self/reports/{name}`: a problem that a program on this machine reports. It is a finding of this node until
/// the time is over, or until the program reports again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ProgramReport {
    /// What is wrong; `null`: nothing any more.
    pub what: Option<String>,
    /// How to fix it.
    #[serde(default)]
    pub remedy: String,
    /// How long the report holds, in seconds. The program has to report again before.
    #[cfg_attr(feature = "schema", schema(minimum = 1, maximum = 86_400))]
    pub for_s: u32,
    /// What kind of problem it is. Your own programs leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ReportKind>,
    /// The other nodes that it concerns. The daemon keeps the first 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
    /// The names of the services that it concerns. The daemon keeps the first 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
}

impl ProgramReport {
    /// A report without a kind, nodes or services.
    pub const fn new(what: Option<String>, remedy: String, for_s: u32) -> Self {
        Self { what, remedy, for_s, kind: None, nodes: Vec::new(), services: Vec::new() }
    }

    /// This report with a kind.
    #[must_use]
    pub const fn of_kind(mut self, kind: ReportKind) -> Self {
        self.kind = Some(kind);
        self
    }
}

/// A finding: something that is wrong, and how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Finding {
    /// Code of the finding.
    pub code: FindingCode,
    /// Severity of the finding.
    pub severity: Severity,
    /// The member that `doctor` has tested. `null` for other findings; see `nodes`.
    pub node: Option<NodeId>,
    /// What is wrong, with the observed values. The wording may change in any version.
    pub what: String,
    /// How to fix it.
    pub remedy: String,
    /// All nodes that it concerns, also those that `what` only counts. Empty for the whole cluster, or a host that is not a member.
    #[serde(default)]
    pub nodes: Vec<NodeId>,
    /// The names of the services that it concerns.
    #[serde(default)]
    pub services: Vec<String>,
    /// The statements that `what` joins: one for each report of a program. Empty for a single statement of the daemon.
    #[serde(default)]
    pub parts: Vec<FindingPart>,
}

impl Finding {
    /// A finding without nodes, services or parts.
    pub const fn new(code: FindingCode, severity: Severity, what: String, remedy: String) -> Self {
        Self { code, severity, node: None, what, remedy, nodes: Vec::new(), services: Vec::new(), parts: Vec::new() }
    }

    /// A finding that joins these parts.
    pub fn of_parts(code: FindingCode, severity: Severity, parts: Vec<FindingPart>) -> Self {
        let joined = |text: fn(&FindingPart) -> &str| {
            Vec::from_iter(parts.iter().map(text).filter(|text| !text.is_empty())).join("; ")
        };
        let nodes: BTreeSet<_> = parts.iter().flat_map(|part| part.nodes.iter().copied()).collect();
        let services: BTreeSet<_> = parts.iter().flat_map(|part| part.services.iter().cloned()).collect();
        let finding = Self::new(code, severity, joined(|part| &part.what), joined(|part| &part.remedy));
        Self { nodes: Vec::from_iter(nodes), services: Vec::from_iter(services), parts, ..finding }
    }

    /// This finding as the result of a test of one member.
    #[must_use]
    pub fn of_peer(self, peer: NodeId) -> Self {
        Self { node: Some(peer), nodes: vec![peer], ..self }
    }
}

/// One statement of a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FindingPart {
    /// The finding that it belongs to. `program-report` also repeats the parts of the findings about the services agent.
    pub code: FindingCode,
    /// The name under which a program has reported it. `null`: the daemon has found it.
    pub report: Option<String>,
    /// The kind of that report.
    pub kind: Option<ReportKind>,
    /// What is wrong.
    pub what: String,
    /// How to fix it. It may be empty.
    pub remedy: String,
    /// The nodes that it concerns.
    pub nodes: Vec<NodeId>,
    /// The names of the services that it concerns.
    pub services: Vec<String>,
}

impl FindingPart {
    /// A statement of the daemon, without nodes or services.
    pub const fn new(code: FindingCode, what: String, remedy: String) -> Self {
        Self { code, report: None, kind: None, what, remedy, nodes: Vec::new(), services: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_in_order_and_have_the_same_word_in_json() {
        for (place, code) in FindingCode::ALL.into_iter().enumerate() {
            assert_eq!(code as usize, place, "{code:?}");
            assert_eq!(serde_json::to_value(code).unwrap(), code.word());
            assert_eq!(serde_json::from_value::<FindingCode>(code.word().into()).unwrap(), code);
        }
        assert_eq!(serde_json::from_str::<FindingCode>("\"disk-full\"").unwrap(), FindingCode::Other);
    }
}
