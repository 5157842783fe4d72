//! The admin port of a sidecar that cannot serve yet: it is alive, and says what it waits for.

use std::convert::Infallible;

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use tokio::sync::watch;

use super::response::text;
use super::{live, port};
use crate::ports::socket::Listener;
use crate::registration::Liveness;

/// Serves `/live`, and responds to every other path with 503 and the current `reason`, until it is
/// dropped.
pub(crate) async fn serve_while_waiting(
    listener: &Listener,
    reason: watch::Receiver<String>,
    liveness: Liveness,
) -> Infallible {
    port::serve(listener, move |request, _is_local| {
        let uri = request.uri().clone();
        let reason = format!("{}\n", *reason.borrow());
        let liveness = liveness.clone();
        async move {
            let mut response = match uri.path() {
                "/live" => live::respond(&liveness, uri.query().unwrap_or_default()).await,
                _ => text(StatusCode::SERVICE_UNAVAILABLE, reason),
            };

            // A connection that stayed open would get this response even after the start.
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
            response
        }
    })
    .await
}
