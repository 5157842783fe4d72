//! Entries that xDS clients would reject are refused, and a rejection by a client holds back no
//! other resource.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(30);
const CLUSTERS: &str = "cluster.v3.Cluster";
const LISTENERS: &str = "listener.v3.Listener";
const ROUTES: &str = "route.v3.RouteConfiguration";

fn node(port: u16) -> Node {
    let node = Node::dev_with(&["-grpc-port", &port.to_string()]);
    node.http.put_json(
        "/v1/config",
        &json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
    );
    node
}

fn router(route: &Value) -> Value {
    json!({"Kind": "service-router", "Name": "first", "Routes": [route]})
}

#[test]
fn patterns_are_accepted_only_if_all_clients_read_them_alike() {
    let node = node(free_port());
    let usable = [
        "/users/[^/]{1,32}",
        r"(?i)\d+\b\x41",
        "(?P<id>a{10}){100}",
        "/café",
        "[[:alpha:]_-]+?",
    ];
    let unusable = [
        "a{1001}",
        "(a{40}){40}",
        "a++",
        "a{1, 2}",
        "a{01}",
        "(?x)a",
        "(?<n>a)",
        "[a&&b]",
        "[a[b]]",
        "[--a]",
        r"\<a",
        r"\u0041",
        r"\x{100}",
        r"\pL",
        "[é]",
        "é+",
    ];
    for pattern in usable.iter().chain(&unusable) {
        let permissions =
            json!([{"Action": "deny", "HTTP": {"Header": [{"Name": "x", "Regex": pattern}]}}]);
        let sources = json!([{"Name": "a", "Permissions": permissions}]);
        for (path, body) in [
            (
                "/v1/config",
                router(&json!({"Match": {"HTTP": {"PathRegex": pattern}}})),
            ),
            (
                "/v1/config",
                json!({"Kind": "service-intentions", "Name": "b", "Sources": sources}),
            ),
            (
                "/v1/connect/intentions/exact?source=a&destination=c",
                json!({"Permissions": permissions}),
            ),
        ] {
            let reply = node.http.put(path, body.to_string());
            let expected = if usable.contains(pattern) {
                "true"
            } else {
                "Regex: `"
            };
            assert!(reply.text().contains(expected), "{body}: {}", reply.text());
        }
    }
}

#[test]
fn a_route_that_envoy_would_reject_is_refused_by_name() {
    let node = node(free_port());
    let set = |name: &str, value: &str| json!({"RequestHeaders": {"Set": {name: value}}});
    for (condition, to, expected) in [
        (
            json!({"Header": [{"Name": "a\nb", "Present": true}]}),
            json!({}),
            "Routes[0].Header[0].Name",
        ),
        (
            json!({"QueryParam": [{"Name": "q".repeat(1025), "Present": true}]}),
            json!({}),
            "QueryParam[0].Name",
        ),
        (
            json!({"PathPrefix": "/"}),
            json!({"PrefixRewrite": "/\n"}),
            "PrefixRewrite",
        ),
        (json!({}), json!({"Service": "a\tb"}), "Service"),
        (json!({}), set("Host", "h"), "the header Host"),
        (json!({}), set("x", "%NO_SUCH%"), "the variable %NO_SUCH%"),
        (json!({}), set("x", &"v".repeat(16_385)), "limit of 16384"),
    ] {
        let reply = node.http.put(
            "/v1/config",
            router(&json!({"Match": {"HTTP": condition}, "Destination": to})).to_string(),
        );
        assert!(
            reply.status != 200 && reply.text().contains(expected),
            "{expected}: {}",
            reply.text()
        );
    }
}

#[test]
fn a_cycle_through_another_datacenter_is_refused() {
    let node = node(free_port());
    let redirect =
        |name: &str, to: Value| json!({"Kind": "service-resolver", "Name": name, "Redirect": to});
    node.http.put_json(
        "/v1/config",
        &redirect("a", json!({"Service": "b", "Datacenter": "dc2"})),
    );
    let reply = node.http.put(
        "/v1/config",
        redirect("b", json!({"Service": "a"})).to_string(),
    );
    assert!(
        reply.text().contains("redirected in a circle"),
        "{}",
        reply.text()
    );
}

/// A client that introduces itself as Envoy, and rejects what the test tells it to.
struct Proxy {
    requests: h2::SendStream<Bytes>,
    responses: h2::RecvStream,
    buffer: BytesMut,
}

