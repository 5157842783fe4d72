//! The normal form of a path, which intentions and rate limits match.

use std::borrow::Cow;

use http::Uri;

/// Returns the target as servers read it (RFC 3986 section 6.2.2): a rule for `/admin` also covers `//admin`,
/// `/%61dmin` and `/x/../admin`.
pub(crate) fn normalized(uri: &Uri) -> Cow<'_, Uri> {
    let path = uri.path();
    if !["%", "//", "/.", "\\"].iter().any(|sign| path.contains(sign)) {
        return Cow::Borrowed(uri);
    }
    let mut parts: Vec<Cow<'_, str>> = Vec::new();
    let mut ends_open = path.ends_with('/');
    for part in path.split(['/', '\\']) {
        let part = decoded(part);
        ends_open = matches!(&*part, "" | "." | "..");
        match &*part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    let mut text = format!("/{}", parts.join("/"));
    if ends_open && text.len() > 1 {
        text.push('/');
    }
    // The characters are those of the original, so the text is a valid target.
    text.parse().map_or(Cow::Borrowed(uri), Cow::Owned)
}

/// Decodes the unreserved characters of a segment.
fn decoded(segment: &str) -> Cow<'_, str> {
    if !segment.contains('%') {
        return Cow::Borrowed(segment);
    }
    let mut text = String::with_capacity(segment.len());
    let mut rest = segment;
    while let Some(at) = rest.find('%') {
        text.push_str(&rest[..at]);
        match rest.get(at + 1..at + 3).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => {
                text.push(char::from(byte));
                rest = &rest[at + 3..];
            }
            _ => {
                text.push('%');
                rest = &rest[at + 1..];
            }
        }
    }
    text.push_str(rest);
    Cow::Owned(text)
}
