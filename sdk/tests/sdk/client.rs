//! The methods of `Client` that wrap one route or report its own state, against the in-memory
//! registry.

use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::Reason;
use callboard::internal::ClientExt as _;
use callboard::proto::api::query::ReadOptions;
use callboard::testing::{Fault, NODE, Registry};
use callboard::{CheckStatus, Client, Error, Service};
use http::{Method, StatusCode};
use serde_json::json;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

fn start() -> (Registry, Client) {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    (registry, client)
}

#[tokio::test(start_paused = true)]
async fn the_node_reports_its_name_leader_and_peers() {
    let (_registry, client) = start();
    assert_eq!(
        client.agent().info().await.unwrap()["Config"]["NodeName"],
        NODE
    );
    assert_eq!(client.status().leader().await.unwrap(), "127.0.0.1:8300");
    assert_eq!(client.status().peers().await.unwrap(), ["127.0.0.1:8300"]);
}

#[tokio::test(start_paused = true)]
async fn the_agent_lists_its_services_and_checks_by_id() {
    let (_registry, client) = start();
    assert!(client.agent().services().await.unwrap().is_empty());
    let _registered = client
        .register(Service::new("web").id("web-1").port(80))
        .await
        .unwrap();
    let services = json!(client.agent().services().await.unwrap());
    assert_eq!(
        (&services["web-1"]["Service"], &services["web-1"]["Port"]),
        (&json!("web"), &json!(80))
    );
    let checks = client.agent().checks().await.unwrap();
    assert_eq!(checks.len(), 1);
    let (id, check) = checks.first_key_value().unwrap();
    assert_eq!(
        (check.id.as_str(), check.instance.as_str()),
        (id.as_str(), "web-1")
    );
}

