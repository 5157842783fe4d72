//! Each way to call follows an instance into the mesh, or fails with the reason and the remedy.

use std::sync::Arc;

use axum::Router;
use callboard::axum::{Serving, serve};
use callboard::balance::{Endpoint, Policy};
use callboard::call::HttpService;
use callboard::internal::chain;
use callboard::reqwest::Balance;
use callboard::testing::Registry;
use callboard::tower::BalanceLayer;
use callboard::{Cause, Client, ServiceClient};
use http::{Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::net::TcpStream;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::{Layer, ServiceExt, service_fn};

use crate::adapters::serve::{listener, start};

/// Starts `web` in the mesh, with a `MutualTLSMode` and exposed paths.
pub(crate) async fn web(registry: &Registry, mode: &str, exposed: &[&str]) -> Serving {
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": mode});
    assert!(registry.change(|state| state.put_config(defaults)));

    let router = Router::new().fallback(async || "hello");
    let mut server = serve(listener().await, router).mesh();
    for path in exposed {
        server = server.expose(*path);
    }
    start(&registry.client().unwrap(), "web", server).await
}

pub(crate) fn shop(registry: &Registry) -> Client {
    registry.builder().caller("shop").build().unwrap()
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Front {
    Builder,
    Hyper,
    Reqwest,
    Tower,
    PlaintextBalancer,
    BalancerOfWatch,
}

pub(crate) async fn get(front: Front, client: &Client, path: &str) -> Result<StatusCode, Cause> {
    let url = format!("http://web{path}");
    let web = match front {
        Front::Builder => client.service("web")?,
        Front::PlaintextBalancer => {
            let balancer = client.plaintext_balancer("web", Policy::default())?;
            ServiceClient::from(HttpService::new(balancer))
        }
        Front::BalancerOfWatch => {
            let balancer = client.watch("web")?.balancer(Policy::default());
            ServiceClient::from(HttpService::new(balancer))
        }
        Front::Hyper => {
            let hyper = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
                .build::<_, String>(callboard::hyper::Connector::new(client));
            return Ok(hyper.get(url.parse()?).await?.status());
        }
        Front::Reqwest => {
            let reqwest = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
                .with(Balance::new(client))
                .build();
            return Ok(reqwest.get(url).send().await?.status());
        }
        Front::Tower => {
            let maker = service_fn(|endpoint: Arc<Endpoint>| async move {
                let authority = endpoint.authority().to_owned();
                Ok::<_, Cause>(service_fn(move |request| send(authority.clone(), request)))
            });
            let layer = BalanceLayer::http(client.balancer("web", Policy::default())?);
            let request = Request::get(path).body(String::new())?;
            return Ok(layer.layer(maker).oneshot(request).await?.status());
        }
    };
    Ok(web.get(path).send().await?.status())
}

async fn send(
    authority: String,
    request: Request<String>,
) -> Result<http::Response<hyper::body::Incoming>, Cause> {
    let stream = TokioIo::new(TcpStream::connect(authority).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

/// The fronts that stay in plaintext, with the remedy that their errors name.
const IN_PLAINTEXT: [(Front, &str); 4] = [
    (Front::Tower, "Client::http"),
    (Front::Reqwest, "call with Client::service"),
    (
        Front::PlaintextBalancer,
        "replace Client::plaintext_balancer",
    ),
    (Front::BalancerOfWatch, "use one of Client::balancer"),
];

fn assert_explained(error: &str, remedy: &str) {
    assert!(error.contains("requires mutual TLS"), "{error}");
    assert!(error.contains(remedy), "{error}");
}

#[tokio::test]
async fn in_strict_mode_a_front_follows_or_names_the_remedy() {
    let registry = Registry::start();
    let _web = web(&registry, "strict", &[]).await;

    for front in [Front::Builder, Front::Hyper] {
        assert_eq!(get(front, &shop(&registry), "/").await.unwrap(), 200);
    }
    for (front, remedy) in IN_PLAINTEXT {
        let error = get(front, &shop(&registry), "/").await.unwrap_err();
        assert_explained(&chain(&*error), remedy);
    }
}

#[tokio::test]
async fn a_caller_without_a_certificate_learns_why() {
    let registry = Registry::start();
    let _web = web(&registry, "strict", &[]).await;
    let denied = callboard::testing::Fault::Status(403, "Permission denied");
    registry.fault("", "/v1/agent/connect/ca/leaf/shop", denied);

    for (client, remedy) in [
        (registry.client().unwrap(), "ClientBuilder::caller"),
        (shop(&registry), "service:write"),
    ] {
        for front in [Front::Builder, Front::Hyper] {
            let error = get(front, &client, "/").await.unwrap_err();
            assert_explained(&chain(&*error), remedy);
        }

        let channel = callboard::tonic::Channel::of(&client, "web", Policy::default()).unwrap();
        let mut health = HealthClient::new(channel);
        let status = health.check(HealthCheckRequest::default()).await;
        assert_explained(status.unwrap_err().message(), remedy);

        let error = client.connect("web").await.unwrap_err();
        assert_explained(&chain(&error), remedy);
    }
}

#[tokio::test]
async fn plaintext_is_sent_only_in_permissive_mode() {
    for (mode, is_sent) in [("permissive", true), ("strict", false)] {
        let registry = Registry::start();
        let _web = web(&registry, mode, &["/metrics"]).await;
        let unnamed = registry.client().unwrap();

        let fronts = IN_PLAINTEXT.map(|(front, _)| front);
        for front in fronts.into_iter().chain([Front::Builder, Front::Hyper]) {
            let status = get(front, &unnamed, "/metrics").await.ok();
            // A watch alone does not read the mode.
            let is_sent = is_sent && !matches!(front, Front::BalancerOfWatch);
            assert_eq!(status, is_sent.then_some(StatusCode::OK), "{front:?}");
        }
    }
}

#[tokio::test]
async fn a_failure_outside_the_mesh_does_not_blame_it() {
    let listener = listener().await;
    let registry = Registry::start();
    registry.add("web", "web-1", listener.local_addr().unwrap().port());
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });

    for front in [Front::Builder, Front::Hyper, Front::Reqwest, Front::Tower] {
        let error = get(front, &registry.client().unwrap(), "/").await;
        let error = chain(&*error.unwrap_err());
        assert!(!error.contains("mesh"), "{error}");
    }
}
