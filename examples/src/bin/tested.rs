//! An application's function with its test, which needs no control node and runs an outage of ten
//! minutes in milliseconds.
//!
//! `cargo test -p callboard-examples --bin tested` runs the test. `cargo run --bin tested --
//! greeter` prints which instance of a service owns each of ten jobs.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::Client;
use callboard::balance::{Balancer, NoEndpoint, PickRequest, Policy};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "greeter".to_owned());
    let client = Client::from_env()?;
    let workers = client.balancer(&name, Policy::DX_HASH)?;
    for job in 0..10 {
        let job = format!("job-{job}");
        println!("{job}: {}", owner(&workers, &job).await?);
    }
    client.shutdown().await;
    Ok(())
}

/// Returns the ID of the instance that owns a job. When an instance leaves, only its jobs get other
/// owners.
async fn owner(workers: &Balancer, job: &str) -> Result<String, NoEndpoint> {
    let picked = workers
        .pick_ready(&PickRequest::key(job.as_bytes()))
        .await?;
    Ok(picked.endpoint().id().to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use callboard::testing::{Fault, Registry};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn jobs_keep_their_owners_while_the_registry_is_away() {
        let registry = Registry::start();
        for (id, port) in [("worker-1", 8081), ("worker-2", 8082), ("worker-3", 8083)] {
            registry.add("workers", id, port);
        }
        let client = registry.client().unwrap();
        let workers = client.balancer("workers", Policy::DX_HASH).unwrap();
        let before = owner(&workers, "job-1").await.unwrap();

        registry.fault("", "/", Fault::Status(500, "No cluster leader"));
        tokio::time::sleep(Duration::from_secs(600)).await;

        assert_eq!(owner(&workers, "job-1").await.unwrap(), before);
        client.shutdown().await;
    }
}
