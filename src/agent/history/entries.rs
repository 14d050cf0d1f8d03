//! Objects and changes of the event stream as entries of the history. Pure.
//!
//! Only this file reads the objects. It takes no value of a register, and of an endpoint's labels only its tags and the reason of a failed check.

use std::collections::BTreeMap;

use gossipd_client::api::watch::{Cause, Change, Object, Values};
use gossipd_client::api::{CHECK_FAILURE_LABEL, Endpoint, Finding, HistoryEntry as Entry, Member, SpecEntry, tags};
use gossipd_core::record::network::EndpointState;
use gossipd_core::record::{NodeId, Status};

pub(super) const FORMAT: u32 = 1;
const WHY_CHARS_MAX: usize = 400;
const NO_ENDPOINT: &str = "no usable endpoint";

fn entry(kind: &str, id: String, what: String, state: &str) -> Entry {
    let mut entry = Entry::default();
    (entry.format, entry.kind, entry.id, entry.what, entry.state) =
        (FORMAT, kind.to_owned(), id, what, state.to_owned());
    entry
}

fn short(text: &str) -> Option<String> {
    Some(text.chars().take(WHY_CHARS_MAX).collect())
}

/// A remark about the history itself. `cause` is its word for programs.
pub(crate) fn note(cause: &str, text: &str, time: &str) -> Entry {
    let mut note = entry("note", "note".to_owned(), "history".to_owned(), text);
    note.cause = Some(cause.to_owned());
    time.clone_into(&mut note.time);
    note
}

/// The begin of a time in which this node may have missed changes.
pub(crate) fn gap(state: &str, why: Option<&str>, time: &str) -> Entry {
    let mut gap = entry("gap", format!("gap/{state}"), "this node".to_owned(), state);
    (gap.trouble, gap.why, gap.time) = (true, why.and_then(short), time.to_owned());
    gap
}

pub(crate) fn finding(finding: &Finding, time: &str) -> Entry {
    let code = finding.code.word();
    let mut found = entry("finding", format!("finding/{code}"), format!("finding {code}"), finding.severity.word());
    (found.trouble, found.why, found.time) = (true, short(&finding.what), time.to_owned());
    found
}

/// The end of the object that an entry is about.
pub(crate) fn ended(last: Entry, time: &str) -> Entry {
    let is_service = last.kind == "service";
    let mut end = entry(&last.kind, last.id, last.what, if is_service { NO_ENDPOINT } else { Entry::GONE });
    (end.trouble, end.node, end.services, end.time) = (is_service, last.node, last.services, time.to_owned());
    end.name = last.name;
    end.tags = last.tags;
    end
}

/// Whether the object of an entry exists. A service exists by its usable endpoints.
pub(super) fn exists(entry: &Entry) -> bool {
    entry.kind != "note" && entry.state != Entry::GONE && entry.state != NO_ENDPOINT
}

/// An object has changed if this has.
pub(super) fn standing(entry: &Entry) -> (&str, Option<u64>) {
    (&entry.state, entry.version)
}

/// The node of an entry that says that this node is down.
pub(super) fn down_node(entry: &Entry) -> Option<NodeId> {
    if entry.kind == "node" && entry.state == Status::Down.word() { entry.id.parse().ok() } else { None }
}

/// The node of an entry about an endpoint.
pub(super) fn owner(entry: &Entry) -> Option<NodeId> {
    if entry.kind == "endpoint" { entry.id.split('/').nth(1)?.parse().ok() } else { None }
}

fn served(name: &str) -> Entry {
    let mut service = entry("service", format!("service/{name}"), format!("service {name}"), "usable");
    service.services.push(name.to_owned());
    service
}

/// A node begins or ends to serve a service.
fn count_node(served: &mut BTreeMap<Box<str>, usize>, service: &str, serves: bool) {
    let count = served.entry(service.into()).or_default();
    *count = count.saturating_add_signed(if serves { 1 } else { -1 });
    if *count == 0 {
        served.remove(service);
    }
}

/// As much of the cluster as entries need.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    /// Host names, and whether the nodes take traffic.
    nodes: BTreeMap<NodeId, (String, bool)>,
    /// The last node that has left the list. Changes of its endpoints and settings follow.
    last_gone: Option<(NodeId, String)>,
    /// The number of enabled endpoints on each node of each service, sorted by service.
    endpoints: BTreeMap<NodeId, Vec<(Box<str>, usize)>>,
    /// The usable services, each with the number of its nodes that take traffic.
    served: BTreeMap<Box<str>, usize>,
}

