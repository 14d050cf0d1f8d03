//! Machines that boot: systemd is their first process, and starts Debian's units of Docker and ufw.
//!
//! The disk of a machine is an overlay on this host's root folder, with the changes in memory. Each boot has new namespaces and a new boot id, so nothing but
//! the disk survives it. The kernel is shared: a power cut loses no unsynced write. A machine stops with the test process, also if that is killed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::{Running, wait_for};
use crate::guides::internet::CLIENT;
use crate::guides::story::Terminal;
use crate::hosts::{self, Namespace};

/// Makes `root`: Debian with Docker, and none of this host's services, accounts of gossipd, package sources or proxies.
const INSTALL: &str = r#"
mkdir disk root; mount -t tmpfs disk disk; mkdir -m 755 disk/upper disk/work disk/docker disk/home disk/tmp; chmod 1777 disk/tmp
mount -t overlay -o lowerdir=/,upperdir=disk/upper,workdir=disk/work system root
mkdir -p root/var/lib/docker; mount --bind disk/docker root/var/lib/docker; mount --bind disk/home root/root; mount --bind disk/tmp root/tmp
mkdir -p root$SHARED; mount --bind -o ro $SHARED root$SHARED
cd root
rm -rf etc/hostname etc/hosts etc/resolv.conf etc/machine-id etc/fstab etc/environment etc/rc?.d/* etc/systemd/system/* etc/default/docker \
  etc/gossipd etc/ufw/gossipd.state etc/apt/sources.list* var/lib/apt/lists/* var/lib/dpkg/triggers/File var/log/journal usr/sbin/policy-rc.d
# These units would set up the devices and the kernel, which belong to this host.
rm -rf usr/lib/systemd/system-generators/* usr/lib/systemd/system/*.target.wants
ln -sf ../bin/systemctl usr/sbin/reboot
echo $NAME >etc/hostname; echo 127.0.0.1 localhost $NAME >etc/hosts; tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
mkdir -p etc/docker var/log/journal; echo '{"exec-opts": ["native.cgroupdriver=cgroupfs"]}' >etc/docker/daemon.json
# The sandbox of this unit mounts a new /proc, which would have the boot id of this host.
mkdir etc/systemd/system/gossipd.service.d
printf '[Service]\nBindReadOnlyPaths=/run/boot_id:/proc/sys/kernel/random/boot_id\n' >etc/systemd/system/gossipd.service.d/boot-id.conf
systemctl --root=. --quiet enable docker ufw
systemctl --root=. --quiet add-wants sysinit.target systemd-journald.service systemd-journal-flush.service"#;

/// Runs the machine in a control group of its own, until it stops by itself, or the standard input is closed.
const POWER: &str = r#"
mkdir -p groups; mount -t cgroup2 groups groups
group=$(mktemp -d "$PWD/groups$(sed -n 's/^0:://p' /proc/self/cgroup)/gossipd-drill.XXXXXX")
sh -ec 'echo $$ >$0/cgroup.procs; exec unshare --mount --pid --ipc --cgroup --fork --kill-child sh -ec "$1"' "$group" "$0" &
echo $! >pid
read -r _ || true
echo 1 >"$group/cgroup.kill"; wait
until find "$group" -depth -type d -delete; do sleep 0.1; done"#;

/// The first process.
const BOOT: &str = "
cd root
mount -t proc proc proc; mount -t sysfs -o ro sysfs sys; mount -t cgroup2 groups sys/fs/cgroup
mount -t tmpfs -o mode=755 run run; mount -t tmpfs -o mode=755 dev dev
cat /proc/sys/kernel/random/uuid >run/boot_id; mount --bind run/boot_id proc/sys/kernel/random/boot_id
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts dev/shm; mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts; ln -s pts/ptmx dev/ptmx
pivot_root . mnt; cd /; umount --lazy /mnt
exec env -i container=drill /lib/systemd/systemd --system --unit=multi-user.target --log-target=journal --show-status=no";

/// A machine between its boot and the loss of its power.
struct Powered {
    supply: Running,
    _network: Namespace,
}

impl Drop for Powered {
    fn drop(&mut self) {
        // `wait` closes the standard input first.
        let _ = self.supply.0.wait();
    }
}

pub(super) struct Booted<'a> {
    pub number: usize,
    powered: Option<Powered>,
    /// It holds the mounts of the disk.
    disk: Namespace,
    dir: PathBuf,
    switch: &'a Namespace,
}

impl<'a> Booted<'a> {
    /// A machine that is switched off. It can read the folder `shared` at the same path.
    pub(super) fn install(switch: &'a Namespace, parent: &Path, number: usize, shared: &Path) -> Self {
        let dir = parent.join(number.to_string());
        fs::create_dir(&dir).unwrap();
        let disk = Namespace::new().unwrap();
        disk.sh(&format!("cd {}; NAME=swarm{number} SHARED={}{INSTALL}", dir.display(), shared.display())).unwrap();
        Self { number, powered: None, disk, dir, switch }
    }

    pub(super) fn name(&self) -> String {
        format!("swarm{}", self.number)
    }

    /// Docker does not start at the next boot.
    pub(super) fn remove_docker(&self) {
        self.disk.sh(&format!("systemctl --root={}/root --quiet disable docker", self.dir.display())).unwrap();
    }

    /// Copies a folder of this host to root's home, in place of an earlier copy.
    pub(super) fn upload(&self, folder: &Path) {
        let copy = self.dir.join("disk/home").join(folder.file_name().unwrap());
        self.disk.sh(&format!("rm -rf {0}; cp -r {1} {0}", copy.display(), folder.display())).unwrap();
    }

    /// Returns when systemd has started all units.
    pub(super) fn boot(&mut self) {
        let number = self.number;
        let addresses =
            format!("ip addr add {}/24 dev eth1; ip link set eth0 address 02:00:c6:33:64:0{number}", hosts::v4(number));
        let network = hosts::connected(self.switch, number, &self.name(), &addresses).unwrap();
        network.sh(&format!("ip route add default via {CLIENT}")).unwrap();

        let _ = fs::remove_file(self.dir.join("pid"));
        let mounts = format!("--mount=/proc/{}/ns/mnt", self.disk.pid());
        let power = format!("cd {}{POWER}", self.dir.display());
        let words = ["nsenter", &mounts, "unshare", "--mount", "sh", "-ec", &power, BOOT];
        let log = self.dir.join("console.log");
        let supply = Running::start_with(&network, &log, &words, (&[], Stdio::piped()));
        self.powered = Some(Powered { supply, _network: network });

        wait_for(&format!("{} to boot", self.name()), || {
            let (Ok(state) | Err(state)) = self.run("systemctl is-system-running");
            let has_booted = matches!(state.trim_end(), "running" | "degraded");
            if has_booted { Ok(()) } else { Err(state + &fs::read_to_string(&log).unwrap()) }
        });
    }

    /// The cables go first, as the kernel would close the connections of killed processes.
    pub(super) fn cut_power(&mut self) {
        let number = self.number;
        self.switch.sh(&format!("ip link set p0n{number} down; ip link set p1n{number} down")).unwrap();
        self.switch.sh(&format!("ip link del p0n{number}; ip link del p1n{number}")).unwrap();
        self.powered = None;
    }

    pub(super) fn reboot(&mut self) {
        // The shutdown can kill the command before it has exited.
        let _ = self.run("reboot");
        wait_for("the shutdown", || self.systemd().map_or(Ok(()), |_| Err("systemd still runs".to_owned())));
        self.cut_power();
        self.boot();
    }

    /// While it is cut, the private network silently drops the machine's packets. Clients still reach the machine.
    pub(super) fn set_cut(&self, is_cut: bool) {
        let bridge = if is_cut { "nomaster" } else { "master br1" };
        self.switch.sh(&format!("ip link set p1n{} {bridge}", self.number)).unwrap();
    }

    /// The id of the first process, once it has become systemd. Before that, it still has the root folder of this host.
    fn systemd(&self) -> Option<String> {
        self.powered.as_ref()?;
        let parent = fs::read_to_string(self.dir.join("pid")).ok()?;
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.trim())).ok()?;
        let first = children.split_whitespace().next()?;
        let program = fs::read_to_string(format!("/proc/{first}/comm")).ok()?;
        program.starts_with("systemd").then(|| first.to_owned())
    }

    /// The logs of gossipd's units and of Docker, since a Unix time. It also works while the machine is off.
    pub(super) fn journal(&self, since: u64) -> String {
        let folder = self.dir.join("root/var/log/journal");
        let options =
            format!("--since @{since} --output short-unix --no-hostname --lines 400 --unit 'gossipd*' --unit docker");
        let (Ok(text) | Err(text)) = self.disk.sh(&format!("journalctl --directory {} {options}", folder.display()));
        text
    }
}

impl Terminal for Booted<'_> {
    fn run(&self, script: &str) -> Result<String, String> {
        let systemd = self.systemd().ok_or("the machine is off")?;
        let mut command = Command::new("nsenter");
        command.args(["--target", &systemd, "--all", "env", "-i", "--chdir=/root", "HOME=/root"]);
        command.args([
            "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
            "timeout",
            "180",
            "sh",
            "-ec",
            &format!("exec 2>&1\n{script}"),
        ]);
        let output = command.stdin(Stdio::null()).output().unwrap();

        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }
}
