//! The events of the drill.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use super::Drill;
use super::verdict::{Excused, Expected};
use crate::cluster::wait_for;
use crate::guides::internet::{ALL, CLIENT, Internet, NAME};

type Event = fn(&mut Drill<'_>);

/// In the order in which they run.
pub(super) const EVENTS: [(&str, Event); 10] = [
    ("upgrade", upgrade),
    ("deploy", deploy),
    ("broken-deploy", broken_deploy),
    ("traefik-update", update_traefik),
    ("drain", drain),
    ("reboot", reboot),
    ("docker-restart", restart_docker),
    ("power-cut", cut_power),
    ("network-cut", cut_network),
    ("two-power-cuts", cut_power_of_two),
];

/// A notifier waits 10 s before it reports a failure, and collects further changes for 5 s.
const ALERT_DELAY: Duration = Duration::from_secs(17);
/// The next notifier would send a duplicate 8 s after an alert.
const DUPLICATE_DELAY: Duration = Duration::from_secs(10);
/// A service that waits for a machine counts as down after 60 s. That must cause no second alert, which would arrive after 76 s.
const LONG_OUTAGE: Duration = Duration::from_secs(80);

const NEW_ROUTE: &str = "
    deploy:
      labels:
        - traefik.http.routers.new.rule=Path(`/new`)
        - traefik.http.routers.new.priority=1000
        - traefik.http.routers.new.tls=true
        - traefik.http.routers.new.middlewares=new
        - traefik.http.middlewares.new.replacepath.path=/client";

impl Drill<'_> {
    /// Deploys the tutorial's files, with further lines for the service `web`.
    fn deploy(&self, web: &str) {
        let file = format!("cat >change.yaml <<'end'\nversion: '3.8'\nservices:\n  web: {web}\nend");
        self.run(1, &format!("{file}\ndocker stack deploy -c shop.yaml -c https.yaml -c change.yaml shop"));
    }

    /// Makes a change, and waits until it has replaced all containers of a service.
    fn replace(&self, service: &str, change: impl FnOnce()) {
        let containers = || ALL.map(|number| self.containers(number, service)).concat();
        let old = containers();
        change();
        wait_for(&format!("new containers of {service}"), || {
            let now = containers();
            if now.iter().any(|id| old.contains(id)) { Err(now.join(" ")) } else { Ok(()) }
        });
    }

    fn has_database(&self, number: usize) -> bool {
        !self.containers(number, "shop_db").is_empty()
    }

    /// Tasks spread again some time after a machine has returned.
    fn wait_for_web_task(&self, number: usize) {
        wait_for(&format!("a web task on swarm{number}"), || {
            if self.containers(number, "shop_web").is_empty() { Err("none".to_owned()) } else { Ok(()) }
        });
    }

    #[track_caller]
    fn wait_for_alerts(&self, count: usize, words: &str) {
        wait_for(&format!("an alert with {words:?}"), || {
            let alerts = &self.internet.providers.state().alerts;
            let found = alerts.iter().filter(|alert| alert.subject.contains(words)).count();
            if found >= count { Ok(()) } else { Err(format!("{alerts:#?}")) }
        });
    }

    /// An alert that comes after its event is a fault of the next event. This waits for those of the last event.
    pub(super) fn wait_for_late_alerts(&mut self) {
        self.observe("no event", Expected::None, |_| {
            sleep(ALERT_DELAY);
            Excused::None
        });
    }
}

fn upgrade(drill: &mut Drill<'_>) {
    drill.observe("package upgrade of each machine, and a new route", Expected::None, |drill| {
        for number in ALL {
            drill.machines[number - 1].upload(drill.packages);
            drill.run(number, "apt install -y ./packages/*.deb");
            drill.wait_until_whole();
        }
        let members = drill.run(1, "gossipctl members");
        assert_eq!(members.matches(env!("CARGO_PKG_VERSION")).count(), ALL.len(), "{members}");

        // Each Traefik has to read it from a socket that it has mounted before the upgrade.
        drill.deploy(NEW_ROUTE);
        for number in ALL {
            wait_for(&format!("the new route on swarm{number}"), || {
                let answer = drill.internet.curl(number, &format!("https://{NAME}/new"))?;
                if answer.contains(CLIENT) { Ok(()) } else { Err(answer) }
            });
        }
        Excused::None
    });
}

fn deploy(drill: &mut Drill<'_>) {
    drill.observe("deploy", Expected::None, |drill| {
        drill.replace("shop_web", || drill.deploy("{ environment: [RELEASE=2] }"));
        Excused::None
    });
}

/// The new release exits at its start. The operator gets a warning, and deploys the earlier release again.
fn broken_deploy(drill: &mut Drill<'_>) {
    drill.observe("broken deploy", Expected::Warning("shop_web"), |drill| {
        drill.deploy("{ command: /usr/sbin/nginx -c /missing.conf }");
        drill.wait_for_alerts(1, "shop_web");
        drill.deploy("{ environment: [RELEASE=2] }");
        drill.wait_for_alerts(2, "shop_web");
        Excused::None
    });
}

