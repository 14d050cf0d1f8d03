//! The fields of Docker's requests (`api/types/swarm` of Docker). One table has for each field its kind, its default, and whether it has an
//! effect here. [`stored`](crate::model::stored), [`equality`](crate::model::equality) and [`fields`](crate::model::fields) walk it.

use serde_json::Value;

use self::Shape::{Flag, List, Map, Number, Object, Ratio, Text, Word};

/// Field of a stored spec, with the published ports that the agent has chosen, as `tcp/30000`. Clients see them beside the spec only.
pub(super) const CHOSEN_PORTS: &str = "ChosenPorts";

/// Field of a stored spec, with the paths of invalid values that an earlier version has accepted and that the spec no longer has. Its stack
/// file may bring them again.
pub(super) const DROPPED: &str = "DroppedFields";

/// The defaults that the typed spec needs, too.
pub(super) mod defaults {
    /// Also the concurrency of a job.
    pub(crate) const REPLICAS: u32 = 1;
    pub(crate) const PARALLELISM: u32 = 1;
    pub(crate) const MONITOR_NS: u64 = 5_000_000_000;
    pub(crate) const RESTART_CONDITION: &str = "any";
    pub(crate) const RESTART_DELAY_NS: u64 = 5_000_000_000;
    pub(crate) const STOP_GRACE_NS: u64 = 10_000_000_000;
    pub(crate) const FILE_MODE: u32 = 0o444;
}

/// What a value has to be.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Text,
    /// One of these, in any case.
    Word(&'static [&'static str]),
    /// A whole number.
    Number,
    Ratio,
    Flag,
    /// Texts by name. The names are the user's.
    Map,
    List(&'static Self),
    /// Fields, whose names Docker reads in any case.
    Object(&'static [Field]),
}

impl Shape {
    /// The fields of an object.
    pub(super) const fn fields(&self) -> &'static [Field] {
        if let Object(fields) = self { fields } else { &[] }
    }

    /// The field of an object with this name, in any case.
    pub(super) fn field(&self, name: &str) -> Option<&'static Field> {
        self.fields().iter().find(|field| field.name.eq_ignore_ascii_case(name))
    }

    /// The shape of the elements of a list. Other shapes have elements of no shape.
    pub(super) const fn element(&self) -> &'static Self {
        if let List(element) = self { element } else { &EMPTY }
    }
}

/// A default.
#[derive(Debug, Clone, Copy)]
pub(super) enum Literal {
    Text(&'static str),
    Number(u64),
}

impl From<Literal> for Value {
    fn from(literal: Literal) -> Self {
        match literal {
            Literal::Text(text) => text.into(),
            Literal::Number(number) => number.into(),
        }
    }
}

/// Where a default stands in the place of a missing field, in an object that is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fill {
    /// In the stored spec.
    Stored,
    /// In answers, and never in the stored spec. So a spec is the same whether a client sends the value back or leaves it out.
    Shown,
    /// In answers to clients that ask for defaults.
    Asked,
    Nowhere,
}

/// Which order the elements of a list have when specs are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sorting {
    /// That of the spec.
    Kept,
    Sorted,
    /// By the names of variables. Of two variables with one name the last counts, so these keep their order.
    ByName,
}

/// What the types of Docker's clients can hold. One other value in an answer breaks the whole list for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// Any text, or a number of 64 bits with a sign.
    Any,
    /// A number from 0 to this.
    UpTo(u64),
    Address,
    Subnet,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Field {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    /// That of its value, or of each value in its list or map.
    pub(super) form: Form,
    /// The field has an effect, with all below it. A request that sets any other value is refused.
    pub(super) is_used: bool,
    /// What to do instead, if it is refused, or something below it.
    pub(super) way_out: Option<&'static str>,
    /// Why not even a stored spec with this field runs.
    pub(super) unsupported: Option<&'static str>,
    /// The value that means the same as no value.
    pub(super) default: Option<(Literal, Fill)>,
    pub(super) sorting: Sorting,
    /// The number of the first agent that knows it. Earlier agents leave the tasks of such a service as they are.
    pub(super) since: u16,
}

const fn field(name: &'static str, shape: Shape) -> Field {
    Field {
        name,
        shape,
        form: Form::Any,
        is_used: false,
        way_out: None,
        unsupported: None,
        default: None,
        sorting: Sorting::Kept,
        since: 0,
    }
}

const fn used(name: &'static str, shape: Shape) -> Field {
    Field { is_used: true, ..field(name, shape) }
}

impl Field {
    const fn of(self, form: Form) -> Self {
        Self { form, ..self }
    }

    const fn instead(self, way_out: &'static str) -> Self {
        Self { way_out: Some(way_out), ..self }
    }

    const fn unsupported(self, reason: &'static str) -> Self {
        Self { unsupported: Some(reason), ..self }
    }

