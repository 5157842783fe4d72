//! Calls a service by name with reqwest: each request goes to the next instance, with retries.
//!
//! `cargo run --bin reqwest_client -- greeter` makes five calls and exits. Start two or more
//! instances of `axum_server` before, to see the calls distributed.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::Client;
use callboard::reqwest::Balance;
use reqwest_middleware::ClientBuilder;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "greeter".to_owned());
    let client = Client::from_env()?;

    // The middleware replaces the host of each URL that names a service. Other URLs pass unchanged.
    let web = ClientBuilder::new(reqwest::Client::new())
        .with(Balance::new(&client))
        .build();

    for turn in 1..=5 {
        let response = web
            .get(format!("http://{name}/hello"))
            .send()
            .await?
            .error_for_status()?;
        println!(
            "call {turn}: {}, {}",
            response.status(),
            response.text().await?.trim_end()
        );
    }

    client.shutdown().await;
    println!("done: 5 calls to {name}");
    Ok(())
}
