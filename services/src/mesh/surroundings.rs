//! What this machine has beside the mesh: its addresses, its routes, and the sockets of its processes. [Workers](Worker) read them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::links;
use super::pool::Overlaps;
use super::worker::{Progress, Worker};
use crate::cluster::Tables;
use crate::cluster::stamps::Stamp;
use crate::host::listeners::{self, Listening};
use crate::host::tools::LastError;
use crate::model::net::{Pool, PublishedPort};

/// Interval of looking for processes that listen on a published port, or on port 53.
const LISTENING_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Surroundings {
    /// See [`links::host_addresses`]. None: neither they nor the routes have been read yet.
    pub(super) addresses: Option<String>,
    pub(super) overlaps: Overlaps,
    /// Where processes of this machine listen.
    pub(super) listening: Listening,
    /// When [`Self::watch_listeners`] has last looked.
    looked: Option<Instant>,
    /// The published ports, and since when the former ports have no task. A port stays for [`LISTENING_INTERVAL`], as its task may restart.
    ports: BTreeMap<PublishedPort, Option<Instant>>,
    /// See [`Tables::own_stamp`].
    own: Option<Stamp>,
    /// The ports that are newer than the list of the sockets, each with the number of the order that covers it.
    unchecked: BTreeMap<PublishedPort, usize>,
    sockets: Worker<(), Option<Listening>>,
    /// Its result: [`Self::addresses`] and [`Self::overlaps`].
    routes: Worker<Pool, Option<(String, Overlaps)>>,
}

impl Surroundings {
    pub(super) fn new() -> Self {
        let (mut of_sockets, mut of_routes) = (LastError::default(), LastError::default());
        let read_routes = |pool| Ok((links::host_addresses()?, Overlaps::find(pool, links::foreign_routes()?)));
        Self {
            addresses: None,
            overlaps: Overlaps::default(),
            listening: Listening::default(),
            looked: None,
            ports: BTreeMap::new(),
            own: None,
            unchecked: BTreeMap::new(),
            sockets: Worker::new(move |()| of_sockets.take(listeners::read())),
            routes: Worker::new(move |pool| of_routes.take(read_routes(pool))),
        }
    }

    /// `waits`: the pass may choose a subnet, which has to avoid the routes.
    pub(super) async fn read_routes(&mut self, pool: Pool, waits: bool) {
        self.routes.order(pool);
        if waits {
            let found = self.routes.finish().await.flatten();
            self.take_routes(found);
        }
    }

    /// Takes the tables of a pass, and orders a list of the sockets if they need it: a port is new, or a process of this node may have
    /// come or gone with its endpoint. Returns whether a port is [unchecked](Self::unchecked_ports).
    pub(super) fn note_ports(&mut self, tables: &Tables) -> bool {
        let now = Instant::now();
        self.ports.retain(|_, unused_since| now - *unused_since.get_or_insert(now) < LISTENING_INTERVAL);
        let has_own_news = std::mem::replace(&mut self.own, tables.own_stamp()) != self.own;
        let new: Vec<_> = tables.index.ports().filter(|port| self.ports.insert(*port, None).is_none()).collect();
        if !new.is_empty() || has_own_news && tables.index.ports().next().is_some() {
            self.order_listeners();
        }
        let order = self.progress().ordered;
        self.unchecked.extend(new.into_iter().map(|port| (port, order)));
        !self.unchecked.is_empty()
    }

    /// The ports that get no rule yet, as it might take the traffic of another program.
    pub(super) fn unchecked_ports(&self) -> BTreeSet<PublishedPort> {
        self.unchecked.keys().copied().collect()
    }

    pub(super) fn order_listeners(&mut self) {
        self.sockets.order(());
    }

    pub(super) async fn finish_listeners(&mut self) {
        let found = self.sockets.finish().await.flatten();
        self.take_listeners(found);
    }

    /// Orders a list of the sockets every [`LISTENING_INTERVAL`], if the sockets `matter`.
    pub(super) fn watch_listeners(&mut self, matter: impl FnOnce() -> bool) {
        if self.looked.is_none_or(|at| at.elapsed() >= LISTENING_INTERVAL) {
            self.looked = Some(Instant::now());
            if matter() {
                self.order_listeners();
            }
        }
    }

    /// Returns when a worker has a result: whether that is news. The future may be dropped.
    pub(super) async fn next(&mut self) -> bool {
        tokio::select! {
            found = self.sockets.next() => self.take_listeners(found),
            found = self.routes.next() => self.take_routes(found),
        }
    }

    /// A port may become free, or another program's, with an endpoint of this node.
    pub(super) fn progress(&self) -> Progress {
        self.sockets.progress()
    }

    /// Returns whether they have changed, or a port is checked now. Without a list, the ports of other processes stay theirs.
    fn take_listeners(&mut self, found: Option<Listening>) -> bool {
        let (finished, waiting) = (self.progress().finished, self.unchecked.len());
        self.unchecked.retain(|_, order| *order > finished);
        let is_changed = found.is_some_and(|found| std::mem::replace(&mut self.listening, found) != self.listening);
        is_changed || self.unchecked.len() < waiting
    }

    fn take_routes(&mut self, found: Option<(String, Overlaps)>) -> bool {
        let Some((addresses, overlaps)) = found else { return false };
        let is_news = Some(&addresses) != self.addresses.as_ref() || overlaps != self.overlaps;
        self.addresses = Some(addresses);
        self.overlaps = overlaps;
        is_news
    }
}
