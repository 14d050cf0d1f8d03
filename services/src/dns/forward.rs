//! Passes queries on to other name servers, in their order.
//!
//! The next server is asked when the one before it fails, or is silent for [`STEP`]. The first answer counts. Only the news that a name does
//! not exist has to wait for the servers before: the first one may know the names of a private network.
//!
//! A server that stays silent is asked last from then on, so that later queries lose no time. With a query now and then, it gets the chance
//! to answer again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use gossipd_core::dns::{BRIDGE_BYTES_MAX, Outcome, outcome};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

/// How long a server may be silent until the next one is asked, or the query is sent again.
const STEP: Duration = Duration::from_secs(1);
/// How long a server may take. Docker waits four seconds for the agent.
const TIMEOUT: Duration = Duration::from_millis(3_500);
/// Interval of asking a silent server again.
const SILENT_INTERVAL: Duration = Duration::from_secs(5);
/// Silent servers that are remembered, at most.
const SILENT_MAX: usize = 64;

/// The silent servers, and when each is asked again.
#[derive(Debug, Clone, Default)]
pub(super) struct Forwarder(Arc<Mutex<BTreeMap<SocketAddr, Instant>>>);

/// A query that is passed on.
#[derive(Debug, Clone)]
struct Task {
    query: Vec<u8>,
    is_tcp: bool,
    /// The query counts as waiting, until the last server has answered or had its time.
    _slot: Arc<OwnedSemaphorePermit>,
}

/// The place of a server in the order, and its answer.
type Answered = (usize, Option<(Outcome, Vec<u8>)>);

impl Forwarder {
    /// The answer of the first server that has one. None: all are silent.
    pub(super) async fn ask(
        &self,
        servers: &[SocketAddr],
        query: &[u8],
        is_tcp: bool,
        slot: Arc<OwnedSemaphorePermit>,
    ) -> Option<Vec<u8>> {
        let task = Task { query: query.to_vec(), is_tcp, _slot: slot };
        let (order, again) = self.order(servers);
        let (sender, mut answers) = mpsc::channel::<Answered>(order.len() + again.len() + 1);
        let start = |place: usize, server: SocketAddr| {
            let (this, task, sender) = (self.clone(), task.clone(), sender.clone());
            tokio::spawn(async move {
                let answer = this.ask_one(server, &task).await;
                // The query may have its answer already.
                let _ = sender.send((place, answer)).await;
            });
        };
        // They come after all others, so they do not decide.
        again.iter().for_each(|server| start(usize::MAX, *server));
        let end = Instant::now() + TIMEOUT;
        let mut next = order.iter().enumerate();
        let mut waiting = BTreeSet::new();
        let (mut no_name, mut failure): (Option<(usize, Vec<u8>)>, _) = (None, None);
        let mut step = Instant::now();
        loop {
            if step <= Instant::now() || waiting.is_empty() {
                step = Instant::now() + STEP;
                match next.next() {
                    Some((place, server)) => {
                        waiting.insert(place);
                        start(place, *server);
                    }
                    None if waiting.is_empty() => break,
                    None => step = end,
                }
            }
            match timeout_at(step.min(end), answers.recv()).await {
                Err(_) if end <= Instant::now() => break,
                Err(_) => {}
                Ok(None) => break,
                Ok(Some((place, answer))) => {
                    waiting.remove(&place);
                    match answer {
                        Some((Outcome::Answer, answer)) => return Some(answer),
                        Some((Outcome::NoName, answer)) if no_name.as_ref().is_none_or(|(first, _)| place < *first) => {
                            no_name = Some((place, answer));
                        }
                        Some((Outcome::Failure, answer)) => failure = Some(answer),
                        _ => {}
                    }
                }
            }
            if no_name.as_ref().is_some_and(|(place, _)| waiting.first().is_none_or(|first| place < first)) {
                break;
            }
        }
        no_name.map(|(_, answer)| answer).or(failure)
    }

    /// The servers in the order in which they are asked, and silent ones that are asked as well, because it is time.
    fn order(&self, servers: &[SocketAddr]) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        let now = Instant::now();
        let mut silent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, mut order): (Vec<_>, Vec<_>) = servers.iter().partition(|server| silent.contains_key(*server));
        let mut again = Vec::new();
        if !order.is_empty() {
            for server in &last {
                if let Some(due) = silent.get_mut(server).filter(|due| **due <= now) {
                    *due = now + SILENT_INTERVAL;
                    again.push(*server);
                }
            }
        }
        order.extend(last);
        (order, again)
    }

    /// Asks one server, and remembers whether it is silent.
    async fn ask_one(&self, server: SocketAddr, task: &Task) -> Option<(Outcome, Vec<u8>)> {
        let asked = async {
            if task.is_tcp { ask_over_tcp(server, &task.query).await } else { ask_over_udp(server, &task.query).await }
        };
        let start = Instant::now();
        let answer = timeout(TIMEOUT, asked).await.ok().and_then(Result::ok);
        let mut silent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if answer.is_some() {
            silent.remove(&server);
        } else if start.elapsed() >= STEP {
            // A host that refuses at once costs no time.
            silent.insert(server, Instant::now() + SILENT_INTERVAL);
            if silent.len() > SILENT_MAX {
                silent.pop_first();
            }
        }
        answer
    }
}

