//! The addresses of `metrics.listen` and `dns.listen`.
//!
//! Another program may use such an address, or no interface has it yet. A member then joins its cluster all the same, reports a
//! finding, and tries again. Other nodes do not start, so that a mistake in the configuration shows at once.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::sleep;

use crate::agent::daemon::Daemon;

/// Time between two tries.
const INTERVAL: Duration = Duration::from_secs(2);

/// The first try to bind an address.
pub(in crate::agent) struct FirstTry<T> {
    key: &'static str,
    addr: SocketAddr,
    bound: io::Result<T>,
}

impl<T> FirstTry<T> {
    /// Binds the address of the configuration key `key`, if there is one.
    ///
    /// # Errors
    /// The address and the system's error, unless this node `is_member`.
    pub(in crate::agent) async fn new<F: Future<Output = io::Result<T>>>(
        key: &'static str,
        addr: Option<SocketAddr>,
        is_member: bool,
        bind: impl Fn(SocketAddr) -> F,
    ) -> Result<Option<Self>, (SocketAddr, io::Error)> {
        let Some(addr) = addr else { return Ok(None) };
        match bind(addr).await {
            Err(error) if !is_member => Err((addr, error)),
            bound => Ok(Some(Self { key, addr, bound })),
        }
    }

    /// Tries again until the address is bound. `daemon` reports the error until then.
    pub(in crate::agent) async fn bound<F: Future<Output = io::Result<T>>>(
        self,
        daemon: &Daemon,
        bind: impl Fn(SocketAddr) -> F,
    ) -> T {
        let Self { key, addr, mut bound } = self;
        loop {
            match bound {
                Ok(bound) => {
                    daemon.note_listen_error(key, None);
                    return bound;
                }
                Err(error) => daemon.note_listen_error(key, Some(format!("{key}: cannot listen on {addr}: {error}"))),
            }
            sleep(INTERVAL).await;
            bound = bind(addr).await;
        }
    }
}
