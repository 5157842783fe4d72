//! Watches a service: prints its instances, then every instance that is added, changed or removed.
//!
//! `cargo run --bin discover -- greeter` runs until Ctrl-C; with `--once` it prints the current
//! instances and exits.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::sync::Arc;

use callboard::Client;
use callboard::watch::{Change, Member, Snapshot, Watch};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let once = arguments.iter().any(|argument| argument == "--once");
    let name = arguments
        .iter()
        .find(|argument| !argument.starts_with("--"))
        .map_or("greeter", String::as_str);

    let client = Client::from_env()?;
    let mut watch = client.watch(name)?;

    // Waits for the first response, even if it is empty. Later calls wait for a change, by a
    // blocking query.
    let snapshot = watch.changed().await?;
    println!(
        "{name}: {} registered, {} healthy",
        snapshot.members().len(),
        snapshot.eligible_len()
    );
    for member in snapshot.members() {
        show("present", member);
    }

    if !once {
        show_changes(&mut watch, snapshot).await?;
    }
    client.shutdown().await;
    Ok(())
}

/// Prints every change after the snapshot `before`, until Ctrl-C.
async fn show_changes(watch: &mut Watch, mut before: Arc<Snapshot>) -> Result<(), Box<dyn Error>> {
    loop {
        let now = tokio::select! {
            now = watch.changed() => now?,
            _ = tokio::signal::ctrl_c() => return Ok(()),
        };

        // Snapshots are complete and immutable; the difference between two is what changed.
        let change = Change::between(&before, &now);
        for member in &change.added {
            show("came", member);
        }
        for member in &change.updated {
            show("changed", member);
        }
        for member in &change.removed {
            show("went", member);
        }
        before = now;
    }
}

fn show(what: &str, member: &Member) {
    let endpoint = member.endpoint();
    println!(
        "{what}: {} at {} ({:?})",
        endpoint.id(),
        endpoint.authority(),
        endpoint.health()
    );
}
