//! What this machine has beside the mesh: its addresses, its routes, and the sockets of its processes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::links;
use super::pool::Overlaps;
use crate::cluster::Tables;
use crate::cluster::stamps::Stamp;
use crate::host::listeners::{self, Listening};
use crate::model::net::{Pool, PublishedPort};

/// Interval of looking for processes that listen on a published port, or on port 53.
const LISTENING_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Surroundings {
    /// See [`links::host_addresses`].
    pub(super) addresses: String,
    pub(super) overlaps: Overlaps,
    /// Where processes of this machine listen.
    pub(super) listening: Listening,
    /// When [`Self::has_other_listeners`] has last looked.
    looked: Option<Instant>,
    /// The published ports, and since when the former ports have no task. A port stays for [`LISTENING_INTERVAL`], as its task may restart.
    ports: BTreeMap<PublishedPort, Option<Instant>>,
    /// See [`Tables::own_stamp`].
    own: Option<Stamp>,
}

impl Surroundings {
    /// If `ip` fails, the comparison of the links reports it.
    pub(super) fn read_routes(&mut self, pool: Pool) {
        if let (Ok(addresses), Ok(routes)) = (links::host_addresses(), links::foreign_routes()) {
            (self.addresses, self.overlaps) = (addresses, Overlaps::find(pool, routes));
        }
    }

    /// Takes the tables of a pass. Returns whether they need a present list of the sockets: a port is new, or a process of this node may have
    /// come or gone with its endpoint.
    pub(super) fn note_ports(&mut self, tables: &Tables) -> bool {
        let now = Instant::now();
        self.ports.retain(|_, unused_since| now - *unused_since.get_or_insert(now) < LISTENING_INTERVAL);
        let has_own_news = std::mem::replace(&mut self.own, tables.own_stamp()) != self.own;
        let mut needs_list = false;
        for port in tables.index.ports() {
            needs_list |= self.ports.insert(port, None).is_none() || has_own_news;
        }
        needs_list
    }

    /// Without a list, the ports of other processes stay theirs.
    pub(super) fn read_listeners(&mut self) {
        if let Some(listening) = listeners::read() {
            self.listening = listening;
        }
    }

    /// Reads the sockets, and returns whether they have changed. Looks every [`LISTENING_INTERVAL`] at most, as the list takes milliseconds, and only if the sockets
    /// `matter`.
    pub(super) fn has_other_listeners(&mut self, matter: impl FnOnce() -> bool) -> bool {
        if self.looked.is_some_and(|at| at.elapsed() < LISTENING_INTERVAL) {
            return false;
        }
        self.looked = Some(Instant::now());
        let changed = matter().then(listeners::read).flatten().filter(|found| *found != self.listening);
        changed.map(|found| self.listening = found).is_some()
    }
}