impl Cluster {
    /// Takes a snapshot, which begins with the members, as far as the result is read: an entry without a time for each object.
    pub(super) fn start(&mut self, mut objects: impl Iterator<Item = Object>) -> impl Iterator<Item = Entry> {
        let mut services = None;
        let next = move || match objects.find_map(|object| self.take(&object)) {
            Some(entry) => Some(entry),
            None => services.get_or_insert_with(|| self.served.clone().into_keys()).next().map(|name| served(&name)),
        };
        std::iter::from_fn(next).filter(exists)
    }

    fn take(&mut self, object: &Object) -> Option<Entry> {
        match object {
            Object::Members { value } => {
                self.set_node(value.id, Some(value));
                Some(self.node(value))
            }
            Object::Specs { value } => Some(self.setting(value)),
            Object::Endpoints { value } => {
                self.count(value, 1);
                Some(self.endpoint(value))
            }
            _ => None,
        }
    }

    /// The entries for a change: its own, and those of services that lose their last usable endpoint or get their first.
    pub(super) fn apply(&mut self, change: &Change) -> Vec<Entry> {
        let concerned = self.concerned(&change.values);
        let were_served: Vec<_> = concerned.iter().map(|name| self.is_served(name)).collect();
        let [old, new] = match &change.values {
            Values::Members { old, new } => {
                match (old, new) {
                    (_, Some(new)) => _ = self.set_node(new.id, Some(new)),
                    (Some(old), None) => self.last_gone = self.set_node(old.id, None).map(|name| (old.id, name)),
                    (None, None) => {}
                }
                [old, new].map(|value| value.as_ref().map(|member| self.changed_node(member, change.cause, &concerned)))
            }
            Values::Specs { old, new } => [old, new].map(|value| value.as_ref().map(|spec| self.setting(spec))),
            Values::Endpoints { old, new } => {
                old.iter().for_each(|endpoint| self.count(endpoint, -1));
                new.iter().for_each(|endpoint| self.count(endpoint, 1));
                [old, new].map(|value| value.as_ref().map(|endpoint| self.endpoint(endpoint)))
            }
            _ => [None, None],
        };
        let own = match (old, new) {
            (Some(old), None) => exists(&old).then(|| ended(old, "")),
            (old, new) => new.filter(|new| old.is_none_or(|old| standing(&old) != standing(new))),
        };
        let flipped = concerned.iter().zip(were_served).filter(|(name, was)| self.is_served(name) != *was);
        let flipped = flipped.map(|(name, was)| if was { ended(served(name), "") } else { served(name) });
        let mut entries: Vec<_> = own.into_iter().chain(flipped).collect();
        entries.iter_mut().for_each(|entry| entry.time.clone_from(&change.time));
        entries
    }

    fn concerned(&self, values: &Values) -> Vec<String> {
        let mut names: Vec<_> = match values {
            Values::Members { old: Some(node), .. } | Values::Members { new: Some(node), .. } => {
                self.endpoints.get(&node.id).into_iter().flatten().map(|(name, _)| name.to_string()).collect()
            }
            Values::Endpoints { old, new } => {
                old.iter().chain(new).filter_map(|endpoint| Some(endpoint.service.as_ref()?.name.clone())).collect()
            }
            _ => Vec::new(),
        };
        names.dedup();
        names
    }

    /// Returns the former name of the node.
    fn set_node(&mut self, id: NodeId, node: Option<&Member>) -> Option<String> {
        let took_traffic = self.takes_traffic(id);
        let former = match node {
            Some(node) => {
                let name = node.hostname.clone().unwrap_or_else(|| id.to_string());
                self.nodes.insert(id, (name, node.status.takes_traffic(node.availability)))
            }
            None => self.nodes.remove(&id),
        };
        if self.takes_traffic(id) != took_traffic {
            for (service, _) in self.endpoints.get(&id).into_iter().flatten() {
                count_node(&mut self.served, service, !took_traffic);
            }
        }
        former.map(|(name, _)| name)
    }

