//! What operators see: the access log, started traces, and the state of instances on the admin
//! port.

use std::path::Path;
use std::time::Duration;

use crate::common::program::{control_of, start};
use crate::common::{Instance, Sidecar, config, get, reply, until, unused_address, upstream};
use callboard::watch::Catalog;
use callboard_sidecar::{LogConfig, LogFormat, LoggedRequests, Source};
use http::StatusCode;
use http_body_util::BodyExt;
use serde_json::Value;

/// Waits for lines of the log, which another thread writes.
async fn lines(path: &Path, count: usize) -> Vec<Value> {
    for _ in 0..1_000 {
        let text = std::fs::read_to_string(path).unwrap();
        if text.lines().count() >= count {
            return text
                .lines()
                .map(|line| serde_json::from_str(line).unwrap())
                .collect();
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("fewer than {count} lines");
}

#[tokio::test]
async fn the_log_has_every_wanted_request() {
    let instance = Instance::named("one").await;
    let folder = tempfile::tempdir().unwrap();
    for requests in [LoggedRequests::All, LoggedRequests::Errors] {
        let path = folder.path().join(format!("{requests:?}"));
        let mut config = config(vec![upstream("web"), upstream("gone")]);
        config.access_log = LogConfig {
            requests,
            format: LogFormat::Json,
            file: Some(path.clone()),
            ..LogConfig::default()
        };
        config.trace_sample = Some(100);
        let gone = crate::common::endpoint("gone-1", unused_address());
        let catalog = Catalog::fixed([("web", [instance.endpoint("web-1")]), ("gone", [gone])]);
        let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;
        let (_, seen) = get(sidecar.port("web"), "x", "/a?b=c").await;
        assert_eq!(get(sidecar.port("gone"), "x", "/d").await.0, 502);
        let all = requests == LoggedRequests::All;
        let logged = lines(&path, if all { 2 } else { 1 }).await;
        if all {
            let line = &logged[0];
            assert_eq!(
                (&line["service"], &line["instance"], &line["target"]),
                (&"web".into(), &"web-1".into(), &"/a?b=c".into())
            );
            assert_eq!(
                (&line["status"], &line["bytes"], &line["cut_off"]),
                (&200.into(), &seen.len().into(), &false.into())
            );
            assert!(
                seen.contains(&format!(
                    "traceparent: 00-{}-",
                    line["trace"].as_str().unwrap()
                )),
                "{seen}"
            );
        }
        let line = logged.last().unwrap();
        assert_eq!(
            (&line["service"], &line["error"], &line["status"]),
            (&"gone".into(), &"connect".into(), &502.into())
        );
        assert!(
            line["reason"].as_str().unwrap().contains("gone-1"),
            "{line}"
        );
        sidecar.end().await.unwrap();
    }
}

#[tokio::test]
async fn the_reason_of_a_grpc_failure_is_logged_as_text() {
    let instance = Instance::http1(|_request| async {
        let mut response = reply("");
        for (name, value) in [
            ("content-type", "application/grpc"),
            ("grpc-status", "7"),
            ("grpc-message", "100%25 %C3%BC%0Aand %FF"),
            ("x-callboard-error", "denied"),
        ] {
            response.headers_mut().insert(name, value.parse().unwrap());
        }
        Some(response)
    })
    .await;

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let mut config = config(vec![upstream("web")]);
    config.access_log = LogConfig {
        requests: LoggedRequests::Errors,
        format: LogFormat::Json,
        file: Some(path.clone()),
        ..LogConfig::default()
    };
    let catalog = Catalog::fixed([("web", [instance.endpoint("web-1")])]);
    let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;

    get(sidecar.port("web"), "x", "/a.B/C").await;

    let logged = lines(&path, 1).await;
    assert_eq!(logged[0]["reason"], "100% ü\nand \u{FFFD}");
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn a_collector_gets_a_span_for_each_sampled_request() {
    let (sender, mut spans) = tokio::sync::mpsc::unbounded_channel();
    let collector = Instance::http1(move |request| {
        let sender = sender.clone();
        async move {
            assert_eq!(request.uri().path(), "/v1/traces");
            let body = request.into_body().collect().await.ok()?.to_bytes();
            sender
                .send(serde_json::from_slice::<Value>(&body).ok()?)
                .ok()?;
            Some(reply("{}"))
        }
    })
    .await;
    let instance = Instance::named("one").await;
    let mut config = config(vec![upstream("web")]);
    config.access_log.otlp = Some(format!("http://{}", collector.address).parse().unwrap());
    let sidecar = Sidecar::start(
        config,
        Source::Fixed(Catalog::fixed([("web", [instance.endpoint("web-1")])])),
    )
    .await;
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let ask = |flags: &str| {
        format!(
            "GET /a HTTP/1.1\r\nhost: x\r\ntraceparent: \
             00-{trace}-b7ad6b7169203331-{flags}\r\n\r\n"
        )
    };
    crate::common::ask(sidecar.port("web"), &ask("00")).await;
    let (_, seen) = crate::common::ask(sidecar.port("web"), &ask("01")).await;
    // The last spans are sent before the process ends.
    sidecar.end().await.unwrap();
    let sent = spans.recv().await.unwrap();
    let spans = sent["resourceSpans"][0]["scopeSpans"][0]["spans"]
        .as_array()
        .unwrap();
    assert_eq!(
        (spans.len(), &spans[0]["traceId"]),
        (1, &trace.into()),
        "{sent}"
    );
    assert_eq!(spans[0]["parentSpanId"], "b7ad6b7169203331");
    let outcome =
        serde_json::json!({"key": "callboard.outcome", "value": {"stringValue": "success"}});
    assert!(
        spans[0]["attributes"]
            .as_array()
            .unwrap()
            .contains(&outcome),
        "{sent}"
    );
    assert!(
        seen.contains(&format!(
            "traceparent: 00-{trace}-{}-01",
            spans[0]["spanId"].as_str().unwrap()
        )),
        "{seen}"
    );
}

#[tokio::test]
async fn the_admin_port_shows_why_an_instance_is_not_called() {
    let gone = crate::common::endpoint("gone-1", unused_address());
    let sidecar = Sidecar::of("gone", vec![gone]).await;
    get(sidecar.port("gone"), "x", "/").await;
    let (_, state) = get(sidecar.addresses.admin, "x", "/upstreams").await;
    let state: Value = serde_json::from_str(&state).unwrap();
    let instance = &state[0]["instances"][0];
    assert_eq!(
        (&instance["id"], &instance["ejected"]),
        (&"gone-1".into(), &true.into()),
        "{state}"
    );
    let (_, page) = get(sidecar.addresses.admin, "x", "/").await;
    assert!(
        page.contains("<h2>gone</h2>") && page.contains("ejected after "),
        "{page}"
    );
    assert!(page.contains("Settings in effect"), "{page}");
    let (_, settings) = get(sidecar.addresses.admin, "x", "/config").await;
    let settings: Value = serde_json::from_str(&settings).unwrap();
    assert_eq!(settings["upstreams"][0]["service"], "gone", "{settings}");
    assert_eq!(
        get(sidecar.addresses.admin, "x", "/certificates").await.1,
        "[]"
    );
    let (_, metrics) = get(sidecar.addresses.admin, "x", "/metrics").await;
    assert!(
        metrics
            .contains("callboard_client_instance_ejected{service=\"gone\",instance=\"gone-1\",called_instance=\"gone-1\"} 1"),
        "{metrics}"
    );
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn a_single_failure_is_named_in_the_singular() {
    let gone = crate::common::endpoint("gone-1", unused_address());
    let mut upstream = upstream("gone");
    upstream.calls.attempts = 1;
    let mut config = config(vec![upstream]);
    // The ejection must outlast a pause of this process.
    config.ejection.pause = config.ejection.pause_max;
    let catalog = Catalog::fixed([("gone", [gone])]);
    let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;

    get(sidecar.port("gone"), "x", "/").await;

    let (_, page) = get(sidecar.addresses.admin, "x", "/").await;
    assert!(page.contains(">ejected after a failure<"), "{page}");
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn an_outlier_without_failures_is_shown_as_worse_than_the_others() {
    let sound = [Instance::named("one").await, Instance::named("two").await];
    let rejecting = Instance::http1(|_request| async {
        let mut response = reply("");
        *response.status_mut() = StatusCode::NOT_FOUND;
        Some(response)
    })
    .await;
    let control = control_of([sound[0].address, sound[1].address, rejecting.address]).await;
    let ports = ["--upstream", "web=127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let program = start(&control, &ports).await;
    let admin = program.addresses["admin"].as_str().unwrap();
    let admin = admin.parse().unwrap();

    let row = format!(
        "<td>web-3<td>{}<td><span class=bad>ejected: it does worse than the others",
        rejecting.address
    );
    let is_logged = || {
        program.process.stderr().lines().any(|line| {
            line.contains("instance ejected because it does worse than the others")
                && line.contains("web-3")
        })
    };
    until(async || {
        get(program.port("web"), "x", "/").await;
        get(admin, "x", "/").await.1.contains(&row) && is_logged()
    })
    .await;
}
