//! Tests hosts that are not members, such as those to join through: does a gossipd answer there?
//!
//! Connects to 7946/tcp and makes a TLS handshake without a certificate or join token. Also sends datagrams to
//! 7946/udp: a member drops them without an answer, so only an ICMP refusal gives a result.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{Finding, FindingCode, HostCheck, PathStatus, Problem, ProblemKind, Severity};
use gossipd_core::record::base36_encode;
use rustls::ClientConfig;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::peers::{open_port, way_of_rpc};
use crate::agent::net::addresses::Remote;
use crate::agent::net::tcp::{Connection, StreamError};
use crate::agent::net::tls;

/// Hosts in one request. All are tested at the same time.
const HOSTS_MAX: usize = 32;
/// Tested addresses of one host.
const ADDRESSES_MAX: usize = 4;
/// Datagrams sent to provoke a refusal. One may be lost, and kernels limit the rate of refusals.
const DATAGRAMS: usize = 3;
/// Time to wait for a refusal before the next datagram.
const REFUSAL_PAUSE: Duration = Duration::from_millis(250);

/// A host with its addresses, or the error of its name resolution.
#[derive(Debug)]
pub(super) struct Host {
    name: String,
    addresses: Result<Vec<SocketAddr>, String>,
}

impl Host {
    /// Its name in the request.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Its addresses; empty if the name cannot be resolved.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        self.addresses.as_deref().unwrap_or_default()
    }
}

/// Resolves `HOST` and `HOST:PORT` concurrently, and keeps their order.
///
/// # Errors
/// `bad-request` for an invalid name, or too many names.
pub(super) async fn resolve(names: Vec<String>, port: u16) -> Result<Vec<Host>, Problem> {
    if names.len() > HOSTS_MAX {
        let text = format!("{} hosts are named that are no members; at most {HOSTS_MAX} at once", names.len());
        return Err(ProblemKind::BadRequest.problem(text));
    }
    let mut remotes = Vec::new();
    for name in names {
        let remote: Remote = name.parse().map_err(|_| {
            let text = format!("there is no node {name:?}, and it is no host: expected a node, HOST or HOST:PORT");
            ProblemKind::BadRequest.problem(text)
        })?;
        remotes.push((name, remote));
    }
    Ok(all(remotes, move |(name, remote)| async move { Host { name, addresses: remote.resolve(port).await } }).await)
}

/// Tests all hosts concurrently. Returns the result and the finding of each.
pub(super) async fn test(hosts: Vec<Host>, timeout_after: Duration) -> Vec<(HostCheck, Option<Finding>)> {
    all(hosts, move |host| test_host(host, timeout_after)).await
}

/// Runs `work` for all items concurrently, and keeps their order. Items whose work panics are left out.
pub(super) async fn all<T: Send + 'static, F: Future<Output: Send> + Send + 'static>(
    items: Vec<T>,
    work: impl Fn(T) -> F,
) -> Vec<F::Output> {
    let mut tasks = JoinSet::new();
    for (place, item) in items.into_iter().enumerate() {
        let work = work(item);
        tasks.spawn(async move { (place, work.await) });
    }
    let mut done: Vec<_> = tasks.join_all().await;
    done.sort_by_key(|(place, _)| *place);
    done.into_iter().map(|(_, done)| done).collect()
}

async fn test_host(Host { name, addresses }: Host, timeout_after: Duration) -> (HostCheck, Option<Finding>) {
    let addresses = match addresses {
        Ok(addresses) if !addresses.is_empty() => addresses,
        other => {
            let why = other.err().unwrap_or_else(|| "it has no address".to_owned());
            return (nothing(name.clone(), None), Some(unresolved(&name, &why)));
        }
    };
    let tried = addresses.into_iter().take(ADDRESSES_MAX).collect();
    let tried = all(tried, |addr| test_address(name.clone(), addr, timeout_after)).await;
    // `join` also tries the next address after a failure. So the best result counts.
    let best = tried.into_iter().min_by_key(|(check, _)| match check.tcp {
        PathStatus::Open => 0,
        PathStatus::Untrusted => 1,
        PathStatus::Stalled => 2,
        PathStatus::Broken => 3,
        PathStatus::Refused => 4,
        PathStatus::Silent | PathStatus::Unknown | PathStatus::Other => 5,
    });
    best.unwrap_or_else(|| (nothing(name, None), None))
}