    const fn or_text(self, text: &'static str, fill: Fill) -> Self {
        Self { default: Some((Literal::Text(text), fill)), ..self }
    }

    const fn or_number(self, number: u64, fill: Fill) -> Self {
        Self { default: Some((Literal::Number(number), fill)), ..self }
    }

    const fn sorted(self, sorting: Sorting) -> Self {
        Self { sorting, ..self }
    }

    const fn unordered(self) -> Self {
        self.sorted(Sorting::Sorted)
    }

    const fn since(self, agent: u16) -> Self {
        Self { since: agent, ..self }
    }
}

const U32: Form = Form::UpTo(u32::MAX as u64);
const U64: Form = Form::UpTo(u64::MAX);
const TEXTS: Shape = List(&Text);
pub(super) const EMPTY: Shape = Object(&[]);
const DRIVER: Shape = Object(&[field("Name", Text), field("Options", Map)]);

const FILE: Shape = Object(&[
    field("Name", Text),
    field("UID", Text).or_text("0", Fill::Nowhere),
    field("GID", Text).or_text("0", Fill::Nowhere),
    field("Mode", Number).of(U32).or_number(defaults::FILE_MODE as u64, Fill::Nowhere),
]);

const MOUNT: Shape = Object(&[
    field("Type", Word(&["bind", "volume", "tmpfs", "npipe", "cluster", "image"])),
    field("Source", Text),
    field("Target", Text),
    field("ReadOnly", Flag),
    field("Consistency", Text).or_text("default", Fill::Nowhere),
    field(
        "BindOptions",
        Object(&[
            field("Propagation", Text).or_text("rprivate", Fill::Nowhere),
            field("NonRecursive", Flag),
            field("CreateMountpoint", Flag),
            field("ReadOnlyNonRecursive", Flag),
            field("ReadOnlyForceRecursive", Flag),
        ]),
    ),
    field(
        "VolumeOptions",
        Object(&[field("NoCopy", Flag), field("Labels", Map), field("Subpath", Text), field("DriverConfig", DRIVER)]),
    ),
    field("ImageOptions", Object(&[field("Subpath", Text)])),
    field(
        "TmpfsOptions",
        Object(&[field("SizeBytes", Number), field("Mode", Number).of(U32), field("Options", List(&TEXTS))]),
    ),
    field("ClusterOptions", EMPTY),
]);

const HEALTHCHECK: Shape = Object(&[
    field("Test", TEXTS),
    field("Interval", Number),
    field("Timeout", Number),
    field("StartPeriod", Number),
    field("StartInterval", Number),
    field("Retries", Number),
]);

const SECURITY_MODE: Field = field("Mode", Text).or_text("default", Fill::Shown);

const PRIVILEGES: Shape = Object(&[
    field("CredentialSpec", Object(&[field("Config", Text), field("File", Text), field("Registry", Text)]))
        .unsupported("credential specs are not supported: they are for Windows only"),
    used(
        "SELinuxContext",
        Object(&[
            field("Disable", Flag),
            field("User", Text),
            field("Role", Text),
            field("Type", Text),
            field("Level", Text),
        ]),
    ),
    field("Seccomp", Object(&[SECURITY_MODE, field("Profile", Text)]))
        .unsupported("seccomp profiles are not supported: that of the Docker Engine is in force"),
    field("AppArmor", Object(&[SECURITY_MODE])).instead("the profile of the Docker Engine is in force; leave it out"),
    used("NoNewPrivileges", Flag),
]);

const SECRET: Shape = Object(&[used("File", FILE), used("SecretID", Text), used("SecretName", Text)]);

const CONFIG: Shape = Object(&[
    used("File", FILE),
    field("Runtime", EMPTY).instead("credential specs are for Windows only; leave it out"),
    used("ConfigID", Text),
    used("ConfigName", Text),
]);

const CONTAINER: Shape = Object(&[
    used("Image", Text),
    used("Labels", Map),
    used("Command", TEXTS),
    used("Args", TEXTS),
    used("Hostname", Text),
    used("Env", TEXTS).sorted(Sorting::ByName),
    used("Dir", Text),
    used("User", Text),
    used("Groups", TEXTS),
    field("Privileges", PRIVILEGES),
    used("Init", Flag),
    used("StopSignal", Text),
    used("TTY", Flag),
    used("OpenStdin", Flag),
    used("ReadOnly", Flag),
    used("Mounts", List(&MOUNT)).unordered(),
    used("StopGracePeriod", Number).or_number(defaults::STOP_GRACE_NS, Fill::Nowhere),
    used("Healthcheck", HEALTHCHECK),
    used("Hosts", TEXTS),
    used(
        "DNSConfig",
        Object(&[field("Nameservers", TEXTS).of(Form::Address), field("Search", TEXTS), field("Options", TEXTS)]),
    ),
    field("Secrets", List(&SECRET)).unordered(),
    field("Configs", List(&CONFIG)).unordered(),
    used("Isolation", Text).or_text("default", Fill::Shown),
    used("Sysctls", Map),
    used("CapabilityAdd", TEXTS).unordered(),
    used("CapabilityDrop", TEXTS).unordered(),
    used("Ulimits", List(&Object(&[field("Name", Text), field("Hard", Number), field("Soft", Number)]))).unordered(),
    used("OomScoreAdj", Number),
]);

