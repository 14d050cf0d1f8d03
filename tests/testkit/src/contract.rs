//! The bytes that the daemon and the services agent exchange. The tests of both programs read them from `contract.txt`.

/// The bytes with this name.
pub fn line(name: &str) -> &'static str {
    let found = include_str!("contract.txt").lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    found.unwrap_or_else(|| panic!("contract.txt has no line {name:?}"))
}