const fn nothing(host: String, address: Option<SocketAddr>) -> HostCheck {
    HostCheck {
        host,
        address,
        tcp: PathStatus::Unknown,
        udp: PathStatus::Unknown,
        node: None,
        role: None,
        ca_digest: None,
    }
}

async fn test_address(name: String, addr: SocketAddr, timeout_after: Duration) -> (HostCheck, Option<Finding>) {
    let tcp = async {
        let config: Arc<ClientConfig> =
            tls::diagnostics().map_err(|error| StreamError::Tls(std::io::Error::other(error)))?;
        Connection::open(addr, config, timeout_after).await
    };
    let (connection, is_udp_refused) = tokio::join!(tcp, is_udp_refused(addr));
    let udp = if is_udp_refused { PathStatus::Refused } else { PathStatus::Unknown };
    let check = HostCheck { udp, ..nothing(name, Some(addr)) };
    let check = match &connection {
        Ok(connection) => HostCheck {
            tcp: PathStatus::Open,
            node: Some(connection.peer.id),
            role: Some(connection.peer.role),
            ca_digest: connection.ca_digest().map(|digest| base36_encode(&digest, 50)),
            ..check
        },
        Err(error) => HostCheck { tcp: way_of_rpc(Some(Err(error.outcome()))), ..check },
    };
    let finding = finding(&check, addr, connection.err().map(|error| error.to_string()));
    (check, finding)
}

/// Whether the host or a firewall refuses datagrams. No answer gives no result.
async fn is_udp_refused(addr: SocketAddr) -> bool {
    let any = if addr.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let Ok(socket) = UdpSocket::bind(SocketAddr::new(any, 0)).await else { return false };
    if socket.connect(addr).await.is_err() {
        return false;
    }
    let is_refusal = |error: &std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    for _ in 0..DATAGRAMS {
        // The refusal of a datagram is reported by the next call of any kind.
        if socket.send(&[0]).await.is_err_and(|error| is_refusal(&error)) {
            return true;
        }
        match timeout(REFUSAL_PAUSE, socket.recv(&mut [0])).await {
            Ok(Err(error)) if is_refusal(&error) => return true,
            Ok(_) => return false,
            Err(_) => {}
        }
    }
    false
}

fn unresolved(name: &str, why: &str) -> Finding {
    let what = format!("there is no node {name:?}, and the name does not resolve: {why}");
    problem(FindingCode::NameUnresolved, what, "check the spelling, or name the address".to_owned())
}

const fn problem(code: FindingCode, what: String, remedy: String) -> Finding {
    Finding::new(code, Severity::Problem, what, remedy)
}

