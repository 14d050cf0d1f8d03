//! The table of the names that belong to gossipd. `tests/tidy` compares `docs/labels.md`, `docs/registers.md` and
//! `contributing/internal-names.md` with it.

/// What has a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    /// A label of an endpoint, a service, a container or a node; a key in the metadata of a member; an option of a Docker network.
    Label,
    /// The task of an endpoint without a service.
    Task,
    /// A register. A name that ends with `/` stands for all registers below it.
    Register,
}

/// Who writes a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// An operator, with a command or in a file.
    User,
    /// Any program on the daemon's socket.
    Program,
    /// The daemon.
    Daemon,
    /// The services agent.
    Agent,
}

/// A row of [`NAMES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name {
    /// The name.
    pub text: &'static str,
    /// What has the name.
    pub carrier: Carrier,
    /// Who writes the name.
    pub writer: Writer,
    /// The first release with the name: 12 stands for 0.12.0.
    pub since: u16,
}

/// Makes a constant for each row, and [`NAMES`].
macro_rules! names {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal, $carrier:ident, $writer:ident, $since:literal;)+) => {
        $($(#[doc = $doc])+ pub const $name: &str = $text;)+

        /// All names.
        pub const NAMES: &[Name] = &[$(Name { text: $text, carrier: Carrier::$carrier, writer: Writer::$writer, since: $since }),+];
    };
}

names! {
    /// Label of an endpoint: how near its clients should be: `node`, `zone` or `region`.
    PREFER_LABEL = "gossipd.prefer", Label, User, 3;
    /// Label of an endpoint: while fewer endpoints than this are near, those in the next ring take traffic, too. Default: "1".
    PREFER_MIN_LABEL = "gossipd.prefer.min", Label, User, 3;
    /// Label of an endpoint: its share of the traffic, from 1 to 256. Default: "1".
    WEIGHT_LABEL = "gossipd.weight", Label, User, 3;
    /// Label of an endpoint: comma-separated names for it in DNS, such as `primary` in `primary.db.service.gossip.internal`.
    TAGS_LABEL = "gossipd.tags", Label, User, 3;
    /// Label of an endpoint: comma-separated IPv4 subnets and addresses. Only the addresses of nodes in them have its published ports.
    PUBLISH_ADDRESS_LABEL = "gossipd.publish.address", Label, User, 3;
    /// Label of a service or endpoint: `true` if the connections of one client go to one task.
    STICKY_LABEL = "gossipd.publish.sticky", Label, User, 1;
    /// Label of a service or endpoint: `true` if a published port prefers the tasks of the node that got the connection.
    LOCAL_LABEL = "gossipd.publish.local", Label, User, 1;
    /// Label of a service: `cache` or `shared`. Label of a [`VOLUMES_TASK_PREFIX`] endpoint: a page of the volumes of its machine.
    VOLUMES_LABEL = "gossipd.volumes", Label, User, 4;
    /// Label of a service: `false` if its tasks stay where they are when another node has fewer.
    REBALANCE_LABEL = "gossipd.rebalance", Label, User, 1;
    /// Label of a service: `false` if `gossipctl status` and the alerts leave it out.
    MONITOR_LABEL = "gossipd.monitor", Label, User, 6;
    /// Label of an endpoint: how many nodes of its service keep serving during maintenance. Default: half of them.
    MIN_USABLE_LABEL = "gossipd.min-usable", Label, User, 12;
    /// Label of a service: `engine` if its tasks get the socket of the Docker Engine, when they mount that socket.
    DOCKER_SOCKET_LABEL = "gossipd.docker-socket", Label, User, 2;
    /// Label of a service: `copy` if its configs are copied into its volumes. Label of a container: `mounted` if it has a config that this would copy.
    CONFIGS_LABEL = "gossipd.configs", Label, User, 8;
    /// Label of a service with one replica: `true` lets it run the same program on the same files as another such service.
    ALLOW_TWIN_LABEL = "gossipd.allow-twin", Label, User, 11;
    /// Label of an endpoint with its health check: `http[s]://HOST[:PORT]/PATH` or `tcp://HOST:PORT`. The endpoint's node runs the check.
    CHECK_LABEL = "gossipd.check", Label, User, 1;
    /// Label with the time between two checks. Default: "2s".
    CHECK_INTERVAL_LABEL = "gossipd.check.interval", Label, User, 1;
    /// Label with the time limit of a check. Default: "1s".
    CHECK_TIMEOUT_LABEL = "gossipd.check.timeout", Label, User, 1;
    /// Label with the number of failures in a row that make the endpoint unhealthy. Default: "2".
    CHECK_FALL_LABEL = "gossipd.check.fall", Label, User, 1;
    /// Label with the number of passes in a row that enable the endpoint again. Default: "1".
    CHECK_RISE_LABEL = "gossipd.check.rise", Label, User, 1;
    /// Label with the `Host` header of a check over HTTP. Default: the host and port of its URL.
    CHECK_HOST_LABEL = "gossipd.check.host", Label, User, 3;
    /// Label of a node: the template `hosts` takes any host name of that node.
    HOSTS_LABEL = "gossipd.hosts", Label, User, 2;
    /// Label of an endpoint whose program does not outlast a reboot, with the id of the boot. A daemon that starts in another boot disables the endpoint.
    BOOT_LABEL = "gossipd.boot", Label, Program, 4;
    /// Label of an endpoint that stays enabled on a drained node, with the reason: `its volume is on this node`.
    STAYS_LABEL = "gossipd.stays", Label, Program, 2;
    /// Label with the path of the Unix socket on which the program behind an endpoint answers calls of managers.
    SOCKET_LABEL = "gossipd.socket", Label, Program, 1;
    /// Label of an endpoint with [`SOCKET_LABEL`]: a line that the daemon sends to the program before its node leaves the cluster.
    /// The node leaves when the program has closed the connection, or after 40 s.
    LEAVE_LABEL = "gossipd.before-leave", Label, Program, 4;
    /// Label of a leased endpoint with [`SOCKET_LABEL`]: a line that the daemon sends to the program every 5 s.
    /// If the program does not close that connection within 5 s, it hangs, and its lease ends without a grace time.
    PING_LABEL = "gossipd.ping", Label, Program, 4;
    /// Beginning of a label of any endpoint. The id of a node follows. The value is a warning that `gossipctl node rm` prints for this node.
    REMOVAL_LABEL_PREFIX = "gossipd.on-removal.", Label, Program, 4;
    /// Label of a [`NOTIFY_TASK_PREFIX`] endpoint: the state that a notifier shares with the others of its name, as JSON.
    NOTIFY_LABEL = "notify.post", Label, Program, 9;
    /// Beginning of a label of a [`VOLUMES_TASK_PREFIX`] endpoint. The id of a node follows. The warning for that node is outdated: an agent
    /// on a down node cannot remove its [`REMOVAL_LABEL_PREFIX`] label itself.
    NO_REMOVAL_WARNING_LABEL_PREFIX = "gossipd.no-removal-warning.", Label, Agent, 10;
    /// Label of an endpoint of `gossipctl endpoint add`: see [`Registered`](super::Registered).
    REGISTERED_LABEL = "gossipd.registered", Label, Program, 11;
    /// Label of an endpoint without a check, with the value `port`: the daemon watches whether a server listens on its TCP ports.
    WATCH_LABEL = "gossipd.watch", Label, Program, 11;
    /// Label of a [`NOTE_TASK_PREFIX`] endpoint: a [`Note`](super::Note).
    NOTE_LABEL = "gossipd.maintenance", Label, Daemon, 11;
    /// Label of a [`MARK_TASK_PREFIX`] endpoint: a [`Mark`](super::Mark).
    MARK_LABEL = "gossipd.turn", Label, Daemon, 11;
    /// Label of an unhealthy endpoint: why its health check fails. The endpoint's node writes it.
    CHECK_FAILURE_LABEL = "gossipd.check.failure", Label, Daemon, 3;
    /// Label beside [`CHECK_FAILURE_LABEL`] if the watch of a port has taken the endpoint out: see [`Silence`](super::Silence).
    SILENCE_LABEL = "gossipd.check.silence", Label, Daemon, 11;
    /// Label with the file in the services directory that defines the endpoint. Set by the daemon.
    FILE_LABEL = "gossipd.file", Label, Daemon, 1;
    /// Key in the metadata of a member, with the value `indirect`: the daemon that lists the member does not reach it itself.
    REACH_KEY = "gossipd.reach", Label, Daemon, 4;
    /// Key in the metadata of the daemon's own member, with the value `true`: it is isolated, and has heard no other node for 10 s.
    CUT_OFF_KEY = "gossipd.cut-off", Label, Daemon, 10;
    /// Key in the metadata of a member, with the value `announced`: its machine shuts down.
    SHUTDOWN_KEY = "gossipd.shutdown", Label, Daemon, 4;
    /// Key in the metadata of a member, with the value `failing`: its disk refuses writes, so its endpoints may be outdated.
    STORAGE_KEY = "gossipd.storage", Label, Daemon, 5;
    /// Label of an endpoint that is a task, with its record. Label of the container, with the name of its task.
    TASK_LABEL = "gossipd.task", Label, Agent, 1;
    /// Label of the endpoint of a container that a user has started in overlay networks, and option of the engine's network.
    CONTAINER_LABEL = "gossipd.container", Label, Agent, 3;
    /// Label of [`WORKER`]: the version of the node's Docker Engine.
    ENGINE_LABEL = "gossipd.docker.version", Label, Agent, 2;
    /// Label of [`WORKER`]: the amounts of the engine's generic resources, as JSON.
    RESOURCES_LABEL = "gossipd.docker.resources", Label, Agent, 4;
    /// Label of [`GATEWAY`]: all IPv4 addresses of the node, with commas between them.
    ADDRESSES_LABEL = "gossipd.node.addresses", Label, Agent, 3;
    /// Label of [`GATEWAY`]: the public key of the node's WireGuard device.
    KEY_LABEL = "gossipd.wireguard.key", Label, Agent, 1;
    /// Label of [`GATEWAY`], without `--encrypted`: the node could encrypt traffic between containers.
    CAN_ENCRYPT_LABEL = "gossipd.wireguard.possible", Label, Agent, 3;
    /// Label of [`GATEWAY`], without `--encrypted`: the public key of the device inside the node's tunnels.
    INNER_KEY_LABEL = "gossipd.wireguard.inner-key", Label, Agent, 3;
    /// Label of [`GATEWAY`], without `--encrypted`: all tunnels of the node have the inner device.
    ENCRYPTS_LABEL = "gossipd.wireguard.encrypts", Label, Agent, 3;
    /// Label of [`GATEWAY`], without `--encrypted`: whether the node encrypts its tunnels by default, or why not.
    OFFER_LABEL = "gossipd.wireguard.default", Label, Agent, 12;
    /// Label of [`GATEWAY`]: the subnets to whose nodes the node sends no plain traffic.
    SEALED_LABEL = "gossipd.wireguard.sealed", Label, Agent, 12;
    /// Label of [`GATEWAY`]: which firewall of the node drops the packets inside the tunnel, and the remedy.
    BLOCKED_LABEL = "gossipd.wireguard.blocked", Label, Agent, 12;
    /// Label of the first [`VOLUMES_TASK_PREFIX`] endpoint: FNV-1a of all pages.
    SUM_LABEL = "gossipd.volumes.sum", Label, Agent, 4;
    /// Label of [`NEEDS`]: hashes with commas between them.
    HASHES_LABEL = "gossipd.texts", Label, Agent, 2;
    /// IPAM option of a Docker network: the subnets that were asked for, and that no container has.
    WITHOUT_EFFECT_OPTION = "gossipd.without-effect", Label, Agent, 4;
    /// The endpoint with which a node says that it can run tasks: it has an agent, and its Docker Engine answers. It names the agent's socket.
    WORKER = "worker", Task, Agent, 1;
    /// The endpoint with which a node claims its overlay subnet.
    GATEWAY = "gateway", Task, Agent, 1;
    /// The endpoint of a node that lacks the data of secrets or configs.
    NEEDS = "needs", Task, Agent, 2;
    /// The endpoint of a node that leaves, and waits for a manager to confirm that it has the data of secrets and configs.
    LEAVING = "gossipd-leaving", Task, Agent, 12;
    /// Beginning of the endpoints with the volumes of a machine. The number of a page follows.
    VOLUMES_TASK_PREFIX = "volumes.", Task, Agent, 4;
    /// Beginning of the task of an endpoint that `gossipctl answer` offers. Daemons log each call of such a task.
    ANSWER_TASK_PREFIX = "answer.", Task, Program, 4;
    /// Beginning of the task of the disabled endpoint that `gossipctl notify` leases. The name of the notifier follows.
    NOTIFY_TASK_PREFIX = "notify.", Task, Program, 9;
    /// Beginning of the task of a disabled endpoint that says that another endpoint is out for maintenance.
    NOTE_TASK_PREFIX = "gossipd-maintenance.", Task, Daemon, 11;
    /// Beginning of the task of the disabled endpoint that the daemon leases while a command takes its turn.
    MARK_TASK_PREFIX = "gossipd-turn.", Task, Daemon, 11;
    /// The mark with which a node names its endpoints whose servers have never listened.
    IDLE_TASK = "gossipd-turn.idle", Task, Daemon, 12;
    /// The specs of services.
    SERVICES = "services/", Register, Agent, 1;
    /// The specs of overlay networks.
    NETWORKS = "networks/", Register, Agent, 1;
    /// The specs of configs.
    CONFIGS = "configs/", Register, Agent, 1;
    /// The specs of secrets and logins, without their data.
    SECRETS = "secrets/", Register, Agent, 2;
    /// The labels and settings of the cluster that Docker's client has stored.
    SWARM = "swarm/", Register, Agent, 3;
    /// The service of each virtual address.
    VIRTUAL_ADDRESSES = "vips/", Register, Agent, 3;
    /// The slots of jobs that are done.
    JOBS = "jobs/", Register, Agent, 3;
    /// Volumes that an operator has given up or chosen.
    VOLUMES = "gossipd/volumes/", Register, Agent, 4;
    /// What has happened to the present version of a service: the end of its update, and the slots that have run.
    PAST = "gossipd/past/", Register, Agent, 5;
    /// The addresses of two managers whose groups have merged, separated by a space.
    GROUPS_MET = "gossipd/groups-met", Register, Daemon, 5;
    /// The validity of new certificates.
    CERT_EXPIRY = "gossipd.cluster/cert-expiry-s", Register, Daemon, 4;
    /// Whether managers seal their secrets.
    AUTOLOCK = "gossipd.cluster/autolock", Register, Daemon, 4;
    /// The encrypted unlock key.
    UNLOCK_KEY = "gossipd.cluster/unlock-key", Register, Daemon, 4;
    /// Managers that have failed while `forget_after` was set.
    LOST_MANAGERS = "gossipd.cluster/lost-managers", Register, Daemon, 4;
    /// The nodes that count while the CA rotation after the removal of a manager waits.
    ADMITTED = "gossipd.cluster/admitted/", Register, Daemon, 12;
}

/// What all labels of gossipd begin with.
pub const LABEL_PREFIX: &str = "gossipd.";
/// What the labels about published ports begin with. A mistyped label there could leave a port open.
pub const PUBLISH_LABEL_PREFIX: &str = "gossipd.publish.";

/// The first part of a register's name, if gossipd has registers below that part.
pub fn reserved_prefix(register: &str) -> Option<&str> {
    let mut own = NAMES.iter().filter(|name| name.carrier == Carrier::Register);
    let (first, _) = register.split_once('/')?;
    own.any(|name| name.text.split('/').next() == Some(first)).then_some(first)
}

/// A warning if the [`MONITOR_LABEL`] of an endpoint has a value without effect, such as `no`.
pub fn idle_monitor_label(labels: &std::collections::BTreeMap<String, String>) -> Option<String> {
    let value = labels.get(MONITOR_LABEL).filter(|value| value.parse::<bool>().is_err())?;
    Some(format!("label {MONITOR_LABEL}={value} has no effect; to exempt the endpoint, write {MONITOR_LABEL}=false"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_registers_are_those_below_the_released_prefixes() {
        for first in
            ["services", "networks", "configs", "secrets", "swarm", "vips", "jobs", "gossipd", "gossipd.cluster"]
        {
            assert_eq!([&format!("{first}/own"), first].map(reserved_prefix), [Some(first), None]);
        }
        let registers = NAMES.iter().filter(|name| name.carrier == Carrier::Register);
        for Name { text, since, .. } in registers {
            let is_below_old_prefix = text.starts_with("gossipd/") || text.starts_with("gossipd.cluster/");
            assert!(*since <= 4 || is_below_old_prefix, "users may have {text} already");
        }
        assert_eq!(["release/web", "service/web", "/services/web"].map(reserved_prefix), [None; 3]);
    }
}
