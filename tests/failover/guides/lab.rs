//! Debian machines with systemd-resolved and without Docker, and the steps of a page on them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use std::{fs, thread};

use tempfile::TempDir;
use testkit::packages::Packages;
use testkit::skip::skip;

use super::booted::Booted;
use super::story::{Step, Terminal as _, steps};
use crate::cluster::unmet_requirement;
use crate::hosts::{self, Namespace};

const TOOLS: [&str; 5] =
    ["systemctl --version", "ufw version", "script --version", "cargo-deb --version", "resolvectl --version"];

/// `.ci/run` only unpacks systemd-resolved. A pair of links stands in for the dummy link, which not every kernel has.
const PREPARE: &str = r"
ufw --force reset
if [ -d resolved ]; then cp -r resolved/usr/. resolved/lib /usr/; systemd-sysusers; fi
echo nameserver 127.0.0.53 >/etc/resolv.conf
printf '[Service]\nExecStartPre=-+/bin/ip link add gossip0 type veth peer name other0\nExecStartPre=-+/bin/ip link set other0 up\n' >link.conf
install -D -m 644 link.conf /etc/systemd/system/systemd-resolved.service.d/link.conf
systemctl add-wants multi-user.target dbus.socket systemd-journald-dev-log.socket systemd-tmpfiles-setup.service
systemctl start dbus.socket systemd-tmpfiles-setup.service
systemctl enable --now systemd-resolved";

fn programs() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_gossipd")).parent().unwrap()
}

/// The file of a program in `PATH`.
pub(super) fn path_of(program: &str) -> PathBuf {
    let found = Command::new("sh").args(["-c", "command -v \"$0\"", program]).output().unwrap();
    String::from_utf8(found.stdout).unwrap().trim_end().into()
}

pub(super) fn unix_time() -> f64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64()
}

pub(super) struct Lab {
    pub switch: Namespace,
    packages: Packages,
    pub dir: TempDir,
}

impl Lab {
    /// `more`: further commands that have to work. `None`: the test is skipped.
    pub(super) fn new(more: &[&str]) -> Option<Self> {
        if let Some(reason) = unmet_requirement(programs(), &[&TOOLS, more].concat()) {
            skip(&reason);
            return None;
        }
        let packages = Packages::present(programs(), &["gossipd"]);
        Some(Self { switch: hosts::switch().unwrap(), packages, dir: tempfile::tempdir().unwrap() })
    }

    /// Boots `swarm1` and so on. Only the first `with_packages` machines get gossipd's packages.
    pub(super) fn boot(&self, count: usize, with_packages: usize) -> Vec<Booted<'_>> {
        let folder = self.packages.folder();
        let resolvectl = path_of("resolvectl");
        let unpacked = resolvectl.ancestors().find(|folder| folder.ends_with("resolved"));
        let install = |number| Booted::install(&self.switch, self.dir.path(), number, &folder);
        let mut machines: Vec<_> = (1..=count).map(install).collect();
        at_once(&mut machines, |machine| {
            machine.remove_docker();
            if machine.number <= with_packages {
                machine.upload(&folder);
            }
            if let Some(unpacked) = unpacked {
                machine.upload(unpacked);
            }
            machine.boot();
            run(machine, PREPARE);
        });
        machines
    }
}

/// The section of a page whose heading begins so.
pub(super) fn section(page: &str, heading: &str) -> String {
    let page = fs::read_to_string(format!("{}/docs/{page}.md", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    // `steps` saves the blocks of `ini` as files.
    section.replace("```jinja", "```ini")
}

#[track_caller]
pub(super) fn run(machine: &Booted<'_>, script: &str) -> String {
    machine.run(script).unwrap_or_else(|error| panic!("{}: {script}: {error}", machine.name()))
}

#[track_caller]
pub(super) fn save(machine: &Booted<'_>, path: &str, text: &str) {
    run(machine, &format!("cat >{path} <<'end'\n{text}end"));
}

/// Saves the files of a text on one machine, and types all its commands there.
pub(super) fn follow(machine: &Booted<'_>, text: &str) {
    for step in steps(text) {
        match step {
            Step::File(script) => _ = run(machine, &script),
            Step::Command(command) => command.type_in(machine),
            Step::Boot(_) | Step::PowerCut(_) => panic!("an event in: {text}"),
        }
    }
}

/// Runs `work` for all machines in the same moment.
pub(super) fn at_once<'a>(machines: &mut [Booted<'a>], work: impl Fn(&mut Booted<'a>) + Sync) {
    thread::scope(|scope| {
        for machine in machines {
            scope.spawn(|| work(machine));
        }
    });
}

/// Prints the ends of the machines' logs.
pub(super) fn print_journals(machines: &[Booted<'_>]) {
    for machine in machines {
        let (Ok(text) | Err(text)) =
            machine.run("journalctl --output short-unix --no-hostname | grep -v -e 'no action' -e 'Lock owner' | tail -n 300 | cut -c -300; gossipctl status");
        println!("---- the journal of {}\n{text}", machine.name());
    }
}
