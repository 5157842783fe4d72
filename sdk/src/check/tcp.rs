//! Probe: a TCP connection, with TLS if the check says so. Passing if it can be opened.

use callboard_proto::CheckStatus;
use callboard_proto::definition::Tls;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::dial::{Network, open, try_port};
use super::error::ProbeError;
use super::response::ProbeResponse;
use super::tls::Alpn;

pub(crate) async fn run(
    network: &Network,
    address: &str,
    tls: Option<&Tls>,
    deadline: Instant,
) -> Result<ProbeResponse, ProbeError> {
    let protocol = if tls.is_some() { "TCP+TLS" } else { "TCP" };
    let tried = if tls.is_some() {
        shake_hands(network, address, tls, deadline).await
    } else {
        try_port(network, address, deadline).await
    };
    tried.map_err(|error| error.during(format_args!("{protocol} connect {address}")))?;

    let output = format!("{protocol} connect {address}: Success");
    Ok(ProbeResponse::new(CheckStatus::Passing, output))
}

async fn shake_hands(
    network: &Network,
    address: &str,
    tls: Option<&Tls>,
    deadline: Instant,
) -> Result<(), ProbeError> {
    let mut stream = open(network, address, tls, Alpn::Any, deadline).await?;

    // Closes the TLS session properly, to avoid an error in the server's log. The check has passed
    // even if that fails.
    let _ = stream.shutdown().await;
    Ok(())
}
