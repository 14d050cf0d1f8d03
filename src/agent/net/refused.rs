//! Why two nodes refuse each other's certificates: a CA, an expired certificate or a clock, on this side or on the other.
//!
//! A failed handshake does not tell. So this node looks at the other's certificate on a connection of its own, without showing
//! one, and asks for the time. Any machine can answer there: what this node learns is a text for the operator, and never
//! makes a CA trusted.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use gossipd_core::node::Peer;
use gossipd_core::record::{ClusterId, NodeId, Role};
use gossipd_core::wire::certificate::{Anchor, expires_at_s};
use gossipd_core::wire::join_rpc::{Reply, Request};

use super::tcp::{Connection, StreamError, Topic};
use super::tls;
use crate::agent::time::unix_ms;

/// Time limit for a look at the other node.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Clocks that differ by less do not make a valid certificate look expired: no certificate is valid for a shorter time.
const CLOCK_MIN_MS: u64 = 3_600_000;

/// A node that does not accept this one's certificate, or whose certificate this one does not accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    /// What its certificate says.
    pub peer: Peer,
    /// The certificate of its CA, DER.
    pub ca: Vec<u8>,
    /// End of its certificate's validity, in milliseconds since the Unix epoch.
    expires_at_ms: u64,
    /// How far its clock is ahead of this node's, in milliseconds. `None`: it has not told.
    ahead_ms: Option<i64>,
    /// It says that this node was removed from the cluster.
    pub is_removal: bool,
}

/// The node that is at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// This node.
    Here,
    /// The other one.
    There,
}

/// Why two nodes refuse each other's certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// One of them has a CA that was replaced.
    Ca(Side),
    /// The certificate of one of them has expired.
    Expired(Side),
    /// The other one's clock is so many milliseconds ahead. So a certificate looks expired on one of them.
    Clock(i64),
}

/// What [`Refused::cause`] compares with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Own<'a> {
    /// The certificates of the CAs that this node trusts, DER.
    pub trusted: &'a [Vec<u8>],
    /// That of the CA that has issued its certificate.
    pub ca: &'a [u8],
    /// End of its certificate's validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    /// Its clock.
    pub now_ms: u64,
}

/// When a CA was made: all CAs are valid for the same time.
fn age(ca: &[u8]) -> u64 {
    expires_at_s(ca).unwrap_or_default()
}

impl Refused {
    /// Looks at the node at `addr`. `None` if no node of this cluster answers. `me`: this node.
    pub(crate) async fn at(addr: SocketAddr, cluster: ClusterId, me: NodeId) -> Option<Self> {
        match Self::look(addr, me).await {
            Ok(found) => Anchor::new(&found.ca).is_ok_and(|ca| ca.belongs_to(cluster)).then_some(found),
            Err(error) => {
                tracing::debug!(%addr, %error, "cannot look at a node whose certificate was refused");
                None
            }
        }
    }

    async fn look(addr: SocketAddr, me: NodeId) -> Result<Self, StreamError> {
        let config = tls::inspection().map_err(|error| StreamError::Tls(io::Error::other(error)))?;
        let connection = Connection::open(addr, config, TIMEOUT).await?;
        let peer = connection.peer;
        let (certificate, ca) = connection.certificates().ok_or(StreamError::NoPeer)?;
        let reply = connection.ask(Topic::Join, &Request::Diagnose(me).to_bytes()).await;
        let (ahead_ms, is_removal) = match reply.map(|reply| Reply::from_bytes(&reply)) {
            Ok(Ok(Reply::Diagnosed { now_ms, is_removed })) => {
                (Some(now_ms.cast_signed().saturating_sub_unsigned(unix_ms(SystemTime::now()))), is_removed)
            }
            _ => (None, false),
        };
        let expires_at_ms = expires_at_s(&certificate).ok_or(StreamError::NoPeer)?.saturating_mul(1_000);
        Ok(Self { peer, ca, expires_at_ms, ahead_ms, is_removal })
    }

    /// Why this node and the other one refuse each other.
    pub(crate) fn cause(&self, own: &Own<'_>) -> Cause {
        let newest = own.trusted.iter().map(|ca| age(ca)).max().unwrap_or_default();
        let side = |is_here| if is_here { Side::Here } else { Side::There };
        if !own.trusted.contains(&self.ca) {
            return Cause::Ca(side(age(&self.ca) > newest));
        }
        let there_ms = own.now_ms.saturating_add_signed(self.ahead_ms.unwrap_or_default());
        // By both clocks: otherwise a clock is the cause.
        let has_expired = |end_ms: u64| end_ms <= own.now_ms.min(there_ms);
        match self.ahead_ms {
            _ if has_expired(own.expires_at_ms) => Cause::Expired(Side::Here),
            _ if has_expired(self.expires_at_ms) => Cause::Expired(Side::There),
            Some(ahead_ms) if ahead_ms.unsigned_abs() >= CLOCK_MIN_MS => Cause::Clock(ahead_ms),
            // The other one has dropped the CA of this node's certificate, or does not know it yet.
            _ => Cause::Ca(side(age(&self.ca) > age(own.ca))),
        }
    }
}

