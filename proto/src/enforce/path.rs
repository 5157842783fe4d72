//! The normal form of a path (RFC 3986 section 6.2.2), as Envoy computes it.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Normalizes a request path as Envoy does (RFC 3986 section 6.2.2), so that another spelling such
/// as `/x/../%61dmin` cannot bypass a route or an intention for `/admin`.
///
/// Decodes unreserved characters, escapes those that a path must not contain, turns backslashes
/// into slashes and removes dot segments. With `merge_slashes`, adjacent slashes become one
/// afterwards. A path that does not begin with a slash, such as `*`, is returned unchanged.
#[must_use]
pub fn normal_path(path: &str, merge_slashes: bool) -> Cow<'_, str> {
    // Most paths are normal already, and need no allocation.
    let may_change = ["%", "//", "/.", "\\"]
        .iter()
        .any(|sign| path.contains(sign))
        || path.bytes().any(needs_escape);
    let rest = match path.strip_prefix('/') {
        Some(rest) if may_change => rest,
        _ => return Cow::Borrowed(path),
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

    // Merging removes empty segments, but an empty last segment is a trailing slash and must stay.
    // So the last segment is set aside. A final `.` or `..` also leaves a trailing slash: `/a/b/..`
    // becomes `/a/`.
    let last = if ends_with_dots {
        String::new()
    } else {
        segments.pop().unwrap_or_default()
    };
    if merge_slashes {
        segments.retain(|segment| !segment.is_empty());
    }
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

/// Decodes the unreserved characters of a segment, and escapes those that a path must not contain.
fn normal_segment(segment: &str) -> String {
    let mut text = String::with_capacity(segment.len());
    let mut rest = segment.as_bytes();
    while let Some(&first) = rest.first() {
        if let Some(decoded) = escaped(rest)
            && is_unreserved(decoded)
            && !would_form_escape(&text, decoded)
        {
            text.push(char::from(decoded));
            rest = &rest["%XX".len()..];
            continue;
        }

        if needs_escape(first) {
            _ = write!(text, "%{first:02X}");
        } else {
            text.push(char::from(first));
        }
        rest = &rest[1..];
    }
    text
}

/// After a stray percent sign, a decoded digit would form a new escape sequence, which the
/// application would decode.
fn would_form_escape(text: &str, decoded: u8) -> bool {
    decoded.is_ascii_hexdigit() && text.bytes().rev().take(2).any(|byte| byte == b'%')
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
