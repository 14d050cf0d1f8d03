//! Clusters that form, grow and shrink without an operator.

mod apart;
mod excluded;
mod forming;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use gossipd::record::Status;
use tempfile::TempDir;

use crate::harness::{
    GOSSIPCTL, Node, Output, command, in_parallel, wait_all_ready, wait_for, wait_for_status, wait_not_listed,
    with_fixed_port,
};
use crate::sandbox::has_programs;

/// The tokens of a cluster, and the file of seeds that its machines share.
struct Group(TempDir);

impl Group {
    fn prepare() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Output::of(command(GOSSIPCTL).arg("prepare").arg(dir.path())).ok();
        Self(dir)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The same tokens, and another file of seeds.
    fn with_other_seeds(&self) -> Self {
        let other = Self(tempfile::tempdir().unwrap());
        for name in ["founder-token", "worker-token"] {
            fs::copy(self.file(name), other.file(name)).unwrap();
        }
        other
    }

    /// Names that begin with `m` get the founder's token.
    fn config(&self, name: &str) -> String {
        let token = self.file(if name.starts_with('m') { "founder-token" } else { "worker-token" });
        format!("[join]\nremotes = ['file:{}']\ntoken_file = {token:?}", self.file("seeds").display())
    }

    fn start_with(&self, name: &str, flags: &[&str]) -> Node {
        let mut node = with_fixed_port(Node::new(name)).with_config(&self.config(name)).with_flags(flags);
        node.start();
        node
    }

    fn start(&self, name: &str) -> Node {
        self.start_with(name, &[])
    }

    fn member(&self, name: &str) -> Node {
        joined(self.start(name))
    }

    fn set_seeds<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) {
        self.write_seeds(&nodes.into_iter().map(|node| format!("{}\n", node.addr())).collect::<String>());
    }

    fn write_seeds(&self, lines: &str) {
        fs::write(self.file("seeds.new"), lines).unwrap();
        fs::rename(self.file("seeds.new"), self.file("seeds")).unwrap();
    }

    /// Starts one machine after the other. All of them are seeds.
    fn form(&self, names: &[&str], flags: &[&str]) -> Vec<Node> {
        let mut nodes = Vec::new();
        for name in names {
            nodes.push(joined(self.start_with(name, flags)));
            self.set_seeds(&nodes);
        }
        wait_all_ready(&Vec::from_iter(&nodes));
        nodes
    }

    fn renew_tokens(&self, manager: &Node) {
        for role in ["founder", "worker"] {
            fs::write(self.file(&format!("{role}-token")), manager.token(role)).unwrap();
        }
    }
}

#[track_caller]
fn wait_for_text(node: &Node, text: &str, is_there: bool) -> String {
    wait_for(&format!("{text:?} in the status of {}: {is_there}", node.name), || {
        let status = node.ctl(&["status"]).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        if status.contains(text) == is_there { Ok(status) } else { Err(status) }
    })
}

#[track_caller]
fn joined(node: Node) -> Node {
    wait_for_text(&node, "Managers:", true);
    node
}

fn rotate_ca(manager: &Node) {
    assert_eq!(manager.ctl(&["ca", "--rotate"]).code, 0);
    wait_for_text(manager, "ca-changing", false);
}

fn wait_for_register(node: &Node, name: &str) {
    wait_for(name, || {
        Some(node.get(&format!("/v1/registers/{name}"))).filter(|got| got.status == 200).ok_or(node.name.clone())
    });
}

#[test]
fn prepare_writes_private_tokens_and_replaces_none() {
    let group = Group::prepare();
    let token = fs::read_to_string(group.file("founder-token")).unwrap();
    assert_eq!(fs::metadata(group.file("founder-token")).unwrap().permissions().mode() & 0o777, 0o600);
    Output::of(command(GOSSIPCTL).arg("prepare").arg(group.0.path())).fails(1, &["founder-token exists"]);
    let manager = group.member("m1");
    assert_eq!(manager.token("founder"), token.trim());
    manager.ctl(&["join-token", "--rotate", "founder"]).fails(2, &["ca --rotate"]);
    manager.ctl(&["join-token", "--revoke", "manager"]).ok();
    manager.ctl(&["join-token", "founder"]).fails(1, &["'gossipctl join-token --rotate manager'"]);
    manager.ctl(&["join-token", "--rotate", "manager"]).ok();
    assert!(manager.token("founder").starts_with("GDTKN-2-"));
}

