//! Docker's `ServiceSpec`, typed: what the planner, the runner and the name server need of it. It is parsed once, when its text arrives.
//!
//! Fields that only the engine needs are not here: [`engine::request`](crate::engine::request) passes them on from the text.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::api::Port;
use gossipd::record::network::{Protocol, PublishMode};
pub(crate) use gossipd_core::reserved::hidden::is_bind;
use gossipd_core::reserved::{CONFIGS_LABEL, DOCKER_SOCKET_LABEL, MONITOR_LABEL, REBALANCE_LABEL};
use serde_json::Value;

use super::document::Spec;
use super::json::{count, field, is_blank, labels, list, path, text};
use super::net::PublishedPort;
use super::network::Membership;
use super::placement::Placement;
use super::resources::{Amounts, Resources};
use super::schema::defaults;
use super::tar::{File, PATH_BYTES_MAX};
use super::task::State;
use super::{fields, template};

/// Where programs find the Docker Engine.
pub(crate) const ENGINE_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// Tasks of one service, at most.
pub(super) const REPLICAS_MAX: u32 = 10_000;

/// How many tasks a service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// So many, in the slots from 1 on.
    Replicated(u32),
    /// One on each node, in slot 0.
    Global,
}

/// What happens when tasks of a new version fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnFailure {
    /// The update stops.
    Pause,
    /// The update goes on.
    Continue,
    /// The update stops, and a manager brings the earlier spec back.
    Rollback,
}

/// When a task that has ended starts again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) after_failure: bool,
    pub(crate) after_success: bool,
    /// Delay of the first restart, in milliseconds.
    pub(crate) delay_ms: u64,
    /// Restarts of one slot, at most.
    pub(crate) attempts_max: Option<u32>,
}

impl Restart {
    /// Whether another task follows one that has ended in this state, with so many failures in a row.
    pub(crate) fn follows(&self, state: State, failures: u32) -> bool {
        let is_wanted = if state == State::Failed { self.after_failure } else { self.after_success };
        is_wanted && self.attempts_max.is_none_or(|max| failures <= max)
    }
}

/// Which task of an update comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    StartFirst,
    StopFirst,
}

/// How tasks are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpdateConfig {
    /// Slots that are updated at once. 0: all.
    pub(crate) parallelism: u32,
    pub(crate) delay_ms: u64,
    /// How long a new task is watched.
    pub(crate) monitor_ms: u64,
    pub(crate) on_failure: OnFailure,
    /// Failed slots that an update tolerates, in percent.
    pub(crate) failures_percent_max: u32,
    /// None: the agents choose.
    pub(crate) order: Option<Order>,
}

/// What a mount is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MountKind {
    /// A path of the host.
    Bind,
    /// A named volume of the node.
    Volume,
    /// A named volume that any node reaches: that of another driver, or of a file server.
    RemoteVolume,
}

/// A mount that outlasts its container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) kind: MountKind,
    /// With templates.
    pub(crate) source: String,
    /// Its path in the container.
    pub(crate) target: String,
    pub(crate) is_written: bool,
    /// The mount has options for the driver, with which an engine that lacks the volume creates it.
    pub(crate) has_options: bool,
    /// The path of the host that these options bind.
    pub(crate) device: Option<String>,
    /// The engine creates the path of the host if it is missing.
    pub(crate) creates_path: bool,
}

