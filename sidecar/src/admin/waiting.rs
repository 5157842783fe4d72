//! The admin port of a sidecar that cannot serve yet: it is alive, and says what it waits for.

use std::convert::Infallible;
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use tokio::sync::watch;

use super::response::text;
use super::{live, port};
use crate::clients::browsers::BrowserGuard;
use crate::ports::socket::Listener;
use crate::registration::Liveness;

/// What the start waits for, and why the last attempt to get it has failed.
pub(crate) struct Waiting {
    goal: String,
    /// The goal with that cause, as the admin port shows it.
    reason: watch::Sender<String>,
}

impl Waiting {
    /// The pause after a failed attempt. An attempt itself waits for a control node for some
    /// seconds.
    pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);

    /// `goal` begins with "waiting for".
    pub(crate) fn new(goal: String) -> Waiting {
        let reason = watch::Sender::new(goal.clone());
        Waiting { goal, reason }
    }

    /// Shows the cause of a failed attempt. Returns whether it is new, and so worth a log line.
    pub(crate) fn note_failure(&self, cause: &str) -> bool {
        let reason = format!("{}: {cause}", self.goal);
        let previous = self.reason.send_replace(reason.clone());
        previous != reason
    }

    /// Serves `/live`, and responds to every other path with 503 and the current reason, until it
    /// is dropped.
    pub(crate) async fn serve(&self, listener: &Listener, liveness: Liveness) -> Infallible {
        let reason = self.reason.subscribe();
        port::serve(listener, BrowserGuard::default(), move |request| {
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
}
