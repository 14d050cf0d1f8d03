//! The drill of the sidecar tutorial: deploys and reboots behind nginx, while clients send GET and POST.
//!
//! The page's own commands and files run on machines with systemd and the real package. `swarm1` has nginx. What the page shows for
//! `swarm2` is typed on each web machine. With `--nocapture`, the drill prints the table of `docs/benchmarks.md`.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use testkit::packages::Packages;
use testkit::turn::Turn;

use super::booted::Booted;
use super::{SIDECAR, selected_events};
use crate::cluster::{present_programs, unmet_requirement, wait_for};
use crate::guides::internet::{CLIENT, at, public_address};
use crate::guides::providers::{HTTP_PORT, Providers};
use crate::guides::story::{Step, Terminal as _, block, steps};
use crate::hosts::{self, Namespace};
use crate::released_programs::released_programs;
use crate::skip::skip;

const TOOLS: [&str; 8] = [
    "systemctl --version",
    "ufw version",
    "script --version",
    "curl --version",
    "cargo-deb --version",
    "/usr/sbin/nginx -v",
    "/usr/bin/gunicorn --version",
    "pg_lsclusters",
];
/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(40);
/// In place of the default limits, which would add twelve minutes to each broken release.
const SHORT_TIMEOUT: &str = "--timeout 15s";
/// The unit of the page, with its server under `endpoint add --`, which needs write access.
const WRAP: &str = r"sed -i '/^User=/d; s|^ExecStart=\(.*\)|ExecStart=/usr/bin/gossipctl endpoint add web --port 8000 --check http://127.0.0.1:8000/ -- \1 --user www-data|' /etc/systemd/system/web.service; systemctl daemon-reload";

/// A section of the page. The machines have all packages already, so `apt-get` only has to start their units.
fn section(number: u32) -> String {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/sidecar-tutorial.md")).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with(&format!("{number}. "))).unwrap();
    section
        .replace("apt-get install -y gunicorn", "true")
        .replace("apt-get install -y postgresql", "systemctl enable --now postgresql postgresql@15-main")
        .replace("apt-get install -y nginx", "systemctl enable --now nginx")
        .replace("https://ntfy.example.org", &format!("http://{CLIENT}:{HTTP_PORT}"))
}

/// The lines of the `nth` block of commands in a section, each with whether `swarm1` runs it.
fn lines(number: u32, nth: usize) -> Vec<(bool, String)> {
    let section = section(number);
    let block = section.split("```").filter(|part| part.starts_with("console\n")).nth(nth).unwrap();
    let typed = |step| if let Step::Command(command) = step { Some((command.host == 0, command.line)) } else { None };
    steps(&format!("```{block}```")).into_iter().filter_map(typed).collect()
}

#[track_caller]
fn run(machine: &Booted<'_>, script: &str) -> String {
    machine.run(script).unwrap_or_else(|error| panic!("{}: {script}: {error}", machine.name()))
}

/// Saves the files of a text on one machine, and types all its commands there.
fn follow_on(machine: &Booted<'_>, text: &str) {
    for step in steps(text) {
        match step {
            Step::File(script) => _ = run(machine, &script),
            Step::Command(command) => command.type_in(machine),
            Step::Boot(_) | Step::PowerCut(_) => panic!("an event in: {text}"),
        }
    }
}

/// Runs `work` for all machines in the same moment.
fn at_once<'a, T: Send>(machines: &mut [Booted<'a>], work: impl Fn(&mut Booted<'a>) -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let workers: Vec<_> = machines.iter_mut().map(|machine| scope.spawn(|| work(machine))).collect();
        workers.into_iter().map(|worker| worker.join().unwrap()).collect()
    })
}

fn deploy(machine: &mut Booted<'_>) {
    for (_, line) in lines(5, 0) {
        run(machine, &line);
    }
}

