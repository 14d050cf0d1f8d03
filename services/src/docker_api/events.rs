//! `docker events`: those of the local engine, and on managers those of nodes, services, networks, configs and secrets. Programs wait for them, to
//! follow the services of the cluster.
//!
//! Events of the cluster are the difference between two states of the tables. The agent keeps the latest of them, as Docker does, for clients
//! that ask for past ones (`since`). A client that reads slowly misses those that are gone.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use gossipd::api::Member;
use gossipd::record::{Availability, Role, Status};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::api::{Api, role};
use super::exchange::Exchange;
use super::http::{Filters, Request};
use crate::cluster::Tables;
use crate::cluster::documents::Documents;
use crate::cluster::stamps::Stamp;
use crate::engine::read_status;
use crate::model::document::{Document, Spec, is_login_name};
use crate::model::json::{self, field, labels, path};
use crate::model::service::Mode;
use crate::status::Listing;

/// Interval of looking whether an update has ended.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a look: changes that come together make one event.
const PAUSE: Duration = Duration::from_millis(50);
/// How many events of the cluster are kept, as in Docker.
const HISTORY_MAX: usize = 256;
/// docker-py takes an answer without chunks for an error, and waits for its end.
const HEAD: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n";
const LAST_CHUNK: &str = "0\r\n\r\n";

/// Attribute of a service. Programs wait for `updatestate.new=completed`.
const UPDATE_STATE: &str = "updatestate";

/// Something that events tell of.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Subject {
    name: String,
    /// Increases with each change. Nodes have none: only their attributes count.
    index: u64,
    /// An event has the old and the new value of each one that has changed.
    attributes: BTreeMap<&'static str, String>,
    labels: BTreeMap<String, String>,
}

/// All subjects, by kind and id.
type State = BTreeMap<(&'static str, String), Subject>;

fn node(member: &Member) -> Subject {
    let attributes = [
        ("state", if member.status.is_up() { "ready" } else { "down" }),
        ("availability", member.availability.unwrap_or(Availability::Active).word()),
        ("role", role(member.role)),
    ];
    let attributes = attributes.map(|(name, value)| (name, value.to_owned())).into();
    let name = member.hostname.clone().unwrap_or_default();
    Subject { name, index: 0, attributes, labels: member.labels.clone() }
}

fn subject<T>(document: &Document<T>, attributes: BTreeMap<&'static str, String>) -> Subject {
    Subject { name: document.name.clone(), index: document.index, attributes, labels: labels(&document.content) }
}

/// The documents of a kind that has no attributes.
fn subjects<T: Spec>(kind: &'static str, documents: &Documents<T>) -> State {
    let told = documents.all().filter(|document| !is_login_name(&document.name));
    told.map(|document| ((kind, document.id.clone()), subject(document, BTreeMap::new()))).collect()
}

/// The subjects of these services.
fn services<'a>(tables: &Arc<Tables>, meant: impl Iterator<Item = &'a Arc<Document>>) -> State {
    let listing = LazyCell::new(|| Listing::new(Arc::clone(tables)));
    let mut state = State::new();
    for service in meant {
        let update = listing.service(service).update.map(|update| update.state).unwrap_or_default();
        let mut attributes = BTreeMap::from([("image", service.spec.image.clone()), (UPDATE_STATE, update)]);
        if let (Mode::Replicated(replicas), false) = (service.spec.mode, service.spec.is_job()) {
            attributes.insert("replicas", replicas.to_string());
        }
        state.insert(("service", service.id.clone()), subject(service, attributes));
    }
    state
}

/// What this node can tell. None: it is no manager, which can tell nothing, as in a Swarm.
fn state(tables: &Arc<Tables>) -> Option<State> {
    if tables.own().and_then(|own| own.role) != Some(Role::Manager) {
        return None;
    }
    let members = tables.members.iter().filter(|member| member.status != Status::Left);
    let mut state: State = members.map(|member| (("node", member.id.to_string()), node(member))).collect();
    state.extend(services(tables, tables.services.all()));
    state.extend(subjects("network", &tables.overlays));
    state.extend(subjects("config", &tables.configs));
    state.extend(subjects("secret", &tables.secrets));
    Some(state)
}

/// The ids of the services whose updates end without a change of the tables: their tasks only have to run for a while.
fn updating(state: &State) -> BTreeSet<String> {
    let is_open = |state: &String| ["updating", "rollback_started"].contains(&state.as_str());
    let open = state.iter().filter(|(_, subject)| subject.attributes.get(UPDATE_STATE).is_some_and(is_open));
    open.map(|((_, id), _)| id.clone()).collect()
}

