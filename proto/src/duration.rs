//! Durations in Go's notation: `10s`, `1h30m`, `1.5s`, `500ms`, `0`, `-1s`.
//!
//! Clients send them as text or as a number of nanoseconds; the output is Go's canonical text
//! (<https://pkg.go.dev/time#Duration.String>).

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::text::clip;

/// Why a text is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid duration {text:?}: expected numbers with units such as \"10s\", \"1m30s\" or \
     \"500ms\""
)]
pub struct DurationError {
    /// The given text.
    pub text: String,
}

/// A signed number of nanoseconds, formatted like a duration in Go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoDuration(pub i64);

// Units, in nanoseconds.
const MICROSECOND: u64 = 1_000;
const MILLISECOND: u64 = 1_000 * MICROSECOND;
const SECOND: u64 = 1_000 * MILLISECOND;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", MICROSECOND),
    // The micro sign and the Greek letter mu.
    ("µs", MICROSECOND),
    ("μs", MICROSECOND),
    ("ms", MILLISECOND),
    ("s", SECOND),
    ("m", MINUTE),
    ("h", HOUR),
];

impl GoDuration {
    /// Parses Go's notation.
    ///
    /// # Errors
    /// When a unit is missing or unknown, a number is malformed, or the sum does not fit (292
    /// years).
    pub fn parse(text: &str) -> Result<GoDuration, DurationError> {
        parse_nanos(text)
            .map(GoDuration)
            .ok_or_else(|| DurationError { text: clip(text) })
    }

    /// The duration; zero if it is negative.
    #[must_use]
    pub fn to_std(self) -> Duration {
        Duration::from_nanos(self.0.max(0).unsigned_abs())
    }

    /// The duration, if it is greater than zero.
    #[must_use]
    pub fn positive(self) -> Option<Duration> {
        (self.0 > 0).then(|| self.to_std())
    }
}

impl From<Duration> for GoDuration {
    fn from(duration: Duration) -> GoDuration {
        GoDuration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// Parses an optional sign and a sum of terms, such as `-1h30m`.
fn parse_nanos(text: &str) -> Option<i64> {
    let (is_negative, mut rest) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    // Only zero needs no unit.
    if rest == "0" {
        return Some(0);
    }
    if rest.is_empty() {
        return None;
    }

    let mut total: i64 = 0;
    while !rest.is_empty() {
        let (nanos, after_term) = parse_term(rest)?;
        total = total.checked_add(nanos)?;
        rest = after_term;
    }
    Some(if is_negative { -total } else { total })
}

/// Parses a number with its unit at the start of a text, such as `1.5s`. Returns its nanoseconds
/// and the rest of the text.
fn parse_term(text: &str) -> Option<(i64, &str)> {
    let (whole, rest) = split_digits(text);
    let (fraction, rest) = match rest.strip_prefix('.') {
        Some(after_point) => split_digits(after_point),
        None => ("", rest),
    };
    // No `i64` has more than 19 digits. This also keeps the product below within an `i128`.
    if (whole.is_empty() && fraction.is_empty()) || whole.len() > 19 {
        return None;
    }

    let unit_len = rest
        .find(|c: char| c == '.' || c.is_ascii_digit())
        .unwrap_or(rest.len());
    let (unit, rest) = rest.split_at(unit_len);
    let (_, unit_nanos) = UNITS.iter().find(|(name, _)| *name == unit)?;
    let unit_nanos = i128::from(*unit_nanos);

    let mut nanos = 0;
    if !whole.is_empty() {
        nanos += whole.parse::<i128>().ok()? * unit_nanos;
    }
    // Digits after the 18th of a fraction are below a nanosecond for every unit.
    let fraction = &fraction[..fraction.len().min(18)];
    if !fraction.is_empty() {
        nanos += fraction.parse::<i128>().ok()? * unit_nanos / 10i128.pow(fraction.len() as u32);
    }
    Some((i64::try_from(nanos).ok()?, rest))
}

/// Splits a text after its leading digits.
fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 < 0 {
            f.write_str("-")?;
        }

        let nanos = self.0.unsigned_abs();
        match nanos {
            0 => f.write_str("0s"),
            1..MICROSECOND => write!(f, "{nanos}ns"),
            MICROSECOND..MILLISECOND => write_decimal(f, nanos, MICROSECOND, "µs"),
            MILLISECOND..SECOND => write_decimal(f, nanos, MILLISECOND, "ms"),
            // Go omits only leading units that are zero: an hour is `1h0m0s`.
            _ => {
                if nanos >= HOUR {
                    write!(f, "{}h", nanos / HOUR)?;
                }
                if nanos >= MINUTE {
                    write!(f, "{}m", nanos % HOUR / MINUTE)?;
                }
                write_decimal(f, nanos % MINUTE, SECOND, "s")
            }
        }
    }
}

