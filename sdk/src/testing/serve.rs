//! The connections of the registry in memory: parses requests, applies faults, and blocks where the
//! API says so.
//!
//! A blocking query ends when the index of its data is higher than the requested one, at its
//! timeout, or when a fault affects it. Started by [`super::Registry`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use callboard_proto::api::meta::{DEFAULT_INTENTION_POLICY, INDEX, KNOWN_LEADER, LAST_CONTACT};
use callboard_proto::api::query::{Consistency, Params, ReadOptions};
use callboard_proto::index::{WAIT_DEFAULT, WAIT_MAX};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::fault::{ActiveFaults, Fault, Lookup};
use super::request::{Call, Reply};
use super::routes;
use super::shared::{Access, Shared};
use super::state::State;

/// Maximum size of a request body in bytes.
const BODY_MAX: usize = 1 << 20;

/// A body that may end in the middle.
#[derive(Debug)]
pub(super) struct TruncatableBody {
    unsent: Option<Bytes>,
    announced_length: u64,
    ends_with_error: bool,
}

impl Body for TruncatableBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let this = self.get_mut();
        match this.unsent.take() {
            Some(bytes) if !bytes.is_empty() => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            _ if this.ends_with_error => {
                Poll::Ready(Some(Err(io::ErrorKind::ConnectionReset.into())))
            }
            _ => Poll::Ready(None),
        }
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.announced_length)
    }
}

/// Serves HTTP on one connection to the fake registry for tests, until the client disconnects or
/// the test closes the registry's connections.
///
/// One fake registry can play several servers. `server` names the one that the client connected to,
/// for the request log and for faults that affect only one server.
pub(super) async fn connection<S>(shared: Arc<Shared>, server: String, stream: S)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (http2_streams_max, closed) = shared.record_connection();

    let closed_for_requests = closed.clone();
    let service = service_fn(move |request| {
        let shared = shared.clone();
        let server = server.clone();
        let is_closing = closed_for_requests.is_cancelled();
        async move {
            // A request that arrives while the connection is being closed is not served.
            if is_closing {
                Err(io::ErrorKind::ConnectionReset.into())
            } else {
                handle(&shared, &server, request).await
            }
        }
    });

    // The results are ignored: an error means that the client disconnected or that the test
    // injected a fault, and both are expected.
    match http2_streams_max {
        // The test has not enabled HTTP/2.
        None => {
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service);
            let _ = closed.run_until_cancelled(connection).await;
        }
        // The client may use HTTP/1.1 or HTTP/2.
        Some(streams_max) => {
            let mut builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            builder.http2().max_concurrent_streams(streams_max);
            let connection = builder.serve_connection(TokioIo::new(stream), service);
            let _ = closed.run_until_cancelled(connection).await;
        }
    }
}

/// Logs and handles a request. An error makes hyper close the connection without a response.
async fn handle(
    shared: &Shared,
    server: &str,
    request: Request<Incoming>,
) -> Result<Response<TruncatableBody>, io::Error> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, BODY_MAX)
        .collect()
        .await
        .map_err(io::Error::other)?
        .to_bytes();

    // Logged before it is handled, so that a test also sees the requests that block or hang.
    let target = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let over_http2 = head.version == Version::HTTP_2;
    shared.log_request(format!("{server} {} {target}", head.method), over_http2);

    let (reply, faults) = reply(shared, server, &head, &body).await;
    let reply = match faults.replacement {
        Some(Fault::Close) => return Err(io::ErrorKind::ConnectionReset.into()),
        Some(Fault::Status(status, text)) => Reply::text(status, text),
        Some(Fault::NoIndex) if reply.index.is_some() => Reply {
            index: None,
            body: b"[]".to_vec(),
            ..reply
        },
        _ => reply,
    };
    response(&reply, &faults)
}

