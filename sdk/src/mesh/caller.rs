//! The service at the other end of an accepted connection, and its admitted requests, which a later
//! denial ends.
//!
//! One task for each connection authorizes the open requests again when the intentions change. The
//! server ends a denied request when its [`Admission`] completes. A request that is still open a
//! second later, such as a WebSocket, ends with the whole connection.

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
use crate::route::rbac::Refusal;
use crate::route::{CallView, Spelling};

/// How long a denied request may stay open before its connection is closed.
const DENIAL_GRACE: Duration = Duration::from_secs(1);

/// The authenticated service at the other end of a connection. Servers of `axum::serve` and
/// `tonic::serve` put it into the extensions of each request.
#[derive(Debug, Clone)]
pub struct Caller(Arc<Connection>);

/// The identity that the handshake has established.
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
    open_calls: Mutex<Vec<Weak<OpenCall>>>,
    /// Owns the calls that last as long as the connection: upgrades, and the connection itself.
    lasting_calls: Mutex<Vec<Arc<OpenCall>>>,
    /// Starts the task that authorizes the open calls again.
    start_reauthorizing: Once,
}

/// A request or a whole connection, with the data that is needed to authorize it again.
#[derive(Debug, Default)]
struct OpenCall {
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
    call: Arc<OpenCall>,
    denied: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Caller {
    pub(super) fn new(peer: Peer, mesh: Mesh, closed: CancellationToken) -> Self {
        Self(Arc::new(Connection {
            peer,
            mesh,
            closed,
            open_calls: Mutex::default(),
            lasting_calls: Mutex::default(),
            start_reauthorizing: Once::new(),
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
        let settings = self.0.mesh.shared.settings.incoming_http();
        prepare(request, settings, &self.0.peer.header).ok_or(Refusal::Malformed)?;
        let spelling = Spelling::take(request).filter(|_| !settings.merges_slashes);

        // The head is copied, because it is needed again when the intentions change.
        let head = (
            request.method().clone(),
            request.uri().clone(),
            request.headers().clone(),
        );
        let admission = self.open(OpenCall {
            head: Some(head),
            ..OpenCall::default()
        })?;

        if let Some(Spelling { original, .. }) = spelling {
            let as_spelled = CallView {
                uri: &original,
                ..CallView::of(request)
            };
            let intentions = &self.0.mesh.shared.intentions;
            if intentions.allows_as_spelled(self.service(), &as_spelled) {
                *request.uri_mut() = original;
            }
        }
        Ok(admission)
    }

    /// Decides about the connection as a whole.
    pub(super) fn admit_connection(&self) -> Result<(), Refusal> {
        self.open(OpenCall::default())
            .map(Admission::keep_with_connection)
    }

    /// Authorizes a call, and tracks it so that a later change of the intentions can deny it.
    fn open(&self, call: OpenCall) -> Result<Admission, Refusal> {
        let call = Arc::new(call);

        // Tracked before it is authorized, so that no change falls between the two.
        self.track(&call);
        self.authorize(&call)?;

        self.0.start_reauthorizing.call_once(|| {
            let closed = self.0.closed.clone();
            tokio::spawn(closed.run_until_cancelled_owned(self.clone().reauthorize_on_changes()));
        });

        let denied = Box::pin(call.denied.clone().cancelled_owned());
        Ok(Admission {
            caller: self.clone(),
            call,
            denied,
        })
    }

    fn track(&self, call: &Arc<OpenCall>) {
        let mut open_calls = self.0.open_calls.lock();
        // Ended calls are removed only when the list would have to grow, not at every request.
        if open_calls.len() == open_calls.capacity() {
            open_calls.retain(|earlier| earlier.strong_count() > 0);
        }
        open_calls.push(Arc::downgrade(call));
    }

    fn authorize(&self, call: &OpenCall) -> Result<(), Refusal> {
        let request = call.head.as_ref().map(|(method, uri, headers)| CallView {
            method,
            uri,
            headers,
            source: None,
        });
        let intentions = &self.0.mesh.shared.intentions;
        intentions.authorize(self.service(), request.as_ref())
    }

    fn still_open(&self) -> Vec<Arc<OpenCall>> {
        let open_calls = self.0.open_calls.lock();
        open_calls.iter().filter_map(Weak::upgrade).collect()
    }

    /// Ends the calls that the intentions deny, after each change of the intentions.
    async fn reauthorize_on_changes(self) {
        let mut intentions = self.0.mesh.shared.intentions.clone();
        loop {
            if let Some(reason) = self.cancel_denied_calls() {
                warn!(
                    caller = self.service(),
                    %reason,
                    "ending open calls that are no longer allowed"
                );

                // The server gets time to end only the denied requests, so that the other streams
                // of the connection continue.
                tokio::time::sleep(DENIAL_GRACE).await;
                let has_denied_call = self
                    .still_open()
                    .iter()
                    .any(|call| call.denied.is_cancelled());
                if has_denied_call {
                    self.0.closed.cancel();
                    return;
                }
            }

            if !intentions.changed().await {
                return;
            }
        }
    }

    /// Completes the [`Admission`] of each open call that the intentions deny. Returns the reason
    /// for the last of these calls; none if all calls are allowed.
    fn cancel_denied_calls(&self) -> Option<Refusal> {
        let mut last_refusal = None;
        for call in self.still_open() {
            if let Err(refusal) = self.authorize(&call) {
                // Stored first, because the admission reads the reason when it wakes.
                last_refusal = Some(*call.refusal.get_or_init(|| refusal));
                call.denied.cancel();
            }
        }
        last_refusal
    }
}

impl Admission {
    /// Extends the request to the end of its connection, which a denial then closes. For upgrades,
    /// such as to a WebSocket.
    pub fn keep_with_connection(self) {
        self.caller.0.lasting_calls.lock().push(self.call);
    }
}

impl Future for Admission {
    type Output = Refusal;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Refusal> {
        std::task::ready!(self.denied.as_mut().poll(cx));
        let refusal = self.call.refusal.get().copied();
        Poll::Ready(refusal.unwrap_or(Refusal::Default))
    }
}
