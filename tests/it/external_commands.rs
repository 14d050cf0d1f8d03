//! Programs `gossipctl-NAME` of users, beside the built-in commands.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use crate::harness::{Output, command, is_root};

const GOSSIPCTL: &str = env!("CARGO_BIN_EXE_gossipctl");
const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The commands that the output of `gossipctl --help` lists.
fn commands(help: &str) -> Vec<&str> {
    let lines = help.lines().take_while(|line| *line != "Options:");
    lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).filter(|name| !name.is_empty()).collect()
}

/// What `gossipctl NAME --help` prints beside a program of this name, which calls the same command.
fn beside_program(name: &str, mode: u32, variables: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join(format!("gossipctl-{name}"));
    // A process of its own writes the file: a child of another test could inherit it while it is open, which prevents its start.
    let script = format!("#!/bin/sh\necho mine\n{GOSSIPCTL} {name} \"$@\"\n");
    Output::of(command("sh").args(["-c", "printf %s \"$0\" >\"$1\"", &script]).arg(&program)).ok();
    fs::set_permissions(&program, fs::Permissions::from_mode(mode)).unwrap();
    let arguments = [name, if name == "help" { "init" } else { "--help" }];
    Output::of(command(GOSSIPCTL).args(arguments).env("PATH", dir.path()).envs(variables.iter().copied())).ok()
}

#[test]
#[ignore = "slow"]
fn program_of_a_user_comes_before_each_command_that_is_newer_than_0_3_0() {
    let help = Output::of(command(GOSSIPCTL).arg("--help")).ok();
    let fixed = "backup ca completions doctor endpoint generate help init join join-token leave members metadata \
        network node render status ui version watch";
    let (old, new): (Vec<_>, Vec<_>) =
        commands(&help).into_iter().partition(|name| fixed.split(' ').any(|old| old == *name));
    assert!(old.contains(&"members") && new.contains(&"history"), "{old:?} {new:?}");
    for name in old {
        assert!(!beside_program(name, 0o755, &[]).contains("mine\n"), "{name}");
    }
    for name in new {
        let built_in = beside_program(name, 0o644, &[]);
        assert!(built_in.contains(&format!("Usage: gossipctl {name}")), "{built_in}");
        assert_eq!(beside_program(name, 0o755, &[]), format!("mine\n{built_in}"));
    }
}

#[test]
fn packaged_units_run_the_built_in_commands() {
    let mut checked = 0;
    for unit in fs::read_dir(Path::new(ROOT).join("deploy/systemd")).unwrap() {
        let text = fs::read_to_string(unit.unwrap().path()).unwrap_or_default();
        let settings = text.lines().filter_map(|line| line.strip_prefix("Environment=")?.split_once('='));
        let variables: Vec<_> = settings.collect();
        for name in text.lines().filter_map(|line| line.split_once("=/usr/bin/gossipctl ")?.1.split(' ').next()) {
            assert!(!beside_program(name, 0o755, &variables).contains("mine\n"), "{name}");
            checked += 1;
        }
    }
    assert!(checked >= 3, "{checked}");
}

#[test]
fn help_lists_installed_programs_and_shows_their_help() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"printf '#!/bin/sh\necho "mine: $*"\n' >gossipctl-top; chmod +x gossipctl-top; : >gossipctl-text"#;
    Output::of(command("sh").args(["-ec", script]).current_dir(dir.path())).ok();
    let run = |line: &str| Output::of(command(GOSSIPCTL).args(line.split(' ')).env("PATH", dir.path()));
    for line in ["--help", "-h", "help"] {
        assert!(run(line).ok().contains("Installed commands:\n  top          Run gossipctl-top\n\n"), "{line}");
    }
    assert_eq!(run("help top nodes").ok(), "mine: nodes --help\n");
    run("help missing").fails(2, &["missing"]);
}

#[test]
fn mistyped_command_gets_its_tip_although_path_has_a_closed_folder() {
    let dir = tempfile::tempdir().unwrap();
    // The folder of the build may be closed to other users.
    let script = "chmod 755 .; mkdir -m 600 closed; : >gossipctl-text; install \"$0\" .";
    Output::of(command("sh").args(["-ec", script, GOSSIPCTL]).current_dir(dir.path())).ok();
    let run = |name: &str| {
        let mut gossipctl = command(dir.path().join("gossipctl"));
        gossipctl.arg(name).env("PATH", format!("{0}/closed:{0}", dir.path().display()));
        if is_root() {
            gossipctl.uid(65534);
        }
        Output::of(&mut gossipctl)
    };
    run("memebrs").fails(2, &["'members'"]);
    run("text").fails(1, &["cannot run gossipctl-text: Permission denied"]);
}
