//! A machine boots after a power cut. The stream of another node is checked line by line: polls would miss a moment.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::process::Stdio;

use gossipd::api::watch::Values;
use gossipd::record::Status;
use gossipd::record::network::EndpointState;
use serde_json::Value;

use crate::harness::{Node, Running, start_cluster_on_fixed_ports, wait_for, wait_for_status};
use crate::refusals::can_mount;
use crate::watch::Stream;

/// The services that end with their machine.
const MORTAL: [&str; 3] = ["checked", "labelled", "leased"];

fn wait_for_usable(node: &Node, expected: &[&str]) {
    wait_for(&format!("{expected:?} to be usable"), || {
        let listed = node.get("/v1/endpoints?usable=true").json();
        let names = Vec::from_iter(listed["endpoints"].as_array().unwrap().iter().map(|one| &one["service"]["name"]));
        if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

/// An observer, a third node, and an owner whose machine has lost power. It had the mortal services, and one without a check.
fn after_a_power_cut() -> [Node; 3] {
    let [observer, third, mut owner] =
        <[Node; 3]>::try_from(start_cluster_on_fixed_ports(&["a", "b", "c"])).ok().unwrap();
    let service = TcpListener::bind((owner.ip, 0)).unwrap();
    let check = format!("tcp://{}", service.local_addr().unwrap());
    owner.ctl(&["endpoint", "add", "checked", "--port", "80", "--check", &check]).ok();
    owner.ctl(&["endpoint", "add", "labelled", "--port", "80", "--label", "gossipd.boot=earlier"]).ok();
    owner.ctl(&["endpoint", "add", "plain", "--port", "80"]).ok();
    let mut lease = owner.ctl_command(&["endpoint", "add", "leased", "--port", "80", "--check-command", "true"]);
    let lease = Running::start(lease.stdout(Stdio::null()));
    wait_for_usable(&observer, &["checked", "labelled", "leased", "plain"]);

    let id = owner.id();
    owner.kill();
    drop((lease, service));
    wait_for_status(&observer, &id, Status::Down);
    let path = owner.state_dir().join("node.json");
    let mut stored: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    stored["boot"] = "earlier".into();
    fs::write(path, stored.to_string()).unwrap();
    [observer, third, owner]
}

/// Starts the owner. Fails at the first line after which a subscriber has a mortal service as enabled on a ready node.
fn boot_and_follow(observer: &Node, owner: &mut Node) {
    let mut stream = Stream::open(observer, "topics=members,endpoints");
    crate::watch::Replica::from_snapshot(&mut stream);
    owner.start();

    let mut enabled = BTreeMap::from(MORTAL.map(|name| (name.to_owned(), true)));
    let (mut is_ready, mut is_marked, mut is_plain_back) = (false, true, false);
    let mut was_table_late = None;
    stream.until(|change| {
        match &change.values {
            Values::Members { new: Some(new), .. } if new.hostname.as_deref() == Some("c") => {
                is_ready = new.status == Status::Ready;
            }
            Values::Endpoints { old, new } => {
                let name = old.as_ref().and_then(|old| old.service.as_ref()).unwrap().name.clone();
                is_marked = new.as_ref().is_some_and(|new| new.owner_down_since.is_some());
                is_plain_back |= name == "plain" && !is_marked;
                let is_enabled = new.as_ref().is_some_and(|new| new.state == EndpointState::Enabled);
                assert!(name == "plain" || !is_enabled || is_marked, "{change:?}");
                enabled.entry(name).and_modify(|known| *known = is_enabled);
            }
            _ => {}
        }
        if is_ready {
            was_table_late.get_or_insert_with(|| enabled.values().any(|is_enabled| *is_enabled));
        }
        is_ready && is_plain_back
    });
    assert!(enabled.values().all(|is_enabled| !is_enabled), "{enabled:?}");
    // On a busy host the table may take over a second. Then the marks above have kept the endpoints out of use.
    if was_table_late == Some(true) {
        observer.wait_for_log(&["member is back before its new endpoints"]);
    }
    wait_for_usable(observer, &["plain"]);
}

#[test]
fn no_line_shows_an_endpoint_that_has_died_with_its_machine_as_usable() {
    let [observer, _third, mut owner] = after_a_power_cut();
    boot_and_follow(&observer, &mut owner);
}

#[test]
#[ignore = "needs root"]
fn owner_with_a_full_disk_withdraws_what_has_died_and_its_other_endpoints_return() {
    if !can_mount() {
        return;
    }
    let [observer, _third, owner] = after_a_power_cut();
    let state = owner.state_dir();
    // The database gets holes, so each of its new pages needs room.
    let script = "mkdir \"$0.copy\" && cp -a \"$0\"/. \"$0.copy\" && mount -t tmpfs -o size=8m,mode=700 none \"$0\" \
        && cp -a --sparse=always \"$0.copy\"/. \"$0\" && { cat /dev/zero > \"$0/fill\" 2>/dev/null; exec \"$@\"; }";
    let mut owner =
        owner.wrapped_in(&["unshare", "-m", "--propagation", "private", "sh", "-c", script, state.to_str().unwrap()]);
    boot_and_follow(&observer, &mut owner);
}
