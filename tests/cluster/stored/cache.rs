//! The SDK's cache files: the present programs start from those of a release while the registry is
//! away.

use std::fs;
use std::path::Path;
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::stored::{Fixture, RELEASES, since};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use super::start_released;

#[test]
fn cached_instances_are_known() {
    for release in RELEASES {
        let fixture = Fixture::open(release, "cached-instances", |fixture| {
            let node = registry(fixture);
            cache_with_sidecar(fixture, &node, &["web-1"]);
        });
        until_upstream_has(&fixture, "127.0.0.1:8001");
    }
}

#[test]
fn cached_rules_are_followed() {
    for release in since("ed799add") {
        let fixture = Fixture::open(*release, "cached-rules", |fixture| {
            let node = registry(fixture);
            let redirect =
                json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "shop"}});
            node.http.put_json("/v1/config", &redirect);
            cache_with_sidecar(fixture, &node, &["web-1", "shop-1", "Redirect"]);
        });
        until_upstream_has(&fixture, "127.0.0.1:8002");
    }
}

#[test]
fn cached_keys_are_read() {
    for release in since("1ffcaaff") {
        let fixture = Fixture::open(*release, "cached-keys", |fixture| {
            let node = registry(fixture);
            let settings = json!({"requests_max": 77});
            node.http.put_json("/v1/kv/app/settings", &settings);

            // 1ffcaaff knows only the second name.
            let mut command = Command::new(release.tool().file("bin/live_settings"));
            command.env("CALLBOARD_HTTP_ADDR", node.http.address.to_string());
            for variable in ["CALLBOARD_APP_CACHE_DIR", "CALLBOARD_SIDECAR_CACHE_DIR"] {
                command.env(variable, fixture.path().join("cache"));
            }
            let _program = Process::start(&mut command);
            until_cached(fixture, "app/settings");
        });

        let mut command = Command::new(binaries::example("live_settings"));
        command.env("CALLBOARD_HTTP_ADDR", absent());
        command.env("CALLBOARD_APP_CACHE_DIR", fixture.path().join("cache"));
        let program = Process::start(&mut command);
        assert_eq!(program.line(LONG), "started with 77 requests");
    }
}

/// A registry with one instance of `web` and of `shop`. Its data is no part of the fixture.
fn registry(fixture: &Fixture) -> Registry {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = start_released(fixture.release, directory.path(), &[]);
    for (service, port) in [("web", 8001), ("shop", 8002)] {
        let id = format!("{service}-1");
        let instance = json!({"ID": id, "Name": service, "Address": "127.0.0.1", "Port": port});
        node.http.put_json("/v1/agent/service/register", &instance);
    }
    Registry {
        http: node.http,
        _node: node,
        _directory: directory,
    }
}

struct Registry {
    http: Http,
    _node: Node,
    _directory: tempfile::TempDir,
}

/// The URL of a registry that is away.
fn absent() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

fn start_sidecar(program: &Path, registry: &str, fixture: &Fixture) -> Process {
    let mut command = Command::new(program);
    command.args(["--control", registry, "--upstream", "web=127.0.0.1:0"]);
    command.args(["--admin", "127.0.0.1:0", "--cache-dir"]);
    Process::start(command.arg(fixture.path().join("cache")))
}

/// Runs the released sidecar until it has cached these texts.
fn cache_with_sidecar(fixture: &Fixture, registry: &Registry, texts: &[&str]) {
    let url = format!("http://{}", registry.http.address);
    let _sidecar = start_sidecar(&fixture.release.sidecar(), &url, fixture);
    for text in texts {
        until_cached(fixture, text);
    }
}

fn until_cached(fixture: &Fixture, text: &str) {
    let has_text = |path: &Path| {
        let bytes = fs::read(path).expect("a cache file is readable");
        String::from_utf8_lossy(&bytes).contains(text)
    };
    wait::until_true(&format!("{text} in a cache file"), LONG, || {
        let files = fs::read_dir(fixture.path().join("cache"));
        let mut paths = files.into_iter().flatten().flatten().map(|it| it.path());
        paths.any(|path| path.extension() == Some("last".as_ref()) && has_text(&path))
    });
}

/// Starts the present sidecar, and waits until it is ready to call `web` at this address.
fn until_upstream_has(fixture: &Fixture, address: &str) {
    let sidecar = start_sidecar(&binaries::sidecar(), &absent(), fixture);
    let ports: Value = serde_json::from_str(&sidecar.line(LONG)).expect("the first line is JSON");
    let admin = serde_json::from_value(ports["admin"].clone()).expect("the line has the address");
    let admin = Http::new(admin);

    wait::until_true(address, LONG, || {
        admin.get("/ready").status == 200 && admin.get("/upstreams").text().contains(address)
    });
}
