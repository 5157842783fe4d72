//! A key of the registry as a value of the program, kept up to date.
//!
//! `cargo run --bin typed_key` writes limits, changes them while a watch follows, writes something
//! unreadable and exits.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::Client;
use callboard::client::KvPut;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Limits {
    requests: u32,
}

/// Shows how a program keeps a setting in the key-value store: it writes a struct as JSON, watches
/// the key, updates it atomically, and keeps working when the key gets an invalid value.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    const KEY: &str = "app/limits";
    let client = Client::from_env()?;
    client.kv_put_as(KEY, &Limits { requests: 100 }).await?;

    let mut limits = client.watch_key::<Limits>(KEY)?;
    let initial = limits.wait_for(|now| now.value.is_some()).await?;
    println!("at first: {:?}", initial.value);

    // `kv_update` uses check-and-set. If another process writes in between, the closure runs again
    // on the new value, so no update is lost. The watch then sees the doubled limit.
    client
        .kv_update(KEY, |old: Option<Limits>| Limits {
            requests: old.map_or(1, |old| old.requests * 2),
        })
        .await?;
    let next = limits
        .wait_for(|now| {
            now.value
                .as_ref()
                .is_some_and(|limits| limits.requests == 200)
        })
        .await?;
    println!("changed: {:?}", next.value);

    // This text is not valid JSON. The watch reports the error, and keeps the last valid value.
    client.kv_put(KEY, "two hundred", &KvPut::default()).await?;
    let kept = limits.wait_for(|now| now.error.is_some()).await?;
    println!(
        "kept: {:?}, because the new value is unreadable",
        kept.value
    );

    client.shutdown().await;
    Ok(())
}
