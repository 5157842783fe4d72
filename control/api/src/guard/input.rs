//! Checks of client input that several handlers share.

use callboard_proto::Index;
use callboard_proto::text::clip;

use crate::response::reply::Failure;

/// Parses an index in a query parameter.
pub(crate) fn index(name: &str, text: &str) -> Result<Index, Failure> {
    text.parse().map_err(|_not_a_number| {
        Failure::BadRequest(format!(
            "Invalid {name}: {:?} is not an unsigned number",
            clip(text)
        ))
    })
}