#[test]
#[ignore = "slow"]
fn founders_that_started_apart_become_one_cluster_and_show_no_token() {
    let group = Group::prepare();
    let worker = group.start("w1");
    let managers = in_parallel(["m1", "m2", "m3"], |name| group.member(name));
    let mut shown = wait_for_text(&worker, "no address yet", true);
    for manager in &managers {
        shown += &wait_for_text(manager, "founder-alone", true);
        assert_eq!(manager.get("/v1/specs").json()["specs"], serde_json::json!([]));
        assert_eq!(manager.put(&format!("/v1/registers/{}", manager.name), r#"{"value":"1"}"#).status, 200);
    }
    group.set_seeds(&managers[..1]);
    let worker = joined(worker);
    let all: Vec<_> = managers.iter().chain([&worker]).collect();
    wait_all_ready(&all);
    for node in all {
        managers.iter().for_each(|manager| wait_for_register(node, &manager.name));
        wait_for_text(node, "Findings: none", true);
        shown += &node.log();
    }
    for token in ["founder-token", "worker-token"].map(|name| fs::read_to_string(group.file(name)).unwrap()) {
        assert!(!shown.contains(&token[token.len() - 21..][..20]) && !shown.contains("GDTKN"));
    }
}

#[test]
#[ignore = "slow"]
fn register_stays_while_each_machine_is_replaced_twice() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "m2", "w1"], &[]);
    nodes[0].put("/v1/registers/kept", r#"{"value":"1","wait":"60s"}"#);
    for at in (0..3).chain(0..3) {
        nodes[at].kill();
        nodes[at] = group.member(&nodes[at].name);
        wait_for_register(&nodes[at], "kept");
        group.set_seeds(&nodes);
    }
    wait_all_ready(&Vec::from_iter(&nodes));
}

#[test]
#[ignore = "slow"]
fn revoked_token_stays_revoked_when_all_managers_are_replaced() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1"], &[]);
    nodes[0].ctl(&["join-token", "--revoke", "worker"]).ok();
    nodes[0].ctl(&["join-token", "--rotate", "manager"]).ok();
    wait_for("both entries", || {
        let specs = nodes[1].get("/v1/specs").body;
        if specs.matches("join-token").count() == 2 { Ok(()) } else { Err(specs) }
    });
    // A founder that a manager refuses founds nothing.
    wait_for_text(&group.start("m2"), "join token is not valid", true);
    nodes[0].kill();
    let (worker, manager) = (group.start("w2"), group.member("m3"));
    wait_for_text(&worker, "join token is not valid", true);
    wait_for_text(&manager, "'gossipctl join-token --rotate manager'", true);
    manager.ctl(&["join-token", "--rotate", "manager"]).ok();
    wait_for_text(&manager, "token-lost", false);
}

#[test]
#[ignore = "slow"]
fn machines_with_outdated_tokens_change_nothing_and_join_with_new_tokens() {
    let group = Group::prepare();
    let manager = group.member("m1");
    rotate_ca(&manager);
    let mut stray = group.member("m2");
    group.set_seeds([&manager]);
    let (founder, worker) = (group.start("m3"), group.start("w1"));
    wait_for_text(&stray, "'gossipctl leave --force --rejoin'", true);
    wait_for_text(&founder, "token-outdated", true);
    let status = wait_for_text(&worker, "its CA was changed", true);
    assert!(status.contains(&manager.addr().to_string()) && !status.contains("gossipctl init"), "{status}");
    assert!(!founder.is_member_on_disk() && manager.members().unwrap().len() == 1);
    wait_for_text(&manager, "Findings: none", true);

    group.renew_tokens(&manager);
    assert_eq!(stray.ctl(&["leave", "--force", "--rejoin"]).code, 0);
    stray.terminate_and_restart();
    let all = [manager, stray, founder, worker].map(joined);
    wait_all_ready(&all.each_ref());
    all.iter().for_each(|node| drop(wait_for_text(node, "Findings: none", true)));
}

#[test]
fn removed_machine_founds_nothing_after_its_restart() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "m2"], &[]);
    let warning = nodes[0].ctl(&["node", "rm", "--force", "m2"]).stderr;
    assert!(warning.contains("Launch templates"), "{warning}");
    wait_for_text(&nodes[1], "was removed", true);
    nodes[0].kill();
    nodes[1].terminate_and_restart();
    wait_for_text(&nodes[1], "this machine was removed from its cluster", true);
    assert!(!nodes[1].is_member_on_disk());
}

#[test]
#[ignore = "slow"]
fn removed_manager_does_not_join_with_its_token_while_the_change_of_the_ca_waits() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "m2", "w1"], &[]);
    nodes[2].kill();
    nodes[0].ctl(&["node", "rm", "--force", "m2"]);
    wait_for_text(&nodes[1], "was removed", true);
    nodes[1].terminate_and_restart();
    wait_for_text(&nodes[1], "'gossipctl join-token founder'", true);
    assert!(!nodes[1].is_member_on_disk());

    nodes[2].start();
    wait_for_text(&nodes[0], "ca-changing", false);
    group.renew_tokens(&nodes[0]);
    wait_for_text(&nodes[1], "Managers:", true);
}

