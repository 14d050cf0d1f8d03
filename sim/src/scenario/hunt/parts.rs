//! The parts of a plan that only a hunt has.

use std::time::Duration;

use gossipd::node::Config;
use serde::{Deserialize, Serialize};

/// A plan with these parts is also judged by the rules of `world::promises`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hunt {
    /// The time of a write to a disk. The data is safe after half of that time.
    pub disk_us: u64,
    /// Constants that differ from the profile.
    pub constants: Constants,
    /// Faults that wait for a moment.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aims: Vec<Aim>,
    /// What programs and operators ask of daemons, beside spec changes and writes of endpoints.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<Call>,
}

/// Keys of the section `protocol` of the daemon's configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Constants {
    /// The largest datagram.
    pub datagram_bytes_max: Option<usize>,
    /// The receivers of a gossip round.
    pub fanout: Option<usize>,
    /// The members that are asked for indirect probes.
    pub indirect_checks: Option<usize>,
    /// How long members that are down or have left stay listed.
    pub retention_s: Option<u64>,
    /// How long a session key is used.
    pub session_key_ttl_s: Option<u64>,
    /// `restart_grace`, a general key: how long nodes that start together wait for a member.
    pub restart_grace_s: Option<u64>,
}

impl Constants {
    /// `config` with these constants.
    pub fn over(self, config: Config) -> Config {
        let retention = self.retention_s.map(Duration::from_secs);
        Config {
            datagram_bytes_max: self.datagram_bytes_max.unwrap_or(config.datagram_bytes_max),
            fanout: self.fanout.unwrap_or(config.fanout),
            indirect_checks: self.indirect_checks.unwrap_or(config.indirect_checks),
            left_retention: retention.unwrap_or(config.left_retention),
            down_retention: retention.unwrap_or(config.down_retention),
            session_key_ttl: self.session_key_ttl_s.map_or(config.session_key_ttl, Duration::from_secs),
            restart_grace: self.restart_grace_s.map_or(config.restart_grace, Duration::from_secs),
            ..config
        }
    }
}

/// A fault begins at such a moment of one of its hosts, between its `at_us` and its `until_us`. It ends as planned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Aim {
    /// The id of the fault.
    pub fault: u64,
    /// The moment.
    pub moment: Moment,
    /// So many such moments pass first.
    #[serde(default)]
    pub skipped: u32,
}

/// A moment at which a node is in the middle of something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Moment {
    /// The node has sent a request over TLS that is no probe.
    Asking,
    /// The node has answered such a request, and the answer is under way.
    Answering,
    /// The node has passed a write to its disk.
    Storing,
    /// The disk has the write, and the node has told no other node yet.
    Stored,
    /// The process has started.
    Started,
    /// The node has finished its first sync.
    Joined,
    /// Another node has begun to suspect this node.
    Suspected,
    /// This node has begun to suspect another node.
    Suspecting,
    /// The node has taken a new generation.
    Returning,
}

impl Moment {
    /// All moments.
    pub const ALL: [Self; 9] = [
        Self::Asking,
        Self::Answering,
        Self::Storing,
        Self::Stored,
        Self::Started,
        Self::Joined,
        Self::Suspected,
        Self::Suspecting,
        Self::Returning,
    ];
}

/// A call of the daemon on one host. A daemon that does not run misses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// When.
    pub at_us: u64,
    /// The host.
    pub host: usize,
    /// What is asked.
    pub what: CallKind,
}

/// The kind of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum CallKind {
    /// `gossipctl metadata` sets a value.
    Metadata {
        /// The size of the value.
        bytes: usize,
    },
    /// A scheduler becomes the leader.
    LeaderTerm,
    /// The services agent registers.
    ServicesAgent,
    /// The address for overlay traffic changes.
    DataPath,
    /// The machine begins to shut down.
    Shutdown,
    /// A network agent reports that it has applied all changes so far.
    Applied,
    /// The network agent ends.
    AppliedNoLonger,
    /// `gossipctl doctor` tests the paths to all members.
    Doctor,
    /// `gossipctl join` on a member: the node gets the addresses of all hosts.
    JoinAgain,
    /// The node gets a certificate with a new key.
    RenewCertificate,
    /// `gossipctl ca --rotate`.
    RotateCa,
    /// The next new node joins through this manager, with the token for managers.
    AdmitNext,
    /// `gossipctl backup`. A fault with the disk `restored` uses it.
    Backup,
    /// The host gets the service that all such hosts share.
    Register,
    /// `gossipctl endpoint disable` of that service, some work, and `endpoint enable`.
    Deploy,
}

impl CallKind {
    /// A call of each kind.
    pub const ALL: [Self; 15] = [
        Self::Metadata { bytes: 0 },
        Self::LeaderTerm,
        Self::ServicesAgent,
        Self::DataPath,
        Self::Shutdown,
        Self::Applied,
        Self::AppliedNoLonger,
        Self::Doctor,
        Self::JoinAgain,
        Self::RenewCertificate,
        Self::RotateCa,
        Self::AdmitNext,
        Self::Backup,
        Self::Register,
        Self::Deploy,
    ];

    /// Its name in reports.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Metadata { .. } => "metadata",
            Self::LeaderTerm => "leader-term",
            Self::ServicesAgent => "services-agent",
            Self::DataPath => "data-path",
            Self::Shutdown => "shutdown",
            Self::Applied => "applied",
            Self::AppliedNoLonger => "applied-no-longer",
            Self::Doctor => "doctor",
            Self::JoinAgain => "join-again",
            Self::RenewCertificate => "renew-certificate",
            Self::RotateCa => "rotate-ca",
            Self::AdmitNext => "admit-next",
            Self::Backup => "backup",
            Self::Register => "register-service",
            Self::Deploy => "deploy",
        }
    }
}
