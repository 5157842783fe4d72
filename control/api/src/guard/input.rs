//! Checks of client input that several handlers share.

use callboard_proto::Index;

use crate::response::reply::Failure;

/// Shortens client input that an error or a log line repeats.
pub(crate) fn clip(text: &str) -> String {
    text.chars().take(64).collect()
}

/// Parses an index in a query parameter.
pub(crate) fn index(name: &str, text: &str) -> Result<Index, Failure> {
    text.parse().map_err(|_not_a_number| {
        Failure::BadRequest(format!(
            "Invalid {name}: {:?} is not an unsigned number",
            clip(text)
        ))
    })
}
