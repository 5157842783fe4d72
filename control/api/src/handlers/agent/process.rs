//! `/v1/agent/{version,host,metrics,monitor,reload}`: the node's process, its metrics and its log.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use callboard_common::commit;
use callboard_common::consul::VERSION;
use callboard_node::host;
use callboard_node::telemetry::log_stream::{Received, SUBSCRIBERS_MAX};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::prometheus;
use callboard_proto::text::clip;
use http::header::{CONTENT_TYPE, HeaderName};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use tracing::Level as LogLevel;

use crate::request::call::Call;
use crate::response::body::ResponseBody;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, get, put, ready};

/// The interval of streamed metrics.
const NUMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// The largest certificate with its intermediates, in bytes.
const CERTIFICATE_MAX: usize = 64 * 1024;

const PROMETHEUS: &[Parameter] = &[parameter(
    "format",
    "`prometheus` returns Prometheus text, unless telemetry.prometheus_retention_time is 0",
    crate::route::schema::Value::Text,
)];

const LOG: &[Parameter] = &[
    parameter(
        "loglevel",
        "The lowest log level to include: trace, debug, info, warn or err",
        crate::route::schema::Value::Text,
    ),
    parameter(
        "logjson",
        "Return JSON lines",
        crate::route::schema::Value::Flag,
    ),
];

const VERSIONS: &[Member] = &[
    ("SHA", Kind::Text),
    ("BuildDate", Kind::Text),
    ("HumanVersion", Kind::Text),
    ("FIPS", Kind::Text),
];

const HOST: &[Member] = &[
    ("Memory", Kind::Object),
    ("CPU", Kind::List),
    ("Host", Kind::Object),
    ("Disk", Kind::Any),
    ("CollectionTime", Kind::Number),
    ("Errors", Kind::Any),
];

const NUMBERS: &[Member] = &[
    ("Timestamp", Kind::Text),
    ("Gauges", Kind::List),
    ("Points", Kind::List),
    ("Counters", Kind::List),
    ("Samples", Kind::List),
];

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/agent/version",
        "Show the supported Consul API version",
        |call| ready(version(call)),
    )
    .returns(Body::Object(VERSIONS))
    .of_agent()
    .needs(Right::Agent(Level::Read)),
    get(
        "/v1/agent/host",
        "Show memory, CPUs, disk and system of the host",
        |call| Box::pin(host(call)),
    )
    .returns(Body::Object(HOST))
    .of_agent()
    .needs(Right::Global(Resource::Operator, Level::Read)),
    get(
        "/v1/agent/metrics",
        "Show this node's metrics in Consul's format",
        |call| ready(metrics(call)),
    )
    .with(&[PROMETHEUS])
    .returns(Body::Several(&[Body::Object(NUMBERS), Body::Text]))
    .of_agent()
    .needs(Right::Agent(Level::Read)),
    get(
        "/v1/agent/metrics/stream",
        "Stream this node's metrics, one JSON line per second",
        |call| ready(metrics_stream(call)),
    )
    .returns(Body::Text)
    .of_agent()
    .needs(Right::Agent(Level::Read)),
    get("/v1/agent/monitor", "Stream the log of this node", |call| {
        ready(monitor(call))
    })
    .with(&[LOG])
    .returns(Body::Text)
    .of_agent()
    .needs(Right::Agent(Level::Read)),
    put(
        "/v1/agent/certificate",
        "Renew this node's certificate with one for the same key",
        |call| Box::pin(renew(call)),
    )
    .accepts(Body::Bytes)
    .marked(Mark::Extension)
    .of_agent()
    .needs(Right::Agent(Level::Write)),
    put(
        "/v1/agent/reload",
        "Reload the configuration files",
        |call| Box::pin(reload(call)),
    )
    .of_agent()
    .needs(Right::Agent(Level::Write)),
];

fn version(call: &Call<'_>) -> Result<Response, Failure> {
    let body = json!({"SHA": commit::get(), "BuildDate": "", "HumanVersion": VERSION, "FIPS": ""});
    Ok(reply::json(&body, call.pretty()))
}

async fn host(call: &Call<'_>) -> Result<Response, Failure> {
    // Reads system files, which may block.
    let found = tokio::task::spawn_blocking(host::info::read).await;
    let found = found.map_err(|error| Failure::Refused(format!("reading host data: {error}")))?;
    Ok(reply::json(&found, call.pretty()))
}

