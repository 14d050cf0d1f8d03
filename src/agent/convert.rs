//! Conversions between the protocol core's types and the API's types. Pure functions.

use std::collections::BTreeMap;
use std::sync::Arc;

use gossipd_client::api::watch::{Cause, Change, Object, Values};
use gossipd_client::api::{
    Attachment, CHECK_LABEL, CUT_OFF_KEY, Capacity, Conflict, Degraded, Endpoint, EndpointRef, EndpointSpec,
    ManagerStatus, Member, Platform, Port, Problem, ProblemKind, REACH_KEY, SHUTDOWN_KEY, STORAGE_KEY, Service,
    SpecEntry, check_without_login,
};
use gossipd_core::node;
use gossipd_core::node::endpoints::store::{self, RecordChange};
use gossipd_core::record::network::{Cidr, EndpointId, EndpointName, Mac, NetworkError, NetworkId, PublishedPort};
use gossipd_core::record::spec::{SpecValue, Subject};
use gossipd_core::record::{NodeId, NodeMeta, Role, Status, base36_encode, network as record, spec};
use gossipd_core::wire::certificate::ca_digest;

use super::time::rfc3339;
use crate::session::SnapshotItem;

// ---- networks and endpoints -----------------------------------------------------------------------------------------

/// An attachment.
pub(super) fn api_attachment(
    node: NodeId,
    network: NetworkId,
    attachment: &record::Attachment,
    down_since_ms: Option<u64>,
    complete: Option<bool>,
) -> Attachment {
    let record::Attachment { name, vtep, mac, epoch: _ } = attachment;
    Attachment {
        network,
        name: name.clone(),
        node,
        data_path_addr: *vtep,
        mac: mac.map(|mac| mac.to_string()),
        owner_down_since: down_since_ms.map(rfc3339),
        complete,
    }
}

/// An endpoint.
pub(super) fn api_endpoint(name: EndpointName, endpoint: &record::Endpoint, down_since_ms: Option<u64>) -> Endpoint {
    let EndpointName { network, owner, id } = name;
    let record::Endpoint { service, task, state, addresses, mac, ports, aliases, task_aliases, labels } =
        endpoint.clone();
    Endpoint {
        id,
        network,
        node: owner,
        service: service.map(|record::Service { id, name, vip_v4, vip_v6 }| Service {
            id: Some(id),
            name,
            vip_v4,
            vip_v6,
        }),
        task,
        state,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        mac: mac.map(|mac| mac.to_string()),
        ports: ports.into_iter().map(Port::from).collect(),
        aliases,
        task_aliases,
        labels,
        owner_down_since: down_since_ms.map(rfc3339),
    }
}

/// Parses an endpoint from a request. The protocol core checks its limits.
///
/// # Errors
/// `bad-request` for an address that cannot be parsed.
pub(super) fn parse_endpoint(spec: EndpointSpec) -> Result<(Option<EndpointId>, record::Endpoint), Problem> {
    let EndpointSpec { id, service, task, state, addresses, mac, ports, aliases, task_aliases, mut labels } = spec;
    strip_check_login(&mut labels);
    let bad = |error: NetworkError| ProblemKind::BadRequest.problem(error.to_string());
    let addresses: Result<Vec<Cidr>, _> = addresses.iter().map(|text| text.parse().map_err(bad)).collect();
    let port = |Port { protocol, published, target, mode }| PublishedPort { protocol, published, target, mode };
    let service = service.map(|Service { id, name, vip_v4, vip_v6 }| {
        let id = id.unwrap_or_else(|| name.clone());
        record::Service { id, name, vip_v4, vip_v6 }
    });
    let endpoint = record::Endpoint {
        service,
        task,
        state,
        addresses: addresses?,
        mac: mac.as_deref().map(parse_mac).transpose()?,
        ports: ports.into_iter().map(port).collect(),
        aliases,
        task_aliases,
        labels,
    };
    Ok((id, endpoint))
}

