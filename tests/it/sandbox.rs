//! Test harness: a sandbox with its own network, mount, process and UTS namespaces, for tests that change the firewall,
//! packages or system files.
//!
//! Overlay mounts cover directories of the host, so changes are lost with the sandbox. The sandbox ends with the test
//! process.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use nix::sched::{CloneFlags, setns};
use tempfile::TempDir;

use crate::harness::{Output, Running, command, is_root};
use crate::skip::skip;

/// Setup script: the interfaces of a cloud host. `eth0` leads to the namespace `public`, `eth1` to `private`.
pub(crate) const DROPLET: &str = "
ip link set lo up
# Docker enables it. It appears in the output of ufw.
echo 1 >/proc/sys/net/ipv4/ip_forward
for side in public private; do
  ip netns add $side
  ip -n $side link set lo up
done
ip link add eth0 type veth peer name eth0 netns public
ip link add eth1 type veth peer name eth1 netns private
ip addr add 198.51.100.2/24 dev eth0
ip addr add 2001:db8::2/64 dev eth0 nodad
ip addr add 10.130.27.207/16 dev eth1
ip addr add fd00:130::2/64 dev eth1 nodad
ip link set eth0 up
ip link set eth1 up
ip -n public addr add 198.51.100.1/24 dev eth0
ip -n public addr add 2001:db8::1/64 dev eth0 nodad
ip -n public link set eth0 up
ip -n private addr add 10.130.27.1/16 dev eth1
ip -n private addr add fd00:130::1/64 dev eth1 nodad
ip -n private link set eth1 up
ip route add default via 198.51.100.1
ip -6 route add default via 2001:db8::1
";

/// Whether this host can create namespaces and has these programs. If not, the test is skipped with the reason.
pub(crate) fn can_use_namespaces(programs: &[&str]) -> bool {
    if !has_programs(&[programs, &["unshare", "mount"]].concat()) {
        return false;
    }
    let namespaces = ["--net", "--mount", "--uts", "--pid", "--fork", "--propagation", "private"];
    let is_allowed = is_root()
        && Output::of(command("unshare").args(namespaces).args(["mount", "-t", "proc", "none", "/proc"])).code == 0;
    if !is_allowed {
        skip("needs root and the right to make namespaces, which not every container has");
    }
    is_allowed
}

/// Whether these programs are installed. If not, the test is skipped with the names of the missing ones.
pub(crate) fn has_programs(programs: &[&str]) -> bool {
    let missing = missing_programs(programs);
    if !missing.is_empty() {
        skip(&format!("not installed: {}", missing.join(", ")));
    }
    missing.is_empty()
}

/// Those of `programs` that are not installed.
pub(crate) fn missing_programs(programs: &[&str]) -> Vec<String> {
    let is_installed = |name: &str| Output::of(command("sh").args(["-c", "command -v \"$0\"", name])).code == 0;
    programs.iter().filter(|name| !is_installed(name)).map(|name| (*name).to_owned()).collect()
}

/// A host in namespaces. See the module's header.
pub(crate) struct Sandbox {
    /// Processes, mounts and namespaces end with it.
    _holder: Running,
    /// PID 1 of the process namespace, seen from outside. All other processes inside end with it.
    init: u32,
    _dir: TempDir,
}

impl Sandbox {
    /// Mounts overlays on the directories `covered` and a new `/run`, then runs `script` inside.
    #[track_caller]
    pub(crate) fn new(covered: &[&str], script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // `/proc/self/stat` still shows the host's process namespace here, so `pid` is the PID seen from outside.
        let mut prepare = "set -e\nread pid rest </proc/self/stat\nmount -t proc none /proc\n".to_owned();
        prepare += &format!("mount -t tmpfs none {}\n", dir.path().display());
        for path in covered {
            let layers = dir.path().join(path.trim_start_matches('/').replace('/', "-"));
            let layers = layers.display();
            prepare += &format!(
                "mkdir -p {layers}/upper {layers}/work\n\
                 mount -t overlay -o lowerdir={path},upperdir={layers}/upper,workdir={layers}/work none {path}\n"
            );
        }
        // `ready` ends the setup. `cat` keeps the sandbox alive until the test process closes the pipe.
        prepare += &format!("mount -t tmpfs -o mode=755 none /run\n{script}\n");
        prepare += "echo ready $pid\nexec cat >&2\n";
        let mut holder = command("unshare")
            .args(["--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--propagation", "private"])
            .args(["sh", "-c", &prepare])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut output).unwrap();
        let init = output.strip_prefix("ready ").and_then(|pid| pid.trim_end().parse().ok());
        let sandbox = Self { _holder: Running(holder), init: init.unwrap_or_default(), _dir: dir };
        assert!(sandbox.init != 0, "the sandbox could not be set up: {output:?}");
        sandbox
    }

    /// The `nsenter` command line that runs a program inside.
    pub(crate) fn entry(&self) -> Vec<String> {
        let words = ["nsenter", "--net", "--mount", "--uts", "--pid", "--target"];
        words.into_iter().map(str::to_owned).chain([self.init.to_string(), "--".to_owned()]).collect()
    }

    /// A command that runs inside.
    pub(crate) fn command(&self, program: &str) -> Command {
        let entry = self.entry();
        let mut command = command(&entry[0]);
        command.args(&entry[1..]).arg(program);
        command.env("LC_ALL", "C").env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        // The firewall script keeps this connection open.
        command.env_remove("SSH_CONNECTION");
        command
    }

    /// Runs a shell script inside.
    pub(crate) fn sh(&self, script: &str) -> Output {
        Output::of(self.command("sh").args(["-ec", script]))
    }

    /// The path, from outside, of a file inside.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init))
    }

    /// Runs `work` in the network namespace of the sandbox (`None`), or of its neighbour `public` or `private`.
    pub(crate) fn at<T: Send>(&self, side: Option<&str>, work: impl FnOnce() -> T + Send) -> T {
        let namespace = match side {
            None => PathBuf::from(format!("/proc/{}/ns/net", self.init)),
            Some(side) => self.path(&format!("/run/netns/{side}")),
        };
        let namespace = File::open(namespace).unwrap();
        // `setns` changes the network namespace of one thread only.
        thread::scope(|scope| {
            let worker = scope.spawn(|| {
                setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
                work()
            });
            worker.join().unwrap()
        })
    }
}
