//! An application's function with its test, which needs no control node and runs an outage of ten
//! minutes in milliseconds.
//!
//! `cargo test -p callboard-examples --bin tested` runs the test. `cargo run --bin tested --
//! greeter` prints which instance of a service owns each of ten jobs.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::time::Duration;

use callboard::Client;
use callboard::watch::Ownership;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "greeter".to_owned());
    let client = Client::from_env()?;
    let workers = follow(&client, &name).await?;
    for job in 0..10 {
        let job = format!("job-{job}");
        let id = owner(&workers, &job).ok_or("no instance is healthy")?;
        println!("{job}: {id}");
    }
    client.shutdown().await;
    Ok(())
}

/// Waits until a service has an instance, and follows the owners of its jobs from then on.
async fn follow(client: &Client, service: &str) -> Result<Ownership, callboard::Error> {
    let mut watch = client.watch(service)?;
    watch.ready(1, Duration::from_secs(5)).await?;
    Ok(watch.ownership())
}

/// Returns the ID of the instance that owns a job. When an instance leaves, only its jobs get other
/// owners.
fn owner(workers: &Ownership, job: &str) -> Option<String> {
    Some(workers.current().of(job)?.id().to_owned())
}

#[cfg(test)]
mod tests {
    use callboard::testing::{Fault, Registry};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn jobs_keep_their_owners_while_the_registry_is_away() {
        let registry = Registry::start();
        for (id, port) in [("worker-1", 8081), ("worker-2", 8082), ("worker-3", 8083)] {
            registry.add("workers", id, port);
        }
        let client = registry.client().unwrap();
        let workers = follow(&client, "workers").await.unwrap();
        let before = owner(&workers, "job-1").unwrap();

        registry.fault("", "/", Fault::Status(500, "No cluster leader"));
        tokio::time::sleep(Duration::from_secs(600)).await;

        assert_eq!(owner(&workers, "job-1").unwrap(), before);
        client.shutdown().await;
    }
}
