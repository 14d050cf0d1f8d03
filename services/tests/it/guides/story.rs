//! Reads the steps of a page, types its commands, and compares what they print with the page.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Host, wait_for};

/// Hosts are counted from 0.
pub(super) enum Step {
    /// `<!-- event: swarm3 boots -->`
    Boot(usize),
    /// `<!-- event: swarm3 loses power -->`
    PowerCut(usize),
    /// A block whose first line is a comment with its path. The value is a command that writes the file.
    File(String),
    Command(Command),
}

/// A line with a prompt, and the lines below it.
pub(super) struct Command {
    pub host: usize,
    pub line: String,
    shown: Vec<String>,
}

fn host(number: &str) -> usize {
    number.parse::<usize>().unwrap() - 1
}

fn event(text: &str) -> Step {
    match text.split_once(" -->").unwrap().0.split_once(' ').unwrap() {
        (number, "boots") => Step::Boot(host(number)),
        (number, "loses power") => Step::PowerCut(host(number)),
        (_, other) => panic!("unknown event: {other}"),
    }
}

fn commands(block: &str) -> Vec<Command> {
    let mut all: Vec<Command> = Vec::new();
    for line in block.replace("\\\n", "").lines() {
        let as_root = line.strip_prefix("root@swarm").and_then(|rest| rest.split_once(":~# "));
        match as_root.or_else(|| Some(("1", line.strip_prefix("$ ")?))) {
            Some((number, line)) => all.push(Command { host: host(number), line: line.to_owned(), shown: Vec::new() }),
            None => all.last_mut().unwrap().shown.push(line.to_owned()),
        }
    }
    all
}

fn file(text: &str) -> Step {
    let path = text.lines().next().unwrap().strip_prefix("# ").unwrap();
    Step::File(format!("cat >{path} <<'end'\n{text}end"))
}

pub(super) fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for part in page.split("```") {
        match part.split_once('\n') {
            Some(("console", block)) => steps.extend(commands(block).into_iter().map(Step::Command)),
            Some(("yaml" | "toml", text)) => steps.push(file(text)),
            Some(("dockerfile" | "crontab" | "sh" | "python" | "ini" | "nginx", text)) if text.starts_with("# ") => {
                steps.push(file(text))
            }
            _ => steps.extend(part.split("<!-- event: swarm").skip(1).map(event)),
        }
    }
    assert!(steps.iter().any(|step| matches!(step, Step::Command(_))), "no command in: {page}");
    steps
}

/// The first block of code in this language.
pub(super) fn block<'a>(page: &'a str, language: &str) -> &'a str {
    page.split("```").find_map(|part| part.strip_prefix(language)?.strip_prefix('\n')).unwrap()
}

/// A line without what differs between runs: the widths of columns, the slot of a task, and which of the first two nodes runs it.
fn normalised(line: &str) -> String {
    let line = Vec::from_iter(line.split_whitespace()).join(" ");
    match line.split_once(' ') {
        Some((task, rest)) if task.starts_with("web.") => format!("web {}", rest.replace("swarm2", "swarm1")),
        _ => line,
    }
}

/// `…` stands for any text.
fn fits(shown: &str, line: &str) -> bool {
    let Some((start, rest)) = shown.split_once('…') else { return shown == line };
    let ends_well = |line: &str| (0..=line.len()).filter_map(|at| line.get(at..)).any(|end| fits(rest, end));
    line.strip_prefix(start).is_some_and(ends_well)
}

/// Runs a script in the folder of a host, with its programs. `Err`: the script has failed.
pub(super) fn run(host: &Host, script: &str) -> Result<String, String> {
    fs::write(host.dir.join("typed"), script).unwrap();
    let (dir, programs) = (host.dir.display(), host.program(""));
    host.namespace.sh(&format!("cd {dir}; env -i HOME={dir} PATH={programs}:\"$PATH\" timeout 180 sh -e typed 2>&1"))
}

/// A root shell on a machine.
pub(super) trait Terminal {
    /// Runs a script in the home folder, and returns all that it prints. `Err`: the script has failed.
    fn run(&self, script: &str) -> Result<String, String>;
}

impl Terminal for Host {
    fn run(&self, script: &str) -> Result<String, String> {
        run(self, script)
    }
}

impl Command {
    /// Each line of the page needs a printed line of its own.
    fn compare(&self, output: &str) -> Result<(), String> {
        let mut printed: Vec<_> = output.lines().map(normalised).collect();
        for shown in self.shown.iter().map(|line| normalised(line)).filter(|line| line != "…") {
            let found = printed.iter().position(|line| fits(&shown, line));
            printed.remove(found.ok_or_else(|| format!("no line {shown:?} in:\n{output}"))?);
        }
        Ok(())
    }

    /// The command has to succeed at once. Returns its output.
    fn type_once(&self, terminal: &impl Terminal) -> String {
        let result = terminal.run(&self.line).and_then(|output| self.compare(&output).map(|()| output));
        result.unwrap_or_else(|error| panic!("{}: {error}", self.line))
    }

    /// Types a line with `install.sh`. `token`: the join token, which the first such line prints, and the later lines use.
    pub(super) fn install(mut self, terminal: &impl Terminal, token: &mut String) {
        // The script prints the token, and asks for it, at a terminal only.
        self.line = format!("echo {token} | script -qec '{}' /dev/null", self.line);
        let output = self.type_once(terminal);
        if let Some(printed) = output.split_whitespace().find(|word| word.starts_with("GDTKN-1-")) {
            printed.clone_into(token);
        }
    }

    /// A command with output is repeated until the cluster has caught up, as a reader would repeat it.
    pub(super) fn type_in(&self, terminal: &impl Terminal) {
        if self.shown.is_empty() {
            return drop(self.type_once(terminal));
        }
        wait_for(&self.line, || {
            let (Ok(output) | Err(output)) = terminal.run(&self.line);
            self.compare(&output).inspect_err(|_| sleep(Duration::from_millis(200)))
        });
    }
}

#[test]
fn output_that_differs_from_the_page_is_found() {
    let command = commands("$ ps\n…\nweb.1  swarm1 up …\nweb.2  swarm2 up …\n3").remove(0);
    let output = "NAME\nweb.2 swarm1 up 5 s\nweb.3 swarm2 up 6 s\n3";
    assert_eq!(command.compare(output), Ok(()));
    for (right, wrong) in [("swarm2", "swarm3"), ("up 6", "down 6"), ("\n3", "\n13"), ("\n3", "\n31")] {
        assert!(command.compare(&output.replace(right, wrong)).is_err(), "{wrong}");
    }
}
