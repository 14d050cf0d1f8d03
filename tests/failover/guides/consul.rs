//! `docs/moving-from-consul.md`: Ansible moves a service from a real Consul, while a client uses Consul's name for it.

use std::{fs, thread};

use super::booted::Booted;
use super::lab::{Lab, at_once, follow, path_of, print_journals, run, save, section};
use super::story::{Terminal as _, block};
use crate::cluster::wait_for;

const PAGE: &str = "moving-from-consul";
const TOOLS: [&str; 6] = [
    "test -x /usr/bin/ansible-playbook",
    "consul version",
    "test -x /usr/sbin/sshd",
    "/usr/bin/gunicorn --version",
    "dig -v",
    "curl --version",
];

/// Starts sshd, and Consul with a server on `swarm1`. systemd-resolved forwards Consul's domain.
const PREPARE: &str = r#"
install -D -m 600 files/key.pub .ssh/authorized_keys; install -m 600 files/key .ssh/id_ed25519
echo 'StrictHostKeyChecking accept-new' >.ssh/config
ssh-keygen -A; systemctl start ssh
mkdir -p /etc/consul.d /etc/systemd/resolved.conf.d
printf '[Resolve]\nDNS=127.0.0.1:8600\nDomains=~consul\n' >/etc/systemd/resolved.conf.d/consul.conf
systemctl restart systemd-resolved
echo '{"disable_update_check": true}' >/etc/consul.d/quiet.json
[ $NUMBER != 1 ] || role='-server -bootstrap'
cat >/etc/systemd/system/consul.service <<end
[Service]
ExecStart=/root/files/consul agent $role -bind 10.130.0.$NUMBER -retry-join 10.130.0.1 -data-dir /var/lib/consul -config-dir /etc/consul.d
[Install]
WantedBy=multi-user.target
end
systemctl enable --now consul"#;

const CLIENT: &str = "while sleep 0.2; do curl -fsS -m 10 http://blue.web.service.consul:8000/ 2>&1; done\n";

struct Fleet<'a>(Vec<Booted<'a>>);

impl Drop for Fleet<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            print_journals(&self.0);
        }
    }
}

/// The fleet before the move.
fn start_consul<'a>(lab: &'a Lab) -> Fleet<'a> {
    let files = lab.dir.path().join("files");
    fs::create_dir(&files).unwrap();
    fs::copy(path_of("consul"), files.join("consul")).unwrap();
    lab.switch.sh(&format!("ssh-keygen -q -t ed25519 -N '' -f {}/key", files.display())).unwrap();

    let application = section("sidecar-tutorial", "2. ").replace("apt-get install -y gunicorn", "true");
    let mut fleet = Fleet(lab.boot(3, 1));
    at_once(&mut fleet.0, |machine| {
        machine.upload(&files);
        if machine.number == 1 {
            save(machine, "app.py", block(&application, "python"));
        } else {
            follow(machine, &format!("{}```", application.split_once("root@swarm2:~# ufw").unwrap().0));
            run(machine, "mkdir /etc/consul.d");
            save(machine, "/etc/consul.d/web.json", block(&section(PAGE, "Side by side"), "json"));
        }
        run(machine, &format!("NUMBER={}{PREPARE}", machine.number));
    });
    fleet
}

/// Waits until a command prints the addresses of both web machines.
#[track_caller]
fn wait_for_both(machine: &Booted<'_>, script: &str) {
    wait_for(script, || {
        let output = machine.run(script)?;
        if output.contains("10.130.0.2") && output.contains("10.130.0.3") { Ok(()) } else { Err(output) }
    });
}

/// The template of the table, and the file in place of the playbook's registration.
fn check_side_by_side(fleet: &Fleet<'_>) {
    let side = section(PAGE, "Side by side");
    let quoted = |start: &str| side.split('`').find(|text| text.starts_with(start)).unwrap();
    let (first, web) = (&fleet.0[0], &fleet.0[1]);
    let tags = r#"curl -fsS 'http://127.0.0.1:8500/v1/health/service/web?passing&tag=blue&tag=traefik.enable%3Dtrue'"#;
    run(first, "systemctl start gossipd-consul");
    wait_for_both(first, tags);

    run(web, "gossipctl endpoint rm --wait web");
    save(web, "/etc/gossipd/services.d/web.toml", block(&side, "toml"));
    run(web, "gossipd validate; systemctl reload gossipd");
    wait_for_both(first, tags);

    save(first, "servers.j2", &format!("{}\n", quoted("{% for")));
    let render = format!("{} --template servers.j2 --output - --once", quoted("gossipctl render"));
    assert_eq!(run(first, &render).trim_end(), "server 10.130.0.2:8000;server 10.130.0.3:8000;");
    run(web, quoted("gossipctl endpoint disable"));
    assert_eq!(run(first, &render).trim_end(), "server 10.130.0.3:8000;");
}

#[test]
#[ignore = "needs root and tools"]
fn playbook_moves_a_service_from_consul_and_changes_nothing_on_its_second_run() {
    let Some(lab) = Lab::new(&TOOLS) else { return };
    let fleet = start_consul(&lab);
    let first = &fleet.0[0];
    wait_for_both(first, "getent hosts blue.web.service.consul");
    save(first, "client", CLIENT);
    run(first, "systemd-run --unit client --property StandardOutput=append:/root/client.log sh /root/client");

    // Ansible needs a locale with UTF-8, which a login would have. The second run of the page has to be right at once.
    let with_locale = |text: String| text.replace(":~# ansible", ":~# LANG=C.UTF-8 ansible");
    let both = with_locale(section(PAGE, "Run both"));
    let (setup, second) = both.rsplit_once("root@swarm1").unwrap();
    follow(first, &format!("{setup}```"));
    let playbook = second.lines().next().unwrap().strip_prefix(":~# ").unwrap();
    let recap = run(first, playbook);
    assert_eq!(recap.matches(" changed=0 ").count(), 3, "{recap}");
    assert_eq!(recap.matches("TASK [Register]").count(), 2, "{recap}");
    wait_for_both(first, "dig +short -p 8600 @127.0.0.1 blue.web.service.consul");
    wait_for_both(first, "getent hosts blue.web.service.gossip.internal");

    follow(first, &with_locale(section(PAGE, "Turn Consul off")));
    run(first, &format!("sed -i 's/Release 1/Release 2/' app.py; {playbook}"));
    for name in ["swarm2", "swarm3"] {
        wait_for("the new release", || first.run(&format!("grep 'Release 2 on {name}' client.log")));
    }
    let answers = run(first, "systemctl stop client; cat client.log");
    let failed: Vec<_> = answers.lines().filter(|line| !line.starts_with("Release ")).collect();
    println!("the move from Consul and a deploy: {} of {} requests have failed", failed.len(), answers.lines().count());
    assert!(failed.is_empty(), "{failed:#?}");

    run(first, "rm /etc/systemd/resolved.conf.d/consul.conf; systemctl restart systemd-resolved");
    wait_for_both(first, "getent hosts blue.web.service.consul");
    check_side_by_side(&fleet);
}
