//! Times in requests.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY_S: i64 = 86_400;
/// From the begin of the year 0 to the Unix epoch.
const EPOCH_DAYS: i64 = 719_528;

/// Parses a time of RFC 3339, such as `2026-11-23T03:00:00.5+01:00`. `None`: the text is no time.
///
/// The seconds, or the whole time of day, may be missing. An offset may also be `+0100` or `+01`, and the name of its zone may
/// follow in brackets. A time without an offset is in UTC. A leap second counts as the second before it.
pub fn parse_time(text: &str) -> Option<SystemTime> {
    let mut rest = Rest(text.trim());
    let mut seconds = rest.days()? * DAY_S;
    let mut nanos = 0;
    if rest.skip(&['T', 't', ' ']) {
        seconds += rest.number(2, 23)? * 3_600 + rest.after(':')?.number(2, 59)? * 60;
        if rest.skip(&[':']) {
            seconds += rest.number(2, 60)?.min(59);
            nanos = rest.nanos();
        }
        seconds -= rest.offset_s()?;
    }
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let time = if seconds < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
    time.filter(|_| rest.0.is_empty())?.checked_add(Duration::from_nanos(nanos))
}

/// The text that is not read yet.
struct Rest<'a>(&'a str);

impl Rest<'_> {
    fn skip(&mut self, one_of: &[char]) -> bool {
        self.0.strip_prefix(one_of).map(|rest| self.0 = rest).is_some()
    }

    fn after(&mut self, separator: char) -> Option<&mut Self> {
        self.skip(&[separator]).then_some(self)
    }

    fn number(&mut self, length: usize, max: i64) -> Option<i64> {
        let (digits, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        digits.parse().ok().filter(|number| *number <= max && digits.bytes().all(|byte| byte.is_ascii_digit()))
    }

    /// A date, in days since the Unix epoch.
    fn days(&mut self) -> Option<i64> {
        let year = self.number(4, 9_999)?;
        let month = usize::try_from(self.after('-')?.number(2, 12)?).ok()?.checked_sub(1)?;
        let leap_days_before = |year: i64| (year + 3) / 4 - (year + 99) / 100 + (year + 399) / 400;
        let february = 28 + leap_days_before(year + 1) - leap_days_before(year);
        let months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
        let day = self.after('-')?.number(2, *months.get(month)?).filter(|day| *day > 0)?;
        Some(year * 365 + leap_days_before(year) + months.iter().take(month).sum::<i64>() + day - 1 - EPOCH_DAYS)
    }

    /// A fraction of a second, if there is one.
    fn nanos(&mut self) -> u64 {
        if !self.skip(&['.']) {
            return 0;
        }
        let digits = self.0.bytes().take_while(u8::is_ascii_digit).chain(std::iter::repeat(b'0'));
        self.0 = self.0.trim_start_matches(|letter: char| letter.is_ascii_digit());
        digits.take(9).fold(0, |nanos, digit| nanos * 10 + u64::from(digit - b'0'))
    }

    /// Seconds east of UTC.
    fn offset_s(&mut self) -> Option<i64> {
        let sign = if self.0.starts_with('-') { -1 } else { 1 };
        let offset = if self.skip(&['+', '-']) {
            let hours = self.number(2, 23)?;
            let has_minutes = self.skip(&[':']) || self.0.starts_with(|letter: char| letter.is_ascii_digit());
            sign * (hours * 60 + if has_minutes { self.number(2, 59)? } else { 0 }) * 60
        } else if self.skip(&['Z', 'z']) {
            0
        } else {
            return Some(0);
        };
        if self.skip(&['[']) {
            self.0 = self.0.split_once(']')?.1;
        }
        Some(offset)
    }
}

#[cfg(test)]
mod tests {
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
            ("2024-02-29T12:00:00.Z", 0),
            ("2024-02-29T12:00:00Z[UTC]\n", 0),
            ("2024-02-29T12:00:00-00:00", 0),
            ("2024-02-29T12:00:60Z", 59_000),
            ("2024-02-29T13:00:00.25+01:00", 250),
            ("2024-02-29 17:30:00.250000000999+0530", 250),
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
        let times =
            ["24:00", "12", "12:00:61", "12:00:00.5+01:xx", "12:00+24:00", "12:00+01:", "12:00 CET", "12:00[CET]"];
        for text in dates.map(str::to_owned).into_iter().chain(times.map(|time| format!("2026-01-01T{time}"))) {
            assert_eq!(parse_time(&text), None, "{text}");
        }
    }
}
