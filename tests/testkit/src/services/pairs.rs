//! Which containers reach each other: a client asks each address once, and another one writes packets in the name of others.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::Command;
use std::thread;

use super::load::{ROLE_ARGUMENTS, ask_over_tcp, ask_over_udp};

/// What became of each request, by protocol and address: the name of the server and the client's address as it saw it, or an error.
pub type Outcomes = BTreeMap<(String, SocketAddr), Result<(String, Ipv4Addr), String>>;

/// A process of this program in the network namespace of another one. Returns what it prints.
fn play(role: &str, pid: &str, variables: &[(&str, &str)]) -> String {
    let mut command = Command::new("nsenter");
    let command = command.args(["--target", pid, "--net"]).arg(std::env::current_exe().unwrap()).args(ROLE_ARGUMENTS);
    let output = command.env("ROLE", role).envs(variables.iter().copied()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asks all addresses over TCP and UDP, from the network of a process.
pub fn ask(pid: &str, addresses: &[SocketAddr]) -> Outcomes {
    let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    let printed = play("ask", pid, &[("ADDRESSES", &addresses.join(","))]);
    // The test library prints its own words in front of the first line.
    let outcome = |line: &str| {
        let (_, line) = line.split_once("outcome ")?;
        let [protocol, address, outcome] = line.splitn(3, ' ').collect::<Vec<_>>().try_into().ok()?;
        let answered = outcome.strip_prefix("answer ").and_then(|answer| answer.split_once(' '));
        let outcome = answered.map(|(name, client)| (name.to_owned(), client.parse().unwrap()));
        Some(((protocol.to_owned(), address.parse().unwrap()), outcome.ok_or(line.to_owned())))
    };
    printed.lines().filter_map(outcome).collect()
}

pub(super) fn play_ask(addresses: &str) {
    let asked: Vec<_> = addresses
        .split(',')
        .flat_map(|address| [("tcp", ask_over_tcp as fn(_) -> _, address), ("udp", ask_over_udp, address)])
        .map(|(protocol, ask, address)| {
            let address: SocketAddr = address.parse().unwrap();
            (protocol, address, thread::spawn(move || ask(address)))
        })
        .collect();
    for (protocol, address, asked) in asked {
        let outcome = asked.join().unwrap().map_or_else(|error| error.to_string(), |answer| format!("answer {answer}"));
        println!("outcome {protocol} {address} {outcome}");
    }
}

/// Sends datagrams from the network of a process, with a source address of another one, which the network gets for that time.
pub fn send_as(pid: &str, source: Ipv4Addr, target: SocketAddr) {
    let own = |action: &str| {
        let line = format!("--target {pid} --net ip addr {action} {source}/32 dev eth0");
        assert!(Command::new("nsenter").args(line.split(' ')).status().unwrap().success());
    };
    own("add");
    play("send", pid, &[("FROM", &source.to_string()), ("TO", &target.to_string()), ("FRAME", "")]);
    own("del");
}

/// Sends datagrams to a node, as another node would do for a container: a VXLAN packet with a frame for the target inside.
pub fn send_frame(pid: &str, node: SocketAddr, hardware: [u8; 6], source: Ipv4Addr, target: SocketAddr) {
    send_frame_as(pid, node, [hardware, [2, 0, 0, 0, 0, 1]], source, target);
}

/// The same with the hardware addresses of the receiver and of the sender.
pub fn send_frame_as(pid: &str, node: SocketAddr, hardware: [[u8; 6]; 2], source: Ipv4Addr, target: SocketAddr) {
    let SocketAddr::V4(inner) = target else { panic!("{target}") };
    let datagram = [&[0, 99][..], &inner.port().to_be_bytes(), &[0, 9, 0, 0, b'?']].concat();
    let mut head = [&[0x45, 0, 0, 29, 0, 7, 0, 0, 64, 17, 0, 0][..], &source.octets(), &inner.ip().octets()].concat();
    let words = head.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]])));
    let sum = words.sum::<u32>();
    let sum = !u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap();
    head[10..12].copy_from_slice(&sum.to_be_bytes());
    let network = 4210_u32 << 8;
    let vxlan = [&[8, 0, 0, 0][..], &network.to_be_bytes(), hardware.as_flattened(), &[8, 0], &head, &datagram];
    let frame: String = vxlan.concat().iter().map(|byte| format!("{byte:02x}")).collect();
    play(
        "send",
        pid,
        &[("FROM", if node.is_ipv4() { "0.0.0.0" } else { "::" }), ("TO", &node.to_string()), ("FRAME", &frame)],
    );
}

pub(super) fn play_send(source: &str, target: &str, frame: &str) {
    let socket = UdpSocket::bind((source, 0)).unwrap();
    let byte = |at: usize| u8::from_str_radix(&frame[at..at + 2], 16).unwrap();
    let payload: Vec<_> = (0..frame.len()).step_by(2).map(byte).collect();
    for _ in 0..5 {
        // A refusal of an earlier datagram is an error here.
        let _ = socket.send_to(if payload.is_empty() { b"?" } else { &payload }, target);
    }
}

/// How many datagrams have reached the sockets of a process's network.
pub fn received(pid: &str) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/net/snmp")).unwrap();
    let udp: Vec<Vec<&str>> =
        counters.lines().filter(|line| line.starts_with("Udp:")).map(|line| line.split(' ').collect()).collect();
    let at = udp[0].iter().position(|name| *name == "InDatagrams").unwrap();
    udp[1][at].parse().unwrap()
}
