//! A canary release with 5 % of the calls, without a proxy and without a restart: config entries in
//! the registry define the shares, and every caller applies them.
//!
//! `cargo run --bin canary` starts two instances of version 1 and one of version 2, makes 400
//! calls, moves 5 % of the calls to version 2, makes 400 more, moves all calls, and exits.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use callboard::balance::Policy;
use callboard::call::HttpService;
use callboard::{Client, Drain, Registered, Service};
use http::{Method, Request};
use http_body_util::Empty;
use serde_json::{Value, json};

/// Shows a canary release without a proxy. It starts three instances of `shop`, and uses a
/// `service-splitter` entry to send 0 %, 5 % and then 100 % of the calls to version 2. For each
/// step it prints how many of 400 calls each version served.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::from_env()?;
    let mut instances = Vec::new();
    for (number, version) in ["v1", "v1", "v2"].into_iter().enumerate() {
        instances.push(instance(&client, number, version).await?);
    }
    let mut watch = client.watch("shop")?;
    watch
        .ready(instances.len(), Duration::from_secs(10))
        .await?;

    // Define the subsets `v1` and `v2`, and begin with 100 % of the calls on `v1`.
    define_versions(&client).await?;
    write(&client, split(100, 0)).await?;

    let shop = client.http::<Empty<Bytes>>("shop", Policy::RoundRobin)?;
    // Wait until the client has received these entries, or the first calls would ignore the split.
    shop.rules_known(Duration::from_secs(10)).await;
    println!("canary at 0 %: {:?}", calls(&shop, 400).await?);

    for share in [5, 100] {
        write(&client, split(100 - share, share)).await?;

        // The client receives the new split asynchronously. Before counting, send small batches
        // until it shows: `v2` responds and, at 100 %, `v1` has stopped responding.
        while !calls(&shop, 20).await?.contains_key("v2") {}
        while share == 100 && calls(&shop, 20).await?.contains_key("v1") {}
        println!("canary at {share} %: {:?}", calls(&shop, 400).await?);
    }
    println!("failed calls: {}", shop.stats().counts().failures());

    // `settle` gives callers time to notice that an instance is leaving. None is left, so skip it.
    let drain = Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    };
    for instance in instances {
        // If deregistering fails, the registry removes the instance when its heartbeats stop.
        _ = instance.drain(drain).await;
    }
    client.shutdown().await;
    Ok(())
}

/// Writes the config entries on which a split by version rests.
async fn define_versions(client: &Client) -> Result<(), Box<dyn Error>> {
    // Splits require the protocol HTTP.
    let defaults = json!({"Kind": "service-defaults", "Name": "shop", "Protocol": "http"});
    write(client, defaults).await?;

    let subsets = json!({
        "v1": {"Filter": "Service.Meta.version == v1"},
        "v2": {"Filter": "Service.Meta.version == v2"},
    });
    let resolver = json!({"Kind": "service-resolver", "Name": "shop", "Subsets": subsets});
    write(client, resolver).await
}

fn split(v1: u32, v2: u32) -> Value {
    json!({"Kind": "service-splitter", "Name": "shop", "Splits": [
        {"Weight": v1, "ServiceSubset": "v1"}, {"Weight": v2, "ServiceSubset": "v2"}]})
}

async fn write(client: &Client, entry: Value) -> Result<(), Box<dyn Error>> {
    let response = client
        .raw()
        .request(Method::PUT, "/v1/config", entry.to_string())
        .await?;
    if !response.status.is_success() {
        let text = String::from_utf8_lossy(&response.body);
        return Err(format!("{}: {text}", response.status).into());
    }
    Ok(())
}

/// Makes `count` calls and returns the number of responses per version.
async fn calls(
    shop: &HttpService<Empty<Bytes>>,
    count: usize,
) -> Result<BTreeMap<String, usize>, Box<dyn Error>> {
    let mut versions = BTreeMap::new();
    for _ in 0..count {
        let response = shop.send(Request::get("/").body(Empty::new())?).await?;
        let version = response.into_body().text().await?;
        *versions.entry(version).or_default() += 1;
    }
    Ok(versions)
}

/// Starts an instance that responds with its version, and registers it.
async fn instance(
    client: &Client,
    number: usize,
    version: &'static str,
) -> Result<Registered, Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let app = Router::new().route("/", get(move || async move { version }));
    tokio::spawn(axum::serve(listener, app).into_future());

    let service = Service::new("shop")
        .id(format!("shop-{number}"))
        .address("127.0.0.1")
        .port(port);
    Ok(client.register(service.meta("version", version)).await?)
}