/// What a manager has seen at its last look.
struct Known {
    state: State,
    /// See [`updating`].
    updating: BTreeSet<String>,
}

/// An event of the cluster.
#[derive(Debug, Clone)]
struct Recorded {
    event: Value,
    subject: Subject,
    /// Since the Unix epoch, in nanoseconds.
    at: u64,
}

impl Recorded {
    fn line(&self) -> String {
        let mut event = self.event.clone();
        if let Some(fields) = event.as_object_mut() {
            fields.insert("time".to_owned(), (self.at / 1_000_000_000).into());
            fields.insert("timeNano".to_owned(), self.at.into());
        }
        format!("{event}\n")
    }
}

#[derive(Debug, Default)]
struct History {
    latest: VecDeque<Recorded>,
    /// The number of all events, also of those that are gone.
    count: usize,
}

/// The latest events of the cluster, for all clients.
#[derive(Debug, Clone, Default)]
pub(crate) struct Events {
    history: Arc<Mutex<History>>,
    changes: Arc<watch::Sender<()>>,
}

impl Events {
    fn add(&self, events: Vec<(Value, Subject)>) {
        let at = u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()).unwrap_or_default();
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        for (event, subject) in events {
            if history.latest.len() == HISTORY_MAX {
                history.latest.pop_front();
            }
            history.latest.push_back(Recorded { event, subject, at });
            history.count += 1;
        }
        drop(history);
        self.changes.send_replace(());
    }

    /// The events after the first `count` ones, as far as they are kept, and the number of all.
    fn after(&self, count: usize) -> (Vec<Recorded>, usize) {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = (history.count - count.min(history.count)).min(history.latest.len());
        (history.latest.iter().skip(history.latest.len() - wanted).cloned().collect(), history.count)
    }
}

/// Keeps the events of the cluster until the program ends.
pub(crate) async fn record(api: Api) -> ! {
    let mut changes = api.tables.changes();
    let mut known = None;
    let mut read = Stamp::default();
    loop {
        let tables = api.tables.snapshot();
        let events = catch_up(&mut known, &tables, read);
        read = tables.stamps.latest;
        drop(tables);
        if !events.is_empty() {
            api.events.add(events);
        }
        match &known {
            Some(known) => wait_for_change(&mut changes, !known.updating.is_empty()).await,
            // No task makes a worker a manager.
            None => drop(changes.wait_for(|tables| tables.stamps.all_services > read).await),
        }
    }
}

/// Brings the state of an earlier look up to date, and returns the events.
fn catch_up(known: &mut Option<Known>, tables: &Arc<Tables>, read: Stamp) -> Vec<(Value, Subject)> {
    if let Some(known) = known
        && let Some(specs) = tables.changed_specs(read)
    {
        let open = known.updating.iter().filter_map(|id| tables.services.with_id(id));
        let present = services(tables, tables.changed_services(read).into_iter().chain(open));
        let keys = present.keys().cloned().chain(specs.into_iter().map(|id| ("service", id.clone())));
        let before = keys.filter_map(|key| known.state.remove_entry(&key)).collect();
        let events = difference(&before, &present);
        known.updating = updating(&present);
        known.state.extend(present);
        return events;
    }
    let present = state(tables).map(|state| Known { updating: updating(&state), state });
    match (std::mem::replace(known, present), known) {
        (Some(before), Some(present)) => difference(&before.state, &present.state),
        // A node that has become a manager, or is none any more, has seen no change.
        _ => Vec::new(),
    }
}

/// The events between two states, each with its subject.
fn difference(before: &State, after: &State) -> Vec<(Value, Subject)> {
    let event = |(kind, id): &(&str, String), action: &str, subject: &Subject, old: Option<&Subject>| {
        let mut attributes: BTreeMap<String, &str> = [("name".to_owned(), subject.name.as_str())].into();
        for (name, value) in &subject.attributes {
            if let Some(old) = old.and_then(|old| old.attributes.get(name)).filter(|old| *old != value) {
                attributes.insert(format!("{name}.old"), old);
                attributes.insert(format!("{name}.new"), value);
            }
        }
        let actor = json!({ "ID": id, "Attributes": attributes });
        (json!({ "Type": kind, "Action": action, "Actor": actor, "scope": "swarm" }), subject.clone())
    };
    let present = after.iter().filter_map(|(key, subject)| match before.get(key) {
        None => Some(event(key, "create", subject, None)),
        Some(old) if old != subject => Some(event(key, "update", subject, Some(old))),
        Some(_) => None,
    });
    let gone = before.iter().filter(|(key, _)| !after.contains_key(key));
    present.chain(gone.map(|(key, subject)| event(key, "remove", subject, None))).collect()
}

