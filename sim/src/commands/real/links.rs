//! Links with a rate and a queue for real daemons: `tc tbf` on both ends of a host's cable, and a download that fills the queue.
//!
//! The download is a stream of datagrams from a further host, a little faster than the link. Its sender is this program.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use gossip_sim::scenario::plan::Link;
use testkit::hosts::{self, Namespace};

use super::HOSTS_MAX;
use super::daemons::{Fleet, micros};

/// The number of the host that sends downloads.
const SERVER: usize = HOSTS_MAX + 1;
/// No program listens there.
const DISCARD_PORT: u16 = 9;
/// A datagram of a download, and its size on the link.
const PAYLOAD: [u8; 1_400] = [0; 1_400];
const WIRE_BYTES: u64 = 1_442;
/// The rate of a download, in percent of the link's rate.
const DOWNLOAD_PERCENT: u64 = 102;
/// The kernel counts queued datagrams against the buffer of their socket. So many bytes fit into one.
const BYTES_PER_SOCKET: u64 = 64_000;
const SOCKETS_MAX: u64 = 512;

/// The links that have a limit.
#[derive(Default)]
pub(super) struct Links {
    /// The limits of each host, with their faults. The last one counts.
    limits: BTreeMap<usize, Vec<(usize, Link)>>,
    downloads: BTreeMap<usize, Download>,
    server: Option<Namespace>,
}

/// The process that fills a link.
struct Download(Child);

impl Drop for Download {
    fn drop(&mut self) {
        // Both fail only if the process has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Links {
    /// Gives the link of `host` a limit. An earlier limit counts again when this one ends.
    pub(super) fn shape(&mut self, fleet: &Fleet, host: usize, fault: usize, link: &Link) -> anyhow::Result<()> {
        self.limits.entry(host).or_default().push((fault, *link));
        self.apply(fleet, host)
    }

    /// Ends the limits of a fault.
    pub(super) fn unshape(&mut self, fleet: &Fleet, fault: usize) -> anyhow::Result<()> {
        let mut changed = Vec::new();
        for (host, limits) in &mut self.limits {
            if limits.last().is_some_and(|(last, _)| *last == fault) {
                changed.push(*host);
            }
            limits.retain(|(other, _)| *other != fault);
        }
        changed.into_iter().try_for_each(|host| self.apply(fleet, host))
    }

    /// Puts the last limit of a host in force.
    fn apply(&mut self, fleet: &Fleet, host: usize) -> anyhow::Result<()> {
        self.downloads.remove(&host);
        let Some(&(_, link)) = self.limits.get(&host).and_then(|limits| limits.last()) else {
            return on_both_ends(fleet, host, "del", "root");
        };

        let Link { kilobits_per_s, queue_us, download } = link;
        // A full packet, or what the link carries in 8 ms.
        let burst_bytes = kilobits_per_s.get().max(1_600);
        let tbf = format!("root tbf rate {kilobits_per_s}kbit latency {queue_us}us burst {burst_bytes}");
        on_both_ends(fleet, host, "replace", &tbf)?;

        if download {
            let process = self.start_download(fleet, host, &link)?;
            self.downloads.insert(host, Download(process));
        }
        Ok(())
    }

    fn start_download(&mut self, fleet: &Fleet, host: usize, link: &Link) -> anyhow::Result<Child> {
        let server = match self.server.take() {
            Some(server) => server,
            None => {
                let address = format!("ip addr add {}/16 dev eth1", hosts::v4(SERVER));
                hosts::connected(&fleet.switch, SERVER, "downloads", &address).map_err(|error| anyhow!(error))?
            }
        };
        let [program, arguments @ ..] = self.server.insert(server).entry();

        let mut command = Command::new(program);
        command.args(arguments).arg(std::env::current_exe().context("cannot find this program")?);
        command.args([
            "download",
            &(host + 1).to_string(),
            &link.kilobits_per_s.to_string(),
            &link.queue_us.to_string(),
        ]);
        command.stdin(Stdio::piped()).spawn().context("cannot run nsenter")
    }
}

fn on_both_ends(fleet: &Fleet, host: usize, verb: &str, rest: &str) -> anyhow::Result<()> {
    let daemon = fleet.daemons.get(host).context("the plan has no such host")?;
    for (namespace, device) in [(&fleet.switch, format!("p1n{}", host + 1)), (&daemon.namespace, "eth1".to_owned())] {
        namespace.sh(&format!("tc qdisc {verb} dev {device} {rest}")).map_err(|error| anyhow!(error))?;
    }
    Ok(())
}

/// Fills the queue towards the host with that number, and keeps it full until the standard input ends.
pub(crate) fn download(number: u8, kilobits_per_s: u32, queue_us: u32) -> anyhow::Result<u8> {
    // A machine without the server's address sends nothing.
    let open = || -> io::Result<UdpSocket> {
        let socket = UdpSocket::bind((hosts::v4(SERVER), 0))?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    let to: Ipv4Addr = hosts::v4(number.into()).parse()?;
    let bytes_in = |us: u64| u64::from(kilobits_per_s).saturating_mul(us) / 8_000;
    let queue_bytes = bytes_in(queue_us.into());
    let count = (queue_bytes / BYTES_PER_SOCKET + 1).min(SOCKETS_MAX);
    let sockets = (0..count).map(|_| open()).collect::<io::Result<Vec<_>>>().context("cannot open a socket")?;

    let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let began = Instant::now();
    let mut sent_bytes = 0;
    for socket in sockets.iter().cycle() {
        while sent_bytes > queue_bytes + bytes_in(micros(began, Instant::now()) * DOWNLOAD_PERCENT / 100) {
            thread::sleep(Duration::from_millis(2));
        }
        if input.is_finished() {
            break;
        }
        // A full queue drops the datagram.
        let _ = socket.send_to(&PAYLOAD, (to, DISCARD_PORT));
        sent_bytes += WIRE_BYTES;
    }
    Ok(0)
}
