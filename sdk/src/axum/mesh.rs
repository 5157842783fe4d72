//! The server side of the mesh, for axum and tonic alike: authenticates connections and admits
//! their requests.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::response::{IntoResponse, Response};
use axum::serve::Listener;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body::{Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::either::Either;
use tower_service::Service as _;

use super::accept::PlainListener;
use super::observe::Observer;
use super::plaintext_count::PlaintextCount;
use crate::call::is_grpc;
use crate::error::{Cause, Rejection, chain};
use crate::mesh::{Admission, Caller, Mesh, MeshStream, Plaintext, Refusal};

const GRPC_PERMISSION_DENIED: &str = "7";

/// Yields authenticated connections, and plain ones where they are allowed. A slow handshake delays
/// no other.
pub(crate) struct MeshListener {
    plain: PlainListener,
    mesh: Mesh,
    plaintext: Arc<CountedPlaintext>,
    handshakes: JoinSet<Result<Accepted, Cause>>,
}

/// The rules for callers without a certificate, and the count of their requests.
pub(crate) struct CountedPlaintext {
    rules: Plaintext,
    count: PlaintextCount,
    observer: Arc<Observer>,
}

/// A connection of a [`MeshListener`].
pub(crate) struct Accepted {
    pub(crate) stream: Either<MeshStream, TcpStream>,
    pub(crate) peer: Peer,
}

/// The other side of a connection.
#[derive(Clone)]
pub(crate) enum Peer {
    Authenticated(Caller, Arc<Observer>),
    Anonymous(SocketAddr, Arc<CountedPlaintext>),
}

impl Peer {
    fn address(&self) -> SocketAddr {
        match self {
            Self::Authenticated(caller, _) => caller.address(),
            Self::Anonymous(address, _) => *address,
        }
    }
}

impl MeshListener {
    pub(super) fn new(
        plain: PlainListener,
        mesh: Mesh,
        rules: Plaintext,
        observer: Arc<Observer>,
    ) -> Self {
        let count = PlaintextCount::new(rules.service());
        Self {
            plain,
            mesh,
            plaintext: Arc::new(CountedPlaintext {
                rules,
                count,
                observer,
            }),
            handshakes: JoinSet::new(),
        }
    }
}

/// Accepts a new connection in plaintext where that is allowed, and otherwise with mutual TLS.
async fn open(
    stream: TcpStream,
    address: SocketAddr,
    mesh: Mesh,
    plaintext: Arc<CountedPlaintext>,
) -> Result<Accepted, Cause> {
    let is_http = true;
    if plaintext.rules.accepts(&stream, is_http).await? {
        return Ok(Accepted {
            peer: Peer::Anonymous(address, plaintext),
            stream: Either::Right(stream),
        });
    }

    let stream = mesh.open(stream, is_http).await.map_err(|refused| {
        if let Some(rejection) = refused.rejection {
            let log = &plaintext.observer.log;
            log.refuse_connection(None, rejection.failure());
        }
        refused.error
    })?;
    Ok(Accepted {
        peer: Peer::Authenticated(stream.peer().clone(), Arc::clone(&plaintext.observer)),
        stream: Either::Left(stream),
    })
}

impl Listener for MeshListener {
    type Io = Accepted;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Accepted, SocketAddr) {
        loop {
            tokio::select! {
                (stream, address) = self.plain.accept() => {
                    let mesh = self.mesh.clone();
                    let plaintext = Arc::clone(&self.plaintext);
                    self.handshakes.spawn(open(stream, address, mesh, plaintext));
                }
                Some(Ok(handshake)) = self.handshakes.join_next() => match handshake {
                    Ok(accepted) => {
                        let address = accepted.peer.address();
                        return (accepted, address);
                    }
                    Err(error) => tracing::warn!(error = chain(&*error), "refused a caller"),
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.plain.local_addr()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Authorizes a request to a server in the mesh, and passes it to the router. It refuses a request
/// that the intentions deny, and aborts a running one when a changed intention denies it.
///
/// It has to run before the router, because it normalizes the path that the router matches.
pub(crate) async fn enforce(
    mut request: Request,
    mut router: Router,
) -> Result<Response, Infallible> {
    let Some(ConnectInfo::<Peer>(peer)) = request.extensions_mut().remove() else {
        // A layer of the application has removed the extensions.
        return Ok(StatusCode::INTERNAL_SERVER_ERROR.into_response());
    };
    let is_grpc = is_grpc(request.headers());
    let is_connect = request.method() == Method::CONNECT;
    request.extensions_mut().insert(ConnectInfo(peer.address()));

    // A caller without a certificate has no identity, so intentions cannot apply to it. It is
    // served only in permissive mode or on an exposed path.
    let (caller, observer) = match peer {
        Peer::Authenticated(caller, observer) => (caller, observer),
        Peer::Anonymous(address, plaintext) => {
            if !plaintext.rules.admit(&mut request) {
                let response = deny(Plaintext::REFUSAL.to_owned(), is_grpc);
                let response = ([Rejection::PLAINTEXT_HEADER], response).into_response();
                return Ok(plaintext.observer.refuse(&mut request, None, response));
            }
            if !plaintext.rules.exposes(&request) {
                plaintext.count.add(address);
            }
            return router.call(request).await;
        }
    };

    // `admit` normalizes and authorizes the request. It returns a future, which resolves if a later
    // change of the intentions denies the request.
    let mut admission = match caller.admit(&mut request) {
        Ok(admission) => admission,
        Err(refusal) => {
            let response = refuse(refusal, is_grpc);
            return Ok(observer.refuse(&mut request, Some(caller.service()), response));
        }
    };
    // Handlers can extract the caller as `ConnectInfo<Caller>` or as `Extension<Caller>`.
    request.extensions_mut().insert(ConnectInfo(caller.clone()));
    request.extensions_mut().insert(caller);

    // A denial while the handler runs cancels the handler.
    let response = tokio::select! {
        response = router.call(request) => response?,
        refusal = &mut admission => return Ok(refuse(refusal, is_grpc)),
    };

    // A tunnel outlives its response, so a later denial has to close the whole connection.
    let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS
        || (is_connect && response.status().is_success());
    if is_tunnel {
        admission.keep_with_connection();
        return Ok(response);
    }
    Ok(response.map(|body| Body::new(WhileAdmitted { body, admission })))
}

fn refuse(refusal: Refusal, is_grpc: bool) -> Response {
    match refusal {
        Refusal::Malformed => (StatusCode::BAD_REQUEST, refusal.to_string()).into_response(),
        _ => deny(refusal.to_string(), is_grpc),
    }
}

fn deny(text: String, is_grpc: bool) -> Response {
    let denied = ("x-callboard-error", "denied");
    if !is_grpc {
        return (StatusCode::FORBIDDEN, [denied], text).into_response();
    }

    let headers = [
        ("content-type", "application/grpc"),
        ("grpc-status", GRPC_PERMISSION_DENIED),
        ("grpc-message", &text),
        denied,
    ];
    headers.into_response()
}

/// A response body that fails when its request is denied.
struct WhileAdmitted {
    body: Body,
    admission: Admission,
}

impl http_body::Body for WhileAdmitted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match Pin::new(&mut self.admission).poll(cx) {
            Poll::Ready(refusal) => Poll::Ready(Some(Err(axum::Error::new(refusal)))),
            Poll::Pending => Pin::new(&mut self.body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