/// Removes `user:password@` from the URL of a check. Returns whether the labels contained one.
pub(super) fn strip_check_login(labels: &mut BTreeMap<String, String>) -> bool {
    let Some(url) = check_without_login(labels) else { return false };
    labels.insert(CHECK_LABEL.to_owned(), url);
    true
}

/// Parses a MAC address.
///
/// # Errors
/// `bad-request`.
pub(super) fn parse_mac(text: &str) -> Result<Mac, Problem> {
    text.parse().map_err(|error: NetworkError| ProblemKind::BadRequest.problem(error.to_string()))
}

/// An address conflict.
pub(super) fn api_conflict(conflict: &store::Conflict) -> Conflict {
    let store::Conflict { network, addr, services, endpoints } = conflict;
    let endpoints = endpoints.iter().map(|(node, id)| EndpointRef { node: *node, id: *id }).collect();
    Conflict { network: *network, address: *addr, endpoints, services: services.clone() }
}

/// A change of an attachment or endpoint. Both pairs tell the state before and after it: since when its owner is down, and for an
/// attachment of this node, whether the tables have come.
pub(super) fn record_change(
    change: &RecordChange,
    (was_down, is_down): (Option<u64>, Option<u64>),
    (had_tables, has_tables): (Option<bool>, Option<bool>),
) -> Values {
    match change {
        RecordChange::Attachment { owner, network, old, new } => {
            let value = |stored: &Option<Arc<record::Attachment>>, down, complete| {
                stored.as_ref().map(|attachment| Box::new(api_attachment(*owner, *network, attachment, down, complete)))
            };
            Values::Networks { old: value(old, was_down, had_tables), new: value(new, is_down, has_tables) }
        }
        RecordChange::Endpoint { name, old, new } => {
            let value = |stored: &Option<Arc<record::Endpoint>>, down| {
                stored.as_ref().map(|endpoint| Box::new(api_endpoint(*name, endpoint, down)))
            };
            Values::Endpoints { old: value(old, was_down), new: value(new, is_down) }
        }
    }
}

/// A change of an address conflict.
pub(super) fn conflict_change(old: Option<&store::Conflict>, new: Option<&store::Conflict>) -> Values {
    let value = |stored: Option<&store::Conflict>| stored.map(|conflict| Box::new(api_conflict(conflict)));
    Values::Conflicts { old: value(old), new: value(new) }
}

// ---- members and spec entries ---------------------------------------------------------------------------------------

/// The reasons why a node is degraded.
pub(super) fn degraded(reasons: &[node::Degraded]) -> Vec<Degraded> {
    let word = |reason: &node::Degraded| match reason {
        node::Degraded::Isolated => Degraded::Isolated,
        node::Degraded::UdpBlocked => Degraded::UdpBlocked,
        node::Degraded::Slow => Degraded::Slow,
        node::Degraded::ClockSkew => Degraded::ClockSkew,
    };
    reasons.iter().map(word).collect()
}

