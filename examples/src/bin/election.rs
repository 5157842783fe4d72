//! A lock with a fencing token, then an election between two candidates.
//!
//! `cargo run --bin election` exits by itself. Two processes behave as the two candidates here do.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::Client;
use callboard::lock::{FencingToken, Leadership};
use callboard::watch::WatchedValue;

/// Shows two ways to let only one process act at a time: a distributed lock around a job, and then
/// a leader election. Both candidates of the election run in this process.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::from_env()?;

    // A lock can be lost during the work, so `select!` cancels the work then. The work also gets a
    // fencing token, which grows with each holder. A database that refuses tokens lower than the
    // highest it has seen is safe from a former holder. The value only names the holder.
    let held = client
        .lock("jobs/nightly")
        .value("host-7")
        .acquire()
        .await?;
    tokio::select! {
        () = nightly(held.token().as_u64()) => {}
        lost = held.lost() => return Err(format!("the lock was lost: {lost:?}").into()),
    }
    let was_still_held = held.release().await?;
    println!("released while still held: {was_still_held}");

    // `campaign` returns when the candidate has become the leader, and publishes its value, here an
    // address. So the second candidate waits in a task. Any client can observe who leads.
    let election = client.election("app/leader");
    let mut observed = election.observe()?;
    let first_leader = election.campaign("10.0.0.7:8080").await?;
    let candidate = client.election("app/leader");
    let second_campaign = tokio::spawn(async move { candidate.campaign("10.0.0.8:8080").await });
    println!("leader: {}", leader(&mut observed, None).await?);

    // The first leader resigns. Its successor is recognized by a higher fencing token.
    let first_token = first_leader.token();
    first_leader.release().await?;
    println!(
        "leader: {}",
        leader(&mut observed, Some(first_token)).await?
    );

    let second_leader = second_campaign.await??;
    second_leader.release().await?;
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
