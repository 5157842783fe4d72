//! The server side of the mesh, for axum and tonic alike: authenticates connections and admits their requests.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::{IncomingStream, Listener};
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body::{Frame, SizeHint};
use tokio::task::JoinSet;

use super::accept::PlainListener;
use crate::call::is_grpc;
use crate::error::{Error, chain};
use crate::mesh::{Admission, Caller, Mesh, MeshStream, Refusal};

/// Yields authenticated connections. A slow handshake delays no other.
pub(crate) struct MeshListener {
    plain: PlainListener,
    mesh: Mesh,
    handshakes: JoinSet<Result<MeshStream, Error>>,
}

impl MeshListener {
    pub(super) fn new(plain: PlainListener, mesh: Mesh) -> Self {
        Self { plain, mesh, handshakes: JoinSet::new() }
    }
}

impl Listener for MeshListener {
    type Io = MeshStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (MeshStream, SocketAddr) {
        loop {
            tokio::select! {
                (stream, _) = self.plain.accept() => {
                    let mesh = self.mesh.clone();
                    self.handshakes.spawn(async move { mesh.authenticate(stream).await });
                }
                Some(Ok(handshake)) = self.handshakes.join_next() => match handshake {
                    Ok(stream) => {
                        let address = stream.peer().address();
                        return (stream, address);
                    }
                    Err(error) => tracing::warn!(error = chain(&error), "refused a caller"),
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.plain.local_addr()
    }
}

impl Connected<IncomingStream<'_, MeshListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, MeshListener>) -> Self {
        stream.io().peer().clone()
    }
}

/// Serves a request while the intentions allow it. It has to run before the router, because it normalizes the path.
pub(crate) async fn enforce(ConnectInfo(caller): ConnectInfo<Caller>, mut request: Request, next: Next) -> Response {
    let (is_grpc, is_connect) = (is_grpc(request.headers()), request.method() == Method::CONNECT);
    let mut admission = match caller.admit(&mut request) {
        Ok(admission) => admission,
        Err(refusal) => return refuse(refusal, is_grpc),
    };
    request.extensions_mut().insert(ConnectInfo(caller.address()));
    request.extensions_mut().insert(caller);
    let response = tokio::select! {
        response = next.run(request) => response,
        refusal = &mut admission => return refuse(refusal, is_grpc),
    };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS || (is_connect && response.status().is_success()) {
        admission.keep_with_connection();
        return response;
    }
    response.map(|body| Body::new(WhileAdmitted { body, admission }))
}

fn refuse(refusal: Refusal, is_grpc: bool) -> Response {
    let (text, denied) = (refusal.to_string(), ("x-callboard-error", "denied"));
    match refusal {
        Refusal::Malformed => (StatusCode::BAD_REQUEST, text).into_response(),
        // The status is PERMISSION_DENIED.
        _ if is_grpc => [("content-type", "application/grpc"), ("grpc-status", "7"), ("grpc-message", &text), denied]
            .into_response(),
        _ => (StatusCode::FORBIDDEN, [denied], text).into_response(),
    }
}

/// A response body that fails when its request is denied.
struct WhileAdmitted {
    body: Body,
    admission: Admission,
}

impl http_body::Body for WhileAdmitted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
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
