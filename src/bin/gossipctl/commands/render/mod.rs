//! `gossipctl render`: writes a file from a template, again after each change, and runs a command when the file has
//! changed.
//!
//! Changes are gathered for [`GATHER_TIME`]. `job` writes the file and runs the command.
//!
//! Each run of the command may reload a proxy. What can no longer take traffic leaves the file at once. What is only new
//! waits until `--exec-interval` has passed since the last addition. What [`returns`] after a suspicion, or was [`resting`] for
//! maintenance, does not wait.
//!
//! A daemon that has not synced does not know the endpoints of other nodes. Until it has, no service of an existing file is emptied
//! for that reason: see [`Cluster::writable`].

mod command;
mod confirmation;
mod job;
pub(crate) mod last_error;
mod lost_reload;
mod proxy;
mod resting;
mod returns;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::command::{Exec, Limit};
use self::confirmation::Confirmation;
use self::job::Job;
use self::resting::Resting;
use self::returns::Returns;
use crate::api::watch::Topic;
use crate::client::{
    Client, ClientError, MemberTable, NetworkTable, Notice, Standing, Subscription, Update, WatchOptions,
};
use crate::follow::next_notice;
use crate::options::pause;
use crate::output::{Exit, Failure, Outcome, warn};
use crate::template::{Context, Template};

/// How long the first change waits for others. Short beside the time in which a failure is detected.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// Default of `--exec-interval`.
const EXEC_INTERVAL: &str = "5s";
/// The domain of daemons that do not tell it.
const DNS_DOMAIN_DEFAULT: &str = "gossip.internal";

pub(crate) const EXAMPLES: &str = "\
Examples:
  gossipctl render --template nginx --output /etc/nginx/conf.d/gossipd.conf \\
    --exec 'nginx -t -q && nginx -s reload' --pid-file /run/nginx.pid
  gossipctl render --template haproxy --service web --output /etc/haproxy/web.cfg \\
    --exec 'systemctl reload haproxy' --pid-file /run/haproxy.pid
  gossipctl render --template my.conf.j2 --output - --once

Variables of a template:
  services   NAME and ENDPOINTS of each service: those that can take traffic, with address, port, protocol, hostport, node,
             task, labels, tags, weight, and priority: 0 if it takes the traffic of this machine. On a node of the service,
             ENDPOINTS keeps peers that do not listen. SERVERS, for proxies, drops them, and has each TCP address and port once.
             TARGETS also has the failed ones, for Prometheus. CONFIG_NAME is valid in configuration files
  nodes      nodes that have not left: hostname, ip, status, availability, role, labels, id, in_hosts
MiniJinja's syntax: {% for service in services %}{{ service.name }}{% endfor %}";

/// Arguments of `render`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RenderArgs {
    /// File with a MiniJinja template, or hosts, nginx, haproxy or prometheus for a built-in one
    #[arg(long, value_name = "FILE")]
    template: String,
    /// File to write; - for stdout. Devices and pipes are written to, not replaced
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// Shell command to run after the file has changed
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Pid file of the nginx or HAProxy that the command reloads. The command waits for a reload in progress, and has succeeded
    /// when new workers have replaced the former ones. Without a master process, the option has no effect
    #[arg(long, value_name = "FILE", requires = "exec")]
    pid_file: Option<PathBuf>,
    /// Shortest time between two runs of the command because of new endpoints or nodes. One that can no longer take
    /// traffic leaves the file at once, and returns at once after maintenance, or if its node was only suspect
    #[arg(long, value_name = "DURATION", default_value = EXEC_INTERVAL, value_parser = pause)]
    exec_interval: Duration,
    /// Time limit of the command: after it, the command is killed and has failed. 0s: no limit. The default doubles with each
    /// kill up to 1h, and is 1h with --once [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = pause)]
    exec_timeout: Option<Duration>,
    /// Only these services, also while they have no endpoint; TAG.SERVICE selects a tag; can be repeated [default: all services]
    #[arg(long, value_name = "SERVICE")]
    service: Vec<String>,
    /// Fail without the right to write. By default, render confirms changes if it has that right: 'endpoint disable' and 'node drain' on
    /// any node then wait until the file has the change and the command has succeeded
    #[arg(long, conflicts_with = "once")]
    confirm: bool,
    /// Let no command wait for this file
    #[arg(long, conflicts_with = "confirm")]
    no_confirm: bool,
    /// Write the file once, and exit
    #[arg(long)]
    once: bool,
}

/// What the event stream has told of the cluster.
struct Cluster {
    updates: Subscription,
    members: MemberTable,
    networks: NetworkTable,
    /// The domain of the cluster's own names. `None`: ask the daemon, which may have another configuration since its start.
    domain: Option<String>,
    /// The daemon had synced when it last told.
    is_synced: bool,
}

