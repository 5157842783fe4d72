//! The header that reports the load of a server: `callboard-load: <requests in flight>;<latency in
//! µs>`.
//!
//! Written by the server's layer. The caller removes it before the application sees the response.

use http::{HeaderName, HeaderValue};

use crate::endpoint::Load;

/// The name of the header.
pub const LOAD_HEADER: HeaderName = HeaderName::from_static("callboard-load");

/// Formats a load as the header's value.
#[must_use]
pub fn write(load: Load) -> HeaderValue {
    let mut in_flight = itoa::Buffer::new();
    let mut latency = itoa::Buffer::new();
    let text = [
        in_flight.format(load.in_flight),
        ";",
        latency.format(load.latency),
    ]
    .concat();
    // Digits are valid in any header.
    let mut value = HeaderValue::try_from(text).unwrap_or_else(|_| HeaderValue::from_static("0;0"));

    // This keeps it out of HTTP/2's table of headers, where it would displace those that repeat.
    value.set_sensitive(true);
    value
}

/// Parses the header's value; none if it is malformed.
#[must_use]
pub fn read(value: &HeaderValue) -> Option<Load> {
    let (in_flight, latency) = value.to_str().ok()?.split_once(';')?;
    Some(Load {
        in_flight: digits(in_flight)?,
        latency: digits(latency)?,
    })
}

/// Parses a number of digits only, without a sign.
pub(super) fn digits(text: &str) -> Option<u32> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_loads_are_ignored() {
        for text in [
            "",
            ";",
            "1",
            "1;",
            ";1",
            "1;2;3",
            "-1;2",
            "+1;2",
            "1; 2",
            "4294967296;1",
            "a;b",
        ] {
            assert_eq!(read(&HeaderValue::from_static(text)), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_written_load_is_read_back(in_flight in any::<u32>(), latency in any::<u32>()) {
            let load = Load { in_flight, latency };
            prop_assert_eq!(read(&write(load)), Some(load));
        }
    }
}
