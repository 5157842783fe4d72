//! The admin port of a sidecar that cannot serve yet: it is alive, and says what it waits for.

use std::convert::Infallible;

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use tokio::sync::watch;

use super::port;
use super::response::text;
use crate::ports::socket::Listener;

/// Responds to `/live` with 200, and to every other path with 503 and the current `reason`, until
/// it is dropped.
pub(crate) async fn serve_while_waiting(
    listener: &Listener,
    reason: watch::Receiver<String>,
) -> Infallible {
    port::serve(listener, move |request, _is_local| {
        let mut response = match request.uri().path() {
            "/live" => text(StatusCode::OK, "live\n"),
            _ => text(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("{}\n", *reason.borrow()),
            ),
        };

        // A connection that stayed open would get this response even after the start.
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
        std::future::ready(response)
    })
    .await
}
