//! What a client says about itself is not believed, and it learns nothing about the inside.

use super::{connect_from, get_from, port, send, start};
use crate::common::{Instance, Raw, Sidecar, ask, closed_port, endpoint, reply};

const FORGED: &str = "host: a\r\nx-forwarded-for: 198.51.100.1, 192.0.2.7\r\nx-forwarded-proto: \
                      https\r\nx_real_ip: 198.51.100.1\r\nforwarded: for=198.51.100.1";

async fn echo(settings: &str) -> (Sidecar, Instance) {
    let web = Instance::named("web").await;
    let settings = format!("routes = ['*=web']\n{settings}");
    let edge = start(&settings, vec![("web", vec![web.endpoint("web-1")])]).await;
    (edge, web)
}

#[track_caller]
fn assert_lines(seen: &str, lines: &[&str]) {
    for line in lines {
        assert!(seen.lines().any(|it| it == *line), "{line}: {seen}");
    }
}

#[tokio::test]
async fn forwarding_headers_are_set_from_the_connection() {
    let (edge, _web) = echo("trusted_proxies = ['10.0.0.0/8']").await;
    let headers = format!("{FORGED}\r\nconnection: x-real-ip, x-forwarded-for");
    let (_, seen) = send(&edge, "GET /", &headers).await;

    let expected = [
        "x-forwarded-for: 127.0.0.1",
        "x-real-ip: 127.0.0.1",
        "x-forwarded-proto: http",
        "x-forwarded-host: a",
        "x-forwarded-port: 80",
    ];
    assert_lines(&seen, &expected);
    assert!(!seen.contains("198.51.100.1"), "{seen}");
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_listed_proxy_is_believed_about_its_own_client() {
    let (edge, _web) = echo("trusted_proxies = ['127.0.0.1']").await;
    let (_, seen) = send(&edge, "GET /", FORGED).await;

    let expected = [
        "x-forwarded-for: 198.51.100.1, 192.0.2.7, 127.0.0.1",
        "x-real-ip: 192.0.2.7",
        "x-forwarded-proto: https",
    ];
    assert_lines(&seen, &expected);
    assert!(!seen.contains("x_real_ip"), "{seen}");
    edge.end().await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
async fn only_a_listed_load_balancer_may_send_the_proxy_protocol() {
    let (edge, _web) = echo("proxy_protocol_from = ['127.0.0.2']").await;
    let request =
        format!("PROXY TCP4 203.0.113.9 127.0.0.1 1 80\r\nGET / HTTP/1.1\r\n{FORGED}\r\n\r\n");

    let mut balancer = Raw::from(connect_from(2, port(&edge, "http")).await);
    balancer.write(&request).await;
    assert_lines(
        &balancer.answer().await.1,
        &["x-forwarded-for: 203.0.113.9"],
    );
    drop(balancer);

    let (head, _) = ask(port(&edge, "http"), &request).await;
    assert!(head.starts_with("HTTP/1.1 400"), "{head}");
    edge.end().await.unwrap();
}

#[tokio::test]
async fn our_own_headers_are_removed_from_requests() {
    let (edge, _web) = echo("trusted_proxies = ['127.0.0.1']").await;
    for name in [
        "callboard-attempt",
        "callboard-bound",
        "callboard-reported",
        "callboard-timeout-ms",
        "callboard_timeout_ms",
        "grpc-timeout",
        "x-envoy-expected-rq-timeout-ms",
        "x-forwarded-client-cert",
    ] {
        let (status, seen) = send(&edge, "GET /", &format!("host: a\r\n{name}: 0")).await;
        assert!(status == 200 && !seen.contains(name), "{name}: {seen}");
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_response_names_no_instance_and_has_none_of_our_headers() {
    // As the sidecar of an instance reports a failure.
    let web = Instance::http1(|_| async {
        let mut response = reply("calling web-1 at 127.0.0.1: no response");
        *response.status_mut() = http::StatusCode::GATEWAY_TIMEOUT;
        let headers = response.headers_mut();
        headers.insert("x-callboard-error", "timeout".parse().unwrap());
        headers.insert("callboard-load", "1".parse().unwrap());
        Some(response)
    })
    .await;
    let (_held, closed) = closed_port();
    let services = vec![
        ("web", vec![web.endpoint("web-1")]),
        ("dead", vec![endpoint("dead-1", closed)]),
    ];
    let edge = start("routes = ['*=web', '/dead=dead']", services).await;

    for (path, content_type, kind) in [
        ("/", "text/plain", "timeout"),
        ("/dead", "text/plain", "connect"),
        ("/dead", "application/grpc", ""),
    ] {
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: a\r\ncontent-type: {content_type}\r\n\r\n");
        let (head, body) = ask(port(&edge, "http"), &request).await;
        let whole = head + &body;
        assert!(
            whole.contains(&format!("the request has failed: {kind}")),
            "{whole}"
        );
        for secret in ["callboard", "web-1", "dead-1", "127.0.0.1"] {
            assert!(!whole.contains(secret), "{whole}");
        }
    }
    edge.end().await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
async fn one_client_does_not_get_a_healthy_instance_ejected() {
    assert_eq!(ejections_after_aimed_failures(|_| 3).await, 0);

    // The same failures count if each is that of another client.
    assert!(ejections_after_aimed_failures(|round| 3 + round).await > 0);
}

/// Sends fifty failing requests to one of three instances, which all serve the client 2. `client`
/// returns the sender of each.
async fn ejections_after_aimed_failures(client: fn(u8) -> u8) -> u64 {
    let mut instances = Vec::new();
    for _ in 0..3 {
        let instance = Instance::http1(|request| async move {
            let mut response = reply("");
            if request.uri().query().is_some() {
                *response.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
            }
            Some(response)
        });
        instances.push(instance.await);
    }
    let endpoints = ["a", "b", "c"].iter().zip(&instances);
    let endpoints = endpoints.map(|(id, it)| it.endpoint(id)).collect();
    let edge = start(
        "routes = ['*=web,policy=round-robin']",
        vec![("web", endpoints)],
    )
    .await;

    // In a rotation, a client can aim every third request at the same instance.
    for round in 0..50 {
        if round % 10 == 0 {
            for _ in 0..3 {
                assert_eq!(get_from(2, &edge, "/").await, 200);
            }
        }
        for (path, expected) in [("/?fail", 500), ("/", 200), ("/", 200)] {
            assert_eq!(get_from(client(round), &edge, path).await, expected);
        }
    }

    let metric = "callboard_client_ejections_total{service=\"web\"}";
    let ejections = edge.metric(metric).await;
    edge.end().await.unwrap();
    ejections
}
