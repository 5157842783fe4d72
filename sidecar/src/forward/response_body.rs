//! The body of a response to the client: the stream of an instance, or a short text of the sidecar.
//! Its connection counts as busy while it exists.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use callboard::internal::chain;
use callboard::internal::registration::QuietStream;
use callboard::mesh::Admission;
use futures_util::FutureExt as _;
use http::{Response, Version};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::time::Instant;

use super::gzip_body::GzipBody;
use super::idle_timeout::IdleTimeout;
use super::report::Report;
use crate::clients::connection::RequestGuard;
use crate::clients::expectation::ContinueSignal;
use crate::clients::request_body::{BodyError, TrailerFilter};
use crate::outcome::{CallOutcome, Failure};
use crate::upstreams::upstream::UpstreamBody;

/// A response body.
pub(crate) struct ResponseBody(Box<Parts>);

/// In a box, because a response is moved many times.
struct Parts {
    kind: Kind,
    /// A frame or an error that the next poll returns. It has been reported already.
    buffered: Option<Result<Frame<Bytes>, BodyError>>,
    busy: Option<RequestGuard>,
    /// Whether the client speaks HTTP/1. Reading from the instance then pauses while writes to the
    /// client are blocked (HTTP/2 has flow control), and an error of the stream is delayed.
    is_http1: bool,
    /// Whether only the close of the connection will show its end, which has not come yet.
    is_unframed: bool,
    /// The outcome of a failure that the sidecar itself reports.
    outcome: Option<CallOutcome>,
    report: Option<Box<Report>>,
    admission: Option<Admission>,
    trailer_filter: Option<TrailerFilter>,
}

enum Kind {
    /// A text of the sidecar, until it has been sent.
    Text(Option<Bytes>),
    /// The stream of an instance, with the guard of its pick.
    Stream {
        body: UpstreamBody,
        idle_timeout: Option<IdleTimeout>,
        /// Present for a subscription, which a stop ends when it is quiet or overdue.
        quiet: Option<Box<QuietStream>>,
        /// The request body may still wait to be asked for; it is not needed after the response.
        _continue_signal: Option<ContinueSignal>,
    },
    /// Another body, compressed. That one has the report.
    Gzip(Box<GzipBody<ResponseBody>>),
}

impl Parts {
    /// Lets the connection close in order, now that the body is whole.
    fn end_unframed(&mut self) {
        self.is_unframed = false;
        if let Some(busy) = &self.busy {
            busy.set_unframed(false);
        }
    }
}

impl Kind {
    /// Polls the text or the instance's stream. An error comes with the kind of failure to record:
    /// `Timeout` after the call's deadline or the idle timeout, and otherwise `Reset`.
    #[inline]
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<FrameOrFailure>> {
        let (body, idle_timeout, quiet) = match self {
            Kind::Text(text) => return Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Kind::Stream {
                body,
                idle_timeout,
                quiet,
                ..
            } => (body, idle_timeout, quiet),
            Kind::Gzip(body) => return poll_gzip(body, cx),
        };

        if let Some(quiet) = quiet
            && let Poll::Ready(end) = quiet.poll_overdue(cx)
        {
            return Poll::Ready(end.map(Ok));
        }

        let Poll::Ready(mut frame) = Pin::new(&mut *body).poll_frame(cx) else {
            if let Some(quiet) = quiet
                && let Poll::Ready(end) = quiet.poll_end(cx)
            {
                return Poll::Ready(end.map(Ok));
            }
            let Some(idle_timeout) = idle_timeout else {
                return Poll::Pending;
            };
            let stalled = ready!(idle_timeout.poll(cx));
            return Poll::Ready(Some(Err((Failure::Timeout, stalled.into()))));
        };
        if let Some(idle_timeout) = idle_timeout {
            idle_timeout.restart();
        }
        if let (Some(quiet), Some(Ok(frame))) = (quiet, &mut frame) {
            quiet.pass(frame);
        }

        Poll::Ready(frame).map_err(|error| {
            let failure = if is_past_deadline(body) {
                Failure::Timeout
            } else {
                Failure::Reset
            };
            (failure, BodyError::from(error))
        })
    }
}

