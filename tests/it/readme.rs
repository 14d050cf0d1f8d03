//! The README's examples for `gossipd dev` print what the README shows.
//!
//! `sim/tests/it/export.rs` runs its example of the simulator, and `.ci/machines` its commands for whole machines.

use std::fs;
use std::process::Command;

use gossipd::api::DEFAULT_PORT;
use tempfile::TempDir;

use crate::dev::Dev;
use crate::harness::{Output, command, present_programs, wait_for};
use crate::sandbox::has_programs;

fn readme() -> String {
    fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/README.md")).unwrap()
}

/// A command, and the lines below it.
struct Example {
    line: String,
    shown: String,
}

/// The commands of the block that has this text.
fn examples(text: &str) -> Vec<Example> {
    let readme = readme();
    let mut blocks = readme.split("```").filter_map(|part| part.strip_prefix("console"));
    let block = blocks.find(|block| block.contains(text)).unwrap().replace("\\\n", "");
    let example = |part: &str| {
        let (line, shown) = part.split_once('\n').unwrap_or((part, ""));
        Example { line: line.to_owned(), shown: shown.to_owned() }
    };
    block.split("\n$ ").skip(1).map(example).collect()
}

/// Compares without what differs between runs: the order of nodes, the widths of columns, the port, and the ends of words with `…`.
fn compare(shown: &str, printed: &str) -> Result<(), String> {
    let shown = shown.replace(&format!(":{DEFAULT_PORT}"), ":…");
    let word_fits =
        |(shown, word): (&str, &str)| shown.strip_suffix('…').map_or(shown == word, |start| word.starts_with(start));
    let fits = |shown: &str, line: &str| {
        shown.split_whitespace().count() == line.split_whitespace().count()
            && shown.split_whitespace().zip(line.split_whitespace()).all(word_fits)
    };

    let has_all = shown.lines().all(|shown| printed.lines().any(|line| fits(shown, line)));
    if has_all && shown.lines().count() == printed.lines().count() { Ok(()) } else { Err(printed.to_owned()) }
}

/// A reader's second terminal, beside `gossipd dev`.
struct Terminal {
    _dev: Dev,
    /// What `gossipd dev` has printed.
    hints: String,
    dir: TempDir,
}

impl Terminal {
    fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let dev = Dev::start(dir.path(), &["--port", "0"]);
        let hints = dev.wait_for_output("Ctrl-C stops all nodes");
        Self { _dev: dev, hints, dir }
    }

    /// For a command with `…`, the command that `gossipd dev` has printed in full.
    fn in_full<'a>(&'a self, line: &'a str) -> &'a str {
        let without_comment = line.split(" #").next().unwrap().trim_end();
        let Some((start, end)) = without_comment.split_once('…') else { return line };
        self.hints.lines().find(|hint| hint.contains(start) && hint.ends_with(end)).unwrap()
    }

    fn shell(&self, line: &str) -> Command {
        let export = self.in_full("export GOSSIPD_SOCKET=…");
        let mut shell = command("sh");
        shell.env("PROGRAMS", present_programs());
        shell.args(["-ec", &format!("PATH=$PROGRAMS:$PATH\n{export}\n{}", self.in_full(line))]);
        shell
    }

    /// Repeats each command until the cluster has caught up, as a reader would.
    fn type_in(&self, examples: &[Example]) {
        assert!(!examples.is_empty());
        for Example { line, shown } in examples {
            let print = || Output::of(&mut self.shell(line)).ok();
            if shown.is_empty() {
                print();
            } else {
                wait_for(line, || compare(shown, &print()));
            }
        }
    }

    /// Types the examples up to the list of members, but for the look-ups, which need `dig`.
    fn kill_and_drain(&self) {
        let mut discovery = examples("kill -9");
        discovery.retain(|example| !example.line.starts_with("dig "));
        self.type_in(&discovery);
        self.type_in(&examples("gossipctl members"));
    }
}

#[test]
#[ignore = "needs dig"]
fn name_loses_the_address_of_a_killed_node_as_in_the_readme() {
    if has_programs(&["dig"]) {
        Terminal::open().type_in(&examples("kill -9"));
    }
}

#[test]
fn members_after_a_kill_and_a_drain_are_listed_as_in_the_readme() {
    Terminal::open().kill_and_drain();
}

#[test]
#[ignore = "needs curl and jq"]
fn subscriber_of_the_readme_prints_the_members_and_then_the_change() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    let terminal = Terminal::open();
    terminal.kill_and_drain();

    let Example { line, shown } = examples("/v1/watch").remove(0);
    let (members, change) = shown.trim_end().rsplit_once('\n').unwrap();
    let path = terminal.dir.path().join("printed");
    let file = fs::File::create(&path).unwrap();
    let mut subscriber = terminal.shell(&line).stderr(file.try_clone().unwrap()).stdout(file).spawn().unwrap();
    // On a busy machine, suspicions can add lines.
    let wait_for_line = |line: &str| {
        wait_for(line, || {
            let printed = fs::read_to_string(&path).unwrap();
            if printed.lines().any(|printed| printed == line) { Ok(()) } else { Err(printed) }
        });
    };
    for member in members.lines() {
        wait_for_line(member);
    }

    let readme = readme();
    let activate = readme.split('`').find(|quoted| quoted.starts_with("gossipctl node activate")).unwrap();
    Output::of(&mut terminal.shell(activate)).ok();
    wait_for_line(change);

    // The stream ends with its daemon.
    drop(terminal);
    subscriber.wait().unwrap();
}