/// The finding about a host, if there is one.
fn finding(check: &HostCheck, addr: SocketAddr, error: Option<String>) -> Option<Finding> {
    let port = addr.port();
    let name =
        if addr.to_string().starts_with(&check.host) { addr.to_string() } else { format!("{} ({addr})", check.host) };
    let open = open_port(port, "that machine", "INTERFACE");
    let error = error.unwrap_or_default();
    let (code, what, remedy) = match (check.tcp, check.udp) {
        (PathStatus::Open, PathStatus::Refused) => {
            let what = format!("a gossipd answers at {name} over TCP, but datagrams to {port}/udp are refused");
            (FindingCode::UdpBlockedOut, what, open)
        }
        (PathStatus::Open, _) => return None,
        (PathStatus::Refused, _) => {
            let what = format!("{name} refuses connections: the machine is up, but nothing listens on {port}/tcp");
            let remedy = "start gossipd there; it listens after 'gossipctl init' or 'gossipctl join'";
            (FindingCode::Unreachable, what, remedy.to_owned())
        }
        (PathStatus::Stalled, _) => {
            let what = format!("{name} accepts connections, but does not answer: {error}");
            let remedy = "check whether gossipd is stopped or overloaded there: systemctl status gossipd; if it runs, correct the MTU on the way";
            (FindingCode::Unreachable, what, remedy.to_owned())
        }
        (PathStatus::Untrusted, _) => {
            let what = format!("the certificate of the node at {name} is not valid by this machine's clock: {error}");
            let remedy = "compare the clocks of both machines with 'date'; to set them: timedatectl set-ntp true";
            (FindingCode::CertRefused, what, remedy.to_owned())
        }
        (PathStatus::Broken, _) => {
            let what = format!("something answers at {name}, but not as gossipd does: {error}");
            let remedy = format!("check what listens on {port}/tcp there: ss -ltnp 'sport = :{port}'");
            (FindingCode::NotGossipd, what, remedy)
        }
        (PathStatus::Silent | PathStatus::Unknown | PathStatus::Other, _) => {
            let what = format!("no answer from {name}: the machine is off, or a firewall drops {port}/tcp");
            (FindingCode::Unreachable, what, format!("check that the machine is up; {open}"))
        }
    };
    Some(problem(code, what, remedy))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Longer than any answer on one machine.
    const LONG: Duration = Duration::from_secs(60);

    async fn tested(name: &str, timeout_after: Duration) -> (HostCheck, Option<Finding>) {
        let hosts = resolve(vec![name.to_owned()], 7946).await.unwrap();
        test(hosts, timeout_after).await.pop().unwrap()
    }

    fn codes(finding: Option<&Finding>) -> Option<&'static str> {
        finding.map(|finding| finding.code.word())
    }

    #[tokio::test]
    async fn port_without_a_listener_refuses_tcp_and_udp() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        drop(listener);
        let (check, finding) = tested(&name, LONG).await;
        assert_eq!((check.tcp, check.udp), (PathStatus::Refused, PathStatus::Refused), "{check:?}");
        assert_eq!(codes(finding.as_ref()), Some("unreachable"));
        assert!(finding.unwrap().what.contains("nothing listens"));
    }

    #[tokio::test]
    async fn other_program_is_reported_as_not_gossipd() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::io::AsyncWriteExt::write_all(&mut stream, b"SSH-2.0-OpenSSH_9.6\r\n").await.unwrap();
        });
        let (check, finding) = tested(&name, LONG).await;
        assert_eq!((check.tcp, codes(finding.as_ref())), (PathStatus::Broken, Some("not-gossipd")), "{finding:?}");
    }

    #[tokio::test]
    async fn listener_that_does_not_answer_is_stalled() {
        // The kernel accepts; no program takes the connection.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (check, finding) = tested(&listener.local_addr().unwrap().to_string(), Duration::from_millis(200)).await;
        assert_eq!((check.tcp, codes(finding.as_ref())), (PathStatus::Stalled, Some("unreachable")), "{finding:?}");
    }

    #[tokio::test]
    async fn unresolved_name_is_a_finding_and_invalid_name_an_error() {
        let (check, finding) = tested("no-such-host.invalid", LONG).await;
        assert_eq!((check.address, codes(finding.as_ref())), (None, Some("name-unresolved")));
        assert!(resolve(vec!["a b".to_owned()], 7946).await.unwrap_err().detail.contains("\"a b\""));
        assert!(resolve(vec!["a".to_owned(); HOSTS_MAX + 1], 7946).await.is_err());
    }

    #[test]
    fn finding_without_an_answer_has_the_command_to_open_the_port() {
        let addr = ([10, 0, 0, 1], 7946).into();
        let silent = HostCheck { tcp: PathStatus::Silent, ..nothing("swarm1".to_owned(), Some(addr)) };
        let Finding { what, remedy, .. } = finding(&silent, addr, None).unwrap();
        insta::assert_snapshot!(format!("{what}: {remedy}"), @"no answer from swarm1 (10.0.0.1:7946): the machine is off, or a firewall drops 7946/tcp: check that the machine is up; open 7946/udp and 7946/tcp on that machine, with ufw: ufw allow in on INTERFACE to any port 7946");
        let open = HostCheck { tcp: PathStatus::Open, ..silent.clone() };
        assert_eq!(finding(&open, addr, None), None);
        let refused = HostCheck { udp: PathStatus::Refused, ..open };
        assert_eq!(finding(&refused, addr, None).unwrap().code, FindingCode::UdpBlockedOut);
    }
}