/// Whether a client wants an event of the cluster. A filter for one kind of subject excludes all others.
fn is_wanted(filters: &Filters, event: &Value, subject: &Subject) -> bool {
    let text = |name| json::text(field(event, name));
    let kind = text("Type");
    let is_subject =
        |wanted: &str| subject.name.starts_with(wanted) || json::text(path(event, "Actor.ID")).starts_with(wanted);
    let kinds = ["container", "image", "volume", "plugin", "daemon", "network", "node", "service", "config", "secret"];
    filters.matches("type", |wanted| wanted == kind)
        && filters.matches("event", |wanted| wanted == text("Action"))
        && filters.matches("scope", |wanted| wanted == "swarm")
        && filters.match_labels("label", &subject.labels)
        && kinds.into_iter().all(|of| if of == kind { filters.matches(of, is_subject) } else { !filters.is_set(of) })
}

/// Waits for the next look at the cluster.
async fn wait_for_change(changes: &mut watch::Receiver<Arc<Tables>>, is_updating: bool) {
    sleep(PAUSE).await;
    if is_updating {
        let _ = timeout(UPDATE_INTERVAL, changes.changed()).await;
    } else {
        // The sender lives as long as the tables.
        let _ = changes.changed().await;
    }
}

/// A time as clients send it: seconds since the Unix epoch, with or without a fraction. In nanoseconds.
fn nanoseconds(text: &str) -> Option<u64> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = format!("{fraction:0<9}").get(..9)?.parse::<u64>().ok()?;
    seconds.parse::<u64>().ok()?.checked_mul(1_000_000_000)?.checked_add(fraction)
}

/// The past events that a client asks for.
fn past(request: &Request, events: Vec<Recorded>) -> VecDeque<Recorded> {
    let time = |name| request.parameter(name).filter(|text| !text.is_empty()).and_then(nanoseconds);
    let (since, until) = (time("since"), time("until"));
    if since.is_none() && until.is_none() {
        return VecDeque::new();
    }
    let is_meant = |told: &Recorded| told.at >= since.unwrap_or(0) && told.at <= until.unwrap_or(u64::MAX);
    events.into_iter().filter(is_meant).collect()
}

/// Sends lines, if there are any.
async fn send(client: &mut (impl AsyncWrite + Unpin), lines: &[u8]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    let head = format!("{:x}\r\n", lines.len());
    client.write_all(&[head.as_bytes(), lines, b"\r\n"].concat()).await
}

