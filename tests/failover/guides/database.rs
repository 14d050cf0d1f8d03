//! `docs/database.md`: Patroni on three machines, while a client on a fourth one writes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{mem, thread};

use super::booted::Booted;
use super::internet::{CLIENT, at};
use super::lab::{Lab, at_once, follow, print_journals, run, save, section, unix_time};
use super::providers::{HTTP_PORT, Providers};
use super::story::{Step, Terminal as _, block, steps};
use super::writes::{Log, WAYS};
use crate::cluster::wait_for;
use crate::hosts;

const TOOLS: [&str; 6] = [
    "/usr/bin/patroni --version",
    "/usr/bin/etcd --version",
    "/usr/lib/postgresql/15/bin/postgres --version",
    "/usr/sbin/haproxy -v",
    "test -x /usr/sbin/cron",
    "curl --version",
];
const PATRONICTL: &str = "patronictl -c /etc/patroni/config.yml";
const PSQL: &str = "PGPASSWORD=YOUR-PASSWORD psql -h primary.pg.service.gossip.internal -U postgres -Atc";
/// An alert needs 15 s, and a second notifier would repeat it 8 s later.
const LATE_ALERTS: Duration = Duration::from_secs(30);
/// The hang limit for the reboots of all machines.
const NIGHT: Duration = Duration::from_secs(600);

/// A step of the page. The machines have all packages already, so `apt-get` only has to start their units.
fn step(number: u32) -> String {
    section("database", &format!("{number}. "))
        .replace(
            "apt-get install -y etcd-server patroni python3-etcd postgresql cron",
            "systemctl enable --now etcd patroni postgresql postgresql@15-main cron",
        )
        .replace("apt-get install -y postgresql-client haproxy", "systemctl enable --now haproxy")
}

struct Site<'a> {
    /// The last one has the client.
    machines: Vec<Booted<'a>>,
    providers: Providers,
    rows: Vec<String>,
}

impl<'a> Site<'a> {
    fn servers(&mut self) -> &mut [Booted<'a>] {
        &mut self.machines[..3]
    }

