//! TLS between the SDK and Envoy, both with certificates of the control node: Envoy in front of the
//! called application, and as the caller.

use std::path::Path;
use std::process::Command;

use callboard::{Client, Service};
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{tools, wait};
use http::Method;
use serde_json::{Value, json};

use crate::contract::mesh::{calls, calls_to, greet, serve, until_refused};

/// An Envoy with one listener on a free port.
struct Envoy {
    http: Http,
    _process: Process,
    _folder: tempfile::TempDir,
}

impl Envoy {
    /// Starts Envoy. The listener and the cluster behind it use TLS where they are given a context.
    fn start(
        program: &Path,
        listener_tls: Option<Value>,
        target: u16,
        cluster_tls: Option<Value>,
    ) -> Self {
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let loopback =
            |port: u16| json!({"socket_address": {"address": "127.0.0.1", "port_value": port}});
        let mut chain = json!({
            "filters": [
                {
                    "name": "envoy.filters.network.http_connection_manager",
                    "typed_config": {
                        "@type": type_url("filters.network.http_connection_manager", "HttpConnectionManager"),
                        "stat_prefix": "all",
                        "route_config": {
                            "virtual_hosts": [
                                {
                                    "name": "all",
                                    "domains": ["*"],
                                    "routes": [
                                        {"match": {"prefix": "/"}, "route": {"cluster": "target"}},
                                    ],
                                },
                            ],
                        },
                        "http_filters": [
                            {
                                "name": "envoy.filters.http.router",
                                "typed_config": {
                                    "@type": type_url("filters.http.router", "Router"),
                                },
                            },
                        ],
                    },
                },
            ],
        });
        let mut cluster = json!({
            "name": "target",
            "type": "STATIC",
            "load_assignment": {"cluster_name": "target", "endpoints": [
                {"lb_endpoints": [{"endpoint": {"address": loopback(target)}}]},
            ]},
        });
        for (part, tls) in [(&mut chain, listener_tls), (&mut cluster, cluster_tls)] {
            if let Some(tls) = tls {
                part["transport_socket"] =
                    json!({"name": "envoy.transport_sockets.tls", "typed_config": tls});
            }
        }
        let settings = json!({
            "admin": {"address": loopback(0)},
            "static_resources": {
                "listeners": [{"name": "calls", "address": loopback(0), "filter_chains": [chain]}],
                "clusters": [cluster],
            },
        });
        let config = folder.path().join("envoy.json");
        let admin = folder.path().join("admin");
        std::fs::write(&config, settings.to_string()).expect("writing the file succeeds");
        let mut command = Command::new(program);
        command
            .arg("--config-path")
            .arg(config)
            .arg("--admin-address-path")
            .arg(&admin);
        command.args([
            "--disable-hot-restart",
            "--concurrency",
            "1",
            "--log-level",
            "warning",
        ]);
        let process = Process::start(&mut command);
        let port = wait::until("the port of Envoy", crate::contract::TIME_MAX, || {
            let admin = Http::new(std::fs::read_to_string(&admin).ok()?.trim().parse().ok()?);
            let listeners = admin.request("GET", "/listeners?format=json", b"").ok()?;
            let listeners: Value = serde_json::from_slice(&listeners.body).ok()?;
            let port =
                &listeners["listener_statuses"][0]["local_address"]["socket_address"]["port_value"];
            port.as_u64()
                .and_then(|port| u16::try_from(port).ok())
                .filter(|port| *port != 0)
        });
        Self {
            http: Http::new(([127, 0, 0, 1], port).into()),
            _process: process,
            _folder: folder,
        }
    }
}

fn type_url(extension: &str, message: &str) -> String {
    format!("type.googleapis.com/envoy.extensions.{extension}.v3.{message}")
}

/// Returns the settings for TLS with the certificate of a service. `peer` is the SPIFFE ID of the
/// other side; none for any service of the mesh.
fn tls(node: &Node, service: &str, peer: Option<&str>) -> Value {
    let leaf = node
        .http
        .get(&format!("/v1/agent/connect/ca/leaf/{service}"))
        .ok()
        .json();
    let roots = node.http.get("/v1/connect/ca/roots").ok().json();
    let mut validation = json!({"trusted_ca": {"inline_string": roots["Roots"][0]["RootCert"]}});
    if let Some(peer) = peer {
        validation["match_typed_subject_alt_names"] =
            json!([{"san_type": "URI", "matcher": {"exact": peer}}]);
    }
    json!({
        "tls_certificates": [{
            "certificate_chain": {"inline_string": leaf["CertPEM"]},
            "private_key": {"inline_string": leaf["PrivateKeyPEM"]},
        }],
        "validation_context": validation,
    })
}

fn client(node: &Node) -> Client {
    Client::builder()
        .server(node.http.address.to_string())
        .build()
        .expect("the settings are valid")
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn a_client_calls_an_application_behind_envoy() {
    let program = tools::ENVOY.program();
    let node = Node::dev();
    let application = Backend::start("hello from the application");
    let settings = json!({
        "@type": type_url("transport_sockets.tls", "DownstreamTlsContext"),
        "common_tls_context": tls(&node, "users", None),
        "require_client_certificate": true,
    });
    let envoy = Envoy::start(&program, Some(settings), application.address.port(), None);
    crate::contract::block_on(async {
        let client = client(&node);
        let service = Service::new("users").port(envoy.http.address.port());
        let _me = client
            .register(service)
            .await
            .expect("registering succeeds");
        let web = client.mesh("web").await.expect("the certificate is issued");
        let answer = greet(&calls(&client, calls_to(&web, "users")))
            .await
            .expect("Envoy accepts the certificate");
        assert_eq!(answer, "hello from the application");

        let wrong = greet(&calls(&client, calls_to(&web, "orders")))
            .await
            .expect_err("Envoy is another service");
        assert!(
            wrong
                .to_string()
                .contains("is for service users, not orders"),
            "{wrong}"
        );
        client.shutdown().await;
    });
    assert_eq!(application.requests(), 1);
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_calls_a_server_of_the_sdk() {
    let program = tools::ENVOY.program();
    let node = Node::dev();
    let leaf = node.http.get("/v1/agent/connect/ca/leaf/users").ok().json();
    let settings = json!({
        "@type": type_url("transport_sockets.tls", "UpstreamTlsContext"),
        "common_tls_context": tls(&node, "web", leaf["ServiceURI"].as_str()),
    });
    crate::contract::block_on(async {
        let client = client(&node);
        let (_me, mut refusals) = serve(&client, "users").await;
        let mut users = client.watch("users").expect("the name is valid");
        let users = users
            .ready(1, crate::contract::TIME_MAX)
            .await
            .expect("the service is registered");
        let port = users
            .members()
            .iter()
            .next()
            .expect("an instance is listed")
            .endpoint()
            .port();
        let start = || Envoy::start(&program, None, port, Some(settings.clone()));
        assert_eq!(start().http.get("/").ok().text(), "hello web");

        let path = "/v1/connect/intentions/exact?source=web&destination=users";
        let denied = client
            .raw()
            .request(Method::PUT, path, r#"{"Action": "deny"}"#)
            .await
            .expect("the node responds");
        assert!(denied.status.is_success(), "{denied:?}");
        let envoy = start();
        wait::until_true("the denial", crate::contract::TIME_MAX, || {
            envoy.http.get("/").status == 503
        });
        assert_eq!(envoy.http.get("/").status, 503);
        until_refused(&mut refusals, "service web is not allowed").await;
        client.shutdown().await;
    });
}
