//! A server that calls itself, and serves the SDK's metrics to Prometheus at `/metrics`.
//!
//! Prints the address that it listens on.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use callboard::{Client, Service, signal};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let shutdown = signal::shutdown();

    // Install the recorder first: what is recorded before it is lost.
    let prometheus = PrometheusBuilder::new()
        .set_buckets(&[0.001, 0.01, 0.1, 1.0, 10.0])?
        .install_recorder()?;
    let client = Client::from_env()?;
    tokio::spawn(client.report_metrics(Duration::from_secs(5)));

    let router = Router::new()
        .route("/users/{name}", get(async || "hello"))
        .route("/metrics", get(async move || prometheus.render()));

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let server = callboard::axum::serve(listener, router);
    let serving = server
        .register(&client, Service::new("users"))
        .start()
        .await?;
    let users = client.service("users")?;
    users.get("/users/ada").send().await?.text().await?;
    println!("{}", serving.address());

    shutdown.await;
    let drained = serving.drain().await;
    client.shutdown().await;
    println!("all requests finished: {}", drained.finished);
    Ok(())
}
