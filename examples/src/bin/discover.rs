//! Watches a service: prints its instances, then every instance that is added, changed or removed.
//!
//! `cargo run --bin discover -- greeter` runs until Ctrl-C; with `--once` it prints the current
//! instances and exits.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;

use callboard::Client;
use callboard::catalog::{Change, Member};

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
    let mut before = watch.changed().await?;
    println!(
        "{name}: {} registered, {} healthy",
        before.members().len(),
        before.eligible_len()
    );
    for member in before.members() {
        show("present", member);
    }

    if once {
        client.shutdown().await;
        return Ok(());
    }
    loop {
        let now = tokio::select! {
            now = watch.changed() => now?,
            _ = tokio::signal::ctrl_c() => break,
        };
        // Snapshots are complete and immutable; the difference between two is what changed.
        let change = Change::between(&before, &now);
        change.added.iter().for_each(|member| show("came", member));
        change
            .updated
            .iter()
            .for_each(|member| show("changed", member));
        change
            .removed
            .iter()
            .for_each(|member| show("went", member));
        before = now;
    }
    client.shutdown().await;
    Ok(())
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
