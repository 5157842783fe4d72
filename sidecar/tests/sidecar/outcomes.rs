//! Every call ends as a success, a failure or unanswered, and the metrics and the access log agree
//! on it.

use std::net::SocketAddr;

use crate::common::{
    Instance, Raw, Sidecar, ask, closed_port, config, endpoint, get, reply, status, until, upstream,
};
use bytes::Bytes;
use callboard::watch::Catalog;
use callboard_sidecar::{LogConfig, LogFormat, LoggedRequests, Protocol, Source};
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A sidecar for one instance, with its log.
struct Observed {
    sidecar: Sidecar,
    log: NamedTempFile,
    read: usize,
}

impl Observed {
    async fn start(
        instance: SocketAddr,
        protocol: Protocol,
        change: impl FnOnce(&mut callboard_sidecar::Config),
    ) -> Self {
        let log = NamedTempFile::new().unwrap();
        let mut config = config(vec![upstream("web")]);
        config.upstreams[0].protocol = protocol;
        let file = Some(log.path().to_owned());
        config.access_log = LogConfig {
            requests: LoggedRequests::All,
            format: LogFormat::Json,
            file,
            ..LogConfig::default()
        };
        change(&mut config);
        let catalog = Catalog::fixed([("web", [endpoint("web-1", instance)])]);
        Observed {
            sidecar: Sidecar::start(config, Source::Fixed(catalog)).await,
            log,
            read: 0,
        }
    }

    fn port(&self) -> SocketAddr {
        self.sidecar.port("web")
    }

    /// Waits for the next line of the log, and compares some of its fields.
    async fn expect(&mut self, fields: Value) {
        let text = || std::fs::read_to_string(self.log.path()).unwrap();
        until(async || text().matches('\n').count() > self.read).await;
        let line: Value = serde_json::from_str(text().lines().nth(self.read).unwrap()).unwrap();
        for (name, value) in fields.as_object().unwrap() {
            assert_eq!(&line[name], value, "{name} in {line}");
        }
        self.read += 1;
    }

    /// Compares the counts of successes, failures and unanswered calls, and stops the sidecar.
    async fn end(self, expected: [u64; 3]) {
        for (outcome, count) in ["success", "failure", "unanswered"]
            .into_iter()
            .zip(expected)
        {
            let name =
                format!("callboard_client_outcomes_total{{service=\"web\",outcome=\"{outcome}\"}}");
            assert_eq!(self.sidecar.metric(&name).await, count, "{outcome}");
        }
        self.sidecar.end().await.unwrap();
    }
}

async fn http2(address: SocketAddr) -> h2::client::SendRequest<Bytes> {
    let (client, connection) = h2::client::handshake(TcpStream::connect(address).await.unwrap())
        .await
        .unwrap();
    tokio::spawn(connection);
    client
}

#[tokio::test]
async fn a_response_counts_by_its_status() {
    let instance = Instance::http1(|request| async move {
        let mut response = reply("text");
        *response.status_mut() = request.uri().path()[1..].parse().ok()?;
        Some(response)
    })
    .await;
    let mut observed = Observed::start(instance.address, Protocol::Auto, |_| {}).await;
    for (path, code, outcome) in [
        ("/200", 200, "success"),
        ("/404", 404, "success"),
        ("/500", 500, "failure"),
        ("/break", 502, "failure"),
    ] {
        assert_eq!(get(observed.port(), "x", path).await.0, code);
        observed
            .expect(
                json!({"status": code, "outcome": outcome, "instance": "web-1", "cut_off": false}),
            )
            .await;
    }
    observed.end([2, 2, 0]).await;
}

#[tokio::test]
async fn a_grpc_call_counts_by_its_trailers() {
    let instance = Instance::http2(|request| async move {
        let code = request.uri().path()[1..].parse::<u16>().ok();
        let trailers = code.map(|code| {
            Ok(HeaderMap::from_iter([(
                "grpc-status".parse().unwrap(),
                code.into(),
            )]))
        });
        let mut response =
            reply("message").map(|body| body.with_trailers(std::future::ready(trailers)).boxed());
        response
            .headers_mut()
            .insert("content-type", "application/grpc".parse().unwrap());
        Some(response)
    })
    .await;
    let mut observed = Observed::start(instance.address, Protocol::Http2, |_| {}).await;
    let mut client = http2(observed.port()).await;
    for (code, outcome) in [
        (Some(0), "success"),
        (Some(5), "success"),
        (Some(13), "failure"),
        (None, "failure"),
    ] {
        let request = Request::post(format!("http://web/{}", json!(code)))
            .body(())
            .unwrap();
        let _response = client.send_request(request, true).unwrap().0.await.unwrap();
        observed
            .expect(json!({"status": 200, "grpc_status": code, "outcome": outcome}))
            .await;
    }
    for (class, calls) in [("2xx", 1), ("4xx", 1), ("5xx", 2)] {
        let line = format!("callboard_client_requests_total{{service=\"web\",class=\"{class}\"}}");
        assert_eq!(observed.sidecar.metric(&line).await, calls, "{class}");
    }
    observed.end([2, 2, 0]).await;
}