/// A member. `me` is this node, `health` its local health, `now` the monotonic time.
pub(super) fn api_member(member: node::Member, me: NodeId, health: &node::Health, now: node::Instant) -> Member {
    let (role, availability, manager_status) = (member.role(), member.availability(), manager_status(&member));
    let node::Member {
        swim,
        status,
        since_ms,
        meta: record,
        heard,
        rtt,
        distance,
        tcp_only,
        is_unreached,
        is_cut_off,
        // The role shows it.
        is_admitted: _,
        spec: decided,
    } = member;
    let is_self = swim.identity.id == me;
    let reasons = match (is_self, tcp_only) {
        (true, _) => health.reasons.as_slice(),
        (false, true) => &[node::Degraded::UdpBlocked],
        (false, false) => &[],
    };
    let record = record.as_deref();
    let details = record.map(|record| &record.details);
    Member {
        id: swim.identity.id,
        hostname: record.map(|record| record.hostname.clone()),
        address: swim.identity.addr,
        status,
        since: rfc3339(since_ms),
        availability,
        role,
        manager_status,
        leader_term: details.and_then(|details| details.leader_term),
        labels: decided.labels.iter().map(|(key, (value, _))| (key.clone(), value.clone())).collect(),
        spec: decided.all().map(api_spec).collect(),
        data_path_addr: record.map(|record| record.data_path_addr),
        version: record.map(|record| record.agent_version.clone()),
        protocol: record.map(|record| *record.protocols),
        services_agent: record.and_then(|record| *record.services_agent),
        platform: record.map(|record| Platform { os: record.os.clone(), arch: record.arch.clone() }),
        joined_at: record.map(|record| rfc3339(record.joined_at_ms)),
        certificate_expires_at: details.map(|d| d.certificate_expires_at_ms).filter(|ms| *ms > 0).map(rfc3339),
        capacity: details.filter(|d| d.cpus > 0).map(|d| Capacity { cpus: d.cpus, memory_bytes: d.memory_bytes }),
        daemon_labels: details.map(|details| details.labels.clone()).unwrap_or_default(),
        metadata: metadata(record, is_unreached, is_cut_off),
        generation: swim.identity.generation,
        incarnation: swim.incarnation,
        last_heard_ms: (heard > node::Instant::ZERO).then(|| node::micros(now - heard) / 1_000),
        rtt_us: rtt.map(node::micros),
        distance_us: distance.map(node::micros),
        degraded: degraded(reasons),
        maintenance_s: record.map(|record| record.maintenance_s).filter(|away_s| *away_s > 0),
        is_self,
    }
}

/// The metadata of a member's programs, with the keys that this daemon adds.
fn metadata(record: Option<&NodeMeta>, is_unreached: bool, is_cut_off: bool) -> BTreeMap<String, String> {
    let mut metadata = record.map(|record| record.details.metadata.clone()).unwrap_or_default();
    let shuts_down = record.is_some_and(|record| *record.shuts_down);
    let cannot_store = record.is_some_and(|record| *record.cannot_store);
    for (key, value, is_set) in [
        (REACH_KEY, "indirect", is_unreached),
        (CUT_OFF_KEY, "true", is_cut_off),
        (SHUTDOWN_KEY, "announced", shuts_down),
        (STORAGE_KEY, "failing", cannot_store),
    ] {
        metadata.remove(key);
        metadata.extend(is_set.then(|| (key.to_owned(), value.to_owned())));
    }
    metadata
}

/// The manager status of a member; `None` for a worker.
pub(super) fn manager_status(member: &node::Member) -> Option<ManagerStatus> {
    let is_certified = member.meta.as_ref().is_some_and(|record| record.role == Role::Manager);
    if !is_certified || member.role() != Some(Role::Manager) {
        return None;
    }
    let leads = member.meta.as_ref().is_some_and(|record| record.details.leader_term.is_some());
    Some(match member.status {
        Status::Ready | Status::Suspect if leads => ManagerStatus::Leader,
        Status::Ready | Status::Suspect => ManagerStatus::Reachable,
        Status::Down | Status::Left => ManagerStatus::Unreachable,
    })
}

/// A spec entry.
pub(super) fn api_spec(entry: &spec::SpecEntry) -> SpecEntry {
    let spec::SpecEntry { subject, value, reason, deadline_ms, timestamp } = entry;
    let (field, key, value) = match value {
        SpecValue::Availability(availability) => ("availability", None, Some(availability.to_string())),
        SpecValue::Role(role) => ("role", None, Some(role.to_string())),
        SpecValue::Label(key, value) => ("label", Some(key.clone()), value.clone()),
        SpecValue::Removed => ("removed", None, None),
        SpecValue::Token(role, _) => ("join-token", Some(role.to_string()), None),
        SpecValue::Ca(spec::CaStep { certificate, phase }) => {
            ("ca", Some(phase.word().to_owned()), Some(base36_encode(&ca_digest(certificate), 50)))
        }
        SpecValue::Register(name, value) => ("register", Some(name.clone()), value.clone()),
        SpecValue::Other(..) => ("other", None, None),
    };
    SpecEntry {
        node: match subject {
            Subject::Node(node) => Some(*node),
            Subject::Cluster => None,
        },
        field: field.to_owned(),
        key,
        value,
        by: timestamp.signer,
        at: rfc3339(timestamp.at.ms()),
        version: timestamp.at.bits(),
        reason: reason.clone(),
        deadline: deadline_ms.map(rfc3339),
        version_string: timestamp.at.bits().to_string(),
    }
}

