//! `gossipctl endpoint add`: registers a service of this machine.
//!
//! With `--check-command` or a command after `--`, the endpoint is leased, and gossipctl stays in the foreground:
//!
//! - It runs the check command periodically, with the rights of the user who has started gossipctl, and reports the
//!   results to the daemon.
//! - It runs the command, and removes the endpoint when the command ends. At SIGTERM or SIGINT, it first disables the
//!   endpoint on all nodes, and then stops the command. So no client is sent to a service that is stopping, and no
//!   node lists the service as gone. It also disables the endpoint when the command exits with status 0.
//! - If the daemon restarts, it renews the lease. The endpoint keeps its state.

use std::cell::Cell;
use std::ffi::OsString;
use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use clap::Args;
use gossipd_core::health::Rhythm;
use gossipd_core::reserved::{NO_CHECK, REGISTERED_LABEL, Registered, WATCH_LABEL, WATCH_PORT, idle_monitor_label};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::command_check::CommandCheck;
use super::retire::DISABLE_DEADLINE;
use crate::api::{
    CHECK_FAILURE_LABEL, CHECK_FALL_DEFAULT, CHECK_HOST_LABEL, CHECK_INTERVAL_DEFAULT, CHECK_LOGIN_REFUSAL,
    CHECK_RISE_DEFAULT, CHECK_TIMEOUT_DEFAULT, CheckSettings, Endpoint, EndpointFilter, EndpointSpec, EndpointsRequest,
    EndpointsResponse, LeaseRequest, Port, check_without_login,
};
use crate::client::{Client, ClientError, EndpointAction};
use crate::loopback::{self, Listens};
use crate::names::unconfirmed;
use crate::options::{TrafficArgs, WaitArgs, address, duration, key_value, published_port};
use crate::output::{Exit, Failure, Outcome, warn};
use crate::record::dns_problem;
use crate::record::network::{EndpointId, EndpointState, HOST_NETWORK, Protocol};
use crate::{shared_ports, ufw};

/// Pause before a lost lease is taken again.
const LEASE_PAUSE: Duration = Duration::from_millis(500);
/// How long a signal to gossipctl may be noticed after the end of the command that has got it, too.
const SIGNAL_DELAY: Duration = Duration::from_millis(20);
/// Pause between two looks at where a server listens.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// A server without a check has so many looks to begin to listen.
const PROBES_MAX: u32 = 60;

const EXAMPLES: &str = "\
Examples:
  gossipctl endpoint add web --port 80 --check http://127.0.0.1/health
  gossipctl endpoint add db --port 5432 --check-command 'pg_isready -q'
  gossipctl endpoint add web --port 8000 -- python3 -m http.server 8000
  gossipctl endpoint add web --publish 8080:80
  gossipctl endpoint add web --port 80 --prefer zone

The service can be found on all nodes, with 'gossipctl endpoint ls --usable --service web' and DNS.
With --check-command or a command after --, gossipctl stays in the foreground, and the endpoint exists as long as it.
Without them, the endpoint stays until 'gossipctl endpoint rm web'.";

/// Arguments of `endpoint add`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AddArgs {
    /// Port of the service (format: PORT[/PROTOCOL]); can be repeated
    #[arg(long, short, value_name = "PORT", required_unless_present = "publish", value_parser = port)]
    port: Vec<Port>,
    /// Publish a port on all nodes (format: PUBLISHED:TARGET[/PROTOCOL]); can be repeated. Needs 'gossipctl service agent' on
    /// them
    #[arg(long, value_name = "PORT", value_parser = published_port)]
    publish: Vec<Port>,
    /// Publish a port although a Docker service has it. Both then share its requests
    #[arg(long, requires = "publish")]
    force: bool,
    /// Network, by name or id
    #[arg(long, value_name = "NETWORK", default_value = HOST_NETWORK)]
    network: String,
    /// Address of the service [default: this node's data-path address]
    #[arg(long, value_name = "IP[/PREFIX]", value_parser = address)]
    address: Vec<String>,
    /// Name of the endpoint, if this node has several of the service [default: the service]
    #[arg(long, value_name = "NAME")]
    task: Option<String>,
    /// Label of the endpoint; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    traffic: Box<TrafficArgs>,
    /// Health check of the daemon: http[s]://HOST[:PORT]/PATH, tcp://HOST:PORT or none. Without this option, once a server has
    /// listened on the port, the endpoint is unhealthy while none does
    #[arg(long, value_name = "URL", conflicts_with = "check_command")]
    check: Option<String>,
    /// Health check by a shell command: exit code 0 means healthy. gossipctl runs it and stays in the foreground
    #[arg(long, value_name = "COMMAND")]
    check_command: Option<String>,
    /// Host header of a check over HTTP, for a server with several sites [default: the host of the URL]
    #[arg(long, value_name = "HOST", requires = "check")]
    check_host: Option<String>,
    /// Time between two checks [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    check_interval: Option<String>,
    /// Time limit of a check [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    check_timeout: Option<String>,
    /// Failures in a row that make the endpoint unhealthy [default: 2]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100))]
    check_fall: Option<u32>,
    /// Passes in a row that enable the endpoint again [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100))]
    check_rise: Option<u32>,
    #[command(flatten)]
    waiting: WaitArgs,
    /// Name of the service
    service: String,
    /// Run this command, and keep the endpoint as long as it runs
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Parses a port, such as `80` or `53/udp`.
fn port(text: &str) -> Result<Port, String> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol.parse::<Protocol>().map_err(|error| error.to_string())?;
    match number.parse::<u16>() {
        Ok(port) if port > 0 => Ok(Port::of_machine(protocol, port)),
        _ => Err(format!("{text:?} is not a port; expected 80 or 53/udp")),
    }
}

