//! Times as text (RFC 3339): reads every valid spelling, and writes the one in UTC.
//!
//! `time` reads, because `humantime` refuses offsets. `humantime` writes, because its fractions have
//! a fixed width, so that the texts sort as the times do.

use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The last second that the format can express.
const END_OF_YEAR_9999: Duration = Duration::from_secs(253_402_300_799);

/// Reads a time. A fraction is cut to nanoseconds, and a leap second is the last nanosecond before
/// it.
///
/// # Errors
/// Names the part that is malformed or out of range.
pub fn parse(text: &str) -> Result<OffsetDateTime, time::error::Parse> {
    OffsetDateTime::parse(text, &Rfc3339)
}

/// Reads a time as the duration since 1970, which is zero for an earlier time.
///
/// # Errors
/// As [`parse`].
pub fn parse_since_1970(text: &str) -> Result<Duration, time::error::Parse> {
    let since = parse(text)? - OffsetDateTime::UNIX_EPOCH;
    Ok(since.max(time::Duration::ZERO).unsigned_abs())
}

/// Writes seconds since 1970, as in `2026-11-22T14:05:04Z`.
#[must_use]
pub fn format_seconds(since_1970: i64) -> String {
    let since = Duration::from_secs(since_1970.max(0).cast_unsigned());
    humantime::format_rfc3339_seconds(writable(since)).to_string()
}

/// Writes a time with three digits of a fraction. It does not allocate, for the lines of a log.
#[must_use]
pub fn format_millis(time: SystemTime) -> impl Display {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    humantime::format_rfc3339_millis(writable(since))
}

/// Writes a duration since 1970 with nine digits of a fraction.
#[must_use]
pub fn format_nanos(since_1970: Duration) -> String {
    humantime::format_rfc3339_nanos(writable(since_1970)).to_string()
}

/// `humantime` fails on a later time, which a certificate or a token may have.
fn writable(since_1970: Duration) -> SystemTime {
    UNIX_EPOCH + since_1970.min(END_OF_YEAR_9999)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: u64 = 3339;
    const DAY_S: i64 = 86_400;

    /// Spells a time in UTC as a clock in a random zone shows it, without fraction and zone.
    /// Returns that and the zone.
    fn in_random_zone(random: &mut fastrand::Rng, utc_s: i64) -> (String, String) {
        let minutes = random.i64(0..24 * 60);
        let offset = format!("{:02}:{:02}", minutes / 60, minutes % 60);
        let (ahead_s, zone) = match random.u8(..6) {
            0 => (0, "Z".to_owned()),
            1 => (0, "z".to_owned()),
            2 => (0, "+00:00".to_owned()),
            3 => (0, "-00:00".to_owned()),
            4 => (minutes * 60, format!("+{offset}")),
            _ => (-minutes * 60, format!("-{offset}")),
        };

        let separator = ["T", "t", " "][random.usize(..3)];
        let local = format_seconds(utc_s + ahead_s).replace('T', separator);
        (local.replace('Z', ""), zone)
    }

    /// Returns a fraction of up to 30 digits, and its value in nanoseconds.
    fn random_fraction(random: &mut fastrand::Rng) -> (String, u32) {
        let digits: String = (0..random.usize(..=30)).map(|_| random.digit(10)).collect();
        let nanos = format!("{digits:0<9}")[..9].parse().unwrap();
        let point = if digits.is_empty() { "" } else { "." };
        (format!("{point}{digits}"), nanos)
    }

    #[test]
    fn every_spelling_of_a_time_is_read() {
        let mut random = fastrand::Rng::with_seed(SEED);
        let last_s = END_OF_YEAR_9999.as_secs().cast_signed() - DAY_S;
        for _ in 0..20_000 {
            let utc_s = random.i64(DAY_S..last_s);
            let (local, zone) = in_random_zone(&mut random, utc_s);
            let (fraction, nanos) = random_fraction(&mut random);

            let text = format!("{local}{fraction}{zone}");
            let expected = Duration::new(utc_s.cast_unsigned(), nanos);
            assert_eq!(parse_since_1970(&text), Ok(expected), "{text}");
            assert_eq!(parse_since_1970(&format_nanos(expected)), Ok(expected));
        }
    }

    #[test]
    fn a_leap_second_is_read_in_every_zone() {
        // The last ordinary seconds of June 2015 and of December 2016.
        const BEFORE_LEAP_S: [i64; 2] = [1_435_708_799, 1_483_228_799];

        let mut random = fastrand::Rng::with_seed(SEED);
        for utc_s in BEFORE_LEAP_S.repeat(1_000) {
            let (local, zone) = in_random_zone(&mut random, utc_s);
            let (fraction, _nanos) = random_fraction(&mut random);
            let minute = local.strip_suffix("59").unwrap();

            let text = format!("{minute}60{fraction}{zone}");
            let expected = Duration::new(utc_s.cast_unsigned(), 999_999_999);
            assert_eq!(parse_since_1970(&text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_first_and_the_last_year_are_read() {
        for early in ["0000-01-01T00:00:00+23:59", "1969-12-31T23:59:59.5Z"] {
            assert_eq!(parse_since_1970(early), Ok(Duration::ZERO), "{early}");
        }
        let late = parse_since_1970("9999-12-31T23:59:59-23:59").unwrap();
        assert!(late > END_OF_YEAR_9999);
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "tomorrow",
            "2026-11-22",
            "2026-11-22T14:05:04",
            "2026-11-22T14:05:04.Z",
            "2026-11-22T14:05:04+0100",
            "2026-11-22T14:05:04+24:00",
            "2026-11-22T14:05:60Z",
            "2026-02-29T14:05:04Z",
            "2026-11-22T14:05:04Z ",
            "9999-12-31T23:59:60-23:59",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_fraction_has_a_fixed_width() {
        let since = Duration::new(1_795_356_304, 500_000_000);
        assert_eq!(format_seconds(1_795_356_304), "2026-11-22T14:05:04Z");
        assert_eq!(
            format_millis(UNIX_EPOCH + since).to_string(),
            "2026-11-22T14:05:04.500Z"
        );
        assert_eq!(format_nanos(since), "2026-11-22T14:05:04.500000000Z");
    }

    #[test]
    fn a_time_out_of_range_is_written_as_the_nearest_one() {
        assert_eq!(format_seconds(i64::MIN), "1970-01-01T00:00:00Z");
        assert_eq!(format_seconds(i64::MAX), "9999-12-31T23:59:59Z");
        assert!(format_nanos(Duration::MAX).starts_with("9999-12-31"));
    }
}
