//! Volumes on disks of their own. The disks are loop devices, which end with the namespace of their host.

use crate::cluster::{present_programs, unmet_requirement, wait_for};
use crate::machines::Machine;
use crate::postgres::{self, ask, import_images};
use crate::released_programs::released_programs;
use crate::skip::skip;
use crate::three_hosts::{on_three_machines, wait_for_replicas};
use crate::volumes::follow_advice;

const TOOLS: [&str; 4] = ["mkfs.ext4 -V", "mkfs.xfs -V", "getfattr --version", "losetup --find"];
const STATUS: &str = "gossipctl status";

/// Runs a script in the folder of a machine.
#[track_caller]
fn run(machine: &Machine<'_>, script: &str) -> String {
    machine.host.namespace.sh(&format!("set -e; cd {}; {script}", machine.host.dir.display())).unwrap()
}

/// Makes the image of a disk, and mounts it at `NAME.mnt`. Its folder `data` is the volume of that name.
fn add_disk(machine: &Machine<'_>, name: &str, file_system: &str) {
    run(machine, &format!("truncate -s 320M {name}.img; mkfs.{file_system} -q {name}.img; mkdir {name}.mnt"));
    run(machine, &format!("mount -o loop {name}.img {name}.mnt; mkdir {name}.mnt/data"));
    let device = machine.host.dir.join(format!("{name}.mnt/data"));
    machine.engine.run(&format!("volume create -o type=none -o o=bind -o device={} {name}", device.display()));
    machine.wait_for_text("gossipctl service volume ls", name);
}

/// The extended attributes of gossipd below the mount point of a disk.
fn attributes(machine: &Machine<'_>, name: &str) -> String {
    run(machine, &format!("getfattr --recursive --match gossipd {name}.mnt"))
}

/// How advice names the file system in the image of a disk.
fn uuid(machine: &Machine<'_>, name: &str) -> String {
    format!("UUID={}", run(machine, &format!("blkid -p -s UUID -o value {name}.img")).trim())
}

/// Loop devices without a mount outlast the namespace of their host.
struct Loops<'a>(&'a Machine<'a>);

impl Drop for Loops<'_> {
    fn drop(&mut self) {
        let script = "for image in *.img; do losetup -nO NAME -j $image | xargs -r losetup -d; done";
        let _ = self.0.host.namespace.sh(&format!("cd {}; {script}", self.0.host.dir.display()));
    }
}

/// Scales a service to 0, changes the disks, and scales it to 1.
fn change_disks(machine: &Machine<'_>, service: &str, script: &str) {
    machine.swarm.docker(&format!("service scale --detach {service}=0"));
    wait_for("the end of the task", || {
        let mounts = run(machine, "cat /proc/self/mountinfo");
        if machine.containers(service).is_empty() && !mounts.contains("/_data") { Ok(()) } else { Err(mounts) }
    });
    run(machine, script);
    machine.swarm.docker(&format!("service scale --detach {service}=1"));
}

#[test]
fn task_waits_for_its_own_disk_and_names_another_disk_on_ext4_and_on_xfs() {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    on_three_machines(present_programs(), |machines| {
        for (machine, name) in machines.iter().zip(["ext4", "xfs"]) {
            add_disk(machine, name, name);
            run(machine, &format!("echo precious >{name}.mnt/data/row"));
            let options = format!("--detach --stop-signal KILL --mount source={name},target=/data");
            machine.swarm.docker(&format!("service create --name {name} {options} small sleep 1000"));
            let assert_reads = |row: &str| {
                wait_for_replicas(&machine.swarm, name, "1/1");
                let container = wait_for(name, || machine.containers(name).pop().ok_or_else(String::new));
                assert_eq!(machine.engine.run(&format!("exec {container} /bin/busybox cat /data/row")).trim(), row);
            };
            assert_reads("precious");
            assert_eq!(attributes(machine, name), "");

            // A nightly job writes below the mount point.
            change_disks(machine, name, &format!("umount {name}.mnt; mkdir -p {name}.mnt/data/backups"));
            machine.wait_for_text(STATUS, &format!("the disk of volume {name} is not mounted"));
            assert_eq!(machine.containers(name), [""; 0]);

            // Another disk may take the device meanwhile.
            run(machine, &format!("truncate -s 320M other.img; mkfs.{name} -q other.img; mkdir other.mnt"));
            run(machine, "mount -o loop other.img other.mnt; mkdir other.mnt/data; echo staging >other.mnt/data/row");
            run(machine, &format!("mount -o loop {name}.img {name}.mnt"));
            assert_reads("precious");
            machine.wait_for_no_text(STATUS, &format!("volume {name}"));

            change_disks(machine, name, &format!("umount {name}.mnt other.mnt; mount -o loop other.img {name}.mnt"));
            assert_reads("staging");
            let finding = machine.wait_for_text(STATUS, &format!("where volume {name} is on the disk"));
            assert!(finding.contains(&uuid(machine, "other")) && finding.contains(&uuid(machine, name)), "{finding}");

            change_disks(machine, name, &format!("umount {name}.mnt; mount -o loop {name}.img {name}.mnt"));
            let finding = machine.wait_for_text(STATUS, "the task has run on another disk since");
            assert_eq!(machine.containers(name), [""; 0]);
            follow_advice(machine, &finding, "gossipctl service volume use");
            assert_reads("precious");
            machine.wait_for_no_text(STATUS, &format!("volume {name}"));
        }
    });
}

