//! Priorities for systemd's journal, as in sd-daemon(3): a line begins with `<4>`, and the journal stores the rest.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::LazyLock;

/// Child processes inherit `JOURNAL_STREAM` although their output may go elsewhere, so its device and inode are compared.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let own = || io::stderr().as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
    std::env::var("JOURNAL_STREAM")
        .is_ok_and(|named| own().is_ok_and(|own| named == format!("{}:{}", own.dev(), own.ino())))
});

/// Writes whole lines to standard error, with their priority if that is the journal. `level` is a word of `tracing`, such as `WARN`.
///
/// # Errors
/// The system's error.
pub fn write(level: &str, lines: &str) -> io::Result<()> {
    let marked = IS_JOURNAL.then(|| with_priority(level, lines));
    io::stderr().write_all(marked.as_deref().unwrap_or(lines).as_bytes())
}

fn with_priority(level: &str, lines: &str) -> String {
    let priority = match level {
        "ERROR" => "<3>",
        "WARN" => "<4>",
        "INFO" => "<6>",
        _ => "<7>",
    };
    lines.split_inclusive('\n').flat_map(|line| [priority, line]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_of_a_message_gets_the_priority_of_its_level() {
        assert_eq!(with_priority("WARN", "a\n<0>b\n"), "<4>a\n<4><0>b\n");
        assert_eq!(
            ["ERROR", "INFO", "DEBUG", "TRACE"].map(|level| with_priority(level, "a")),
            ["<3>a", "<6>a", "<7>a", "<7>a"]
        );
    }
}
