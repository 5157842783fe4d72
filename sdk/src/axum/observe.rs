//! Follows each request of a server to the end of its response, for the traffic summaries, the
//! metrics, and the span of a gRPC call.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use bytes::Bytes;
use callboard_proto::api::traffic::CallRoute;
use http::HeaderMap;
use http_body::{Frame, SizeHint};

#[cfg(feature = "metrics")]
use super::server_metrics::{MeasuredRequest, ServerMetrics};
use crate::call::{CallSpan, ServedCall, ServedLog, awaits_grpc_status, grpc_end};
use crate::endpoint::Failure;

/// Where the requests of one server are recorded.
pub(crate) struct Observer {
    pub(super) log: Arc<ServedLog>,
    #[cfg(feature = "metrics")]
    metrics: Arc<ServerMetrics>,
}

impl Observer {
    pub(super) fn new(log: Arc<ServedLog>) -> Self {
        Self {
            #[cfg(feature = "metrics")]
            metrics: Arc::new(ServerMetrics::new(log.service())),
            log,
        }
    }

    /// Records a request that the mesh refuses before the router sees it.
    #[cfg(feature = "tls")]
    pub(super) fn refuse(
        &self,
        request: &mut Request,
        caller: Option<&str>,
        response: Response,
    ) -> Response {
        let mut observation = self.begin_for(request, caller);
        // The response alone would be taken for a denial by an intention.
        if let (None, Some(call)) = (caller, &mut observation.call) {
            call.fail(Failure::Plaintext);
        }
        observation.follow(response)
    }

    /// Begins to follow a request that the router has matched.
    pub(super) fn begin(&self, request: &mut Request) -> Observation {
        #[cfg(feature = "tls")]
        if let Some(caller) = request.extensions().get::<crate::mesh::Caller>().cloned() {
            return self.begin_for(request, Some(caller.service()));
        }
        self.begin_for(request, None)
    }

    /// `caller` is the service in a verified certificate.
    fn begin_for(&self, request: &mut Request, caller: Option<&str>) -> Observation {
        let mut call = self.log.begin(request, caller);

        // A pattern tells values from names better than any guess, unless it matches every path.
        if let Some(call) = &mut call
            && let Some(pattern) = request.extensions().get::<MatchedPath>()
            && !pattern.as_str().contains("{*")
        {
            call.set_route(CallRoute::new(request.method().as_str(), pattern.as_str()).exact());
        }

        Observation {
            call,
            #[cfg(feature = "metrics")]
            measured: (!self.log.is_probe(request)).then(|| self.metrics.begin(request)),
            span: None,
            awaits_status: false,
        }
    }
}

/// One request. Its parts record it when they are dropped.
pub(super) struct Observation {
    /// None if its caller reports it.
    call: Option<ServedCall>,
    #[cfg(feature = "metrics")]
    measured: Option<MeasuredRequest>,
    span: Option<CallSpan>,
    awaits_status: bool,
}

impl Observation {
    /// Records the head of a response. Its body records the rest.
    pub(super) fn follow<B>(mut self, mut response: Response<B>) -> Response
    where
        B: http_body::Body<Data = Bytes, Error = axum::Error> + Send + Unpin + 'static,
    {
        if let Some(call) = &mut self.call {
            call.answered(&response);
        }
        #[cfg(feature = "metrics")]
        if let Some(measured) = &mut self.measured {
            measured.answered(&response);
        }
        self.span = response.extensions_mut().remove::<CallSpan>();
        self.awaits_status = awaits_grpc_status(response.status(), response.headers());

        // A body that has ended is never polled.
        if response.body().is_end_stream() {
            self.end(None);
            return response.map(Body::new);
        }
        response.map(|body| {
            Body::new(ObservedBody {
                body,
                observation: Some(self),
            })
        })
    }

    fn end(mut self, trailers: Option<&HeaderMap>) {
        if let Some(call) = &mut self.call {
            call.ended(trailers);
        }
        if self.awaits_status {
            self.record_outcome(grpc_end(trailers));
        }
    }

    fn broke(mut self) {
        if let Some(call) = &mut self.call {
            call.fail(Failure::Broken);
        }
        self.record_outcome(Err(Failure::Broken));
    }

    fn record_outcome(&mut self, outcome: Result<(), Failure>) {
        if let Some(span) = self.span.take() {
            span.grpc_ended(outcome);
        }
        #[cfg(feature = "metrics")]
        if let Some(measured) = &mut self.measured {
            measured.ended(outcome);
        }
    }
}

struct ObservedBody<B> {
    body: B,
    observation: Option<Observation>,
}

impl<B> http_body::Body for ObservedBody<B>
where
    B: http_body::Body<Data = Bytes, Error = axum::Error> + Unpin,
{
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));

        // Some readers check `is_end_stream` and never poll past the last frame.
        let goes_on =
            matches!(&frame, Some(Ok(frame)) if frame.is_data()) && !self.body.is_end_stream();
        if !goes_on && let Some(observation) = self.observation.take() {
            match &frame {
                Some(Ok(frame)) => observation.end(frame.trailers_ref()),
                Some(Err(_)) => observation.broke(),
                None => observation.end(None),
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
