//! A real PostgreSQL goes through the stories of `docs/volumes.md`, with the page's stack file, commands and output.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::cluster::{present_programs, unmet_requirement, wait_for};
use crate::engine::pack;
use crate::machines::Machine;
use crate::skip::skip;
use crate::three_hosts::{on_three_machines, wait_for_replicas};

const GUIDE: &str = include_str!("../../../docs/volumes.md");
pub(crate) const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";

/// As in the official image, an empty folder gets a new database.
const SERVER: &str = "set -e; chown 1000 $PGDATA; chmod 700 $PGDATA
    as='setpriv --reuid 1000 --regid 1000 --clear-groups'
    [ -e $PGDATA/PG_VERSION ] || $as initdb --auth trust --locale C --no-sync --wal-segsize 1
    exec $as postgres -k $PGDATA -c listen_addresses=";
const BACKUP: &str =
    "exec pg_basebackup --pgdata - --format tar --wal-method fetch --checkpoint fast >/backups/shop.tar";

/// The images of the page. They take PostgreSQL from the folder `/usr` of the host.
pub(crate) fn import_images(machines: &[Machine<'_>], dir: &Path) {
    ["bin", "etc"].iter().for_each(|folder| fs::create_dir_all(dir.join(folder)).unwrap());
    for (link, target) in [("bin/sh", "/usr/bin/sh"), ("lib", "usr/lib"), ("lib64", "usr/lib64")] {
        symlink(target, dir.join(link)).unwrap();
    }
    for (file, text) in [("etc/passwd", "app:x:1000:1000::/:/bin/sh\n"), ("server", SERVER), ("backup", BACKUP)] {
        fs::write(dir.join(file), text).unwrap();
    }
    let (archive, data) = (pack("/bin/busybox".as_ref(), dir), "/var/lib/postgresql/data");
    let settings = format!("-c 'ENV PATH={PROGRAMS}:/usr/bin PGDATA={data} PGHOST={data} PGUSER=app' ");
    for machine in machines {
        for (image, script) in [("postgres:15", "server"), ("shop-backup", "backup")] {
            machine.engine.run(&format!("import {settings} -c 'CMD [\"sh\", \"/{script}\"]' {archive} {image}"));
        }
    }
    machines[0].engine.run("tag small busybox");
}

/// The page's blocks of code in a language. `dir` stands in for the network drive.
fn blocks(language: &str, dir: &Path) -> Vec<String> {
    let found = GUIDE.split("```").filter_map(|block| block.strip_prefix(language));
    found.map(|block| block.replace("/mnt/backups", dir.to_str().unwrap())).collect()
}

/// Runs the commands of a block. Each has to print the lines below it, where `…` is any text. Questions are repeated until then.
fn type_in(machine: &Machine<'_>, block: &str) {
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    for (command, shown) in block.split("root@swarm1:~# ").skip(1).map(|step| step.split_once('\n').unwrap()) {
        let is_question = command.ends_with(" status") || command.ends_with(" ls");
        let command = command.replace("docker", &machine.swarm.command());
        wait_for(&command, || {
            let output = machine.sh(&format!("cd {}; {command} 2>&1 && echo succeeded", machine.host.dir.display()));
            let is_shown = shown.split(['\n', '…']).all(|part| words(&output).contains(&words(part)));
            assert!(is_question || is_shown && output.contains("succeeded"), "{command}: {output}");
            if is_shown { Ok(()) } else { Err(output) }
        });
    }
}

/// Runs SQL in the server on a machine, as soon as a server answers there. Returns its container, and the answer.
pub(crate) fn ask(machine: &Machine<'_>, sql: &str) -> (String, String) {
    wait_for(sql, || {
        let container =
            machine.containers("shop_db").pop().ok_or_else(|| machine.sh("gossipctl service ps shop_db"))?;
        machine.engine.try_run(&format!("exec {container} psql -qAt -c '{sql}' postgres")).map(|rows| (container, rows))
    })
}

#[test]
fn postgres_keeps_its_rows_through_the_stories_of_the_guide() {
    // A folder in memory has no disk to wait for.
    if let Some(reason) =
        unmet_requirement(&[&format!("{PROGRAMS}/postgres --version"), "df --exclude-type tmpfs /tmp"])
    {
        return skip(&reason);
    }
    on_three_machines(present_programs(), |machines| {
        let dir = machines[0].host.dir.clone();
        import_images(machines, &dir.join("image"));
        fs::write(dir.join("shop.yaml"), blocks("yaml", &dir)[0].replace("volumes: [", "volumes: ['/usr:/usr:ro', "))
            .unwrap();
        let [deploy, replace, remove, missing, lost] = blocks("console", &dir).try_into().unwrap();
        let has_the_row = |machine: &Machine<'_>| {
            let (container, rows) = ask(machine, "select * from orders");
            assert_eq!(rows, "7\n");
            wait_for_replicas(&machine.swarm, "shop_db", "1/1");
            container
        };

        type_in(&machines[0], &deploy);
        ask(&machines[1], "create table orders as select 7");
        wait_for_replicas(&machines[0].swarm, "shop_backup", "1/1 completed");
        // The engines of tests keep their data in memory. The new home gets a disk, in the way that the guide names.
        machines[2].engine.run("volume create shop_data");
        let disk = "mkdir -p disk/_data; mount --bind disk docker/root/volumes/shop_data";
        machines[2].host.namespace.sh(&format!("cd {}; {disk}", machines[2].host.dir.display())).unwrap();
        type_in(&machines[0], &replace);
        has_the_row(&machines[2]);
        machines[1].power_off();
        machines[0].wait_for_text("gossipctl members | grep swarm2", "Down");
        type_in(&machines[0], &remove);

        // The next engine stops the server, which ends with 0.
        machines[2].engine.signal("KILL");
        machines[2].engine.stop();
        // Its containerd ends with it, and the next engine must not take that process for a living one.
        fs::remove_file(machines[2].host.dir.join("docker/exec/containerd/containerd.pid")).unwrap();
        machines[2].engine.restart();
        let container = has_the_row(&machines[2]);

        // The folder below the mount point is behind the name, as when a disk is missing.
        let home = &machines[2];
        let in_home = |script| home.host.namespace.sh(&format!("cd {}; {script}", home.host.dir.display())).unwrap();
        in_home("umount --lazy docker/root/volumes/shop_data");
        home.engine.run(&format!("kill {container}"));
        type_in(&machines[0], &missing);
        in_home(disk);
        has_the_row(home);

        machines[0].swarm.docker("service update --detach --force shop_backup");
        wait_for_replicas(&machines[0].swarm, "shop_backup", "1/1 completed");
        machines[2].power_off();
        type_in(&machines[0], &lost);
        has_the_row(&machines[0]);
    });
}