#[tokio::test]
async fn an_abandoned_request_is_dropped_at_once_and_unanswered() {
    let instance = Instance::http1(|_| std::future::pending()).await;
    let mut observed = Observed::start(instance.address, Protocol::Auto, |_| {}).await;
    let line =
        json!({"status": 499, "outcome": "unanswered", "error": "cancelled", "instance": "web-1"});
    let requests = [
        "GET / HTTP/1.1\r\nhost: x\r\n\r\n",
        "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
        "POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
    ];
    for (before, request) in requests.into_iter().enumerate() {
        let mut client = Raw::connect(observed.port()).await;
        client.write(request).await;
        until(async || instance.requests() > before).await;
        drop(client);
        observed.expect(line.clone()).await;
    }
    let mut client = http2(observed.port()).await;
    let (_response, mut stream) = client
        .send_request(Request::get("http://web/").body(()).unwrap(), true)
        .unwrap();
    until(async || instance.requests() == 4).await;
    stream.send_reset(h2::Reason::CANCEL);
    observed.expect(line).await;
    let of_instance = |name| {
        format!(
            "callboard_client_instance_{name}{{service=\"web\",instance=\"web-1\",called_instance=\"web-1\"}}"
        )
    };
    let metric = async |name| observed.sidecar.metric(&of_instance(name)).await;
    assert_eq!(
        (metric("in_flight").await, metric("unanswered_total").await),
        (0, 4)
    );
    let cancelled = "callboard_client_failures_total{service=\"web\",reason=\"cancelled\"}";
    assert_eq!(observed.sidecar.metric(cancelled).await, 4);
    observed.end([0, 0, 4]).await;
}

#[tokio::test]
async fn a_timeout_is_unanswered() {
    let instance = Instance::http1(|_| std::future::pending()).await;
    let limit = std::time::Duration::from_millis(20);
    let mut observed = Observed::start(instance.address, Protocol::Auto, |config| {
        config.timeouts.response_header = limit;
    })
    .await;
    assert_eq!(get(observed.port(), "x", "/").await.0, 504);
    observed.expect(json!({"status": 504, "outcome": "unanswered", "error": "timeout", "instance": "web-1"})).await;
    observed.end([0, 0, 1]).await;
}

#[tokio::test]
async fn an_aborted_upload_is_unanswered_and_a_malformed_one_a_failure() {
    let instance = Instance::named("one").await;
    let mut observed = Observed::start(instance.address, Protocol::Auto, |_| {}).await;
    for (before, (rest, outcome)) in [("", "unanswered"), ("zz\r\n", "failure")]
        .into_iter()
        .enumerate()
    {
        let mut client = Raw::connect(observed.port()).await;
        client
            .write("POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n")
            .await;
        until(async || instance.requests() > before).await;
        client.write(rest).await;
        client.socket.shutdown().await.unwrap();
        observed.expect(json!({"outcome": outcome})).await;
    }
    observed.end([0, 1, 1]).await;
}

#[tokio::test]
async fn a_response_that_breaks_is_a_failure() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut observed =
        Observed::start(listener.local_addr().unwrap(), Protocol::Auto, |_| {}).await;
    let mut client = Raw::connect(observed.port()).await;
    client.write("GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    let mut instance = Raw::from(listener.accept().await.unwrap().0);
    instance.until("\r\n\r\n").await;
    instance
        .write("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nab")
        .await;
    client.until("ab").await;
    drop(instance);
    observed.expect(json!({"status": 200, "outcome": "failure", "error": "reset", "cut_off": true, "bytes": 2})).await;
    observed.end([0, 1, 0]).await;
}

#[tokio::test]
async fn a_request_that_cannot_be_parsed_is_logged_and_counted() {
    let (_held, unused) = closed_port();
    let mut observed = Observed::start(unused, Protocol::Http1, |_| {}).await;
    for (request, code) in [
        ("GET / HTTP/1.1\r\nho st: x\r\n\r\n".to_owned(), 400),
        (
            format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(1_025)),
            431,
        ),
        (format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(70_000)), 414),
    ] {
        assert_eq!(status(&ask(observed.port(), &request).await.0), code);
        observed.expect(json!({"method": "-", "status": code, "outcome": "failure", "error": "bad-request"})).await;
    }
    let refused = "callboard_client_failures_total{service=\"web\",reason=\"bad-request\"}";
    assert_eq!(observed.sidecar.metric(refused).await, 3);
    observed.end([0, 3, 0]).await;
}

#[tokio::test]
async fn a_raw_connection_is_logged_and_counted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut observed = Observed::start(listener.local_addr().unwrap(), Protocol::Tcp, |_| {}).await;
    for outcome in ["success", "failure", "unanswered"] {
        let mut client = TcpStream::connect(observed.port()).await.unwrap();
        client.write_all(b"ping").await.unwrap();
        let mut server = listener.accept().await.unwrap().0;
        server.read_exact(&mut [0; 4]).await.unwrap();
        let _open = match outcome {
            "success" => {
                server.write_all(b"ok").await.unwrap();
                client.read_exact(&mut [0; 2]).await.unwrap();
                drop((client, server));
                None
            }
            _ => {
                let (resetting, other) = if outcome == "failure" {
                    (server, client)
                } else {
                    (client, server)
                };
                resetting.set_zero_linger().unwrap();
                Some(other)
            }
        };
        let bytes = if outcome == "success" { 2 } else { 0 };
        let line = json!({"method": "TCP", "outcome": outcome, "instance": "web-1", "bytes_out": 4, "bytes": bytes});
        observed.expect(line).await;
    }
    let failures = "callboard_client_instance_failures_total{service=\"web\",instance=\"web-1\",called_instance=\"web-1\"}";
    assert_eq!(observed.sidecar.metric(failures).await, 1);
    observed.end([1, 1, 1]).await;

    let (_held, dead) = closed_port();
    let mut observed = Observed::start(dead, Protocol::Tcp, |_| {}).await;
    // The reset may arrive before the client has seen its connection succeed.
    let _client = TcpStream::connect(observed.port()).await;
    observed
        .expect(json!({"method": "TCP", "outcome": "failure", "error": "connect"}))
        .await;
    observed.end([0, 1, 0]).await;
}
