//! New gossip keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom as _, SystemRandom};

/// 32 random bytes as base64.
///
/// # Errors
/// If the system supplies no random bytes.
pub fn generate() -> std::io::Result<String> {
    let mut key = [0_u8; 32];
    SystemRandom::new()
        .fill(&mut key)
        .map_err(|_unspecified| std::io::Error::other("the system supplied no random bytes"))?;
    Ok(STANDARD.encode(key))
}
