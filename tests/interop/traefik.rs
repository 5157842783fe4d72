//! Traefik with its `consulCatalog` provider, with blocking queries and with polling, and with its
//! key-value provider: it reads routes from tags and keys, balances by weight, and follows changes.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::tools;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::guarded::{TOKEN, node_for};
use crate::page::Client;
use crate::{file, free_port};

const STATE_MAX: Duration = Duration::from_secs(40);

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_follows_the_catalog_by_blocking_queries() {
    follows_the_catalog(true);
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_follows_the_catalog_by_polling() {
    follows_the_catalog(false);
}

fn follows_the_catalog(watch: bool) {
    let mut stage = Stage::start(watch);
    let backends = [
        Backend::start("one"),
        Backend::start("two"),
        Backend::start("three"),
    ];
    let http = stage.node.http;
    let register = |number: usize, weight: u32| {
        let tags = [
            "traefik.enable=true".to_owned(),
            "traefik.http.routers.app.rule=PathPrefix(`/app`)".to_owned(),
            format!("traefik.http.services.app.loadbalancer.server.weight={weight}"),
        ];
        let check = json!({"TTL": "10m", "Status": "passing"});
        let body = json!({
            "ID": format!("app-{number}"),
            "Name": "app",
            "Address": "127.0.0.1",
            "Check": check,
            "Port": backends[number].address.port(),
            "Tags": tags,
        });
        http.put_json("/v1/agent/service/register", &body);
    };
    // Not exposed, because it lacks the tag.
    let silent = json!({
        "Name": "silent",
        "Address": "127.0.0.1",
        "Port": backends[2].address.port(),
        "Tags": ["traefik.http.routers.silent.rule=PathPrefix(`/silent`)"],
    });
    http.put_json("/v1/agent/service/register", &silent);
    // With a weight of 3, Traefik's order varies between rounds, so a count depends on where it
    // starts.
    register(0, 4);
    register(1, 1);
    wait::until_true("Traefik to list the instances", STATE_MAX, || {
        stage.answers("/app", 8) == ["one", "two"]
    });
    assert_eq!(
        stage.status("/silent"),
        Some(404),
        "a service without the tag is not exposed"
    );

    let before = [backends[0].requests(), backends[1].requests()];
    assert_eq!(stage.answers("/app", 80), ["one", "two"]);
    let shares = [
        backends[0].requests() - before[0],
        backends[1].requests() - before[1],
    ];
    assert_eq!(shares, [64, 16], "weights 4 and 1 of 80 requests");

    let begun = Instant::now();
    let _ = http.put("/v1/agent/check/fail/service:app-0", "").ok();
    wait::until_true("the critical instance to be removed", STATE_MAX, || {
        stage.answers("/app", 4) == ["two"]
    });
    let how = if watch {
        "blocking queries"
    } else {
        "polling every second"
    };
    println!(
        "figure: Traefik with {how} removed a critical instance after {:?}",
        begun.elapsed()
    );
    let _ = http.put("/v1/agent/check/pass/service:app-0", "").ok();
    register(2, 1);
    wait::until_true(
        "the recovered and the new instance to be added",
        STATE_MAX,
        || stage.answers("/app", 10) == ["one", "three", "two"],
    );
    for number in 0..3 {
        let _ = http
            .put(&format!("/v1/agent/service/deregister/app-{number}"), "")
            .ok();
    }
    wait::until_true("the route to be removed", STATE_MAX, || {
        stage.status("/app") == Some(404)
    });
    stage.end();
    let title = if watch {
        "Traefik, catalog by blocking queries"
    } else {
        "Traefik, catalog by polling"
    };
    let mut client = Client::new(title).version(&tools::TRAEFIK.version());
    client.did("reads routes from tags; services without the tag are not exposed");
    client.did("divides 80 requests into 64 and 16 for weights of 4 and 1");
    client.did(
        "removes a critical instance, adds a recovered and a new one, and removes the route with \
         the last instance",
    );
    client.hold();
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_calls_no_version_that_a_release_holds_back() {
    let mut stage = Stage::start(true);
    let http = stage.node.http;
    let deploy = |version: &str| {
        let backend = Backend::start(version);
        let body = json!({
            "ID": format!("app-{version}"),
            "Name": "app",
            "Address": "127.0.0.1",
            "Port": backend.address.port(),
            "Meta": {"version": version},
            // Traefik notices a further instance only by its check.
            "Check": {"TTL": "10m", "Status": "passing"},
            "Tags": ["traefik.enable=true", "traefik.http.routers.app.rule=PathPrefix(`/app`)"],
        });
        http.put_json("/v1/agent/service/register", &body);
        backend
    };
    let until_called = |versions: &[&str]| {
        wait::until_true(&format!("calls to {versions:?}"), STATE_MAX, || {
            stage.answers("/app", 8) == versions
        });
    };

    let plan = json!({"Version": "2", "Steps": [50], "StepTime": "1h"});
    let _old = deploy("1");
    http.put_json("/v1/release/app?prepare", &plan);
    let new = deploy("2");
    // Traefik has seen version 2 when it calls an instance that came later.
    let _later = deploy("1.1");
    until_called(&["1", "1.1"]);
    assert_eq!(new.requests(), 0);

    http.put_json("/v1/release/app", &plan);
    until_called(&["1", "1.1", "2"]);
    let _ = http.put("/v1/release/app?abort", "").ok();
    until_called(&["1", "1.1"]);
    let _ = http.put("/v1/release/app?promote", "").ok();
    until_called(&["2"]);
    stage.end();
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_follows_its_keys() {
    let mut stage = Stage::start(true);
    let first = Backend::start("first");
    let second = Backend::start("second");
    let http = stage.node.http;
    let set = |key: &str, value: &str| {
        let _ = http.put(&format!("/v1/kv/traefik/http/{key}"), value).ok();
    };
    let url = |backend: &Backend| format!("http://{}/", backend.address);
    set("services/kv/loadbalancer/servers/0/url", &url(&first));
    set("routers/kv/rule", "PathPrefix(`/kv`)");
    set("routers/kv/service", "kv");
    wait::until_true("the route", STATE_MAX, || {
        stage.answers("/kv", 2) == ["first"]
    });

    let begun = Instant::now();
    set("services/kv/loadbalancer/servers/0/url", &url(&second));
    wait::until_true("the changed key", STATE_MAX, || {
        stage.answers("/kv", 2) == ["second"]
    });
    println!(
        "figure: Traefik followed a changed key after {:?}",
        begun.elapsed()
    );
    set("services/kv/loadbalancer/servers/1/url", &url(&first));
    wait::until_true("the added key", STATE_MAX, || {
        stage.answers("/kv", 4) == ["first", "second"]
    });
    let _ = http.delete("/v1/kv/traefik/http/routers/?recurse").ok();
    wait::until_true("the route to be removed", STATE_MAX, || {
        stage.status("/kv") == Some(404)
    });
    stage.end();
    let mut client = Client::new("Traefik, keys").version(&tools::TRAEFIK.version());
    client.did("reads a route and its servers from keys");
    client.did("follows a changed key, a new key and a deleted tree");
    client.hold();
}

/// A control node and Traefik.
struct Stage {
    node: Node,
    web: Http,
    process: Process,
    _folder: tempfile::TempDir,
}

impl Stage {
    fn start(watch: bool) -> Self {
        let program = tools::TRAEFIK.program();
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let node = node_for("Traefik", &folder.path().join("node"));
        // The key-value provider fails to start without its root key.
        let _ = node
            .http
            .put(
                "/v1/kv/traefik/http/middlewares/none/stripprefix/prefixes/0",
                "/none",
            )
            .ok();
        let port = free_port();
        let api = free_port();
        let settings = std::fs::read_to_string(file("traefik.yml"))
            .expect("reading the configuration succeeds")
            .replace("{port}", &port.to_string())
            .replace("{api}", &api.to_string())
            .replace("{http}", &node.http.address.port().to_string())
            .replace("{token}", TOKEN)
            .replace("{watch}", &watch.to_string());
        let path = folder.path().join("traefik.yml");
        std::fs::write(&path, settings).expect("writing the file succeeds");

        let mut command = Command::new(program);
        command
            .arg(format!("--configFile={}", path.display()))
            .current_dir(folder.path());
        let process = Process::start(&mut command);
        let stage = Self {
            node,
            web: Http::new(([127, 0, 0, 1], port).into()),
            process,
            _folder: folder,
        };
        let api = Http::new(([127, 0, 0, 1], api).into());
        wait::until_true("both providers to start", STATE_MAX, || {
            let Ok(reply) = api.request("GET", "/api/overview", b"") else {
                return false;
            };
            let overview: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
            overview["providers"]
                .as_array()
                .is_some_and(|providers| providers.len() >= 2)
        });
        stage
    }

    /// The status of a request; `None` while there is no response.
    fn status(&self, path: &str) -> Option<u16> {
        self.web
            .request("GET", path, b"")
            .ok()
            .map(|reply| reply.status)
    }

    /// The servers that answered `count` requests, sorted; empty if a request failed.
    fn answers(&self, path: &str, count: usize) -> Vec<String> {
        let mut names = Vec::new();
        for _ in 0..count {
            match self.web.request("GET", path, b"") {
                Ok(reply) if reply.status == 200 => names.push(reply.text()),
                _ => return Vec::new(),
            }
        }
        names.sort();
        names.dedup();
        names
    }

    fn end(&mut self) {
        self.process.terminate();
        assert!(
            self.process.wait(STATE_MAX).success(),
            "{}{}",
            self.process.stdout(),
            self.process.stderr()
        );
    }
}
