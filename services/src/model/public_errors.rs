//! The errors of tasks are in their records, in findings and in alerts, which users with read access see. But the Docker Engine quotes what
//! it has refused, such as the options of a volume with their password.

use std::cmp::Reverse;
use std::ops::Range;

use gossipd_core::reserved::hidden::{HIDDEN, hide_values};
use serde_json::Value;

use super::json::{field, list, path, text};

/// Shorter texts would also be found in the words of the engine.
const SECRET_CHARS_MIN: usize = 4;

/// An error without the values that a spec hides from readers. `specs`: the spec as it is stored, and with its templates expanded.
///
/// The name of the program stays, as the most frequent error is about it. It ends at `=` or white space: `PGPASSWORD=x psql` is a common mistake.
pub(crate) fn public_error(error: &str, specs: &[&Value]) -> String {
    let command = specs.first().map_or("", |spec| first_word(spec));
    let name_end = command.char_indices().find(|(_, letter)| *letter == '=' || letter.is_whitespace());
    let (program, rest) = name_end.map_or((command, ""), |(at, letter)| command.split_at(at + letter.len_utf8()));

    let values: Vec<_> = specs.iter().flat_map(|spec| hide_values(&mut (*spec).clone())).collect();
    let mut secrets: Vec<_> =
        values.iter().filter(|value| *value != command).flat_map(|value| parts(value)).chain(parts(rest)).collect();
    secrets
        .retain(|secret| secret.len() >= SECRET_CHARS_MIN && ![command, program, program.trim_end()].contains(secret));
    secrets.sort_unstable();
    secrets.dedup();

    let mut hidden = Vec::new();
    for read in [Letters::as_written, Letters::unquoted] {
        let letters = read(error);
        for secret in &secrets {
            hidden.extend(letters.find(&read(secret).text, 0));
        }
        if !rest.is_empty() {
            hidden.extend(letters.find(&read(command).text, read(program).text.len()));
        }
    }
    replace(error, hidden)
}

/// The word that the engine takes for the program.
fn first_word(spec: &Value) -> &str {
    let container = path(spec, "TaskTemplate.ContainerSpec");
    ["Command", "Args"].into_iter().find_map(|name| list(field(container, name)).first()).map_or("", text)
}

/// A value, and the parts of it that an error may quote alone: its lines, the options of a mount, and what follows a `=`.
fn parts(value: &str) -> impl Iterator<Item = &str> {
    let options = value.split(',').filter(|option| option.contains('='));
    let whole = [value].into_iter().chain(value.lines().map(str::trim)).chain(options);
    whole.flat_map(|part| [part, part.split_once('=').map_or("", |(_, value)| value)])
}

/// Puts one [`HIDDEN`] in the place of each group of ranges that overlap.
fn replace(error: &str, mut hidden: Vec<Range<usize>>) -> String {
    hidden.sort_by_key(|range| (range.start, Reverse(range.end)));
    let mut public = String::new();
    let mut done = 0;
    for range in hidden {
        if range.start > done || public.is_empty() {
            public.extend([error.get(done..range.start).unwrap_or_default(), HIDDEN]);
        }
        done = done.max(range.end);
    }
    public + error.get(done..).unwrap_or_default()
}

/// One reading of a text.
#[derive(Default)]
struct Letters {
    text: String,
    /// For each byte of `text`, the bytes of the original text that its letter stands for.
    origins: Vec<Range<usize>>,
}

impl Letters {
    fn push(&mut self, letter: char, origin: Range<usize>) {
        self.text.push(letter);
        self.origins.resize(self.text.len(), origin);
    }

    fn as_written(text: &str) -> Self {
        let mut letters = Self::default();
        for (at, letter) in text.char_indices() {
            letters.push(letter, at..at + letter.len_utf8());
        }
        letters
    }

    /// Without the escapes of Go and JSON. Each program between the kernel and the agent may quote an error again, so backslashes do not count.
    fn unquoted(text: &str) -> Self {
        let mut letters = Self::default();
        let mut rest = text;
        while let Some((letter, after)) = first_unquoted(rest) {
            let letter = if letter.is_whitespace() { ' ' } else { letter };
            letters.push(letter, text.len() - rest.len()..text.len() - after.len());
            rest = after;
        }
        letters
    }

    /// Where a secret is in the original text, without its first `kept` bytes. Leaves parts of longer words alone: the argument `serve` is not in "server".
    fn find(&self, secret: &str, kept: usize) -> Vec<Range<usize>> {
        let is_word = |letter: Option<char>| letter.is_some_and(char::is_alphanumeric);
        let origin = |(start, _): (usize, char)| {
            let (before, from) = self.text.split_at_checked(start)?;
            let after = from.strip_prefix(secret)?;
            let is_part = is_word(before.chars().next_back()) && is_word(secret.chars().next())
                || is_word(secret.chars().next_back()) && is_word(after.chars().next());
            let origins = self.origins.get(start + kept..start + secret.len())?;
            (!is_part).then_some(origins.first()?.start..origins.last()?.end)
        };
        self.text.char_indices().filter_map(origin).collect()
    }
}

