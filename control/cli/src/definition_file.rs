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
    for warning in repeated.into_iter().chain(warnings(&value)) {
        print_note(format!("warning: {path}: {warning}"));
    }
    Ok(value)
}

/// The likely mistakes in a definition that a server accepts all the same, as Consul does.
pub(crate) fn warnings(definition: &Value) -> Vec<String> {
    let mut warnings = loose::mistaken_durations(definition);
    warnings.extend(unknown_protocol(definition));
    warnings
}

fn unknown_protocol(entry: &Value) -> Option<String> {
    let protocol = match field(entry, "Kind")? {
        "service-defaults" => field(entry, "Protocol")?,
        "proxy-defaults" => field(member(entry, "Config")?, "protocol")?,
        _ => return None,
    };
    let is_known = ["", "tcp", "http", "http2", "grpc"]
        .iter()
        .any(|known| known.eq_ignore_ascii_case(protocol));
    (!is_known).then(|| format!("the protocol {protocol:?} is none of tcp, http, http2 and grpc"))
}

/// A string in a definition, whose names can be in any case.
pub(crate) fn field<'a>(definition: &'a Value, name: &str) -> Option<&'a str> {
    member(definition, name)?.as_str()
}

fn member<'a>(definition: &'a Value, name: &str) -> Option<&'a Value> {
    let mut fields = definition.as_object()?.iter();
    let (_, value) = fields.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value)
}
