//! An HTTP/2 connection to another node: from a client agent to a server, or between datacenters.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::http2::STREAM_ERRORS_MAX;
use futures_util::FutureExt as _;
use http::header::HOST;
use http::{Request, Response, Uri, Version};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio_util::sync::CancellationToken;

use crate::sockets::Stream;

pub(crate) type Cause = Box<dyn Error + Send + Sync>;

/// A body that is sent to another node.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A body of these bytes.
pub fn whole_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

pub(crate) struct Settings {
    /// How many bytes of one body may be under way.
    pub(crate) stream_window: u32,
    /// The same for all bodies.
    pub(crate) connection_window: u32,
    /// The idle time before a ping, and the timeout of that ping.
    pub(crate) ping: Option<Duration>,
}

/// Clones share the connection. It closes when they and all bodies have been dropped.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) address: SocketAddr,
    /// Cancelled when the connection takes no more requests.
    pub(crate) closed: CancellationToken,
    requests: SendRequest<Body>,
    tasks: Until,
}

/// Runs hyper's tasks until the token is cancelled.
#[derive(Clone, Default)]
pub(crate) struct Until(pub(crate) CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Until {
    fn execute(&self, future: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(future));
    }
}

impl Sender {
    pub(crate) async fn open(
        stream: Box<dyn Stream>,
        address: SocketAddr,
        settings: &Settings,
    ) -> Result<Self, Cause> {
        let tasks = Until::default();
        let mut builder = Builder::new(tasks.clone());
        builder.initial_stream_window_size(settings.stream_window);
        builder.initial_connection_window_size(settings.connection_window);
        builder.max_local_error_reset_streams(STREAM_ERRORS_MAX);
        if let Some(ping) = settings.ping {
            builder
                .timer(TokioTimer::new())
                .keep_alive_interval(ping)
                .keep_alive_timeout(ping);
            builder.keep_alive_while_idle(true);
        }
        let (requests, driver) = builder.handshake(TokioIo::new(stream)).await?;
        let closed = tasks.0.child_token();
        let ended = closed.clone().drop_guard();
        // The requests report its error.
        tasks.execute(driver.map(move |_| drop(ended)));
        Ok(Self {
            address,
            closed,
            requests,
            tasks,
        })
    }

    /// Closes the connection at once. All its requests and bodies fail.
    pub(crate) fn abort(&self) {
        self.tasks.0.cancel();
    }

    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Cause> {
        let target = request
            .uri()
            .path_and_query()
            .ok_or("the request has no path")?
            .clone();
        *request.uri_mut() = Uri::builder()
            .scheme("http")
            .authority("node")
            .path_and_query(target)
            .build()?;
        *request.version_mut() = Version::HTTP_2;
        request.headers_mut().remove(HOST);
        self.requests
            .clone()
            .send_request(request)
            .await
            .map_err(|error| {
                if self.tasks.0.is_cancelled() {
                    "the server does not respond".into()
                } else {
                    error.into()
                }
            })
    }

    /// Sends a request, and reads a response of at most `max` bytes.
    pub(crate) async fn fetch(
        &self,
        request: Request<Body>,
        max: usize,
    ) -> Result<Response<Bytes>, Cause> {
        let (head, body) = self.send(request).await?.into_parts();
        Ok(Response::from_parts(
            head,
            Limited::new(body, max).collect().await?.to_bytes(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use hyper::service::service_fn;
    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    use super::*;

    /// The server sends one piece of an endless body every second.
    async fn connected() -> (Sender, JoinHandle<hyper::Result<()>>) {
        let (ours, theirs) = tokio::io::duplex(1024);
        let service = service_fn(|_| async {
            let seconds = stream::repeat(Duration::from_secs(1)).then(sleep);
            let pieces = seconds.map(|()| io::Result::Ok(Frame::data(Bytes::from("piece"))));
            io::Result::Ok(Response::new(StreamBody::new(pieces).boxed_unsync()))
        });
        let server = hyper::server::conn::http2::Builder::new(Until::default());
        let server = tokio::spawn(server.serve_connection(TokioIo::new(theirs), service));
        let settings = Settings {
            stream_window: 1 << 16,
            connection_window: 1 << 16,
            ping: None,
        };
        (
            Sender::open(Box::new(ours), ([127, 0, 0, 1], 0).into(), &settings)
                .await
                .unwrap(),
            server,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_lasts_as_long_as_its_last_body() {
        let (sender, server) = connected().await;
        let mut response = sender.send(Request::default()).await.unwrap();
        drop(sender);
        assert_eq!(
            response
                .frame()
                .await
                .unwrap()
                .unwrap()
                .into_data()
                .unwrap(),
            "piece"
        );
        drop(response);
        assert!(
            tokio::time::timeout(Duration::from_secs(60), server)
                .await
                .is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_abort_fails_bodies_and_requests() {
        let (sender, _server) = connected().await;
        let mut response = sender.send(Request::default()).await.unwrap();
        sender.abort();
        assert!(sender.closed.is_cancelled());
        assert!(response.frame().await.unwrap().is_err());
        assert_eq!(
            sender
                .send(Request::default())
                .await
                .unwrap_err()
                .to_string(),
            "the server does not respond"
        );
    }
}