/// A config or secret of a service, and its file in the containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileReference {
    pub(crate) id: String,
    /// The name of the config or secret, as the client has sent it.
    pub(crate) name: String,
    /// A name, or an absolute path.
    pub(crate) target: String,
    mode: u32,
    owner: (u32, u32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceSpec {
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) mode: Mode,
    /// For a job, whose tasks end when their work is done: slots with a task at the same time, at most.
    pub(crate) job_concurrency: Option<u32>,
    /// By digest, if the client has found one.
    pub(crate) image: String,
    pub(crate) hostname: String,
    /// `NAME=VALUE`
    pub(crate) env: Vec<String>,
    pub(crate) has_terminal: bool,
    /// Of the root file system.
    pub(crate) is_read_only: bool,
    pub(crate) stop_signal: Option<String>,
    /// How long a task may take to stop.
    pub(crate) stop_grace_s: u64,
    /// The start period and one interval of its health check. None: the spec has no check, though its image may.
    pub(crate) health_start_ms: Option<u64>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) configs: Vec<FileReference>,
    pub(crate) secrets: Vec<FileReference>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) ports: Vec<Port>,
    /// Its name leads to its tasks, not to a virtual address.
    is_round_robin: bool,
    update: UpdateConfig,
    rollback: UpdateConfig,
    pub(crate) restart: Restart,
    /// How long a task has to run until its earlier failures are forgotten (`--restart-window`).
    pub(crate) stable_run_ms: Option<u64>,
    pub(crate) placement: Placement,
    /// What each task reserves.
    pub(crate) reserved: Resources,
    /// The number of the first agent that runs such a spec.
    pub(crate) agent_min: u16,
    /// Why this version cannot run it.
    pub(crate) problem: Option<String>,
}

/// A duration in nanoseconds as milliseconds.
fn milliseconds(value: &Value, default_ns: u64) -> u64 {
    value.as_u64().unwrap_or(default_ns) / 1_000_000
}

/// The mode, and the concurrency of a job.
fn parse_mode(modes: &Value) -> (Mode, Option<u32>) {
    let has = |name| !field(modes, name).is_null();
    let number = |name| count(path(modes, name)).unwrap_or(defaults::REPLICAS);
    let concurrency = Some(number("ReplicatedJob.MaxConcurrent"));
    if has("Global") {
        (Mode::Global, None)
    } else if has("GlobalJob") {
        (Mode::Global, concurrency)
    } else if has("ReplicatedJob") {
        (Mode::Replicated(number("ReplicatedJob.TotalCompletions")), concurrency)
    } else {
        (Mode::Replicated(number("Replicated.Replicas")), None)
    }
}

fn parse_port(port: &Value) -> Option<Port> {
    let number = |name: &str| field(port, name).as_u64().and_then(|number| u16::try_from(number).ok());
    Some(Port {
        protocol: if text(field(port, "Protocol")) == "udp" { Protocol::Udp } else { Protocol::Tcp },
        published: number("PublishedPort")?,
        target: number("TargetPort")?,
        mode: if text(field(port, "PublishMode")) == "host" { PublishMode::Host } else { PublishMode::Ingress },
    })
}

fn parse_health_start(check: &Value) -> Option<u64> {
    let is_off = is_blank(check) || list(field(check, "Test")).first().is_some_and(|kind| kind == "NONE");
    (!is_off).then(|| milliseconds(field(check, "StartPeriod"), 0) + milliseconds(field(check, "Interval"), 0))
}

fn parse_reservations(reservations: &Value) -> Resources {
    let number = |name| field(reservations, name).as_u64().unwrap_or(0);
    let mut generic = Amounts::new();
    for one in
        list(field(reservations, "GenericResources")).iter().map(|resource| field(resource, "DiscreteResourceSpec"))
    {
        if let Some(amount) = field(one, "Value").as_u64().filter(|amount| *amount > 0) {
            let sum = generic.entry(text(field(one, "Kind")).to_owned()).or_default();
            *sum = sum.saturating_add(amount);
        }
    }
    Resources { nano_cpus: number("NanoCPUs"), memory_bytes: number("MemoryBytes"), generic }
}

