//! Probe: an HTTP/2 PING frame. Passing if it is acknowledged.

use callboard_proto::CheckStatus;
use callboard_proto::definition::Tls;
use h2::Ping;
use tokio::time::Instant;

use super::dial::{Network, open};
use super::error::{ProbeError, describe};
use super::http2::{drive, handshake};
use super::response::ProbeResponse;
use super::tls::Alpn;

/// How the output of a failed ping begins.
pub(crate) const FAILED: &str = "HTTP2 ping failed";

pub(crate) async fn run(
    network: &Network,
    address: &str,
    tls: Option<&Tls>,
    deadline: Instant,
) -> Result<ProbeResponse, ProbeError> {
    let stream = open(network, address, tls, Alpn::H2, deadline)
        .await
        .map_err(|error| error.during(FAILED))?;

    // Without the sender the connection would close before the ping is acknowledged.
    let (_sender, mut connection) = handshake(stream)
        .await
        .map_err(|error| failed(&describe(&error)))?;
    let Some(mut pinger) = connection.ping_pong() else {
        return Err(failed("no ping on this connection"));
    };

    match drive(connection, pinger.ping(Ping::opaque())).await {
        Ok(_) => Ok(ProbeResponse::new(
            CheckStatus::Passing,
            "HTTP2 ping was successful".into(),
        )),
        Err(error) => Err(failed(&describe(&error))),
    }
}

fn failed(why: &str) -> ProbeError {
    ProbeError::new(why).during(FAILED)
}