/// What the only manager has to do that was restored from a backup which is older than the CA of the others.
pub(crate) const RESTORED_MANAGER: &str = "if another manager runs, run 'gossipctl join-token manager' there, and here the command that it prints; if no other manager runs, stop gossipd here, and run 'gossipctl init --force-new-cluster' on another node, which loses no setting; to keep this manager and lose the settings that are newer than its backup, run 'gossipctl join-token worker' here, and the printed command on each other node";

/// What a worker can do if its only manager was restored from such a backup.
pub(crate) fn leave_or_follow(manager: &str) -> String {
    format!(
        "to keep all settings, stop gossipd on {manager}, and run 'gossipctl init --force-new-cluster' here; to keep that manager and lose the settings that are newer than its backup, run 'gossipctl join-token worker' on manager {manager}, and here the command that it prints"
    )
}

/// What to do if clocks differ. No node can know which one is right.
pub(crate) const WRONG_CLOCK: &str = "run 'timedatectl' on these machines: where it says 'System clock synchronized: no', run 'timedatectl set-ntp true'";

/// A difference between two clocks in words.
pub(crate) fn difference(ahead_ms: i64) -> String {
    let seconds = ahead_ms.unsigned_abs() / 1_000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// How this clock differs from that of `other`, which is so many milliseconds ahead of it.
pub(crate) fn differs_from(other: &str, ahead_ms: i64) -> String {
    let side = if ahead_ms > 0 { "behind" } else { "ahead of" };
    format!("{} {side} that of {other}", difference(ahead_ms))
}

/// How a node of that role gets a certificate that others accept. `manager`: a manager that has the present CA.
pub(crate) fn rejoin_here(role: Role, manager: Option<&str>, is_removed: bool) -> String {
    let on = manager.map_or_else(
        || if role == Role::Manager { "another manager".to_owned() } else { "a manager".to_owned() },
        |name| format!("manager {name}"),
    );
    let token = format!("'gossipctl join-token {role}' on {on}, and here the command that it prints: this node");
    if is_removed {
        format!("this node was removed: run 'gossipctl leave --force' here; then run {token} joins with a new id")
    } else {
        format!("run {token} keeps its id, its labels and its endpoints")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gossipd_core::ca::{Authority, NodeKey};

    const HOUR: u64 = 3_600_000;
    /// Some time in 2027.
    const NOW_MS: u64 = 1_800_000_000_000;

    /// A CA that was made so many hours after [`NOW_MS`].
    fn ca(hours: u64) -> Vec<u8> {
        let made = SystemTime::UNIX_EPOCH + Duration::from_millis(NOW_MS + hours * HOUR);
        Authority::create(ClusterId::from_bytes([1; 16]), NodeKey::generate().unwrap(), made).unwrap().0
    }

    #[test]
    fn ca_expiry_and_clock_are_told_apart_on_both_sides() {
        let [old, new] = [ca(0), ca(1)];
        let refused = |ca: &Vec<u8>, expires_in_h: i64, ahead_h: Option<i64>| Refused {
            peer: Peer { id: NodeId::from_bytes([2; 16]), role: Role::Manager },
            ca: ca.clone(),
            expires_at_ms: NOW_MS.saturating_add_signed(expires_in_h * HOUR.cast_signed()),
            ahead_ms: ahead_h.map(|hours| hours * HOUR.cast_signed()),
            is_removal: false,
        };
        let cause = |ca: &Vec<u8>, own_expires_in_h: i64, other: Refused| {
            let trusted = std::slice::from_ref(ca);
            let expires_at_ms = NOW_MS.saturating_add_signed(own_expires_in_h * HOUR.cast_signed());
            other.cause(&Own { trusted, ca, expires_at_ms, now_ms: NOW_MS })
        };
        let cases = [
            (cause(&old, 9, refused(&new, 9, Some(0))), Cause::Ca(Side::Here)),
            (cause(&new, 9, refused(&old, 9, Some(0))), Cause::Ca(Side::There)),
            (cause(&old, -1, refused(&old, 9, Some(0))), Cause::Expired(Side::Here)),
            (cause(&old, 9, refused(&old, -1, Some(0))), Cause::Expired(Side::There)),
            // The other node has not told its time.
            (cause(&old, -1, refused(&old, 9, None)), Cause::Expired(Side::Here)),
            (cause(&old, 9, refused(&old, -1, None)), Cause::Expired(Side::There)),
            // This clock is ahead, and the other one.
            (cause(&old, -1, refused(&old, -1, Some(-99))), Cause::Clock(-99 * HOUR.cast_signed())),
            (cause(&old, 9, refused(&old, 9, Some(99))), Cause::Clock(99 * HOUR.cast_signed())),
        ];
        for (found, expected) in cases {
            assert_eq!(found, expected);
        }
    }
}
