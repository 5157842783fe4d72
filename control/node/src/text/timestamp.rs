//! Times in the format of Consul's API.

use callboard_proto::text::Text;
use time::OffsetDateTime;

/// Formats seconds since 1970 as RFC 3339.
#[must_use]
pub fn rfc3339(seconds: i64) -> Text {
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (date, clock) = (time.date(), time.time());
    let (year, month, day) = (date.year(), u8::from(date.month()), date.day());
    let (hour, minute, second) = (clock.hour(), clock.minute(), clock.second());
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z").into()
}

/// Whole seconds, as in `2m5s`.
pub fn age(seconds: f64) -> String {
    callboard_proto::duration::GoDuration((seconds.round() * 1e9) as i64).to_string()
}

#[cfg(test)]
mod tests {
    use super::rfc3339;

    #[test]
    fn times_have_rfc_3339_format() {
        assert_eq!(&*rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(&*rfc3339(1_795_356_304), "2026-11-22T14:05:04Z");
    }
}
