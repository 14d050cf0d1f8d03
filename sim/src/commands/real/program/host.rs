//! What a host has beside its daemon if it runs a program: a resolver, a boot id, the supervisor, and output files.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use anyhow::anyhow;
use testkit::hosts::Namespace;

use super::probes::Probe;
use super::supervisor::{Job, MOUNT_BOOT_ID, Order, Report, Supervisor};
use super::timeline::Output;
use super::user::make_file;
use crate::commands::real::note;

/// The configuration of the daemon.
pub(crate) const CONFIG: &str = "/run/gossipd.toml";
pub(crate) const NEW_BOOT_ID: &str = "cat /proc/sys/kernel/random/uuid >/run/boot_id";
/// The resolver's file can be a link into /run, which is empty on a host.
const RESOLVER: &str = r#"echo 'nameserver 127.0.0.1' >/run/resolver
    file=$(readlink -m /etc/resolv.conf)
    case $file in /run/*) install -D -m 644 /run/resolver "$file" ;; esac"#;
/// A sysfs shows the devices of the network namespace that has mounted it. The control groups stay those of this machine.
const OWN_SYS: &str = "mkdir /run/cgroup
    mount --rbind /sys/fs/cgroup /run/cgroup
    trap 'mount --move /run/cgroup /sys/fs/cgroup; rmdir /run/cgroup' EXIT
    mount -t sysfs sysfs /sys";
/// The namespaces of a program end with its mounts. Their names are files.
const FREE_NAMES: &str = "rm -f /run/netns/*";
/// What a boot takes from a machine. The daemon's disk is in /run, too. Some built-in devices cannot be deleted.
const CLEAR: &str = r"umask 022
    test -e /run/boot_id
    find /run -xdev -mindepth 1 ! -path /run/state ! -path '/run/state/*' ! -path /run/gossipd.toml ! -path /run/boot_id ! -path /run/resolver -delete
    for device in $(ip -brief link | sed 's/[@ ].*//' | grep -vx -e lo -e eth1); do ip link delete $device 2>/dev/null || true; done
    ip address flush dev lo scope global
    for family in -4 -6; do
      for protocol in $(ip $family -details -Numeric route show table all | sed -n 's/.* proto \([0-9]*\).*/\1/p' | sort -u | grep -vx 2); do
        ip $family route flush table all proto $protocol
      done
    done";

/// What all hosts of a run share.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) job: Job,
    /// The output folder.
    pub(crate) out: PathBuf,
    /// The reports of all supervisors, each with its host.
    pub(crate) reports: Arc<Mutex<Vec<(usize, Report)>>>,
    /// The runs of the probe on all hosts.
    pub(crate) probes: Arc<Mutex<Vec<Probe>>>,
    pub(super) output: Output,
}

pub(crate) struct ProgramHost {
    setup: Setup,
    host: usize,
    log: File,
    /// Gets the daemon's event stream.
    pub(crate) stream: File,
    supervisor: Option<Supervisor>,
}

impl ProgramHost {
    /// Prepares a host, before its daemon starts. All changes are in its own namespaces.
    pub(crate) fn new(setup: &Setup, namespace: &Namespace, host: usize, name: &str) -> anyhow::Result<Self> {
        let (uid, gid) = setup.job.user.as_ref().map_or((0, 0), |user| (user.uid, user.gid));
        // Faults do not reach eth0.
        let script = format!(
            r#"umask 022
            ip link delete eth0
            group=$(getent group {gid}) || {{ echo 'the group {gid} of the calling user has no name' >&2; exit 1; }}
            printf '[api]\ngroup = "%s"\nwrite_uids = [{uid}]\n[dns]\nlisten = "127.0.0.1:53"\n' "${{group%%:*}}" >{CONFIG}
            {NEW_BOOT_ID}
            {MOUNT_BOOT_ID}
            {RESOLVER}
            case $file in /run/*) ;; *) if [ -e "$file" ]; then mount --bind /run/resolver "$file"; fi ;; esac"#
        );
        namespace.sh(&script).map_err(|error| anyhow!("{name}: {error}"))?;
        if let Err(error) = namespace.sh(OWN_SYS) {
            note(&format!("{name} has the /sys of this machine: {}", error.lines().next().unwrap_or_default()));
        }
        let file = |ending| make_file(&setup.out.join(format!("{name}.{ending}")));
        Ok(Self { setup: setup.clone(), host, log: file("log")?, stream: file("ndjson")?, supervisor: None })
    }

    pub(crate) fn order(&mut self, namespace: &Namespace, order: Order) -> anyhow::Result<()> {
        if let Some(supervisor) = &mut self.supervisor {
            return supervisor.order(order);
        }
        let (reports, host) = (Arc::clone(&self.setup.reports), self.host);
        let probes = Arc::clone(&self.setup.probes);
        let tell = move |report| match report {
            Report::Probed(took, result) => {
                let probe = Probe { host, ended: Instant::now(), took, result };
                probes.lock().unwrap_or_else(PoisonError::into_inner).push(probe);
            }
            report => reports.lock().unwrap_or_else(PoisonError::into_inner).push((host, report)),
        };
        let (mut file, output) = (self.log.try_clone()?, self.setup.output.clone());
        let log = move |line: &[u8]| {
            output.push(host, line);
            // The verdict does not depend on the log.
            let _ = file.write_all(line);
        };
        self.supervisor.insert(Supervisor::start(namespace, &self.setup.job, log, tell)?).order(order)
    }

    /// Ends the program and its children.
    pub(crate) fn power_off(&mut self, namespace: &Namespace) -> anyhow::Result<()> {
        if self.supervisor.take().is_some() {
            writeln!(self.log, "gossip-sim: the host has lost power")?;
            namespace.sh(&format!("{NEW_BOOT_ID}; {FREE_NAMES}")).map_err(|error| anyhow!(error))?;
        }
        Ok(())
    }
}

/// Takes from a host without power the files in /run, and the devices, addresses and routes of its program.
pub(crate) fn clear(namespace: &Namespace, own_address: &str) -> anyhow::Result<()> {
    let addresses = format!(
        "for address in $(ip -brief address show dev eth1 scope global | tr ' ' '\\n' | grep / | grep -vF {own_address}/); do
           ip address delete $address dev eth1 || true
         done"
    );
    namespace.sh(&format!("{CLEAR}\n{addresses}\n{RESOLVER}")).map(drop).map_err(|error| anyhow!(error))
}