impl Proxy {
    async fn connect(port: u16) -> Proxy {
        let socket = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .expect("the port is open");
        let (mut client, connection) = h2::client::handshake(socket)
            .await
            .expect("the port has HTTP/2");
        tokio::spawn(connection);
        let url = "http://node/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
        let head = http::Request::post(url)
            .header("content-type", "application/grpc")
            .body(());
        let (response, requests) = client
            .send_request(head.expect("it is valid"), false)
            .expect("the stream opens");
        Proxy {
            requests,
            responses: response.await.expect("the node responds").into_body(),
            buffer: BytesMut::new(),
        }
    }

    fn send(&mut self, kind: &str, nonce: u8, error: Option<&str>) {
        // Every length fits into one byte of the protobuf encoding.
        let field =
            |number: u8, value: &[u8]| [&[number << 3 | 2, value.len() as u8], value].concat();
        let mut fields = field(
            2,
            &[field(1, b"web-sidecar-proxy"), field(6, b"envoy")].concat(),
        );
        if kind == ROUTES {
            fields.extend([field(3, b"first"), field(3, b"second")].concat());
        }
        fields.extend(field(
            4,
            format!("type.googleapis.com/envoy.config.{kind}").as_bytes(),
        ));
        fields.extend(field(5, nonce.to_string().as_bytes()));
        fields.extend(
            error
                .into_iter()
                .flat_map(|error| field(6, &field(2, error.as_bytes()))),
        );
        let frame = [&[0, 0, 0, 0, fields.len() as u8], &fields[..]].concat();
        self.requests
            .send_data(frame.into(), false)
            .expect("the stream is open");
    }

    /// Waits for a response of a type, and returns the upstreams that it mentions.
    async fn receive(&mut self, kind: &str) -> Vec<&'static str> {
        loop {
            let end = self
                .buffer
                .get(1..5)
                .map(|mut length| 5 + length.get_u32() as usize);
            if let Some(end) = end.filter(|end| *end <= self.buffer.len()) {
                let text = String::from_utf8_lossy(&self.buffer.split_to(end)).into_owned();
                assert!(text.contains(kind), "{text}");
                return ["first", "second"]
                    .into_iter()
                    .filter(|name| text.contains(name))
                    .collect();
            }
            let data = tokio::time::timeout(LIMIT, self.responses.data())
                .await
                .expect("a response is due");
            self.buffer
                .extend(data.expect("the stream is open").expect("reading succeeds"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rejection_is_listed_and_holds_back_nothing() {
    let port = free_port();
    let node = node(port);
    let upstreams = json!([
        {"DestinationName": "first", "LocalBindPort": 1},
        {"DestinationName": "second", "LocalBindPort": 2},
    ]);
    let sidecar =
        json!({"SidecarService": {"Port": free_port(), "Proxy": {"Upstreams": upstreams}}});
    node.http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Port": 3, "Connect": sidecar}),
    );
    let until_listed = |expected: &[&str]| {
        wait::until_true(&format!("the rejections {expected:?}"), LIMIT, || {
            let report = node.http.get("/v1/xds/rejections").ok().json();
            report["Rejections"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|one| &one["Resource"])
                .eq(expected)
        });
    };
    let mut proxy = Proxy::connect(port).await;
    for (kind, error) in [
        (CLUSTERS, Some("bad cluster")),
        (LISTENERS, None),
        (ROUTES, Some("bad route")),
    ] {
        proxy.send(kind, 0, None);
        assert_eq!(proxy.receive(kind).await, ["first", "second"]);
        proxy.send(kind, 1, error);
    }
    // A repeated request is no acknowledgement.
    proxy.send(CLUSTERS, 1, None);
    assert_eq!(proxy.receive(ROUTES).await, ["first"]);
    proxy.send(ROUTES, 2, Some("bad route"));
    assert_eq!(proxy.receive(ROUTES).await, ["second"]);
    proxy.send(ROUTES, 3, None);
    until_listed(&["Cluster", "Routes first"]);
    assert_eq!(node.metric("callboard_xds_rejections"), Some(2.0));

    node.http.put_json(
        "/v1/config",
        &router(&json!({"Match": {"HTTP": {"PathExact": "/a"}}})),
    );
    assert_eq!(proxy.receive(ROUTES).await, ["first"]);
    proxy.send(ROUTES, 4, None);
    until_listed(&["Cluster"]);
    drop(proxy);
    until_listed(&[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs Chromium: cargo verify"]
async fn a_rejection_is_among_the_problems() {
    let port = free_port();
    let node = node(port);
    let sidecar = json!({"SidecarService": {"Port": free_port()}});
    node.http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Port": 3, "Connect": sidecar}),
    );
    let mut proxy = Proxy::connect(port).await;
    proxy.send(CLUSTERS, 0, None);
    proxy.receive(CLUSTERS).await;
    proxy.send(CLUSTERS, 1, Some("bad cluster"));
    callboard_tests::problems::find_everywhere(&[node.http], &["xds_rejected"]);
}
