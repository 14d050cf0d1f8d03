//! Times in requests.

use std::time::SystemTime;

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

/// Parses a time of RFC 3339, such as `2026-11-23T03:00:00.5+01:00`. `None`: the text is no time.
///
/// The seconds, or the whole time of day, may be missing. An offset may also be `+0100` or `+01`, and the name of its zone may
/// follow in brackets. A time without an offset is in UTC. A leap second counts as the second before it.
pub fn parse_time(text: &str) -> Option<SystemTime> {
    let pieces = Pieces::parse(text.trim()).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset,
        // The name of a zone does not tell its offset.
        None if pieces.time_zone_annotation().is_some() => return None,
        None => Offset::UTC,
    };
    let time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    SystemTime::try_from(offset.to_timestamp(time).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn each_form_of_a_time_has_its_offset() {
        let noon_ms = 1_709_208_000_000;
        for (text, more_ms) in [
            ("2024-02-29T12:00:00Z", 0),
            ("2024-02-29t12:00:00z", 0),
            ("2024-02-29 12:00:00", 0),
            ("2024-02-29 12:00", 0),
            ("2024-03-01", 43_200_000),
            ("2024-02-29T12:00:00Z[UTC]\n", 0),
            ("2024-02-29T12:00:00-00:00", 0),
            ("2024-02-29T12:00:60Z", 59_000),
            ("2024-02-29T13:00:00.25+01:00", 250),
            ("2024-02-29 17:30:00.250000000+0530", 250),
            ("2024-02-29 07:00:00.25-05", 250),
            ("2024-03-01T02:00+14:00[Pacific/Kiritimati]", 0),
        ] {
            assert_eq!(parse_time(text), Some(UNIX_EPOCH + Duration::from_millis(noon_ms + more_ms)), "{text}");
        }
        assert_eq!(parse_time("1969-12-31T23:59:59.5Z"), Some(UNIX_EPOCH - Duration::from_millis(500)));
    }

    #[test]
    fn text_with_a_wrong_or_unknown_part_is_refused() {
        let dates =
            ["", "2100-02-29", "2026-13-01", "2026-00-01", "2026-01-00", "2026-+1-01", "2026-01-01Z", "202é-01-01"];
        let times = ["24:00", "12:00:61", "12:00:00.5+01:xx", "12:00+26:00", "12:00+01:", "12:00 CET", "12:00[CET]"];
        for text in dates.map(str::to_owned).into_iter().chain(times.map(|time| format!("2026-01-01T{time}"))) {
            assert_eq!(parse_time(&text), None, "{text}");
        }
    }
}
