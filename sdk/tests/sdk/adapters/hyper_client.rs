//! The client of hyper-util with the connector.

use bytes::Bytes;
use callboard::Directory;
use callboard::balance::Policy;
use callboard::hyper::Connector;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use crate::adapters::backend::{
    Frames, catalog, closed_port, echo, failures, in_flight, server, until,
};

type HyperClient = Client<Connector, Empty<Bytes>>;

fn client(directory: impl Into<Directory>) -> HyperClient {
    Client::builder(TokioExecutor::new()).build(Connector::new(directory))
}

#[tokio::test]
async fn the_host_is_the_service_and_refused_connections_are_retried() {
    let (address, received) = echo().await;
    let catalog = catalog(&[closed_port(), address]);
    let client = client(Directory::from(&catalog).settings(Policy::RoundRobin));
    for uri in [
        "http://users/a",
        "http://users:1/a",
        "http://users.service.consul/a",
    ] {
        for _ in 0..3 {
            let response = client.get(uri.parse().unwrap()).await.unwrap();
            let text = response.into_body().collect().await.unwrap().to_bytes();
            assert!(text.starts_with(b"GET /a users"), "{text:?}");
        }
    }
    assert_eq!(received.counts().1, 9);
    assert_eq!(failures(&catalog.balancer("users", Policy::RoundRobin)), 1);
    drop(client);
    until(|| in_flight(&catalog.balancer("users", Policy::RoundRobin)) == 0).await;
}

#[tokio::test]
async fn dropping_a_partly_read_response_closes_its_connection() {
    let (address, _) = server(|_| http::Response::new(Frames::endless(b"half"))).await;
    let catalog = catalog(&[address]);
    let balancer = catalog.balancer("users", Policy::default());
    let client = client(&catalog);
    let mut response = client.get("http://users/".parse().unwrap()).await.unwrap();
    assert!(response.body_mut().frame().await.is_some());
    assert_eq!(in_flight(&balancer), 1);
    drop(response);
    until(|| in_flight(&balancer) == 0).await;
}

#[tokio::test]
async fn a_host_that_is_not_a_service_is_refused_and_not_stored() {
    let catalog = catalog(&[]);
    let client = client(&catalog);
    let error = client
        .get("http://127.0.0.1:1/".parse().unwrap())
        .await
        .unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.contains("not a service"), "{cause}");
    let error = client
        .get("http://unknown/".parse().unwrap())
        .await
        .unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(
        cause.contains("calling unknown: no endpoint available; 0 endpoints known"),
        "{cause}"
    );
    assert_eq!(format!("{catalog:?}"), r#"["users"]"#);
}
