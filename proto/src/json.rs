//! Parses and indents JSON bodies, and states their limits.

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::encoding::Encoded;

/// The maximum nesting of objects and lists. `serde_json` enforces it.
pub const DEPTH_MAX: usize = 127;

/// The maximum nesting of free-form JSON that is stored. Responses and exports wrap it in further
/// levels, and must stay within [`DEPTH_MAX`] to be read again.
pub const STORED_DEPTH_MAX: usize = 100;

/// Checks that free-form JSON can be read again wherever it is shown. `name` is its field.
///
/// # Errors
/// Names the field and the limit.
pub fn check_stored(name: &str, value: &Value) -> Result<(), String> {
    if is_deeper(value, STORED_DEPTH_MAX) {
        return Err(format!(
            "{name} is nested deeper than {STORED_DEPTH_MAX} levels"
        ));
    }
    Ok(())
}

fn is_deeper(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(_) | Value::Object(_) if levels == 0 => true,
        Value::Array(items) => items.iter().any(|item| is_deeper(item, levels - 1)),
        Value::Object(fields) => fields.values().any(|field| is_deeper(field, levels - 1)),
        _ => false,
    }
}

/// Why a text is not valid JSON, with line and column. Names the limit if the text is nested too
/// deeply.
#[must_use]
pub fn reason(error: &serde_json::Error) -> String {
    error.to_string().replace(
        "recursion limit exceeded",
        &format!("nested deeper than {DEPTH_MAX} levels"),
    )
}

/// Deserializes a list or a map, and takes null for an empty one, as Go writes it.
///
/// # Errors
/// When the value is neither null nor a `T`.
pub fn null_as_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    // The binary format of stored rows has no null, and would expect the tag of an option.
    if !deserializer.is_human_readable() {
        return T::deserialize(deserializer);
    }
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Indents compact JSON by four spaces, as Consul does. It works on the bytes, because an indenting
/// serializer would compile the code of every type a second time.
#[must_use]
pub fn indent(compact: &[u8]) -> Vec<u8> {
    let mut indented = Vec::with_capacity(compact.len() * 2);
    let mut depth = 0_usize;
    let mut rest = compact;
    while !rest.is_empty() {
        let length = match rest {
            [b'"', ..] => string_length(rest),
            [b'{', b'}', ..] | [b'[', b']', ..] => 2,
            _ => 1,
        };
        let token;
        (token, rest) = rest.split_at(length);

        if matches!(token, b"}" | b"]") {
            depth = depth.saturating_sub(1);
            begin_line(&mut indented, depth);
        }
        indented.extend_from_slice(token);
        match token {
            b"{" | b"[" => {
                depth += 1;
                begin_line(&mut indented, depth);
            }
            b"," => begin_line(&mut indented, depth),
            b":" => indented.push(b' '),
            _ => {}
        }
    }
    indented
}

/// The length of the string with which `json` begins, with both quotes.
fn string_length(json: &[u8]) -> usize {
    let mut length = 1;
    while let Some(&byte) = json.get(length) {
        length += if byte == b'\\' { 2 } else { 1 };
        if byte == b'"' {
            return length;
        }
    }
    json.len()
}

fn begin_line(text: &mut Vec<u8>, depth: usize) {
    text.push(b'\n');
    text.resize(text.len() + 4 * depth, b' ');
}

/// Why a body is not JSON.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JsonError {
    #[error("the body is UTF-16 text; expected UTF-8")]
    Utf16,
    #[error("{}", reason(.0))]
    Syntax(#[from] serde_json::Error),
}

/// Parses the body of a request. Editors and shells begin files with a byte-order mark, which is
/// skipped.
///
/// # Errors
/// Names the reason with line and column, or the encoding.
pub(crate) fn parse(body: &[u8]) -> Result<Value, JsonError> {
    match Encoded::of(body) {
        Encoded::Utf8(text) => Ok(serde_json::from_slice(text)?),
        Encoded::Utf16(..) => Err(JsonError::Utf16),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random_value(random: &mut fastrand::Rng, levels: usize) -> Value {
        let text = |random: &mut fastrand::Rng| -> String {
            let signs = ['"', '\\', '{', '}', '[', ']', ',', ':', ' ', '\n', 'é'];
            let length = random.usize(..5);
            (0..length).filter_map(|_| random.choice(signs)).collect()
        };
        let members = 0..random.usize(..4);
        match random.u8(..if levels == 0 { 3 } else { 7 }) {
            0 => Value::Null,
            1 => (random.f64() - 0.5).into(),
            2 => text(random).into(),
            3 | 4 => members.map(|_| random_value(random, levels - 1)).collect(),
            _ => members
                .map(|_| (text(random), random_value(random, levels - 1)))
                .collect(),
        }
    }

    #[test]
    fn indented_bytes_equal_those_of_an_indenting_serializer() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let value = random_value(&mut random, 4);
            let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
            let mut serializer = serde_json::Serializer::with_formatter(Vec::new(), formatter);
            serde::Serialize::serialize(&value, &mut serializer).unwrap();

            let indented = indent(value.to_string().as_bytes());
            assert_eq!(indented, serializer.into_inner(), "{value}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_body() {
        let parse = |body| parse(body).map_err(|error| error.to_string());
        assert_eq!(
            parse("\u{feff}{\"a\": 1}".as_bytes()),
            Ok(serde_json::json!({"a": 1}))
        );
        assert_eq!(
            parse(b"\xff\xfe{\0}\0"),
            Err("the body is UTF-16 text; expected UTF-8".to_owned())
        );
    }

    #[test]
    fn the_limit_is_named() {
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        serde_json::from_str::<Value>(&nested(DEPTH_MAX)).unwrap();
        let error = serde_json::from_str::<Value>(&nested(DEPTH_MAX + 1)).unwrap_err();
        assert_eq!(
            reason(&error),
            "nested deeper than 127 levels at line 1 column 128"
        );
    }
}
