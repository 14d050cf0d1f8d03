//! `gossipctl NAME` runs the program `gossipctl-NAME` from `PATH`, as git and cargo do.
//!
//! A new built-in command must not take the name of a user's program. So the program comes first, except for [`FIXED`].

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use clap::Command;

use crate::output::{Exit, Failure};

/// The commands that no program replaces. The list never grows.
const FIXED: &str = "backup ca completions doctor endpoint generate help init join join-token leave members metadata \
    network node render status ui version watch";
/// The variable with names, separated by commas, for which the built-in command runs.
const BUILT_IN: &str = "GOSSIPCTL_BUILTIN";

/// A command line that may be meant for a program.
#[derive(Debug, PartialEq, Eq)]
struct Call {
    name: String,
    arguments: Vec<OsString>,
    socket: PathBuf,
}

impl Call {
    /// `None`: the line has no command, a fixed command, or a name that is not a plain file name.
    fn parse(cli: &Command, line: impl Iterator<Item = OsString>) -> Option<Self> {
        let options = Command::new("gossipctl").args(cli.get_arguments().cloned()).allow_external_subcommands(true);
        let mut matches = options.try_get_matches_from(line).ok()?;
        let socket = matches.remove_one("socket")?;
        let (mut name, mut arguments) = matches.remove_subcommand()?;
        let mut arguments: Vec<OsString> = arguments.remove_many("").into_iter().flatten().collect();
        if name == "help" && arguments.first().is_some_and(|topic| cli.find_subcommand(topic).is_none()) {
            name = arguments.remove(0).into_string().ok()?;
            arguments.push("--help".into());
        }
        let is_free = !name.contains('/') && !FIXED.split(' ').any(|fixed| fixed == name);
        is_free.then_some(Self { name, arguments, socket })
    }
}

/// The files with this name in the folders of `PATH`.
fn in_path(name: &str) -> impl Iterator<Item = Metadata> {
    let folders: Vec<_> = env::var_os("PATH").iter().flat_map(env::split_paths).collect();
    folders.into_iter().filter_map(move |folder| folder.join(name).metadata().ok())
}

/// Whether a folder of `PATH` has an executable file with this name.
fn is_installed(program: &str) -> bool {
    in_path(program).any(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// The section of the help that lists the installed programs; empty if there is no such program.
pub(crate) fn help(cli: &Command) -> String {
    let path = env::var_os("PATH").unwrap_or_default();
    let files = env::split_paths(&path).filter_map(|folder| folder.read_dir().ok()).flatten().flatten();
    let names: BTreeSet<_> =
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("gossipctl-")?.to_owned())).collect();
    let line = |name: &String| match name.as_str() {
        "service" => format!("  {name:12} Manage services of containers and their volumes\n"),
        _ => format!("  {name:12} Run gossipctl-{name}\n"),
    };
    let further =
        names.iter().filter(|name| cli.find_subcommand(name).is_none() && is_installed(&format!("gossipctl-{name}")));
    let lines: String = further.map(line).collect();
    if lines.is_empty() { lines } else { format!("Installed commands:\n{lines}\n") }
}

/// Replaces this process by the program that its arguments name. Returns `None` if there is no such program.
pub(crate) fn run(cli: &Command) -> Option<Failure> {
    let Call { name, arguments, socket } = Call::parse(cli, env::args_os())?;
    let program = format!("gossipctl-{name}");
    let mut process = std::process::Command::new(&program);
    if cli.find_subcommand(&name).is_some() {
        let built_in = env::var(BUILT_IN).unwrap_or_default();
        if built_in.split(',').any(|listed| listed == name) || !is_installed(&program) {
            return None;
        }
        // The program may wrap the command whose name it has.
        process.env(BUILT_IN, if built_in.is_empty() { name } else { format!("{built_in},{name}") });
    }
    let error = process.args(arguments).env("GOSSIPD_SOCKET", socket).exec();
    // The search also fails with "permission denied" if `PATH` has a folder that this user may not enter.
    let is_there = error.kind() != io::ErrorKind::NotFound && in_path(&program).next().is_some();
    is_there.then(|| Failure::new(Exit::Failed, format!("cannot run {program}: {error}")))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn program_gets_its_arguments_and_the_socket() {
        let words = |line: &str| line.split_whitespace().map(OsString::from).collect::<Vec<_>>();
        let parse = |line: &str| Call::parse(&Cli::command(), words(line).into_iter());
        let call = |name: &str| Some(Call { name: name.to_owned(), arguments: words("-n 3"), socket: "/s".into() });
        assert_eq!(parse("gossipctl --socket /s top -n 3"), call("top"));
        assert_eq!(parse("gossipctl --socket=/s history -n 3"), call("history"));
        assert_eq!(parse("gossipctl top -n 3").map(|call| call.name), Some("top".to_owned()));
        for line in ["gossipctl node frob", "gossipctl ../x", "gossipctl --version", "gossipctl help ask", "gossipctl"]
        {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
