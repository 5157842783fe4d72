//! The first call of a fresh process: every adapter waits for the registry's first response,
//! follows the registry's rules, and fails with the true reason.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use callboard::Client;
use callboard::balance::{BalancerSettings, PickRequest, Policy};
use callboard::testing::{Fault, Registry};
use http_body_util::{BodyExt, Empty};
use tokio::io::AsyncWriteExt;

use crate::adapters::backend::echo;

/// How long the registry takes for its first response.
const SLOW: Duration = Duration::from_millis(200);

/// A registry that responds late and lists a server as `users`, and `old`, which is redirected to
/// it.
async fn registry() -> (Registry, SocketAddr) {
    let registry = Registry::start();
    let (address, _) = echo().await;
    registry.add("users", "users-1", address.port());
    let redirect =
        r#"{"Kind": "service-resolver", "Name": "old", "Redirect": {"Service": "users"}}"#;
    let client = registry.client().unwrap();
    let stored = client
        .raw()
        .request(http::Method::PUT, "/v1/config", redirect)
        .await
        .unwrap();
    assert!(stored.status.is_success(), "{stored:?}");
    client.shutdown().await;
    registry.fault("", "/v1/health", Fault::Slow(SLOW));
    registry.fault("", "/v1/config", Fault::Slow(SLOW));
    (registry, address)
}

/// Calls a service with a new client, as the first call of a process does.
async fn by_http(client: &Client, service: &str) -> String {
    let calls = client
        .http::<Empty<Bytes>>(service, Policy::default())
        .unwrap();
    let response = calls
        .send(http::Request::get("/a").body(Empty::new()).unwrap())
        .await
        .unwrap();
    String::from_utf8(
        response
            .into_body()
            .collect()
            .await
            .unwrap()
            .to_bytes()
            .to_vec(),
    )
    .unwrap()
}

async fn by_tcp(client: &Client, service: &str) -> String {
    let mut stream = client.connect(service).await.unwrap();
    stream.write_all(b"GET /a HTTP/1.1\r\n\r\n").await.unwrap();
    format!("GET /a {}", stream.endpoint().id())
}

async fn by_hyper(client: &Client, service: &str) -> String {
    let connector = callboard::hyper::Connector::new(client);
    let hyper = hyper_util::client::legacy::Client::builder(hyper_util::rt::TokioExecutor::new());
    let hyper: hyper_util::client::legacy::Client<_, Empty<Bytes>> = hyper.build(connector);
    let response = hyper
        .get(format!("http://{service}/a").parse().unwrap())
        .await
        .unwrap();
    String::from_utf8(
        response
            .into_body()
            .collect()
            .await
            .unwrap()
            .to_bytes()
            .to_vec(),
    )
    .unwrap()
}

async fn by_reqwest(client: &Client, service: &str) -> String {
    let balance = callboard::reqwest::Balance::new(client);
    let web = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
        .with(balance)
        .build();
    web.get(format!("http://{service}/a"))
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap()
}

async fn by_tower(client: &Client, service: &str) -> String {
    use tower::{Layer, ServiceExt, service_fn};

    let maker = service_fn(
        async |endpoint: std::sync::Arc<callboard::balance::Endpoint>| {
            let id = endpoint.id().to_owned();
            Ok::<_, std::io::Error>(service_fn(move |path| {
                std::future::ready(Ok::<_, std::io::Error>(format!("{path} {id}")))
            }))
        },
    );
    let balancer = client.balancer(service, Policy::default()).unwrap();
    let calls = callboard::tower::BalanceLayer::new(balancer)
        .follow_rules(client)
        .layer(maker);
    calls.oneshot("GET /a").await.unwrap()
}

macro_rules! first_calls {
    ($($name:ident: $call:ident),* $(,)?) => {$(
        #[tokio::test]
        async fn $name() {
            let (registry, _) = registry().await;
            for service in ["users", "old"] {
                let client = registry.client().unwrap();
                let text = $call(&client, service).await;
                assert!(text.starts_with("GET /a"), "{service}: {text}");
                client.shutdown().await;
            }
        }
    )*};
}

first_calls! {
    the_http_client_waits_and_follows_rules: by_http,
    a_tcp_connection_waits_and_follows_rules: by_tcp,
}
first_calls! { the_connector_for_hyper_waits_and_follows_rules: by_hyper }
first_calls! { the_middleware_for_reqwest_waits_and_follows_rules: by_reqwest }
first_calls! { the_layer_for_tower_waits_and_follows_rules: by_tower }

#[tokio::test]
async fn the_channel_for_tonic_waits_and_follows_rules() {
    let (registry, _) = registry().await;
    for service in ["users", "old"] {
        let client = registry.client().unwrap();
        let channel = callboard::tonic::Channel::of(&client, service, Policy::default()).unwrap();
        let mut health = tonic_health::pb::health_client::HealthClient::new(channel);
        let request = tonic_health::pb::HealthCheckRequest {
            service: String::new(),
        };
        // The server responds, but does not speak gRPC.
        let status = health.check(request).await.unwrap_err();
        assert!(
            !status.message().contains("no endpoint"),
            "{service}: {status}"
        );
        client.shutdown().await;
    }
}

