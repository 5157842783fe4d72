//! Decodes the definition of a service or a check.

use callboard_proto::api::decode::{DecodeError, Unknown, from_value, parse};
use callboard_proto::api::loose::mistaken_duration;
use serde::de::DeserializeOwned;
use tracing::warn;

/// Decodes a body, and logs a duration that can only be a mistake.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    let value = parse(body)?;
    if let Some(warning) = mistaken_duration(&value) {
        let name = value["Name"]
            .as_str()
            .or(value["name"].as_str())
            .unwrap_or_default();
        warn!(
            name = format!("{name:.128}"),
            warning, "a registration has a duration below a millisecond"
        );
    }
    from_value(value, Unknown::Refuse)
}
