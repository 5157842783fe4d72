//! Looks for headers that most messages do not have.

use http::{HeaderMap, HeaderName, HeaderValue};

/// Up to this many headers, comparing all names costs less than hashing one.
const SCAN_MAX: usize = 12;

/// As [`HeaderMap::contains_key`].
#[inline]
#[must_use]
pub fn has_header(headers: &HeaderMap, name: &HeaderName) -> bool {
    if headers.keys_len() <= SCAN_MAX { headers.keys().any(|key| key == name) } else { headers.contains_key(name) }
}

/// As [`HeaderMap::get`].
#[inline]
#[must_use]
pub fn find_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    if headers.len() <= SCAN_MAX {
        headers.iter().find_map(|(key, value)| (key == name).then_some(value))
    } else {
        headers.get(name)
    }
}