/// Converts a reply of the fake registry to an HTTP response with Consul's headers, and applies the
/// injected faults that change them or the body. An error makes hyper close the connection without
/// a response.
fn response(reply: &Reply, faults: &ActiveFaults) -> Result<Response<TruncatableBody>, io::Error> {
    // To simulate a connection that breaks in the middle of the body, announce the full length,
    // send half, and then fail. An empty body cannot be halved, so fail before the headers.
    let whole = Bytes::copy_from_slice(&reply.body);
    if faults.truncates_body && whole.is_empty() {
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    let sent = if faults.truncates_body {
        whole.slice(..whole.len() / 2)
    } else {
        whole.clone()
    };
    let body = TruncatableBody {
        unsent: Some(sent),
        announced_length: whole.len() as u64,
        ends_with_error: faults.truncates_body,
    };

    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(reply.status).map_err(io::Error::other)?;

    // Only endpoints that support blocking queries have an index, and send `X-Consul-Index` with
    // its related headers.
    if let Some(index) = reply.index {
        let headers = response.headers_mut();
        headers.insert(INDEX, index.into());
        headers.insert(
            KNOWN_LEADER,
            HeaderValue::from_static(if faults.leaderless { "false" } else { "true" }),
        );
        headers.insert(DEFAULT_INTENTION_POLICY, HeaderValue::from_static("allow"));
        headers.insert(LAST_CONTACT, HeaderValue::from_static("0"));
    }
    Ok(response)
}

/// Executes a request to the fake registry, with Consul's blocking queries and with the faults that
/// the test has injected for `server`.
///
/// A blocking query is evaluated again after each change of the registry, until its data has
/// changed, its wait time is over, or a fault ends it. Returns the reply and the faults in force at
/// that moment, because the caller applies those that alter the response.
async fn reply(shared: &Shared, server: &str, head: &Parts, body: &[u8]) -> (Reply, ActiveFaults) {
    let path = head.uri.path();
    let (params, options) = match parse_query(head.uri.query().unwrap_or_default()) {
        Ok(parsed) => parsed,
        Err(bad_request) => return (bad_request, ActiveFaults::default()),
    };

    let mut faults = shared.faults(server, &head.method, path, Lookup::Arrival);
    if !faults.delay.is_zero() {
        tokio::time::sleep(faults.delay).await;
    }

    let mut changed = shared.changed.subscribe();
    let is_read = head.method == Method::GET;
    let is_stale_read = is_read && options.consistency == Consistency::Stale;
    let deadline = Instant::now() + options.wait.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX);
    let mut query = BlockingQuery {
        index: options.index.filter(|_| is_read).map(|index| index.0),
        was_absent: false,
    };

    loop {
        // Clear the notification before reading the state, so that a change after the read ends
        // the wait below.
        changed.borrow_and_update();
        // A hanging request waits without a deadline, until the test removes the fault.
        while faults.hang {
            // Cannot fail, because the sender is in `shared`.
            let _ = changed.changed().await;
            faults = shared.faults(server, &head.method, path, Lookup::Recheck);
        }

        // With these faults the request must not be executed. The 500 is only a placeholder: the
        // caller closes the connection or sends the injected status instead.
        if matches!(faults.replacement, Some(Fault::Close | Fault::Status(..))) {
            return (Reply::text(500, ""), faults);
        }
        // As in Consul, only stale reads work without a leader.
        if faults.leaderless && !is_stale_read {
            return (Reply::text(500, "No cluster leader"), faults);
        }

        let now = Instant::now();
        let call = Call {
            method: &head.method,
            path,
            params: &params,
            options: &options,
            body,
            now,
        };
        let reply = match &faults.old_state {
            // Simulates a follower that lags. It is cloned because `handle` takes `&mut State`.
            Some(snapshot) if is_stale_read => routes::handle(&mut State::clone(snapshot), &call),
            _ if is_read => shared.with(Access::Read, |state| routes::handle(state, &call)),
            _ => shared.with(Access::Write, |state| routes::handle(state, &call)),
        };

        let is_satisfied = query.is_satisfied_by(&reply);
        let fault_ends_wait =
            faults.never_blocks || faults.replacement.is_some() || faults.truncates_body;
        if is_satisfied || fault_ends_wait || now >= deadline {
            return (reply, faults);
        }

        // The result is ignored, because the next iteration checks both the data and the deadline.
        let _ = tokio::time::timeout_at(deadline, changed.changed()).await;
        faults = shared.faults(server, &head.method, path, Lookup::Recheck);
    }
}

/// Parses a query string. The error is the reply to a malformed one.
fn parse_query(query: &str) -> Result<(Params<'_>, ReadOptions), Reply> {
    let params = Params::parse(query).map_err(|error| Reply::text(400, error.to_string()))?;
    let options =
        ReadOptions::from_params(&params).map_err(|error| Reply::text(400, error.to_string()))?;
    Ok((params, options))
}

/// What a request waits for.
struct BlockingQuery {
    /// The index whose data the client already has; `None` if the request does not block.
    index: Option<u64>,
    /// Whether the previous reply said that the value does not exist.
    was_absent: bool,
}

impl BlockingQuery {
    /// Returns whether a reply ends the request. Remembers a reply that does not.
    fn is_satisfied_by(&mut self, reply: &Reply) -> bool {
        let (Some(client_index), Some(index)) = (self.index, reply.index) else {
            return true;
        };
        let has_changed = if reply.has_pseudo_index {
            index != client_index
        } else {
            index > client_index
        };

        // A missing value has the index of other data, whose changes must not end the query.
        let is_still_absent = self.was_absent && reply.absent;
        if has_changed && !is_still_absent {
            return true;
        }

        if has_changed {
            self.index = Some(index);
        }
        self.was_absent = reply.absent;
        false
    }
}
