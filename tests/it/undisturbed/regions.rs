//! One cluster over three regions, with real daemons.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use gossipd::api::{Diagnosis, FindingCode};

use crate::far_apart::spread;
use crate::fleet::{Family, Fleet, Host, can_run_fleet};
use crate::harness::{Node, in_parallel, present_programs, wait_all_ready, wait_for};
use crate::released_programs::released_programs;

const NAMES: [&str; 3] = ["fra", "nyc", "syd"];
/// The region of each host. One is alone.
const REGION_OF: [usize; 6] = [0, 0, 0, 1, 1, 2];
/// Time from one region to another, in milliseconds.
const DELAYS_MS: [[u64; 3]; 3] = [[0, 40, 120], [40, 0, 100], [120, 100, 0]];
/// A node that is wrongly taken for a vanished one is down after less time, with the profile `wan`, too.
const OBSERVED: Duration = Duration::from_secs(4);
/// What a busy machine may add to a measured round trip, in milliseconds.
const LATE_MS: f64 = 100.0;

/// The round trip to another host in `members --wide`, in milliseconds.
fn distance(from: &Host, to: &Host) -> Result<f64, String> {
    let table = from.node.ctl(&["members", "--wide", "--filter", &format!("name={}", to.node.name)]).ok();
    let words: Vec<_> = table.split_whitespace().collect();
    let [.., number, "ms", _reach] = words[..] else { return Err(table) };
    number.parse().map_err(|error| format!("{error}: {table}"))
}

/// Waits until `doctor` names the regions that lose packets: those in `expected`.
fn wait_for_lossy_regions(host: &Host, expected: &[&str]) {
    wait_for(&format!("doctor to name the regions {expected:?}"), || {
        let output = host.node.ctl(&["doctor", "--format", "json"]);
        let Diagnosis { findings, .. } =
            serde_json::from_str(&output.stdout).map_err(|error| format!("{error}: {output:?}"))?;
        let lossy: Vec<_> = findings.iter().filter(|finding| finding.code == FindingCode::RegionLossy).collect();
        let is_named = |name: &&str| lossy.iter().any(|finding| finding.what.contains(&format!("region {name} ")));
        if lossy.len() == expected.len() && expected.iter().all(is_named) { Ok(()) } else { Err(output.stdout) }
    });
}

#[test]
#[ignore = "needs root and tools"]
fn cluster_over_three_regions_knows_distances_and_losses_and_only_the_killed_node_is_down() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::of(REGION_OF.len(), Family::V4);
    let lossy = spread(&fleet, &REGION_OF, DELAYS_MS);
    let manager = &fleet.hosts[0].node;
    manager.init();
    in_parallel(&fleet.hosts[1..], |host| host.node.join(manager, "worker"));
    wait_all_ready(&fleet.nodes());
    let streams = fleet.watch_members();
    for (host, region) in fleet.hosts.iter().zip(REGION_OF) {
        manager.ctl(&["node", "update", "--label-add", &format!("region={}", NAMES[region]), &host.node.name]).ok();
    }

    for (from, to) in (0..REGION_OF.len()).flat_map(|from| (0..REGION_OF.len()).map(move |to| (from, to))) {
        let set = 2.0 * f64::from(u32::try_from(DELAYS_MS[REGION_OF[from]][REGION_OF[to]]).unwrap());
        wait_for(&format!("the distance from host {from} to host {to}, which is {set} ms"), || {
            let found = if from == to { set } else { distance(&fleet.hosts[from], &fleet.hosts[to])? };
            if (set..set + LATE_MS).contains(&found) { Ok(()) } else { Err(format!("{found} ms")) }
        });
    }

    lossy[1].store(true, Ordering::Relaxed);
    wait_for_lossy_regions(&fleet.hosts[0], &["nyc"]);
    lossy[1].store(false, Ordering::Relaxed);
    wait_for_lossy_regions(&fleet.hosts[0], &[]);

    let killed = fleet.hosts.last_mut().unwrap();
    killed.node.kill();
    let name = killed.node.name.clone();
    for (stream, host) in streams.iter().zip(&fleet.hosts[..REGION_OF.len() - 1]) {
        stream.sees(&name, "down");
        stream.assert_affected_only(&[&name]);
        // Else others have listed it as down, perhaps before the streams began.
        assert_eq!(host.node.metric("gossipd_new_generations_total"), Some(0.0), "{}", host.node.name);
    }
}

/// Upgrades a released cluster over three regions, then takes it back to the released version. So each node is the first of its
/// version, and the last of the other one, at some time. No node lists another one as down, until the test kills one.
#[track_caller]
fn upgrade_and_downgrade(released: &Path, profile: &'static str) {
    let configure = |node: Node| {
        // A busy machine may take long to start a process.
        node.with_programs(released).with_profile(profile).with_flags(&["--restart-grace", "60s"])
    };
    let mut fleet = Fleet::with(3, Family::V4, configure);
    spread(&fleet, &[0, 1, 2], DELAYS_MS);
    let manager = &fleet.hosts[0].node;
    manager.init();
    fleet.hosts[1..].iter().for_each(|host| host.node.join(manager, "manager"));
    wait_all_ready(&fleet.nodes());

    let present = present_programs();
    let mut streams = fleet.watch_members();
    let steps = [present, released].into_iter().flat_map(|programs| (0..3).map(move |at| (programs, at)));
    // At the end, nodes of both versions see the killed one.
    for (programs, at) in steps.chain([(present, 0)]) {
        let node = &mut fleet.hosts[at].node;
        assert_eq!(node.terminate(), 0);
        node.set_programs(programs);
        node.start();
        wait_all_ready(&fleet.nodes());
        streams.push(fleet.hosts[at].watch("members"));
        thread::sleep(OBSERVED);
        streams.iter().for_each(|stream| stream.assert_affected_only(&[]));
    }

    let observers = [fleet.hosts[0].watch("members"), fleet.hosts[1].watch("members")];
    let vanished = &mut fleet.hosts[2].node;
    vanished.kill();
    for stream in observers {
        stream.sees(&vanished.name, "down");
        stream.assert_affected_only(&[&vanished.name]);
    }
}

#[test]
#[ignore = "needs the released programs"]
fn cluster_over_far_regions_is_upgraded_and_downgraded_with_the_profile_lan_and_no_node_is_down() {
    let Some(released) = released_programs() else { return };
    if can_run_fleet() {
        upgrade_and_downgrade(&released, "lan");
    }
}

#[test]
#[ignore = "needs the released programs"]
fn cluster_over_far_regions_is_upgraded_and_downgraded_with_the_profile_wan_and_no_node_is_down() {
    let Some(released) = released_programs() else { return };
    if can_run_fleet() {
        upgrade_and_downgrade(&released, "wan");
    }
}

#[test]
fn file_of_cloud_init_that_cannot_be_read_is_logged() {
    let node = Node::new("one");
    let path = node.dir().join("instance-data.json");
    std::fs::write(&path, "{").unwrap();
    let mut node = node.with_config(&format!("instance_data = {path:?}\n"));
    node.start();
    assert!(node.log().contains("cannot read the region and zone"), "{}", node.log());
}
