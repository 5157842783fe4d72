//! `RateLimits` of `service-defaults` at the inbound port of a sidecar.

use std::fs;
use std::process::Command;
use std::time::Instant;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use crate::sidecar::LIMIT;

fn entry(level: &Value) -> Value {
    json!({
        "Kind": "service-defaults",
        "Name": "web",
        "Protocol": "http",
        "RateLimits": {"InstanceLevel": level},
    })
}

fn start(command: &mut Command) -> (Process, Http) {
    let process = Process::start(command);
    let addresses: Value =
        serde_json::from_str(&process.line(LIMIT)).expect("the first line is JSON");
    let inbound = addresses["inbound"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .expect("there is an inbound port");
    (process, Http::new(inbound))
}

/// Asserts that at most one request a second is served.
fn assert_limited(inbound: Http, path: &str) {
    let started = Instant::now();
    let served = (0..10).filter(|_| inbound.get(path).status != 429).count();
    assert!(
        served as u64 <= 1 + started.elapsed().as_secs(),
        "{served} requests for {path} were served"
    );
}

#[test]
fn limits_follow_the_registry_with_access_control_and_outlast_it() {
    let directory = tempfile::tempdir().unwrap();
    let application = Backend::start("web");
    let file = directory.path().join("sidecar.toml");
    let cache = directory.path().join("cache");
    let mut node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let http = node.http.with_token(MANAGEMENT);
    http.put_json(
        "/v1/acl/policy",
        &json!({"Name": "web", "Rules": r#"service "web" { policy = "write" }"#}),
    );
    let token = http
        .put_json("/v1/acl/token", &json!({"Policies": [{"Name": "web"}]}))
        .json();
    let port = application.address.port();
    let service = format!(
        "service = {{ name = 'web', port = {port}, address = '127.0.0.1', check_http = '/health' \
         }}"
    );
    fs::write(
        &file,
        format!("threads = 2\n{service}\ninbound = {{ listen = '127.0.0.1:0' }}"),
    )
    .unwrap();
    let mut command = Command::new(binaries::sidecar());
    command
        .args(["--control", &format!("http://{}", http.address), "--config"])
        .arg(file);
    command
        .arg("--cache-dir")
        .arg(&cache)
        .env("CONSUL_HTTP_TOKEN", token["SecretID"].as_str().unwrap());
    let (sidecar, inbound) = start(&mut command);
    let is_free = |path| (0..10).all(|_| inbound.get(path).status == 200);
    assert!(is_free("/"));

    http.put_json("/v1/config", &entry(&json!({"RequestsPerSecond": 1})));
    let refusal = wait::until("a refusal", LIMIT, || {
        Some(inbound.get("/")).filter(|reply| reply.status == 429)
    });
    assert_eq!(
        (
            refusal.header("x-callboard-error"),
            refusal.header("retry-after")
        ),
        (Some("rate-limited"), Some("1"))
    );
    assert_limited(inbound, "/");
    assert!(is_free("/health"));

    http.put_json(
        "/v1/config",
        &entry(&json!({"Routes": [{"PathPrefix": "/search", "RequestsPerSecond": 1}]})),
    );
    wait::until_true("the new limits", LIMIT, || is_free("/"));
    wait::until_true("the cache file", LIMIT, || {
        let files = fs::read_dir(&cache)
            .into_iter()
            .flatten()
            .flatten()
            .map(|file| file.path());
        let mut saved = files
            .filter(|path| path.extension().is_some_and(|end| end == "last"))
            .flat_map(fs::read);
        saved.any(|bytes| String::from_utf8_lossy(&bytes).contains("/search"))
    });
    node.process.kill();
    wait::until_true("the outage", LIMIT, || {
        sidecar.stderr().contains("could not read rate limits")
    });
    assert_limited(inbound, "/search");
    drop(sidecar);
    let (_sidecar, inbound) = start(&mut command);
    assert_limited(inbound, "/search");
}

#[test]
fn limits_that_cannot_be_applied_are_refused() {
    let node = Node::dev();
    for (level, named) in [
        (json!({"RequestsPerSecond": -1}), "RequestsPerSecond"),
        (json!({"RequestsPerMinute": 1}), "RequestsPerMinute"),
        (json!({"RequestsMaxBurst": 1}), "needs RequestsPerSecond"),
        (
            json!({"Routes": [{"RequestsPerSecond": 1}]}),
            "exactly one of",
        ),
        (json!({"Routes": [{"PathExact": "/a"}]}), "at least 1"),
        (
            json!({"Routes": [{"PathRegex": "(", "RequestsPerSecond": 1}]}),
            "Routes[0]",
        ),
    ] {
        let reply = node.http.put("/v1/config", entry(&level).to_string());
        assert!(
            reply.status >= 400 && reply.text().contains(named),
            "{level}: {}",
            reply.text()
        );
    }
}

#[test]
fn the_entry_of_the_manual_is_accepted() {
    let node = Node::dev();
    let file = tempfile::NamedTempFile::new().unwrap();
    let page =
        fs::read_to_string(binaries::workspace().join("sidecar/docs/limit-requests.md")).unwrap();
    fs::write(
        &file,
        page.split("```")
            .find_map(|block| block.strip_prefix("hcl"))
            .unwrap(),
    )
    .unwrap();
    let mut write = Command::new(binaries::control());
    write
        .args([
            "config",
            "write",
            "-http-addr",
            &node.http.address.to_string(),
        ])
        .arg(file.path());
    callboard_tests::process::succeed(&mut write);
}
