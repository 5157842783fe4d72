//! Service names in intention requests, and the config entries that hold intentions.

use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceIntentions};
use callboard_proto::intention::ANY;
use callboard_proto::text::clip;
use callboard_registry::{ConfigRow, Registry};

use crate::request::call::Call;
use crate::response::reply::Failure;

/// Parses a service name, which may have the prefix of the default namespace and partition.
pub(crate) fn service_in(field: &str, text: &str) -> Result<String, Failure> {
    let name = match text.split('/').collect::<Vec<_>>()[..] {
        [name] | ["default", name] | ["default", "default", name] => name,
        _ => {
            let text = clip(text);
            let reason = "accepted: SERVICE or default/SERVICE";
            return Err(Failure::BadRequest(format!(
                "error decoding '{field}' {text:?}: {reason}"
            )));
        }
    };
    if name.is_empty() {
        return Err(Failure::BadRequest(format!(
            "required query parameter '{field}' not set"
        )));
    }
    if name != ANY && callboard_proto::ServiceName::parse(name).is_err() {
        return Err(Failure::BadRequest(format!(
            "'{field}' is not a valid service name"
        )));
    }
    Ok(name.to_owned())
}

/// The source and destination in the query.
pub(crate) fn ends(call: &Call<'_>) -> Result<(String, String), Failure> {
    let source = service_in("source", call.params.get("source").unwrap_or(""))?;
    let destination = service_in("destination", call.params.get("destination").unwrap_or(""))?;
    if !matches!(call.params.get("source-type").unwrap_or(""), "" | "consul") {
        return Err(Failure::BadRequest(
            "'source-type' must be consul".to_owned(),
        ));
    }
    Ok((source, destination))
}

/// The config entries that contain intentions, each with its row.
pub(crate) fn rows(registry: &Registry) -> impl Iterator<Item = (&ConfigRow, &ServiceIntentions)> {
    registry
        .configs(EntryKind::ServiceIntentions)
        .filter_map(|row| match &*row.entry {
            ConfigEntry::Intentions(entry) => Some((row, &**entry)),
            _ => None,
        })
}
