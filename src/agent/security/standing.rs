//! What a node tells of its [`Standing`], and how other nodes ask for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gossipd_core::wire::certificate::ca_tag;
use gossipd_core::wire::join_rpc::{Reply, Request, Standing};
use rustls::ClientConfig;
use tokio::sync::watch;

use super::Trust;
use crate::agent::net::tcp::{Connection, StreamError, Topic};
use crate::agent::net::tls;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::time::unix_ms;

/// Time limit of a question.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a group counts as alone, at most.
const ALONE_MS_MAX: u64 = 24 * 3_600_000;

/// The seeds of a member, as it has looked them up last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Seeds {
    /// A seed that leads to a member has the address which that member advertises.
    pub addresses: Vec<SocketAddr>,
    /// Seeds without an address, with the reason.
    pub failures: Vec<String>,
}

impl Seeds {
    /// Whether more than half of the seeds fit. A seed without an address does not fit.
    pub(crate) fn most_are(&self, fits: impl Fn(&SocketAddr) -> bool) -> bool {
        self.addresses.iter().filter(|addr| fits(addr)).count() * 2 > self.addresses.len() + self.failures.len()
    }
}

/// What a member knows of the nodes outside its group.
#[derive(Debug)]
pub(crate) struct Surroundings {
    /// See [`Standing::process`].
    pub process: [u8; 16],
    pub seeds: watch::Sender<Seeds>,
    /// See [`Standing::alone_since_ms`].
    pub alone_since_ms: watch::Sender<Option<u64>>,
    /// See [`Standing::newer_ca`].
    pub newer_ca: watch::Sender<Option<SocketAddr>>,
}

impl Surroundings {
    pub(crate) fn new(process: [u8; 16], alone_since_ms: Option<u64>) -> Self {
        let alone_since_ms = watch::Sender::new(alone_since_ms);
        Self { process, seeds: watch::Sender::default(), alone_since_ms, newer_ca: watch::Sender::default() }
    }

    /// When the group of this node was founded, as long as the cluster may have another part.
    pub(crate) fn alone_since_ms(&self, now: SystemTime) -> Option<u64> {
        self.alone_since_ms.borrow().filter(|since_ms| unix_ms(now).abs_diff(*since_ms) < ALONE_MS_MAX)
    }

    /// Answers [`Request::Standing`].
    pub(super) fn standing(&self, trust: &Trust, core: &CoreHandle, is_member: bool) -> Standing {
        Standing {
            process: self.process,
            is_joined: core.progress().is_complete,
            alone_since_ms: self.alone_since_ms(SystemTime::now()),
            newer_ca: *self.newer_ca.borrow(),
            trusted: trust.anchors().certificates().map(ca_tag).collect(),
            seeds: if is_member { self.seeds.borrow().addresses.clone() } else { Vec::new() },
        }
    }
}

/// Asks the other side of a connection. `None`: it gives another answer.
///
/// # Errors
/// [`StreamError`].
pub(crate) async fn ask(connection: Connection) -> Result<Option<Standing>, StreamError> {
    let reply = connection.ask(Topic::Join, &Request::Standing.to_bytes()).await?;
    Ok(if let Ok(Reply::Standing(standing)) = Reply::from_bytes(&reply) { Some(standing) } else { None })
}

/// Connects to `addr` with this node's certificate.
///
/// # Errors
/// [`StreamError`].
pub(crate) async fn connect(trust: &Trust, addr: SocketAddr) -> Result<Connection, StreamError> {
    Connection::open(addr, Arc::clone(&trust.configs().client), TIMEOUT).await
}

/// [`ask`] without a certificate. The node at `addr` has to have the CA with this digest.
///
/// # Errors
/// [`StreamError`].
pub(crate) async fn ask_as_joiner(ca_digest: [u8; 32], addr: SocketAddr) -> Result<Option<Standing>, StreamError> {
    let config: Arc<ClientConfig> =
        tls::joiner(ca_digest).map_err(|error| StreamError::Tls(std::io::Error::other(error)))?;
    ask(Connection::open(addr, config, TIMEOUT).await?).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_without_an_address_count_against_the_majority() {
        let most = |fitting: u16, others: u16, failures: usize| {
            let addresses = (0..fitting + others).map(|port| ([10, 0, 0, 1], port).into()).collect();
            Seeds { addresses, failures: vec![String::new(); failures] }.most_are(|addr| addr.port() < fitting)
        };
        assert_eq!([most(1, 0, 0), most(2, 1, 0), most(2, 0, 1)], [true; 3]);
        assert_eq!([most(0, 0, 0), most(0, 0, 1), most(1, 1, 0), most(1, 0, 1), most(2, 2, 0)], [false; 5]);
    }

    #[test]
    fn group_is_alone_for_a_day_at_most() {
        let surroundings = Surroundings::new([0; 16], Some(0));
        let after =
            |hours: u64| surroundings.alone_since_ms(SystemTime::UNIX_EPOCH + Duration::from_secs(hours * 3_600));
        assert_eq!([after(23), after(24)], [Some(0), None]);
    }
}
