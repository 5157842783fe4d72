//! `keygen`: generates a gossip encryption key.

use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// Prints a new key.
pub(crate) fn run() -> CommandResult {
    print_line(gossip_key()?)?;
    Ok(0)
}

pub(crate) fn gossip_key() -> Result<String, Failure> {
    callboard_common::gossip_key::generate()
        .map_err(|error| Failure::new(Kind::Failed, error.to_string()))
}
