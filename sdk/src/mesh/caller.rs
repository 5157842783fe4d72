//! The service at the other end of an accepted connection, and its admitted requests, which a later
//! denial ends.
//!
//! One task for each connection judges the open requests again when the intentions change. Whoever
//! serves a request ends it then. What is still open a second later, such as a WebSocket, ends with
//! the whole connection.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, Request, Uri};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tracing::warn;

use super::identity::Mesh;
use super::prepare::prepare;
use super::verdict::Refusal;
use crate::route::CallView;

/// How long a denied request may stay open before its connection is closed.
const END_MAX: Duration = Duration::from_secs(1);

/// The authenticated service at the other end of a connection. Servers of `axum::serve` and
/// `tonic::serve` put it into the extensions of each request.
#[derive(Debug, Clone)]
pub struct Caller(Arc<Connection>);

/// What the handshake has shown.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) service: String,
    pub(super) spiffe_id: String,
    /// The value of `X-Forwarded-Client-Cert`.
    pub(super) header: HeaderValue,
    pub(super) address: SocketAddr,
}

#[derive(Debug)]
struct Connection {
    peer: Peer,
    mesh: Mesh,
    /// Cancelled when the stream is dropped, or to make it fail.
    closed: CancellationToken,
    open: Mutex<Vec<Weak<Admitted>>>,
    /// What lasts as long as the connection.
    kept: Mutex<Vec<Arc<Admitted>>>,
    reviewing: Once,
}

#[derive(Debug, Default)]
struct Admitted {
    /// None for a connection that is not read as HTTP.
    head: Option<(Method, Uri, HeaderMap)>,
    refusal: OnceLock<Refusal>,
    denied: CancellationToken,
}

/// The permission to serve one request: a future that completes when a changed intention denies it.
///
/// Keep it until the response has ended. If it still exists a second after a denial, the connection
/// is closed.
#[derive(Debug)]
#[must_use = "a later denial ends the request only while this exists"]
pub struct Admission {
    caller: Caller,
    admitted: Arc<Admitted>,
    denied: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Caller {
    pub(super) fn new(peer: Peer, mesh: Mesh, closed: CancellationToken) -> Self {
        let open = Mutex::default();
        let kept = Mutex::default();
        Self(Arc::new(Connection {
            peer,
            mesh,
            closed,
            open,
            kept,
            reviewing: Once::new(),
        }))
    }

    /// Returns the name of the service.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.0.peer.service
    }

    /// Returns the SPIFFE ID in its certificate.
    #[must_use]
    pub fn spiffe_id(&self) -> &str {
        &self.0.peer.spiffe_id
    }

    /// Returns the address from which it connected.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.peer.address
    }

    /// Normalizes a request, sets its `X-Forwarded-Client-Cert`, and decides about the result,
    /// which is the request to serve. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The reason why it is refused. Every request is refused while the intentions are unknown: see
    /// [`Mesh::intentions`].
    pub fn admit<B>(&self, request: &mut Request<B>) -> Result<Admission, Refusal> {
        prepare(
            request,
            self.0.mesh.shared.settings.incoming_http(),
            &self.0.peer.header,
        )
        .ok_or(Refusal::Malformed)?;
        let head = (
            request.method().clone(),
            request.uri().clone(),
            request.headers().clone(),
        );
        self.open(Admitted {
            head: Some(head),
            ..Admitted::default()
        })
    }

    /// Decides about the connection as a whole.
    pub(super) fn admit_connection(&self) -> Result<(), Refusal> {
        self.open(Admitted::default())
            .map(Admission::keep_with_connection)
    }

    fn open(&self, admitted: Admitted) -> Result<Admission, Refusal> {
        let admitted = Arc::new(admitted);
        // Listed before it is judged, so that no change falls between the two.
        let mut open = self.0.open.lock();
        if open.len() == open.capacity() {
            open.retain(|earlier| earlier.strong_count() > 0);
        }
        open.push(Arc::downgrade(&admitted));
        drop(open);
        self.judge(&admitted)?;
        self.0.reviewing.call_once(|| {
            tokio::spawn(
                self.0
                    .closed
                    .clone()
                    .run_until_cancelled_owned(self.clone().review()),
            );
        });
        let denied = Box::pin(admitted.denied.clone().cancelled_owned());
        Ok(Admission {
            caller: self.clone(),
            admitted,
            denied,
        })
    }

    fn judge(&self, admitted: &Admitted) -> Result<(), Refusal> {
        let call = admitted
            .head
            .as_ref()
            .map(|(method, uri, headers)| CallView {
                method,
                uri,
                headers,
                source: None,
            });
        self.0
            .mesh
            .shared
            .intentions
            .judge(self.service(), call.as_ref())
    }

    fn still_open(&self) -> Vec<Arc<Admitted>> {
        self.0
            .open
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Ends the requests that are no longer allowed, after each change of the intentions.
    async fn review(self) {
        let mut intentions = self.0.mesh.shared.intentions.clone();
        loop {
            let mut last = None;
            for admitted in self.still_open() {
                if let Err(refusal) = self.judge(&admitted) {
                    last = Some(*admitted.refusal.get_or_init(|| refusal));
                    admitted.denied.cancel();
                }
            }
            if let Some(reason) = last {
                warn!(
                    caller = self.service(),
                    %reason,
                    "ending open calls that are no longer allowed"
                );
                tokio::time::sleep(END_MAX).await;
                if self
                    .still_open()
                    .iter()
                    .any(|admitted| admitted.denied.is_cancelled())
                {
                    return self.0.closed.cancel();
                }
            }
            if !intentions.changed().await {
                return;
            }
        }
    }
}

impl Admission {
    /// Extends the request to the end of its connection, which a denial then closes. For upgrades,
    /// such as to a WebSocket.
    pub fn keep_with_connection(self) {
        self.caller.0.kept.lock().push(self.admitted);
    }
}

impl Future for Admission {
    type Output = Refusal;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Refusal> {
        self.denied.as_mut().poll(cx).map(|()| {
            self.admitted
                .refusal
                .get()
                .copied()
                .unwrap_or(Refusal::Default)
        })
    }
}
