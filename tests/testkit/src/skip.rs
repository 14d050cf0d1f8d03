//! Skips tests that cannot run on this machine. The test program ends with one line that counts them, and says what they need.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, Mutex};
use std::thread;

/// The test library runs no code after the last test. This script prints the last line of its input, which ends with this process.
const LAST_LINE: &str = r#"while IFS= read -r line; do last=$line; done; printf '%s\n' "$last" >&2"#;

#[derive(Default)]
struct Skipped {
    tests: BTreeSet<String>,
    /// A reason `not installed: dig, nginx` is a key with two values.
    reasons: BTreeMap<String, BTreeSet<String>>,
}

impl Skipped {
    fn add(&mut self, test: &str, reason: &str) {
        self.tests.insert(test.to_owned());
        let (kind, names) = reason.split_once(": ").unwrap_or((reason, ""));
        let names = names.split(", ").filter(|name| !name.is_empty()).map(str::to_owned);
        self.reasons.entry(kind.to_owned()).or_default().extend(names);
    }

    fn line(&self) -> String {
        let reasons = self.reasons.iter().map(|(kind, names)| match Vec::from_iter(names.clone()).join(", ") {
            names if names.is_empty() => kind.clone(),
            names => format!("{kind}: {names}"),
        });
        format!(
            "tests that were skipped, though listed as ok: {} ({})",
            self.tests.len(),
            Vec::from_iter(reasons).join("; ")
        )
    }
}

/// Reports that the current test cannot run on this machine, and why.
///
/// With `GOSSIPD_TEST_REQUIRE=all`, as in `.ci/run`, the test fails instead.
pub fn skip(reason: &str) {
    static ALL: LazyLock<Mutex<(Skipped, Child)>> = LazyLock::new(|| {
        let printer = Command::new("sh").args(["-c", LAST_LINE]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        Mutex::new((Skipped::default(), printer.unwrap()))
    });
    assert!(
        std::env::var("GOSSIPD_TEST_REQUIRE").as_deref() != Ok("all"),
        "GOSSIPD_TEST_REQUIRE=all, but this test cannot run: {reason}"
    );
    // The test library runs each test in a thread with the test's name.
    let test = thread::current().name().unwrap_or("a test").to_owned();
    let (skipped, printer) = &mut *ALL.lock().unwrap();
    skipped.add(&test, reason);
    writeln!(printer.stdin.as_ref().unwrap(), "{}", skipped.line()).unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "run by the next test"]
    fn test_without_its_tools() {
        ["not installed: nginx, dig", "needs root", "not installed: dig"].into_iter().for_each(skip);
    }

    #[test]
    fn program_with_a_skipped_test_ends_with_one_line_about_all_needs() {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args(["--ignored", "test_without_its_tools"]);
        let output = program.env_remove("GOSSIPD_TEST_REQUIRE").output().unwrap();
        let line = "tests that were skipped, though listed as ok: 1 (needs root; not installed: dig, nginx)\n";
        assert_eq!(String::from_utf8(output.stderr).unwrap(), line);
    }
}