    fn client(&self) -> &Booted<'a> {
        &self.machines[3]
    }

    /// What the page takes from the sidecar tutorial.
    fn form_cluster(&mut self) {
        let mut token = String::new();
        let alerts = section("sidecar-tutorial", "7. ")
            .replace("https://ntfy.example.org", &format!("http://{CLIENT}:{HTTP_PORT}"));
        for machine in &self.machines {
            let line = steps(&section("sidecar-tutorial", "1. ")).swap_remove(usize::from(machine.number > 1));
            let Step::Command(line) = line else { panic!("the tutorial begins with its install lines") };
            line.install(machine, &mut token);
            save(machine, "ops", block(&alerts, "sh"));
            follow(machine, &alerts);
        }
        assert_eq!(self.take_alerts().len(), self.machines.len(), "the test messages");
    }

    fn build(&mut self) {
        let unit = section("sidecar-tutorial", "6. ");
        at_once(self.servers(), |machine| {
            follow(machine, &step(1));
            follow(machine, &step(2));
            follow(machine, unit.split_once("A machine can now reboot").unwrap().0);
        });
        let connect = step(3);
        follow(self.client(), &connect);

        let options = connect.split('`').find(|quoted| quoted.starts_with("connect_timeout")).unwrap();
        save(self.client(), "client.py", include_str!("../client.py"));
        run(self.client(), &format!("{PSQL} 'create table rows (name text)'"));
        let client = format!("/usr/bin/python3 /root/client.py 'password=YOUR-PASSWORD {options}'");
        run(self.client(), &format!("systemd-run --property StandardOutput=append:/root/client.log {client}"));
        self.wait_until_whole();
    }

    fn take_alerts(&self) -> Vec<String> {
        self.providers.state().alerts.drain(..).map(|alert| alert.subject).collect()
    }

    fn wait_for_alert(&self, what: &str, is_it: impl Fn(&str) -> bool) {
        wait_for(what, || {
            let alerts = &self.providers.state().alerts;
            if alerts.iter().any(|alert| is_it(&alert.text)) { Ok(()) } else { Err(format!("{alerts:?}")) }
        });
    }

    fn wait_for_all_clear(&self) {
        self.wait_for_alert("the end of all alerts", |text| text.contains("Ended:") && !text.contains("Still wrong:"));
    }

    fn log(&self, start: f64) -> Log {
        Log::since(&run(self.client(), "cat client.log"), start)
    }

    /// The index of the machine that PostgreSQL itself calls the primary.
    fn primary(&self) -> usize {
        let address = wait_for("a primary", || {
            self.client().run(&format!("{PSQL} 'select inet_server_addr() where not pg_is_in_recovery()' | grep ."))
        });
        (0..3).find(|index| hosts::v4(index + 1) == address.trim_end()).unwrap()
    }

    fn wait_for_writes(&self) {
        let start = unix_time();
        wait_for("writes on both ways", || {
            let log = self.log(start);
            WAYS.into_iter().find(|way| log.confirmed(way).next().is_none()).map_or(Ok(()), |way| Err(way.to_owned()))
        });
    }

    /// Waits until all servers are in use, a replica could take over, and no machine has a finding or a degraded service.
    fn wait_until_whole(&self) {
        let Step::Command(services) = steps(&step(3)).swap_remove(0) else { panic!("the step begins with a command") };
        services.type_in(self.client());
        wait_for("a synchronous replica", || self.machines[0].run(&format!("{PATRONICTL} list | grep 'Sync Standby'")));
        for machine in &self.machines {
            wait_for(&format!("a clean status on {}", machine.name()), || {
                let status = machine.run("gossipctl status --services")?;
                if status.contains("degraded") { Err(status) } else { Ok(()) }
            });
        }
        self.wait_for_writes();
    }

    /// How long after Patroni's last promotion DNS has named the new primary alone, in seconds.
    fn delay_of_name(&self, start: f64) -> f64 {
        let primary = &self.machines[self.primary()];
        let line =
            run(primary, "journalctl --unit patroni --output short-unix | grep 'promoted self to leader' | tail -n 1");
        let promoted: f64 = line.split(' ').next().unwrap().parse().unwrap();
        assert!(promoted > start, "no promotion in this event: {line}");
        let address = hosts::v4(primary.number);
        wait_for("the name", || self.log(start).named(&address, promoted).ok_or_else(|| address.clone())) - promoted
    }

    /// Runs an event until the cluster is whole again. No confirmed row may be lost. Returns the log and the alerts of that time.
    fn observe(&mut self, title: &str, event: impl FnOnce(&mut Self) -> Option<f64>) -> (Log, Vec<String>) {
        let start = unix_time();
        println!("{title}, at {start:.2}");
        let delay = event(self);
        self.wait_until_whole();
        thread::sleep(LATE_ALERTS);

        let all = self.log(0.0);
        let stored = run(self.client(), &format!("{PSQL} 'select name from rows'"));
        let stored: BTreeSet<_> = stored.lines().collect();
        let confirmed = WAYS.iter().flat_map(|way| all.confirmed(way));
        let lost: Vec<_> = confirmed.filter(|(_, row)| !stored.contains(row)).collect();
        assert!(lost.is_empty(), "{title}: lost rows: {lost:?}");

        let log = self.log(start);
        let alerts = self.take_alerts();
        let ways = WAYS.map(|way| {
            let failed = log.failed(way);
            format!("{failed} of {} | {:.1} s", failed + log.confirmed(way).count(), log.longest_gap(way, start))
        });
        let delay = delay.map_or_else(|| "–".to_owned(), |delay| format!("{delay:.1} s"));
        let row = format!("| {title} | {} | {delay} | {} |", ways.join(" | "), alerts.len());
        println!("{row}\n{alerts:#?}");
        self.rows.push(row);
        (log, alerts)
    }

    /// cron starts the page's script on all machines at the next full minute. Each machine boots when it has shut itself down.
    fn reboot_all(&mut self) -> Option<f64> {
        let start = unix_time();
        let minute = run(self.client(), "date --date '65 seconds' +%-M");
        let files = step(5).replace("0 3 * * *", &format!("{} * * * *", minute.trim_end()));
        let end = Instant::now() + NIGHT;
        at_once(self.servers(), |machine| {
            save(machine, "/usr/local/sbin/nightly-reboot", block(&files, "sh"));
            save(machine, "/etc/cron.d/nightly-reboot", block(&files, "crontab"));
            while machine.run("true") != Err("the machine is off".to_owned()) {
                assert!(Instant::now() < end, "{} has not rebooted", machine.name());
                thread::sleep(Duration::from_millis(500));
            }
            machine.cut_power();
            machine.boot();
            run(machine, "rm /etc/cron.d/nightly-reboot");
        });
        for machine in self.servers() {
            print!("{}", run(machine, "journalctl --output short-unix | grep 'CMD.*nightly-reboot'"));
        }
        self.wait_until_whole();
        Some(self.delay_of_name(start))
    }

    fn switch_over(&mut self) -> Option<f64> {
        let (start, former) = (unix_time(), self.primary());
        follow(&self.machines[0], &step(4));
        self.wait_until_whole();
        assert_ne!(self.primary(), former);
        Some(self.delay_of_name(start))
    }

    fn lose_primary(&mut self) -> Option<f64> {
        let (start, former) = (unix_time(), self.primary());
        self.machines[former].cut_power();
        self.wait_for_writes();
        self.wait_for_alert("the alert", |text| text.contains("is down"));
        let delay = self.delay_of_name(start);
        self.machines[former].boot();
        self.wait_for_all_clear();
        Some(delay)
    }

    fn lose_primary_without_failover(&mut self) -> Option<f64> {
        let former = self.primary();
        let other = (former + 1) % 3;
        run(&self.machines[other], &format!("{PATRONICTL} pause --wait"));
        self.machines[former].cut_power();
        self.wait_for_alert("the alert", |text| text.contains("primary.pg is down"));
        let printed = step(6).split("```\n").nth(1).unwrap().replace("swarm2", &self.machines[former].name());
        assert_eq!(self.providers.state().alerts[0].subject, printed.trim_end());

        // The lock expires in this time, so a replica would have taken over.
        thread::sleep(LATE_ALERTS);
        assert!(self.client().run("getent hosts primary.pg.service.gossip.internal").is_err());
        self.machines[former].boot();
        run(&self.machines[other], &format!("{PATRONICTL} resume"));
        self.wait_for_all_clear();
        None
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("{:#?}", self.providers.state().alerts);
            print_journals(&self.machines);
        }
    }
}

#[test]
#[ignore = "needs root and tools"]
fn database_keeps_its_rows_through_reboots_and_failovers_and_only_outages_trigger_alerts() {
    let Some(lab) = Lab::new(&TOOLS) else { return };
    let outside = hosts::connected(&lab.switch, 9, "client", "").unwrap();
    let mut site = Site { machines: lab.boot(4, 4), providers: at(&outside, Providers::start), rows: Vec::new() };
    site.form_cluster();
    site.build();

    let (log, alerts) = site.observe("all machines reboot", Site::reboot_all);
    assert_eq!((log.fewest_members(), alerts), (2, Vec::new()));
    let (_, alerts) = site.observe("switchover", Site::switch_over);
    assert_eq!(alerts, [""; 0]);
    site.observe("the primary loses power", Site::lose_primary);
    let (_, alerts) = site.observe("the same, and no replica can take over", Site::lose_primary_without_failover);
    assert_eq!(alerts.len(), 2, "{alerts:?}");

    let header = "| event | DNS: failed writes | longest gap | HAProxy: failed writes | longest gap | name follows promotion | messages |";
    println!("\n{header}\n|---|---|---|---|---|---|---|\n{}", mem::take(&mut site.rows).join("\n"));
}
