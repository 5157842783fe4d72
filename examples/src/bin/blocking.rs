//! A program without async: it registers, watches, picks, calls and updates a key.
//!
//! Start `cargo run --bin axum_server`, then `cargo run --bin blocking`.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::blocking::Client;
use callboard::{Drain, Service};

fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::from_env()?;
    let me = client.register(Service::new("batch").tags(["waiting"]))?;

    client.watch("greeter")?.ready(1, Duration::from_secs(30))?;
    me.set_tags(["working"])?;

    // A balancer picks an endpoint for any protocol.
    let balancer = client.balancer("greeter", Policy::default())?;
    let picked = balancer.pick(&PickRequest::any())?;
    println!("picked {}", picked.endpoint().id());
    drop(picked);

    // HTTP calls pick and retry by themselves.
    let response = client.service("greeter")?.get("/hello").send()?;
    print!("{}", response.error_for_status()?.text()?);

    let runs = client
        .kv()
        .update("batch/runs", |runs: Option<u64>| runs.unwrap_or(0) + 1)?;
    println!("run number {runs}");

    // This instance has no callers that need time to notice.
    let drained = me.drain(Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    });
    println!("deregistered: {}", drained.deregistered);
    Ok(())
}