#[test]
#[ignore = "slow"]
fn workers_keep_their_last_manager_until_a_founder_has_named_it() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1", "w2"], &["--forget-after", "5s"]);
    nodes[0].kill();
    // Members are reaped every 10 s.
    sleep(Duration::from_secs(18));
    let founder = joined(group.start_with("m2", &["--forget-after", "5s"]));
    wait_for_text(&founder, "on their disks: m1", true);
    wait_for_text(&founder, "founder-alone", false);
    let status = wait_for_text(&founder, "'gossipctl node rm ", true);
    let id = status.split_once("'gossipctl node rm ").unwrap().1.split_once('\'').unwrap().0;
    assert_eq!(founder.ctl(&["node", "rm", id]).code, 0, "{status}");
    wait_for_text(&founder, "Findings: none", true);
}

#[test]
#[ignore = "slow"]
fn vanished_machines_are_forgotten_and_a_manager_is_named_until_the_ca_changes() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "m2", "w1", "w2", "w3"], &["--forget-after", "5s"]);
    let (ca, id) = (nodes[0].ctl(&["ca"]).ok(), nodes[1].id());
    nodes[1].kill();
    nodes.iter().filter(|node| node.name != "m2").for_each(|node| wait_not_listed(node, &id));
    nodes[0].terminate_and_restart();
    wait_for_text(&nodes[0], "on their disks: m2", true);
    assert_eq!(nodes[0].ctl(&["ca"]).ok(), ca);

    nodes[4].kill();
    assert_eq!(nodes[0].post("/v1/ca/rotate", "{}").status, 200);
    assert!(nodes[0].ctl(&["join-token", "-q", "worker"]).stderr.contains("the CA is being changed"));
    wait_for_text(&nodes[0], "Findings: none", true);
}

#[test]
#[ignore = "slow"]
fn node_that_has_lost_half_of_the_members_at_once_forgets_none() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1", "w2", "w3"], &["--forget-after", "8s"]);
    let ids = [nodes[2].id(), nodes[3].id()];
    // The founder reads its file of seeds every 5 s.
    wait_for_text(&nodes[0], "founder-alone", false);
    nodes.truncate(2);
    ids.iter().for_each(|id| drop(wait_for_status(&nodes[0], id, Status::Down)));
    // Members are reaped every 10 s.
    sleep(Duration::from_secs(20));
    assert_eq!(nodes[0].members().unwrap().len(), 4);
    wait_for_text(&nodes[0], "forget_after has no effect", true);
    // The other one is forgotten then, at any moment.
    nodes[0].ctl(&["node", "rm", "w2"]).ok();
    wait_for_text(&nodes[0], "Findings: none", true);
}

#[test]
fn founder_token_joins_a_manager_by_hand() {
    let group = Group::prepare();
    let (manager, node) = (group.member("m1"), Node::started("m2"));
    let (token, remote) = (group.file("founder-token"), manager.addr().to_string());
    node.try_join(&manager.token("founder")[..200], &[&remote]).fails(1, &["cut off or mistyped"]);
    let said = node.ctl(&["join", "--token-file", token.to_str().unwrap(), &remote]).ok();
    assert_eq!(said, "This node joined a cluster as a manager.\n");
}

#[test]
fn founder_token_on_the_disk_is_a_finding_with_autolock_until_it_is_deleted() {
    // The usual temporary directory may be in memory.
    let group = Group(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    Output::of(command(GOSSIPCTL).arg("prepare").arg(group.0.path())).ok();
    let mut manager = group.form(&["m1"], &[]).remove(0);
    wait_for_text(&manager, "Findings: none", true);
    let printed = manager.ctl(&["update", "--autolock"]).ok();
    wait_for_text(&manager, "'shred -u", true);
    Output::of(command("shred").arg("-u").arg(group.file("founder-token"))).ok();
    wait_for_text(&manager, "Findings: none", true);

    manager.terminate_and_restart();
    let key = printed.split_whitespace().find(|word| word.starts_with("GDKEY-1-")).unwrap();
    assert_eq!(manager.post("/v1/cluster/unlock", &format!(r#"{{"key":"{key}"}}"#)).status / 100, 2);
    wait_for_text(&manager, "Findings: none", true);
}

#[test]
#[ignore = "needs bash and shellcheck"]
fn file_of_seeds_follows_its_command_and_stays_when_the_command_fails() {
    if !has_programs(&["bash", "shellcheck"]) {
        return;
    }
    let (script, dir) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/systemd/write-seeds"), tempfile::tempdir().unwrap());
    Output::of(command("shellcheck").arg(script)).ok();
    let write = |line: &str| Output::of(command(script).arg(dir.path().join("seeds")).arg(line));
    write("printf '10.0.0.1\\t10.0.0.2\\n'").ok();
    write("(echo 10.0.0.3; false) | sort").fails(1, &["stays as it is"]);
    assert_eq!(fs::read_to_string(dir.path().join("seeds")).unwrap(), "10.0.0.1\n10.0.0.2\n");
}