/// Returns the error of the page's script.
fn deploy_broken(machine: &Booted<'_>) -> String {
    let script = format!(
        "echo 'raise SystemExit(1)' >broken.py; sed '/^gossipctl/s/$/ {SHORT_TIMEOUT}/' deploy >impatient
         sh impatient broken.py || echo \"status $?\""
    );
    let output = run(machine, &script);
    assert!(output.ends_with("status 1\n"), "{}: {output}", machine.name());
    output
}

fn has_broken_release(machine: &Booted<'_>) -> bool {
    machine.run("cmp broken.py /srv/web/app.py").is_ok()
}

fn reboot_itself(machine: &mut Booted<'_>) {
    let (_, line) = lines(6, 1).remove(0);
    run(machine, line.strip_suffix(" && reboot").unwrap());
    machine.reboot();
}

fn reboot_by_manager(manager: &Booted<'_>, machine: &mut Booted<'_>) {
    for (is_on_manager, line) in lines(6, 2) {
        if is_on_manager {
            run(manager, &line.replace("swarm2", &machine.name()));
        } else {
            assert_eq!(line, "reboot");
            machine.reboot();
        }
    }
}

/// One request through nginx, on a connection of its own.
fn request(method: &str) -> io::Result<()> {
    let address = format!("{}:80", public_address(1)).parse().unwrap();
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(10))?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    let body = if method == "POST" { "item=1" } else { "" };
    stream.write_all(format!("{method} / HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.lines().next().unwrap_or_default();
    if status.ends_with(" 200 OK") && answer.contains("Release") { Ok(()) } else { Err(io::Error::other(status)) }
}

/// Stops the clients, also after a failed assertion.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `event` beside the clients. Returns the number of requests, and the errors.
fn beside_clients(outside: &Namespace, event: impl FnOnce()) -> (usize, Vec<String>) {
    let is_over = AtomicBool::new(false);
    let sent = AtomicUsize::new(0);
    let errors = Mutex::new(Vec::new());
    let send = |method: &str| {
        sent.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = request(method) {
            let time = SystemTime::UNIX_EPOCH.elapsed().unwrap();
            errors.lock().unwrap().push(format!("{method} at {time:.2?}: {error}"));
        }
    };
    // Each request has a thread of its own, so that a stalled request hides no later failure.
    let pace = || {
        thread::scope(|scope| {
            for method in ["GET", "POST"].into_iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let send = &send;
                scope.spawn(move || send(method));
                thread::sleep(PAUSE);
            }
        });
    };
    thread::scope(|scope| {
        scope.spawn(|| at(outside, pace));
        let _end = SetOnDrop(&is_over);
        event();
    });
    (sent.into_inner(), errors.into_inner().unwrap())
}

struct Site<'a> {
    proxy: Booted<'a>,
    web: Vec<Booted<'a>>,
    outside: &'a Namespace,
    providers: Providers,
    token: String,
    last_start: u64,
    rows: Vec<String>,
}

impl<'a> Site<'a> {
    /// Types the install line of `swarm1`, or that of `swarm2`.
    fn install(machine: &Booted<'_>, token: &mut String) {
        let host = usize::from(machine.number > 1);
        for step in steps(&section(1)) {
            if let Step::Command(command) = step
                && command.host == host
                && command.line.contains("install.sh")
            {
                command.install(machine, token);
            }
        }
    }

    fn add_web_machines(&mut self, mut machines: Vec<Booted<'a>>) {
        at_once(&mut machines, |machine| {
            Self::install(machine, &mut self.token.clone());
            follow_on(machine, &section(2));
            run(machine, &format!("cat >deploy <<'end'\n{}end", block(&section(5), "sh")));
            follow_on(machine, section(6).split_once("A machine can now reboot").unwrap().0);
        });
        self.web.append(&mut machines);
    }

    /// Types each command of a section on the machine that its prompt names. Files are for `swarm1`.
    fn follow(&mut self, number: u32) {
        for step in steps(&section(number)) {
            match step {
                Step::File(script) => _ = run(&self.proxy, &script),
                Step::Command(command) if command.line.contains("install.sh") => {}
                Step::Command(command) if command.host == 0 => command.type_in(&self.proxy),
                Step::Command(command) => command.type_in(&self.web[command.host - 1]),
                Step::Boot(host) => self.web[host - 1].boot(),
                Step::PowerCut(host) => {
                    self.web[host - 1].cut_power();
                    wait_for("the alert", || {
                        let alerts = &self.providers.state().alerts;
                        let is_sent = alerts.iter().any(|alert| alert.subject.contains("node swarm3 is down"));
                        if is_sent { Ok(()) } else { Err(format!("{alerts:?}")) }
                    });
                }
            }
        }
    }

