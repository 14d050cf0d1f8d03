//! Services on machines that found their cluster themselves, and that vanish.

use std::fs;
use std::path::Path;

use crate::cluster::{Cluster, present_programs, unmet_requirement, wait_for};
use crate::machines::Machine;
use crate::skip::skip;
use crate::three_hosts::{TOOLS, import_small, wait_for_replicas};

const CREATE: &str = "service create --detach --no-resolve-image --stop-grace-period 1s";

/// Three founders that are their own seeds, and whose file of further seeds is missing. The test gets its path.
fn on_three_founders(test: impl FnOnce(&Cluster, &mut [Machine<'_>], &Path)) {
    if let Some(reason) = unmet_requirement(&[&TOOLS[..], &["curl --version"]].concat()) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, folder) = (Cluster::apart(dir.path(), present_programs()), dir.path().display());
    cluster.hosts[0].ctl(&format!("prepare {folder}"));
    for (host, number) in cluster.hosts.iter_mut().zip(1..) {
        host.daemon_variables = vec![
            ("GOSSIPD_SEEDS", format!("10.130.0.{number},file:{folder}/seeds")),
            ("GOSSIPD_JOIN_TOKEN_FILE", format!("{folder}/founder-token")),
            ("GOSSIPD_ADVERTISE_ADDR", "eth1".to_owned()),
            ("GOSSIPD_FORGET_AFTER", "5s".to_owned()),
        ];
        host.daemon = None;
        host.start_daemon();
    }
    let (cluster, mut machines) = Machine::start_all(&mut cluster);
    import_small(dir.path(), machines.iter().map(|machine| &machine.engine));
    machines.iter().for_each(wait_for_manager);
    test(cluster, &mut machines, &dir.path().join("seeds"));
}

fn wait_for_manager(machine: &Machine<'_>) {
    machine.wait_for_text(&format!("{} node ls", machine.swarm.command()), "Ready");
}

/// Creates a service whose page is a secret.
fn create_site(machine: &Machine<'_>, name: &str, port: u16) {
    machine.host.namespace.sh(&format!("printf {name} | {} secret create {name} -", machine.swarm.command())).unwrap();
    let options = format!("--name {name} --secret source={name},target=index.html --publish {port}:80");
    machine.swarm.docker(&format!("{CREATE} {options} small httpd -f -h /run/secrets"));
    wait_for_replicas(&machine.swarm, name, "1/1");
}

#[track_caller]
fn wait_for_site(cluster: &Cluster, name: &str, port: u16) {
    for host in 1..=3 {
        wait_for(name, || {
            let page = cluster.client.sh(&format!("curl -sS -m 2 10.130.0.{host}:{port}"))?;
            if page == name { Ok(()) } else { Err(page) }
        });
    }
}

#[test]
fn services_of_groups_that_meet_run_on_while_each_machine_is_replaced_twice() {
    on_three_founders(|cluster, machines, seeds| {
        let sites = [("shop", 8081), ("blog", 8082)];
        machines.iter().zip(sites).for_each(|(machine, (name, port))| create_site(machine, name, port));
        fs::write(seeds, "10.130.0.1\n10.130.0.2\n10.130.0.3\n").unwrap();
        let wait_for_all = |machines: &[Machine<'_>]| {
            sites.iter().for_each(|(name, port)| wait_for_site(cluster, name, *port));
            machines.iter().for_each(|machine| machine.wait_for_no_text("gossipctl backup /dev/null", "lacks"));
        };
        wait_for_all(machines);
        for at in (0..3).chain(0..3) {
            let machine = &mut machines[at];
            machine.power_off();
            ["state", "services-state"]
                .iter()
                .for_each(|name| fs::remove_dir_all(machine.host.dir.join(name)).unwrap());
            machine.boot();
            machine.wait_for_text(&format!("{} secret ls", machine.swarm.command()), "shop");
            wait_for_all(machines);
        }
        create_site(&machines[0], "wiki", 8083);
        wait_for_site(cluster, "wiki", 8083);
    });
}

#[test]
fn task_waits_for_its_volume_when_founders_arrive_and_when_its_node_is_forgotten() {
    on_three_founders(|_, machines, seeds| {
        machines[2].swarm.docker(&format!("{CREATE} --name db --mount source=rows,target=/data small sleep 1000"));
        wait_for_replicas(&machines[2].swarm, "db", "1/1");
        fs::write(seeds, "10.130.0.3\n").unwrap();
        machines.iter().for_each(|machine| drop(machine.wait_for_text("gossipctl service volume ls", "rows")));
        machines[2].power_off();
        machines[..2].iter().for_each(|machine| machine.wait_for_no_text("gossipctl members", "swarm3"));
        machines[0].restart_programs();
        machines[0]
            .wait_for_text(&format!("{} service ps --no-trunc db", machines[0].swarm.command()), "volume forget");
        machines[2].boot();
        wait_for("the task", || machines[2].containers("db").pop().ok_or_else(String::new));
        machines[..2].iter().for_each(|machine| assert_eq!(machine.engine.run("volume ls -q"), ""));
    });
}

#[test]
fn database_keeps_its_first_copy_when_a_founder_that_has_deployed_it_too_meets_the_cluster() {
    on_three_founders(|_, machines, seeds| {
        for machine in &machines[..2] {
            machine.swarm.docker(&format!("{CREATE} --name db --mount source=rows,target=/data small sleep 1000"));
            wait_for_replicas(&machine.swarm, "db", "1/1");
        }
        let late = machines[1].containers("db").remove(0);
        machines[1].engine.run(&format!("exec {late} /bin/busybox touch /data/new"));
        fs::write(seeds, "10.130.0.1\n").unwrap();
        machines[0]
            .wait_for_text("gossipctl status", "keeps its data on swarm1, but there is another volume rows on swarm2");
        wait_for("the task", || match [0, 1].map(|n| machines[n].containers("db").len()) {
            [1, 0] => Ok(()),
            found => Err(format!("{found:?}")),
        });
    });
}

#[test]
fn change_of_services_waits_with_a_new_founder_unless_its_client_hangs_up() {
    on_three_founders(|_, machines, seeds| {
        let machine = &mut machines[0];
        // The machine founds anew, and most of its seeds are silent.
        fs::write(seeds, "10.130.0.1:1\n10.130.0.1:2\n").unwrap();
        machine.host.ctl("leave --force --rejoin");
        machine.restart_daemon();
        wait_for_manager(machine);
        let create = format!("{} {CREATE}", machine.swarm.command());
        let script = format!(
            "(timeout 7 {create} --name dropped small sleep 1000 || true; : >{}) &
             {create} --name web small sleep 1000",
            seeds.display()
        );
        machine.host.namespace.sh(&script).unwrap();
        wait_for_replicas(&machine.swarm, "web", "1/1");
        assert!(!machine.swarm.docker("service ls").contains("dropped"));
    });
}