impl Restart {
    fn parse(policy: &Value, is_job: bool) -> Self {
        let condition = Some(text(field(policy, "Condition"))).filter(|condition| !condition.is_empty());
        let condition = condition.unwrap_or(defaults::RESTART_CONDITION);
        Self {
            after_failure: condition != "none",
            after_success: !is_job && condition == "any",
            delay_ms: milliseconds(field(policy, "Delay"), defaults::RESTART_DELAY_NS),
            attempts_max: count(field(policy, "MaxAttempts")).filter(|attempts| *attempts > 0),
        }
    }
}

impl UpdateConfig {
    /// Whether new tasks are watched for longer than by default.
    pub(crate) const fn has_long_monitor(&self) -> bool {
        self.monitor_ms > defaults::MONITOR_NS / 1_000_000
    }

    fn parse(config: &Value) -> Self {
        let ratio = field(config, "MaxFailureRatio").as_f64().unwrap_or(0.0).clamp(0.0, 1.0);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 100")]
        let failures_percent_max = (ratio * 100.0) as u32;
        Self {
            parallelism: count(field(config, "Parallelism")).unwrap_or(defaults::PARALLELISM),
            delay_ms: milliseconds(field(config, "Delay"), 0),
            monitor_ms: milliseconds(field(config, "Monitor"), defaults::MONITOR_NS),
            on_failure: match text(field(config, "FailureAction")) {
                "continue" => OnFailure::Continue,
                "rollback" => OnFailure::Rollback,
                _ => OnFailure::Pause,
            },
            failures_percent_max,
            order: match text(field(config, "Order")) {
                "start-first" => Some(Order::StartFirst),
                "stop-first" => Some(Order::StopFirst),
                _ => None,
            },
        }
    }
}

impl Mount {
    fn parse(mount: &Value) -> Option<Self> {
        let (source, driver) = (text(field(mount, "Source")), path(mount, "VolumeOptions.DriverConfig"));
        let is_remote = !matches!(text(field(driver, "Name")), "" | "local")
            || ["nfs", "nfs4", "cifs"].contains(&text(path(driver, "Options.type")));
        let kind = match text(field(mount, "Type")) {
            "bind" => MountKind::Bind,
            "volume" if source.is_empty() => return None,
            "volume" if is_remote => MountKind::RemoteVolume,
            "volume" => MountKind::Volume,
            _ => return None,
        };
        let (has_options, is_written) = (!is_blank(field(driver, "Options")), *field(mount, "ReadOnly") != true);
        let device = is_bind(text(path(driver, "Options.o"))).then(|| text(path(driver, "Options.device")).to_owned());
        let creates_path = *path(mount, "BindOptions.CreateMountpoint") == true;
        let target = text(field(mount, "Target")).to_owned();
        Some(Self { kind, source: source.to_owned(), target, is_written, has_options, device, creates_path })
    }
}

impl FileReference {
    /// `id` and `name` are the keys of these two fields.
    fn parse(reference: &Value, id: &str, name: &str) -> Self {
        let file = field(reference, "File");
        let number = |key: &str| text(field(file, key)).parse().unwrap_or(0);
        let mode = field(file, "Mode").as_u64().and_then(|mode| u32::try_from(mode).ok());
        Self {
            id: text(field(reference, id)).to_owned(),
            name: text(field(reference, name)).to_owned(),
            target: text(field(file, "Name")).to_owned(),
            mode: mode.unwrap_or(defaults::FILE_MODE) & 0o7777,
            owner: (number("UID"), number("GID")),
        }
    }

    /// The file without its data. `dir`: where it is, unless its path is absolute.
    ///
    /// # Errors
    /// Its path is too long.
    pub(crate) fn file(&self, dir: &str) -> Result<File, String> {
        let Self { target, mode, owner, .. } = self;
        let name =
            if target.starts_with('/') || target.is_empty() { target.clone() } else { format!("{dir}/{target}") };
        let name = name.trim_start_matches('/');
        if name.is_empty() || name.len() > PATH_BYTES_MAX {
            return Err(format!("the path of a config or secret has 1 to {PATH_BYTES_MAX} bytes, not {}", name.len()));
        }
        Ok(File { path: name.to_owned(), mode: *mode, owner: *owner, data: Vec::new() })
    }
}

