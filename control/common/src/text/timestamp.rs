//! Times in the format of Consul's API.

use std::time::{Duration, UNIX_EPOCH};

use callboard_proto::text::Text;

/// Formats seconds since 1970 as RFC 3339.
#[must_use]
pub fn rfc3339(seconds: i64) -> Text {
    // The format ends with the year 9999.
    let since = Duration::from_secs(seconds.clamp(0, 253_402_300_799).cast_unsigned());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since)
        .to_string()
        .into()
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