fn update_traefik(drill: &mut Drill<'_>) {
    drill.observe("update of Traefik", Expected::None, |drill| {
        drill.replace("shop_traefik", || _ = drill.run(1, "docker service update --quiet --force shop_traefik"));
        Excused::None
    });
}

fn drain(drill: &mut Drill<'_>) {
    for number in ALL {
        drill.observe(&format!("drain of swarm{number}"), Expected::None, |drill| {
            drill.run(1, &format!("docker node update --availability drain swarm{number}"));
            let drained = Instant::now();
            wait_for("the tasks to leave", || {
                let left = ["shop_web", "shop_traefik"].map(|service| drill.containers(number, service)).concat();
                if left.is_empty() { Ok(()) } else { Err(left.join(" ")) }
            });
            if drill.has_database(number) {
                // The database stays with its volume, which is no reason for an alert.
                sleep(ALERT_DELAY.saturating_sub(drained.elapsed()));
            }
            drill.run(1, &format!("docker node update --availability active swarm{number}"));
            Excused::None
        });
    }
}

fn reboot(drill: &mut Drill<'_>) {
    for number in ALL {
        drill.observe(&format!("reboot of swarm{number}"), Expected::None, |drill| {
            drill.machine(number).reboot();
            Excused::Through(number)
        });
    }
}

fn restart_docker(drill: &mut Drill<'_>) {
    for number in ALL {
        drill.observe(&format!("restart of Docker on swarm{number}"), Expected::None, |drill| {
            drill.run(number, "systemctl restart docker");
            // Without this step, only a request at the right moment would fail.
            let journal = drill.machines[number - 1].journal(drill.last_start);
            assert!(journal.contains("its tasks leave the mesh"), "{journal}");
            Excused::Through(number)
        });
    }
}

fn title(event: &str, number: usize, has_database: bool) -> String {
    format!("{event} of swarm{number}{}", if has_database { ", with the database" } else { "" })
}

/// The tutorial's last step, for each machine.
fn cut_power(drill: &mut Drill<'_>) {
    for number in ALL {
        drill.wait_for_web_task(number);
        let has_database = drill.has_database(number);
        let page = Internet::tutorial_step(7)
            .replace("swarm3", &format!("swarm{number}"))
            .replace("10.130.0.3", &format!("10.130.0.{number}"))
            .replace("root@swarm1", &format!("root@swarm{}", number % ALL.len() + 1));
        let (outage, recovery) = page.split_once("If the database was").unwrap();

        let expected = Expected::DownAndBack { machine: number, has_database, may_report_isolation: false };
        drill.observe(&title("power cut", number, has_database), expected, |drill| {
            let at = Instant::now();
            drill.follow(outage);
            drill.wait_for_alerts(1, &format!("swarm{number} is down"));
            sleep(if has_database { LONG_OUTAGE.saturating_sub(at.elapsed()) } else { DUPLICATE_DELAY });
            drill.follow(recovery);
            drill.wait_for_alerts(1, &format!("swarm{number} is back"));
            Excused::Lost { machines: vec![number], at }
        });
    }
}

fn cut_network(drill: &mut Drill<'_>) {
    for number in ALL {
        drill.wait_for_web_task(number);
        let has_database = drill.has_database(number);
        let expected = Expected::DownAndBack { machine: number, has_database, may_report_isolation: true };
        drill.observe(&title("network cut", number, has_database), expected, |drill| {
            drill.machine(number).set_cut(true);
            let at = Instant::now();
            drill.wait_for_alerts(1, &format!("swarm{number} is down"));
            sleep(DUPLICATE_DELAY);
            drill.machine(number).set_cut(false);
            drill.wait_for_alerts(1, &format!("swarm{number} is back"));
            // Its own notifier sends this at about the same time. Without the wait, the message could count for the next event.
            drill.wait_for_alerts(1, &format!("gossipd on swarm{number} works again"));
            Excused::Lost { machines: vec![number], at }
        });
    }
}

/// The survivor is a machine without the database.
fn cut_power_of_two(drill: &mut Drill<'_>) {
    for number in ALL {
        drill.wait_for_web_task(number);
    }
    let survivor = ALL.into_iter().find(|number| !drill.has_database(*number)).unwrap();
    let lost: Vec<_> = ALL.into_iter().filter(|number| *number != survivor).collect();

    drill.observe("power cut of two machines", Expected::AtLeastOne, |drill| {
        let at = Instant::now();
        thread::scope(|scope| {
            for machine in drill.machines.iter_mut().filter(|machine| machine.number != survivor) {
                scope.spawn(|| machine.cut_power());
            }
        });
        drill.wait_for_alerts(1, "");
        sleep(DUPLICATE_DELAY);
        for number in &lost {
            drill.machine(*number).boot();
        }
        Excused::Lost { machines: lost, at }
    });
}