const GENERIC_RESOURCE: Shape = Object(&[
    field("NamedResourceSpec", Object(&[field("Kind", Text), field("Value", Text)]))
        .instead("a service reserves an amount, such as --generic-resource gpu=1"),
    used("DiscreteResourceSpec", Object(&[field("Kind", Text), field("Value", Number).of(U32)])),
]);

const RESERVATIONS: Shape = Object(&[
    used("NanoCPUs", Number),
    used("MemoryBytes", Number),
    field("GenericResources", List(&GENERIC_RESOURCE)).unordered(),
]);

const RESOURCES: Shape = Object(&[
    field("Limits", Object(&[used("NanoCPUs", Number), used("MemoryBytes", Number), used("Pids", Number)])),
    field("Reservations", RESERVATIONS),
    field("SwapBytes", Number).instead("the swap of tasks is that of the Docker Engine's containers; leave it out"),
    field("MemorySwappiness", Number).instead("set vm.swappiness on the nodes"),
]);

const PLUGIN: Shape = Object(&[
    field("Name", Text),
    field("Remote", Text),
    field("Disabled", Flag),
    field("PluginPrivilege", List(&Object(&[field("Name", Text), field("Description", Text), field("Value", TEXTS)]))),
    field("Privileges", List(&Object(&[field("Name", Text), field("Description", Text), field("Value", TEXTS)]))),
    field("Env", TEXTS),
]);

const PLACEMENT: Shape = Object(&[
    used("Constraints", TEXTS).unordered(),
    field("Preferences", List(&Object(&[field("Spread", Object(&[used("SpreadDescriptor", Text)]))]))),
    used("MaxReplicas", Number).of(U64),
    used("Platforms", List(&Object(&[field("Architecture", Text), field("OS", Text)]))).unordered(),
]);

const ATTACHMENT: Shape = Object(&[
    used("Target", Text),
    used("Aliases", TEXTS).unordered(),
    field("DriverOpts", Map)
        .instead("all tasks share one network, whose options are those of the agents; leave it out"),
]);

pub(super) const NETWORKS: Field = field("Networks", List(&ATTACHMENT)).unordered();

pub(super) const RESTART_POLICY: Shape = Object(&[
    used("Condition", Word(&["none", "on-failure", "any"])).or_text(defaults::RESTART_CONDITION, Fill::Asked),
    used("Delay", Number).or_number(defaults::RESTART_DELAY_NS, Fill::Asked),
    used("MaxAttempts", Number).of(U64).or_number(0, Fill::Asked),
    used("Window", Number),
]);

const TASK: Shape = Object(&[
    field("ContainerSpec", CONTAINER),
    field("PluginSpec", PLUGIN).instead("install plugins on each node with 'docker plugin install'"),
    field("NetworkAttachmentSpec", Object(&[field("ContainerID", Text)])).instead("create the service with an image"),
    field("Resources", RESOURCES).instead("use --limit-cpu, --limit-memory and --limit-pids"),
    field("RestartPolicy", RESTART_POLICY),
    field("Placement", PLACEMENT),
    NETWORKS,
    used("LogDriver", DRIVER),
    used("ForceUpdate", Number).of(U64).or_number(0, Fill::Stored),
    field("Runtime", Text)
        .or_text("container", Fill::Shown)
        .instead("only containers can be services; install plugins with 'docker plugin install'"),
]);

pub(super) const UPDATE: Shape = Object(&[
    used("Parallelism", Number).of(U64).or_number(defaults::PARALLELISM as u64, Fill::Stored),
    used("Delay", Number),
    used("FailureAction", Word(&["pause", "continue", "rollback"])).or_text("pause", Fill::Stored),
    used("Monitor", Number).or_number(defaults::MONITOR_NS, Fill::Asked),
    used("MaxFailureRatio", Ratio).or_number(0, Fill::Stored),
    // Without an order, the agents choose one.
    used("Order", Word(&["stop-first", "start-first"])).or_text("", Fill::Stored),
]);

const PORT: Shape = Object(&[
    field("Name", Text),
    field("Protocol", Word(&["tcp", "udp", "sctp"])).or_text("tcp", Fill::Stored),
    field("TargetPort", Number).of(U32),
    field("PublishedPort", Number).of(U32),
    field("PublishMode", Word(&["ingress", "host"])).or_text("ingress", Fill::Stored),
]);

