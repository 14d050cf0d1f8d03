//! Test harness: a proxy in front of a daemon that forwards UDP and TCP and records everything, for tests of the
//! encryption and of replay protection.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::harness::{Node, free_port, unique_ip, wait_for};

/// How often the UDP thread checks whether it must stop.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Recording {
    datagrams: Vec<Vec<u8>>,
    /// One for each direction of each connection.
    streams: Vec<Vec<u8>>,
}

/// A proxy in front of one daemon.
pub(crate) struct RecordingProxy {
    /// The address of the proxy. The daemon must advertise it.
    pub(crate) addr: SocketAddr,
    recording: Arc<Mutex<Recording>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl RecordingProxy {
    /// Starts a proxy in front of `target`.
    pub(crate) fn to(target: SocketAddr) -> Self {
        let ip = unique_ip();
        let addr = SocketAddr::from((ip, free_port(ip)));
        let (recording, stop): (Arc<Mutex<Recording>>, Arc<AtomicBool>) = Default::default();
        // A child that another test has just forked can still hold the sockets with which the port was found.
        let udp = wait_for("the UDP port", || UdpSocket::bind(addr).map_err(|error| error.to_string()));
        udp.set_read_timeout(Some(STOP_INTERVAL)).unwrap();
        let tcp = wait_for("the TCP port", || TcpListener::bind(addr).map_err(|error| error.to_string()));
        let datagrams = {
            let (recording, stop) = (Arc::clone(&recording), Arc::clone(&stop));
            thread::spawn(move || pass_datagrams(&udp, target, &recording, &stop))
        };
        let streams = {
            let (recording, stop) = (Arc::clone(&recording), Arc::clone(&stop));
            thread::spawn(move || pass_streams(&tcp, target, &recording, &stop))
        };
        Self { addr, recording, stop, threads: vec![datagrams, streams] }
    }

    /// Starts a daemon behind a proxy. Its `init` or `join` needs `--advertise-addr` with the address of the proxy.
    pub(crate) fn with_node(name: &str) -> (Self, Node) {
        let node = Node::new(name);
        let port = free_port(node.ip);
        let mut node = node.on_port(port);
        node.start();
        (Self::to((node.ip, port).into()), node)
    }

    /// All datagrams so far, in order of arrival.
    pub(crate) fn datagrams(&self) -> Vec<Vec<u8>> {
        self.recording.lock().unwrap().datagrams.clone()
    }

    /// The bytes of all TCP connections so far, one entry for each direction.
    pub(crate) fn streams(&self) -> Vec<Vec<u8>> {
        self.recording.lock().unwrap().streams.clone()
    }
}

impl Drop for RecordingProxy {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Ends the blocking `accept`.
        let _ = TcpStream::connect(self.addr);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

fn pass_datagrams(udp: &UdpSocket, target: SocketAddr, recording: &Mutex<Recording>, stop: &AtomicBool) {
    let mut buffer = vec![0; 65_536];
    while !stop.load(Ordering::Relaxed) {
        match udp.recv_from(&mut buffer) {
            Ok((len, _)) => {
                recording.lock().unwrap().datagrams.push(buffer[..len].to_vec());
                // The daemon may be stopped. Then the datagram is lost, as on a real network.
                let _ = udp.send_to(&buffer[..len], target);
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            // An ICMP error for an earlier datagram.
            Err(_) => {}
        }
    }
}

fn pass_streams(tcp: &TcpListener, target: SocketAddr, recording: &Arc<Mutex<Recording>>, stop: &AtomicBool) {
    while let Ok((client, _)) = tcp.accept() {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let Ok(server) = TcpStream::connect(target) else { continue };
        for (from, to) in [(&client, &server), (&server, &client)] {
            let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
            let index = {
                let mut recording = recording.lock().unwrap();
                recording.streams.push(Vec::new());
                recording.streams.len() - 1
            };
            let recording = Arc::clone(recording);
            thread::spawn(move || copy(from, to, &recording, index));
        }
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, recording: &Mutex<Recording>, index: usize) {
    let mut buffer = vec![0; 16_384];
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        recording.lock().unwrap().streams[index].extend_from_slice(&buffer[..len]);
        if to.write_all(&buffer[..len]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}