#[tokio::test(start_paused = true)]
async fn an_instance_in_maintenance_is_not_passing() {
    let (registry, client) = start();
    let id = "web 1?";
    registry.add("web", id, 80);
    for (on, passing) in [(true, 0), (false, 1)] {
        client
            .agent()
            .service_maintenance(id, on, "disk & fan")
            .await
            .unwrap();
        assert_eq!(
            client
                .health()
                .service("web", true, &ReadOptions::default())
                .await
                .unwrap()
                .value
                .len(),
            passing
        );
    }
    let unknown = client
        .agent()
        .service_maintenance("unknown", true, "")
        .await;
    assert!(
        matches!(
            unknown,
            Err(Error::Status {
                status: StatusCode::NOT_FOUND,
                ..
            })
        ),
        "{unknown:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_catalog_lists_nodes_and_instances_of_any_health() {
    let (registry, client) = start();
    let read = ReadOptions::default();
    registry.add("web", "web-1", 80);
    registry.add("db", "db-1", 5432);
    assert!(registry.set_status("web-1", CheckStatus::Critical, "down"));
    let rows = client.catalog().service("web", &read).await.unwrap().value;
    assert_eq!(
        rows.iter()
            .map(|row| row.service_id.to_string())
            .collect::<Vec<_>>(),
        ["web-1"]
    );
    assert!(
        client
            .catalog()
            .service("unknown", &read)
            .await
            .unwrap()
            .value
            .is_empty()
    );
    let nodes = client.catalog().nodes(&read).await.unwrap().value;
    assert_eq!(
        nodes
            .iter()
            .map(|row| row.node.to_string())
            .collect::<Vec<_>>(),
        [NODE]
    );
}

#[tokio::test(start_paused = true)]
async fn a_session_lives_until_its_renewals_stop() {
    let (_registry, client) = start();
    let read = ReadOptions::default();
    let request = serde_json::from_value(json!({"Name": "job", "TTL": "10s"})).unwrap();
    let id = client.sessions().create(&request).await.unwrap();
    for _ in 0..3 {
        sleep(8 * SECOND).await;
        assert_eq!(json!(client.sessions().renew(&id).await.unwrap())["ID"], id);
    }
    assert_eq!(
        json!(client.sessions().info(&id, &read).await.unwrap().value)["Name"],
        "job"
    );
    assert_eq!(
        json!(client.sessions().list(&read).await.unwrap().value)[0]["ID"],
        id
    );

    sleep(11 * SECOND).await;
    assert!(client.sessions().renew(&id).await.unwrap().is_none());
    assert!(
        client
            .sessions()
            .info(&id, &read)
            .await
            .unwrap()
            .value
            .is_none()
    );
    assert!(
        client
            .sessions()
            .list(&read)
            .await
            .unwrap()
            .value
            .is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn a_value_that_a_custom_decoder_rejects_keeps_the_last_good_one() {
    let (registry, client) = start();
    registry.change(|state| state.put("mask", b"ff"));
    let hex = |bytes: &[u8]| Ok(u8::from_str_radix(std::str::from_utf8(bytes)?, 16)?);
    let mut mask = client.kv().watch_with("mask", hex).unwrap();
    assert_eq!(
        mask.wait_for(|now| now.is_known)
            .await
            .unwrap()
            .value
            .as_deref(),
        Some(&255)
    );
    registry.change(|state| state.put("mask", b"zz"));
    let rejected = mask.changed().await.unwrap();
    assert_eq!(rejected.value.as_deref(), Some(&255));
    assert!(matches!(
        rejected.error.as_deref(),
        Some(Error::Decode { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn a_streamed_request_returns_any_status_and_times_out() {
    let (registry, client) = start();
    let open = || {
        client
            .raw()
            .request_streamed(Method::GET, "/v1/status/leader", "", SECOND)
    };
    let mut response = open().await.unwrap();
    let mut body = Vec::new();
    while let Some(piece) = response.piece().await.unwrap() {
        body.extend(piece);
    }
    assert_eq!(
        serde_json::from_slice::<String>(&body).unwrap(),
        "127.0.0.1:8300"
    );

    registry.fault("", "/", Fault::Status(403, "Permission denied"));
    let denied = open().await.unwrap().whole().await.unwrap();
    assert_eq!(
        (denied.status, &*denied.body),
        (StatusCode::FORBIDDEN, &b"Permission denied"[..])
    );

    registry.heal();
    registry.fault("", "/", Fault::Hang);
    assert!(
        tokio::time::timeout(2 * SECOND, open())
            .await
            .unwrap()
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn balancers_are_listed_until_their_service_is_forgotten() {
    let (_registry, client) = start();
    let _balancers =
        ["web", "db"].map(|service| client.balancer(service, Policy::default()).unwrap());
    assert_eq!(client.stats().balancers().len(), 2);
    client.forget("web");
    let services: Vec<_> = client
        .stats()
        .balancers()
        .iter()
        .map(|each| each.snapshot().service().to_string())
        .collect();
    assert_eq!(services, ["db"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_without_an_endpoint_is_counted_for_its_service() {
    let (_registry, client) = start();
    assert!(client.stats().calls().is_empty());
    let web: callboard::call::HttpService<http_body_util::Full<bytes::Bytes>> =
        client.http("web", Policy::default()).unwrap();
    assert!(web.get("/").await.is_err());
    let [calls] = &client.stats().calls()[..] else {
        panic!("one service was called")
    };
    let counts = calls.stats.counts();
    assert_eq!(
        (
            &*calls.service,
            counts.calls,
            counts.failed(Reason::NoEndpoint)
        ),
        ("web", 1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn servers_are_listed_as_configured() {
    let registry = Registry::start();
    let client = Client::builder()
        .server("one:1")
        .server("two:2")
        .dialer(registry.dialer())
        .build()
        .unwrap();
    assert_eq!(
        client
            .servers()
            .iter()
            .map(|server| server.authority())
            .collect::<Vec<_>>(),
        ["one:1", "two:2"]
    );
}

#[tokio::test(start_paused = true)]
async fn another_token_ends_the_pause_of_refused_watches() {
    let registry = Registry::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "revoked").unwrap();
    let client = registry.builder().token_file(&file).build().unwrap();
    registry.fault("", "/", Fault::Status(403, "ACL not found"));
    let _service = client.watch("web").unwrap();
    let _key = client.kv().watch::<u32>("limit").unwrap();
    let queries = || ["/v1/health/service/web", "/v1/kv/limit"].map(|path| registry.count(path));
    sleep(5 * SECOND).await;
    assert_eq!(queries(), [1, 1]);
    std::fs::write(&file, "another").unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(queries(), [2, 2]);
}
