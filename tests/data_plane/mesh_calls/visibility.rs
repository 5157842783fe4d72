//! What the tools show of calls that both sides report, or only one: at a client agent, with access
//! control.

use std::net::SocketAddr;
use std::time::Duration;

use callboard::Client;
use callboard_tests::backend::Backend;
use callboard_tests::http::{Connection, Http};
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::stage::{Sidecar, Stage};
use crate::upstreams::redis::Redis;
use crate::upstreams::stage::Lines;

/// Longer than the charts need to show a call.
const LIMIT: Duration = Duration::from_secs(120);
/// No call times out within a test.
const PATIENT: &str = "timeouts.response_header = '10m'";

/// Repeats some calls and a command until its output has all the parts. Returns that output.
pub(super) fn until_shown(
    stage: &Stage,
    line: &str,
    parts: &[&str],
    mut call: impl FnMut(),
) -> String {
    let mut shown = String::new();
    let found = wait::within(LIMIT, || {
        call();
        shown = stage.output(line);
        if parts.iter().all(|part| shown.contains(part)) {
            return Some(());
        }
        // Summaries are seconds apart, and each look starts a process.
        std::thread::sleep(Duration::from_millis(500));
        None
    });
    assert!(found.is_some(), "{line} lacks one of {parts:?}: {shown}");
    shown
}

/// Starts a sidecar with a plaintext inbound port, and returns it with that port.
fn serving(stage: &Stage, service: &str, port: u16, protocol: &str) -> (Sidecar, SocketAddr) {
    let settings = format!(
        "service = {{ name = '{service}', id = '{service}-1', port = {port} }}
        inbound = {{ listen = '127.0.0.1:0', protocol = '{protocol}' }}
        {PATIENT}"
    );
    let sidecar = stage.sidecar(service, &settings).ready();
    let path = format!("/v1/health/service/{service}?passing");
    let inbound = wait::until("the instance", LIMIT, || {
        stage.http.get(&path).json()[0]["Service"]["Port"].as_u64()
    });
    (sidecar, ([127, 0, 0, 1], inbound as u16).into())
}

fn calling(stage: &Stage, caller: &str, upstreams: &[&str]) -> Sidecar {
    let settings = format!("service.name = '{caller}'\nupstreams = {upstreams:?}\n{PATIENT}");
    stage.sidecar(caller, &settings).ready()
}

fn edges(stage: &Stage, service: &str) -> Vec<Value> {
    let report = stage.http.get(&format!("/v1/traffic?service={service}"));
    report.json()["Edges"].as_array().unwrap().clone()
}

fn callers(stage: &Stage, service: &str) -> Vec<Value> {
    let edges = edges(stage, service);
    edges.iter().map(|edge| edge["Caller"].clone()).collect()
}

/// The number of calls in the charts, once a step without calls has followed them.
fn charted(stage: &Stage, service: &str) -> f64 {
    let path = format!("/v1/traffic/timeline?service={service}");
    wait::until("the calls in the charts", LIMIT, || {
        std::thread::sleep(Duration::from_millis(500));
        let rates = stage.http.get(&path).json()["Total"]["Rate"].take();
        let rates: Vec<f64> = serde_json::from_value(rates).unwrap();
        let calls = rates.iter().sum::<f64>() * 15.0;
        (calls > 0.0 && rates.last() == Some(&0.0)).then(|| calls.round())
    })
}

#[test]
#[ignore = "slow: cargo verify"]
fn each_call_to_an_inbound_port_is_counted_once() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    // The charts begin with the period of the first summary.
    let first = json!({"Caller": "first", "Process": "p", "PeriodMs": 30_000});
    stage.http.put_json("/v1/traffic", &first);

    let (_web, inbound) = serving(&stage, "web", stage.application("http"), "http");
    let (_raw, _) = serving(&stage, "raw", stage.application("tcp"), "tcp");
    let sidecar = calling(&stage, "front", &["web=0", "raw=0,protocol=tcp"]);
    let (web, _client) = stage.in_time(async {
        let builder = Client::builder().server(stage.http.address.to_string());
        let builder = builder.token(stage.token("job").unwrap()).caller("job");
        let client = builder.discover_timeout(LIMIT).build().unwrap();
        (client.service("web").unwrap(), client)
    });

    // The calls span several summaries, whose periods do not line up.
    for _ in 0..30 {
        stage.call(sidecar.port("web"), "http").unwrap();
        stage.in_time(web.get("/").send()).unwrap();
        stage.call(inbound, "http").unwrap();
        stage.call(sidecar.port("raw"), "tcp").unwrap();
        std::thread::sleep(Duration::from_millis(250));
    }

    assert_eq!(
        [charted(&stage, "web"), charted(&stage, "raw")],
        [90.0, 30.0]
    );
    assert_eq!(callers(&stage, "web"), ["(outside)", "front", "job"]);
    assert_eq!(callers(&stage, "raw"), ["front"]);
}

