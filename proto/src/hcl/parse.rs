//! Parses HCL, or JSON in its place.

use serde_json::Value;

use super::count::check_json_size;
use super::error::Error;
use super::reader;
use crate::json::reason;
use crate::position::Position;

/// Parses HCL, or JSON if the text begins with a brace.
///
/// A block becomes an object under its name, and each label another object inside it. Objects with
/// the same name and labels become a list, with or without an equal sign.
///
/// # Errors
/// The reason, with line and column. A setting that is given twice is refused, because it is
/// unclear which value applies.
pub fn parse(text: &str) -> Result<Value, Error> {
    match read(text)? {
        (value, None) => Ok(value),
        (_, Some((at, name))) => Err(Error::Twice { at, name }),
    }
}

/// As [`parse`], but a setting may be repeated, as in Consul's files. Also returns a warning about
/// the first one.
///
/// # Errors
/// The reason, with line and column.
pub fn parse_file(text: &str) -> Result<(Value, Option<String>), Error> {
    let (value, repeated) = read(text)?;
    let warning = repeated.map(|(at, name)| {
        format!("{at}: {name:?} is repeated; the last value applies, and lists are joined")
    });
    Ok((value, warning))
}

/// Parses either syntax. Also returns the first setting that an HCL text gives twice.
fn read(text: &str) -> Result<(Value, Option<(Position, String)>), Error> {
    let text = crate::encoding::without_mark(text);
    if text.trim_start().starts_with('{') {
        check_json_size(text)?;
        return serde_json::from_str(text)
            .map(|value| (value, None))
            .map_err(|error| Error::Json(reason(&error)));
    }
    reader::read(text)
}
