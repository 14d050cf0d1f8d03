//! `disable` and `enable`: each changes endpoints of this node and their notes in one write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{MaintenanceAction, MaintenanceRequest, Problem, ProblemKind};
use gossipd_core::driver::OwnEndpoint;
use gossipd_core::driver::turn::Leaving;
use gossipd_core::health::{Event, Health, Source};
use gossipd_core::node::endpoints::store::EndpointStore;
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use gossipd_core::record::{Availability, NodeId};
use gossipd_core::reserved::{Note, NoteReason, SILENCE_LABEL, is_covered_by_all, is_held, is_monitored, is_replaced};

use super::confirm::{self, Subject};
use super::job::{Job, SHORT};
use super::turn;
use super::words::{self, why_out};
use crate::agent::endpoints::references::find_network;
use crate::agent::endpoints::writes::{find_own, id_of_task};

/// The default limit of a forced `disable`. It runs in `ExecStop=`, where the reload of a proxy may wait for that same unit.
/// Debian's unit of nginx gives each such command 5 s.
const FORCED: Duration = Duration::from_secs(4);

/// The endpoints of one node, with its notes.
pub(super) type Endpoints = BTreeMap<EndpointName, Endpoint>;

pub(super) fn endpoints_of(tables: &EndpointStore, owner: NodeId) -> Endpoints {
    tables.endpoints_of(owner).filter_map(|(name, body)| Some((name, body.endpoint().ok()?))).collect()
}

/// The notes among these endpoints, by the endpoints that they are about.
pub(super) fn notes_of(endpoints: &Endpoints) -> BTreeMap<EndpointName, Note> {
    let notes = endpoints.iter().filter_map(|(name, carrier)| Some((name.owner, Note::of(&carrier.labels)?)));
    notes.map(|(owner, note)| (EndpointName { network: note.network, owner, id: note.id }, note)).collect()
}

const fn key(name: &EndpointName) -> OwnEndpoint {
    (name.network, name.id)
}

fn title(task: Option<&String>, id: EndpointId) -> String {
    task.cloned().unwrap_or_else(|| id.to_string())
}

fn is_of(endpoint: &Endpoint, service: &String) -> bool {
    endpoint.service.as_ref().is_some_and(|of| of.name == *service || of.id == *service)
}

/// What a request names.
#[derive(Debug, Default)]
struct Selection {
    /// As they are before the change.
    found: Endpoints,
    /// The endpoints that only their notes know. That of `endpoint add --` vanishes with each crash of a broken release.
    missing: BTreeMap<EndpointName, Note>,
    /// For the output.
    names: Vec<String>,
    warnings: Vec<String>,
    problems: Vec<Problem>,
}

impl Selection {
    fn of(node: &Node, own: &Endpoints, request: &MaintenanceRequest) -> Self {
        let mut selection = Self::default();
        let network = match request.network.as_deref().map(|network| find_network(node, network)).transpose() {
            Ok(network) => network,
            Err(problem) => return Self { problems: vec![problem], ..selection },
        };
        let notes = notes_of(own);
        let in_network = |name: &EndpointName| network.is_none_or(|network| network == name.network);
        let vanished = || notes.iter().filter(|(name, _)| in_network(name) && !own.contains_key(name));
        let is_noted = |name: &EndpointName| notes.get(name).is_some_and(|note| note.reason == NoteReason::All);

        if request.all && request.action == MaintenanceAction::Disable {
            selection.add(own, |_, it| is_covered_by_all(it) && it.state != EndpointState::Disabled);
        } else if request.all {
            selection.add(own, |name, _| is_noted(name));
            selection.add_missing(vanished().filter(|(name, _)| is_noted(name)));
        }
        for service in &request.services {
            let present = selection.add(own, |name, it| in_network(name) && is_of(it, service));
            if present + selection.add_missing(vanished().filter(|(_, note)| note.service == *service)) == 0 {
                selection.problems.push(ProblemKind::NotFound.problem(format!(
                    "this node has no endpoint of the service {service:?}; 'gossipctl endpoint ls' lists the endpoints"
                )));
            }
        }
        for reference in &request.endpoints {
            if selection.add_missing(vanished().filter(|(_, note)| note.task.as_ref() == Some(reference))) > 0 {
                continue;
            }
            match find_own(node, reference, request.network.as_deref()) {
                Ok(name) => {
                    selection.found.extend(own.get(&name).map(|endpoint| (name, endpoint.clone())));
                    selection.names.push(reference.clone());
                }
                Err(problem) => selection.problems.push(problem),
            }
        }

        let named = request.endpoints.iter().filter(|reference| selection.names.contains(reference));
        let rest = own.iter().filter(|(name, _)| in_network(name) && !selection.found.contains_key(name));
        selection.warnings = named.filter_map(|name| rest_of_service(name, rest.clone(), request.action)).collect();
        selection
    }