/// Sends events until the engine has no more (`until`), or the client hangs up.
pub(super) async fn serve(client: &mut Exchange<'_>, request: &Request, api: &Api) -> io::Result<()> {
    let opened = async {
        let mut engine = api.docker.open("GET", &request.target, "", &[]).await?;
        let status = read_status(&mut engine).await?;
        anyhow::Ok((status, engine))
    };
    let (status, mut engine) = match opened.await {
        Ok(opened) => opened,
        Err(error) => return client.answer(503, &json!({ "message": format!("{error:#}") })).await,
    };
    if status != 200 {
        let mut body = Vec::new();
        engine.read_to_end(&mut body).await?;
        return client.answer(status, &serde_json::from_slice(&body).unwrap_or_default()).await;
    }
    let mut client = client.take_over();
    client.write_all(HEAD.as_bytes()).await?;
    let filters = request.filters();
    let lines = |events: &[Recorded]| {
        let wanted = events.iter().filter(|told| is_wanted(&filters, &told.event, &told.subject));
        wanted.map(Recorded::line).collect::<String>()
    };
    let mut changes = api.events.changes.subscribe();
    let (kept, mut count) = api.events.after(0);
    let mut past = past(request, kept);
    let (mut line, mut unexpected) = (Vec::new(), [0]);
    loop {
        tokio::select! {
            read = engine.read_until(b'\n', &mut line) => {
                read?;
                // The last line may have no end, and was perhaps read before.
                let is_over = line.is_empty();
                // The events of the engine and of the cluster, in the order of their times.
                let event: Value = serde_json::from_slice(&line).unwrap_or_default();
                let at = field(&event, "timeNano").as_u64().filter(|_| !is_over).unwrap_or(u64::MAX);
                let earlier = past.iter().take_while(|told| told.at <= at).count();
                send(&mut client, lines(&past.drain(..earlier).collect::<Vec<_>>()).as_bytes()).await?;
                if is_over {
                    return client.write_all(LAST_CHUNK.as_bytes()).await;
                }
                send(&mut client, &line).await?;
                line.clear();
            }
            // The engine sends its own past events at once.
            () = sleep(PAUSE), if !past.is_empty() => {
                send(&mut client, lines(&std::mem::take(&mut past).into_iter().collect::<Vec<_>>()).as_bytes()).await?;
            }
            // The sender lives as long as `api`.
            _ = changes.changed() => {
                let (new, all) = api.events.after(count);
                count = all;
                send(&mut client, lines(&new).as_bytes()).await?;
            }
            // The client sends nothing more.
            _ = client.read(&mut unexpected) => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(name: &str, index: u64, replicas: &str) -> Subject {
        let labels = [("team".to_owned(), "blue".to_owned())].into();
        Subject { name: name.to_owned(), index, attributes: [("replicas", replicas.to_owned())].into(), labels }
    }

    #[test]
    fn events_tell_what_has_changed_and_filters_choose_among_them() {
        let state = |subjects: &[(&'static str, Subject)]| -> State {
            subjects.iter().map(|(kind, subject)| ((*kind, format!("{}-id", subject.name)), subject.clone())).collect()
        };
        let before = state(&[("service", subject("web", 1, "2")), ("service", subject("old", 1, "1"))]);
        let after = state(&[("service", subject("web", 2, "3")), ("config", subject("new", 1, "1"))]);
        let events = difference(&before, &after);
        let shown = |query: &str| -> Vec<String> {
            let request = Request::with_parameters(&[("filters", query)]);
            let wanted = events.iter().filter(|(event, subject)| is_wanted(&request.filters(), event, subject));
            wanted
                .map(|(event, _)| format!("{} {} {}", event["Type"], event["Action"], event["Actor"]["Attributes"]))
                .collect()
        };
        let web = r#""service" "update" {"name":"web","replicas.new":"3","replicas.old":"2"}"#;
        let new = r#""config" "create" {"name":"new"}"#;
        let old = r#""service" "remove" {"name":"old"}"#;
        assert_eq!(shown("{}"), [new, web, old]);
        assert_eq!(shown(r#"{"type":["service"]}"#), [web, old]);
        // An id, or the start of an id or a name.
        for service in ["web-id", "web-", "we"] {
            assert_eq!(shown(&format!(r#"{{"service":["{service}"]}}"#)), [web]);
        }
        assert_eq!(shown(r#"{"event":{"create":true},"label":["team=blue"],"scope":["swarm"]}"#), [new]);
        assert_eq!(shown(r#"{"type":["container"]}"#), [""; 0]);
        assert_eq!(difference(&after, &after).len(), 0);
    }

    #[test]
    fn latest_events_are_kept_for_clients_that_ask_for_a_time() {
        let events = Events::default();
        let tell = |name: &str| events.add(vec![(json!({ "Type": "service" }), subject(name, 1, "1"))]);
        (0..HISTORY_MAX).for_each(|n| tell(&format!("s{n}")));
        let (_, before) = events.after(0);
        tell("new");
        let names =
            |(told, _): (Vec<Recorded>, usize)| told.into_iter().map(|told| told.subject.name).collect::<Vec<_>>();
        assert_eq!(names(events.after(before)), ["new"]);
        assert_eq!((names(events.after(0)).len(), names(events.after(0))[0].as_str()), (HISTORY_MAX, "s1"));
        assert_eq!(events.after(before + 1).0.len(), 0);

        let asked = |since: &str, until: &str| {
            past(&Request::with_parameters(&[("since", since), ("until", until)]), events.after(0).0).len()
        };
        assert_eq!(
            [asked("", ""), asked("1", ""), asked("", "1"), asked("1.5", "4000000000")],
            [0, HISTORY_MAX, 0, HISTORY_MAX]
        );
        assert_eq!(nanoseconds("1700000000.25"), Some(1_700_000_000_250_000_000));
        assert_eq!([nanoseconds("-1"), nanoseconds("x"), nanoseconds("1.x")], [None; 3]);
    }
}
