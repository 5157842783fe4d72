//! Two services whose spans reach an OpenTelemetry collector as one trace.
//!
//! `cargo run --bin traced -- stock` serves until Ctrl-C or SIGTERM. `cargo run --bin traced` is
//! the service `shop`, which calls it once. Both export by OTLP/HTTP to
//! `OTEL_EXPORTER_OTLP_ENDPOINT`, by default `http://localhost:4318`.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use axum::Router;
use axum::routing::get;
use callboard::axum::serve;
use callboard::{Client, Service, signal};
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::net::TcpListener;
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let is_stock = std::env::args().any(|argument| argument == "stock");
    let provider = export_spans(if is_stock { "stock" } else { "shop" })?;
    let client = Client::from_env()?;
    let result = if is_stock {
        serve_stock(&client).await
    } else {
        checkout(&client).await
    };

    client.shutdown().await;
    // Sends the last batch.
    provider.shutdown()?;
    result
}

/// The usual setup of OpenTelemetry. The SDK needs only its feature `opentelemetry`.
fn export_spans(service: &'static str) -> Result<SdkTracerProvider, Box<dyn Error>> {
    opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());
    let provider = SdkTracerProvider::builder()
        .with_resource(Resource::builder().with_service_name(service).build())
        .with_batch_exporter(SpanExporter::builder().with_http().build()?)
        .build();

    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer(service));
    let filter = EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .from_env()?;
    tracing_subscriber::registry()
        .with(filter)
        .with(layer)
        .init();
    Ok(provider)
}

#[tracing::instrument(skip_all)]
async fn checkout(client: &Client) -> Result<(), Box<dyn Error>> {
    let response = client.service("stock")?.get("/items/tea").send().await?;
    println!("in stock: {}", response.error_for_status()?.text().await?);
    Ok(())
}

async fn serve_stock(client: &Client) -> Result<(), Box<dyn Error>> {
    let server = serve(
        TcpListener::bind("0.0.0.0:0").await?,
        Router::new().route("/items/tea", get(count_items)),
    );
    let drained = server
        .register(client, Service::new("stock"))
        .run_until_drained(signal::shutdown())
        .await?;
    println!("deregistered: {}", drained.deregistered);
    Ok(())
}

#[tracing::instrument]
async fn count_items() -> &'static str {
    "12"
}