    /// Returns how many endpoints fit.
    fn add(&mut self, own: &Endpoints, fits: impl Fn(&EndpointName, &Endpoint) -> bool) -> usize {
        let mut titles = Vec::new();
        for (name, endpoint) in own.iter().filter(|(name, endpoint)| fits(name, endpoint)) {
            titles.push((name.network, title(endpoint.task.as_ref(), name.id)));
            self.found.insert(*name, endpoint.clone());
        }
        titles.sort();
        let count = titles.len();
        self.names.extend(titles.into_iter().map(|(_, title)| title));
        count
    }

    fn add_missing<'a>(&mut self, notes: impl Iterator<Item = (&'a EndpointName, &'a Note)>) -> usize {
        let before = self.names.len();
        for (name, note) in notes {
            self.names.push(title(note.task.as_ref(), name.id));
            self.missing.insert(*name, note.clone());
        }
        self.names.len() - before
    }

    /// Tells the client, and begins the wait after the change.
    fn report(&mut self, job: &mut Job, default: Duration) {
        job.warnings.append(&mut self.warnings);
        job.problems.append(&mut self.problems);
        job.changed(std::mem::take(&mut self.names), default);
    }
}

/// A warning if an endpoint has the name of its service, and other endpoints of that service on this node lack the change.
fn rest_of_service<'a>(
    service: &String,
    rest: impl Iterator<Item = (&'a EndpointName, &'a Endpoint)>,
    action: MaintenanceAction,
) -> Option<String> {
    let is_enable = action == MaintenanceAction::Enable;
    let (command, state) =
        if is_enable { ("enable", "is still disabled") } else { ("disable", "can still take traffic") };
    let unchanged = rest.filter(|(_, it)| is_of(it, service) && (it.state == EndpointState::Disabled) == is_enable);
    let names: BTreeSet<_> = unchanged.map(|(name, endpoint)| title(endpoint.task.as_ref(), name.id)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the service {service} {state} on this node, as {}; 'gossipctl endpoint {command} --service {service}' changes all its endpoints here",
            words::first_names(names)
        )
    })
}

/// One write for each network. That of `host` comes first: it has the notes, which have to exist if anything is disabled.
fn writes(changes: impl IntoIterator<Item = (OwnEndpoint, Option<Endpoint>)>) -> Vec<Write> {
    let mut by_network = BTreeMap::<_, Vec<_>>::new();
    for ((network, id), endpoint) in changes {
        by_network.entry((network != NetworkId::HOST, network)).or_default().push((id, endpoint));
    }
    by_network.into_iter().map(|((_, network), endpoints)| Write::Set { network, endpoints }).collect()
}

