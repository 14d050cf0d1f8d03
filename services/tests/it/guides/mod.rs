//! The commands of the tutorial and of the guides' stories print what their pages show.
//!
//! The test starts the daemons in place of systemd, and small images stand in for those of a registry. The `drill` has systemd and the real packages, and
//! `.ci/machines --tutorial` has whole machines.

mod drill;
mod https;
mod internet;
mod providers;
mod story;
mod visitors;

use std::fs;
use std::path::Path;

use self::story::{Step, run, steps};
use crate::cluster::{Cluster, Host, Running, present_programs, unmet_requirement, wait_for};
use crate::engine::pack;
use crate::machines::Machine;
use crate::skip::skip;
use crate::three_hosts::{TOOLS, on_three_machines};

const SITE: &str = "http://10.130.0.9:8000";
const WEB_SERVER: &str = r#"CMD ["sh", "-c", "trap exit TERM; httpd -f & wait"]"#;

/// Gives a host its own system folders, and its sockets at their usual paths.
const OWN_SYSTEM: &str = "
mkdir layers; mount -t tmpfs layers layers
for path in /etc /usr /var/lib /var/log /var/cache/apt; do
  [ -d $path ] || continue
  mkdir -p layers$path/upper layers$path/work
  mount -t overlay -o lowerdir=$path,upperdir=$PWD/layers$path/upper,workdir=$PWD/layers$path/work none $path
done
rm -rf /etc/resolv.conf /etc/gossipd; echo nameserver 127.0.0.1 >/etc/resolv.conf
mkdir -p /etc/gossipd /run/gossipd
ln -s $PWD/sock /run/gossipd/gossipd.sock; ln -s $PWD/docker/sock /run/docker.sock; ln -s $PWD/api /run/gossipd-docker.sock";

/// A machine without packages and firewall rules, on which `systemctl` does nothing.
const EMPTY_MACHINE: &str = "
mkdir -p /run/systemd/system; ln -sf true /usr/bin/systemctl
rm -rf /etc/apt/sources.list* /var/lib/dpkg/triggers/File /etc/ufw/gossipd.state; : >/var/lib/dpkg/status
ufw --force reset";

/// Makes a signed site. Its packages have the firewall script, and links to the programs under test.
const MAKE_SITE: &str = r#"
export GNUPGHOME=/run/keys; mkdir -m 700 $GNUPGHOME; trap 'gpgconf --kill gpg-agent' EXIT
gpg --batch --quiet --passphrase '' --quick-generate-key test@example.org ed25519 sign never
cd /run; folder=site/${VERSION%.*}; mkdir -p $folder gossipd/usr/bin gossipd-services/usr/bin
ln -s $PROGRAMS/gossipd $PROGRAMS/gossipctl gossipd/usr/bin; ln -s $PROGRAMS/gossipctl-service gossipd-services/usr/bin
install -Dt gossipd/usr/share/gossipd/ufw $DEPLOY/ufw/setup.sh
install -m 644 -Dt gossipd/etc/ufw/applications.d $DEPLOY/ufw/gossipd*
for name in gossipd gossipd-services; do
  install -d $name/DEBIAN
  printf 'Package: %s\nVersion: %s-1\nArchitecture: %s\nMaintainer: root\nDescription: links\n' \
    $name $VERSION $(dpkg --print-architecture) >$name/DEBIAN/control
  dpkg-deb --build $name $folder
done
touch $folder/unused.tar.gz
$DEPLOY/release/sign.sh test@example.org $folder
$DEPLOY/release/installers.sh $SITE $VERSION test@example.org site"#;

fn serve_site(cluster: &Cluster, dir: &Path) -> Running {
    let (programs, source, version) =
        (present_programs().display(), env!("CARGO_MANIFEST_DIR"), env!("CARGO_PKG_VERSION"));
    cluster
        .client
        .sh(&format!("PROGRAMS={programs} DEPLOY={source}/../deploy VERSION={version} SITE={SITE}{MAKE_SITE}"))
        .unwrap();
    let words = ["busybox", "httpd", "-f", "-p", "8000", "-h", "/run/site"];
    let server = Running::start(&cluster.client, &dir.join("site.log"), &words, &[]);
    wait_for("the site", || run(&cluster.hosts[0], &format!("curl -fsS {SITE}/install.sh")));
    server
}

