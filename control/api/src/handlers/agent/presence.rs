//! `/v1/agent/presence`: a response that stays open while its process lives. When the client's side
//! ends it, the leader is told.
//!
//! It needs no permission: only a heartbeat or a renewal, which need one, make a check or a session
//! depend on it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::PresenceId;
use callboard_cluster::client_connections::CountedApart;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use tracing::debug;

use crate::api::Api;
use crate::read::change_stream::{MEDIA_TYPE, SILENCE_MAX};
use crate::request::call::Call;
use crate::response::body::{LineStream, ResponseBody};
use crate::response::reply::{Failure, Response};
use crate::route::schema::{Body, Parameter, Value, parameter};
use crate::route::{Mark, Route, get, ready};

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/agent/presence",
    "Hold a presence, whose end makes TTL checks critical and ends sessions",
    |call| ready(open(call)),
)
.returns(Body::Media(MEDIA_TYPE))
.marked(Mark::Extension)
.of_agent()];

/// The parameter of a heartbeat that names a presence.
pub(super) const PRESENCE: &[Parameter] = &[parameter(
    PARAMETER,
    "The ID from /v1/agent/presence: the check is critical when that request ends",
    Value::Text,
)];
const PARAMETER: &str = "presence";
const HEADER: HeaderName = HeaderName::from_static("x-callboard-presence");
/// How long reporting a lost presence to the leader may take. After a longer outage, the process
/// may have been unable to reach the leader too.
const REPORT_MAX: Duration = Duration::from_secs(1);

/// The presence that a heartbeat or a renewal names.
pub(crate) fn named(call: &Call<'_>) -> Result<Option<PresenceId>, Failure> {
    let invalid = |_| {
        Failure::BadRequest("Invalid presence: it must be an ID from /v1/agent/presence".to_owned())
    };
    call.params
        .filled(PARAMETER)
        .map(|id| id.parse().map(PresenceId).map_err(invalid))
        .transpose()
}

/// Opens a presence: a response without an end, by which the cluster learns at once that a client's
/// process is gone. Heartbeats and session renewals can name its id, which every line repeats. When
/// the client ends the response, dropping `Presence` tells the leader.
fn open(call: &Call<'_>) -> Result<Response, Failure> {
    // No permission is needed, but an unknown token is refused.
    call.access()?;
    if !call.accept_changes {
        return Err(Failure::BadRequest(format!(
            "The response does not end: send the header Accept: {MEDIA_TYPE}"
        )));
    }

    let id = fastrand::u64(..);
    let presence = Presence {
        api: call.api.shared()?,
        id: PresenceId(id),
    };
    // The lines keep proxies from closing the connection, and tell the client that this node lives.
    let lines = futures_util::stream::unfold(
        (presence, Duration::ZERO),
        move |(presence, pause)| async move {
            presence
                .api
                .stop
                .run_until_cancelled(tokio::time::sleep(pause))
                .await?;
            Some((
                Bytes::from(format!("{{\"Presence\":\"{id}\"}}\n")),
                (presence, SILENCE_MAX),
            ))
        },
    );

    let mut response = Response::new(ResponseBody::Stream(LineStream(Box::pin(lines))));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    response.headers_mut().insert(HEADER, HeaderValue::from(id));
    // It occupies its connection for good, so it must not use up the client's ordinary ones.
    response.extensions_mut().insert(CountedApart);
    Ok(response)
}

/// Lives as long as the response.
struct Presence {
    api: Arc<Api>,
    id: PresenceId,
}

impl Drop for Presence {
    fn drop(&mut self) {
        if self.api.stop.is_cancelled() {
            return;
        }
        let api = self.api.clone();
        let id = self.id;
        tokio::spawn(async move {
            let error =
                match tokio::time::timeout(REPORT_MAX, api.cluster.presence_lost(&api.checks, id))
                    .await
                {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => error.to_string(),
                    Err(elapsed) => elapsed.to_string(),
                };
            debug!(
                error,
                "could not report a lost presence to the leader; TTLs decide"
            );
        });
    }
}