const JOB: Shape = Object(&[
    used("MaxConcurrent", Number).of(U64).or_number(defaults::REPLICAS as u64, Fill::Stored),
    used("TotalCompletions", Number).of(U64),
]);

const MODE: Shape = Object(&[
    field("Replicated", Object(&[used("Replicas", Number).of(U64).or_number(defaults::REPLICAS as u64, Fill::Stored)])),
    used("Global", EMPTY),
    field("ReplicatedJob", JOB).since(3),
    used("GlobalJob", EMPTY).since(3),
]);

const ENDPOINT: Shape = Object(&[
    used("Mode", Word(&["vip", "dnsrr"])).or_text("vip", Fill::Shown),
    used("Ports", List(&PORT)).unordered(),
]);

/// `POST /services/create`, `POST /services/ID/update`.
pub(crate) const SERVICE: Shape = Object(&[
    used("Name", Text),
    used("Labels", Map),
    field("TaskTemplate", TASK),
    field("Mode", MODE),
    field("UpdateConfig", UPDATE),
    used("RollbackConfig", UPDATE),
    // The old place of those in the task.
    NETWORKS,
    field("EndpointSpec", ENDPOINT),
]);

/// `POST /secrets/create`, `POST /configs/create`, and their updates.
pub(crate) const FILE_SPEC: Shape = Object(&[
    field("Name", Text),
    field("Labels", Map),
    field("Data", Text),
    field("Driver", DRIVER),
    field("Templating", DRIVER),
]);

/// `POST /networks/create`.
pub(crate) const NETWORK: Shape = Object(&[
    field("Name", Text),
    field("CheckDuplicate", Flag),
    field("Driver", Text),
    field("Scope", Text),
    field("EnableIPv4", Flag),
    field("EnableIPv6", Flag),
    field(
        "IPAM",
        Object(&[
            field("Driver", Text),
            field("Options", Map),
            field(
                "Config",
                List(&Object(&[
                    field("Subnet", Text).of(Form::Subnet),
                    field("IPRange", Text).of(Form::Subnet),
                    field("Gateway", Text).of(Form::Address),
                    field("AuxiliaryAddresses", Map).of(Form::Address),
                ])),
            ),
        ]),
    ),
    field("Internal", Flag),
    field("Attachable", Flag),
    field("Ingress", Flag),
    field("ConfigOnly", Flag),
    field("ConfigFrom", Object(&[field("Network", Text)])),
    field("Options", Map),
    field("Labels", Map),
]);

const RAFT: Shape = Object(&[
    used("SnapshotInterval", Number).of(U64),
    used("KeepOldSnapshots", Number).of(U64),
    field("LogEntriesForSlowFollowers", Number),
    field("ElectionTick", Number),
    field("HeartbeatTick", Number),
]);

const CA: Shape = Object(&[
    used("NodeCertExpiry", Number),
    field(
        "ExternalCAs",
        List(&Object(&[field("Protocol", Text), field("URL", Text), field("Options", Map), field("CACert", Text)])),
    ),
    field("SigningCACert", Text),
    field("SigningCAKey", Text),
    used("ForceRotate", Number).of(U64),
]);

/// `POST /swarm/update`.
pub(crate) const CLUSTER: Shape = Object(&[
    field("Name", Text).or_text("default", Fill::Nowhere),
    used("Labels", Map),
    field("Orchestration", Object(&[used("TaskHistoryRetentionLimit", Number)])),
    field("Raft", RAFT).instead("there is no Raft log; leave it out"),
    field("Dispatcher", Object(&[used("HeartbeatPeriod", Number).of(U64)])),
    field("CAConfig", CA).instead("the cluster has a CA of its own, see 'gossipctl ca'; leave --external-ca out"),
    field("TaskDefaults", Object(&[field("LogDriver", DRIVER)])).instead("use --log-driver with each service"),
    field("EncryptionConfig", Object(&[used("AutoLockManagers", Flag)])),
]);

/// `POST /swarm/init`.
pub(crate) const INIT: Shape = Object(&[
    used("ListenAddr", Text),
    used("AdvertiseAddr", Text),
    used("DataPathAddr", Text),
    field("DataPathPort", Number).instead("start the agents of all nodes with --data-path-port"),
    used("ForceNewCluster", Flag),
    field("Spec", CLUSTER),
    used("AutoLockManagers", Flag),
    used("Availability", Text),
    field("DefaultAddrPool", TEXTS).instead("start the agents of all nodes with --default-addr-pool"),
    field("SubnetSize", Number)
        .or_number(24, Fill::Nowhere)
        .instead("each node gets a /24; leave --default-addr-pool-mask-length out"),
]);
