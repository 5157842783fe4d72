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

/// Shows the life of an axum service: it serves, registers itself, and drains on Ctrl-C or SIGTERM.
///
/// With `--once` it does not wait for a signal. It calls itself through the registry and exits.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let once = std::env::args().any(|argument| argument == "--once");

    let listener = tokio::net::TcpListener::bind("0.0.0.0:0").await?;
    let port = listener.local_addr()?.port();
    let greeting = format!("hello from port {port}\n");
    let app = Router::new().route("/hello", get(|| async { greeting }));

    // This installs the signal handler now, so that a signal during the registration is not lost.
    let signal = callboard::signal::shutdown();

    // `settle` is the time that callers get to notice that the instance is leaving. With `--once`
    // there are no other callers, so skip it.
    let mut drain = Drain::default();
    if once {
        drain.settle = Duration::ZERO;
    }

    // `start` serves before it registers, so that callers can reach the instance as soon as they
    // find it. It takes the address, port and id from the listener, and adds the routes `/live` and
    // `/ready`. Here, `drain` only sets the options for the shutdown below.
    let client = Client::from_env()?;
    let server = serve(listener, app)
        .drain(drain)
        .register(&client, Service::new("greeter").tags(["axum"]).or_env())
        .start()
        .await?;
    println!(
        "serving as {} on http://127.0.0.1:{port}/hello",
        server.registered().id()
    );

    if once {
        call(&client).await?;
    } else {
        signal.await;
        println!("draining");
    }

    // Draining: the check becomes critical, callers get time to notice, then the server stops
    // accepting, finishes the requests in flight and deregisters.
    let drained = server.drain().await;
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