impl Spec for ServiceSpec {
    fn aliases(&self) -> impl Iterator<Item = &str> {
        self.membership.aliases().map(|(_, alias)| alias)
    }

    fn parse(content: &Value) -> Self {
        let template = field(content, "TaskTemplate");
        let container = |name| field(field(template, "ContainerSpec"), name);
        let word = |name| text(container(name)).to_owned();
        let files =
            |key, id, name| list(container(key)).iter().map(|file| FileReference::parse(file, id, name)).collect();
        let (mode, job_concurrency) = parse_mode(field(content, "Mode"));
        let spec = Self {
            name: text(field(content, "Name")).to_owned(),
            labels: labels(content),
            mode,
            job_concurrency,
            image: word("Image"),
            hostname: word("Hostname"),
            env: list(container("Env")).iter().map(|variable| text(variable).to_owned()).collect(),
            has_terminal: *container("TTY") == true,
            is_read_only: *container("ReadOnly") == true,
            stop_signal: Some(word("StopSignal")).filter(|signal| !signal.is_empty()),
            stop_grace_s: milliseconds(container("StopGracePeriod"), defaults::STOP_GRACE_NS).div_ceil(1_000),
            health_start_ms: parse_health_start(container("Healthcheck")),
            mounts: list(container("Mounts")).iter().filter_map(Mount::parse).collect(),
            configs: files("Configs", "ConfigID", "ConfigName"),
            secrets: files("Secrets", "SecretID", "SecretName"),
            membership: Arc::new(Membership::parse(content)),
            ports: list(path(content, "EndpointSpec.Ports")).iter().filter_map(parse_port).collect(),
            is_round_robin: text(path(content, "EndpointSpec.Mode")) == "dnsrr",
            update: UpdateConfig::parse(field(content, "UpdateConfig")),
            rollback: UpdateConfig::parse(field(content, "RollbackConfig")),
            restart: Restart::parse(field(template, "RestartPolicy"), job_concurrency.is_some()),
            stable_run_ms: Some(milliseconds(path(template, "RestartPolicy.Window"), 0)).filter(|window| *window > 0),
            placement: Placement::parse(field(template, "Placement")),
            reserved: parse_reservations(path(template, "Resources.Reservations")),
            agent_min: fields::agent_min(content),
            problem: None,
        };
        Self { problem: spec.check(content).err(), ..spec }
    }
}

impl ServiceSpec {
    /// What is invalid, or not supported. `content`: the text of this spec.
    fn check(&self, content: &Value) -> Result<(), String> {
        fields::check_supported(content)?;
        let modes = field(content, "Mode").as_object().into_iter().flatten().filter(|(_, mode)| !mode.is_null());
        if modes.count() > 1 {
            return Err("the spec has several modes: name one".to_owned());
        }
        if self.is_job() && !field(content, "UpdateConfig").is_null() {
            return Err("rpc error: code = InvalidArgument desc = Jobs may not have an update config".to_owned());
        }
        fields::check_name("name", &self.name, 63)?;
        if self.image.is_empty() {
            return Err("the spec names no image".to_owned());
        }
        self.placement.check()?;
        template::check(content, &self.labels)?;
        if matches!(self.mode, Mode::Replicated(replicas) if replicas > REPLICAS_MAX) {
            return Err(format!("up to {REPLICAS_MAX} replicas are possible"));
        }
        let volumes =
            self.mounts.iter().filter(|mount| mount.kind != MountKind::Bind).map(|mount| mount.source.as_str());
        template::check_volumes(volumes, if let Mode::Replicated(replicas) = self.mode { replicas } else { 1 })?;
        let ports = list(path(content, "EndpointSpec.Ports"));
        if let Some(port) = ports.iter().find(|port| field(port, "PublishedPort").as_u64().unwrap_or(0) == 0) {
            let target = field(port, "TargetPort");
            return Err(format!("port {target} needs a published port: --publish published=8080,target={target}"));
        }
        Ok(())
    }

