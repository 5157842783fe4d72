//! How a client or an application calls a service: at the port of a proxy, or with the SDK. It also
//! decides whether a response is the one that the application has sent.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::Policy;
use callboard::tonic::Channel;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client as HyperClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use super::Error;
use super::wire::{self, Lines};
use super::world::{Protocol, Route, Service};

/// After this many messages, the client of [`Route::Sampled`] cancels.
const SAMPLE: usize = 100;
/// The stream window of a client that cancels or does not read. With a small one, few messages are
/// enough to fill the buffers of the proxy.
const GREEDY_STREAM_WINDOW: u32 = 1024;
/// h2 limits the small frames on a connection by its window. The client's own library must not be
/// what ends a connection.
const GREEDY_CONNECTION_WINDOW: u32 = 1 << 28;

type Body = UnsyncBoxBody<Bytes, Error>;
type Sender = BoxCloneSyncService<Request<Full<Bytes>>, Response<Body>, Error>;

pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// One client's way to a service, with connections of its own.
#[derive(Clone)]
pub(super) struct Front {
    service: &'static Service,
    way: Way,
    sender: Sender,
}

#[derive(Clone)]
pub(super) enum Way {
    Proxy(SocketAddr),
    Sdk(callboard::Client),
}

impl Front {
    pub(super) fn new(service: &'static Service, route: Route, way: Way) -> Result<Self, Error> {
        let sender = match (&way, service.protocol) {
            (Way::Proxy(_), _) => sender(hyper_client(service.protocol, route)),
            (Way::Sdk(client), Protocol::Grpc) => {
                let channel = Channel::of(client, service.name, Policy::default())?;
                sender(channel.map_request(|request: Request<Full<Bytes>>| {
                    request.map(tonic::body::Body::new)
                }))
            }
            (Way::Sdk(client), _) => {
                sender(client.http::<Full<Bytes>>(service.name, Policy::default())?)
            }
        };
        Ok(Self {
            service,
            way,
            sender,
        })
    }

    /// Makes one call, and reads as much as its client does. A gRPC call tells its `deadline`.
    pub(super) async fn call(&self, route: Route, deadline: Option<Duration>) -> Result<(), Error> {
        if self.service.protocol == Protocol::Tcp {
            return wire::query(&mut self.log_in().await?, route.work_ms()).await;
        }

        let deadline = deadline.filter(|_| !matches!(route, Route::Unread { .. }));
        let mut body = self.open(route, deadline).await?;
        let wanted = match route {
            Route::Failing => return Ok(()),
            Route::Unread { .. } => {
                tokio::spawn(async move {
                    let _kept_open = body;
                    std::future::pending::<()>().await;
                });
                return Ok(());
            }
            Route::Sampled { .. } => SAMPLE * wire::SMALL_MESSAGE.len(),
            Route::Download { megabytes } => megabytes << 20,
            _ => wire::SMALL_MESSAGE.len(),
        };

        let mut received = 0;
        while let Some(count) = next_bytes(&mut body).await? {
            received += count;
            if matches!(route, Route::Sampled { .. }) && received >= wanted {
                return Ok(());
            }
        }
        if received != wanted {
            return Err("the body is incomplete".into());
        }
        Ok(())
    }

    /// Sends a request, and returns the body of the application's response.
    pub(super) async fn open(
        &self,
        route: Route,
        deadline: Option<Duration>,
    ) -> Result<Body, Error> {
        let request = self.request(route, deadline)?;
        let (head, body) = self.sender.clone().oneshot(request).await?.into_parts();

        match head.headers.get(wire::SERVED_BY) {
            Some(name) if name == self.service.name => Ok(body),
            Some(name) => Err(format!("reached the wrong service {name:?}").into()),
            None => {
                grpc_status(&head.headers)?;
                let text = body.collect().await?.to_bytes();
                Err(format!("{}: {}", head.status, String::from_utf8_lossy(&text)).into())
            }
        }
    }

    fn request(
        &self,
        route: Route,
        deadline: Option<Duration>,
    ) -> http::Result<Request<Full<Bytes>>> {
        let authority = match &self.way {
            Way::Proxy(address) => address.to_string(),
            Way::Sdk(_) => self.service.name.to_owned(),
        };
        let mut request =
            Request::builder().uri(format!("http://{authority}{}{}", wire::PATH, route.name()));

        let is_grpc = self.service.protocol == Protocol::Grpc;
        if is_grpc {
            request = request
                .version(http::Version::HTTP_2)
                .header("content-type", "application/grpc")
                .header("te", "trailers");
            if let Some(deadline) = deadline {
                request = request.header("grpc-timeout", format!("{}m", deadline.as_millis()));
            }
        }

        // A POST cannot be repeated, so both kinds are among the routes.
        let body = match route {
            Route::Upload { megabytes } => wire::message(megabytes << 20),
            Route::Slow { .. } | Route::Nested { .. } => wire::SMALL_MESSAGE,
            _ if is_grpc => wire::SMALL_MESSAGE,
            _ => return request.method("GET").body(Full::default()),
        };
        request.method("POST").body(Full::new(body))
    }

    /// Opens a connection to a TCP service.
    pub(super) async fn log_in(&self) -> Result<Lines<Box<dyn Connection>>, Error> {
        let connection: Box<dyn Connection> = match &self.way {
            Way::Proxy(address) => Box::new(TcpStream::connect(address).await?),
            Way::Sdk(client) => Box::new(client.connect(self.service.name).await?),
        };

        let mut lines = Lines::new(connection);
        let greeting = lines.receive().await?;
        if greeting != self.service.name {
            return Err(format!("the server says: {greeting}").into());
        }
        lines.send(wire::LOGIN).await?;
        Ok(lines)
    }
}

/// Returns the size of the next piece of a body, or `None` at its orderly end.
pub(super) async fn next_bytes(body: &mut Body) -> Result<Option<usize>, Error> {
    let Some(frame) = body.frame().await.transpose()? else {
        return Ok(None);
    };
    if let Some(trailers) = frame.trailers_ref() {
        grpc_status(trailers)?;
    }
    Ok(frame.data_ref().map(Bytes::len))
}

fn grpc_status(headers: &HeaderMap) -> Result<(), Error> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        None | Some("0") => Ok(()),
        // The deadline may pass at the proxy a moment before it does at the client.
        Some("4") => Err(super::tally::TIMED_OUT.into()),
        Some(status) => {
            let message = text("grpc-message").unwrap_or_default().replace("%20", " ");
            Err(format!("gRPC status {status}: {message}").into())
        }
    }
}

/// Its default windows are those of tonic's channel.
fn hyper_client(protocol: Protocol, route: Route) -> HyperClient<HttpConnector, Full<Bytes>> {
    let mut builder = HyperClient::builder(TokioExecutor::new());
    builder.http2_only(protocol == Protocol::Grpc);
    if matches!(route, Route::Sampled { .. } | Route::Unread { .. }) {
        builder.http2_initial_connection_window_size(GREEDY_CONNECTION_WINDOW);
        builder.http2_initial_stream_window_size(GREEDY_STREAM_WINDOW);
    }

    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    builder.build(connector)
}

fn sender<S, B>(service: S) -> Sender
where
    S: tower::Service<Request<Full<Bytes>>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<Error>,
    S::Future: Send,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Error>,
{
    let boxed = |body: B| body.map_err(Into::<Error>::into).boxed_unsync();
    let service = service.map_response(move |response: Response<B>| response.map(boxed));
    BoxCloneSyncService::new(service.map_err(Into::<Error>::into))
}
