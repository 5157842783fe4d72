//! User events for the local application, as a stream of server-sent events on the admin port
//! (WHATWG HTML, section 9.2). A stream starts with the events fired after the request.
//!
//! Each message has the event's id, its name as the type, and the event in Consul's JSON form with
//! a base64 payload. The SDK watches for events; the number of streams is limited.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::Client;
use callboard::watch::EventWatch;
use callboard_proto::api::event::UserEvent;
use callboard_proto::api::query::Params;
use futures_util::stream;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::response::{Body, text};

/// The maximum number of open streams. Each holds a blocking query at the control node.
const READERS_MAX: usize = 16;
/// The interval of keep-alive comments, which reveal closed connections.
const ALIVE_EVERY: Duration = Duration::from_secs(15);

/// Streams events to local clients.
pub(crate) struct Events {
    client: Option<Client>,
    readers: Arc<Semaphore>,
    end: CancellationToken,
}

/// The state of one stream.
struct Reader {
    watch: EventWatch,
    end: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Events {
    /// `client` is absent without a registry. `end` ends all streams.
    pub(crate) fn new(client: Option<Client>, end: CancellationToken) -> Events {
        Events {
            client,
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            end,
        }
    }

    /// Responds with a stream of all events, or of those named by `?name=`.
    pub(crate) async fn respond(&self, query: &str) -> Response<Body> {
        let params = match Params::parse(query) {
            Ok(params) => params,
            Err(error) => return text(StatusCode::BAD_REQUEST, format!("{error}\n")),
        };
        let Some(client) = &self.client else {
            let reason = "no control node is configured, so there are no events\n";
            return text(StatusCode::NOT_FOUND, reason);
        };

        // Each stream holds a blocking query at the control node, so their number is limited.
        let Ok(permit) = Arc::clone(&self.readers).try_acquire_owned() else {
            let reason = format!("{READERS_MAX} event streams are open, which is the limit\n");
            return text(StatusCode::SERVICE_UNAVAILABLE, reason);
        };
        let name = params.get("name").unwrap_or_default();
        let watch = match client.events().watch(name).await {
            Ok(watch) => watch,
            Err(error) => {
                let reason = format!("could not subscribe to events: {error}\n");
                return text(StatusCode::SERVICE_UNAVAILABLE, reason);
            }
        };

        let reader = Reader {
            watch,
            end: self.end.clone(),
            _permit: permit,
        };
        reader.into_response()
    }
}

impl Reader {
    /// Returns the response whose body is this stream.
    fn into_response(self) -> Response<Body> {
        let frames = stream::unfold(self, |mut reader| async move {
            let chunk = reader.next().await?;
            Some((Ok::<_, Infallible>(Frame::data(chunk)), reader))
        });

        let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }

    /// Waits for the next chunk of the stream; `None` at its end.
    async fn next(&mut self) -> Option<Bytes> {
        let received = tokio::select! {
            () = self.end.cancelled() => return None,
            received = tokio::time::timeout(ALIVE_EVERY, self.watch.next()) => received,
        };

        match received {
            // An empty comment, as a keep-alive.
            Err(_elapsed) => Some(Bytes::from_static(b":\n\n")),
            Ok(Ok(events)) => Some(events.iter().map(message).collect::<String>().into()),
            Ok(Err(error)) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "the control node refused the event query; closing the stream"
                );
                None
            }
        }
    }
}

/// Formats an event as a message.
fn message(event: &UserEvent) -> String {
    let mut message = format!("id: {}\n", one_line(&event.id));
    // The name comes from the sender of the event. It becomes the type only if it is a single line;
    // the data contains it in any case.
    if !event.name.is_empty() && event.name == one_line(&event.name) {
        _ = writeln!(message, "event: {}", event.name);
    }

    // An event consists of texts and a number, so serialization cannot fail, and JSON escapes line
    // breaks.
    let data = serde_json::to_string(event).unwrap_or_default();
    _ = write!(message, "data: {data}\n\n");
    message
}

fn one_line(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_message_whatever_its_name() {
        let event = |name: &str| UserEvent {
            id: "7d".into(),
            name: name.into(),
            ..UserEvent::default()
        };
        let deploy = message(&event("deploy"));
        assert!(
            deploy.starts_with("id: 7d\nevent: deploy\ndata: {\"ID\":\"7d\",\"Name\":\"deploy\""),
            "{deploy}"
        );
        assert!(deploy.ends_with("}\n\n"));
        let forged = message(&event("a\n\nevent: b"));
        assert_eq!(forged.matches('\n').count(), 3, "{forged}");
        assert!(forged.starts_with("id: 7d\ndata: "), "{forged}");
    }
}
