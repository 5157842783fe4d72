//! An axum service that registers itself on a free port, and drains before it exits.
//!
//! `cargo run --bin axum_server` serves until Ctrl-C or SIGTERM. With `--once` it calls itself,
//! directly and through the registry, and exits.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use callboard::axum::serve;
use callboard::{Client, Drain, Service};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let once = std::env::args().any(|argument| argument == "--once");

    let listener = tokio::net::TcpListener::bind("0.0.0.0:0").await?;
    let port = listener.local_addr()?.port();
    let greeting = format!("hello from port {port}\n");
    let app = Router::new().route("/hello", get(|| async { greeting }));

    // The handler is installed first, so a signal during the start is not lost.
    let signal = callboard::signal::shutdown();

    // With `--once` there are no other callers that need time to notice the end.
    let mut drain = Drain::default();
    if once {
        drain.settle = Duration::ZERO;
    }

    // It serves before it registers, so that callers can reach it as soon as they find it. Address,
    // port and id come from the listener; `/live` and `/ready` are added.
    let client = Client::from_env()?;
    let serving = serve(listener, app)
        .drain(drain)
        .register(&client, Service::new("greeter").tags(["axum"]))
        .start()
        .await?;
    println!(
        "serving as {} on http://127.0.0.1:{port}/hello",
        serving.registered().id()
    );

    if once {
        call(&client).await?;
    } else {
        signal.await;
        println!("draining");
    }

    // Draining: the check becomes critical, callers get time to notice, then the server stops
    // accepting, finishes the requests in flight and deregisters.
    let drained = serving.drain().await;
    client.shutdown().await;
    println!(
        "drained: requests finished: {}, deregistered: {}",
        drained.finished, drained.deregistered
    );
    Ok(())
}

async fn call(client: &Client) -> Result<(), Box<dyn Error>> {
    let mut watch = client.watch("greeter")?;
    watch.ready(1, Duration::from_secs(10)).await?;
    let response = client.service("greeter")?.get("/hello").send().await?;
    let status = response.status();
    println!("called: {status}, {}", response.text().await?.trim_end());
    Ok(())
}
