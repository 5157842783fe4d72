//! The request builder and `Client::http` use HTTP/2 while the service declares it.

use std::sync::Arc;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::HttpSettings;
use callboard::http::RequestBuilder;
use callboard::testing::Registry;
use callboard::{Service, ServiceClient};
use http::{Response, Version};
use serde_json::json;

use crate::adapters::backend::{Frames, server};

/// Starts a server that responds with the major version of HTTP in the request.
async fn telling_version() -> u16 {
    let (address, _) = server(|request| {
        let is_http2 = request.version() == Version::HTTP_2;
        Response::new(Frames::data(if is_http2 { "2" } else { "1" }))
    })
    .await;
    address.port()
}

async fn version(request: RequestBuilder) -> String {
    request.send().await.unwrap().text().await.unwrap()
}

async fn until_version(users: &ServiceClient, wanted: &str) {
    let changed = async {
        while version(users.get("/")).await != wanted {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), changed)
        .await
        .unwrap();
}

fn declare(registry: &Registry, protocol: &str) {
    let defaults = json!({"Kind": "service-defaults", "Name": "users", "Protocol": protocol});
    assert!(registry.change(|state| state.put_config(defaults)));
}

#[tokio::test]
async fn calls_follow_service_defaults_from_the_first_on() {
    let registry = Registry::start();
    registry.add("users", "users-1", telling_version().await);
    declare(&registry, "http2");
    let client = registry.client().unwrap();

    let users = client.service("users").unwrap();
    assert_eq!(version(users.get("/")).await, "2");
    assert_eq!(version(users.post("/").body("a").hash_key("7")).await, "2");
    assert_eq!(version(users.get("/").header("upgrade", "x")).await, "1");

    let http = client.http("users", Policy::default()).unwrap();
    assert_eq!(version(ServiceClient::from(http).get("/")).await, "2");
    let settings = HttpSettings::default();
    let fixed = client.http_with("users", Policy::default(), settings, Arc::default());
    let fixed = ServiceClient::from(fixed.unwrap());
    assert_eq!(version(fixed.get("/")).await, "1");

    declare(&registry, "http");
    until_version(&users, "1").await;
}

#[tokio::test]
async fn the_metadata_counts_for_the_main_port_while_all_instances_agree() {
    let registry = Registry::start();
    let port = telling_version().await;
    let client = registry.client().unwrap();
    let instance = Service::new("users")
        .address("127.0.0.1")
        .port(port)
        .named_port("admin", telling_version().await)
        .meta("protocol", "grpc");
    let _registered = client.register(instance).await.unwrap();

    let users = client.service("users").unwrap();
    assert_eq!(version(users.get("/")).await, "2");
    let admin = client.service("users.service.admin.port.consul").unwrap();
    assert_eq!(version(admin.get("/")).await, "1");

    registry.add("users", "undeclared", port);
    until_version(&users, "1").await;
    registry.remove("undeclared");
    until_version(&users, "2").await;
}
