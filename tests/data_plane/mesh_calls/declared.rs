//! Callers without settings follow the protocol and the mutual TLS that a service declares.

use std::net::SocketAddr;

use callboard::Service;
use callboard_tests::http::{Connection, Http};
use callboard_tests::node::Node;
use callboard_tests::wait;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;

use super::stage::{GREETING, LIMIT, Sidecar, Stage, until_ends_with, until_greeted};

fn declare(stage: &Stage, service: &str, key: &str, value: &str) {
    stage.http.put_json(
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": service, key: value}),
    );
}

fn caller(stage: &Stage, upstreams: &str) -> Sidecar {
    stage.sidecar(
        "shop",
        &format!("service = {{ name = 'shop', port = 1 }}\nupstreams = [{upstreams}]"),
    )
}

fn registered_address(stage: &Stage, service: &str) -> SocketAddr {
    let port = || {
        stage
            .http
            .get(&format!("/v1/catalog/service/{service}"))
            .json()[0]["ServicePort"]
            .as_u64()
    };
    SocketAddr::from((
        [127, 0, 0, 1],
        wait::until("the instance", LIMIT, port).try_into().unwrap(),
    ))
}

#[test]
fn the_protocol_comes_from_the_inbound_port_or_from_service_defaults() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let http2_only = stage.listen(async |stream| {
        let respond = hyper::service::service_fn(|_| async {
            http::Response::builder().body(GREETING.to_owned())
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        Ok(server
            .serve_connection(TokioIo::new(stream), respond)
            .await?)
    });
    stage.register(Service::new("direct").port(http2_only));
    stage.register(Service::new("mail").port(stage.application("tcp")));
    let inbound = |name: &str, more: &str| {
        stage.sidecar(
            name,
            &format!(
                "service = {{ name = '{name}', port = {http2_only} }}\ninbound.listen = 0\n{more}"
            ),
        )
    };
    let _sidecars = [
        inbound("own", "inbound.protocol = 'grpc'"),
        inbound("central", ""),
    ];
    let shop = caller(&stage, "'direct=0', 'own=0', 'central=0', 'mail=0'").ready();
    for (service, protocol) in [("mail", "tcp"), ("direct", "grpc"), ("central", "http2")] {
        declare(&stage, service, "Protocol", protocol);
    }
    for (service, protocol) in [
        ("direct", "http"),
        ("own", "http"),
        ("central", "http"),
        ("mail", "tcp"),
    ] {
        until_greeted(service, || stage.call(shop.port(service), protocol));
    }
}

#[test]
fn a_caller_follows_into_the_mesh_and_plaintext_needs_permissive_mode() {
    for protocol in ["http", "tcp"] {
        let node = Node::dev();
        let stage = Stage::at(node.http);
        declare(&stage, "web", "MutualTLSMode", "permissive");
        let web = stage.behind_sidecar("web", stage.application(protocol), protocol, "");
        let shop = caller(
            &stage,
            "'web=0', { service = 'web', name = 'plain', listen = 0, calls.mesh = false }",
        )
        .ready();
        let counts = |count: u32| {
            web.admin()
                .get("/metrics")
                .text()
                .contains(&format!("plaintext_total {count}\n"))
        };
        assert_eq!(stage.call(shop.port("web"), protocol).unwrap(), GREETING);
        assert!(counts(0), "{protocol}");
        assert_eq!(stage.call(shop.port("plain"), protocol).unwrap(), GREETING);
        assert!(counts(1), "{protocol}");
        declare(&stage, "web", "MutualTLSMode", "strict");
        let direct = Http::new(registered_address(&stage, "web"));
        wait::until_true("a refused handshake", LIMIT, || {
            let sent = std::net::TcpStream::connect(direct.address)
                .and_then(|mut it| std::io::Write::write(&mut it, b"GET / \n"));
            sent.is_ok() && web.process.stderr().contains("refused a caller")
        });
        assert_eq!(stage.call(shop.port("web"), protocol).unwrap(), GREETING);
    }
}

#[test]
fn a_server_with_the_sdk_has_permissive_mode_and_exposed_paths() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    declare(&stage, "web", "MutualTLSMode", "permissive");
    let name_caller =
        async |headers: http::HeaderMap| format!("{:?}", headers.get("x-forwarded-client-cert"));
    let serving = stage.in_time(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = callboard::axum::serve(listener, axum::Router::new().fallback(name_caller))
            .mesh()
            .expose("/metrics");
        server
            .register(&stage.client("web"), Service::new("web"))
            .start()
            .await
            .unwrap()
    });
    let mut plain = Connection::open(serving.address()).unwrap();
    plain
        .send(b"GET / HTTP/1.1\r\nHost: web\r\nX-Forwarded-Client-Cert: URI=shop\r\n\r\n")
        .unwrap();
    assert_eq!(
        plain.reply("GET").unwrap().text(),
        "None",
        "a caller cannot name itself"
    );
    declare(&stage, "web", "MutualTLSMode", "strict");
    wait::until_true("the open connection to be refused", LIMIT, || {
        plain.request("GET", "/", b"").unwrap().status == 403
    });
    for (method, path, status) in [
        ("GET", "/metrics?a=b", 200),
        ("POST", "/metrics", 403),
        ("GET", "/metrics/../a", 403),
    ] {
        assert_eq!(
            Http::new(serving.address())
                .request(method, path, b"")
                .unwrap()
                .status,
            status,
            "{method} {path}"
        );
    }
    let shop = caller(&stage, "'web=0'").ready();
    until_ends_with("a call with a certificate", "/svc/shop\")", || {
        stage.call(shop.port("web"), "http")
    });
}
