//! Calls a service by name through tower, with a timeout layer around discovery, balancing and
//! retries.
//!
//! `cargo run --bin tower_client -- greeter` makes five calls and exits. Start two or more
//! instances of `axum_server` before, to see the calls distributed.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use callboard::Client;
use callboard::balance::Policy;
use http::Request;
use http_body_util::{BodyExt, Empty};
use tower::timeout::Timeout;
use tower::{Service, ServiceExt};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "greeter".to_owned());
    let client = Client::from_env()?;

    // `http` returns a `tower::Service`, which works with any tower layer. The request contains the
    // path; the balancer adds the host.
    let service = client.http::<Empty<Bytes>>(&name, Policy::RoundRobin)?;
    let mut service = Timeout::new(service, Duration::from_secs(5));

    // The first call waits for the registry's first response; later calls never wait for the
    // registry.
    for turn in 1..=5 {
        let request = Request::get("/hello").body(Empty::new())?;
        let ready = service.ready().await.map_err(text)?;
        // The error contains the endpoints that were tried, and why each attempt failed.
        let response = ready.call(request).await.map_err(text)?;

        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        println!(
            "call {turn}: {status}, {}",
            String::from_utf8_lossy(&body).trim_end()
        );
    }

    client.shutdown().await;
    println!("done: 5 calls to {name}");
    Ok(())
}

/// Tower layers return boxed errors.
fn text(error: tower::BoxError) -> String {
    error.to_string()
}
