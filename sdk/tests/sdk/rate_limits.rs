//! Rate limits: the buckets on a paused clock, and the servers that apply them.

use std::time::Duration;

use callboard::balance::Outcome;
use callboard::call::ResponseClassifier;
use callboard::server::rate_limit::{RateLimitLayer, RateLimiter};
use callboard::testing::{Fault, Registry};
use callboard::{Client, Service};
use http::{Method, Request};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tower::Service as _;

/// Lets the tasks of a client run.
const MOMENT: Duration = Duration::from_millis(1);

async fn set(client: &Client, level: Value) {
    let entry =
        json!({"Kind": "service-defaults", "Name": "web", "RateLimits": {"InstanceLevel": level}});
    assert_eq!(
        client
            .raw()
            .request(Method::PUT, "/v1/config", entry.to_string())
            .await
            .unwrap()
            .status,
        200
    );
    sleep(MOMENT).await;
}

async fn limited(service: Service, level: Value) -> (Registry, Client, RateLimiter) {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    // The limiter keeps its client alive.
    let limiter = registry.client().unwrap().rate_limiter(&service).unwrap();
    set(&client, level).await;
    sleep(Duration::from_secs(1)).await;
    (registry, client, limiter)
}

/// Returns how many of 100 requests are admitted.
fn admitted(limiter: &RateLimiter, path: &str) -> usize {
    (0..100)
        .filter(|_| limiter.admit(&Request::get(path).body(()).unwrap()))
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_followed_by_the_rate() {
    let level = json!({"requests_per_second": 10, "requests_max_burst": 30});
    let (_registry, _client, limiter) = limited(Service::new("web"), level).await;
    for (milliseconds, expected) in [(0, 30), (550, 5), (60, 1), (60_000, 30)] {
        sleep(Duration::from_millis(milliseconds)).await;
        assert_eq!(admitted(&limiter, "/"), expected, "after {milliseconds} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_matching_route_counts_and_health_checks_do_not() {
    let every = Duration::from_secs(1);
    let service = Service::new("web")
        .check_http("http://web/health?full", every)
        .check_http("http://web", every);
    let level = json!({"RequestsPerSecond": 2, "Routes": [
        {"PathExact": "/a/b", "RequestsPerSecond": 3},
        {"PathPrefix": "/a", "RequestsPerSecond": 4},
        {"PathRegex": "/[0-9]+", "RequestsPerSecond": 5}]});
    let (_registry, _client, limiter) = limited(service, level).await;
    let paths = [
        "/a/b?c",
        "/a/c",
        "/a",
        "/12",
        "/",
        "/12x",
        "/health",
        "/health/../x",
    ];
    assert_eq!(
        paths.map(|path| admitted(&limiter, path)),
        [3, 4, 0, 5, 2, 0, 100, 0]
    );
    assert!(
        limiter.admit(
            &Request::get("/")
                .header("user-agent", "Consul Health Check")
                .body(())
                .unwrap()
        )
    );
}

#[tokio::test(start_paused = true)]
async fn limits_stay_until_valid_ones_replace_them() {
    let (registry, client, limiter) =
        limited(Service::new("web"), json!({"RequestsPerSecond": 2})).await;
    let later = async || {
        sleep(Duration::from_secs(120)).await;
        admitted(&limiter, "/")
    };
    assert_eq!(admitted(&limiter, "/"), 2);
    set(&client, json!({"RequestsPerSecond": 2})).await;
    assert_eq!(
        admitted(&limiter, "/"),
        0,
        "the same limits keep their buckets"
    );
    set(&client, json!({"RequestsPerSecond": -1})).await;
    assert_eq!(later().await, 2);
    registry.fault("", "/", Fault::Close);
    registry.hang_up();
    assert_eq!(later().await, 2);
    registry.heal();
    client
        .raw()
        .request(Method::DELETE, "/v1/config/service-defaults/web", "")
        .await
        .unwrap();
    assert_eq!(later().await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_no_failure_of_the_instance() {
    let (_registry, _client, limiter) =
        limited(Service::new("web"), json!({"RequestsPerSecond": 1})).await;
    assert_eq!(admitted(&limiter, "/"), 1);
    let mut router: axum::Router = axum::Router::new()
        .fallback(async || "")
        .layer(RateLimitLayer::new(limiter));
    for (kind, status, grpc) in [
        ("text/plain", 429, None),
        ("application/grpc", 200, Some("8")),
    ] {
        let request = Request::post("/")
            .header("content-type", kind)
            .body(String::new())
            .unwrap();
        let response = router.call(request).await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(
            response
                .headers()
                .get("grpc-status")
                .map(|code| code.to_str().unwrap()),
            grpc
        );
        assert_eq!(
            ResponseClassifier::Http.head(&response),
            Some(Outcome::Success)
        );
    }
}

#[tokio::test]
async fn an_axum_server_is_limited_except_for_its_probes() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    set(&client, json!({"RequestsPerSecond": 1})).await;
    let server = callboard::axum::serve(listener, axum::Router::new().fallback(async || ""));
    let server = server
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let status = async |path| {
        http.get(format!("http://{}{path}", server.address()))
            .send()
            .await
            .unwrap()
            .status()
    };
    timeout(Duration::from_secs(30), async {
        while status("/").await != 429 {}
    })
    .await
    .unwrap();
    for path in ["/live", "/ready"].repeat(3) {
        assert_eq!(status(path).await, 200);
    }
}

#[tokio::test]
async fn a_tonic_server_is_limited_except_for_its_health_service() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    set(&client, json!({"RequestsPerSecond": 1})).await;
    let server = callboard::tonic::serve(listener, tonic::service::Routes::default());
    let server = server
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();
    let (sender, connection) =
        h2::client::handshake(TcpStream::connect(server.address()).await.unwrap())
            .await
            .unwrap();
    tokio::spawn(connection);
    let status = async |method| {
        let request = Request::post(format!("http://web/{method}"))
            .header("content-type", "application/grpc");
        let (response, _) = sender
            .clone()
            .send_request(request.body(()).unwrap(), true)
            .unwrap();
        response.await.unwrap().headers()["grpc-status"].clone()
    };
    timeout(Duration::from_secs(30), async {
        while status("users.Users/Get").await != "8" {}
    })
    .await
    .unwrap();
    for _ in 0..5 {
        assert_eq!(
            status("grpc.health.v1.Health/Check").await,
            "12",
            "the call reaches the routes, which are empty"
        );
    }
}
