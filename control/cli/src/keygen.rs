//! `keygen`: generates a gossip encryption key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::rand::{GetRandomFlags, getrandom};

use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// Prints a new key.
pub(crate) fn run() -> CommandResult {
    print_line(gossip_key()?)?;
    Ok(0)
}

/// 32 random bytes as base64.
pub(crate) fn gossip_key() -> Result<String, Failure> {
    let mut key = [0u8; 32];
    let read = getrandom(&mut key[..], GetRandomFlags::empty());
    let read =
        read.map_err(|error| Failure::caused_by(Kind::Failed, "reading random bytes", &error))?;
    if read != key.len() {
        return Err(Failure::new(
            Kind::Failed,
            "reading random bytes: too few available",
        ));
    }
    Ok(STANDARD.encode(key))
}
