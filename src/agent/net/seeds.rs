//! Seeds: where the configuration says that members are, and which nodes answer there.
//!
//! A seed is `HOST[:PORT]`, or `file:PATH` with one `HOST[:PORT]` on each line.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gossipd_core::record::{ClusterId, Role, decode_text};
use gossipd_core::wire::certificate::{Anchor, expires_at_s};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use super::addresses::{AddrError, Remote};
use super::tcp::{Connection, StreamError, TIMEOUT_MAX};
use super::tls;

/// Lines of a file, and addresses of a survey, at most.
const SEEDS_MAX: usize = 256;
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// How long a survey waits for further answers after the answer that it was looking for.
const STRAGGLERS: Duration = Duration::from_millis(300);

/// The path, if the seed names a file. `file:7946` is a host with a port.
pub(crate) fn file_of(seed: &str) -> Option<&str> {
    seed.strip_prefix("file:").filter(|path| !path.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The hosts in a file of seeds, or the number of a line with something else. Its text is not shown: the file may be a token by mistake.
pub(crate) fn parse_file(text: &str) -> impl Iterator<Item = Result<&str, usize>> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim()).zip(1..);
    let is_host = |line: &str| line.parse::<Remote>().is_ok() && !line.starts_with("GDTKN-");
    lines
        .filter(|(line, _)| !line.is_empty())
        .take(SEEDS_MAX)
        .map(move |(line, at)| is_host(line).then_some(line).ok_or(at))
}

fn read_file(path: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.to_string()),
        _ => decode_text(&bytes),
    }
}

/// As [`resolve`], and reads files of seeds first.
pub(crate) async fn look_up(seeds: &[String], port: u16) -> (Vec<SocketAddr>, Vec<String>) {
    let (mut hosts, mut failures) = (Vec::new(), Vec::new());
    for seed in seeds {
        let Some(path) = file_of(seed).map(str::to_owned) else {
            hosts.push(seed.clone());
            continue;
        };
        match spawn_blocking(move || read_file(&path)).await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(text) => {
                hosts.extend(parse_file(&text).flatten().map(str::to_owned));
                let wrong = parse_file(&text).find_map(Result::err);
                failures.extend(wrong.map(|line| format!("{seed} (line {line} is not HOST or HOST:PORT)")));
            }
            Err(error) => failures.push(format!("{seed} ({error})")),
        }
    }
    let (found, unresolved) = resolve(&hosts, port).await;
    (found, [failures, unresolved].concat())
}

/// Resolves `HOST` and `HOST:PORT`. Returns each address once, and the hosts that could not be resolved.
pub(crate) async fn resolve(hosts: &[String], port: u16) -> (Vec<SocketAddr>, Vec<String>) {
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for host in hosts {
        let remote = host.parse::<Remote>().map_err(|error: AddrError| error.to_string());
        match async { remote?.resolve(port).await }.await {
            Ok(addresses) => {
                for addr in addresses {
                    if !found.contains(&addr) {
                        found.push(addr);
                    }
                }
            }
            Err(reason) => failures.push(format!("{host} ({reason})")),
        }
    }
    (found, failures)
}

/// A node of any cluster that has answered.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub addr: SocketAddr,
    pub role: Role,
    /// The certificate of its CA, DER.
    pub ca: Vec<u8>,
    /// This machine's address on the connection.
    pub local: IpAddr,
}

impl Answer {
    /// Whether it has a CA of this cluster that was made after `ca`. Any machine can claim that, so it only ever holds this node back.
    pub(crate) fn has_newer_ca(&self, cluster: ClusterId, ca: &[u8]) -> bool {
        Anchor::new(&self.ca).is_ok_and(|own| own.belongs_to(cluster)) && expires_at_s(&self.ca) > expires_at_s(ca)
    }
}

/// Looks at all addresses at once, without a secret. Silent addresses do not hold it up after an answer that `is_enough`.
pub(crate) async fn survey(
    addresses: &[SocketAddr],
    is_enough: impl Fn(&Answer) -> bool,
) -> (Vec<Answer>, Vec<(SocketAddr, StreamError)>) {
    let (mut answers, mut failures, mut open) = (Vec::new(), Vec::new(), JoinSet::new());
    let Ok(config) = tls::inspection() else { return (answers, failures) };
    for addr in addresses.iter().copied().take(SEEDS_MAX) {
        let config = Arc::clone(&config);
        open.spawn(async move {
            let connection = Connection::open(addr, config, TIMEOUT_MAX).await.map_err(|error| (addr, error))?;
            let (_, ca) = connection.certificates().ok_or((addr, StreamError::NoPeer))?;
            Ok(Answer { addr, role: connection.peer.role, ca, local: connection.local })
        });
    }
    let mut deadline = Instant::now() + TIMEOUT_MAX;
    while let Ok(Some(Ok(result))) = timeout_at(deadline, open.join_next()).await {
        match result {
            Ok(answer) => {
                if is_enough(&answer) {
                    deadline = deadline.min(Instant::now() + STRAGGLERS);
                }
                answers.push(answer);
            }
            Err(failure) => failures.push(failure),
        }
    }
    failures.sort_by_key(|(addr, _)| *addr);
    (answers, failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_hosts_and_comments_and_other_lines_are_named_by_number() {
        let text = "# managers\r\n10.0.0.1\r\n\r\n  m2.example.org:7000 # new\n10.0.0.3 10.0.0.4\nGDTKN-1-abc\n";
        assert_eq!(Vec::from_iter(parse_file(text)), [Ok("10.0.0.1"), Ok("m2.example.org:7000"), Err(5), Err(6)]);
        assert_eq!(["file:/a", "file:7946", "a"].map(file_of), [Some("/a"), None, None]);
    }
}
