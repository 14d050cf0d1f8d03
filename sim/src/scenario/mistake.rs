//! Errors in scenario files: a message, the position in the file, and the nearest valid word.

use serde::de::DeserializeOwned;
use toml::Value;
use toml::de::{DeTable, DeValue};

/// Words that differ in more characters than this are not suggested.
const DISTANCE_MAX: usize = 3;

/// An error in a scenario file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mistake {
    /// Keys and indices from the top of the file to the wrong value.
    path: Vec<String>,
    message: String,
}

impl From<String> for Mistake {
    fn from(message: String) -> Self {
        Self { path: Vec::new(), message }
    }
}

impl From<&str> for Mistake {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl Mistake {
    /// The same error, seen from the table or list that contains the value as `step`.
    pub(super) fn within(mut self, step: impl ToString) -> Self {
        self.path.insert(0, step.to_string());
        self
    }

    /// The message without its position.
    pub(super) fn message(&self) -> &str {
        &self.message
    }

    /// The line of the error in `text`, from 1. If the value is not in the file, it is the line of the closest table.
    /// Values of `variant` take precedence.
    pub(super) fn line(&self, text: &str, variant: &str) -> Option<usize> {
        let of_variant: Vec<_> =
            ["variants", variant].map(str::to_owned).into_iter().chain(self.path.clone()).collect();
        let (found, depth) = offset(text, &of_variant)?;
        let (offset, _) = if depth > 2 { (found, depth) } else { offset(text, &self.path)? };
        Some(1 + text.get(..offset)?.matches('\n').count())
    }
}

/// The offset of the value at `path`, or of its closest table, and the number of steps that exist.
fn offset(text: &str, path: &[String]) -> Option<(usize, usize)> {
    let document = DeTable::parse(text).ok()?;
    let (mut at, mut depth) = (0, 0);
    let mut value = &DeValue::Table(document.into_inner());
    for step in path {
        let next = match value {
            DeValue::Table(table) => {
                let entry = table.iter().find(|(key, _)| key.get_ref() == step);
                entry.map(|(key, value)| (key.span().start, value.get_ref()))
            }
            DeValue::Array(list) => {
                let item = step.parse().ok().and_then(|index: usize| list.get(index));
                item.map(|item| (item.span().start, item.get_ref()))
            }
            _ => None,
        };
        let Some(next) = next else { break };
        (at, value) = next;
        depth += 1;
    }
    Some((at, depth))
}

/// Converts a TOML value.
///
/// # Errors
/// The first field with a wrong name, type or word.
pub(super) fn deserialize<T: DeserializeOwned>(value: Value) -> Result<T, Mistake> {
    serde_path_to_error::deserialize(value).map_err(|error| {
        let mut path: Vec<String> = error
            .path()
            .iter()
            .filter_map(|segment| match segment {
                serde_path_to_error::Segment::Map { key } => Some(key.clone()),
                serde_path_to_error::Segment::Seq { index } => Some(index.to_string()),
                _ => None,
            })
            .collect();
        let message = error.into_inner().to_string();
        let message = in_words(message.lines().next().unwrap_or_default());
        // The path of an unknown field ends at the table that contains it.
        let message = message.as_str();
        if let Some(field) = message.strip_prefix("unknown field `").and_then(|rest| rest.split('`').next())
            && path.last().is_none_or(|last| last != field)
        {
            path.push(field.to_owned());
        }
        Mistake { path, message: shortened(message) }
    })
}

/// Replaces the names of Rust types.
fn in_words(message: &str) -> String {
    let words = [
        ("expected u64", "expected a whole number, from 0"),
        ("expected u32", "expected a whole number, from 0"),
        ("expected usize", "expected a whole number, from 0"),
        ("expected i64", "expected a whole number"),
        (
            "invalid type: map, expected a sequence",
            "expected a list: write this section with two brackets, such as [[event]]",
        ),
        ("expected a sequence", "expected a list, such as [\"one\", \"two\"]"),
        ("expected a map", "expected a table, such as { paris = 25 }"),
    ];
    words.iter().fold(message.to_owned(), |message, (from, to)| message.replace(from, to))
}

/// Replaces the list of all expected words by the nearest one, if a word is near.
fn shortened(message: &str) -> String {
    let words: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    match words.split_first() {
        Some((wrong, expected)) if message.starts_with("unknown ") => {
            let end = message.find(", expected").unwrap_or(message.len());
            let near = nearest(wrong, expected.iter().copied());
            near.map_or_else(
                || message.to_owned(),
                |near| format!("{}; did you mean `{near}`?", message.get(..end).unwrap_or(message)),
            )
        }
        _ => message.to_owned(),
    }
}

/// The word that is most similar to `wrong`.
pub(super) fn nearest<'a>(wrong: &str, words: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance = |word: &str| strsim::damerau_levenshtein(&wrong.to_lowercase(), &word.to_lowercase());
    let near = words.into_iter().map(|word| (distance(word), word)).min_by_key(|(distance, _)| *distance)?;
    (near.0 <= DISTANCE_MAX.min(wrong.chars().count().div_ceil(2))).then_some(near.1)
}

/// "there is no `wrong`", and either the nearest word or all `words`.
pub(super) fn unknown<'a>(what: &str, wrong: &str, words: impl IntoIterator<Item = &'a str> + Clone) -> String {
    unknown_among(what, wrong, words, &[])
}

/// The same. `unlisted` words are suggested, too, but not listed.
pub(super) fn unknown_among<'a>(
    what: &str,
    wrong: &str,
    words: impl IntoIterator<Item = &'a str> + Clone,
    unlisted: &'a [String],
) -> String {
    match nearest(wrong, words.clone().into_iter().chain(unlisted.iter().map(String::as_str))) {
        Some(near) => format!("there is no {what} `{wrong}`; did you mean `{near}`?"),
        None => {
            let all: Vec<_> = words.into_iter().map(|word| format!("`{word}`")).collect();
            format!("there is no {what} `{wrong}`; expected one of {}", all.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "seconds = 9\n\n[[event]]\nkind = \"crash\"\n\n[[event]]\nkind = \"cut\"\nfrom = [\n  1,\n  \"x\",\n]\n\
                        [variants.big]\nseconds = 90\n";

    #[test]
    fn position_of_a_value_is_its_line() {
        let line = |path: &[&str], variant| {
            let path = path.iter().map(|step| (*step).to_owned()).collect();
            Mistake { path, message: String::new() }.line(FILE, variant)
        };
        assert_eq!(line(&["seconds"], ""), Some(1));
        assert_eq!(line(&["seconds"], "big"), Some(13));
        assert_eq!(line(&["event", "0", "kind"], "big"), Some(4));
        assert_eq!(line(&["event", "1", "from", "1"], ""), Some(10));
        assert_eq!(line(&["event", "1", "missing"], ""), Some(6));
    }

    #[test]
    fn similar_word_is_suggested() {
        assert_eq!(nearest("hsots", ["hosts", "kind"]), Some("hosts"));
        assert_eq!(nearest("x", ["hosts", "kind"]), None);
        let message = "unknown field `hsots`, expected one of `kind`, `hosts`";
        assert_eq!(shortened(message), "unknown field `hsots`; did you mean `hosts`?");
        assert_eq!(unknown("region", "zzzzzz", ["a", "b"]), "there is no region `zzzzzz`; expected one of `a`, `b`");
    }
}