#[test]
#[ignore = "needs redis-server: cargo verify"]
fn a_redis_with_pooled_connections_stays_listed() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let redis = Redis::start().unwrap();
    let (_redis, inbound) = serving(&stage, "redis", redis.address.port(), "tcp");
    let sidecar = calling(&stage, "worker", &["redis=0,protocol=tcp"]);

    let port = sidecar.port("redis");
    let mut pool = [port, port, port, inbound].map(|port| Lines::open(port).unwrap());
    let mut work = || {
        for connection in &mut pool {
            assert_eq!(connection.ask("PING").unwrap(), "+PONG");
        }
    };

    // A row stays for five minutes after its last summary. So it must be in summaries that have no
    // new connection.
    let parts = [
        "0 calls/s, 0 errors/s, 4 open connections",
        "OPEN SENT/S RCVD/S",
    ];
    until_shown(&stage, "top redis", &parts, &mut work);
    wait::until_true("the connections by caller", LIMIT, || {
        work();
        let edges = edges(&stage, "redis");
        let is_pool = |edge: &Value, caller: &str, open: u64| {
            let figures = &edge["Connections"];
            let is_busy = ["SentRate", "ReceivedRate"]
                .iter()
                .all(|rate| figures[rate].as_f64() > Some(0.0));
            edge["Caller"] == caller && edge["Rate"] == 0.0 && figures["Open"] == open && is_busy
        };
        matches!(&edges[..], [outside, worker] if is_pool(outside, "(outside)", 1) && is_pool(worker, "worker", 3))
    });
}

#[test]
fn a_slow_route_leads_to_one_request() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let application = stage.listen(|stream| async {
        let respond = hyper::service::service_fn(|request: http::Request<_>| async move {
            if request.uri().path().starts_with("/reports/1") {
                tokio::time::sleep(Duration::from_millis(1100)).await;
            }
            http::Response::builder().body(String::new())
        });
        let stream = hyper_util::rt::TokioIo::new(stream);
        let server = hyper::server::conn::http1::Builder::new();
        Ok(server.serve_connection(stream, respond).await?)
    });
    let _web = serving(&stage, "web", application, "http");
    let sidecar = calling(&stage, "front", &["web=0"]);

    let mut connection = Connection::open(sidecar.port("web")).unwrap();
    // Five quick calls prove the route, so that every slow one has its name.
    for _ in 0..5 {
        connection
            .send(b"GET /reports/0 HTTP/1.1\r\nHost: web\r\n\r\n")
            .unwrap();
        assert_eq!(connection.reply("GET").unwrap().status, 200);
    }

    let mut id = 1000;
    let mut call = || {
        for route in ["users", "users", "reports"] {
            id += 1;
            let request = format!(
                "GET /{route}/{id}?password=hidden HTTP/1.1\r\nHost: web\r\n\
                 traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n\r\n"
            );
            connection.send(request.as_bytes()).unwrap();
            assert_eq!(connection.reply("GET").unwrap().status, 200);
        }
    };

    let parts = ["P99 GET /reports/* 100%", "GET /users/* 100%", "web-1"];
    until_shown(&stage, "top web -sort latency", &parts, &mut call);
    let parts = ["front web-1", "GET /reports/* 200", TRACE];
    until_shown(&stage, "calls web -n 1", &parts, &mut call);

    let listed = stage.output("calls web -o json");
    let slowest = &serde_json::from_str::<Value>(&listed).unwrap()["Slowest"][0];
    assert!(slowest["DurationMs"].as_f64() >= Some(1100.0), "{listed}");
    assert!(!listed.contains("hidden"), "{listed}");
}

#[test]
fn a_service_that_hangs_is_not_called_successful() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let application = stage.listen(|stream| async move {
        let _unanswered = stream;
        std::future::pending().await
    });
    let (_web, inbound) = serving(&stage, "web", application, "http");
    let sidecar = calling(&stage, "front", &["web=0"]);

    let mut waiting = Vec::new();
    let mut call = || {
        for port in [sidecar.port("web"), inbound] {
            let mut connection = Connection::open(port).unwrap();
            let request = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n";
            connection.send(request).unwrap();
            waiting.push(connection);
        }
    };
    let parts = [
        "no call has ended",
        "front web waiting",
        "(outside) web waiting",
    ];
    until_shown(&stage, "top web", &parts, &mut call);
    let parts = ["calls to web begin, but none has ended"];
    until_shown(&stage, "doctor web", &parts, &mut call);
}

#[test]
fn a_caller_whose_token_may_not_report_is_named_until_it_may() {
    const READING: &str =
        r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let backend = Backend::start("");
    let instance = json!({"Name": "web", "Address": "127.0.0.1", "Port": backend.address.port()});
    stage.http.put_json("/v1/agent/service/register", &instance);

    let policy = json!({"Name": "front", "Rules": READING});
    let mut policy = stage.http.put_json("/v1/acl/policy", &policy).json();
    let token = json!({"Policies": [{"Name": "front"}]});
    let token = stage.http.put_json("/v1/acl/token", &token).json();
    let sidecar = Sidecar::at(stage.http.address, "upstreams = ['web=0']", |command| {
        command
            .env("CALLBOARD_CALLER", "front")
            .env("CONSUL_HTTP_TOKEN", token["SecretID"].as_str().unwrap())
    })
    .ready();
    let call = || drop(Http::new(sidecar.port("web")).get("/").ok());

    let text =
        r#"front: its calls to web are not reported: its token lacks 'service:write' on "front""#;
    until_shown(&stage, "top", &["No calls were reported", text], call);
    let parts = [
        &format!("warn service {text}"),
        "skip calls to web are not reported",
    ];
    let doctor = until_shown(&stage, "doctor web", &parts, call);
    assert!(!doctor.contains("success"), "{doctor}");
    until_shown(&stage, "status -o json", &[r#""Kind": "unreported""#], call);

    policy["Rules"] = json!(format!(
        r#"{READING} service "front" {{ policy = "write" }}"#
    ));
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
    stage.http.put_json(&path, &policy);
    let top = until_shown(&stage, "top web", &["100% success", "front web"], call);
    assert!(!top.contains("lacks"), "{top}");
}