    pub(crate) const fn is_job(&self) -> bool {
        self.job_concurrency.is_some()
    }

    /// The mode in the words of Docker's client.
    pub(crate) const fn mode_name(&self) -> &'static str {
        match (self.mode, self.is_job()) {
            (Mode::Global, false) => "global",
            (Mode::Global, true) => "global-job",
            (Mode::Replicated(_), false) => "replicated",
            (Mode::Replicated(_), true) => "replicated-job",
        }
    }

    /// A rollback has settings of its own.
    pub(crate) const fn update_config(&self, is_rollback: bool) -> &UpdateConfig {
        if is_rollback { &self.rollback } else { &self.update }
    }

    pub(super) fn has_label(&self, key: &str, value: &str) -> bool {
        self.labels.get(key).is_some_and(|own| own == value)
    }

    /// Whether tasks move when nodes differ by more than one.
    pub(crate) fn may_move(&self) -> bool {
        !self.has_label(REBALANCE_LABEL, "false")
    }

    /// Whether `gossipctl status` lists the service when it does not run as wanted.
    pub(crate) fn is_monitored(&self) -> bool {
        !self.has_label(MONITOR_LABEL, "false")
    }

    pub(crate) fn mounts_engine_socket(&self) -> bool {
        self.mounts.iter().any(|mount| mount.kind == MountKind::Bind && ENGINE_SOCKETS.contains(&mount.source.as_str()))
    }

    /// Whether tasks that mount the engine's socket get it, and not the agent's.
    pub(crate) fn wants_engine_socket(&self) -> bool {
        self.has_label(DOCKER_SOCKET_LABEL, "engine")
    }

    /// Whether a config within a volume is written into that volume, and not mounted.
    pub(crate) fn copies_configs(&self) -> bool {
        self.has_label(CONFIGS_LABEL, fields::COPY)
    }

    /// Whether the service has an address that stays while its tasks change.
    pub(crate) fn wants_virtual_address(&self) -> bool {
        !self.is_round_robin && !self.is_job() && !self.membership.uses_host_network()
    }

    /// The labels that say how traffic reaches the tasks. The endpoints have them, too.
    pub(crate) fn traffic_labels(&self) -> BTreeMap<String, String> {
        fields::traffic_labels(&self.labels)
    }

    /// The published ports with this mode.
    pub(crate) fn published(&self, mode: PublishMode) -> impl Iterator<Item = (Protocol, u16)> {
        self.ports.iter().filter(move |port| port.mode == mode).map(|port| (port.protocol, port.published))
    }

    pub(crate) fn publishes(&self, port: PublishedPort, mode: PublishMode) -> bool {
        self.published(mode).any(|own| own == port)
    }

    /// The command that removes a published port from the service. Docker's client finds a port by its target, its protocol and its mode.
    pub(crate) fn unpublish_command(&self, (protocol, published): PublishedPort, mode: PublishMode) -> String {
        let port =
            self.ports.iter().find(|port| (port.protocol, port.published, port.mode) == (protocol, published, mode));
        let target = port.map_or(published, |port| port.target);
        let name = &self.name;
        if mode == PublishMode::Host {
            format!("docker service update --publish-rm mode=host,target={target},protocol={protocol} {name}")
        } else {
            format!("docker service update --publish-rm {target}/{protocol} {name}")
        }
    }

    pub(crate) fn host_ports(&self) -> BTreeSet<PublishedPort> {
        self.published(PublishMode::Host).collect()
    }

    /// Whether a task publishes a port of its own node only. That allows one task of the service on each node.
    pub(crate) fn has_host_port(&self) -> bool {
        self.published(PublishMode::Host).next().is_some()
    }
}
