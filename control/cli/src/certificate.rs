//! The certificate that a server presents.

use callboard::ClientBuilder;
use callboard::http::Address;
use callboard::internal::ClientBuilderExt as _;
pub(crate) use callboard_common::tls::{Certificate, Validity};

/// Reads the certificate that a server presents, without trusting it.
///
/// # Errors
/// The reason, if there is no TLS connection.
pub(crate) async fn presented(
    settings: &ClientBuilder,
    server: &Address,
) -> Result<Certificate, String> {
    let handshake = settings.presented_certificates(server);
    let chain = tokio::time::timeout(std::time::Duration::from_secs(5), handshake).await;
    let chain = chain
        .map_err(|_elapsed| "no response within 5s".to_owned())?
        .map_err(|error| error.to_string())?;
    let own = chain.first().and_then(|der| Certificate::from_der(der));
    own.ok_or_else(|| "the server presents no readable certificate".to_owned())
}