/// Writes nanoseconds in a unit that is a power of ten, without trailing zeros: `1.5s`.
fn write_decimal(
    f: &mut fmt::Formatter<'_>,
    nanos: u64,
    unit_nanos: u64,
    unit: &str,
) -> fmt::Result {
    let whole = nanos / unit_nanos;
    let remainder = nanos % unit_nanos;
    if remainder == 0 {
        return write!(f, "{whole}{unit}");
    }

    let width = unit_nanos.ilog10() as usize;
    let fraction = format!("{remainder:0width$}");
    write!(f, "{whole}.{}{unit}", fraction.trim_end_matches('0'))
}

impl Serialize for GoDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GoDuration, D::Error> {
        // A binary format cannot tell text from a number, and has only what `serialize` wrote.
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(Visitor)
        } else {
            deserializer.deserialize_string(Visitor)
        }
    }
}

/// Serializes a duration as a number of nanoseconds, for fields that Consul's clients read in no
/// other form.
pub(crate) fn as_nanos<S: Serializer>(
    duration: &GoDuration,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_i64(duration.0)
}

/// As [`as_nanos`], for a field that may be absent.
pub(crate) fn as_optional_nanos<S: Serializer>(
    duration: &Option<GoDuration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    duration.map(|duration| duration.0).serialize(serializer)
}

struct Visitor;

impl serde::de::Visitor<'_> for Visitor {
    type Value = GoDuration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration such as \"10s\", or a whole number of nanoseconds")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<GoDuration, E> {
        if text.is_empty() {
            return Ok(GoDuration(0));
        }
        GoDuration::parse(text).map_err(E::custom)
    }

    fn visit_i64<E: serde::de::Error>(self, nanos: i64) -> Result<GoDuration, E> {
        Ok(GoDuration(nanos))
    }

    fn visit_u64<E: serde::de::Error>(self, nanos: u64) -> Result<GoDuration, E> {
        let Ok(nanos) = i64::try_from(nanos) else {
            return Err(E::custom("duration is longer than 292 years"));
        };
        Ok(GoDuration(nanos))
    }

    fn visit_f64<E: serde::de::Error>(self, nanos: f64) -> Result<GoDuration, E> {
        if nanos.fract() == 0.0 && nanos.abs() < 9e18 {
            Ok(GoDuration(nanos as i64))
        } else {
            Err(E::custom(
                "a duration in nanoseconds must be a whole number",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn go_notation_is_read() {
        let check = |text: &str, nanos: Option<i64>| {
            assert_eq!(
                GoDuration::parse(text).ok().map(|duration| duration.0),
                nanos,
                "{text:?}"
            );
        };
        check("10s", Some(10_000_000_000));
        check("1h30m", Some(5_400_000_000_000));
        check("1.5s", Some(1_500_000_000));
        check("9.987654s", Some(9_987_654_000));
        check(".5s", Some(500_000_000));
        check("500ms", Some(500_000_000));
        check("3µs", Some(3_000));
        check("0", Some(0));
        check("-1s", Some(-1_000_000_000));
        check("+1s", Some(1_000_000_000));
        for bad in [
            "",
            "-",
            "10",
            "s",
            "1x",
            "1 s",
            ".s",
            "1.2.3s",
            "99999999999999999999s",
            "300000000h",
            "1s-1s",
        ] {
            check(bad, None);
        }
    }

    #[test]
    fn the_canonical_text_is_gos() {
        let check = |nanos: i64, text: &str| assert_eq!(GoDuration(nanos).to_string(), text);
        check(0, "0s");
        check(10_000_000_000, "10s");
        check(60_000_000_000, "1m0s");
        check(3_600_000_000_000, "1h0m0s");
        check(100_000_000, "100ms");
        check(1_500_000_000, "1.5s");
        check(1_500, "1.5µs");
        check(7, "7ns");
        check(-1_000_000_000, "-1s");
        check(5_430_250_000_000, "1h30m30.25s");
    }

    proptest! {
        #[test]
        fn what_is_printed_is_read_back(nanos in any::<i64>().prop_filter("fits", |n| *n != i64::MIN)) {
            prop_assert_eq!(GoDuration::parse(&GoDuration(nanos).to_string()), Ok(GoDuration(nanos)));
        }

        #[test]
        fn no_text_panics(text in ".{0,40}") {
            let _ = GoDuration::parse(&text);
        }
    }
}
