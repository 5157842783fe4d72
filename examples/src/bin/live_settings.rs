//! Settings from the key store that change while the program runs, and survive an outage.
//!
//! `cargo run --bin live_settings` prints the key `app/settings` and each change of it, until it is
//! stopped. `sdk/docs/settings.md` walks through it.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use callboard::ClientBuilder;
use serde::Deserialize;

#[derive(PartialEq, Deserialize)]
struct Settings {
    requests_max: u32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The SDK logs invalid values, outages and refusals.
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .init();

    // Keys may be secret, so only those with this prefix are written to the cache directory.
    let client = ClientBuilder::from_env().cache_keys("app/").build()?;

    let mut watch = client.kv().watch::<Settings>("app/settings")?;
    let mut settings = watch.ready(Duration::from_secs(10)).await?;
    println!("started with {} requests", settings.requests_max);

    // A server would instead give each handler a clone of `watch`, and call `current` there.
    while let Ok(state) = watch.changed().await {
        // The state also changes with an error. This program ignores a deletion of the key.
        if let Some(latest) = &state.value
            && *latest != settings
        {
            settings = latest.clone();
            println!("changed to {} requests", settings.requests_max);
        }
    }
    Ok(())
}