/// Disables endpoints. Notes what `--all` takes, and the endpoints that vanish while their command restarts. Any other endpoint loses
/// an earlier note, so that `enable --all` leaves it disabled.
fn disabling(found: &Endpoints, earlier: &BTreeMap<EndpointName, Note>, is_all: bool) -> Vec<Write> {
    let mut changes = Vec::new();
    for (name, endpoint) in found {
        let reason = if is_all { NoteReason::All } else { NoteReason::Disable };
        if let Some(mut note) = Note::about(key(name), endpoint, reason) {
            // What has not returned from the last maintenance is still expected back.
            note.was_unhealthy &= earlier.get(name).is_none_or(|earlier| earlier.was_unhealthy);
            let is_kept = is_all || is_held(&endpoint.labels) && is_monitored(&endpoint.labels);
            let id = id_of_task(name.owner, NetworkId::HOST, &note.own_task());
            changes.push(((NetworkId::HOST, id), is_kept.then(|| note.carrier())));
        }

        let mut disabled = Endpoint { state: EndpointState::Disabled, ..endpoint.clone() };
        disabled.labels.remove(SILENCE_LABEL);
        changes.push((key(name), Some(disabled)));
    }
    writes(changes)
}

async fn select(job: &Job, request: &MaintenanceRequest) -> Result<Selection, Problem> {
    let request = request.clone();
    job.query(move |node| Selection::of(node, &endpoints_of(node.drafted(), node.identity().id), &request)).await
}

pub(super) async fn disable(job: &mut Job, request: &MaintenanceRequest) -> Result<(), Problem> {
    let mut first = select(job, request).await?;
    let leaving = if request.all { Leaving::All } else { Leaving::Endpoints(first.found.keys().map(key).collect()) };
    let Some(mut turn) = turn::take(job, leaving, request).await? else {
        job.problems.append(&mut first.problems);
        return Ok(());
    };

    // The turn may have taken minutes.
    let asked = request.clone();
    let change = job.membership.core.write_all(move |node| {
        let own = endpoints_of(node.drafted(), node.identity().id);
        let selection = Selection::of(node, &own, &asked);
        // A second `disable --all` changes nothing, and has to wait all the same.
        let earlier = own.iter().filter(|(_, endpoint)| asked.all && is_covered_by_all(endpoint));
        let subject = Subject::of(selection.found.iter().chain(earlier));
        (disabling(&selection.found, &notes_of(&own), asked.all), (selection, subject))
    });
    let (mut selection, subject) = change.await?;
    if !selection.found.is_empty() {
        selection.warnings.extend(words::warnings(&turn.losses, false));
    }
    let is_brief = request.force && request.timeout.is_none();
    selection.report(job, if is_brief { FORCED } else { SHORT });
    if request.detach {
        return Ok(());
    }

    let is_awaited = request.all || !selection.found.is_empty();
    let late = if is_awaited { confirm::wait(job, &subject).await } else { None };
    turn.end().await;
    match late {
        Some(late) if is_brief => job.warnings.push(late),
        Some(late) => job.fail(late),
        None => confirm::wait_for_readers(job, &subject).await,
    }
    Ok(())
}

/// What has to become usable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    /// Any endpoint of this service on this node.
    Service(String),
    /// This endpoint.
    Endpoint(String, EndpointName),
    /// This endpoint, or others of its service with its ports.
    Ports(String, EndpointName),
}

impl Awaited {
    fn all(selection: &Selection, notes: &BTreeMap<EndpointName, Note>, request: &MaintenanceRequest) -> Vec<Self> {
        let present = selection.found.iter().map(|(name, endpoint)| {
            let service = request.services.iter().find(|service| is_of(endpoint, service));
            (name, endpoint.task.as_ref(), service)
        });
        // An endpoint of `endpoint add --` is missing while its unit restarts. It enables itself.
        let missing = selection.missing.iter().map(|(name, note)| (name, note.task.as_ref(), None));
        let awaited = present.chain(missing).filter_map(|(name, task, service)| match service {
            Some(service) => Some(Self::Service(service.clone())),
            None if !request.all => Some(Self::Endpoint(title(task, name.id), *name)),
            None => {
                notes.get(name).filter(|note| !note.was_unhealthy).map(|_| Self::Ports(title(task, name.id), *name))
            }
        });
        Vec::from_iter(awaited.collect::<BTreeSet<_>>())
    }

