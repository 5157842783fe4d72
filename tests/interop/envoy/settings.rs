//! Each setting of a proxy takes effect, closes the traffic that it would protect, or is reported
//! as ignored.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use callboard_tests::http::Connection;
use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::stage::{
    Echo, Envoy, application, at, node, register, set_protocol, until_status, upstream,
};
use crate::free_port;

/// The proxy of `api`, which calls its own service and so is both sides of a call.
struct Stage {
    node: Node,
    envoy: Envoy,
    proxy: Value,
    public: u16,
    /// The port of the upstream.
    port: u16,
}

impl Stage {
    fn start(protocol: &str) -> Stage {
        let node = node();
        let public = free_port();
        let port = free_port();
        set_protocol(&node.http, "api", protocol);
        let proxy =
            json!({"LocalServicePort": application(), "Upstreams": [upstream("api", port)]});
        let envoy = Envoy::start(&node.http, "api", public, proxy.clone());
        until_status(port, "/", 200);
        Stage {
            node,
            envoy,
            proxy,
            public,
            port,
        }
    }

    /// Registers the proxy with one more field than at the start.
    fn set(&self, field: &str, value: Value) {
        let mut proxy = self.proxy.clone();
        proxy[field] = value;
        register(&self.node.http, "api", self.public, proxy);
    }

    fn write(&self, entry: &Value) {
        self.node.http.put_json("/v1/config", entry);
    }

    /// Waits until Envoy ends a request that gets no response, long before any default would.
    fn until_timeout(&self, text: &str) {
        wait::until_true(text, LONG, || {
            let connection = Connection::open(at(self.port).address)
                .and_then(|one| one.timeout(Duration::from_secs(1)));
            let reply =
                connection.and_then(|mut connection| connection.request("GET", "/silent", b""));
            reply.is_ok_and(|reply| reply.text() == text)
        });
    }

    /// Opens connections until a statistic grows.
    fn until_counted(&self, stat: &str) {
        let before = self.envoy.stat(stat);
        wait::until_true(stat, LONG, || {
            drop(Echo::tcp(self.port));
            self.envoy.stat(stat) > before
        });
    }

