//! The tutorial's HTTPS with the real Traefik and nginx: with the DNS challenge on each manager, and with the HTTP challenge on one.
//! The `drill` has reboots and lost machines.

use super::internet::{ALL, CLIENT, Internet, NAME, ORDERS_MAX, TOOLS};
use super::story::{Terminal as _, block, run};
use super::visitors::Visitors;
use super::{follow, on_empty_machines, reboot, tutorial_step};
use crate::cluster::wait_for;
use crate::machines::Machine;

const DEPLOY: &str = "docker stack deploy -c shop.yaml -c https.yaml shop";

/// Runs a test after the first three steps of the tutorial. The web server needs 2 s until it listens.
fn with_shop(test: impl FnOnce(&Internet<'_>, &mut [Machine<'_>])) {
    on_empty_machines(&TOOLS, |cluster, machines| {
        let internet = Internet::start(&cluster.client, &cluster.hosts[0].dir.with_file_name("internet"));
        for machine in &*machines {
            machine.host.run(&format!("START_S=2; {}", internet.connect_script())).unwrap();
        }
        for number in 1..=3 {
            follow(&tutorial_step(number), machines);
        }
        test(&internet, machines);
    });
}

/// The command in the prose of a page that contains these words.
fn quoted<'a>(page: &'a str, words: &str) -> &'a str {
    let mut spans = page.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2));
    spans.find(|span| span.contains(words)).unwrap()
}

/// Applies a diff without context. Added lines follow the last removed line.
fn patched(file: &str, diff: &str) -> String {
    let mut changes = diff.lines().peekable();
    let mut lines = Vec::new();
    for line in file.lines() {
        if changes.next_if(|change| change.strip_prefix('-') == Some(line)).is_none() {
            lines.push(line);
        }
        while let Some(added) = changes.next_if(|change| change.starts_with('+')) {
            lines.push(&added[1..]);
        }
    }
    assert_eq!(changes.next(), None, "the file lacks this line");
    lines.join("\n")
}

fn containers(machines: &[Machine<'_>], service: &str) -> Vec<String> {
    machines.iter().flat_map(|machine| machine.containers(service)).collect()
}

fn wait_for_traefiks(machine: &Machine<'_>, count: usize) {
    wait_for("the containers of Traefik", || {
        let running = machine.containers("shop_traefik");
        if running.len() == count { Ok(()) } else { Err(running.join(" ")) }
    });
}

fn assert_no_request_fails(internet: &Internet<'_>, event: impl FnOnce()) {
    let visitors = Visitors::start(internet);
    event();
    let requests = visitors.finish();
    let failed: Vec<_> = requests.iter().filter(|request| request.error.is_some()).collect();
    assert!(!requests.is_empty() && failed.is_empty(), "of {}: {failed:#?}", requests.len());
}

/// The DNS API refuses `swarm3` at first.
fn deploy_with_one_failed_order(internet: &Internet<'_>, machines: &mut [Machine<'_>], page: &str) {
    internet.providers.state().refused = Some(3);
    let (secret_and_file, _) = page.split_once("**Deploy both files").unwrap();
    let impatient = secret_and_file.replace("start_period: 15m", "start_period: 30s");
    follow(&impatient, machines);
    run(machines[0].host, DEPLOY).unwrap();

    internet.wait_for_page(&ALL);
    wait_for("the refusal", || if internet.providers.state().refusals > 0 { Ok(()) } else { Err(String::new()) });
    for _ in 0..20 {
        internet.page(3).unwrap();
    }

    internet.providers.state().refused = None;
    machines[2].wait_for_text(&format!("{} ps", machines[2].swarm.command()), "(healthy)");
}