#[test]
fn task_waits_at_an_empty_disk_with_the_device_of_its_own_and_a_snapshot_beside_that_is_a_finding() {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    on_three_machines(present_programs(), |machines| {
        for (machine, name) in machines.iter().zip(["ext4", "xfs"]) {
            let _loops = Loops(machine);
            add_disk(machine, name, name);
            run(machine, &format!("echo precious >{name}.mnt/data/row"));
            let options = format!("--detach --stop-signal KILL --mount source={name},target=/data");
            machine.swarm.docker(&format!("service create --name {name} {options} small sleep 1000"));
            wait_for_replicas(&machine.swarm, name, "1/1");
            let record = format!("cat {}/services-state/volumes.json", machine.host.dir.display());
            machine.wait_for_text(&record, &uuid(machine, name).replace("UUID=", r#""uuid":""#));

            // The data goes to another device, and its former device is formatted anew.
            let device = run(machine, &format!("findmnt -no SOURCE {name}.mnt")).trim().to_owned();
            let swap = format!(
                "exec 3<{device}; umount {name}.mnt; cp {name}.img right.img; losetup -f right.img
                 wipefs -qaf {device}; mkfs.{name} -q {device}; mount {device} {name}.mnt; mkdir {name}.mnt/data"
            );
            change_disks(machine, name, &swap);
            let finding = machine.wait_for_text(STATUS, &format!("volume {name} is a new, empty folder"));
            assert!(finding.contains(&uuid(machine, "right")) && !finding.contains("/dev/loop"), "{finding}");
            assert_eq!(machine.containers(name), [""; 0]);

            // A second path to the right disk is no twin.
            let mount = format!("mount $(blkid -c /dev/null -lo device -t {}) {name}.mnt", uuid(machine, "right"));
            run(machine, &format!("umount {name}.mnt; losetup -f right.img; cp right.img snapshot.img; {mount}"));
            wait_for_replicas(&machine.swarm, name, "1/1");
            machine.wait_for_no_text(STATUS, &format!("volume {name}"));
            change_disks(machine, name, "losetup -f snapshot.img");
            machine.wait_for_text(STATUS, "a second disk with that UUID");
            run(machine, "losetup -d $(losetup -nO NAME -j snapshot.img)");
            machine.wait_for_no_text(STATUS, &format!("volume {name}"));

            // Without the former file system, this is a scratch disk.
            let format = format!(
                "device=$(findmnt -no SOURCE {name}.mnt); umount {name}.mnt
                 losetup -nO NAME -j right.img | grep -vx $device | xargs losetup -d
                 wipefs -qaf $device; mkfs.{name} -q $device; mount $device {name}.mnt; mkdir {name}.mnt/data"
            );
            change_disks(machine, name, &format);
            wait_for_replicas(&machine.swarm, name, "1/1");
        }
    });
}

#[test]
fn postgres_on_its_own_disk_keeps_its_rows_up_back_and_up_and_each_version_waits_for_that_disk() {
    let Some(released) = released_programs() else { return };
    let server = format!("{}/postgres --version", postgres::PROGRAMS);
    if let Some(reason) = unmet_requirement(&[&TOOLS[..], &[&server]].concat()) {
        return skip(&reason);
    }
    on_three_machines(&released, |machines| {
        import_images(machines, &machines[0].host.dir.join("image"));
        add_disk(&machines[1], "data", "ext4");
        let mounts = "--mount source=data,target=/var/lib/postgresql/data --mount type=bind,source=/usr,target=/usr,ro";
        machines[1].swarm.docker(&format!("service create --detach --name shop_db {mounts} postgres:15"));
        ask(&machines[1], "create table orders as select 0 as step");
        let record = format!("cat {}/services-state/volumes.json", machines[1].host.dir.display());
        machines[1].wait_for_text(&record, r#""had_files":true"#);

        for (step, programs) in (1..).zip([present_programs(), &released, present_programs()]) {
            let (container, _) = ask(&machines[1], &format!("insert into orders values ({step})"));
            if step == 1 {
                // A disk that was away during the last upgrade still has the stamp of gossipd 0.6.0.
                machines[1].swarm.agent = None;
                run(&machines[1], "setfattr --name trusted.gossipd.stamp --value 0123456789abcdef data.mnt/data");
            }
            machines.iter_mut().for_each(|machine| machine.install(programs));
            let home = &machines[1];
            wait_for("the end of the stamp", || match attributes(home, "data") {
                found if found.is_empty() => Ok(()),
                found => Err(found),
            });
            wait_for_replicas(&home.swarm, "shop_db", "1/1");
            assert_eq!(home.containers("shop_db"), [container], "step {step}");

            change_disks(home, "shop_db", "umount data.mnt; mkdir -p data.mnt/data");
            machines[0].wait_for_text(STATUS, "is not mounted");
            assert_eq!(home.containers("shop_db"), [""; 0], "step {step}");
            run(home, "mount -o loop data.img data.mnt");
            assert_eq!(ask(home, "select count(*) from orders").1, format!("{}\n", step + 1));
            machines[0].wait_for_no_text(STATUS, "volume data");
        }
    });
}