/// The endpoint of this service that `spec` replaces.
async fn former(client: &Client, network: &str, spec: &EndpointSpec) -> Option<Endpoint> {
    let service = spec.service.as_ref().map(|service| service.name.clone());
    let filter = EndpointFilter {
        network: Some(network.to_owned()),
        service,
        node: Some("self".to_owned()),
        ..EndpointFilter::default()
    };
    // A network that does not exist is reported by the write.
    let listed = client.endpoints(&filter).await.ok()?;
    listed.endpoints.into_iter().find(|endpoint| endpoint.task == spec.task)
}

/// What the write has done, if it was no ordinary change.
fn note(service: &str, former: &Endpoint, present: &Endpoint) -> Option<String> {
    let name = present.task.as_deref().unwrap_or(service);
    if former == present {
        return Some(format!("{name}: unchanged"));
    }
    (former.state == EndpointState::Disabled).then(|| format!("{name}: enabled, as it was disabled"))
}

/// The ports of the former endpoint that `spec` no longer has.
fn replaced_ports(former: &Endpoint, spec: &EndpointSpec) -> Option<String> {
    let key = |port: &Port| (port.target, port.protocol);
    let is_lost = |port: &&Port| !spec.ports.iter().any(|new| key(new) == key(port));
    let lost = former.ports.iter().filter(is_lost);
    let lost: Vec<_> = lost.map(|port| format!("port {}/{}", port.target, port.protocol)).collect();
    Some(lost.join(", ")).filter(|text| !text.is_empty())
}

/// Runs `endpoint add`.
pub(crate) async fn run(socket: &Path, args: AddArgs) -> Result<Outcome, Failure> {
    let AddArgs { port, publish, network, address, task, label, check, check_command, service, command, .. } = &args;
    let mut labels: std::collections::BTreeMap<_, _> = label.iter().cloned().collect();
    labels.extend(args.traffic.clone().settings().labels());
    let settings = CheckSettings {
        interval: args.check_interval.clone(),
        timeout: args.check_timeout.clone(),
        fall: args.check_fall,
        rise: args.check_rise,
    };
    labels.extend(origin_labels(&args));
    match check.as_ref().filter(|check| *check != NO_CHECK) {
        Some(url) => labels.extend(settings.labels(url.clone())),
        None if check_command.is_some() || settings == CheckSettings::default() && args.check_host.is_none() => {}
        None => {
            let message = "there is no check to configure: add --check or --check-command";
            return Err(Failure::new(Exit::Usage, message));
        }
    }
    labels.extend(args.check_host.clone().map(|host| (CHECK_HOST_LABEL.to_owned(), host)));
    if check_without_login(&labels).is_some() {
        return Err(Failure::new(Exit::Usage, CHECK_LOGIN_REFUSAL));
    }
    let spec = EndpointSpec {
        state: if check_command.is_some() { EndpointState::Unhealthy } else { EndpointState::Enabled },
        addresses: address.clone(),
        labels,
        ..EndpointSpec::of_service(service.clone(), task.clone(), [&port[..], publish].concat())
    };
    if let Some(why) = dns_problem(service) {
        warn(&format!("DNS cannot have the service {service:?}, because {why}"));
    }
    if let Some(warning) = idle_monitor_label(&spec.labels) {
        warn(&warning);
    }
    let client = Client::connect(socket).await?;
    if !args.force {
        shared_ports::refuse_new(&client, service, publish).await?;
    }
    if command.is_empty() && check_command.is_none() {
        return store(&client, &args, spec).await;
    }
    let lease = LeaseRequest { network: network.clone(), endpoints: vec![spec], grace: None };
    let check = check_command.clone().map(|command| CommandCheck {
        command,
        timeout: period(args.check_timeout.as_deref(), CHECK_TIMEOUT_DEFAULT),
        rhythm: Rhythm {
            // A command costs more than a request, so it does not run more often while its server starts.
            interval: Some(period(args.check_interval.as_deref(), CHECK_INTERVAL_DEFAULT)),
            fall: args.check_fall.unwrap_or(CHECK_FALL_DEFAULT),
            rise: args.check_rise.unwrap_or(CHECK_RISE_DEFAULT),
        },
    });
    hold(&client, lease, check, command).await
}

