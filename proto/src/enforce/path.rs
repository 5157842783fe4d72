//! The normal form of a path (RFC 3986 section 6.2.2), as Envoy computes it.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Decodes unreserved characters, escapes those that a path must not contain, turns backslashes
/// into slashes and removes dot segments. With `merge_slashes`, adjacent slashes become one
/// afterwards.
#[must_use]
pub fn normal_path(path: &str, merge_slashes: bool) -> Cow<'_, str> {
    let is_plain = !["%", "//", "/.", "\\"]
        .iter()
        .any(|sign| path.contains(sign))
        && !path.bytes().any(needs_escape);
    let Some(rest) = path.strip_prefix('/').filter(|_| !is_plain) else {
        return Cow::Borrowed(path);
    };
    let mut segments = Vec::new();
    let mut ends_with_dots = false;
    for segment in rest.split(['/', '\\']).map(normal_segment) {
        ends_with_dots = matches!(&*segment, "." | "..");
        match &*segment {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let last = if ends_with_dots {
        String::new()
    } else {
        segments.pop().unwrap_or_default()
    };
    segments.retain(|segment| !(merge_slashes && segment.is_empty()));
    segments.push(last);
    Cow::Owned(format!("/{}", segments.join("/")))
}

pub(super) fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

fn needs_escape(byte: u8) -> bool {
    !byte.is_ascii_graphic() || b"\"<>^`{|}".contains(&byte)
}

/// Returns the byte of the escape sequence at the start.
fn escaped(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = bytes else {
        return None;
    };
    u8::try_from(char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?).ok()
}

fn normal_segment(segment: &str) -> String {
    let mut text = String::with_capacity(segment.len());
    let mut rest = segment.as_bytes();
    while let Some(&first) = rest.first() {
        let decoded = escaped(rest).filter(|byte| is_unreserved(*byte));
        // After a stray percent sign, a decoded digit would form a new escape sequence, which the
        // application would decode.
        let decoded = decoded.filter(|byte| {
            !byte.is_ascii_hexdigit() || !text.bytes().rev().take(2).any(|b| b == b'%')
        });
        match decoded {
            Some(byte) => text.push(char::from(byte)),
            // Writing to a String cannot fail.
            None if needs_escape(first) => _ = write!(text, "%{first:02X}"),
            None => text.push(char::from(first)),
        }
        rest = &rest[if decoded.is_some() { 3 } else { 1 }..];
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_normal_path_stays_as_it_is(path in r"/(/|\\|\.|%|%2e|%36|%31|%2F|2|e|é|a){0,12}", merge in any::<bool>()) {
            let normal = normal_path(&path, merge);
            prop_assert_eq!(&normal_path(&normal, merge), &normal);
            prop_assert!(normal.split('/').all(|segment| segment != "." && segment != ".."));
        }
    }
}
