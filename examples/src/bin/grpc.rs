//! gRPC both ways with tonic: a server that registers itself, and a client whose calls are balanced
//! one by one.
//!
//! `cargo run --bin grpc` starts two servers of the standard health service, calls them by name,
//! drains both and exits. With `--serve` it runs one server until Ctrl-C or SIGTERM, for clients
//! such as `examples/grpc_client.py`.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::tonic::{Channel, Serving, serve};
use callboard::{Client, Drain, Service};
use tokio::net::TcpListener;
use tonic::service::Routes;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The handler is installed first, so a signal during the start is not lost.
    let shutdown = callboard::signal::shutdown();
    let client = Client::from_env()?;

    if std::env::args().any(|argument| argument == "--serve") {
        let server = start(&client).await?;
        println!("serving");
        shutdown.await;
        println!("the server handled {} calls", stop(server).await?);
        client.shutdown().await;
        return Ok(());
    }

    let servers = [start(&client).await?, start(&client).await?];

    // A channel for any client that tonic generates. Each call picks an instance, although
    // connections are kept.
    let channel = Channel::of(&client, "users", Policy::RoundRobin)?;
    let mut users = HealthClient::new(channel);
    for _ in 0..10 {
        let response = users.check(HealthCheckRequest::default()).await?;
        println!("answer: {}", response.into_inner().status().as_str_name());
    }

    for server in servers {
        println!("a server handled {} calls", stop(server).await?);
    }
    client.shutdown().await;
    Ok(())
}

/// Serves on a free port, then registers it.
async fn start(client: &Client) -> Result<Serving, Box<dyn Error>> {
    let listener = TcpListener::bind("0.0.0.0:0").await?;
    let (_, health) = tonic_health::server::health_reporter();

    // Callers of a real service need the default time to learn that the instance leaves.
    let drain = Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    };
    Ok(serve(listener, Routes::new(health))
        .drain(drain)
        .register(client, Service::new("users"))
        .start()
        .await?)
}

/// Drains and stops the server. Returns the number of calls that it handled.
async fn stop(server: Serving) -> Result<u64, Box<dyn Error>> {
    let in_flight = server.in_flight();
    if !server.drain().await.finished {
        return Err("calls were still in flight".into());
    }
    Ok(in_flight.quality().map_or(0, |quality| quality.requests))
}