// ---- event stream ---------------------------------------------------------------------------------------------------

/// A member for the event stream. Fields that change without an event are blank (see `api::watch`).
pub(super) fn streamed_member(member: node::Member, me: NodeId) -> Member {
    let member = api_member(member, me, &node::Health::default(), node::Instant::ZERO);
    Member { incarnation: 0, last_heard_ms: None, rtt_us: None, distance_us: None, degraded: Vec::new(), ..member }
}

/// An object of the snapshot.
pub(super) fn object(listed: SnapshotItem, me: NodeId) -> Object {
    match listed {
        SnapshotItem::Member(member) => Object::Members { value: Box::new(streamed_member(member, me)) },
        SnapshotItem::Spec(spec) => Object::Specs { value: Box::new(api_spec(&spec)) },
        SnapshotItem::Attachment(owner, network, attachment, down_since_ms) => {
            Object::Networks { value: Box::new(api_attachment(owner, network, &attachment, down_since_ms, None)) }
        }
        SnapshotItem::MarkedAttachment(owner, network, own, down_since_ms, complete) => {
            Object::Networks { value: Box::new(api_attachment(owner, network, &own, down_since_ms, Some(complete))) }
        }
        SnapshotItem::Endpoint(name, body, down_since_ms) => match body.endpoint() {
            Ok(endpoint) => Object::Endpoints { value: Box::new(api_endpoint(name, &endpoint, down_since_ms)) },
            // This daemon does not know the endpoint's format.
            Err(_) => Object::Other,
        },
        SnapshotItem::Conflict(conflict) => Object::Conflicts { value: Box::new(api_conflict(&conflict)) },
    }
}

/// What every change has.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChangeHead {
    /// Its revision.
    pub revision: u64,
    /// When it happened, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Why it happened.
    pub cause: node::Cause,
}

/// A change of a member.
pub(super) fn member_change(
    head: ChangeHead,
    old: Option<node::Member>,
    new: Option<node::Member>,
    me: NodeId,
) -> Change {
    let value = |member: Option<node::Member>| member.map(|member| Box::new(streamed_member(member, me)));
    change(head, Values::Members { old: value(old), new: value(new) })
}

/// A change of a spec entry.
pub(super) fn spec_change(head: ChangeHead, old: Option<&spec::SpecEntry>, new: Option<&spec::SpecEntry>) -> Change {
    let value = |entry: Option<&spec::SpecEntry>| entry.map(|entry| Box::new(api_spec(entry)));
    change(head, Values::Specs { old: value(old), new: value(new) })
}

/// A change with converted values.
pub(super) fn change(ChangeHead { revision, time_ms, cause }: ChangeHead, what: Values) -> Change {
    let (cause, by) = api_cause(cause);
    Change { revision, time: rfc3339(time_ms), cause, by, values: what }
}

/// A cause, and the node that is responsible for it.
const fn api_cause(cause: node::Cause) -> (Cause, Option<NodeId>) {
    let cause = match cause {
        node::Cause::Gossip => Cause::Gossip,
        node::Cause::Contact => Cause::Contact,
        node::Cause::Sync => Cause::Sync,
        node::Cause::ProbeTimeout => Cause::ProbeTimeout,
        node::Cause::Left => Cause::Left,
        node::Cause::Metadata => Cause::Metadata,
        node::Cause::Refuted => Cause::Refuted,
        node::Cause::Returned => Cause::Returned,
        node::Cause::Reaped => Cause::Reaped,
        node::Cause::Local => Cause::Local,
        node::Cause::Replaced(by) => return (Cause::Replaced, Some(by)),
        node::Cause::Spec(by) => return (Cause::Spec, Some(by)),
    };
    (cause, None)
}
