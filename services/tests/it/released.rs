//! What users of released versions rely on: options and tables of `gossipctl service`. `tests/released` has the texts.

use std::process::Command;

use serde_json::Value;
use testkit::released::recorded::{groups, is_before, latest, lost, read, versions};
use testkit::released::{fake, help};

use crate::cluster::AGENT;

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn commands_and_options_of_released_versions_are_still_there() {
    let version = latest();
    let mut count = 0;
    for (name, old) in help::recorded(&version) {
        let Some(words) = name.strip_prefix("gossipctl-service") else { continue };
        let new = run(Command::new(AGENT).args(words.split_whitespace()).arg("--help").env("COLUMNS", "100"));
        assert_eq!(help::lost(&old, &new), [""; 0], "{name}");
        count += 1;
    }
    assert!(count > 5);
}

#[test]
fn tables_of_released_versions_are_the_same() {
    for version in versions() {
        let daemon = fake::daemon(&version);
        let text = read(&version, "output.txt");
        let mut count = 0;
        for part in text.split("$ gossipctl-service ").skip(1) {
            let (command, old) = part.split_once('\n').unwrap();
            let new = run(Command::new(AGENT).arg("--socket").arg(daemon.path()).args(command.split(' ')));
            // Before 0.3.0, names led to the tasks, whatever mode was shown. And the index of a version had another value, which
            // JavaScript did not read exactly.
            let (old, mut changing) = if is_before(&version, "0.3.0") {
                (old.replace(r#""Mode": "vip""#, r#""Mode": "dnsrr""#), vec!["Index"])
            } else {
                (old.to_owned(), Vec::new())
            };
            if is_before(&version, "0.11.0") {
                // They showed a computed order, which clients then stored.
                changing.push("Order");
            }
            match serde_json::from_str::<Value>(&old) {
                Ok(old) => {
                    assert_eq!(lost(&old, &serde_json::from_str(&new).unwrap(), &changing), [""; 0], "{command}")
                }
                Err(_) => assert_eq!(new.trim_end(), old.trim_end(), "{command}"),
            }
            count += 1;
        }
        assert!(count > 2);
    }
}

#[test]
fn table_of_volumes_begins_with_the_released_columns() {
    let cells = |row: &str| -> Vec<String> {
        row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).map(str::to_owned).collect()
    };
    for group in groups() {
        let daemon = fake::daemon(&group);
        let new = run(Command::new(AGENT).arg("--socket").arg(daemon.path()).args(["volume", "ls"]));
        let text = read(&group, "output.txt");
        let old = text.strip_prefix("$ gossipctl-service volume ls\n").unwrap();
        assert!(old.lines().count() >= 5 && new.lines().count() == old.lines().count(), "{new}");
        for (old, new) in old.lines().zip(new.lines()) {
            assert!(cells(new).starts_with(&cells(old)), "was: {old}\nis:  {new}");
        }
    }
}