    fn start_notifiers(&mut self) {
        for machine in self.web.iter().chain([&self.proxy]) {
            run(machine, &format!("cat >ops <<'end'\n{}end", block(&section(7), "sh")));
            follow_on(machine, &section(7));
        }
        assert_eq!(self.providers.state().alerts.drain(..).count(), self.web.len() + 1, "the test messages");
    }

    /// Waits until nginx uses each web machine, and the command of each boot has succeeded.
    fn wait_until_whole(&self) {
        wait_for("all servers in nginx", || {
            let file = self.proxy.run("cat /etc/nginx/conf.d/gossipd.conf")?;
            if file.matches(":8000").count() == self.web.len() { Ok(()) } else { Err(file) }
        });
        for machine in &self.web {
            wait_for("the command at boot", || {
                let unit = machine.run("systemctl show --property ActiveState gossipd-enable")?;
                assert!(!unit.contains("failed"), "{}: {unit}", machine.name());
                if unit.contains("=inactive") { Ok(()) } else { Err(unit) }
            });
        }
    }

    /// Runs an event until the site is whole again. No request may fail.
    fn observe(&mut self, title: &str, event: impl FnOnce(&Booted<'a>, &mut [Booted<'a>])) {
        self.last_start = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let start = Instant::now();
        let (sent, errors) = beside_clients(self.outside, || {
            event(&self.proxy, &mut self.web);
            self.wait_until_whole();
        });

        let row =
            format!("| {title} | {} | {sent} | {} | {} s |", self.web.len(), errors.len(), start.elapsed().as_secs());
        println!("{row}");
        self.rows.push(row);
        assert!(errors.is_empty() && sent > 0, "{title}: {errors:#?}");
    }

    fn work_in_turn(&mut self) {
        self.observe("deploy in turn", |_, web| web.iter_mut().for_each(deploy));
        self.observe("reboot in turn", |_, web| web.iter_mut().for_each(reboot_itself));
        self.observe("drain, reboot and activate in turn", |manager, web| {
            web.iter_mut().for_each(|machine| reboot_by_manager(manager, machine));
        });
    }

    fn work_at_once(&mut self, how: &str) {
        self.observe(&format!("deploy at once{how}"), |_, web| _ = at_once(web, deploy));
        self.observe(&format!("reboot at once{how}"), |_, web| _ = at_once(web, reboot_itself));
        self.observe(&format!("drain, reboot and activate at once{how}"), |manager, web| {
            at_once(web, |machine| reboot_by_manager(manager, machine));
        });
    }

    /// Replaces the package of the last web machine, as an upgrade or a downgrade does.
    fn change_version(&mut self, title: &str, packages: &Packages) {
        self.observe(title, |_, web| {
            let machine = web.last().unwrap();
            machine.upload(&packages.folder());
            run(machine, "apt install -y --allow-downgrades ./packages/gossipd_*.deb");
        });
    }

    fn break_in_turn(&mut self) {
        self.observe("broken release in turn", |_, web| {
            let error = deploy_broken(&web[0]);
            assert!(error.contains("web is not usable") && error.contains("refused"), "{error}");
            // Even an operator who goes on does not get it onto the second machine.
            assert!(deploy_broken(&web[1]).contains("nothing was changed") && !has_broken_release(&web[1]));
            deploy(&mut web[0]);
        });
    }

    fn break_at_once(&mut self, how: &str) {
        self.observe(&format!("broken release at once{how}"), |_, web| {
            at_once(web, |machine| deploy_broken(machine));
            assert!(!web.iter().all(has_broken_release));
            at_once(web, |machine| has_broken_release(machine).then(|| deploy(machine)));
        });
    }

    /// A request that the server had accepted fails with it, so no client runs meanwhile.
    fn crash_without_check(&mut self) {
        let machine = &self.web[0];
        run(machine, "gossipctl endpoint add web --port 8000");
        self.observe("deploy without `--check`", |_, web| deploy(&mut web[0]));

        let (machine, address) = (&self.web[0], hosts::v4(self.web[0].number));
        let dir = "/run/systemd/system/web.service.d";
        run(
            machine,
            &format!("mkdir {dir}; printf '[Service]\\nRestart=no\\n' >{dir}/once.conf; systemctl daemon-reload"),
        );
        run(machine, "kill -9 $(pgrep -u www-data gunicorn)");
        let start = Instant::now();
        wait_for("the server to leave DNS and nginx", || {
            let lists = "dig +short -p 8600 @127.0.0.1 web.service.gossip.internal; cat /etc/nginx/conf.d/gossipd.conf";
            let lists = self.proxy.run(lists)?;
            if lists.contains(&address) || lists.matches(&hosts::v4(3)).count() != 2 { Err(lists) } else { Ok(()) }
        });
        println!("a crashed server without a check has left DNS and nginx after {:.1?}", start.elapsed());

        let (_, register) = lines(2, 0).pop().unwrap();
        run(machine, &format!("rm -r {dir}; systemctl daemon-reload; systemctl start web; {register}"));
        self.wait_until_whole();
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            for machine in self.web.iter().chain([&self.proxy]) {
                println!("---- the journal of {}\n{}", machine.name(), machine.journal(self.last_start));
            }
            println!("{:?}", self.proxy.run("tail -n 20 /var/log/nginx/error.log"));
        }
    }
}