/// Not inlined, so that plain bodies do not pay for it.
#[inline(never)]
fn poll_gzip(
    body: &mut GzipBody<ResponseBody>,
    cx: &mut Context<'_>,
) -> Poll<Option<FrameOrFailure>> {
    let frame = body.poll_frame(cx);
    if let Some(report) = &mut body.source.0.report {
        report.record_compressed_length(body.sent_bytes);
    }
    frame.map_err(|error| (Failure::Reset, error))
}

type FrameOrFailure = Result<Frame<Bytes>, (Failure, BodyError)>;

impl ResponseBody {
    fn new(kind: Kind) -> ResponseBody {
        ResponseBody(Box::new(Parts {
            kind,
            buffered: None,
            busy: None,
            is_http1: false,
            is_unframed: false,
            outcome: None,
            report: None,
            admission: None,
            trailer_filter: None,
        }))
    }

    /// A text; an empty one has no frame.
    pub(crate) fn text(text: Bytes) -> ResponseBody {
        ResponseBody::new(Kind::Text((!text.is_empty()).then_some(text)))
    }

    /// A body without bytes.
    pub(crate) fn empty() -> ResponseBody {
        ResponseBody::text(Bytes::new())
    }

    /// Forwards the body of an instance, which may stand still for `idle_max`.
    pub(super) fn stream(
        body: UpstreamBody,
        idle_max: Option<Duration>,
        quiet: Option<QuietStream>,
        continue_signal: Option<ContinueSignal>,
    ) -> ResponseBody {
        ResponseBody::new(Kind::Stream {
            body,
            idle_timeout: idle_max.map(IdleTimeout::new),
            quiet: quiet.map(Box::new),
            _continue_signal: continue_signal,
        })
    }

    /// Sends a text in place of what the body had.
    pub(super) fn replace_with_text(&mut self, text: Bytes) {
        self.0.kind = Kind::Text((!text.is_empty()).then_some(text));
    }

    /// Compresses the body with gzip. Call it before [`Self::hold_request_guard`].
    pub(crate) fn compress(&mut self) {
        let plain = mem::replace(self, ResponseBody::empty());
        self.0.kind = Kind::Gzip(Box::new(GzipBody::new(plain)));
    }

    /// States the outcome of a failure that the sidecar itself reports.
    pub(super) fn set_outcome(&mut self, outcome: CallOutcome) {
        self.0.outcome = Some(outcome);
    }

    /// Makes the body fail when its request is denied.
    pub(crate) fn end_with(&mut self, admission: Admission) {
        self.0.admission = Some(admission);
    }

    pub(crate) fn filter_trailers(&mut self, filter: TrailerFilter) {
        self.0.trailer_filter = Some(filter);
    }

    /// Hands the report of a request to the body of its response, which completes it.
    #[inline]
    pub(crate) fn attach(response: &mut Response<ResponseBody>, mut report: Box<Report>) {
        let parts = &response.body().0;
        let local_reply = parts.outcome.map(|outcome| match &parts.kind {
            Kind::Text(Some(text)) => (outcome, text.clone()),
            _ => (outcome, Bytes::new()),
        });
        report.record_head(response, local_reply);
        response.body_mut().0.report = Some(report);
    }

    /// Counts the request as in flight until the body is dropped. For a client of HTTP/1, nothing is
    /// read from the instance while writes are blocked.
    pub(crate) fn hold_request_guard(&mut self, busy: RequestGuard, version: Version) {
        if version <= Version::HTTP_10 && self.size_hint().exact().is_none() {
            self.0.is_unframed = true;
            busy.set_unframed(true);
        }
        self.0.busy = Some(busy);
        self.0.is_http1 = version <= Version::HTTP_11;
    }

