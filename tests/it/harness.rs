//! The daemons of `testkit::daemons`, with the programs that cargo has built for these tests and the types of their API.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;

use gossipd::api::{Member, SelfInfo};
use gossipd::record::Status;
use testkit::daemons::{self, Build};
pub(crate) use testkit::daemons::{
    Output, command, form_cluster, format_members, free_port, in_parallel, unique_ip, wait_all_ready, wait_for,
    with_fixed_port,
};
pub(crate) use testkit::http::{Response, http};

/// The daemon's program.
pub(crate) const GOSSIPD: &str = env!("CARGO_BIN_EXE_gossipd");
/// The operator's program.
pub(crate) const GOSSIPCTL: &str = env!("CARGO_BIN_EXE_gossipctl");

/// The folder of the programs under test.
pub(crate) fn present_programs() -> &'static Path {
    Path::new(GOSSIPD).parent().unwrap()
}

/// gossipd as cargo has built it.
pub(crate) struct Built;

impl Build for Built {
    const GOSSIPD: &'static str = GOSSIPD;
    type SelfInfo = SelfInfo;
    type Member = Member;
}

/// A daemon with its directory, configuration and log. It may be running or stopped.
pub(crate) type Node = daemons::Node<Built>;

/// Whether the tests run as root.
pub(crate) fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Whether no process listens at `addr`, neither UDP nor TCP.
pub(crate) fn is_closed(addr: SocketAddr) -> bool {
    // Binding the TCP port would fail while old connections are in TIME_WAIT. A connection attempt does not.
    UdpSocket::bind(addr).is_ok() && std::net::TcpStream::connect(addr).is_err()
}

/// A process that is killed when this value is dropped.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    /// Starts a program without input. Its warnings go into the test's output, which is shown only if the test fails.
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        thread::spawn(|| {
            for line in lines.map_while(Result::ok) {
                eprintln!("{line}");
            }
        });
        Self(child)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Checks an error response (RFC 9457 problem document) and returns its detail.
#[track_caller]
pub(crate) fn problem(response: &Response, status: u16, code: &str) -> String {
    assert_eq!(
        (response.status, response.header("content-type")),
        (status, Some("application/problem+json")),
        "{response:?}"
    );
    let problem = response.json();
    assert_eq!(problem["status"], status, "{problem}");
    assert_eq!(problem["type"], format!("urn:gossipd:problem:{code}"), "{problem}");
    assert!(!problem["title"].as_str().unwrap().is_empty(), "{problem}");
    let detail = problem["detail"].as_str().unwrap().to_owned();
    assert!(!detail.is_empty(), "{problem}");
    detail
}

/// Starts a cluster of daemons with these names. The first runs `init`, the others join as workers.
#[track_caller]
pub(crate) fn start_cluster(names: &[&str]) -> Vec<Node> {
    let nodes = in_parallel(names, |name| Node::started(name));
    form_cluster(&nodes);
    nodes
}

/// Starts a cluster with fixed ports, so that restarted nodes are found again at once.
#[track_caller]
pub(crate) fn start_cluster_on_fixed_ports(names: &[&str]) -> Vec<Node> {
    let mut nodes: Vec<Node> = names.iter().map(|name| with_fixed_port(Node::new(name))).collect();
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    nodes
}

/// Waits until `node` is a manager that can issue join tokens. Returns the worker token.
#[track_caller]
pub(crate) fn wait_for_token(node: &Node) -> String {
    wait_for(&format!("{} to issue join tokens", node.name), || {
        let output = node.ctl(&["join-token", "-q", "worker"]);
        if output.code == 0 { Ok(output.stdout.trim_end().to_owned()) } else { Err(output.stderr) }
    })
}

/// Waits until `observer` does not list node `id` any more.
#[track_caller]
pub(crate) fn wait_not_listed(observer: &Node, id: &str) {
    wait_for(&format!("{} to remove {id} from its list", observer.name), || match observer.member(id) {
        Ok(member) => Err(format!("{member:?}")),
        Err(_) => Ok(()),
    });
}

/// Waits until `node` has stored the addresses of `others` on disk, which it does periodically. After a restart, it
/// rejoins through these addresses. At least one of them must still be valid.
#[track_caller]
pub(crate) fn wait_contacts_stored(node: &Node, others: &[&Node]) {
    let path = node.state_dir().join("contacts.json");
    wait_for(&format!("{} to store the addresses of {} nodes", node.name, others.len()), || {
        let text = fs::read_to_string(&path).map_err(|error| error.to_string())?;
        if others.iter().all(|other| text.contains(&other.addr().to_string())) { Ok(()) } else { Err(text) }
    });
}

/// Waits until `observer` lists node `id` with `status`.
#[track_caller]
pub(crate) fn wait_for_status(observer: &Node, id: &str, status: Status) -> Member {
    wait_for(&format!("{} to list {id} as {status}", observer.name), || {
        let member = observer.member(id)?;
        if member.status == status { Ok(member) } else { Err(format_members(&[member])) }
    })
}

/// Waits until `node` has finished 8 more probes. By then it would have suspected members that do not answer.
#[track_caller]
pub(crate) fn wait_for_probes(node: &Node) {
    let probed = || {
        let answered = node.metric("gossipd_probes_answered_total").unwrap_or_default();
        answered + node.metric("gossipd_probe_timeouts_total").unwrap_or_default()
    };
    let before = probed();
    wait_for(&format!("{} to send more probes", node.name), || {
        let more = probed() - before;
        if more >= 8.0 { Ok(()) } else { Err(format!("{more} probes")) }
    });
}

/// Waits until the output of `gossipctl` has a text. Returns the output, with single spaces between the words of a line.
#[track_caller]
pub(crate) fn wait_for_output(node: &Node, args: &[&str], text: &str) -> String {
    wait_for(&format!("{text:?} from {args:?} on {}", node.name), || {
        let output = node.ctl(args);
        let words = squeezed(&output.stdout);
        if words.contains(text) { Ok(words) } else { Err(format!("\n{words}{}", output.stderr)) }
    })
}

/// A table with single spaces between its words.
pub(crate) fn squeezed(table: &str) -> String {
    table.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ") + "\n").collect()
}

/// Runs a command that drains the last endpoint of a service, and succeeds with the warning about that service.
#[track_caller]
pub(crate) fn drain_last_endpoint(node: &Node, args: &[&str], service: &str) {
    let output = node.ctl(args);
    let warning = format!("Warning: these services have no usable endpoint during the drain: {service}; ");
    assert!(output.code == 0 && matches!(output.messages()[..], [only] if only.starts_with(&warning)), "{output:?}");
}

/// Disables endpoints, even the last ones of their services. Returns stdout.
#[track_caller]
pub(crate) fn disable(node: &Node, args: &[&str]) -> String {
    let output = node.ctl(&[&["endpoint", "disable", "--force", "--timeout", "2m"], args].concat());
    let is_expected =
        |line: &&str| line.starts_with("Warning: these ") && line.contains(" have no usable endpoint now: ");
    assert!(output.code == 0 && output.messages().iter().all(is_expected), "{output:?}");
    output.stdout
}
