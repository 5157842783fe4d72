//! Consistent hashing keeps caches warm: the same key goes to the same instance, and when one
//! instance is removed, only its own keys move.
//!
//! `cargo run --bin hash_cache` starts five caches, reads 1,000 keys through them, removes one
//! cache, reads the keys again, and exits. It repeats this with random selection for comparison.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::collections::HashSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use bytes::Bytes;
use callboard::balance::{Policy, hash};
use callboard::tower::{HashKey, HttpService};
use callboard::{Client, Drain, Registered, Service};
use http::Request;
use http_body_util::Empty;
use parking_lot::Mutex;

const CACHES: u32 = 5;
const KEYS: u32 = 1_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::from_env()?;
    for (name, policy) in [
        ("cache-hashed", Policy::RING_HASH),
        ("cache-random", Policy::Random),
    ] {
        let (before, after) = compare_hits(&client, name, policy).await?;
        println!(
            "{name}: {before} of {KEYS} keys cached; after removing one of {CACHES} caches: \
             {after}"
        );
    }
    client.shutdown().await;
    Ok(())
}

/// Warms the caches, reads all keys, removes a cache and reads them again. Returns the number of
/// cache hits of both reads.
async fn compare_hits(
    client: &Client,
    name: &str,
    policy: Policy,
) -> Result<(u32, u32), Box<dyn Error>> {
    let mut caches = Vec::new();
    for number in 1..=CACHES {
        caches.push(cache(client, name, number).await?);
    }
    let mut watch = client.watch(name)?;
    watch
        .ready(CACHES as usize, Duration::from_secs(10))
        .await?;
    let service = client.http(name, policy)?;

    // The first round only fills the caches.
    read_all(&service).await?;
    let hits_before = read_all(&service).await?;

    // The next round must not begin before this client knows that the cache is gone.
    if let Some(cache) = caches.pop() {
        remove(cache).await;
    }
    while watch.snapshot().eligible_len() >= CACHES {
        watch.changed().await?;
    }
    let hits_after = read_all(&service).await?;

    for cache in caches {
        remove(cache).await;
    }
    Ok((hits_before, hits_after))
}

async fn remove(cache: Registered) {
    let drain = Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    };
    // If deregistering fails, the registry removes the instance when its heartbeats stop.
    _ = cache.drain(drain).await;
}

/// Reads every key once and returns the number of cache hits.
async fn read_all(service: &HttpService<Empty<Bytes>>) -> Result<u32, Box<dyn Error>> {
    let mut warm = 0;
    for number in 0..KEYS {
        let key = format!("user-{number}");
        let mut request = Request::get(format!("/{key}")).body(Empty::new())?;
        // Hashing policies select the instance by this key; other policies ignore it.
        request
            .extensions_mut()
            .insert(HashKey(hash::key(key.as_bytes())));

        let response = service.send(request).await?;
        if response.into_body().text().await? == "warm" {
            warm += 1;
        }
    }
    Ok(warm)
}

/// Starts a cache that records which keys it has served.
async fn cache(client: &Client, name: &str, number: u32) -> Result<Registered, Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let app = Router::new()
        .route("/{key}", get(read_key))
        .with_state(Keys::default());
    tokio::spawn(axum::serve(listener, app).into_future());

    let service = Service::new(name)
        .id(format!("{name}-{number}"))
        .address("127.0.0.1")
        .port(port);
    Ok(client.register(service).await?)
}

/// The keys that a cache has served.
type Keys = Arc<Mutex<HashSet<String>>>;

async fn read_key(State(keys): State<Keys>, Path(key): Path<String>) -> &'static str {
    let is_new = keys.lock().insert(key);
    if is_new { "cold" } else { "warm" }
}
