//! `gossipctl consul`: answers the reading part of Consul's catalog and health API, from the event stream.
//!
//! `query` reads a request, `catalog` makes its answer, and `answers` gives that an index. `readers` knows who has read it. The catalog changes only while the
//! daemon's lists are whole, so that no client gets an empty list by mistake.

mod answers;
mod catalog;
mod query;
mod readers;

use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clap::Args;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST, USER_AGENT};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::answers::{Answers, index_at};
use self::catalog::{Catalog, Changes, key};
use self::query::{Query, Refusal, Route};
use self::readers::{RECENT, Readers};
use crate::api::AppliedReport;
use crate::api::watch::Values;
use crate::client::{Client, Notice, Standing, Update, WatchOptions};
use crate::follow::next_notice;
use crate::output::{Exit, Failure, Outcome};
use crate::record::network::{HOST_NETWORK, NetworkId};

/// Prometheus keeps one request waiting for each service.
const WAITING_MAX: usize = 4_096;
const CONNECTIONS_MAX: usize = WAITING_MAX + 512;
/// After a change of the catalog, further changes gather this many times as long as that change took.
const PAUSE_FACTOR: u32 = 4;
/// Consul keeps an idle connection, and a request fails if it meets the end of its connection.
const IDLE_MAX: Duration = Duration::MAX;
/// Without the event stream: the time between two questions whether the node is still a member.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(500);
/// The daemon stops waiting for a program after 60 s without a report.
const REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// Time between two looks at clients that are behind.
const READERS_INTERVAL: Duration = Duration::from_millis(100);
/// So much of the header `User-Agent` tells clients apart.
const AGENT_BYTES_MAX: usize = 64;

/// Arguments of `consul`.
#[derive(Debug, Args)]
pub(crate) struct ConsulArgs {
    /// Address for clients. There is no authentication
    #[arg(long, value_name = "ADDR:PORT", default_value = "127.0.0.1:8500")]
    listen: SocketAddr,
    /// Host name that clients may use, in addition to localhost and IP addresses; can be repeated
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// Network whose services are listed
    #[arg(long, value_name = "NETWORK", default_value = HOST_NETWORK)]
    network: String,
    /// Name of the data centre in all answers
    #[arg(long, value_name = "NAME", default_value = "dc1")]
    datacenter: String,
    /// Also list the UDP ports of an endpoint that has TCP ports. Consul's API has no protocol, so a proxy would connect to them with TCP
    #[arg(long)]
    udp_ports: bool,
}

#[derive(Default)]
struct State {
    answers: Answers,
    readers: Readers,
    /// The catalog is of a node whose lists may be incomplete.
    is_partial: bool,
    /// Since when the node is isolated, or the daemon is away.
    stale_since: Option<Instant>,
}

/// What the daemon has told, and the catalog does not have yet.
#[derive(Default)]
struct News {
    changes: Changes,
    /// The changes are those of an empty catalog.
    is_snapshot: bool,
    /// The revision of the last update.
    revision: u64,
}

impl News {
    fn is_empty(&self) -> bool {
        self.changes.members.is_empty() && self.changes.endpoints.is_empty()
    }

    fn add(&mut self, update: Update, network: NetworkId) {
        let Changes { members, endpoints } = &mut self.changes;
        match update {
            Update::Snapshot { members, endpoints, revision, .. } => {
                let listed = endpoints.iter().filter(|endpoint| endpoint.network == network);
                *self = Self { changes: Changes::of(members.iter(), listed), is_snapshot: true, revision };
            }
            Update::Change(change) => {
                self.revision = change.revision;
                let is_listed = change.values.network() == Some(network);
                match change.values {
                    Values::Members { old, new } => {
                        members.extend(old.map(|old| (old.id, None)));
                        members.extend(new.map(|new| (new.id, Some(*new))));
                    }
                    Values::Endpoints { old, new } if is_listed => {
                        endpoints.extend(old.map(|old| (key(&old), None)));
                        endpoints.extend(new.map(|new| (key(&new), Some(*new))));
                    }
                    _ => {}
                }
            }
            Update::Resumed { .. } | Update::Resync { .. } => {}
        }
    }
}

struct Server {
    args: ConsulArgs,
    state: Mutex<State>,
    waiting: Semaphore,
    /// The revision that the catalog has.
    revision: watch::Sender<Option<u64>>,
}