/// Writes an endpoint that stays until it is removed.
async fn store(client: &Client, args: &AddArgs, spec: EndpointSpec) -> Result<Outcome, Failure> {
    let AddArgs { network, check, waiting, service, .. } = args;
    let former = former(client, network, &spec).await;
    let replaced = former.as_ref().and_then(|former| replaced_ports(former, &spec));
    let request = EndpointsRequest { set: vec![spec], ..EndpointsRequest::default() };
    let began = Instant::now();
    let EndpointsResponse { endpoints, seen } = client.set_endpoints(network, &request, waiting.wait).await?;
    if check.is_some() && seen.unconfirmed.is_empty() && waiting.wait.is_some_and(|wait| began.elapsed() >= wait) {
        warn(&format!(
            "the new check of {service} may have no result yet, and the endpoint stays in use until it has one"
        ));
    }
    if let Some(ports) = replaced {
        warn(&format!(
            "{service} had {ports} here until now; to have both, add one of them with --task and another name"
        ));
    }
    let mut outcome = Outcome::data(endpoints.iter().map(|endpoint| format!("{}\n", endpoint.id)).collect::<String>());
    for endpoint in &endpoints {
        outcome.notes.extend(former.as_ref().and_then(|former| note(service, former, endpoint)));
        if let Some(reason) = endpoint.labels.get(CHECK_FAILURE_LABEL).filter(|_| check.is_some()) {
            outcome.warnings.push(format!("the check of {service} fails, so it gets no traffic: {reason}"));
        }
        if let Listens::OnLoopbackOnly(finding) = loopback::probe(endpoint).await {
            outcome.warnings.push(format!("{}; {}", finding.what, finding.remedy));
        }
    }
    outcome.warnings.extend(blocked_ports(&endpoints).await);
    outcome.failures.extend(unconfirmed(client, service, &seen.unconfirmed).await);
    Ok(outcome)
}

