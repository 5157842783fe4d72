//! Envoy and applications that speak mutual TLS themselves (`Connect.Native`) call each other.

use callboard::Client;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use serde_json::json;
use tokio::net::TcpListener;

use super::stage::{Envoy, at, node, set_protocol, until_status, upstream};
use crate::free_port;

/// Serves a service with the SDK and returns its port. Responses name the caller and the HTTP
/// version.
async fn serve(client: &Client, service: &str) -> u16 {
    let mesh = client
        .mesh(service)
        .await
        .expect("the certificate is issued");
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("binding to loopback succeeds");
    let port = listener
        .local_addr()
        .expect("a bound listener has an address")
        .port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = mesh.accept(stream).await else {
                continue;
            };
            let caller = stream.caller().to_owned();
            let respond = service_fn(move |request: http::Request<_>| {
                std::future::ready(std::io::Result::Ok(http::Response::new(format!(
                    "{caller} {:?}",
                    request.version()
                ))))
            });
            tokio::spawn(async {
                Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), respond)
                    .await
            });
        }
    });
    port
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_calls_native_instances_with_each_protocol() {
    let node = node();
    let runtime = tokio::runtime::Runtime::new().expect("starting a runtime succeeds");
    let _inside = runtime.enter();
    let client = Client::builder()
        .server(node.http.address.to_string())
        .build()
        .expect("the settings are valid");
    let cases = [
        ("tcp", "web HTTP/1.1"),
        ("http", "web HTTP/1.1"),
        ("http2", "web HTTP/2.0"),
    ]
    .map(|(name, expected)| {
        set_protocol(&node.http, name, name);
        let port = runtime.block_on(serve(&client, name));
        node.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": name, "Port": port, "Connect": {"Native": true}}),
        );
        (name, free_port(), expected)
    });
    let upstreams = cases.map(|(name, port, _)| upstream(name, port));
    let _envoy = Envoy::start(
        &node.http,
        "web",
        free_port(),
        json!({"Upstreams": upstreams}),
    );
    for (name, port, expected) in cases {
        until_status(port, "/", 200);
        assert_eq!(at(port).get("/").text(), expected, "{name}");
    }
}

/// `curl` stands for a native caller, because its flags set what it offers by ALPN.
#[test]
#[ignore = "needs Envoy: cargo verify"]
fn native_callers_reach_envoy_with_each_protocol() {
    let node = node();
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let leaf = node.http.get("/v1/agent/connect/ca/leaf/web").ok().json();
    let file = directory.path().join("web.pem");
    let pem = ["CertPEM", "PrivateKeyPEM"]
        .map(|field| callboard_tests::member::text(&leaf[field]))
        .join("\n");
    std::fs::write(&file, pem).expect("writing the certificate succeeds");
    let plain = super::stage::application();
    let greeter = crate::greeter::Greeter::start("a");
    for (protocol, local, preferred) in [
        ("tcp", plain, "200 1.1"),
        ("http", plain, "200 1.1"),
        ("http2", greeter.port, "200 2"),
    ] {
        let port = free_port();
        let proxy = json!({"LocalServicePort": local, "Config": {"protocol": protocol}});
        let _envoy = Envoy::start(&node.http, protocol, port, proxy);
        for (offer, expected) in [
            ("--http2", preferred),
            ("--http1.1", "200 1.1"),
            ("--no-alpn", "200 1.1"),
        ] {
            let mut curl = std::process::Command::new("curl");
            curl.args([
                "-sk",
                "--noproxy",
                "*",
                "-o",
                "/dev/null",
                "-w",
                "%{http_code} %{http_version}",
                offer,
                "--cert",
            ]);
            let seen = callboard_tests::process::succeed(
                curl.arg(&file).arg(format!("https://127.0.0.1:{port}/")),
            );
            assert_eq!(seen.trim(), expected, "{protocol} {offer}");
        }
    }
}
