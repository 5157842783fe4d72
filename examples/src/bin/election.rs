//! A lock with a fencing token, then an election between two candidates.
//!
//! `cargo run --bin election` exits by itself. Two processes behave as the two candidates here do.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::Client;
use callboard::lock::{FencingToken, Leadership};
use callboard::watch::WatchedValue;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::from_env()?;

    // One holder at a time. The work stops when the lock is lost, and the resource that it writes
    // to refuses tokens lower than the highest it has seen.
    let held = client
        .lock("jobs/nightly")
        .value("host-7")
        .acquire()
        .await?;
    tokio::select! {
        () = nightly(held.token().as_u64()) => {}
        lost = held.lost() => return Err(format!("the lock was lost: {lost:?}").into()),
    }
    println!("released while still held: {}", held.release().await?);

    // The second candidate waits until the first one is no longer the leader. Every client can
    // observe who leads.
    let election = client.election("app/leader");
    let mut observed = election.observe()?;
    let first = election.campaign("10.0.0.7:8080").await?;
    let candidate = client.election("app/leader");
    let second = tokio::spawn(async move { candidate.campaign("10.0.0.8:8080").await });
    println!("leader: {}", leader(&mut observed, None).await?);

    let first_token = first.token();
    first.release().await?;
    println!(
        "leader: {}",
        leader(&mut observed, Some(first_token)).await?
    );

    second.await??.release().await?;
    client.shutdown().await;
    Ok(())
}

/// Waits for a leader later than the one with the token `after`.
async fn leader(
    observed: &mut WatchedValue<Leadership>,
    after: Option<FencingToken>,
) -> Result<String, Box<dyn Error>> {
    // `None` is less than every token.
    let leadership = observed
        .wait_for(|now| now.leader.as_ref().map(|leader| leader.token) > after)
        .await?;
    let leader = leadership.leader.as_ref().ok_or("waited for a leader")?;
    Ok(String::from_utf8_lossy(&leader.value).into_owned())
}

/// The work that only one process may do.
async fn nightly(token: u64) {
    println!("working with a token above zero: {}", token > 0);
}
