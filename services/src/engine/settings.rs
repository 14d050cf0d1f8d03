//! What the operator has told the Docker Engine about names: in its command line, or in `daemon.json`. Its API does not tell.

use std::net::IpAddr;

use serde_json::Value;

/// The file that the engine reads without the option `--config-file`.
const DEFAULT_FILE: &str = "/etc/docker/daemon.json";

/// What containers get unless they want something else. For an empty list, they get that of the host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) servers: Vec<IpAddr>,
    pub(crate) search: Vec<String>,
    pub(crate) options: Vec<String>,
}

/// The values of an option in a command line whose words end with a zero byte.
fn values<'a>(command_line: &'a str, option: &str) -> Vec<&'a str> {
    let (mut words, mut found) = (command_line.split('\0'), Vec::new());
    while let Some(word) = words.next() {
        match word.strip_prefix(option) {
            Some("") => found.extend(words.next()),
            Some(rest) => found.extend(rest.strip_prefix('=')),
            None => {}
        }
    }
    found
}

impl Settings {
    /// `read` returns the bytes of a file. The engine refuses to start with a setting in both places.
    pub(crate) fn parse(command_line: &str, read: impl FnOnce(&str) -> Vec<u8>) -> Self {
        let path = values(command_line, "--config-file").pop().unwrap_or(DEFAULT_FILE);
        let file: Value = serde_json::from_slice(&read(path)).unwrap_or_default();
        let list = |option: &str, key: &str| -> Vec<String> {
            let stored = file.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
            values(command_line, option).into_iter().chain(stored).map(str::to_owned).collect()
        };
        let servers = list("--dns", "dns");
        let servers = servers.iter().flat_map(|text| text.split(',')).filter_map(|text| text.trim().parse().ok());
        Self {
            servers: servers.collect(),
            search: list("--dns-search", "dns-search"),
            options: list("--dns-opt", "dns-opts"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "tests")]

    use serde_json::json;

    use super::*;
    use crate::random::numbers;

    #[test]
    fn without_the_option_the_default_file_is_read_and_servers_may_have_commas() {
        let found = Settings::parse("dockerd\0--dns=10.0.0.1,fd00::1\0--dns\0", |path| {
            assert_eq!(path, "/etc/docker/daemon.json");
            br#"{"dns-opts": ["ndots:1", 7], "dns-search": "no list"}"#.to_vec()
        });
        let servers: Vec<_> = found.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.1", "fd00::1"]);
        assert_eq!((found.options, found.search), (vec!["ndots:1".to_owned()], vec![]));
    }

    #[test]
    fn any_settings_are_read_from_either_place_and_any_text_is_survived() {
        let mut random = numbers(1);
        for _ in 0..500 {
            let (mut line, mut file) = ("dockerd\0--config-file\0own.json\0".to_owned(), json!({}));
            let mut addresses = || Vec::from_iter((0..random(3)).map(|_| IpAddr::from(random(u32::MAX).to_be_bytes())));
            let texts = |all: &[IpAddr]| Vec::from_iter(all.iter().map(ToString::to_string));
            let expected = Settings { servers: addresses(), search: texts(&addresses()), options: texts(&addresses()) };
            for (option, key, all) in [
                ("--dns", "dns", &texts(&expected.servers)),
                ("--dns-search", "dns-search", &expected.search),
                ("--dns-opt", "dns-opts", &expected.options),
            ] {
                match ["=", "\0"].get(random(3) as usize) {
                    Some(between) => {
                        line.extend(all.iter().map(|value| format!("{option}{between}{value}\0--debug\0")))
                    }
                    None => file[key] = json!(all),
                }
            }
            let read = |path: &str| if path == "own.json" { file.to_string().into_bytes() } else { Vec::new() };
            assert_eq!(Settings::parse(&line, read), expected, "{line:?} {file}");
            let damaged = line.chars().map(|c| ['=', '\0', ',', 'é'].get(random(40) as usize).copied().unwrap_or(c));
            let damaged: String = damaged.collect();
            assert!(Settings::parse(&damaged, |_| damaged.clone().into_bytes()).options.len() <= 6);
        }
    }
}
