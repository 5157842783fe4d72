//! Which endpoints are called, from the registry and from the cache.

use std::collections::BTreeSet;
use std::net::TcpListener;

use callboard::Service;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::json;

use super::stage::{LIMIT, Stage, until_greeted};

#[test]
fn a_mixed_fleet_is_called_at_its_mesh_ports() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let query = json!({"Name": "any-db", "Service": {"Service": "db"}}).to_string();
    let _ = node
        .http
        .request("POST", "/v1/query", query.as_bytes())
        .unwrap()
        .ok();
    let caller = stage.calling_sidecar("web", &[("db", "tcp")], "");
    let client = stage.client("web");
    let watches = stage.in_time(async {
        ["db", "any-db.query.consul"].map(|name| client.watch_mesh(name).unwrap())
    });
    let until_listed = |watch: usize, ids: &[&str]| {
        wait::until_true(&ids.join(" "), LIMIT, || {
            let snapshot = watches[watch].snapshot();
            let listed: BTreeSet<_> = snapshot
                .members()
                .iter()
                .map(|member| member.endpoint().id())
                .collect();
            listed.iter().eq(ids)
        });
    };
    // A server that is not registered as a native one.
    stage.register(
        Service::new("db")
            .id("earlier")
            .port(stage.mesh_application("db", "tcp")),
    );
    until_listed(0, &["earlier"]);
    until_greeted("the earlier server", || {
        stage.call(caller.port("db"), "tcp")
    });

    let _native = stage.behind_sidecar("db", stage.application("tcp"), "tcp", "");
    wait::until_true("a passing native instance", LIMIT, || {
        node.http.get("/v1/health/connect/db?passing").json()[0]["Service"]["Connect"]["Native"]
            == true
    });
    let register = |instance| node.http.put_json("/v1/agent/service/register", &instance);
    register(json!({"Name": "db", "ID": "plain", "Port": free_port()}));
    stage.register(Service::new("db").id("behind").port(free_port()));
    register(json!({
        "Kind": "connect-proxy",
        "Name": "proxy",
        "Port": stage.mesh_application("db", "tcp"),
        "Proxy": {"DestinationServiceName": "db", "DestinationServiceID": "behind"},
    }));
    until_listed(0, &["db", "earlier", "proxy"]);
    until_listed(1, &["db", "earlier", "proxy"]);
}

#[test]
fn both_sidecars_start_from_the_cache() {
    let mut node = Node::dev();
    let folder = tempfile::tempdir().unwrap();
    let mut stage = Stage::at(node.http);
    let cache = format!("cache_dir = '{}'", folder.path().display());
    let application = stage.application("tcp");
    let port = free_port();
    let server = format!(
        "{cache}\nservice = {{ name = 'db', port = {application} }}
        inbound = {{ listen = '127.0.0.1:{port}', mesh = true, protocol = 'tcp' }}"
    );
    stage.register(Service::new("earlier").port(stage.mesh_application("earlier", "http")));
    let upstreams = [("db", "tcp"), ("earlier", "http")];
    let call_all = |stage: &Stage| {
        let caller = stage.calling_sidecar("web", &upstreams, &cache);
        for (name, protocol) in upstreams {
            until_greeted(name, || stage.call(caller.port(name), protocol));
        }
        caller
    };
    // An orderly end completes the files.
    let callee = stage.sidecar("db", &server).ready();
    for mut sidecar in [call_all(&stage), callee] {
        sidecar.process.terminate();
        sidecar.process.wait(LIMIT);
    }
    node.process.kill();
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    for away in [
        ([127, 0, 0, 1], free_port()).into(),
        hanging.local_addr().unwrap(),
    ] {
        stage.http = Http::new(away);
        let callee = stage.sidecar("db", &server);
        callee.logs(&["sidecar started"]);
        call_all(&stage);
    }
}
