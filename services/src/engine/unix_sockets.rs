//! The kernel's table of Unix sockets, `/proc/net/unix`.

/// The flags of a socket that listens.
const LISTENS: &str = "00010000";

/// The sockets that listen at a path: their numbers, and the paths.
pub(crate) fn listening(table: &str) -> impl Iterator<Item = (u64, &str)> {
    table.lines().filter_map(|line| {
        // A path may have spaces, and no column before it has a slash.
        let (columns, path) = line.split_at_checked(line.find(" /")? + 1)?;
        let mut columns = columns.split_whitespace();
        let (flags, number) = (columns.nth(3)?, columns.nth(2)?.parse().ok()?);
        (flags == LISTENS).then_some((number, path))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "tests")]

    use super::*;
    use crate::random::numbers;

    #[test]
    fn only_sockets_that_listen_at_a_path_are_found_and_any_text_is_survived() {
        let mut random = numbers(1);
        for _ in 0..500 {
            let (mut table, mut expected) = ("Num RefCount Protocol Flags Type St Inode Path\n".to_owned(), Vec::new());
            for _ in 0..random(8) {
                let (number, flags) = (u64::from(random(200_000)), ["00000000", LISTENS][random(2) as usize]);
                let path = ["/run/docker.sock", "/run/a /b", "@/abstract", ""][random(4) as usize];
                table += &format!("0000000000000000: 00000002 00000000 {flags} 0001 01 {number:5} {path}\n");
                expected.extend((flags == LISTENS && path.starts_with('/')).then_some((number, path)));
            }
            assert_eq!(Vec::from_iter(listening(&table)), expected, "{table}");
            let damaged = table.chars().map(|c| [' ', '/', '\n', 'é'].get(random(60) as usize).copied().unwrap_or(c));
            assert!(listening(&damaged.collect::<String>()).all(|(_, path)| path.starts_with('/')));
        }
    }
}
