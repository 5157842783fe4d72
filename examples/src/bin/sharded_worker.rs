//! Workers that divide twelve shards among them, without a coordinator.
//!
//! `cargo run --bin sharded_worker -- worker-1` prints its shards whenever they change, until
//! Ctrl-C or SIGTERM. Start further workers with other IDs. `sdk/docs/shards.md` walks through it.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::{ClientBuilder, Drain, Service};

const SHARDS: u32 = 12;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let id = std::env::args().nth(1).ok_or("usage: sharded_worker ID")?;
    let mut shutdown = std::pin::pin!(callboard::signal::shutdown());

    // For a start while the registry is away: the cache has the list of workers, and the
    // registration does not wait.
    let cache = format!("callboard-last-good/{id}");
    let client = ClientBuilder::from_env().cache_dir(cache).build()?;
    let service = Service::new("workers").id(&id).in_background();
    let me = client.register(service).await?;

    let mut ownership = client.watch("workers")?.ownership();
    let mut mine = Vec::new();
    loop {
        let owners = tokio::select! {
            owners = ownership.changed() => owners?,
            () = &mut shutdown => break,
        };

        let owned: Vec<u32> = (0..SHARDS)
            .filter(|shard| me.owns(&owners, format!("shard-{shard}")))
            .collect();
        if owned != mine {
            // A real worker stops the shards that it has lost here, and starts the new ones.
            mine = owned;
            println!("{id} owns {mine:?}");
        }
    }

    // The work ends first, because the others take over as soon as the drain begins.
    println!("{id} stops");
    let drained = me.drain(Drain::default()).await;
    client.shutdown().await;
    if !drained.deregistered {
        return Err("not deregistered; the shards move when the heartbeats are missed".into());
    }
    Ok(())
}
