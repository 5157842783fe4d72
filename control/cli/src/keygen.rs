//! `keygen`: generates a gossip encryption key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom as _, SystemRandom};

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
    SystemRandom::new().fill(&mut key).map_err(|_unspecified| {
        Failure::new(Kind::Failed, "the system supplied no random bytes")
    })?;
    Ok(STANDARD.encode(key))
}