/// The labels that say how the endpoint was registered, and whether the daemon watches its port.
fn origin_labels(args: &AddArgs) -> impl Iterator<Item = (String, String)> + use<> {
    let registered = match (&args.check_command, args.command.is_empty()) {
        (Some(_), _) => Registered::CheckCommand,
        (None, false) => Registered::Command,
        (None, true) => Registered::Stored,
    };
    let is_watched = args.check.is_none() && args.check_command.is_none();
    let labels =
        [(REGISTERED_LABEL, registered.word())].into_iter().chain(is_watched.then_some((WATCH_LABEL, WATCH_PORT)));
    labels.map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// A warning for each port that ufw blocks.
async fn blocked_ports(endpoints: &[Endpoint]) -> Vec<String> {
    let findings = ufw::blocked_services(endpoints).await;
    findings.into_iter().map(|finding| format!("{}; {}", finding.what, finding.remedy)).collect()
}

/// A duration that the argument parser has checked.
fn period(text: Option<&str>, default: Duration) -> Duration {
    text.and_then(|text| humantime::parse_duration(text).ok()).unwrap_or(default)
}

/// Keeps the endpoint as long as the command runs, or until a signal.
async fn hold(
    client: &Client,
    request: LeaseRequest,
    check: Option<CommandCheck>,
    command: &[OsString],
) -> Result<Outcome, Failure> {
    let failed = |error: std::io::Error| Failure::new(Exit::Failed, format!("cannot wait for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let lease = client.lease(&request).await?;
    let Some((id, first)) = lease.endpoints().first().map(|endpoint| (endpoint.id, endpoint.state)) else {
        return Err(Failure::new(Exit::Failed, "the daemon has leased no endpoint"));
    };
    let mut child = match start(command) {
        Ok(child) => child,
        Err(failure) => {
            remove(client, id).await;
            return Err(failure);
        }
    };
    // The endpoint gets another id when its node joins a cluster anew.
    let id = &Cell::new(id);
    let leased = lease.endpoints().to_vec();
    let keep = keep_lease(client, &request, lease, id);
    let checks = async {
        let repeated = async {
            match &check {
                Some(check) => check.repeat(client, id, first).await,
                None => pending().await,
            }
        };
        let firewall = async {
            for warning in blocked_ports(&leased).await {
                warn(&warning);
            }
        };
        tokio::join!(repeated, firewall, warn_of_loopback(client, id));
    };
    let ended = async {
        match &mut child {
            Some(child) => child.wait().await,
            None => pending().await,
        }
    };
    let mut signalled = async || {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let mut is_own = true;
    let status = tokio::select! {
        status = ended => Some(status),
        () = checks => None,
        lost = keep => {
            warn(&lost);
            is_own = false;
            None
        }
        () = signalled() => None,
    };
    let has_succeeded = matches!(&status, Some(Ok(status)) if status.success());
    // systemd and Ctrl-C send their signal to the command, too, which may end first.
    if is_own && (status.is_none() || has_succeeded || timeout(SIGNAL_DELAY, signalled()).await.is_ok()) {
        // If the daemon does not answer, the command stops all the same.
        let _ =
            client.change_endpoint(&id.get().to_string(), None, EndpointAction::Disable, Some(DISABLE_DEADLINE)).await;
    }
    let status = match (status, child) {
        (Some(status), _) => status,
        (None, Some(child)) => stop(child).await,
        (None, None) => Ok(ExitStatus::default()),
    };
    if is_own {
        remove(client, id.get()).await;
    }
    outcome_of(status)
}

fn outcome_of(status: std::io::Result<ExitStatus>) -> Result<Outcome, Failure> {
    let status = status.map_err(|error| Failure::new(Exit::Failed, format!("cannot wait for the command: {error}")))?;
    // As a shell does it.
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    Ok(Outcome { command_exit: u8::try_from(code).ok(), ..Outcome::default() })
}

fn start(command: &[OsString]) -> Result<Option<Child>, Failure> {
    let Some((program, arguments)) = command.split_first() else { return Ok(None) };
    let child = Command::new(program).args(arguments).spawn();
    child.map(Some).map_err(|error| Failure::new(Exit::Failed, format!("cannot run {}: {error}", program.display())))
}

/// Once the endpoint is enabled, warns if its server listens on loopback only.
async fn warn_of_loopback(client: &Client, id: &Cell<EndpointId>) {
    let mut probes = 0;
    while probes < PROBES_MAX {
        sleep(PROBE_PAUSE).await;
        let Ok(endpoint) = client.endpoint(&id.get().to_string(), None).await else { continue };
        if endpoint.state != EndpointState::Enabled {
            continue;
        }
        match loopback::probe(&endpoint).await {
            Listens::AsRegistered => return,
            Listens::NotYet => probes += 1,
            Listens::OnLoopbackOnly(finding) => return warn(&format!("{}; {}", finding.what, finding.remedy)),
        }
    }
}

async fn stop(mut child: Child) -> std::io::Result<ExitStatus> {
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
    }
    child.wait().await
}

async fn remove(client: &Client, id: EndpointId) {
    if let Err(error) = client.change_endpoint(&id.to_string(), None, EndpointAction::Remove, None).await {
        warn(&format!("the endpoint is removed in some seconds, not at once: {error}"));
    }
}

/// Returns the reason when another program has taken over the endpoint. Takes the lease again after a restart of the
/// daemon.
async fn keep_lease(
    client: &Client,
    request: &LeaseRequest,
    mut lease: crate::client::EndpointLease,
    id: &Cell<EndpointId>,
) -> String {
    loop {
        match lease.lost().await {
            Ok(()) => return "another program has registered this endpoint".to_owned(),
            Err(error) => warn(&format!("connection to the daemon lost; registering again: {error}")),
        }
        lease = loop {
            match client.renew_lease(request).await {
                Ok(lease) => break lease,
                Err(ClientError::Problem(problem)) if problem.status == 400 => return problem.detail,
                Err(_) => sleep(LEASE_PAUSE).await,
            }
        };
        lease.endpoints().iter().for_each(|endpoint| id.set(endpoint.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::network::PublishMode;

    #[test]
    fn port_has_an_optional_protocol() {
        let udp = Port { protocol: Protocol::Udp, published: 53, target: 53, mode: PublishMode::Host };
        assert_eq!(port("53/udp"), Ok(udp));
        assert_eq!(port("80").map(|port| port.protocol), Ok(Protocol::Tcp));
        for bad in ["0", "web", "80:8080", "70000", "80/icmp"] {
            assert!(port(bad).is_err(), "{bad}");
        }
    }
}