/// Serves until the process ends.
pub(crate) async fn run(socket: &Path, args: ConsulArgs) -> Result<Outcome, Failure> {
    let (client, name) = (Client::connect(socket).await?, &args.network);
    let other = if name == HOST_NETWORK { None } else { Some(client.network(name).await?) };
    let network = other.as_ref().map_or(NetworkId::HOST, |other| other.id);
    if other.is_some_and(|other| !other.attached) {
        let message = format!("this node does not know the endpoints of {name}: run 'gossipctl network attach {name}'");
        return Err(Failure::new(Exit::Failed, message));
    }
    // With a lower limit, fewer requests can wait.
    let _ = gossipd_core::open_files::raise_limit();
    let failed = |error| Failure::new(Exit::Failed, format!("cannot listen on {}: {error}; see --listen", args.listen));
    let listener = TcpListener::bind(args.listen).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let _ = writeln!(io::stdout(), "http://{address}");
    let (waiting, revision) = (Semaphore::new(WAITING_MAX), watch::Sender::new(None));
    let server = Arc::new(Server { args, state: Mutex::default(), waiting, revision });
    let shared = Arc::clone(&server);
    let answer = move |request: Request<_>| {
        let (server, (head, _)) = (Arc::clone(&shared), request.into_parts());
        async move {
            server.answer(&head).await.unwrap_or_else(|(status, text)| {
                let response = Response::builder().status(status).header(CONTENT_TYPE, "text/plain; charset=utf-8");
                response.body(Full::from(text + "\n")).unwrap_or_default()
            })
        }
    };
    tokio::select! {
        result = server.follow(&client, network) => result,
        never = server.report_reads(&client, address) => never,
        () = gossipd::cli::http::serve(&listener, CONNECTIONS_MAX, IDLE_MAX, answer) => Ok(Outcome::default()),
    }
}

/// Ends when the daemon runs, and its node has left or was removed: no sync will correct the last catalog.
async fn outside_cluster(client: &Client) {
    while !client.self_info().await.is_ok_and(|own| own.cluster.is_none()) {
        sleep(MEMBERSHIP_INTERVAL).await;
    }
}

impl Server {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn follow(&self, client: &Client, network: NetworkId) -> Result<Outcome, Failure> {
        // The reports need the revisions of all changes.
        let watch = || client.watch(WatchOptions::default());
        let mut updates = watch();
        let (mut news, mut standing) = (News::default(), Standing::Disconnected);
        let (mut has_catalog, mut pause_ends) = (false, Instant::now());
        loop {
            let is_whole = matches!(standing, Standing::Current | Standing::Isolated);
            // The last whole catalog is better than a part, and a part is better than none.
            let is_partial = self.state().is_partial;
            let is_better = is_whole || standing == Standing::NotSynced && (is_partial || !has_catalog);
            let has_news = news.is_snapshot || has_catalog && (!news.is_empty() || is_whole && is_partial);
            if is_whole && !has_news {
                self.revision.send_if_modified(|known| known.replace(news.revision) != Some(news.revision));
            }
            tokio::select! {
                biased;
                () = sleep_until(pause_ends), if is_better && has_news => {
                    self.state().is_partial = !is_whole;
                    let (begun, index) = (Instant::now(), index_at(SystemTime::now()));
                    let News { changes, is_snapshot, revision } = std::mem::take(&mut news);
                    news.revision = revision;
                    if is_snapshot {
                        self.state().answers.set(index, Catalog::of(changes, &self.args.datacenter, self.args.udp_ports));
                    } else {
                        self.state().answers.change(index, changes);
                    }
                    (has_catalog, pause_ends) = (true, Instant::now() + begun.elapsed() * PAUSE_FACTOR);
                }
                () = outside_cluster(client), if has_catalog && standing == Standing::Disconnected => {
                    has_catalog = false;
                    self.state().answers.clear();
                    // The next membership begins with a snapshot.
                    (updates, news) = (watch(), News::default());
                }
                notice = next_notice(&mut updates) => if let Some(notice) = notice? {
                    match notice {
                        Notice::Update(update) => news.add(update, network),
                        Notice::Standing(told) => standing = told,
                        _ => {}
                    }
                    let stale_since = &mut self.state().stale_since;
                    *stale_since = stale_since.or(Some(Instant::now())).filter(|_| standing != Standing::Current);
                }
            }
        }
    }

