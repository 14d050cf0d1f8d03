//! Helps new users to find a command: the groups of `--help`, and hints for commands that are easy to guess wrongly.

use clap::Command;

/// The everyday commands come first. Each command that is not hidden is in one group.
const GROUPS: [(&str, &str); 6] = [
    ("Everyday commands", "status members endpoint node render"),
    ("Watch and diagnose", "doctor history watch ui notify"),
    ("Form a cluster", "init join join-token leave prepare"),
    ("Secure and back up", "backup ca update unlock unlock-key"),
    ("For your own programs", "network metadata register ask answer consul"),
    ("About gossipctl", "version completions"),
];

/// The template of the top-level help, with the commands in groups.
pub(crate) fn help_template(cli: &Command) -> String {
    let mut groups = String::new();
    for (title, names) in GROUPS {
        groups.push_str(&format!("\n{title}:\n"));
        for command in names.split(' ').filter_map(|name| cli.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            groups.push_str(&format!("  {:12} {about}\n", command.get_name()));
        }
    }
    // clap adds this command later.
    groups.push_str("  help         Print this message or the help of a command\n");
    format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{groups}\nOptions:\n{{options}}{{after-help}}")
}

/// The command that a refused line probably means. `words` are its arguments.
pub(crate) fn hint(words: &[String]) -> Option<&'static str> {
    let mut words = words.iter().map(String::as_str);
    let first = loop {
        match words.next()? {
            "--socket" => _ = words.next(),
            word if word.starts_with('-') => {}
            word => break word,
        }
    };
    Some(match first {
        "services" | "service" | "catalog" => "to list all services, run 'gossipctl endpoint services'",
        "drain" => "to drain a node, run 'gossipctl node drain NODE'",
        "activate" => "to end a drain, run 'gossipctl node activate NODE'",
        "disable" => "to take a service out of use, run 'gossipctl endpoint disable --service SERVICE'",
        "enable" => "to bring a service back, run 'gossipctl endpoint enable --service SERVICE'",
        "register" if words.any(|word| word == "-p" || word.starts_with("--port")) => {
            "to register a service, run 'gossipctl endpoint add SERVICE --port PORT'; a register is a stored value"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_command_is_in_one_group() {
        let cli = Cli::command();
        let mut visible: Vec<_> =
            cli.get_subcommands().filter(|one| !one.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
    }
}
