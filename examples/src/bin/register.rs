//! Registers an instance, keeps it registered, and drains before it exits.
//!
//! `cargo run --bin register` runs until Ctrl-C or SIGTERM; with `--once` it exits at once. The
//! control node is at `CALLBOARD_HTTP_ADDR`, by default 127.0.0.1:8500.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use callboard::{Client, Drain, Service};

/// Shows the life of a registration: it registers an instance with a TTL check, keeps it registered
/// until Ctrl-C or SIGTERM, and then drains it.
///
/// With `--once` it does not wait for a signal, but drains directly after the registration.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let once = std::env::args().any(|argument| argument == "--once");
    // This installs the signal handler now, so that a signal during the registration is not lost.
    let shutdown = callboard::signal::shutdown();

    // A placeholder for a real server.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();

    let client = Client::from_env()?;
    let service = Service::new("greeter")
        .id(format!("greeter-{port}"))
        .address("127.0.0.1")
        .port(port)
        .tags(["v1"])
        .meta("zone", "a")
        .ttl(Duration::from_secs(10));
    // Returns when the instance is registered. While `registered` lives, the SDK sends heartbeats,
    // and registers the instance again if the registry loses it.
    let registered = client.register(service).await?;
    println!("registered: {} on 127.0.0.1:{port}", registered.id());

    if !once {
        shutdown.await;
    }

    // Draining: the check becomes critical, callers get time to notice, calls in flight finish,
    // then the instance is deregistered.
    let mut drain = Drain::default();
    if once {
        // `settle` is the time for callers to notice. Such a short run has none, so skip it.
        drain.settle = Duration::ZERO;
    }
    let drained = registered.drain(drain).await;
    client.shutdown().await;

    if !drained.deregistered {
        return Err(
            "deregistering failed; the registry removes the instance when its heartbeats are \
             missing"
                .into(),
        );
    }
    println!("deregistered; all calls finished: {}", drained.finished);
    Ok(())
}