#[tokio::test]
async fn a_balancer_waits_when_it_is_asked_to() {
    let (registry, address) = registry().await;
    let client = registry.client().unwrap();
    let balancer = client.balancer("users", Policy::default()).unwrap();
    let early = balancer.pick(&PickRequest::any()).unwrap_err().to_string();
    assert!(early.contains("no registry has responded yet"), "{early}");
    let picked = balancer.pick_ready(&PickRequest::any()).await.unwrap();
    assert_eq!(picked.endpoint().port(), address.port());
    client.shutdown().await;
}

#[tokio::test]
async fn the_first_pick_waits_for_pickers_that_take_long_to_build() {
    let (registry, address) = registry().await;
    let client = registry.client().unwrap();
    // As a large hash ring does, or a busy machine.
    let slow = BalancerSettings::new(Policy::default()).only("slow", |_| {
        std::thread::sleep(SLOW);
        true
    });

    let balancer = client.balancer("users", slow).unwrap();
    let picked = balancer.pick_ready(&PickRequest::any()).await.unwrap();
    assert_eq!(picked.endpoint().port(), address.port());
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_error_says_why_there_is_no_endpoint() {
    let registry = Registry::start();
    registry.add("critical", "critical-1", 1);
    registry.set_status("critical-1", callboard::CheckStatus::Critical, "broken");
    let client = registry
        .builder()
        .discover_timeout(Duration::from_secs(3))
        .build()
        .unwrap();
    let error = async |client: &Client, service: &str| {
        client.connect(service).await.unwrap_err().to_string()
    };
    let unknown = error(&client, "unknown").await;
    assert!(unknown.contains("lists no instance"), "{unknown}");
    let critical = error(&client, "critical").await;
    assert!(
        critical.contains("none of its 1 instances is passing"),
        "{critical}"
    );
    registry.fault("", "/", Fault::Status(500, "No cluster leader"));
    let before = tokio::time::Instant::now();
    let silent = error(&client, "users").await;
    assert!(
        silent.contains("no response from the registry for 3")
            && silent.contains("No cluster leader"),
        "{silent}"
    );
    assert!(
        before.elapsed() < Duration::from_secs(4),
        "{:?}",
        before.elapsed()
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_a_watch_learnt_stays_for_a_while() {
    let registry = Registry::start();
    registry.add("users", "users-1", 1);
    let client = registry.client().unwrap();
    client
        .watch("users")
        .unwrap()
        .ready(1, Duration::from_secs(10))
        .await
        .unwrap();
    registry.fault("", "/v1/health", Fault::Hang);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(
        client
            .balancer("users", Policy::default())
            .unwrap()
            .pick(&PickRequest::any())
            .is_ok()
    );
    client.forget("users");
    client.watch("other").unwrap();
    assert_eq!(client.stats().watches().len(), 1);
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert!(client.stats().watches().is_empty(), "an unused watch ends");
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_error_names_the_condition_that_removed_the_last_endpoint() {
    let registry = Registry::start();
    let subsets = serde_json::json!({"v2": {"Filter": "v2 in Service.Tags"}});
    let resolver = serde_json::json!({
        "Kind": "service-resolver", "Name": "db", "Subsets": subsets
    });
    let redirect = serde_json::json!({
        "Kind": "service-resolver", "Name": "new", "Redirect": {"Service": "db", "ServiceSubset": "v2"}
    });
    assert!(registry.change(|it| it.put_config(resolver)));
    assert!(registry.change(|it| it.put_config(redirect)));

    let client = registry.client().unwrap();
    let instance = |id: &str| callboard::Service::new("db").id(id).port(1);
    let replica = instance("db-1").tags(["replica"]);
    let failed = instance("db-2").tags(["backup"]);
    let failed = failed.initial_status(callboard::CheckStatus::Critical, "broken");
    let _replica = client.register(replica).await.unwrap();
    let _failed = client.register(failed).await.unwrap();

    for (name, expected) in [
        (
            "primary.db.service.consul",
            "2 instances matches `tag primary`",
        ),
        (
            "backup.db.service.consul",
            "1 instances with `tag backup` is passing",
        ),
        (
            "db.service.admin.port.consul",
            "2 instances matches `port admin`",
        ),
        ("new", "2 instances matches `subset v2: v2 in Service.Tags`"),
        (
            "replica.new.service.consul",
            "1 instances with `tag replica` matches `subset v2: v2 in Service.Tags`",
        ),
    ] {
        let error = client.connect(name).await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("; none of its {expected}")),
            "{error}"
        );
    }

    let settings = BalancerSettings::default().only("large", |_| false);
    let balancer = client.balancer("db", settings).unwrap();
    let error = balancer.pick_ready(&PickRequest::any()).await.unwrap_err();
    let expected = "; none of its 2 instances matches `large`";
    assert!(error.to_string().ends_with(expected), "{error}");
}
