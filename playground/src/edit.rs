//! Changes the events in the text of a scenario file. Its comments stay.

use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, value};

fn parse(text: &str) -> Result<DocumentMut, String> {
    text.parse().map_err(|error: toml_edit::TomlError| error.to_string())
}

/// The events of a file, also if it has them as an inline list.
pub(crate) fn events(text: &str) -> ArrayOfTables {
    parse(text).map(|mut file| take_events(&mut file)).unwrap_or_default()
}

fn take_events(file: &mut DocumentMut) -> ArrayOfTables {
    file.remove("event").and_then(|item| item.into_array_of_tables().ok()).unwrap_or_default()
}

fn with_events(text: &str, change: impl FnOnce(&mut ArrayOfTables) -> Option<()>) -> Result<String, String> {
    let mut file = parse(text)?;
    let mut events = take_events(&mut file);
    change(&mut events).ok_or("The file has no such event.")?;
    file.insert("event", Item::ArrayOfTables(events));
    Ok(file.to_string())
}

pub(crate) fn add(text: &str, fields: &str, at_ms: u32) -> Result<String, String> {
    let mut event = Table::new();
    event.extend(parse(fields)?.iter().map(|(key, item)| (key, item.clone())));
    event.insert("at_ms", value(i64::from(at_ms)));
    with_events(text, |events| {
        events.push(event);
        Some(())
    })
}

pub(crate) fn end(text: &str, number: usize, until_ms: u32) -> Result<String, String> {
    with_events(text, |events| {
        let event = events.get_mut(number)?;
        let for_ms = i64::from(until_ms) - event.get("at_ms")?.as_integer()?;
        event.insert("for_ms", value(for_ms));
        Some(())
    })
}

pub(crate) fn remove(text: &str, number: usize) -> Result<String, String> {
    with_events(text, |events| (number < events.len()).then(|| drop(events.remove(number))))
}

/// Whether the file says when all faults end. Otherwise they end with its last event.
pub(crate) fn has_fixed_end(text: &str) -> bool {
    parse(text).is_ok_and(|file| file.get("recovery").and_then(|recovery| recovery.get("at_ms")).is_some())
}
