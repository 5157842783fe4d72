//! Probe: a TCP connection, with TLS if the check says so. Passing if it opens.

use callboard_proto::CheckStatus;
use callboard_proto::definition::Tls;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::answer::Answer;
use super::dial::{Network, open};
use super::fault::Fault;
use super::tls::Alpn;

pub(crate) async fn run(
    network: &Network,
    address: &str,
    tls: Option<&Tls>,
    deadline: Instant,
) -> Result<Answer, Fault> {
    let what = if tls.is_some() { "TCP+TLS" } else { "TCP" };
    match open(network, address, tls, Alpn::Any, deadline).await {
        Ok(mut stream) => {
            if tls.is_some() {
                // Closes the TLS session properly, to avoid an error in the server's log.
                let _ = stream.shutdown().await;
            }
            Ok(Answer::new(
                CheckStatus::Passing,
                format!("{what} connect {address}: Success"),
            ))
        }
        Err(fault) => Err(Fault(format!("{what} connect {address}: {fault}"))),
    }
}
