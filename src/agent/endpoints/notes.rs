//! Keeps this node's [notes](Note) true: they say which endpoints are out for maintenance, and are expected back.
//!
//! `endpoint disable` writes its notes with its change. This task writes those of a drain, as a manager cannot write into this node's
//! tables, and it removes all notes.
//!
//! | the endpoint | its note |
//! |---|---|
//! | is enabled, and this node is drained | is written, with the reason `drain` |
//! | is enabled otherwise | is removed. After a drain, its server is checked first |
//! | is unhealthy, and was so before or [is replaced](is_replaced) | is removed |
//! | is disabled after a drain, or is missing | is removed, unless `endpoint add` holds the endpoint: its command may be restarting |

use std::collections::BTreeMap;

use gossipd_core::driver::{OwnEndpoint, Terms};
use gossipd_core::health::{Event, Health, Source};
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::{Endpoint, EndpointId, EndpointState, NetworkId};
use gossipd_core::reserved::{NOTE_LABEL, Note, NoteReason, is_monitored, is_registered, is_replaced};

use super::writes::{drafted, id_of_task};
use crate::agent::checker::Checker;
use crate::agent::own_endpoints::{self, Own, Updates, is_drained};
use crate::agent::port_watch::PortWatch;
use crate::agent::protocol_task::errors::{Stopped, WriteRefused};
use crate::agent::protocol_task::handle::CoreHandle;

/// Endpoints that get a note for a drain, at most. Notes count against the quota of this node.
const DRAINED_MAX: usize = 1_024;

/// Follows this node's endpoints, for ever.
pub(super) async fn follow(
    core: &CoreHandle,
    ports: &PortWatch,
    checker: &Checker,
    mut updates: Updates,
) -> Result<(), Stopped> {
    let mut was_drained = false;
    loop {
        let own = own_endpoints::next(&mut updates).await?;
        if was_drained && !own.is_drained {
            check_again(core, ports, checker, &own).await;
        }
        was_drained = own.is_drained;

        let has_notes = own.endpoints.values().any(|endpoint| endpoint.labels.contains_key(NOTE_LABEL));
        if !own.is_drained && !has_notes || core.query(move |node| changes(node, was_drained).is_empty()).await? {
            continue;
        }
        let write = move |node: &Node| Write::Set { network: NetworkId::HOST, endpoints: changes(node, was_drained) };
        match core.write_with(Terms::Plain, write).await {
            Ok(_) => {}
            Err(WriteRefused::Stopped(stopped)) => return Err(stopped),
            Err(error) => tracing::warn!(%error, "the notes of endpoints that are out for maintenance are outdated"),
        }
    }
}

/// A server that was restarted at the end of a drain still counts as healthy, as a check needs seconds to notice that.
async fn check_again(core: &CoreHandle, ports: &PortWatch, checker: &Checker, own: &Own) {
    let noted = own
        .endpoints
        .values()
        .filter_map(|endpoint| Note::of(&endpoint.labels))
        .filter(|note| note.reason == NoteReason::Drain);
    let keys: Vec<OwnEndpoint> = noted.map(|note| (note.network, note.id)).collect();
    let sockets = ports.look(&keys).await;
    let doubts = checker.tell(keys.clone(), Event::Undrained).await;
    for key @ (network, id) in keys {
        let Some(endpoint) = own.endpoints.get(&key) else { continue };
        let events = [Event::Undrained, ports.looked(key, endpoint, sockets.as_ref())];
        let Health { state, failure } = Health::of(endpoint).after(Source::of(&endpoint.labels), events);
        if (endpoint.state, state) == (EndpointState::Enabled, EndpointState::Unhealthy) {
            // The endpoint may have gone.
            let _ = core.write(Write::SetHealth { network, id, failure }).await;
        }
    }
    doubts.settled().await;
}

/// The note that a drain gives to an endpoint. The tasks of a scheduler get none, as they move away.
fn drain_note(key: OwnEndpoint, endpoint: &Endpoint) -> Option<Note> {
    let stays = is_registered(&endpoint.labels) || endpoint.task.as_ref() == Some(&endpoint.service.as_ref()?.name);
    let is_expected = stays && is_monitored(&endpoint.labels) && endpoint.state == EndpointState::Enabled;
    Note::about(key, endpoint, NoteReason::Drain).filter(|_| is_expected)
}

/// The notes to write and to remove. If a drain has begun or ended since `was_drained` was read, the next round does that.
fn changes(node: &Node, was_drained: bool) -> Vec<(EndpointId, Option<Endpoint>)> {
    if is_drained(node) != was_drained {
        return Vec::new();
    }
    let me = node.identity().id;
    let mut present = BTreeMap::new();
    let mut wanted = BTreeMap::new();
    let mut others = Vec::new();
    for (name, body) in node.drafted().endpoints_of(me) {
        let Ok(endpoint) = body.endpoint() else { continue };
        if let Some(note) = Note::of(&endpoint.labels).filter(|_| name.network == NetworkId::HOST) {
            present.insert(name.id, note);
            continue;
        }
        if was_drained
            && wanted.len() < DRAINED_MAX
            && let Some(note) = drain_note((name.network, name.id), &endpoint)
        {
            wanted.insert(id_of_task(me, NetworkId::HOST, &note.own_task()), note);
        }
        others.push(endpoint);
    }

    let mut changes = Vec::new();
    for (id, note) in present.iter().filter(|(id, _)| !wanted.contains_key(id)) {
        let endpoint = drafted(node, note.network, note.id);
        let is_over = match endpoint.as_ref().map(|endpoint| endpoint.state) {
            Some(EndpointState::Enabled) => true,
            Some(EndpointState::Unhealthy) => {
                note.was_unhealthy && !note.is_held || endpoint.is_some_and(|endpoint| is_replaced(&endpoint, &others))
            }
            Some(EndpointState::Disabled) => note.reason == NoteReason::Drain && !note.is_held,
            None => !note.is_held,
        };
        if is_over {
            changes.push((*id, None));
        }
    }
    for (id, note) in wanted.into_iter().filter(|(id, note)| present.get(id) != Some(note)) {
        changes.push((id, Some(note.carrier())));
    }
    changes
}
