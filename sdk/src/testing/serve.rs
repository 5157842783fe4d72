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

use super::fault::{ActiveFaults, Fault};
use super::request::{Call, Reply};
use super::routes;
use super::shared::Shared;
use super::state::State;

/// Maximum size of a request body in bytes.
const BODY_MAX: usize = 1 << 20;

/// A body that may end in the middle.
#[derive(Debug)]
pub(super) struct TruncatableBody {
    left: Option<Bytes>,
    length: u64,
    cut: bool,
}

impl Body for TruncatableBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let this = self.get_mut();
        match this.left.take() {
            Some(bytes) if !bytes.is_empty() => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            _ if this.cut => Poll::Ready(Some(Err(io::ErrorKind::ConnectionReset.into()))),
            _ => Poll::Ready(None),
        }
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.length)
    }
}

/// Serves one connection until it ends or the registry closes it.
pub(super) async fn connection<S>(shared: Arc<Shared>, server: String, stream: S)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (http2, closed) = shared.connected();
    let hung_up = closed.clone();
    let service = service_fn(move |request| {
        let shared = shared.clone();
        let server = server.clone();
        let hung_up = hung_up.is_cancelled();
        async move {
            // A request that arrives while the connection is being closed is not served.
            if hung_up {
                Err(io::ErrorKind::ConnectionReset.into())
            } else {
                answer(&shared, &server, request).await
            }
        }
    });
    // An error means that the client disconnected, or a requested fault.
    match http2 {
        None => {
            let serving = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service);
            let _ = closed.run_until_cancelled(serving).await;
        }
        Some(streams) => {
            let mut either = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            either.http2().max_concurrent_streams(streams);
            let _ = closed
                .run_until_cancelled(either.serve_connection(TokioIo::new(stream), service))
                .await;
        }
    }
}

async fn answer(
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
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    shared.note(
        format!("{server} {} {path}", head.method),
        head.version == Version::HTTP_2,
    );
    let (reply, faults) = reply(shared, server, &head, &body).await;
    match faults.instead {
        Some(Fault::Close) => return Err(io::ErrorKind::ConnectionReset.into()),
        Some(Fault::Status(status, text)) => return response(&Reply::text(status, text), &faults),
        Some(Fault::NoIndex) if reply.index.is_some() => {
            return response(
                &Reply {
                    index: None,
                    body: b"[]".to_vec(),
                    ..reply
                },
                &faults,
            );
        }
        _ => {}
    }
    response(&reply, &faults)
}

fn response(reply: &Reply, faults: &ActiveFaults) -> Result<Response<TruncatableBody>, io::Error> {
    let whole = Bytes::copy_from_slice(&reply.body);
    if faults.cut && whole.is_empty() {
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    let sent = if faults.cut {
        whole.slice(..whole.len() / 2)
    } else {
        whole.clone()
    };
    let body = TruncatableBody {
        left: Some(sent),
        length: whole.len() as u64,
        cut: faults.cut,
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(reply.status).map_err(io::Error::other)?;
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

/// Handles a request. Returns the reply and the faults that affected it last.
async fn reply(shared: &Shared, server: &str, head: &Parts, body: &[u8]) -> (Reply, ActiveFaults) {
    let path = head.uri.path();
    let query = head.uri.query().unwrap_or_default();
    let (params, options) = match Params::parse(query)
        .and_then(|params| Ok((ReadOptions::from_params(&params)?, params)))
    {
        Ok((options, params)) => (params, options),
        Err(error) => return (Reply::text(400, error.to_string()), ActiveFaults::default()),
    };
    let mut faults = shared.faults(server, &head.method, path, true);
    if !faults.delay.is_zero() {
        tokio::time::sleep(faults.delay).await;
    }
    let mut changed = shared.changed.subscribe();
    let read = head.method == Method::GET;
    let stale = read && options.consistency == Consistency::Stale;
    let until = Instant::now() + options.wait.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX);
    let mut seen = options.index.filter(|_| read).map(|index| index.0);
    let mut was_absent = false;
    loop {
        changed.borrow_and_update();
        while faults.hang {
            // The sender is in `shared`.
            let _ = changed.changed().await;
            faults = shared.faults(server, &head.method, path, false);
        }
        if matches!(faults.instead, Some(Fault::Close | Fault::Status(..))) {
            return (Reply::text(500, ""), faults);
        }
        if faults.leaderless && !stale {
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
        let reply = match &faults.lag {
            Some(then) if stale => routes::answer(&mut State::clone(then), &call),
            _ => shared.with(!read, |state| routes::answer(state, &call)),
        };
        let (Some(asked), Some(index)) = (seen, reply.index) else {
            return (reply, faults);
        };
        let news = if reply.pseudo {
            index != asked
        } else {
            index > asked
        };
        // A change of other data does not end a query for a value that does not exist.
        let others = news && was_absent && reply.absent;
        if (news && !others)
            || faults.hasty
            || faults.instead.is_some()
            || faults.cut
            || now >= until
        {
            return (reply, faults);
        }
        if others {
            seen = Some(index);
        }
        was_absent = reply.absent;
        // The next iteration determines why the wait ended.
        let _ = tokio::time::timeout_at(until, changed.changed()).await;
        faults = shared.faults(server, &head.method, path, false);
    }
}
