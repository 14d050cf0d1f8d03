//! A name server inside a container that was created without an overlay network, and connected later.
//!
//! The engine never gives such a container other name servers, and may ask them from the host's network namespace. So this server stands in front of
//! Docker's own one: a rule in the container leads the queries here. It answers for the overlay networks, and passes all else on to Docker's server.
//! Names in the container's local networks come first.
//!
//! The rule ends with the server. If the agent is killed, the rule ends by itself after [a minute](crate::engine::namespace::RULE_TIMEOUT_S).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use gossipd_core::dns::Query;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;

use super::forward::{read_message, write_message};
use super::names::Known;
use super::{Reply, Server, Sockets, own_answer};
use crate::cluster::SharedTables;
use crate::engine::namespace::{ENGINE_SERVER as ENGINE, expiring_protocols, forget_queries};
use crate::host::local::Local;
use crate::host::netns;
use crate::host::tools::{run, run_line};

/// This server. It asks Docker's from this address, too.
const OWN: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 12);
/// In the container.
const TABLE: &str = "gossipd_names";
/// How long Docker's server may take: it waits four seconds for each of three others.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(13);

/// What the server has to know of its container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Container {
    /// In the overlay networks.
    pub(crate) address: IpAddr,
    /// The names in its local networks, in lower case. None: it is in no such network.
    pub(crate) local_names: Option<BTreeSet<String>>,
}

impl Container {
    /// Answers a query about the overlay networks, or leaves it to Docker's server.
    pub(super) fn reply(&self, known: Known<'_>, message: &[u8], is_datagram: bool) -> Reply {
        let name = Query::parse(message).and_then(|query| Some(query.question().ok()?.name.clone()));
        let is_local = self.local_names.as_ref().zip(name).is_some_and(|(names, name)| names.contains(&name));
        let own = || own_answer(known, message, (self.address, self.local_names.is_some()), is_datagram);
        if is_local { None } else { own() }.map_or(Reply::AskEngine, Reply::Answer)
    }
}

/// Asks Docker's server. This thread has to be in the namespace of the container.
pub(super) async fn ask_engine(query: &[u8], is_tcp: bool) -> Result<Vec<u8>> {
    let (own, engine) = (SocketAddr::from((OWN, 0)), SocketAddr::from((ENGINE, 53)));
    let asked = async {
        if is_tcp {
            let socket = TcpSocket::new_v4()?;
            socket.bind(own)?;
            let mut stream = socket.connect(engine).await?;
            write_message(&mut stream, query).await?;
            return read_message(&mut stream).await;
        }
        let (socket, mut answer) = (UdpSocket::bind(own).await?, Vec::with_capacity(u16::MAX.into()));
        socket.connect(engine).await?;
        socket.send(query).await?;
        socket.recv_buf(&mut answer).await?;
        Ok(answer)
    };
    timeout(ENGINE_TIMEOUT, asked).await?
}

/// The server in one container. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct Inside {
    namespace: PathBuf,
    container: watch::Sender<Container>,
    /// For `nft`.
    rules: String,
}

/// The rules that lead queries to these ports. They come before those of the engine.
fn rules(udp: u16, tcp: u16) -> String {
    let query = format!("ip saddr != {OWN} ip daddr {ENGINE} meta l4proto @protocols");
    let protocols = expiring_protocols();
    format!(
        "table ip {TABLE} {{}}
         delete table ip {TABLE}
         table ip {TABLE} {{
           {protocols}
           chain output {{
             type nat hook output priority -110
             {query} udp dport 53 dnat to {OWN}:{udp}
             {query} tcp dport 53 dnat to {OWN}:{tcp}
           }}
         }}
"
    )
}

impl Inside {
    /// Starts the server, on a thread of its own in the container's namespace.
    ///
    /// # Errors
    /// The container has ended, or `nft` fails.
    pub(crate) fn start(tables: SharedTables, local: Local, namespace: &Path, container: Container) -> Result<Self> {
        let (container, mut known) = watch::channel(container);
        let server = Server::new(tables, local, Some(known.clone()));
        let rules = netns::inside(namespace, || {
            let sockets = Sockets::bind(OWN, 0)?;
            let rules = rules(sockets.0.local_addr()?.port(), sockets.1.local_addr()?.port());
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let until_dropped = async move { while known.changed().await.is_ok() {} };
            thread::Builder::new().spawn(move || runtime.block_on(server.serve(sockets, until_dropped)))?;
            run("nft", &["-f", "-"], &rules)?;
            forget_queries();
            Ok(rules)
        })?;
        Ok(Self { namespace: namespace.to_owned(), container, rules })
    }

    pub(crate) fn update(&self, container: Container) {
        self.container.send_replace(container);
    }

    /// Writes the rule again, before it ends by itself.
    ///
    /// # Errors
    /// As [`Inside::start`].
    pub(crate) fn renew(&self) -> Result<()> {
        netns::inside(&self.namespace, || run("nft", &["-f", "-"], &self.rules).map(drop))
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        // The container may have ended.
        let _ = netns::inside(&self.namespace, || {
            run_line(&format!("nft delete table ip {TABLE}"))?;
            forget_queries();
            Ok(())
        });
    }
}
