//! Reads a file with services or a config entry.

use callboard_common::entry_choices::unknown_choices;
use callboard_proto::api::loose;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::hcl;
use serde_json::Value;

use crate::error::Failure;
use crate::input::file_text;
use crate::output::print_note;

/// Parses the file, and warns of repeated keys and of likely mistakes. `context` begins the message
/// of a syntax error.
pub(crate) fn read(path: &str, context: &str) -> Result<Value, Failure> {
    let value = parse(path, context)?;
    warn(path, mistakes(&value));
    Ok(value)
}

/// As [`read`], but refuses a file with mistakes.
pub(crate) fn read_strictly(path: &str, context: &str) -> Result<Value, Failure> {
    let value = parse(path, context)?;
    let causes = mistakes(&value);
    if causes.is_empty() {
        return Ok(value);
    }
    Err(Failure {
        causes,
        ..Failure::usage(format!("{path} has mistakes; nothing was written"))
    })
}

fn parse(path: &str, context: &str) -> Result<Value, Failure> {
    let parsed = hcl::parse_file(&file_text(path)?);
    let (value, repeated) =
        parsed.map_err(|error| Failure::usage(format!("{context}: {error}")))?;
    warn(path, repeated);
    Ok(value)
}

fn warn(path: &str, warnings: impl IntoIterator<Item = String>) {
    for warning in warnings {
        print_note(format!("warning: {path}: {warning}"));
    }
}

/// The mistakes in a definition that a server accepts all the same, as Consul does.
pub(crate) fn mistakes(definition: &Value) -> Vec<String> {
    let mut mistakes = loose::mistaken_durations(definition);
    // A file with services is no entry, and the server names the faults of a wrong one.
    if let Ok(entry) = ConfigEntry::decode(definition.to_string().as_bytes()) {
        mistakes.extend(unknown_choices(&entry));
    }
    mistakes
}

/// A string in a definition, whose names can be in any case.
pub(crate) fn field<'a>(definition: &'a Value, name: &str) -> Option<&'a str> {
    let mut fields = definition.as_object()?.iter();
    let (_, value) = fields.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    value.as_str()
}
