//! `init -server` for a running cluster, and the files of the directory that list its servers.

use std::net::IpAddr;

use callboard_common::tls::issue::Role;

use super::addition::Addition;
use super::directory::{self, Directory, Node, urls};
use super::files::{NodeFiles, link_settings, replication_setting, server_settings};
use super::names::Names;
use super::{creation, deploy, joining, prometheus};
use crate::definition_file;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{print_line, print_note};

/// Creates the files and the token of each server, and prints the next steps.
pub(super) async fn add(mut cluster: Directory, servers: &[Node], days: u32) -> CommandResult {
    creation::check_distinct(servers)?;
    for server in servers {
        if cluster.nodes.iter().any(|node| node.name == server.name) {
            let text = format!("{} exists", cluster.part(&server.name).display());
            return Err(Failure::new(Kind::Conflict, text).hint(format!(
                "to replace this host, first run `callboard init -remove -host {}`; for another \
                 cluster, name a new directory",
                server.name
            )));
        }
        joining::check_address(&cluster, server)?;
    }

    for server in servers {
        add_one(&cluster, server, days).await?;
        let former = cluster.addresses.clone();
        cluster = Directory::read(&cluster.path)?;
        update_lists(&cluster, &former)?;
    }
    report_change(&cluster).map(|()| 0)
}

async fn add_one(cluster: &Directory, server: &Node, days: u32) -> Result<(), Failure> {
    let Node { name, address } = server;
    let mut addition = Addition::begin(cluster, name).await?;
    joining::check_catalog(&addition.api, server).await?;

    let (links, token) = link_to_primary(cluster)?.unwrap_or_default();
    let dns_token = joining::dns_token(cluster, server, &mut addition);
    let names = Names::read(&cluster.path)?.unwrap_or_default();
    let files = NodeFiles {
        node: server,
        role: Role::Server,
        datacenter: &cluster.datacenter,
        join: cluster.addresses.clone(),
        gossip_key: &joining::gossip_key(&addition.api).await?,
        role_settings: server_settings(None, &links),
        token: &token,
        dns_token: &dns_token,
    }
    .make(&cluster.ca, &names, days)?;

    print_line(format!(
        "\
Created {}: a server that joins the running cluster.
Copy the directory to {address}, and run there:
  sudo sh {name}/install.sh",
        addition.create(&files).await?.display()
    ))
}

/// In a secondary: the settings of links and the line with the replication token, as a present
/// server has them.
fn link_to_primary(cluster: &Directory) -> Result<Option<(String, String)>, Failure> {
    for server in cluster.nodes.iter().filter(|node| cluster.is_server(node)) {
        let path = cluster.part(&server.name).join("callboard.hcl");
        let path = path.to_string_lossy();
        let settings = definition_file::read(&path, &path)?;

        let primary = settings["primary_datacenter"].as_str();
        let secret = settings["acl"]["tokens"]["replication"].as_str();
        if let Some((primary, secret)) = primary.zip(secret) {
            let links = link_settings(primary, &settings["retry_join_wan"]);
            return Ok(Some((links, replication_setting(secret))));
        }
    }
    Ok(None)
}

/// Replaces the `former` servers in the files that list them. Other edits of `env.sh` are kept; an
/// edited configuration of Prometheus is left to the user.
pub(super) fn update_lists(cluster: &Directory, former: &[IpAddr]) -> Result<(), Failure> {
    const ADDRESSES: &str = "export CALLBOARD_HTTP_ADDR=";
    let urls = urls(cluster.addresses.iter().copied());
    for path in [
        cluster.part("env.sh"),
        cluster.part(deploy::PART).join("env.sh"),
    ] {
        if let Some(text) = directory::read_if_any(&path)?
            && let Some(line) = text.lines().find(|line| line.starts_with(ADDRESSES))
        {
            directory::replace(&path, &text.replace(line, &format!("{ADDRESSES}'{urls}'")))?;
        }
    }

    let path = cluster.part("prometheus/prometheus.yml");
    match directory::read_if_any(&path)? {
        Some(text) if text == prometheus::configuration(former) => {
            directory::replace(&path, &prometheus::configuration(&cluster.addresses))?;
            print_line(format!(
                "Updated {}: copy it to the host of Prometheus, and reload it",
                path.display()
            ))
        }
        Some(_) => print_line(format!("Update the servers in {}", path.display())),
        None => Ok(()),
    }
}

/// Tells what follows from another set of servers.
pub(super) fn report_change(cluster: &Directory) -> Result<(), Failure> {
    let count = cluster.addresses.len();
    if count.is_multiple_of(2) {
        print_note(format!(
            "warning: {count} servers survive no more failures than {}; add or remove one",
            count - 1
        ));
    }
    print_line("env.sh has the present servers: read it again")
}
