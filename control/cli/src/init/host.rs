//! `init -client`: the files and tokens of a host with a client agent, whose certificate comes from
//! the directory's CA.

use callboard_common::tls::issue::Role;
use serde_json::json;

use super::addition::Addition;
use super::directory::{Directory, Node};
use super::files::{NodeFiles, agent_setting};
use super::joining;
use super::names::Names;
use super::tokens::Holder;
use crate::error::CommandResult;
use crate::output::print_line;

/// Adds a host to a running cluster, with a certificate for `days` days. Prints the next steps.
pub(super) async fn add(cluster: &Directory, node: &Node, days: u32) -> CommandResult {
    joining::check_address(cluster, node)?;
    let Node { name, address } = node;
    let mut addition = Addition::begin(cluster, name).await?;
    joining::check_catalog(&addition.api, node).await?;

    let datacenter = &cluster.datacenter;
    let identity = json!({"NodeIdentities": [{"NodeName": name, "Datacenter": datacenter}]});
    let agent_token = addition.token(Holder::Agent.description(name, datacenter), identity);
    let dns_token = joining::dns_token(cluster, node, &mut addition);
    let files = NodeFiles {
        node,
        role: Role::Client,
        datacenter,
        join: cluster.addresses.clone(),
        gossip_key: &joining::gossip_key(&addition.api).await?,
        role_settings: String::new(),
        token: &agent_setting(&agent_token),
        dns_token: &dns_token,
    }
    .make(&cluster.ca, &Names::default(), days)?;

    // Up to here nothing has changed, so a refused check leaves no token behind.
    print_line(format!(
        "\
Created {}: a client agent, with tokens for this host.
Copy the directory to {address}, and run there:
  sudo sh {name}/install.sh",
        addition.create(&files).await?.display()
    ))
    .map(|()| 0)
}