/// The check passes at first, and is an outage when the certificates expire within its days.
fn watch_the_expiry(machines: &mut [Machine<'_>], page: &str) {
    follow(page.split("\n### ").next().unwrap(), machines);
    assert_eq!(run(machines[0].host, "docker service logs certificate").as_deref(), Ok(""));
    assert_eq!(containers(machines, "certificate").len(), 3);

    run(machines[0].host, quoted(page, "DAYS=9999")).unwrap();
    machines[0].wait_for_text("gossipctl status | grep '^down'", "certificate");
    assert_eq!(containers(machines, "shop_traefik").len(), 3);
    run(machines[0].host, quoted(page, "service rollback")).unwrap();
    machines[0].wait_for_no_text("gossipctl status", "certificate ");
}

#[test]
fn each_manager_serves_https_once_it_has_a_certificate_and_updates_fail_no_request() {
    with_shop(|internet, machines| {
        let step = Internet::tutorial_step(5);
        deploy_with_one_failed_order(internet, machines, &step);
        let orders = internet.orders();

        for machine in ALL {
            let claims = "-H 'X-Real-Ip: 192.0.2.1' -H 'X-Forwarded-For: 192.0.2.1'";
            let seen = internet.curl(machine, &format!("{claims} https://{NAME}/client"));
            assert_eq!(seen, Ok(format!("{CLIENT} {CLIENT}")));
            let redirect = internet.curl(machine, &format!("-o /dev/null -w %{{redirect_url}} http://{NAME}/"));
            assert_eq!(redirect, Ok(format!("https://{NAME}/")));
        }

        let (_, rest) = step.split_once("**Deploy both files").unwrap();
        let (deploy, updates) = rest.split_once("**No request fails").unwrap();
        let (updates, expiry) = updates.split_once("### Watch the expiry").unwrap();
        follow(deploy, machines);
        assert!(deploy.contains("remove `ports` from `shop.yaml`, and deploy again"));
        assert_no_request_fails(internet, || {
            run(machines[0].host, &format!("sed -i /ports:/d shop.yaml; {DEPLOY}")).unwrap();
            let state =
                format!("{} service inspect -f '{{{{.UpdateStatus.State}}}}' shop_web", machines[0].swarm.command());
            machines[0].wait_for_text(&state, "completed");
        });
        let old = [containers(machines, "shop_web"), containers(machines, "shop_traefik")].concat();
        assert_no_request_fails(internet, || {
            follow(updates, machines);
            wait_for("the old tasks to stop", || {
                let now = [containers(machines, "shop_web"), containers(machines, "shop_traefik")].concat();
                if now.iter().any(|id| old.contains(id)) { Err(now.join(" ")) } else { Ok(()) }
            });
        });

        assert_no_request_fails(internet, || watch_the_expiry(machines, expiry));

        assert_no_request_fails(internet, || {
            run(machines[0].host, "docker node update --availability drain swarm3").unwrap();
            wait_for_traefiks(&machines[2], 0);
        });
        assert_eq!(internet.orders(), orders, "the certificates stay in their volumes");

        // Without the label, the task stays on a drained node.
        let without_label = "docker service update --quiet --label-rm gossipd.volumes shop_traefik";
        run(machines[0].host, &format!("{without_label}; docker node update --availability drain swarm2")).unwrap();
        machines[1].wait_for_no_text(&format!("{} ps", machines[1].swarm.command()), "shop_web");
        assert_eq!(machines[1].containers("shop_traefik").len(), 1);
        run(machines[0].host, "docker service update --detach --label-add gossipd.volumes=cache shop_traefik").unwrap();
        wait_for_traefiks(&machines[1], 0);

        run(machines[0].host, "docker stack deploy -c shop.yaml shop").unwrap();
        wait_for("the route to disappear", || match internet.page(1) {
            Err(error) if error.contains("error: 404") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    });
}

#[test]
fn single_traefik_orders_again_when_forced_and_needs_an_operator_after_the_loss_of_its_machine() {
    with_shop(|internet, machines| {
        let step = Internet::tutorial_step(5);
        let (with_dns_api, variant) = step.split_once("### Without a DNS API").unwrap();
        let file = patched(block(with_dns_api, "yaml"), block(variant, "diff"));

        internet.providers.state().site.clear();
        run(machines[0].host, &format!("cat >https.yaml <<'end'\n{file}\nend\n{DEPLOY}")).unwrap();
        let logs = format!("{} service logs shop_traefik", machines[0].swarm.command());
        machines[0].wait_for_text(&logs, "Unable to obtain ACME certificate");
        internet.providers.state().site = ALL.to_vec();
        run(machines[0].host, quoted(variant, "--force")).unwrap();
        internet.wait_for_page(&ALL);
        assert!(internet.orders() <= ORDERS_MAX, "{} orders", internet.orders());

        let certificate = internet.certificate(1);
        let home = machines.iter().position(|machine| !machine.containers("shop_traefik").is_empty()).unwrap();
        reboot(&mut machines[home]);
        internet.wait_for_page(&ALL);
        assert_eq!(internet.certificate(1), certificate, "after a reboot");

        machines.swap(0, home);
        let (lost, others) = machines.split_first_mut().unwrap();
        let survivors: Vec<_> = others.iter().map(|machine| machine.host.number).collect();
        lost.power_off();
        others[0].wait_for_text("gossipctl status", &format!("shop_traefik.1 waits for {}", lost.name()));
        internet.providers.state().site.clone_from(&survivors);
        run(others[0].host, &quoted(variant, "volume forget").replace("MACHINE", &lost.name())).unwrap();
        internet.wait_for_page(&survivors);
        assert_ne!(internet.certificate(survivors[0]), certificate);

        // The page's way from this setup to a Traefik on each manager.
        lost.boot();
        machines.swap(0, home);
        run(machines[0].host, quoted(variant, "service rm")).unwrap();
        follow(with_dns_api.split_once("**No request fails").unwrap().0, machines);
    });
}