/// Gives each engine images with busybox and further programs. `images`: their names, each with a line of a Dockerfile.
fn import(machines: &[Machine<'_>], programs: &[&str], images: &[(&str, &str)]) {
    let dir = machines[0].host.dir.join("image");
    run(
        machines[0].host,
        "mkdir -p image/bin; for name in sh httpd wget false; do ln -s busybox image/bin/$name; done",
    )
    .unwrap();
    fs::write(dir.join("index.html"), "<h1>Welcome to nginx!</h1>\n").unwrap();
    programs.iter().for_each(|program| _ = pack(program.as_ref(), &dir));
    let archive = pack("/bin/busybox".as_ref(), &dir);
    for machine in machines {
        images.iter().for_each(|(name, line)| _ = machine.engine.run(&format!("import -c '{line}' {archive} {name}")));
    }
}

fn reboot(machine: &mut Machine<'_>) {
    machine.announce_shutdown();
    machine.swarm.agent = None;
    machine.engine.stop();
    machine.daemon = None;
    machine.boot();
}

fn follow(page: &str, machines: &mut [Machine<'_>]) {
    let mut token = String::new();
    for step in steps(page) {
        match step {
            Step::Boot(host) => machines[host].boot(),
            Step::PowerCut(host) => machines[host].power_off(),
            Step::File(script) => _ = run(machines[0].host, &script).unwrap(),
            Step::Command(command) if command.line == "reboot" => reboot(&mut machines[command.host]),
            Step::Command(mut command) if command.line.contains("install.sh") => {
                // The manual of a release installs from its site. The programs are not on the path until they are installed.
                let from_site = format!("PATH=${{PATH#*:}}; curl -fsSL {SITE}/install.sh | sh -s --");
                command.line = command.line.replace("sh packages/install.sh", &from_site);
                let host = machines[command.host].host;
                command.install(host, &mut token);
            }
            Step::Command(command) => command.type_in(machines[command.host].host),
        }
    }
}

/// The section of the tutorial with this number.
fn tutorial_step(number: u32) -> String {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial.md")).unwrap();
    page.split("\n## ").find(|section| section.starts_with(&format!("{number}. "))).unwrap().to_owned()
}

/// Starts the three machines of the tutorial, and the site. `more`: further commands that have to work, or the test is skipped.
fn on_empty_machines(more: &[&str], test: impl FnOnce(&Cluster, &mut [Machine<'_>])) {
    let tools = [
        "apt-ftparchive --version",
        "gpg --version",
        "curl --version",
        "ufw version",
        "script --version",
        "/usr/bin/redis-server --version",
    ];
    if let Some(reason) = unmet_requirement(&[&TOOLS[..], &tools, more].concat()) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::apart(dir.path(), present_programs());
    cluster.hosts.iter().for_each(|host| _ = run(host, &[OWN_SYSTEM, EMPTY_MACHINE].concat()).unwrap());
    let _site = serve_site(&cluster, dir.path());
    let (cluster, mut machines) = Machine::start_all(&mut cluster);
    let images = [("nginx", WEB_SERVER), ("redis", "WORKDIR /data"), ("busybox", "WORKDIR /")];
    import(&machines, &["/usr/bin/redis-server", "/usr/bin/redis-cli"], &images);
    test(cluster, &mut machines);
}

#[test]
fn tutorial_and_example_of_overlay_networks_print_what_their_pages_show() {
    on_empty_machines(&[], |_, machines| {
        for number in 1..=4 {
            follow(&tutorial_step(number), machines);
        }
        follow(include_str!("../../../../docs/networks.md").split("\n## ").next().unwrap(), machines);
    });
}

#[test]
fn failed_node_and_failed_update_print_what_the_guide_shows() {
    if let Some(reason) = unmet_requirement(&["curl --version"]) {
        return skip(&reason);
    }
    on_three_machines(present_programs(), |machines| {
        let context =
            "docker context create gossipd --docker host=unix:///run/gossipd-docker.sock; docker context use gossipd";
        machines.iter().for_each(|machine| _ = run(machine.host, &format!("{OWN_SYSTEM}\n{context}")).unwrap());
        import(machines, &[], &[("shop:1", WEB_SERVER), ("shop:2", r#"CMD ["false"]"#)]);
        follow(include_str!("../../../../docs/placement.md"), machines);
    });
}

#[test]
fn group_that_boots_and_shrinks_prints_what_the_guide_shows() {
    if let Some(reason) = unmet_requirement(&[]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::apart(dir.path(), present_programs());
    let hosts: &mut [Host] = &mut cluster.hosts;
    for host in &mut *hosts {
        host.daemon = None;
        run(host, OWN_SYSTEM).unwrap();
    }
    for step in steps(&include_str!("../../../../docs/autoscaling.md").replace("\"10m\"", "\"12s\"")) {
        match step {
            Step::Boot(host) => {
                let token = hosts[0].dir.join(if host < 2 { "shop/founder-token" } else { "shop/worker-token" });
                run(&hosts[host], &format!("cp {} /etc/gossipd/join-token", token.display())).unwrap();
                hosts[host].start_daemon();
            }
            Step::PowerCut(host) => hosts[host].daemon = None,
            Step::File(script) => hosts.iter().for_each(|host| _ = run(host, &script).unwrap()),
            Step::Command(command) => command.type_in(&hosts[command.host]),
        }
    }
}