    fn until_logged(&self, text: &str) {
        wait::until_true(text, LONG, || self.node.process.stderr().contains(text));
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn timeouts_end_requests() {
    let stage = Stage::start("http");
    stage.write(&json!({
        "Kind": "service-defaults",
        "Name": "api",
        "Protocol": "http",
        "LocalRequestTimeoutMs": 100,
    }));
    stage.until_timeout("upstream request timeout");
    stage.set(
        "Config",
        json!({"local_request_timeout_ms": 0, "local_idle_timeout_ms": "100"}),
    );
    stage.until_timeout("stream timeout");
    stage.set(
        "Config",
        json!({"local_request_timeout_ms": 0, "local_connect_timeout_ms": 7000}),
    );
    stage.envoy.until_config_has(r#""connect_timeout": "7s""#);
    stage.write(&json!({"Kind": "service-resolver", "Name": "api", "RequestTimeout": "200ms"}));
    stage.until_timeout("upstream request timeout");
    stage.write(&json!({
        "Kind": "service-router",
        "Name": "api",
        "Routes": [{"Destination": {"IdleTimeout": "50ms"}}],
    }));
    stage.until_timeout("stream timeout");
}

#[test]
#[ignore = "takes 20 s and needs Envoy: cargo verify long clients"]
fn long_request_timeouts_are_not_cut_by_the_called_proxy() {
    let stage = Stage::start("http");
    stage.write(&json!({"Kind": "service-resolver", "Name": "api", "RequestTimeout": "61s"}));
    stage.envoy.until_config_has("61s");
    let connection = Connection::open(at(stage.port).address)
        .and_then(|connection| connection.timeout(2 * LONG));
    let reply = connection.and_then(|mut connection| connection.request("GET", "/slow", b""));
    assert_eq!(reply.expect("the application responds").status, 200);
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn only_exposed_paths_and_metrics_are_served_without_a_certificate() {
    let stage = Stage::start("tcp");
    let exposed = free_port();
    let metrics = free_port();
    let path =
        |path| json!({"path": path, "listener_port": exposed, "local_path_port": application()});
    stage.set(
        "Expose",
        json!({"paths": [path("/health"), path("/ready")]}),
    );
    let config = json!({"envoy_prometheus_bind_addr": at(metrics).address});
    stage.write(&json!({"Kind": "proxy-defaults", "Name": "global", "Config": config}));
    for (port, path) in [
        (exposed, "/health"),
        (exposed, "/ready"),
        (metrics, "/metrics"),
    ] {
        until_status(port, path, 200);
        for other in ["/", "/config_dump", &format!("{path}/../config_dump")] {
            assert_eq!(at(port).get(other).status, 404, "{other}");
        }
    }
    assert!(
        at(metrics)
            .get("/metrics")
            .text()
            .contains("envoy_server_live")
    );
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn an_upstream_has_its_own_protocol_and_socket() {
    let stage = Stage::start("tcp");
    let until_parsed = |is_http: bool| {
        wait::until_true("the protocol", LONG, || {
            let reply = at(stage.port).request("GET", "/", b"");
            reply.is_ok_and(|reply| {
                reply.status == 200 && reply.header("server").is_some() == is_http
            })
        });
    };
    let overrides = json!({"Overrides": [{"Name": "api", "Protocol": "http"}]});
    stage.write(&json!({"Kind": "service-defaults", "Name": "api", "UpstreamConfig": overrides}));
    until_parsed(true);
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let socket = directory.path().join("db");
    stage.set(
        "Upstreams",
        json!([
            {"DestinationName": "api", "LocalBindPort": stage.port, "Config": {"protocol": "tcp"}},
            {"DestinationName": "db", "LocalBindSocketPath": socket, "LocalBindSocketMode": "0600"},
        ]),
    );
    until_parsed(false);
    wait::until_true("the mode", LONG, || {
        socket
            .metadata()
            .is_ok_and(|file| file.permissions().mode() & 0o777 == 0o600)
    });
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn connections_of_callers_follow_their_limits_and_addresses() {
    let stage = Stage::start("tcp");
    stage.set("LocalServiceAddress", json!("localhost"));
    stage.envoy.until("cluster.local_app.update_success", 1);
    until_status(stage.port, "/", 200);
    stage.write(&json!({"Kind": "service-defaults", "Name": "api", "MaxInboundConnections": 2}));
    let mut held = Vec::new();
    wait::until_true("the limit", LONG, || {
        held.push(Echo::tcp(stage.port));
        stage.envoy.stat("limited_connections") > 0
    });
    stage.set("Config", json!({"local_idle_timeout_ms": 300}));
    wait::until("room in the new listener", LONG, || Echo::tcp(stage.port)).until_closed();
    let port = free_port();
    stage.set(
        "Config",
        json!({"bind_address": "127.0.0.2", "bind_port": port}),
    );
    wait::until_true("the address", LONG, || {
        std::net::TcpStream::connect(("127.0.0.2", port)).is_ok()
    });
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn the_mesh_entry_sets_tls_versions_and_cipher_suites() {
    let stage = Stage::start("tcp");
    let mesh = |tls: Value| json!({"Kind": "mesh", "TLS": tls});
    let new = json!({"TLSMinVersion": "TLSv1_3"});
    let old = json!({"tls_max_version": "TLSv1_2"});
    for (side, other, suite, name) in [
        (
            "Incoming",
            "Outgoing",
            "AES_256_GCM_SHA384",
            "AES256-GCM-SHA384",
        ),
        (
            "Outgoing",
            "Incoming",
            "CHACHA20_POLY1305_SHA256",
            "CHACHA20-POLY1305",
        ),
    ] {
        stage.write(&mesh(json!({side: new, other: old})));
        stage.until_counted("ssl.connection_error");
        stage.write(&mesh(
            json!({side: {"CipherSuites": [format!("TLS_ECDHE_ECDSA_WITH_{suite}")]}, other: old}),
        ));
        stage.until_counted(&format!("ssl.ciphers.ECDHE-ECDSA-{name}"));
    }
    stage.write(&mesh(json!({"Incoming": new})));
    stage.until_counted("ssl.versions.TLSv1.3");
    for (field, value) in [
        ("TLSMinVersion", "1.3"),
        ("TLSMaxVersion", "TLSv1_1"),
        ("CipherSuites", "RC4"),
        ("Min", "x"),
    ] {
        let reply = stage.node.http.put(
            "/v1/config",
            mesh(json!({"Incoming": {field: value}})).to_string(),
        );
        assert!(
            reply.status != 200 && reply.text().contains(field),
            "{}",
            reply.text()
        );
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn unsupported_settings_close_their_traffic_or_are_reported() {
    let stage = Stage::start("http");
    let defaults = |extensions: Value| {
        json!({
            "Kind": "proxy-defaults",
            "Name": "global",
            "EnvoyExtensions": extensions,
        })
    };
    stage.set(
        "EnvoyExtensions",
        json!([{"Name": "builtin/otel-access-logging"}]),
    );
    stage.write(&defaults(json!([{"Name": "builtin/ext-authz"}])));
    until_status(stage.port, "/", 403);
    stage.until_logged("all callers are denied: EnvoyExtensions: builtin/ext-authz");
    stage.write(&defaults(json!([])));
    until_status(stage.port, "/", 200);
    stage.set("Config", json!({"envoy_public_listener_json": "{}"}));
    until_status(stage.port, "/", 403);
    let replaced = json!([
        {
            "DestinationName": "api",
            "LocalBindPort": stage.port,
            "Config": {"envoy_cluster_json": "{}"},
        },
    ]);
    let script = json!([{"Name": "builtin/lua", "Arguments": {"Listener": "outbound"}}]);
    for (field, value) in [("Upstreams", replaced), ("EnvoyExtensions", script)] {
        stage.set(field, value);
        wait::until_true(field, LONG, || {
            std::net::TcpStream::connect(at(stage.port).address).is_err()
        });
        stage.set("MutualTLSMode", json!("permissive"));
        until_status(stage.port, "/", 200);
    }
    stage.until_logged("MutualTLSMode is ignored");
    assert!(
        at(stage.public).request("GET", "/", b"").is_err(),
        "mutual TLS stays required"
    );
    assert_eq!(stage.node.metric("callboard_xds_ignored_rules"), Some(1.0));

    let other = Envoy::start(
        &stage.node.http,
        "web",
        free_port(),
        json!({"Config": {"handshake_timeout_ms": 1}}),
    );
    assert!(
        other
            .process
            .stderr()
            .contains("Config.handshake_timeout_ms is ignored"),
        "{}",
        other.process.stderr()
    );
}
