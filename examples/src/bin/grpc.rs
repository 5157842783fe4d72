//! gRPC both ways with tonic: a server that registers itself, and a client whose calls are balanced one by one.
//!
//! `cargo run --bin grpc` starts two servers of the standard health service, calls them by name, drains both and exits.
//! With `--serve` it runs one server until Ctrl-C or SIGTERM, for clients such as `examples/grpc_client.py`.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::registration::InFlight;
use callboard::tonic::Channel;
use callboard::tower::FlightLayer;
use callboard::{Client, Drain, Registered, Service};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The handler is installed first, so a signal during the start is not lost.
    let shutdown = callboard::signal::shutdown();
    let client = Client::from_env()?;
    if std::env::args().any(|argument| argument == "--serve") {
        let server = GrpcServer::start(&client).await?;
        println!("serving");
        shutdown.await;
        println!("the server handled {} calls", server.stop().await?);
        client.shutdown().await;
        return Ok(());
    }
    let servers = [GrpcServer::start(&client).await?, GrpcServer::start(&client).await?];

    // A channel for any client that tonic generates. Each call picks an instance, although connections are kept.
    let channel = Channel::of(&client, "users", Policy::RoundRobin)?;
    let mut users = HealthClient::new(channel);
    for _ in 0..10 {
        let answer = users.check(HealthCheckRequest { service: String::new() }).await?;
        println!("answer: {}", answer.into_inner().status().as_str_name());
    }
    for server in servers {
        println!("a server handled {} calls", server.stop().await?);
    }
    client.shutdown().await;
    Ok(())
}

struct GrpcServer {
    registered: Registered,
    stop: CancellationToken,
    serving: tokio::task::JoinHandle<Result<(), tonic::transport::Error>>,
}

impl GrpcServer {
    /// Serves on a free port, then registers it.
    async fn start(client: &Client) -> Result<Self, Box<dyn Error>> {
        let listener = TcpListener::bind("0.0.0.0:0").await?;
        let port = listener.local_addr()?.port();
        let (_, health) = tonic_health::server::health_reporter();
        // Counts the calls, for the drain and for the metrics in the heartbeats.
        let in_flight = InFlight::default();
        let stop = CancellationToken::new();
        let server = Server::builder().layer(FlightLayer::new(in_flight.clone())).add_service(health);
        let serving = server.serve_with_incoming_shutdown(TcpIncoming::from(listener), stop.clone().cancelled_owned());
        let serving = tokio::spawn(serving);
        let service = Service::new("users").port(port).in_flight(in_flight);
        Ok(Self { registered: client.register(service).await?, stop, serving })
    }

    /// Drains and stops the server. Returns the number of calls that it handled.
    async fn stop(self) -> Result<u64, Box<dyn Error>> {
        let in_flight = self.registered.in_flight();
        // Callers of a real service need the default time to learn that the instance leaves.
        let drained = self.registered.drain(Drain { settle: Duration::ZERO, ..Drain::default() }).await;
        self.stop.cancel();
        self.serving.await??;
        if !drained.finished {
            return Err("calls were still in flight".into());
        }
        Ok(in_flight.quality().map_or(0, |quality| quality.requests))
    }
}
