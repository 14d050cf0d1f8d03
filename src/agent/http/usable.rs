//! `GET /v1/watch/usable`: the usable endpoints of services, as a whole list after each change.
//!
//! One change of a node can end many endpoints, and make others the nearest. So a line has the list, and no difference. A slow
//! reader skips lists.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::watch::View;
use gossipd_client::api::{Endpoint, Problem};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::extract::{App, Params, parse_list};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use super::stream_body::{self, Source};
use super::watch::{enter, parse_heartbeat};
use crate::agent::convert::api_endpoint;
use crate::agent::directory::Watched;
use crate::agent::endpoints::listing::{Listing, Selection, list};
use crate::agent::event_log::ReaderSlot;
use crate::agent::hiding::Sight;
use crate::agent::membership::Membership;
use crate::agent::mutex::lock;

/// After a listing, a reader pauses this many times as long as the listing took. Listings run in the protocol task.
const PAUSE_FACTOR: u32 = 20;
/// The longest such pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/watch/usable", get(watch_usable)))
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
struct UsableQuery {
    /// Comma-separated services, by id or name, or as `TAG.SERVICE`. Default: all.
    service: Option<String>,
    /// Only the endpoints that take the traffic of this node.
    near: bool,
    /// A service without a usable endpoint has the enabled endpoints of suspect nodes, as in DNS.
    last_resort: bool,
    /// Heartbeat interval, "1s" to "5m". Default: "15s".
    heartbeat: Option<String>,
}

/// One line of the stream of usable endpoints.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum UsableLine {
    /// All usable endpoints. They replace the former list.
    Usable {
        revision: u64,
        /// As in `View`.
        joined: bool,
        /// As in `View`.
        isolated: bool,
        endpoints: Vec<Endpoint>,
    },
    /// The list is the same.
    Heartbeat,
}

/// Stream the usable endpoints as newline-delimited JSON: the whole list at the start, and whenever it or the view changes.
#[cfg_attr(test, utoipa::path(get, path = "/v1/watch/usable", params(UsableQuery),
    responses((status = 200, description = "One of these on each line.", body = UsableLine, content_type = "application/x-ndjson"),
        openapi::OfUsable)))]
async fn watch_usable(
    State(daemon): App,
    sight: Sight,
    Params(query): Params<UsableQuery>,
) -> Result<Response, Problem> {
    let UsableQuery { service, near, last_resort, heartbeat } = query;
    let services = parse_list("service", service.as_ref())?;
    let heartbeat = parse_heartbeat(heartbeat.as_deref())?;
    daemon.first_sync().await;
    let membership = daemon.member()?;
    let mut changes = membership.event_log.changes();
    changes.mark_changed();
    let reader = Reader {
        membership: Arc::downgrade(&membership),
        selection: Selection { services, usable: true, near, last_resort, ..Selection::default() },
        sight,
        changes,
        heartbeat,
        told: None,
        stamp: None,
        pause_ends: Instant::now(),
        _slot: enter(&membership.event_log)?,
    };
    Ok(reader.into_answer())
}

struct Reader {
    /// Weak, so that a reader that does not read keeps no former membership.
    membership: Weak<Membership>,
    selection: Selection,
    sight: Sight,
    changes: watch::Receiver<u64>,
    heartbeat: Duration,
    told: Option<(View, Vec<Endpoint>)>,
    /// See [`Listing::stamp`].
    stamp: Option<(u64, Watched)>,
    pause_ends: Instant,
    _slot: ReaderSlot,
}

impl Source for Reader {
    async fn next(&mut self) -> Option<Bytes> {
        let heartbeat_due = Instant::now() + self.heartbeat;
        while Instant::now() < heartbeat_due && timeout_at(heartbeat_due, self.changes.changed()).await.is_ok() {
            sleep_until(self.pause_ends).await;
            self.changes.mark_unchanged();
            let (membership, began) = (self.membership.upgrade()?, Instant::now());
            // Before the list, so that a list from before the first sync never counts as complete.
            let view = membership.event_log.view();
            let holds = |(stamp, names): &(u64, Watched)| lock(&membership.core.directory).stamp(names) == *stamp;
            if self.stamp.as_ref().is_some_and(holds)
                && self.told.as_ref().is_some_and(|told| told.0 == view)
                && !*membership.stop.borrow()
            {
                continue;
            }
            let Listing { revision, endpoints, stamp, .. } = list(&membership, self.selection.clone()).await.ok()?;
            self.stamp = stamp;
            let endpoints: Vec<_> = endpoints
                .iter()
                .map(|listed| self.sight.endpoint(api_endpoint(listed.name, &listed.endpoint, None)))
                .collect();
            self.pause_ends = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
            if self.told.as_ref().is_none_or(|told| told.0 != view || told.1 != endpoints) {
                self.told = Some((view, endpoints.clone()));
                let View { joined, isolated, .. } = view;
                return stream_body::line(&UsableLine::Usable { revision, joined, isolated, endpoints });
            }
        }
        stream_body::line(&UsableLine::Heartbeat)
    }
}
