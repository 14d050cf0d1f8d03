//! Seeds: where the configuration says that members are, and which nodes answer there.
//!
//! A seed is `HOST[:PORT]`, or `file:PATH` with a [`list`] of such hosts.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gossipd_core::record::{ClusterId, Role, decode_start, decode_text};
use gossipd_core::wire::certificate::{Anchor, expires_at_s};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use super::addresses::{AddrError, Remote};
use super::tcp::{Connection, StreamError, TIMEOUT_MAX};
use super::tls;

/// Hosts of a file, and addresses of a survey, at most.
const SEEDS_MAX: usize = 256;
const FILE_BYTES_MAX: usize = 64 * 1024;
/// How long a survey waits for further answers after the answer that it was looking for.
const STRAGGLERS: Duration = Duration::from_millis(300);

/// The path, if the seed names a file. `file:7946` is a host with a port.
pub(crate) fn file_of(seed: &str) -> Option<&str> {
    seed.strip_prefix("file:").filter(|path| !path.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The seeds in a flag or a variable: a [`list`] in which a path may contain blanks.
///
/// A path continues over the following words as far as that names a file, or else up to the last word that is no seed.
pub(crate) fn given(text: &str) -> Vec<String> {
    let is_host = |word: &str| word.parse::<Remote>().is_ok();
    let mut seeds = Vec::new();
    for part in text.split(|letter| letter != ' ' && is_separator(letter)) {
        let words: Vec<_> = part.split(' ').collect();
        for group in words.chunk_by(|_, next| file_of(next).is_none()) {
            let joined = |count: usize| group.get(..count).unwrap_or_default().join(" ");
            let is_file = |count: &usize| file_of(&joined(*count)).is_some_and(|path| Path::new(path).is_file());
            let count = if file_of(&joined(1)).is_some() {
                let last_of_path = group.iter().rposition(|word| !word.is_empty() && !is_host(word));
                (1..=group.len()).rfind(is_file).unwrap_or_else(|| last_of_path.unwrap_or(0) + 1)
            } else {
                1
            };
            seeds.push(joined(count));
            seeds.extend(group.iter().skip(count).map(|word| (*word).to_owned()));
        }
    }
    seeds.retain(|seed| !seed.is_empty());
    seeds
}

/// The seeds in a line of a file. Commas and white space separate them.
fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_separator).filter(|seed| !seed.is_empty())
}

fn is_separator(letter: char) -> bool {
    letter == ',' || letter.is_whitespace()
}

/// The hosts in a file of seeds, or the number of a line with something else. Its text is not shown: the file may be a token by mistake.
pub(crate) fn parse_file(text: &str) -> impl Iterator<Item = Result<&str, usize>> {
    let is_host = |word: &str| word.parse::<Remote>().is_ok() && !word.starts_with("GDTKN-");
    text.lines().zip(1..).flat_map(move |(line, at)| {
        let line = line.split('#').next().unwrap_or_default();
        if list(line).all(is_host) { list(line).map(Ok).collect() } else { vec![Err(at)] }
    })
}

/// The hosts of a file, and what is wrong with the file.
fn read_file(path: &str) -> Result<(Vec<String>, Vec<String>), String> {
    let (mut bytes, mut faults) = (Vec::new(), Vec::new());
    match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.to_string()),
        _ => {}
    }
    let text = if bytes.len() > FILE_BYTES_MAX {
        faults.push(format!("only its first {} KiB are read: shorten it", FILE_BYTES_MAX / 1024));
        // A part of an address may be another address.
        decode_start(&bytes).trim_end_matches(|letter| !is_separator(letter)).to_owned()
    } else {
        decode_text(&bytes)?
    };
    let mut hosts = parse_file(&text).flatten();
    let used = hosts.by_ref().take(SEEDS_MAX).map(str::to_owned).collect();
    faults.extend(hosts.next().map(|_| format!("only its first {SEEDS_MAX} hosts are used: list the managers first")));
    faults.extend(parse_file(&text).find_map(Result::err).map(|line| format!("line {line} is not HOST or HOST:PORT")));
    Ok((used, faults))
}

/// The hosts among the seeds and in their files, and what is wrong with those files.
pub(crate) async fn hosts_of(seeds: &[String]) -> (Vec<String>, Vec<String>) {
    let (mut hosts, mut failures) = (Vec::new(), Vec::new());
    for seed in seeds {
        let Some(path) = file_of(seed).map(str::to_owned) else {
            hosts.push(seed.clone());
            continue;
        };
        match spawn_blocking(move || read_file(&path)).await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok((listed, faults)) => {
                hosts.extend(listed);
                failures.extend(faults.iter().map(|fault| format!("{seed} ({fault})")));
            }
            Err(error) => failures.push(format!("{seed} ({error})")),
        }
    }
    (hosts, failures)
}

/// As [`resolve`], and reads files of seeds first.
pub(crate) async fn look_up(seeds: &[String], port: u16) -> (Vec<SocketAddr>, Vec<String>) {
    let (hosts, mut failures) = hosts_of(seeds).await;
    let (found, unresolved) = resolve(&hosts, port).await;
    if let Some(first) = found.get(SEEDS_MAX) {
        failures.push(format!("{first} and later seeds (only {SEEDS_MAX} seeds are asked: list the managers first)"));
    }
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
        let text = "# managers\r\n10.0.0.1\r\n\r\n  m2.example.org:7000 # new\n10.0.0.3 10.0.0\nGDTKN-1-abc\na\tb, c\n";
        assert_eq!(
            Vec::from_iter(parse_file(text)),
            [Ok("10.0.0.1"), Ok("m2.example.org:7000"), Err(5), Err(6), Ok("a"), Ok("b"), Ok("c")]
        );
        assert_eq!(["file:/a", "file:7946", "a"].map(file_of), [Some("/a"), None, None]);
    }

    #[tokio::test]
    async fn seeds_beyond_a_limit_are_reported_and_no_address_is_cut() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seeds");
        let hosts = |count: usize| String::from_iter((1..=count).map(|port| format!("10.0.0.1:{port}\n")));
        let cut = format!("10.0.0.1\n{}\n10.0.0.123\n", "#".repeat(FILE_BYTES_MAX - 18));
        for (text, more, count, fault) in [
            (hosts(256), None, 256, None),
            (hosts(257), None, 256, Some("first 256 hosts")),
            (hosts(256), Some("10.0.0.2"), 257, Some("10.0.0.2:7946 and later seeds")),
            (cut, None, 1, Some("first 64 KiB")),
        ] {
            std::fs::write(&path, text).unwrap();
            let seeds = Vec::from_iter([format!("file:{}", path.display())].into_iter().chain(more.map(str::to_owned)));
            let (found, failures) = look_up(&seeds, 7946).await;
            assert_eq!((found.len(), failures.len()), (count, fault.iter().len()), "{failures:?}");
            assert!(fault.is_none_or(|fault| failures[0].contains(fault)), "{failures:?}");
        }
    }
}