fn metrics(call: &Call<'_>) -> Result<Response, Failure> {
    let telemetry = &call.api.telemetry;
    let cluster = &call.api.cluster;
    if call.params.get("format") != Some("prometheus") {
        return Ok(reply::json(
            &telemetry.consul(cluster, SystemTime::now()),
            call.pretty(),
        ));
    }

    let Some(text) = telemetry.consul_prometheus(cluster) else {
        let mut response = reply::empty();
        let reason = "Prometheus is not enabled since its retention time is not positive";
        let name = HeaderName::from_static(callboard_proto::api::meta::REASON);
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(reason));
        return Ok(response);
    };

    let mut response = reply::text(StatusCode::OK, text);
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static(prometheus::CONTENT_TYPE),
    );
    Ok(response)
}

fn metrics_stream(call: &Call<'_>) -> Result<Response, Failure> {
    let (send, payload) = ResponseBody::pieces();
    let telemetry = call.api.telemetry.clone();
    let cluster = call.api.cluster.clone();
    let stop = call.api.stop.clone();
    tokio::spawn(async move {
        let mut ticks = tokio::time::interval(NUMBERS_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = send.closed() => return,
                () = stop.cancelled() => return,
            }
            let mut line = telemetry.consul(&cluster, SystemTime::now()).to_string();
            line.push('\n');
            // A slow reader misses intermediate values.
            if let Err(tokio::sync::mpsc::error::TrySendError::Closed(_)) =
                send.try_send(Bytes::from(line))
            {
                return;
            }
        }
    });
    Ok(streamed(payload, "application/json"))
}

/// Parses the log level of a request.
fn log_level(text: &str) -> Option<LogLevel> {
    match text.to_ascii_lowercase().as_str() {
        "trace" => Some(LogLevel::TRACE),
        "debug" => Some(LogLevel::DEBUG),
        "" | "info" => Some(LogLevel::INFO),
        "warn" => Some(LogLevel::WARN),
        "err" | "error" => Some(LogLevel::ERROR),
        _ => None,
    }
}

/// Streams the log of this node until the client leaves or the node stops.
fn monitor(call: &Call<'_>) -> Result<Response, Failure> {
    let text = call.params.get("loglevel").unwrap_or("");
    let level = log_level(text).ok_or_else(|| {
        let text = clip(text);
        Failure::BadRequest(format!("Unknown log level: {text}"))
    })?;
    let as_json = call.params.has("logjson");
    let Some(mut listener) = call.api.monitor.subscribe(level) else {
        return Err(Failure::Refused(format!(
            "at most {SUBSCRIBERS_MAX} clients can stream the log at a time"
        )));
    };

    let (send, payload) = ResponseBody::pieces();
    let stop = call.api.stop.clone();
    tokio::spawn(async move {
        loop {
            let next = tokio::select! {
                next = listener.next() => next,
                () = send.closed() => return,
                () = stop.cancelled() => return,
            };
            let mut line = match next {
                None => return,
                Some(Received::Line(line)) if as_json => line.json(),
                Some(Received::Line(line)) => line.text(),
                Some(Received::Lost(count)) => lost_lines(count, as_json),
            };
            line.push('\n');
            if send.send(Bytes::from(line)).await.is_err() {
                return;
            }
        }
    });
    Ok(streamed(payload, "text/plain; charset=utf-8"))
}

fn lost_lines(count: u64, as_json: bool) -> String {
    let text = format!("{count} lines were dropped because the client was too slow");
    let line: Value = json!({"@level": "warn", "@message": text, "@module": "monitor"});
    if as_json {
        line.to_string()
    } else {
        format!("[WARN] monitor: {text}")
    }
}

fn streamed(payload: ResponseBody, kind: &'static str) -> Response {
    let mut response = Response::new(payload);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

async fn renew(call: &mut Call<'_>) -> Result<Response, Failure> {
    let all = call.api.certificates.clone();
    let pem = call.body(CERTIFICATE_MAX).await?;
    match tokio::task::spawn_blocking(move || callboard_cluster::tls::renew(&all, &pem)).await {
        Ok(Ok(())) => Ok(reply::empty()),
        Ok(Err(reason)) => Err(Failure::BadRequest(format!(
            "The certificate is refused: {reason}"
        ))),
        Err(error) => Err(Failure::Refused(error.to_string())),
    }
}

async fn reload(call: &Call<'_>) -> Result<Response, Failure> {
    match (call.api.reload)().await {
        Ok(()) => Ok(reply::empty()),
        Err(reason) => Err(Failure::Refused(reason)),
    }
}
