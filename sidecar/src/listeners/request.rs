//! Handles one HTTP request: routes it, has it forwarded, and ties the response to its connection.
//!
//! hyper calls [`start`] for each request that `connection` receives.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response, Version};
use hyper::body::Incoming;

use crate::clients::connection::RequestGuard;
use crate::clients::request_body::RequestBody;
use crate::edge::compression::Negotiation;
use crate::edge::concealment;
use crate::edge::rules::Route;
use crate::forward::http as forward_http;
use crate::forward::local_reply::ReplyFormat;
use crate::forward::report::Report;
use crate::forward::response_body::ResponseBody;
use crate::routing::listener_target::{ListenerTarget, Unrouted};
use crate::routing::outbound;
use crate::telemetry::record::Subject;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Client;

/// Begins a request, and returns the future of its response. The future is boxed, because hyper
/// keeps room for it as long as the connection is open.
#[inline]
pub(super) fn start(
    client: &Arc<Client>,
    target: &Arc<ListenerTarget>,
    request: Request<Incoming>,
) -> Pin<Box<impl Future<Output = Result<Response<ResponseBody>, Infallible>> + use<>>> {
    let request = RequestBody::of(request, Some(&client.state));
    let busy = RequestGuard::new(&client.state);
    let client = target.client_of(client, request.headers());
    let target = Arc::clone(target);
    let mut request = Box::new(request);

    // The report begins outside of the future, which is never polled if the client has closed
    // already.
    let (routed, admitted) = match target.find(&mut request, &client) {
        Ok((upstream, admitted)) => (Ok(upstream), admitted),
        Err(unrouted) => (Err(unrouted), None),
    };
    let mut report = Report::begin(&client, routed.as_ref().ok().cloned(), || {
        Subject::Request {
            method: request.method().clone(),
            target: request.uri().path_and_query().cloned(),
        }
    });
    report.begin_served(&client, &mut *request);
    if let Some(outside) = &client.outside {
        report.record_visit(&request, outside.is_tls);
    }
    let edge_route = admitted.map(|admitted| {
        report.hold_client_slot(admitted.slot);
        admitted.route
    });

    // Allocating first lets the compiler build the future in place; `Box::pin` would copy its
    // kilobytes.
    Box::into_pin(Box::write(
        Box::new_uninit(),
        respond(client, target, routed, edge_route, request, busy, report),
    ))
}

/// Produces the response to one HTTP request: an instance's, or an error response of the sidecar.
///
/// `routed` is the upstream that the request is for, or why there is none. At the edge,
/// `edge_route` has led there. `busy` keeps the connection from counting as idle. `report` counts and
/// logs the request when it ends.
///
/// Keep this future below 7 KB. A larger one shares the allocator's pages with hyper's read
/// buffers, which makes each connection hold 2 KB more.
async fn respond(
    client: Arc<Client>,
    target: Arc<ListenerTarget>,
    routed: Result<Arc<WorkerUpstream>, Box<Unrouted>>,
    edge_route: Option<Arc<Route>>,
    mut request: Box<Request<RequestBody>>,
    busy: RequestGuard,
    mut report: Box<Report>,
) -> Result<Response<ResponseBody>, Infallible> {
    let version = request.version();
    let is_http1 = version <= Version::HTTP_11;
    report.join_trace(request.headers_mut(), client.worker.trace_sample);
    let compression = match &edge_route {
        Some(route) if route.compresses => Some(Negotiation::of(&request)),
        _ => None,
    };

    let mut response = match (&*target, routed) {
        (_, Err(error)) => error.local_reply(&client, ReplyFormat::of(request.headers())),
        (ListenerTarget::Upstream(_) | ListenerTarget::Edge(_), Ok(upstream)) => {
            // The metadata of the instances may decide between HTTP/1.1 and HTTP/2.
            upstream.wait_for_protocol().await;
            forward_http::forward(&upstream, &client, request, &report).await
        }
        (ListenerTarget::Outbound(_), Ok(upstream)) => {
            outbound::call(&upstream, &client, request, &report).await
        }
        // `caller` is the service in a verified client certificate, to which intentions apply.
        // Without one, `call` decides whether plaintext is allowed.
        (ListenerTarget::Inbound(inbound), Ok(_)) => match &client.caller {
            Some(caller) => {
                Box::pin(inbound.call_from(caller, &client, request, &mut report)).await
            }
            None => inbound.call(&client, request, &mut report).await,
        },
    };

    // During a drain, add `Connection: close`, so that the client does not reuse the connection.
    let is_last_response = is_http1 && client.worker.draining.load(Relaxed);
    if is_last_response && !response.headers().contains_key(CONNECTION) {
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }

    // The request lasts until its response body ends, so the body takes the report and the guard.
    ResponseBody::attach(&mut response, report);
    // After the report, which needs the headers and the text that a client from outside must not see.
    if client.outside.is_some() {
        concealment::clean_response(&mut response, edge_route.as_deref());
        // After the headers of the route, which may forbid it.
        if let Some(compression) = compression {
            compression.apply(&mut response);
        }
    }
    response.body_mut().hold_request_guard(busy, version);
    if is_http1 {
        // Fetch the first chunk if it has arrived, so that a short response needs only one write.
        response.body_mut().read_ahead().await;
        client.state.begin_response();
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size of the future that a function returns.
    fn future_size<A, F>(_: impl FnOnce(A) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_future_of_a_request_is_small() {
        let size = future_size(|(client, target, service, route, request, busy, report)| {
            respond(client, target, service, route, request, busy, report)
        });
        assert!(size <= 7 * 1024, "{size} bytes");
    }
}
