//! Three servers, one of which can be cut off from the others.

use std::path::Path;
use std::process::Command;

use crate::binaries;
use crate::member::{Member, wait_for_leader};
use crate::network::Network;

/// Starts a cluster. The first server is in a network namespace of its own; `purpose` names it.
/// `flags` is called for each server.
///
/// # Panics
/// When the cluster does not form.
#[must_use]
pub fn three_servers(
    purpose: &str,
    folder: &Path,
    flags: fn() -> Vec<&'static str>,
) -> (Network, Vec<Member>) {
    let network = Network::make(purpose).expect("creating a network succeeds");
    let program = binaries::control();

    let settings = r#"{"limits": {"http_max_conns_per_client": 1000}}"#;
    let hosts = [
        ("s1", &network.far, network.inside(&program)),
        ("s2", &network.near, Command::new(&program)),
        ("s3", &network.near, Command::new(&program)),
    ];
    let servers: Vec<Member> = hosts
        .into_iter()
        .map(|(name, address, command)| {
            let flags = [vec!["-server", "-bootstrap-expect", "3"], flags()].concat();
            Member::at(address, command, name, folder, &flags, settings)
        })
        .collect();

    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    (network, servers)
}