    /// Tells the daemon up to which revision the clients have read the catalog. A daemon that is away, or refuses, misses no more than that.
    async fn report_reads(&self, client: &Client, address: SocketAddr) -> ! {
        let mut revisions = self.revision.subscribe();
        loop {
            let _ = timeout(REPORT_INTERVAL, revisions.changed()).await;
            let revision = *revisions.borrow_and_update();
            let index = self.state().answers.index();
            let are_behind = || {
                let State { answers, readers, .. } = &mut *self.state();
                readers.are_behind(index, answers)
            };
            let end = Instant::now() + RECENT;
            while are_behind() && Instant::now() < end {
                sleep(READERS_INTERVAL).await;
            }

            let settled = self.state().readers.settled;
            sleep_until(settled.unwrap_or_else(Instant::now)).await;
            let _ = client.report_read(&AppliedReport { revision, name: Some(format!("consul {address}")) }).await;
        }
    }

    /// Notes that the sender of a request has the answer with this index.
    fn note_read(&self, request: &Parts, query: &Query, index: u64) -> Arc<()> {
        let agent = request.headers.get(USER_AGENT).map(|agent| agent.as_bytes().iter().copied().take(AGENT_BYTES_MAX));
        let reader =
            (request.extensions.get::<SocketAddr>().map(SocketAddr::ip), agent.into_iter().flatten().collect());
        let State { answers, readers, .. } = &mut *self.state();
        readers.note((reader, query.clone()), index, answers)
    }

    /// A web page can make its own name resolve to this address, and then read the answers.
    fn is_known_host(&self, request: &Parts) -> bool {
        let authority = request.headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        let host = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']']));
        let mut names = self.args.host.iter().map(String::as_str).chain(["localhost"]);
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
    }

    async fn answer(&self, request: &Parts) -> Result<Response<Full<Bytes>>, Refusal> {
        let refusal = |status, text: &str| (status, text.to_owned());
        if !self.is_known_host(request) {
            return Err(refusal(StatusCode::FORBIDDEN, "this server is not known by that name; see --host"));
        }
        if request.method != Method::GET {
            return Err(refusal(
                StatusCode::METHOD_NOT_ALLOWED,
                "this API only reads; 'gossipctl endpoint add' registers a service",
            ));
        }
        let (query, (known, wait)) =
            query::parse(request.uri.path(), request.uri.query().unwrap_or_default(), &self.args.datacenter)?;
        let answer = self.state().answers.get(&query);
        let unavailable = || {
            refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node is in no cluster, or has not synced yet; see 'gossipctl status'",
            )
        };
        // Of a part of the catalog, only the instances of one service are of use. Any other answer would delete routes of a proxy.
        let is_of_service = matches!(query.route, Route::HealthOfService(_) | Route::Service(_));
        let is_of_use = |body: &Bytes| !self.state().is_partial || is_of_service && body != "[]";
        let mut answer = answer.ok_or_else(unavailable)?;
        let (_, body) = answer.borrow().clone();
        if !is_of_use(&body) {
            return Err(unavailable());
        }
        if answer.borrow().0 == known {
            let _slot = self
                .waiting
                .try_acquire()
                .map_err(|_| refusal(StatusCode::TOO_MANY_REQUESTS, "too many requests wait"))?;
            let _waiting = self.note_read(request, &query, known);
            timeout(wait, answer.changed()).await.unwrap_or(Ok(())).map_err(|_| unavailable())?;
        }
        let (index, body) = answer.borrow().clone();
        if !is_of_use(&body) {
            return Err(unavailable());
        }
        self.note_read(request, &query, index);
        let (status, body) = if query.route == Route::MissingKey {
            (StatusCode::NOT_FOUND, Bytes::new())
        } else {
            (StatusCode::OK, body)
        };
        let stale = self.state().stale_since.map_or(Duration::ZERO, |since| since.elapsed());
        let response = Response::builder()
            .status(status)
            .header(CONTENT_TYPE, "application/json")
            .header("X-Consul-Index", index)
            .header("X-Consul-KnownLeader", "true")
            .header("X-Consul-LastContact", stale.as_millis().to_string());
        response.body(Full::new(body)).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }
}
