//! `keyring`: the gossip encryption keys.

use clap::Args;
use http::Method;
use serde_json::json;

use crate::client::{Api, ClientFlags, Secret, Target};
use crate::error::{CommandResult, Failure};
use crate::output::print_line;
use crate::responses::KeyPool;

/// Manage the gossip encryption keys
#[derive(Debug, Args)]
pub(crate) struct Keyring {
    /// List the keys and the number of nodes that have each
    #[arg(long)]
    list: bool,
    /// Install a key on all nodes
    #[arg(long, value_name = "KEY")]
    install: Option<Secret>,
    /// Make all nodes encrypt with an installed key
    #[arg(long = "use", value_name = "KEY")]
    used: Option<Secret>,
    /// Remove a key from all nodes
    #[arg(long, value_name = "KEY")]
    remove: Option<Secret>,
    /// List only the key used for encryption
    #[arg(long)]
    list_primary: bool,
    /// Accepted and ignored, 0 to 5
    #[arg(long, value_name = "NODES")]
    relay_factor: Option<u8>,
    /// With -list: show only the keys of this agent
    #[arg(long)]
    local_only: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `keyring`: lists the gossip encryption keys, or installs, uses or removes one.
pub(crate) async fn run(keyring: Keyring) -> CommandResult {
    let lists = keyring.list || keyring.list_primary;
    let writes = [
        (
            &keyring.install,
            Method::POST,
            "Installing new gossip encryption key...",
        ),
        (
            &keyring.used,
            Method::PUT,
            "Changing primary gossip encryption key...",
        ),
        (
            &keyring.remove,
            Method::DELETE,
            "Removing gossip encryption key...",
        ),
    ];
    let wanted = writes.iter().filter(|(key, ..)| key.is_some()).count() + usize::from(lists);
    if wanted != 1 {
        return Err(Failure::usage(
            "set exactly one of -list, -list-primary, -install, -use, -remove",
        ));
    }

    let api = keyring.client.api()?;
    let relay = keyring.relay_factor.map(|factor| factor.to_string());
    let target = Target::new("/v1/operator/keyring").maybe("relay-factor", relay.as_deref());
    if lists {
        return list(
            &api,
            target.flag("local-only", keyring.local_only),
            keyring.list_primary,
        )
        .await;
    }

    // Exactly one of them has a key.
    for (key, method, text) in writes {
        if let Some(key) = key {
            print_line(format!("==> {text}"))?;
            api.send(
                "error",
                method,
                target.clone(),
                json!({"Key": key.0}).to_string(),
            )
            .await?;
        }
    }
    Ok(0)
}

async fn list(api: &Api, target: Target, primary: bool) -> CommandResult {
    print_line("==> Gathering installed encryption keys...")?;
    let pools: Vec<KeyPool> = api.list("error", target).await?;
    for pool in &pools {
        let name = if pool.wan {
            "WAN".to_owned()
        } else {
            format!("{} (LAN)", pool.datacenter)
        };
        print_line(format!("\n{name}:"))?;
        for (node, message) in &pool.messages {
            print_line(format!("  ===> {node}: {message}"))?;
        }

        let keys = if primary {
            &pool.primary_keys
        } else {
            &pool.keys
        };
        for (key, nodes) in keys {
            print_line(format!("  {key} [{nodes}/{}]", pool.num_nodes))?;
        }
    }
    Ok(0)
}