/// The first letter of a text, which may be an escape, and the rest.
fn first_unquoted(text: &str) -> Option<(char, &str)> {
    let mut letters = text.trim_start_matches('\\').chars();
    let first = letters.next()?;
    let rest = letters.as_str();
    let coded = |digits| {
        let (code, rest) = rest.split_at_checked(digits)?;
        Some((char::from_u32(u32::from_str_radix(code, 16).ok()?)?, rest))
    };
    let escaped = match first {
        _ if !text.starts_with('\\') => None,
        'a' => Some(('\x07', rest)),
        'b' => Some(('\x08', rest)),
        'f' | 'n' | 'r' | 't' | 'v' => Some((' ', rest)),
        'x' => coded(2),
        'u' => coded(4),
        'U' => coded(8),
        _ => None,
    };
    escaped.or(Some((first, rest)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn spec(container: &Value) -> Value {
        json!({ "TaskTemplate": { "ContainerSpec": container } })
    }

    fn mounts(options: &Value) -> Value {
        json!([{ "Type": "volume", "VolumeOptions": { "DriverConfig": { "Options": options } } }])
    }

    #[test]
    fn error_keeps_its_cause_and_loses_the_values_of_its_spec() {
        let options = json!({ "type": "cifs", "device": "//nas/horse", "o": "addr=nas,ro,password=staple" });
        for (container, error, expected) in [
            (
                json!({ "Mounts": mounts(&options) }),
                "mount //nas/horse:/data, data: addr=10.0.0.5,password=staple: permission denied",
                "mount (hidden):/data, data: addr=10.0.0.5,(hidden): permission denied",
            ),
            (
                json!({ "Args": ["psql -W \"horse\""] }),
                r#"exec: "psql -W \"horse\"": not found"#,
                r#"exec: "psql (hidden)": not found"#,
            ),
            (json!({ "Args": ["/missing", "serve"] }), r#"server: exec: "/missing""#, r#"server: exec: "/missing""#),
            (
                json!({ "Env": ["=horse"] }),
                "invalid environment variable: =horse",
                "invalid environment variable: (hidden)",
            ),
            (
                json!({ "Args": ["PGPASSWORD=x/y", "psql"] }),
                r#"exec: "PGPASSWORD=x/y": stat PGPASSWORD=x/y: not found"#,
                r#"exec: "PGPASSWORD=(hidden)": stat PGPASSWORD=(hidden): not found"#,
            ),
            (
                json!({ "Command": ["migrate\nlogin\thorse\n"] }),
                r#"exec: \"migrate\\nlogin\\thorse\\n\": not found"#,
                r#"exec: \"migrate\\n(hidden)\": not found"#,
            ),
        ] {
            assert_eq!(public_error(error, &[&spec(&container)]), expected);
        }
    }

    #[test]
    fn error_loses_the_values_of_expanded_templates() {
        let [stored, expanded] = ["{{.Task.Slot}}", "1"]
            .map(|slot| spec(&json!({ "Mounts": mounts(&json!({ "o": format!("key=horse{slot}") })) })));
        assert_eq!(public_error("data: key=horse1: denied", &[&stored, &expanded]), "data: (hidden): denied");
    }

    /// As `strconv.Quote` of Go.
    fn quoted(text: &str) -> String {
        let escape = |letter: char| match letter {
            '\n' | '\t' | '\r' | '"' | '\\' => letter.escape_default().to_string(),
            '\x07' => r"\a".to_owned(),
            '\x1b' => r"\x1b".to_owned(),
            '\u{a0}' => r"\u00a0".to_owned(),
            _ => letter.to_string(),
        };
        format!("\"{}\"", text.chars().map(escape).collect::<String>())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

        /// Each value has digits, and the words of the engine have none.
        #[test]
        fn no_hidden_value_appears_in_a_public_error(
            value in "([nux =,'\"\\\\\n\t\r\x07\x1b\u{a0}ü$/<]{0,3}[0-9]{1,3}){4,5}[n\\\\\"\n]?",
            place in 0..9,
            quotings in prop::collection::vec(any::<bool>(), 0..4),
        ) {
            let named = format!("KEY={value}");
            let (container, told) = match place {
                0 => (json!({ "Env": [named] }), named),
                1 => (json!({ "Env": [named] }), value),
                2 => (json!({ "Args": [named, "psql"] }), named),
                3 => (json!({ "Command": [format!("KEY\n{value}")] }), format!("KEY\n{value}")),
                4 => (json!({ "Command": ["psql"], "Args": [value] }), value),
                5 => (json!({ "Healthcheck": { "Test": ["CMD-SHELL", value] } }), value),
                6 => (json!({ "Mounts": mounts(&json!({ "device": value })) }), value),
                7 => (json!({ "Mounts": mounts(&json!({ "o": named })) }), named),
                _ => (json!({ "LogDriver": { "Options": { "token": value } } }), value),
            };
            let quote = |text: String, is_json: &bool| if *is_json { json!(text).to_string() } else { quoted(&text) };
            let error = format!("exec: {}: not found", quotings.iter().fold(told, quote));

            let public = public_error(&error, &[&spec(&container)]);
            prop_assert!(!public.contains(|letter: char| letter.is_ascii_digit()), "{public}");
            prop_assert!(public.starts_with("exec: ") && public.ends_with(": not found"), "{public}");
            prop_assert!(public.contains("KEY") || !matches!(place, 2 | 3), "{public}");
        }
    }
}