    /// Lets a short chunked response leave in one write instead of two. Never waits for the
    /// instance.
    ///
    /// hyper decodes the end of a body only after the chunk before it was taken. So this takes the
    /// first chunk, if it has arrived, and gives the instance's connection a turn.
    pub(crate) async fn read_ahead(&mut self) {
        if self.size_hint().exact().is_some() || self.is_end_stream() {
            return;
        }
        let Some(Some(frame)) = self.frame().now_or_never() else {
            return;
        };
        self.0.buffered = Some(frame);
        tokio::task::yield_now().await;
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    /// Passes the next frame of the response to the client, and records it for the metrics and the
    /// access log. Fails if the instance's body breaks, times out or stays idle for too long, or if
    /// a changed intention denies the request.
    #[inline]
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self.0;
        // A frame from `read_ahead`, or the error that was delayed below. It is already recorded.
        if let Some(buffered) = this.buffered.take() {
            return Poll::Ready(Some(buffered));
        }

        // `admission` resolves when the intentions no longer allow this request.
        if let Some(admission) = &mut this.admission
            && let Poll::Ready(refusal) = admission.poll_unpin(cx)
        {
            if let Some(report) = &mut this.report {
                report.record_error(Failure::Denied, refusal.to_string());
            }
            return Poll::Ready(Some(Err(refusal.into())));
        }

        // Do not read from the instance while writes to an HTTP/1 client are blocked. No waker is
        // needed, because hyper polls the body again when it can write.
        if this.is_http1 && this.busy.as_ref().is_some_and(RequestGuard::is_blocked) {
            return Poll::Pending;
        }

        let mut frame = ready!(this.kind.poll_frame(cx));
        if let Some(report) = &mut this.report {
            match &frame {
                Some(Ok(frame)) => match frame.data_ref() {
                    Some(data) => report.record_data(data.len() as u64),
                    None => report.record_end(frame.trailers_ref()),
                },
                Some(Err((failure, error))) => report.record_error(*failure, chain(&**error)),
                None => report.record_end(None),
            }
        }

        if this.is_unframed
            && frame
                .as_ref()
                .is_none_or(|it| it.as_ref().is_ok_and(Frame::is_trailers))
        {
            this.end_unframed();
        }
        if let (Some(filter), Some(Ok(frame))) = (this.trailer_filter, &mut frame)
            && let Some(trailers) = frame.trailers_mut()
        {
            filter(trailers);
        }

        match frame {
            // On a body error, hyper discards its HTTP/1 write buffer. So delay the error by one
            // poll: `Pending` makes hyper send the earlier bytes first.
            Some(Err((_, error))) if this.is_http1 => {
                this.buffered = Some(Err(error));
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            frame => Poll::Ready(frame).map_err(|(_, error)| error),
        }
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        if self.0.buffered.is_some() {
            return false;
        }
        match &self.0.kind {
            Kind::Text(text) => text.is_none(),
            Kind::Stream { body, .. } => body.is_end_stream(),
            Kind::Gzip(body) => body.is_end_stream(),
        }
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        match &self.0.kind {
            Kind::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, Bytes::len) as u64),
            Kind::Stream { body, .. } => body.size_hint(),
            Kind::Gzip(_) => SizeHint::default(),
        }
    }
}

/// Returns whether the deadline of the call has passed, at which the SDK fails the body.
fn is_past_deadline(body: &UpstreamBody) -> bool {
    body.deadline()
        .is_some_and(|deadline| deadline.at() <= Instant::now())
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if self.0.is_unframed && self.is_end_stream() {
            self.0.end_unframed();
        }
        let Some(mut report) = self.0.report.take() else {
            return;
        };

        // hyper does not poll a body that says that it has ended.
        if self.is_end_stream() {
            report.record_end(None);
        }
        report.finish(match &self.0.kind {
            Kind::Text(_) | Kind::Gzip(_) => None,
            Kind::Stream { body, .. } => Some((body.endpoint().id(), body.endpoint().authority())),
        });
    }
}
