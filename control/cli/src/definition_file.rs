//! Reads a file with services or a config entry.

use callboard_proto::api::loose;
use callboard_proto::hcl;
use serde_json::Value;

use crate::error::Failure;
use crate::input::file_text;
use crate::output::print_note;

/// Parses the file and prints warnings about it. `context` begins the message of a syntax error.
pub(crate) fn read(path: &str, context: &str) -> Result<Value, Failure> {
    let parsed = hcl::parse_file(&file_text(path)?);
    let (value, repeated) =
        parsed.map_err(|error| Failure::usage(format!("{context}: {error}")))?;
    for warning in repeated
        .into_iter()
        .chain(loose::mistaken_durations(&value))
    {
        print_note(format!("warning: {path}: {warning}"));
    }
    Ok(value)
}

/// A string in a definition, whose names can be in any case.
pub(crate) fn field<'a>(definition: &'a Value, name: &str) -> Option<&'a str> {
    let mut fields = definition.as_object()?.iter();
    let (_, value) = fields.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    value.as_str()
}
