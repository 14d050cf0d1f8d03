//! Hosts on this machine: each has its own network, mount and UTS namespaces. Bridges in another namespace connect them.
//!
//! - `eth1` is private: 10.130.0.NUMBER, fd00:130::NUMBER. `eth0` is public: 198.51.100.NUMBER.
//! - `/run` is empty and writable.
//! - Everything ends with the process that has created it, also if it is killed.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Longest wait for the namespaces.
const TIMEOUT: Duration = Duration::from_secs(30);
/// More hosts get static ARP entries. The kernel keeps about 1,000 dynamic ones for all namespaces together.
const DYNAMIC_NEIGHBOURS_MAX: usize = 8;

/// The namespaces of one host. They end with `holder`, the process inside.
pub struct Namespace {
    holder: Child,
}

impl Namespace {
    /// New namespaces with a loopback interface only.
    ///
    /// # Errors
    /// A program is missing, or this process may not create namespaces.
    pub fn new() -> Result<Self, String> {
        // `cat` ends when this process ends, as its standard input does.
        let arguments = ["--net", "--uts", "--mount", "--propagation", "private", "cat"];
        let mut command = Command::new("unshare");
        let command = command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null());
        let holder = command.spawn().map_err(|error| format!("cannot run unshare: {error}"))?;
        let mut namespace = Self { holder };
        namespace.wait()?;
        namespace.sh("ip link set lo up")?;
        Ok(namespace)
    }

    /// Waits for the mount namespace, which `unshare` creates last.
    fn wait(&mut self) -> Result<(), String> {
        let own = fs::read_link("/proc/self/ns/mnt").map_err(|error| format!("/proc/self/ns/mnt: {error}"))?;
        let link = PathBuf::from(format!("/proc/{}/ns/mnt", self.pid()));
        let end = Instant::now() + TIMEOUT;
        while !fs::read_link(&link).is_ok_and(|link| link != own) {
            let has_failed = !matches!(self.holder.try_wait(), Ok(None));
            if has_failed || Instant::now() > end {
                return Err("cannot create namespaces: this needs root, and not every container allows it".to_owned());
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// The process inside, for `nsenter` and `ip link ... netns`.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// The `nsenter` command line that runs a program inside. It `exec`s the program.
    pub fn entry(&self) -> [String; 7] {
        let words = ["nsenter", "--target", &self.pid().to_string(), "--net", "--uts", "--mount", "--"];
        words.map(str::to_owned)
    }

    /// Runs a shell script inside. Returns its output.
    ///
    /// # Errors
    /// A command of the script has failed.
    pub fn sh(&self, script: &str) -> Result<String, String> {
        let [program, arguments @ ..] = self.entry();
        let mut command = Command::new(program);
        let output = command.args(arguments).args(["sh", "-ec", script]).stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("cannot run nsenter: {error}"))?;
        if !output.status.success() {
            // The script may have redirected its errors.
            let message = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
            return Err(format!("{}\nin: {script}", String::from_utf8_lossy(message).trim_end()));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// The namespace with the two bridges.
pub fn switch() -> Result<Namespace, String> {
    let switch = Namespace::new()?;
    switch.sh("for side in 0 1; do ip link add br$side type bridge; ip link set br$side up; done")?;
    Ok(switch)
}

/// A new host on the bridges. `addresses`: the commands that give `eth1` its addresses.
pub fn connected(switch: &Namespace, number: usize, name: &str, addresses: &str) -> Result<Namespace, String> {
    let namespace = Namespace::new()?;
    let pid = namespace.pid();
    switch.sh(&format!(
        "for side in 0 1; do
           ip link add p${{side}}n{number} type veth peer name eth$side netns {pid}
           ip link set p${{side}}n{number} master br$side up
         done"
    ))?;
    namespace.sh(&format!(
        "hostname {name}
         mount -t tmpfs run /run
         {addresses}
         ip addr add 198.51.100.{number}/24 dev eth0
         ip link set eth1 address {}
         ip link set eth0 up
         ip link set eth1 up",
        mac(number)
    ))?;
    Ok(namespace)
}

/// The private IPv4 address of a host.
pub fn v4(number: usize) -> String {
    format!("10.130.0.{number}")
}

fn mac(number: usize) -> String {
    format!("02:00:0a:82:00:{number:02x}")
}

/// Gives a host static ARP entries for all others, if there are many.
pub fn add_neighbours(host: &Namespace, number: usize, count: usize) -> Result<(), String> {
    if count <= DYNAMIC_NEIGHBOURS_MAX {
        return Ok(());
    }
    let others = (1..=count).filter(|other| *other != number);
    let entries = others.map(|other| format!("neigh add {} lladdr {} dev eth1 nud permanent\n", v4(other), mac(other)));
    host.sh(&format!("ip -batch - <<'end'\n{}end", entries.collect::<String>())).map(drop)
}
