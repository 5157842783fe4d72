//! An outgoing connection of a link.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_util::io::InspectReader;

use super::greeting::{self, GREETING_MAX, Greeting};
use crate::gossip::Keyring;
use crate::http2::{Cause, Sender, Settings, whole_body};
use crate::sockets::{Dialer, Stream};
use crate::tls::Tls;

/// The window of a stream bounds how long a large body delays a greeting. That of the connection is
/// so large that unread bodies cannot stop the others.
pub(super) const SETTINGS: Settings = Settings {
    stream_window: 256 << 10,
    connection_window: 1 << 30,
    ping: None,
};

/// Dropping the connection makes all its requests and bodies fail.
pub(super) struct Connection {
    /// The server's certificate, which a trusted CA has signed.
    pub(super) certificate: Option<CertificateDer<'static>>,
    pub(super) sender: Sender,
    /// Signals that bytes have arrived.
    received: watch::Receiver<()>,
}

impl Connection {
    /// Connects. The caller limits the time, and checks the name in the certificate once it knows
    /// the datacenter.
    pub(super) async fn open(
        dialer: &dyn Dialer,
        tls: Option<&Arc<Tls>>,
        keyring: &Keyring,
        address: SocketAddr,
    ) -> Result<Self, Cause> {
        let stream = match tls {
            Some(_) => dialer.connect(address).await?,
            None => keyring.connect(dialer, address).await.map_err(|error| {
                if error.kind() == io::ErrorKind::Other {
                    format!("{error}; a link needs a common key, or TLS on both sides").into()
                } else {
                    Cause::from(error)
                }
            })?,
        };
        let (arrival, received) = watch::channel(());
        let mut stream: Box<dyn Stream> = Box::new(InspectReader::new(stream, move |_| {
            arrival.send_replace(());
        }));

        let mut certificate = None;
        if let Some(tls) = tls {
            let secured = TlsConnector::from(tls.config_for_agents())
                .connect(ServerName::from(address.ip()), stream)
                .await;
            let secured = secured.map_err(|error| format!("TLS handshake: {error}"))?;
            certificate = secured
                .get_ref()
                .1
                .peer_certificates()
                .and_then(<[_]>::first)
                .cloned();
            stream = Box::new(secured);
        }

        Ok(Self {
            certificate,
            sender: Sender::open(stream, address, &SETTINGS).await?,
            received,
        })
    }

    /// Returns when no byte has arrived for this long. On a slow link, a response may wait longer
    /// behind a large body.
    pub(super) async fn silent_for(&self, time: Duration) {
        let mut received = self.received.clone();
        while let Ok(Ok(())) = tokio::time::timeout(time, received.changed()).await {}
    }

    pub(super) async fn greet(&self, own: &Greeting) -> Result<Greeting, Cause> {
        let request = Request::post(greeting::PATH).body(whole_body(serde_json::to_vec(own)?))?;
        let (head, body) = self.sender.fetch(request, GREETING_MAX).await?.into_parts();
        if head.status.is_success() {
            Ok(serde_json::from_slice(&body)?)
        } else {
            Err(format!("refused: {:.300}", String::from_utf8_lossy(&body)).into())
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.sender.abort();
    }
}
