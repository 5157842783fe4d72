//! `init` for a new cluster: checks the servers, writes the directory, and prints the next steps.

use std::path::Path;

use super::directory::{self, Directory, LINK_PORT, Node};
use super::files::Cluster;
use crate::error::{CommandResult, Failure};
use crate::output::{cells, print_line, table};

/// Creates the directory of a cluster.
pub(super) fn create(cluster: &Cluster, folder: &Path) -> CommandResult {
    check(&cluster.servers)?;
    if let Some(primary) = &cluster.primary {
        check_against(primary, &cluster.datacenter, &cluster.servers)?;
    }
    let hint = "name a new directory; the keys of a cluster are never overwritten";
    directory::check_absent(folder).map_err(|failure| failure.hint(hint))?;
    directory::write(folder, &cluster.files()?)?;
    print_line(summary(folder, &cluster.servers))?;
    if let Some(Directory { datacenter, .. }) = &cluster.primary {
        print_line(format!(
            "These servers and those of {datacenter} must reach each other on port {LINK_PORT} \
             (TCP)."
        ))?;
    }
    Ok(0)
}

fn check(servers: &[Node]) -> Result<(), Failure> {
    let count = servers.len();
    if count.is_multiple_of(2) {
        let failure = Failure::usage(format!(
            "{count} servers survive no more failures than {}",
            count - 1
        ));
        return Err(failure.hint("name one, three or five servers"));
    }
    check_distinct(servers)
}

/// Fails if two servers have the same name or address.
pub(super) fn check_distinct(servers: &[Node]) -> Result<(), Failure> {
    for (place, server) in servers.iter().enumerate() {
        if servers[..place]
            .iter()
            .any(|other| other.name == server.name || other.address == server.address)
        {
            let failure = Failure::usage(format!(
                "{}={} repeats a name or an address",
                server.name, server.address
            ));
            return Err(failure.hint("each server needs a name and a host of its own"));
        }
    }
    Ok(())
}

fn check_against(primary: &Directory, datacenter: &str, servers: &[Node]) -> Result<(), Failure> {
    if primary.datacenter == datacenter {
        let failure = Failure::usage(format!("{datacenter} is the name of the primary"));
        return Err(failure.hint("name the new datacenter with -datacenter"));
    }
    if let Some(server) = servers
        .iter()
        .find(|server| primary.addresses.contains(&server.address))
    {
        let failure = Failure::usage(format!(
            "{} is the address of a server of {}",
            server.address, primary.datacenter
        ));
        return Err(failure.hint("each server needs a host of its own"));
    }
    Ok(())
}

/// The text that is printed for a new cluster: what its directory holds, and the next steps.
fn summary(folder: &Path, servers: &[Node]) -> String {
    let part = |server: &Node| {
        cells([
            format!("  {}/", server.name),
            format!("for the server at {}", server.address),
        ])
    };
    let mut parts: Vec<_> = servers.iter().map(part).collect();
    parts.push(cells([
        "  management.token",
        "may do everything: keep it like a root password",
    ]));
    parts.push(cells([
        "  consul-agent-ca-key.pem",
        "signs certificates: keep it off the servers",
    ]));

    let folder = folder.display();
    let parts = table(&parts);
    let first = &servers[0].name;
    format!(
        "\
Created {folder}, readable only by you:
{parts}
1. Copy the directory of each server to its host, and run there:
     sudo sh {first}/install.sh
2. When all servers run:
     sh {folder}/finish.sh
3. Describe the hosts and their services in site.toml, and apply that file:
     . {folder}/deploy/env.sh
     callboard site apply"
    )
}