    fn takes_traffic(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|(_, takes_traffic)| *takes_traffic)
    }

    fn count(&mut self, endpoint: &Endpoint, more: isize) {
        let counts = endpoint.state == EndpointState::Enabled
            && !endpoint.addresses.is_empty()
            && endpoint.owner_down_since.is_none();
        let Some(service) = endpoint.service.as_ref().filter(|_| counts) else { return };
        let (name, takes_traffic) = (service.name.as_str(), self.takes_traffic(endpoint.node));
        let own = self.endpoints.entry(endpoint.node).or_default();
        let place = own.binary_search_by_key(&name, |(name, _)| name);
        let before = place.map_or(0, |at| own.remove(at).1);
        let count = before.saturating_add_signed(more);
        if count > 0 {
            own.reserve_exact(1);
            own.insert(place.unwrap_or_else(|at| at), (name.into(), count));
        } else if own.is_empty() {
            self.endpoints.remove(&endpoint.node);
        }
        if takes_traffic && (before > 0) != (count > 0) {
            count_node(&mut self.served, name, count > 0);
        }
    }

    fn is_served(&self, service: &str) -> bool {
        self.served.contains_key(service)
    }

    fn name(&self, node: NodeId) -> String {
        let gone = self.last_gone.as_ref().filter(|(id, _)| *id == node).map(|(_, name)| name);
        self.nodes.get(&node).map(|(name, _)| name).or(gone).cloned().unwrap_or_else(|| node.to_string())
    }

    fn node(&self, member: &Member) -> Entry {
        let name = self.name(member.id);
        let mut node = entry("node", member.id.to_string(), format!("node {name}"), member.status.word());
        (node.trouble, node.node) = (matches!(member.status, Status::Suspect | Status::Down), Some(name));
        node
    }

    fn changed_node(&self, member: &Member, cause: Cause, services: &[String]) -> Entry {
        let mut node = self.node(member);
        let absence = member.is_shutting_down().then_some("shutdown").or(member.maintenance_s.map(|_| "restart"));
        node.announced = absence.filter(|_| member.status == Status::Suspect).map(str::to_owned);
        node.cause = Some(cause.word().to_owned());

        let mut why = match &node.announced {
            Some(absence) => format!("announced {absence}"),
            None => cause.word().to_owned(),
        };
        if node.trouble && !services.is_empty() {
            let shares = self.endpoints.get(&member.id).into_iter().flatten();
            node.endpoint_counts = shares.clone().map(|(_, count)| *count).collect();
            let shares: Vec<_> = shares.map(|(name, count)| format!("{count} of {name}")).collect();
            why += &format!("; unusable meanwhile: {}", shares.join(", "));
        }
        (node.why, node.services) = (short(&why), services.to_vec());
        node
    }

    fn setting(&self, spec: &SpecEntry) -> Entry {
        let (field, key) = (spec.field.as_str(), spec.key.as_deref().unwrap_or_default());
        let node = spec.node.map(|node| self.name(node));
        let what = node.as_ref().map_or_else(|| "cluster".to_owned(), |name| format!("node {name}"));
        let (kind, what, state) = match (field, spec.value.as_deref()) {
            ("register", value) => (field, format!("register {key}"), value.map_or(Entry::GONE, |_| "set").to_owned()),
            ("label", None) => ("setting", format!("{what}, label {key}"), Entry::GONE.to_owned()),
            ("label", Some(value)) => ("setting", format!("{what}, label {key}"), format!("set to {value}")),
            ("availability" | "role", Some(value)) => ("setting", what, value.to_owned()),
            ("join-token", _) => ("setting", what, format!("{key} join token replaced or revoked")),
            ("ca", _) => ("setting", what, format!("change of the CA, phase {key}")),
            _ => ("setting", what, field.to_owned()),
        };
        let subject = spec.node.map(|node| node.to_string()).unwrap_or_default();
        // The phases of a change of the CA replace each other.
        let mut setting =
            entry(kind, format!("{subject}/{field}/{}", if field == "ca" { "" } else { key }), what, &state);
        (setting.node, setting.version, setting.by) = (node, Some(spec.version), Some(self.name(spec.by)));
        setting.version_string = Some(spec.version.to_string());
        setting.why = spec.reason.as_deref().and_then(short);
        setting
    }

    fn endpoint(&self, of: &Endpoint) -> Entry {
        let (node, service) = (self.name(of.node), of.service.as_ref().map(|service| service.name.clone()));
        let name = of.task.clone().or_else(|| service.clone()).unwrap_or_else(|| of.id.to_string());
        let id = format!("{}/{}/{}", of.network, of.node, of.id);
        let mut endpoint = entry("endpoint", id, format!("endpoint {name}, {node}"), of.state.word());
        (endpoint.node, endpoint.services) = (Some(node), Vec::from_iter(service));
        endpoint.name = Some(name);
        endpoint.tags = tags(&of.labels).map(str::to_owned).collect();
        endpoint.trouble = of.state == EndpointState::Unhealthy;
        endpoint.why = of.labels.get(CHECK_FAILURE_LABEL).and_then(|why| short(why));
        endpoint
    }
}
