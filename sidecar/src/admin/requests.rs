//! `GET /requests`: the requests of this sidecar as they end, in the format of the access log.
//!
//! Paths may have personal data, and the admin port is often open to a whole network for its
//! metrics. So only a client on the same host may follow them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::query::Params;
use futures_util::stream;
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;

use super::response::{Body, text, with_type};
use crate::config::LogFormat;
use crate::telemetry::access_log::{AccessLog, FOLLOWERS_MAX, Follower};

/// The interval of empty lines, which reveal closed connections.
const ALIVE_EVERY: Duration = Duration::from_secs(15);

/// The state of one stream.
struct Reader {
    follower: Follower,
    format: LogFormat,
    only_errors: bool,
}

/// Responds with a stream of lines. The query may have `errors` and `json`.
pub(super) fn respond(log: &Arc<AccessLog>, query: &str) -> Response<Body> {
    let params = match Params::parse(query) {
        Ok(params) => params,
        Err(error) => return text(StatusCode::BAD_REQUEST, format!("{error}\n")),
    };
    let Some(follower) = log.follow() else {
        let reason = format!("{FOLLOWERS_MAX} clients follow the requests, which is the limit\n");
        return text(StatusCode::SERVICE_UNAVAILABLE, reason);
    };

    let (format, content_type) = match params.get("json") {
        Some(_) => (LogFormat::Json, "application/x-ndjson"),
        None => (LogFormat::Text, "text/plain; charset=utf-8"),
    };
    let reader = Reader {
        follower,
        format,
        only_errors: params.get("errors").is_some(),
    };
    let frames = stream::unfold(reader, |mut reader| async move {
        let line = tokio::time::timeout(ALIVE_EVERY, reader.next()).await;
        let line = line.unwrap_or_else(|_elapsed| Some("\n".to_owned()))?;
        Some((Ok::<_, Infallible>(Frame::data(Bytes::from(line))), reader))
    });
    with_type(StatusCode::OK, content_type, "").map(|_| StreamBody::new(frames).boxed_unsync())
}

impl Reader {
    /// Waits for the next line; `None` when the sidecar has ended.
    async fn next(&mut self) -> Option<String> {
        loop {
            match self.follower.next().await {
                Ok(line) if self.only_errors && !line.is_error => {}
                Ok(line) => return Some(line.formatted(self.format)),
                Err(RecvError::Lagged(missed)) => return Some(self.gap(missed)),
                Err(RecvError::Closed) => return None,
            }
        }
    }

    fn gap(&self, missed: u64) -> String {
        match self.format {
            LogFormat::Text => {
                format!("missed {missed} requests, because this reader is too slow\n")
            }
            LogFormat::Json => format!("{}\n", json!({"missed": missed})),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::config::LogConfig;
    use crate::outcome::CallOutcome;
    use crate::telemetry::record::{Ending, Record, Subject};

    fn log() -> Arc<AccessLog> {
        let config = LogConfig {
            requests: crate::config::LoggedRequests::None,
            ..LogConfig::default()
        };
        Arc::new(AccessLog::start(&config, "web").unwrap())
    }

    #[tokio::test]
    async fn a_slow_reader_is_told_what_it_missed_and_costs_nothing_once_it_has_left() {
        let log = log();
        let mut body = respond(&log, "json").into_body();
        assert!(log.is_on());

        let ending = Ending {
            service: "web",
            instance: None,
            outcome: CallOutcome::Success,
            status: None,
            grpc_status: None,
            failure: None,
            bytes_to_client: 0,
            bytes_from_client: None,
            complete: true,
        };
        for _ in 0..1030 {
            let record = Record::new(Ipv4Addr::LOCALHOST.into(), None, Subject::Connection);
            log.end(record, &ending);
        }

        let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(first, "{\"missed\":6}\n");
        drop(body);
        assert!(!log.is_on());
    }
}
