//! Wall-clock times and durations as the API, the disk and the log write them.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gossipd_client::api::{Problem, ProblemKind};

/// Milliseconds since the Unix epoch. A clock before 1970 counts as 1970.
pub(super) fn unix_ms(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// A long wait, divided by `GOSSIPD_TEST_SPEEDUP`. Only tests set that variable.
pub(super) fn shortened(wait: Duration) -> Duration {
    let divisor = std::env::var("GOSSIPD_TEST_SPEEDUP").ok().and_then(|text| text.parse().ok());
    divisor.and_then(|divisor| wait.checked_div(divisor)).unwrap_or(wait)
}

/// RFC 3339 in UTC, with milliseconds.
pub(super) fn rfc3339(unix_ms: u64) -> String {
    // The last millisecond of the year 9999; later times have no RFC 3339 text.
    const LAST_MS: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms.min(LAST_MS))).to_string()
}

/// Parses the duration in field `key` of a request. `expected` completes the error message: `up to 10m, such as 30s`.
///
/// # Errors
/// `bad-request` if `text` is not a duration in `range`.
pub(super) fn parse_duration(
    key: &str,
    text: &str,
    range: RangeInclusive<Duration>,
    expected: &str,
) -> Result<Duration, Problem> {
    humantime::parse_duration(text)
        .ok()
        .filter(|duration| range.contains(duration))
        .ok_or_else(|| ProblemKind::BadRequest.problem(format!("{key} {text:?}: expected a duration {expected}")))
}

#[cfg(test)]
mod tests {
    use gossipd_client::api::parse_time;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn written_time_is_read_again_in_each_zone(ms in 86_400_000..253_402_000_000_000_u64, east in -1_439..1_440_i64) {
            let offset = format!("{}{:02}:{:02}", if east < 0 { '-' } else { '+' }, east.abs() / 60, east.abs() % 60);
            let local = rfc3339(ms.saturating_add_signed(east * 60_000)).replace('Z', &offset);
            prop_assert_eq!(parse_time(&local).map(unix_ms), Some(ms), "{}", local);
        }

        #[test]
        fn time_in_utc_is_read_as_humantime_reads_it(
            text in "(19[7-9]|2[01][0-9])[0-9]-[01][0-9]-[0-3][0-9][T ][0-2][0-9]:[0-6][0-9]:[0-6][0-9](\\.[0-9]{1,9})?(Z|\\+00:00)?",
        ) {
            prop_assert_eq!(parse_time(&text), humantime::parse_rfc3339_weak(&text).ok());
        }
    }

    #[test]
    fn durations_outside_the_range_are_refused_with_the_key() {
        let parse =
            |text| parse_duration("wait", text, Duration::ZERO..=Duration::from_secs(600), "up to 10m, such as 30s");
        assert_eq!(parse("10m").unwrap(), Duration::from_secs(600));
        for text in ["601s", "soon", "", "-1s"] {
            let detail = parse(text).unwrap_err().detail;
            assert_eq!(detail, format!("wait {text:?}: expected a duration up to 10m, such as 30s"));
        }
    }
}
