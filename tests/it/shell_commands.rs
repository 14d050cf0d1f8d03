//! Commands of users that `gossipctl` runs with a time limit: what is left of them, and what they can do at a terminal.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{GOSSIPCTL, Node, Running, command, wait_for, wait_for_output};
use crate::sandbox::has_programs;

/// Hangs in a grandchild of the shell, which adds its id to the file `ids`.
const HANGS: &str = "(sh -c 'echo $$ >>ids; exec sleep 300'; true) | cat";

fn member() -> Node {
    let node = Node::started("one");
    node.init();
    node
}

/// The first line of a file in the node's folder.
fn first_line(node: &Node, file: &str) -> String {
    wait_for(file, || {
        let text = fs::read_to_string(node.dir().join(file)).unwrap_or_default();
        text.split_once('\n').map(|(line, _)| line.to_owned()).ok_or_else(String::new)
    })
}

fn wait_for_end(id: &str) {
    wait_for("the end of the command's child", || match fs::read_to_string(format!("/proc/{id}/stat")) {
        Ok(stat) if !stat.contains(") Z ") => Err(stat),
        _ => Ok(()),
    });
}

/// Starts `gossipctl WORDS "$SCRIPT"` in the foreground of a new terminal. Its stdin is the keyboard.
fn at_terminal(node: &Node, words: &str, script: &str) -> Running {
    // Tests that were started in the background inherit an ignored SIGINT.
    let mut terminal = command("env");
    terminal.args(["--default-signal=INT", "script"]);
    terminal.args(["-qec", &format!("exec {GOSSIPCTL} {words} \"$SCRIPT\""), "/dev/null"]);
    terminal.env("SHELL", "/bin/sh").env("SCRIPT", script).env("GOSSIPD_SOCKET", node.socket());
    Running(terminal.current_dir(node.dir()).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap())
}

fn press(terminal: &mut Running, keys: &str) {
    terminal.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
}

#[test]
#[ignore = "needs setsid"]
fn check_that_times_out_or_whose_gossipctl_stops_leaves_no_process() {
    if !has_programs(&["setsid"]) {
        return;
    }
    for limit in ["500ms", "1h"] {
        let node = member();
        // Without the terminal that the tests may have.
        let mut add = command("setsid");
        add.args([GOSSIPCTL, "endpoint", "add", "web", "--port", "80", "--check-timeout", limit, "--check-command"]);
        let add = Running::start(add.arg(HANGS).env("GOSSIPD_SOCKET", node.socket()).current_dir(node.dir()));
        let stop = || kill(Pid::from_raw(add.0.id().try_into().unwrap()), Signal::SIGTERM).unwrap();

        let child = first_line(&node, "ids");
        if limit == "1h" {
            stop();
        }
        wait_for_end(&child);
    }
}

#[test]
#[ignore = "needs script"]
fn command_that_times_out_at_a_terminal_leaves_no_process() {
    if !has_programs(&["script"]) {
        return;
    }
    for words in [
        "endpoint add web --port 80 --check-timeout 500ms --check-command",
        "render --template hosts --output out --exec-timeout 500ms --exec",
    ] {
        let node = member();
        let _terminal = at_terminal(&node, words, HANGS);
        wait_for_end(&first_line(&node, "ids"));
    }
}

#[test]
#[ignore = "needs script"]
fn command_at_a_terminal_gets_the_answer_to_its_prompt_and_ctrl_c() {
    if !has_programs(&["script"]) {
        return;
    }
    for words in [
        "endpoint add web --port 80 --check-timeout 1h --check-command",
        "render --template hosts --output out --once --exec",
    ] {
        let node = member();
        let mut terminal = at_terminal(&node, words, &format!("head -n 1 </dev/tty >answer; {HANGS}"));
        press(&mut terminal, "secret\n");
        assert_eq!(first_line(&node, "answer"), "secret");

        let child = first_line(&node, "ids");
        press(&mut terminal, "\x03");
        wait_for_end(&child);
    }
}

#[test]
fn check_that_passes_keeps_what_it_has_started_in_the_background() {
    let node = member();
    let check = "test -e ids || { (until test -e go; do sleep 0.1; done; echo alive >said) & touch ids; }";
    let mut add = node.ctl_command(&["endpoint", "add", "web", "--port", "80", "--check-command", check]);
    let _add = Running::start(add.current_dir(node.dir()));
    wait_for_output(&node, &["endpoint", "ls", "--usable"], "web");
    fs::write(node.dir().join("go"), "").unwrap();
    assert_eq!(first_line(&node, "said"), "alive");
}