    fn title(&self) -> &str {
        let (Self::Service(title) | Self::Endpoint(title, _) | Self::Ports(title, _)) = self;
        title
    }

    /// Its best endpoint.
    fn find<'a>(&self, own: &'a Endpoints) -> Option<(&'a EndpointName, &'a Endpoint)> {
        match self {
            Self::Service(service) => {
                own.iter().filter(|(_, it)| is_of(it, service)).min_by_key(|(_, it)| it.state != EndpointState::Enabled)
            }
            Self::Endpoint(_, name) | Self::Ports(_, name) => own.get_key_value(name),
        }
    }

    /// `None`: it is back.
    fn why_out<'a>(&self, own: &'a Endpoints) -> Option<&'a str> {
        let best = self.find(own).map(|(_, endpoint)| endpoint);
        let is_back = |endpoint: &Endpoint| {
            endpoint.state == EndpointState::Enabled
                || matches!(self, Self::Ports(..)) && is_replaced(endpoint, own.values())
        };
        (!best.is_some_and(is_back)).then(|| why_out(best))
    }
}

pub(super) async fn enable(job: &mut Job, request: &MaintenanceRequest) -> Result<(), Problem> {
    let keys: Vec<_> = select(job, request).await?.found.keys().map(key).collect();
    let ports = Arc::clone(&job.membership.ports);
    let sockets = ports.look(&keys).await;
    let asked = request.clone();
    let change = job.membership.core.write_all(move |node| {
        let own = endpoints_of(node.drafted(), node.identity().id);
        let selection = Selection::of(node, &own, &asked);
        let enabled = selection.found.iter().map(|(name, stored)| {
            let events = [Event::Enabled, ports.looked(key(name), stored, sockets.as_ref())];
            let mut endpoint = stored.clone();
            Health::of(stored).after(Source::of(&stored.labels), events).store_in(&mut endpoint);
            (key(name), Some(endpoint))
        });
        let awaited = Awaited::all(&selection, &notes_of(&own), &asked);
        (writes(enabled), (selection, awaited))
    });
    let (mut selection, awaited) = change.await?;
    job.membership.checker.tell(selection.found.keys().map(key).collect(), Event::Enabled).await;
    selection.report(job, SHORT);
    if request.detach || awaited.is_empty() {
        return Ok(());
    }

    let own = loop {
        let own = job.query(|node| endpoints_of(node.endpoints(), node.identity().id)).await?;
        let late: Vec<_> =
            awaited.iter().filter_map(|awaited| Some((awaited.title(), awaited.why_out(&own)?))).collect();
        let Some((first, why)) = late.first() else { break own };
        if job.pause(&format!("{first} to become usable: {why}")).await {
            continue;
        }
        let limit = job.limit();
        for (name, why) in late {
            job.fail(format!(
                "{name} is not usable on this node after {limit}: {why}; repair its server, and it takes traffic by itself"
            ));
        }
        return Ok(());
    };

    match confirm::wait(job, &Subject::of(awaited.iter().filter_map(|awaited| awaited.find(&own)))).await {
        Some(late) if request.wait_applied => job.fail(late),
        late => job.warnings.extend(late),
    }
    let availability = job.query(|node| node.member(node.identity().id)?.availability()).await?;
    if availability == Some(Availability::Drain) {
        let warning = "this node is drained, so it gets no traffic; run 'gossipctl node activate NODE' on a manager";
        job.warnings.push(warning.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use gossipd_core::reserved::Mark;
    use testkit::contract;

    use super::*;

    #[test]
    fn note_and_mark_are_those_of_the_contract() {
        let text = contract::line("maintenance note");
        let note: Note = serde_json::from_str(text).unwrap();
        assert_eq!((note.reason, serde_json::to_string(&note).unwrap().as_str()), (NoteReason::Drain, text));

        let text = contract::line("maintenance mark");
        let mark: Mark = serde_json::from_str(text).unwrap();
        assert_eq!((mark.nodes.len(), serde_json::to_string(&mark).unwrap().as_str()), (1, text));
    }
}