impl Cluster {
    /// Reads the current state. A program that confirms changes needs the revisions of all topics.
    async fn read(client: &Client, confirms: bool) -> Result<Self, ClientError> {
        let topics = if confirms { Vec::new() } else { vec![Topic::Members, Topic::Endpoints] };
        let updates = client.watch(WatchOptions { topics, ..WatchOptions::default() });
        let (members, networks) = (MemberTable::default(), NetworkTable::default());
        let mut cluster = Self { updates, members, networks, domain: None, is_synced: false };
        while let Some(notice) = cluster.updates.next_notice().await.transpose()? {
            cluster.apply(&notice);
            if cluster.members.standing() != Standing::Disconnected {
                break;
            }
        }
        Ok(cluster)
    }

    fn apply(&mut self, notice: &Notice) {
        self.members.follow(notice);
        self.networks.follow(notice);
        match notice {
            Notice::Update(Update::Snapshot { .. }) => (self.domain, self.is_synced) = (None, false),
            Notice::Standing(Standing::Current | Standing::Isolated) => self.is_synced = true,
            _ => {}
        }
    }

    /// Waits for a line of the stream. Returns whether the state may have changed. Cancel safe.
    async fn next_change(&mut self) -> Result<bool, Failure> {
        let notice = next_notice(&mut self.updates).await?;
        notice.iter().for_each(|notice| self.apply(notice));
        Ok(notice.is_some_and(|notice| notice != Notice::Standing(Standing::Disconnected)))
    }

    /// What the file may show of `context`; `None`: it stays as it is. `written` is what this process has put there.
    fn writable(&self, context: Context, job: &Job, written: Option<&Context>, wanted: &[String]) -> Option<Context> {
        if self.is_synced || !job.has_text() {
            return Some(context);
        }
        match written {
            Some(written) => Some(context.with_lost_services(written)),
            // The file may have any service, unless the options name them.
            None => (!wanted.is_empty() && context.services.iter().all(|service| !service.endpoints.is_empty()))
                .then_some(context),
        }
    }

    /// The variables of a template.
    async fn context(
        &mut self,
        client: &Client,
        template: &Template,
        wanted: &[String],
    ) -> Result<Context, ClientError> {
        let domain = match self.domain.take() {
            Some(domain) => domain,
            None => client.self_info().await?.dns_domain.unwrap_or_else(|| DNS_DOMAIN_DEFAULT.to_owned()),
        };
        let endpoints = self.networks.endpoints().take_while(|_| template.has_services());
        let context = Context::select(self.members.iter(), endpoints, wanted, &domain, template.last_resort());
        self.domain = Some(domain);
        Ok(if template.reads_targets() { context.with_targets(self.networks.endpoints()) } else { context })
    }
}

/// Runs `render`.
pub(crate) async fn run(socket: &Path, args: RenderArgs) -> Result<Outcome, Failure> {
    let output = args.output.clone();
    let is_lasting = !args.once;
    let done = render(socket, args).await;
    if is_lasting && let Err(failure) = &done {
        last_error::report(socket, &output, &failure.message).await;
    }
    done
}

