//! Why the edge does not pass a request on, and its response.

use std::sync::atomic::Ordering::Relaxed;

use http::header::{CONTENT_LENGTH, LOCATION, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};

use super::path::AmbiguousPath;
use crate::clients::connection::ShutdownSignal;
use crate::clients::limits::Limit;
use crate::clients::usage::OverLimit;
use crate::forward::local_reply::ReplyFormat;
use crate::forward::response_body::ResponseBody;
use crate::forward::target::InvalidTarget;
use crate::outcome::Failure;
use crate::worker::Client;

/// The texts are for the access log. A client gets only the kind of failure.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Target(#[from] InvalidTarget),
    #[error(transparent)]
    Path(#[from] AmbiguousPath),
    #[error("the edge is no forward proxy, and accepts no CONNECT")]
    Connect,
    #[error("no route takes this path of the host {0:?}")]
    NoRoute(String),
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    #[error("the request is a health check of the edge itself")]
    HealthCheck { lacks_certificate: bool },
    #[error("the route redirects")]
    Redirect(HeaderValue),
    #[error("the request is a challenge of the CA")]
    Challenge(String),
}

impl Refusal {
    /// Counts the request, and builds its response.
    pub(crate) fn local_reply(
        self,
        client: &Client,
        format: ReplyFormat,
    ) -> Response<ResponseBody> {
        let failure = match self {
            Refusal::Redirect(location) => return redirect(location),
            Refusal::Challenge(proof) => return Response::new(ResponseBody::text(proof.into())),
            Refusal::HealthCheck { lacks_certificate } => {
                return readiness(client, lacks_certificate);
            }
            Refusal::Target(_) | Refusal::Path(_) | Refusal::Connect => Failure::BadRequest,
            Refusal::NoRoute(_) => Failure::NoRoute,
            Refusal::OverLimit(_) => Failure::RateLimited,
        };
        client.worker.counters.failed(failure);
        let mut response = failure.local_reply(format, &self);

        if let Refusal::OverLimit(limit) = self {
            client.worker.capacity.reached.record(match limit {
                OverLimit::Requests(_) => Limit::ClientRequests,
                OverLimit::Cancelled => Limit::ClientCancellations,
            });
            let headers = response.headers_mut();
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));

            // A flood of HTTP/2 resets costs its client nothing until it has to connect again. The
            // connection of a proxy has other clients too.
            let is_direct = client.outside.as_ref().is_some_and(|it| !it.is_proxy());
            if limit == OverLimit::Cancelled && is_direct {
                client.state.send(ShutdownSignal::Finish);
            }
        }
        response
    }
}

/// An edge with an open port has its routes, so only a drain or the lack of any certificate makes it
/// unready.
fn readiness(client: &Client, lacks_certificate: bool) -> Response<ResponseBody> {
    let worker = &client.worker;
    if worker.draining.load(Relaxed) && !worker.replaced.load(Relaxed) {
        return Failure::Closing.local_reply(ReplyFormat::Http, "the edge is shutting down");
    }
    if lacks_certificate {
        return Failure::NoEndpoint
            .local_reply(ReplyFormat::Http, "the edge has no valid certificate");
    }
    Response::new(ResponseBody::text("the edge is ready\n".into()))
}

/// Status 308 keeps the method and the body, which 301 does not.
fn redirect(location: HeaderValue) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;

    let headers = response.headers_mut();
    headers.insert(LOCATION, location);
    headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    response
}
