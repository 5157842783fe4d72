//! An outgoing connection of a link.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use super::greeting::{self, GREETING_MAX, Greeting};
use crate::sockets::{Dialer, Stream};
use crate::tls::Tls;

/// How much of one body may be under way. It bounds how long a large body delays a greeting.
pub(super) const STREAM_WINDOW: u32 = 256 * 1024;
/// The same for all bodies: so large that those which nobody reads cannot stop the others.
pub(super) const CONNECTION_WINDOW: u32 = 1 << 30;

pub(super) type Cause = Box<dyn Error + Send + Sync>;

/// A body that is sent over a link.
pub type LinkBody = UnsyncBoxBody<Bytes, io::Error>;

/// A body of these bytes.
pub fn whole_body(bytes: impl Into<Bytes>) -> LinkBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Dropping the connection makes all its requests and bodies fail.
pub(super) struct Connection {
    pub(super) address: SocketAddr,
    /// The server's certificate, which a trusted CA has signed.
    pub(super) certificate: Option<CertificateDer<'static>>,
    pub(super) sender: Sender,
    pub(super) closed: CancellationToken,
    /// Signals that bytes have arrived.
    received: watch::Receiver<()>,
}

#[derive(Clone)]
pub(super) struct Sender(http2::SendRequest<LinkBody>);

/// Runs hyper's tasks until the token is cancelled.
#[derive(Clone)]
pub(super) struct Until(pub(super) CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Until {
    fn execute(&self, future: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(future));
    }
}

impl Connection {
    /// Connects. The caller limits the time, and checks the name in the certificate once it knows the datacenter.
    pub(super) async fn open(dialer: &dyn Dialer, tls: Option<&Arc<Tls>>, address: SocketAddr) -> Result<Self, Cause> {
        let (arrival, received) = watch::channel(());
        let mut stream: Box<dyn Stream> =
            Box::new(InspectReader::new(dialer.connect(address).await?, move |_| arrival.send_replace(())));
        let mut certificate = None;
        if let Some(tls) = tls {
            let secured =
                TlsConnector::from(tls.config_for_agents()).connect(ServerName::from(address.ip()), stream).await;
            let secured = secured.map_err(|error| format!("TLS handshake: {error}"))?;
            certificate = secured.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
            stream = Box::new(secured);
        }
        let closed = CancellationToken::new();
        let mut builder = http2::Builder::new(Until(closed.clone()));
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await?;
        // The requests report its error.
        let ended = closed.clone().drop_guard();
        Until(closed.clone()).execute(driver.map(move |_| drop(ended)));
        Ok(Self { address, certificate, sender: Sender(sender), closed, received })
    }

    /// Returns when no byte has arrived for this long. On a slow link, a response may wait longer behind a large body.
    pub(super) async fn silent_for(&self, time: Duration) {
        let mut received = self.received.clone();
        while let Ok(Ok(())) = tokio::time::timeout(time, received.changed()).await {}
    }

    pub(super) async fn greet(&self, own: &Greeting) -> Result<Greeting, Cause> {
        let request = Request::post(greeting::PATH).body(whole_body(serde_json::to_vec(own)?))?;
        let response = self.sender.clone().send(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), GREETING_MAX).collect().await?.to_bytes();
        match status.is_success() {
            true => Ok(serde_json::from_slice(&body)?),
            false => Err(format!("refused: {:.300}", String::from_utf8_lossy(&body)).into()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl Sender {
    pub(super) async fn send(mut self, mut request: Request<LinkBody>) -> Result<Response<Incoming>, Cause> {
        let target = request.uri().path_and_query().ok_or("the request has no path")?.clone();
        *request.uri_mut() = Uri::builder().scheme("http").authority("link").path_and_query(target).build()?;
        Ok(self.0.send_request(request).await?)
    }
}