async fn render(socket: &Path, args: RenderArgs) -> Result<Outcome, Failure> {
    let RenderArgs {
        template,
        output,
        exec,
        pid_file,
        exec_interval,
        exec_timeout,
        service,
        confirm,
        no_confirm,
        once,
    } = args;
    let may_confirm = !once && !no_confirm;
    let limit = Limit::new(exec_timeout, once);
    let may_lose_reloads = template == "haproxy" && pid_file.is_none();
    let exec = exec.filter(|command| !command.is_empty()).map(|command| Exec::new(command, pid_file, limit));
    let template = Template::load(&template)?;
    let client = Client::connect(socket).await?;
    let mut cluster = Cluster::read(&client, may_confirm).await?;
    let context = cluster.context(&client, &template, &service).await?;
    let text = template.render(&context)?;
    for idle in context.services.iter().filter(|known| service.contains(&known.name) && known.endpoints.is_empty()) {
        warn(&format!("no endpoint of service {} can take traffic at the moment", idle.name));
    }
    if output == Path::new("-") && once {
        return Ok(Outcome::data(text));
    }
    if output == Path::new("-") {
        return Err(Failure::new(Exit::Usage, "--output - needs --once"));
    }
    let followed = followed_services(&template, &service);
    let confirmation = if may_confirm { Confirmation::begin(&client, &output, followed, confirm).await? } else { None };
    let mut job = Job::new(output, exec, may_lose_reloads);
    let written = cluster.writable(context, &job, None, &service);
    match written {
        Some(_) if once => job.apply_once(&text, &client).await?,
        Some(_) => job.apply(&text, &client).await?,
        None => warn(&format!(
            "{}; the file stays as it is until a sync. If the other nodes are gone, delete the file and run this again",
            Standing::NotSynced
        )),
    }
    if once {
        return Ok(Outcome::default());
    }
    let shown = Shown { context: written, text, next_addition: Instant::now(), interval: exec_interval };
    let failed = |error: io::Error| Failure::new(Exit::Failed, format!("cannot wait for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let is_applied = shown.context.is_some() && job.retry().is_none();
    let applied = watch::Sender::new(if is_applied { cluster.networks.revision() } else { 0 });
    let confirm = async {
        match &confirmation {
            Some(confirmation) => confirmation.follow(&applied).await,
            None => std::future::pending::<!>().await,
        }
    };
    let done = tokio::select! {
        done = follow(&client, cluster, &template, &service, (job, shown), &applied) => done.map(|()| Outcome::default()),
        never = confirm => never,
        _ = terminate.recv() => Ok(Outcome::default()),
        _ = interrupt.recv() => Ok(Outcome::default()),
    };
    // After a failure the file is out of date, so the wait for it goes on.
    if let Some(confirmation) = confirmation.filter(|_| done.is_ok()) {
        confirmation.end().await;
    }
    done
}

/// The services whose changes wait for the file.
fn followed_services(template: &Template, wanted: &[String]) -> String {
    match (template.has_services(), wanted.is_empty()) {
        (false, _) => String::new(),
        (true, true) => "*".to_owned(),
        (true, false) => wanted.join(","),
    }
}

/// What the file shows.
struct Shown {
    /// `None`: the file is from before this process.
    context: Option<Context>,
    text: String,
    /// When the command may run for additions.
    next_addition: Instant,
    interval: Duration,
}

/// Renders after each change, for ever. The daemon lists a failed template, write or command as a finding.
async fn follow(
    client: &Client,
    mut cluster: Cluster,
    template: &Template,
    wanted: &[String],
    (mut job, mut shown): (Job, Shown),
    applied: &watch::Sender<u64>,
) -> Result<(), Failure> {
    let mut is_waiting = false;
    let mut returns = Returns::default();
    let mut resting = Resting::default();
    resting.note(&cluster.members, &cluster.networks, Instant::now());
    loop {
        job.report(client).await;
        let addition = is_waiting.then_some(shown.next_addition);
        let wake = job.next_try().into_iter().chain(addition).min();
        let is_due = tokio::select! {
            changed = cluster.next_change() => changed?,
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => true,
        };
        if !is_due {
            continue;
        }
        is_waiting = false;
        let end = Instant::now() + GATHER_TIME;
        while let Ok(changed) = timeout_at(end, cluster.next_change()).await {
            changed?;
        }
        // If the daemon does not answer, the stream brings its state when it is back.
        let Ok(context) = cluster.context(client, template, wanted).await else { continue };
        let Some(context) = cluster.writable(context, &job, shown.context.as_ref(), wanted) else { continue };
        let former = shown.context.as_ref().unwrap_or(&context);
        let is_same = shown.context.is_some() && *former == context;
        let text = if is_same { Ok(shown.text.clone()) } else { template.render(&context) };
        let Some(text) = job.rendered(text) else { continue };

        let mut has_additions = false;
        if job.has_command() {
            let mut returned = returns.follow(former, &context, Instant::now());
            returned.extend(resting.take_returned(former, &context));
            if template.has_services() {
                resting.note(&cluster.members, &cluster.networks, Instant::now());
            }
            // A template may need the new endpoints. Then they do not wait.
            let without_new = match context.without_new(former, &returned) {
                rest if rest == context => Some(text.clone()),
                rest if rest == *former => Some(shown.text.clone()),
                rest => template.render(&rest).ok(),
            };
            has_additions = without_new.as_ref() != Some(&text);
            is_waiting = has_additions
                && without_new.as_ref() == Some(&shown.text)
                && !job.is_due()
                && Instant::now() < shown.next_addition;
        }
        if is_waiting {
            continue;
        }
        job.apply(&text, client).await?;
        if has_additions {
            shown.next_addition = Instant::now() + shown.interval;
        }
        // Before the sync, the file may keep endpoints that the daemon does not list.
        if job.retry().is_none() && cluster.is_synced {
            applied.send_replace(cluster.networks.revision());
        }
        if job.retry().is_none() || shown.context.is_none() {
            (shown.context, shown.text) = (Some(context), text);
        }
    }
}
