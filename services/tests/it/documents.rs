//! The manual has each option of the Docker client: whether it works, is refused, or differs. A scenario compares those
//! that work with a Docker Swarm.

use std::process::Command;

use crate::cluster::unmet_requirement;
use crate::skip::skip;

const MANUAL: &str = include_str!("../../../docs/swarm-differences.md");
const SCENARIOS: [&str; 5] = [
    include_str!("beside_swarm/jobs.rs"),
    include_str!("beside_swarm/network.rs"),
    include_str!("beside_swarm/options.rs"),
    include_str!("beside_swarm/tasks.rs"),
    include_str!("beside_swarm/updates.rs"),
];

/// The options that Docker's client lists for a command.
fn options(command: &str) -> Vec<String> {
    let help = Command::new("docker").args(command.split(' ')).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let options = help.lines().filter_map(|line| {
        // "  -d, --detach", or "      --name string". Descriptions go on further to the right.
        let line = Some(line.trim_start()).filter(|text| line.len() - text.len() <= 6)?;
        line.strip_prefix("--").or_else(|| line.get(2..)?.strip_prefix(", --"))?.split(' ').next()
    });
    let options: Vec<_> = options.map(str::to_owned).collect();
    assert!(options.len() >= 4, "{help}");
    options
}

/// The names under which the manual may have an option of a command: "--config" stands for "--config-add", too.
fn names<'a>(command: &str, option: &'a str) -> impl Iterator<Item = &'a str> {
    let changes = ["-add", "-rm"].into_iter().filter_map(|end| option.strip_suffix(end));
    std::iter::once(option).chain(changes.filter(move |_| command == "service update"))
}

#[test]
fn manual_lists_every_option_of_the_docker_client() {
    if let Some(reason) = unmet_requirement(&["docker --version"]) {
        return skip(&reason);
    }
    for command in ["service create", "service update", "swarm init", "swarm update", "node update", "network create"] {
        let is_listed = |option: &String| names(command, option).any(|name| MANUAL.contains(&format!("`--{name}`")));
        let missing: Vec<_> = options(command).into_iter().filter(|option| !is_listed(option)).collect();
        assert!(missing.is_empty(), "docker {command}: {missing:?}");
    }
}

#[test]
fn options_that_work_as_in_a_docker_swarm_are_compared_with_one() {
    if let Some(reason) = unmet_requirement(&["docker --version"]) {
        return skip(&reason);
    }
    let is_used = |option: &str| {
        let option = format!("--{option}");
        let mut uses = SCENARIOS.iter().flat_map(|source| source.split(&option).skip(1));
        uses.any(|rest| rest.starts_with([' ', '=', '"', '\n']))
    };
    // The rows of other options say what differs.
    let differs = |name: &str| {
        let rows = MANUAL.lines().filter(|line| line.starts_with('|') && !line.starts_with("| as in Docker Swarm"));
        rows.into_iter().any(|row| row.contains(&format!("`--{name}`")))
    };
    for command in ["service create", "service update", "node update", "stack deploy"] {
        let missing =
            options(command).into_iter().filter(|option| !is_used(option) && !names(command, option).any(differs));
        let missing: Vec<_> = missing.collect();
        assert!(missing.is_empty(), "docker {command}: {missing:?}");
    }
}

#[test]
fn manual_lists_every_option_of_the_agent() {
    let help = Command::new(crate::cluster::AGENT).args(["agent", "--help"]).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let options: Vec<_> = help.lines().filter_map(|line| line.strip_prefix("      --")?.split(' ').next()).collect();
    assert!(options.len() > 10, "{help}");
    for option in options {
        assert!(include_str!("../../../docs/agent.md").contains(&format!("`--{option}`")), "--{option}");
    }
}
