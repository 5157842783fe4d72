//! Three servers, one of which can be cut off from the others.

use std::path::Path;
use std::process::Command;

use crate::member::{Member, wait_for_leader};
use crate::network::Network;
use crate::{binaries, needs};

/// Starts a cluster. The first server is in a network namespace of its own, if one can be made; `purpose` names it.
///
/// # Panics
/// When the cluster does not form, and in continuous integration without a namespace.
#[must_use]
#[allow(clippy::print_stdout, reason = "a skipped part must be visible")]
pub fn three_servers(purpose: &str, folder: &Path, flags: &[&str]) -> (Option<Network>, Vec<Member>) {
    let network = match Network::make(purpose) {
        Ok(network) => Some(network),
        Err(problem) if needs::strict() => panic!("creating a network namespace failed: {problem}"),
        Err(problem) => {
            println!("skipped: cut-off servers, because creating a network namespace failed: {problem}");
            None
        }
    };
    let (program, flags) = (binaries::control(), [&["-server", "-bootstrap-expect", "3"], flags].concat());
    let start = |name: &str, inside: bool| {
        let (address, command) = match &network {
            None => ("127.0.0.1", Command::new(&program)),
            Some(network) if inside => (network.far.as_str(), network.inside(&program)),
            Some(network) => (network.near.as_str(), Command::new(&program)),
        };
        Member::at(address, command, name, folder, &flags, r#"{"limits": {"http_max_conns_per_client": 1000}}"#)
    };
    let servers = vec![start("s1", true), start("s2", false), start("s3", false)];
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    (network, servers)
}
