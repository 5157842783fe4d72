//! Three servers, one of which can be cut off from the others.

use std::path::Path;
use std::process::Command;

use crate::binaries;
use crate::member::{Member, wait_for_leader};
use crate::network::Network;

/// Starts a cluster. The first server is in a network namespace of its own; `purpose` names it.
///
/// # Panics
/// When the cluster does not form.
#[must_use]
pub fn three_servers(purpose: &str, folder: &Path, flags: &[&str]) -> (Network, Vec<Member>) {
    let network = Network::make(purpose).expect("creating a network succeeds");
    let program = binaries::control();
    let flags = [&["-server", "-bootstrap-expect", "3"], flags].concat();

    let start = |name: &str, inside: bool| {
        let (address, command) = if inside {
            (&network.far, network.inside(&program))
        } else {
            (&network.near, Command::new(&program))
        };
        Member::at(
            address,
            command,
            name,
            folder,
            &flags,
            r#"{"limits": {"http_max_conns_per_client": 1000}}"#,
        )
    };

    let servers = vec![start("s1", true), start("s2", false), start("s3", false)];
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    (network, servers)
}
