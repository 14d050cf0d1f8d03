//! The manual has each option of the Docker client: whether it works, is refused, or differs. A scenario compares those
//! that work with a Docker Swarm.

use std::process::Command;

use crate::cluster::unmet_requirement;
use crate::skip::skip;

const MANUAL: &str = include_str!("../../../docs/swarm-differences.md");
const RESULTS: &str = include_str!("beside_swarm/swarm.txt");
const EFFECTS: &str = include_str!("beside_swarm/effects.txt");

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

/// The headings of a file, each with the text below it.
fn sections(file: &str) -> impl Iterator<Item = (&str, &str)> {
    file.split("\n## ").skip(1).map(|section| section.split_once('\n').unwrap())
}

/// The options of `docker service`, `node` or `stack` whose effect a result of a Swarm has.
fn compared(kind: &str) -> Vec<&'static str> {
    let mut options = Vec::new();
    for (heading, lines) in sections(EFFECTS) {
        let Some(scenario) = heading.strip_prefix(&format!("{kind}: ")) else { continue };
        let (_, result) = sections(RESULTS).find(|(name, _)| *name == scenario).unwrap();
        for (names, effect) in lines.lines().filter_map(|line| line.split_once(' ')) {
            assert!(result.contains(effect), "--{names}: the result of {scenario} lacks {effect}");
            options.extend(names.split(','));
        }
    }
    options
}

#[test]
fn options_that_work_as_in_a_docker_swarm_have_their_effect_in_a_recorded_result() {
    if let Some(reason) = unmet_requirement(&["docker --version"]) {
        return skip(&reason);
    }
    // The rows of other options say what differs.
    let differs = |name: &str| {
        let rows = MANUAL.lines().filter(|line| line.starts_with('|') && !line.starts_with("| as in Docker Swarm"));
        rows.into_iter().any(|row| row.contains(&format!("`--{name}`")))
    };
    for command in ["service create", "service update", "node update", "stack deploy"] {
        let compared = compared(command.split(' ').next().unwrap());
        let missing = options(command)
            .into_iter()
            .filter(|option| !compared.contains(&option.as_str()) && !names(command, option).any(differs));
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
