//! `GET /live`, which a sidecar serves from its first moment.

use http::{Response, StatusCode};

use super::response::{Body, text};
use crate::registration::Liveness;

/// Responds with 200. With the query `application`, it does so only if the application is alive.
pub(super) async fn respond(liveness: &Liveness, query: &str) -> Response<Body> {
    if query.starts_with("application")
        && let Some(reason) = liveness.failure().await
    {
        return text(StatusCode::SERVICE_UNAVAILABLE, reason + "\n");
    }
    text(StatusCode::OK, "live\n")
}
