//! Open connections end after the grace when their instance goes into maintenance.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::call::{ConnectSettings, Connector};
use callboard::http::{Dialer, memory};
use callboard::testing::Registry;
use callboard::{CheckStatus, Client};
use http::Method;
use http_body_util::BodyExt;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use crate::adapters::backend::echo;

async fn set_maintenance(client: &Client, id: &str, is_on: bool) {
    let path = format!("/v1/agent/service/maintenance/{id}?enable={is_on}");
    client.raw().request(Method::PUT, &path, "").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_after_the_grace_of_a_maintenance_but_not_for_a_failing_check() {
    let registry = Registry::start();
    registry.add("db", "db-1", 1);
    let client = registry.client().unwrap();
    let (dialer, _listener) = memory();
    let settings = ConnectSettings::default().dialer(Dialer::Memory(dialer));
    let balancer = client.balancer("db", Policy::default()).unwrap();
    let connector = Connector::with(balancer, settings, Arc::default());
    let mut stream = connector.connect(&PickRequest::any()).await.unwrap();

    registry.set_status("db-1", CheckStatus::Critical, "slow");
    sleep(Duration::from_secs(60)).await;
    stream.write_all(b"a").await.unwrap();

    // A maintenance that ends within the grace ends nothing.
    for is_on in [true, false, true] {
        set_maintenance(&client, "db-1", is_on).await;
        sleep(Duration::from_secs(28)).await;
        stream.write_all(b"a").await.unwrap();
    }

    sleep(Duration::from_secs(5)).await;
    let error = stream.write_all(b"a").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    assert!(error.to_string().contains("maintenance"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_stream_to_a_proxy_ends_with_the_maintenance_of_its_instance() {
    let registry = Registry::start();
    registry.add("db", "db-1", 1);
    registry.add("db-proxy", "proxy-1", 2);
    registry.change(|state| {
        state.alter("proxy-1", |row| {
            let proxy = json!({"DestinationServiceName": "db", "DestinationServiceID": "db-1"});
            row.instance.kind = "connect-proxy".into();
            row.instance.proxy = proxy.to_string().as_str().into();
        })
    });
    let client = registry.client().unwrap();
    let (dialer, _listener) = memory();
    let settings = ConnectSettings::default().dialer(Dialer::Memory(dialer));
    let balancer = client.mesh_balancer("db", Policy::default()).unwrap();
    let connector = Connector::with(balancer, settings, Arc::default());
    let mut stream = connector.connect(&PickRequest::any()).await.unwrap();
    assert_eq!(stream.endpoint().id(), "proxy-1");

    // The proxy's alias check follows its instance.
    set_maintenance(&client, "db-1", true).await;
    registry.set_status("proxy-1", CheckStatus::Critical, "");
    sleep(Duration::from_secs(33)).await;
    let error = stream.write_all(b"a").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn the_pool_of_hyper_leaves_an_instance_in_maintenance() {
    let registry = Registry::start();
    let (drained, at_drained) = echo().await;
    let (other, at_other) = echo().await;
    registry.add("users", "drained", drained.port());
    let client = registry.client().unwrap();
    let connector = callboard::hyper::Connector::new(&client).removed_grace(Duration::ZERO);
    let hyper = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .build::<_, String>(connector);
    let get = async || {
        let response = hyper.get("http://users/".parse().unwrap()).await.ok()?;
        response.into_body().collect().await.ok()
    };
    get().await.unwrap();
    assert_eq!(at_drained.counts(), (1, 1));

    registry.add("users", "other", other.port());
    set_maintenance(&client, "drained", true).await;
    let moved = async {
        while at_other.counts().1 == 0 {
            // The request that meets the end of the connection may fail.
            get().await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(30), moved).await.unwrap();
}