/// Reads a message over TCP: its length comes first.
pub(super) async fn read_message(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> Result<()> {
    let length = u16::try_from(message.len())?.to_be_bytes();
    Ok(stream.write_all(&[&length, message].concat()).await?)
}

async fn ask_over_tcp(server: SocketAddr, query: &[u8]) -> Result<(Outcome, Vec<u8>)> {
    let mut stream = TcpStream::connect(server).await?;
    write_message(&mut stream, query).await?;
    let answer = read_message(&mut stream).await?;
    Ok((outcome(query, &answer), answer))
}

/// Sends the query again after each [`STEP`]: datagrams get lost.
async fn ask_over_udp(server: SocketAddr, query: &[u8]) -> Result<(Outcome, Vec<u8>)> {
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).await?;
    let mut buffer = vec![0; BRIDGE_BYTES_MAX.into()];
    socket.connect(server).await?;
    loop {
        socket.send(query).await?;
        let end = Instant::now() + STEP;
        while let Ok(received) = timeout_at(end, socket.recv(&mut buffer)).await {
            let answer = buffer.get(..received?).context("too long")?;
            let outcome = outcome(query, answer);
            if outcome != Outcome::Other {
                return Ok((outcome, answer.to_vec()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use std::net::Ipv4Addr;

    use tokio::sync::Semaphore;

    use super::*;

    /// A name server that answers with this code. None: it is silent.
    async fn server(code: Option<u8>) -> (SocketAddr, mpsc::UnboundedReceiver<()>) {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = socket.local_addr().unwrap();
        let (sender, asked) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let _ = sender.send(());
                if let Some(code) = code {
                    let answer = [&buffer[..2], &[0x81, 0x80 | code], &buffer[4..length]].concat();
                    socket.send_to(&answer, client).await.unwrap();
                }
            }
        });
        (address, asked)
    }

    /// Asks these servers, and returns the code of the answer.
    async fn code(forwarder: &Forwarder, servers: &[SocketAddr]) -> Option<u8> {
        let slot = Arc::new(Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap());
        let query = [&[0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, b'a', 0][..], &[0, 1, 0, 1]].concat();
        forwarder.ask(servers, &query, false, slot).await.map(|answer| answer[3] & 0xf)
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn silent_server_is_asked_last_until_it_answers() {
        let ((dead, mut asked), (alive, _)) = (server(None).await, server(Some(0)).await);
        let forwarder = Forwarder::default();
        assert_eq!(code(&forwarder, &[dead, alive]).await, Some(0));
        while !forwarder.0.lock().unwrap().contains_key(&dead) {
            tokio::time::sleep(STEP / 10).await;
        }
        while asked.try_recv().is_ok() {}
        assert_eq!(forwarder.order(&[dead, alive]), (vec![alive, dead], vec![]));
        assert_eq!(code(&forwarder, &[dead, alive]).await, Some(0));
        assert!(asked.try_recv().is_err(), "the silent server was asked first");

        forwarder.0.lock().unwrap().insert(dead, Instant::now());
        assert_eq!(forwarder.order(&[dead, alive]), (vec![alive, dead], vec![dead]), "it is time to ask it again");
        assert_eq!(forwarder.order(&[dead, alive]).1, [], "once");
        // Another server has its address now, and answers.
        forwarder.0.lock().unwrap().insert(alive, Instant::now());
        assert_eq!(code(&forwarder, &[alive]).await, Some(0));
        assert_eq!(forwarder.order(&[alive, dead]).0, [alive, dead]);
    }

    #[tokio::test]
    async fn next_server_is_asked_if_one_cannot_tell_but_not_if_the_name_does_not_exist() {
        let ((refuses, _), (knows, _), (denies, _)) =
            (server(Some(5)).await, server(Some(0)).await, server(Some(3)).await);
        let forwarder = Forwarder::default();
        assert_eq!(code(&forwarder, &[refuses, knows]).await, Some(0));
        assert_eq!(code(&forwarder, &[denies, knows]).await, Some(3));
        assert_eq!(code(&forwarder, &[refuses]).await, Some(5));
        assert_eq!(code(&forwarder, &[]).await, None);
        let closed = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
        assert_eq!((code(&forwarder, &[closed, denies]).await, code(&forwarder, &[closed]).await), (Some(3), None));
    }
}
