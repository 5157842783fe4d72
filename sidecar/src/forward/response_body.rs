//! The body of an answer to the client: the stream of an instance, or a short text of the sidecar. Never boxed or
//! buffered. Its connection counts as busy while it exists.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use callboard::load::Serving;
use http::{HeaderValue, StatusCode, response};
use http_body::{Body as _, Frame, SizeHint};

use super::expectation::Asked;
use super::pause::Pause;
use super::request_body::BodyError;
use crate::access_log::AccessLog;
use crate::connection::RequestGuard;
use crate::record::{Ending, Record};
use crate::upstream::{Upstream, UpstreamBody};

/// A response body.
pub(crate) struct ResponseBody(Box<Parts>);

/// In a box, because an answer is moved many times.
struct Parts {
    kind: Kind,
    busy: Option<RequestGuard>,
    /// Whether the instance is read only while the client reads. HTTP/2 has windows for that.
    paced: bool,
    /// Counts the request at the inbound port.
    _serving: Option<Serving>,
    /// The service that was called, once it is known.
    service: Option<Arc<Upstream>>,
    log: Option<Logged>,
}

/// What the access log needs at the end of the body.
struct Logged {
    log: Arc<AccessLog>,
    record: Record,
    status: StatusCode,
    failure: Option<&'static str>,
    /// The text of a failure.
    reason: Bytes,
    bytes: u64,
    /// Whether the last frame was sent.
    ended: bool,
}

/// What the head of an answer says about it.
pub(crate) struct AnswerHead {
    pub(crate) status: StatusCode,
    /// The kind of failure, if the sidecar itself answers.
    pub(crate) failure: Option<&'static str>,
    /// The text of a failure for a gRPC client.
    pub(crate) grpc_message: Option<HeaderValue>,
}

enum Kind {
    /// A text of the sidecar, until it has been sent.
    Text(Option<Bytes>),
    /// The stream of an instance, with the guard of its pick.
    Stream {
        body: UpstreamBody,
        pause: Pause,
        /// The request body may still wait to be asked for; it is not needed after the answer.
        _asked: Option<Asked>,
    },
}

impl ResponseBody {
    fn new(kind: Kind) -> ResponseBody {
        ResponseBody(Box::new(Parts { kind, busy: None, paced: false, _serving: None, service: None, log: None }))
    }

    /// A text; an empty one has no frame.
    pub(crate) fn text(text: Bytes) -> ResponseBody {
        ResponseBody::new(Kind::Text((!text.is_empty()).then_some(text)))
    }

    /// A body without bytes.
    pub(crate) fn empty() -> ResponseBody {
        ResponseBody::text(Bytes::new())
    }

    /// Forwards the body of an instance, which may stand still for `pause_max`.
    pub(super) fn stream(body: UpstreamBody, pause_max: Duration, asked: Option<Asked>) -> ResponseBody {
        ResponseBody::new(Kind::Stream { body, pause: Pause::new(pause_max), _asked: asked })
    }

    /// Takes the answer of an instance as an HTTP/1.1 message, if that is short. The body has ended then.
    pub(crate) fn take_message(&mut self, head: &response::Parts) -> Option<Vec<u8>> {
        let Kind::Stream { body, .. } = &mut self.0.kind else { return None };
        let bytes = body.size_hint().lower();
        let message = body.take_message(head)?;
        if let Some(logged) = &mut self.0.log {
            logged.bytes = bytes;
        }
        Some(message)
    }

    /// Completes the head of an answer to a short request, so that hyper can send it.
    pub(crate) fn decode(&mut self, head: &mut response::Parts) {
        if let Kind::Stream { body, .. } = &mut self.0.kind {
            body.decode(head);
        }
    }

    /// Counts the request at the inbound port until the body is dropped.
    pub(crate) fn serve(&mut self, serving: Serving) {
        self.0._serving = Some(serving);
    }

    /// Names the service that was called.
    pub(crate) fn of(&mut self, service: &Arc<Upstream>) {
        self.0.service = Some(Arc::clone(service));
    }

    /// Logs the request when the body is dropped. `head` is that of the answer.
    pub(crate) fn log(&mut self, log: &Arc<AccessLog>, record: Record, head: &AnswerHead) {
        let reason = match &self.0.kind {
            Kind::Text(Some(text)) if head.failure.is_some() => text.clone(),
            _ => head.grpc_message.as_ref().map_or_else(Bytes::new, |text| Bytes::copy_from_slice(text.as_bytes())),
        };
        let (status, failure) = (head.status, head.failure);
        let log = Arc::clone(log);
        self.0.log = Some(Logged { log, record, status, failure, reason, bytes: 0, ended: false });
    }

    /// Counts the request as in flight until the body is dropped. With `paced`, nothing is read from the instance while
    /// the client does not take what it is sent; the connection polls the body again when it does.
    pub(crate) fn keep(&mut self, busy: RequestGuard, paced: bool) {
        (self.0.busy, self.0.paced) = (Some(busy), paced);
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    #[inline]
    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self.0;
        if this.paced && this.busy.as_ref().is_some_and(RequestGuard::is_blocked) {
            return Poll::Pending;
        }
        let frame = match &mut this.kind {
            Kind::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Kind::Stream { body, pause, .. } => match Pin::new(body).poll_frame(cx) {
                Poll::Ready(frame) => {
                    pause.moved();
                    Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)))
                }
                Poll::Pending => pause.poll(cx).map(|stalled| Some(Err(stalled.into()))),
            },
        };
        if let Some(logged) = &mut this.log {
            match &frame {
                Poll::Ready(Some(Ok(frame))) => {
                    logged.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
                    logged.ended = frame.is_trailers();
                }
                Poll::Ready(None) => logged.ended = true,
                _ => {}
            }
        }
        frame
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        match &self.0.kind {
            Kind::Text(text) => text.is_none(),
            Kind::Stream { body, .. } => body.is_end_stream(),
        }
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        match &self.0.kind {
            Kind::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, Bytes::len) as u64),
            Kind::Stream { body, .. } => body.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        let Some(logged) = self.0.log.take() else { return };
        let Logged { log, record, status, failure, reason, bytes, ended } = logged;
        let complete = ended || self.is_end_stream();
        let instance = match &self.0.kind {
            Kind::Text(_) => None,
            Kind::Stream { body, .. } => Some((body.endpoint().id(), body.endpoint().authority())),
        };
        let reason = String::from_utf8_lossy(&reason);
        let ending = Ending {
            service: self.0.service.as_ref().map_or("-", |service| &service.label),
            instance,
            status,
            failure: failure.map(|kind| (kind, &*reason)),
            bytes,
            complete,
        };
        log.end(record, &ending);
    }
}