#[test]
fn deploys_and_reboots_behind_nginx_fail_no_request() {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    if !selected_events().contains(&SIDECAR) {
        return;
    }
    let Some(released) = released_programs() else { return };
    let _turn = Turn::take();
    let packages = Packages::present(present_programs(), &["gossipd"]);
    let dir = tempfile::tempdir().unwrap();
    let switch = hosts::switch().unwrap();
    let outside = hosts::connected(&switch, 9, "client", "").unwrap();
    let boot = |number| {
        let mut machine = Booted::install(&switch, dir.path(), number, &packages.folder());
        machine.remove_docker();
        machine.upload(&packages.folder());
        machine.boot();
        run(&machine, "ufw --force reset");
        machine
    };

    let providers = at(&outside, Providers::start);
    let mut site = Site {
        proxy: boot(1),
        web: Vec::new(),
        outside: &outside,
        providers,
        token: String::new(),
        last_start: 0,
        rows: Vec::new(),
    };
    Site::install(&site.proxy, &mut site.token);
    site.add_web_machines([2, 3].map(boot).into());
    for number in [1, 3, 4] {
        site.follow(number);
    }
    site.wait_until_whole();
    follow_on(&site.web[0], &section(5));
    site.start_notifiers();

    site.work_in_turn();
    site.work_at_once("");
    site.change_version("downgrade of one machine", &Packages::released(&released));
    site.work_at_once(", with two versions");
    site.change_version("upgrade of that machine", &packages);
    let alerts = format!("{:?}", site.providers.state().alerts);
    assert_eq!(alerts, "[]", "planned work has triggered an alert");
    site.break_in_turn();
    site.break_at_once("");
    site.crash_without_check();
    site.follow(8);

    site.observe("change to `endpoint add --`", |_, web| {
        for machine in web {
            run(machine, WRAP);
            deploy(machine);
        }
    });
    site.work_at_once(", with `endpoint add --`");
    site.break_at_once(", with `endpoint add --`");

    // Two machines keep `endpoint add --`.
    site.add_web_machines([4, 5, 6].map(boot).into());
    site.wait_until_whole();
    site.work_at_once("");
    println!(
        "\n| event | web machines | requests | failed | duration |\n|---|---|---|---|---|\n{}",
        site.rows.join("\n")
    );
}
