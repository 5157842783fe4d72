//! The cryptography of TLS.

use rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms of all TLS connections: those of ring.
#[must_use]
pub fn crypto_provider() -> CryptoProvider {
    #[allow(deprecated, reason = "rustls prefers its post-quantum provider")]
    let mut provider = ring::default_provider();

    // By default it begins with P-384, whose handshake costs several times as much.
    provider.kx_groups = vec![
        ring::kx_group::X25519,
        ring::kx_group::SECP256R1,
        ring::kx_group::SECP384R1,
    ];
    provider
}
