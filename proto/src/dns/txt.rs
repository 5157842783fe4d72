//! Formats metadata as the text of TXT records (RFC 1464).

use crate::text::Meta;

/// Metadata keys with this prefix are published as the bare value.
const BARE_VALUE_PREFIX: &str = "rfc1035-";

/// Formats each pair as `key=value`, or as the value alone if the key requests it.
pub(super) fn texts(meta: &Meta) -> impl Iterator<Item = String> {
    meta.iter().map(|(key, value)| {
        if key.starts_with(BARE_VALUE_PREFIX) {
            value.to_string()
        } else {
            format!("{}={value}", attribute(key))
        }
    })
}

/// Quotes the characters that are special in an attribute name: equal signs, backquotes, and spaces
/// at its ends.
fn attribute(key: &str) -> String {
    let begin = key.len() - key.trim_start_matches([' ', '\t']).len();
    let end = key.trim_end_matches([' ', '\t']).len();

    let mut quoted = String::with_capacity(key.len());
    for (offset, c) in key.char_indices() {
        let is_outer_space = offset < begin || offset >= end;
        if matches!(c, '=' | '`') || is_outer_space {
            quoted.push('`');
        }
        quoted.push(c);
    }
    quoted
}
