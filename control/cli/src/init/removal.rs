//! `init -remove`: takes hosts out of the cluster, with their tokens.
//!
//! The files go last, so a removal that fails halfway can be run again.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use callboard_common::responses::site::HostReport;
use callboard_common::site_file::names::unit_name;
use callboard_diagnosis::problems::read_quorum;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::site::Site;
use serde_json::json;
use tokio::time::Instant;

use super::directory::{Directory, Node, failed};
use super::servers;
use super::tokens;
use crate::client::{Api, Target};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;
use crate::responses::{Member, RaftConfiguration, RaftServer};

/// The time in which the cluster notices that a node has stopped, and takes its vote.
const DEPARTURE_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Removes the hosts with these names one after the other, and prints the next steps.
pub(super) async fn hosts(
    mut cluster: Directory,
    wanted: &[String],
    consent: &Consent,
) -> CommandResult {
    let mut servers = cluster.nodes.iter().filter(|node| cluster.is_server(node));
    if servers.all(|server| wanted.contains(&server.name)) {
        return Err(Failure::usage("the cluster would have no server left")
            .hint("add the new servers first, and wait until they vote"));
    }

    let api = cluster.connect().await?;
    let hosts = &find(&cluster, &api, wanted).await?;
    let has_server = hosts.iter().any(|host| cluster.is_server(host));
    for host in hosts {
        let services = tokens::services(&api, &host.name, &cluster.datacenter).await?;
        check_stopped(&api, host, &services).await?;
    }
    let ordered = order_of_removal(&api, hosts).await?;
    let question = format!("Remove {} from the cluster, with all tokens?", names(hosts));
    consent.require(&question)?;

    for host in ordered {
        remove_host(&cluster, host).await?;
        let former = cluster.addresses.clone();
        cluster = Directory::read(&cluster.path)?;
        if cluster.addresses != former {
            servers::update_lists(&cluster, &former)?;
        }
    }
    if has_server {
        servers::report_change(&cluster)?;
    }
    Ok(0)
}

/// The hosts with these names, each once. One that was invited is not in the directory.
async fn find(cluster: &Directory, api: &Api, wanted: &[String]) -> Result<Vec<Node>, Failure> {
    let target = Target::of("/v1/site/file/", &cluster.datacenter);
    let site: Option<Site> = api.json_if("reading the site", target).await?;
    let site = site.unwrap_or_default();
    let members = members(api).await?;

    let mut hosts = Vec::new();
    for name in BTreeSet::from_iter(wanted) {
        let own = cluster.nodes.iter().find(|node| node.name == *name);
        let member = members.iter().find(|member| member.name == *name);
        let address = (own.map(|node| node.address))
            .or(member.and_then(|member| member.addr.parse().ok()))
            .or(site.description.hosts.get(name).copied());

        // The cluster may have forgotten the address of a host that is long gone.
        let is_gone = site.hosts.contains_key(name);
        let Some(address) = address.or(is_gone.then_some(Ipv4Addr::UNSPECIFIED.into())) else {
            let text = format!("there is no host {name}");
            return Err(Failure::new(Kind::NotFound, text).hint("`callboard members` lists them"));
        };
        let name = name.clone();
        hosts.push(Node { name, address });
    }
    Ok(hosts)
}

fn names(hosts: &[Node]) -> String {
    let names: Vec<_> = hosts.iter().map(|host| host.name.as_str()).collect();
    names.join(", ")
}

/// A sidecar without its token could not tell its callers that it stops.
async fn check_stopped(api: &Api, host: &Node, services: &BTreeSet<String>) -> Result<(), Failure> {
    for service in services {
        let target = Target::of("/v1/health/service/", service).flag("passing", true);
        let healthy: Vec<ServiceEntry> = api.json("reading the instances", target).await?;
        if healthy.iter().any(|it| it.node.node.as_str() == host.name) {
            let text = format!("{service} still runs on {}", host.name);
            return Err(Failure::new(Kind::Conflict, text).hint(
                "let its calls finish first: take the host out of site.toml, apply that, and run `callboard site sync` there",
            ));
        }
    }
    Ok(())
}

/// Returns the hosts in an order in which the cluster lets each go. Fails if the voters that stay
/// would have no majority.
async fn order_of_removal<'a>(api: &Api, hosts: &'a [Node]) -> Result<Vec<&'a Node>, Failure> {
    let quorum = read_quorum(api).await?;
    let unknown = || Failure::new(Kind::Failed, "the voters cannot be read");
    let quorum = quorum.value().cloned().ok_or_else(unknown)?;

    // A voter that does not respond goes first, because the others may have to stay until then.
    let responds = |host: &Node| {
        let mut voters = quorum.voters.iter();
        voters.any(|voter| is_at(&voter.address, host) && voter.responds)
    };
    let mut ordered: Vec<&Node> = hosts.iter().collect();
    ordered.sort_by_key(|host| responds(host));

    let staying = quorum.without(|voter| hosts.iter().any(|host| is_at(&voter.address, host)));
    if staying.has_majority() {
        return Ok(ordered);
    }
    let text = format!(
        "{} of the {} other voters are alive, which is no majority",
        staying.responding(),
        staying.voters.len()
    );
    Err(Failure::new(Kind::Conflict, text)
        .hint("first start or remove those that are down; `callboard status` names them"))
}

async fn remove_host(cluster: &Directory, host: &Node) -> Result<(), Failure> {
    let name = &host.name;
    let mut others = cluster.addresses.clone();
    others.retain(|address| *address != host.address);
    let api = cluster.api_at(&others)?;
    let services = tokens::services(&api, name, &cluster.datacenter).await?;
    let part = cluster.part(name);
    let is_invited = !cluster.nodes.iter().any(|node| node.name == *name);

    // The directory's CA has not signed the certificate of an invited host, so it cannot be told to
    // leave. Without its tokens, it can do nothing until it is stopped.
    if !is_invited || status(&members(&api).await?, name) != Some("alive") {
        take_out(cluster, &api, host).await?;
    }
    tokens::delete(&api, name, &cluster.datacenter).await?;
    forget_services(cluster, &api, name).await?;

    let mut units: Vec<_> = services.iter().map(|name| unit_name(name)).collect();
    units.push("callboard".to_owned());
    if is_invited {
        print_line(format!("Removed {name} from the cluster."))?;
    } else {
        fs::remove_dir_all(&part).map_err(|error| failed("deleting", &part, &error))?;
        let part = part.display();
        print_line(format!(
            "Removed {name} from the cluster, and deleted {part}."
        ))?;
    }
    print_line(format!(
        "Its certificate stays valid. So that it does not join again, run there:\n  sudo systemctl \
         disable --now {}",
        units.join(" ")
    ))
}

/// Reports that a host has no service, which ends the intentions that only it has needed.
async fn forget_services(cluster: &Directory, api: &Api, name: &str) -> Result<(), Failure> {
    let target = Target::of("/v1/site/host/", &cluster.datacenter).parameter("host", name);
    let nothing = json!(HostReport::default());
    match api.put_json("updating the site", target, &nothing).await {
        Err(failure) if failure.kind != Kind::NotFound => Err(failure),
        _ => Ok(()),
    }
}

/// Makes a running node leave, and waits until the cluster has forgotten the node.
async fn take_out(cluster: &Directory, api: &Api, host: &Node) -> Result<(), Failure> {
    let name = &host.name;
    if status(&members(api).await?, name) == Some("alive") {
        let node = cluster.api_at(&[host.address])?;
        let target = Target::new("/v1/agent/leave");
        match node.put("making the node leave", target, "").await {
            // It may have stopped a moment ago. If it runs, the wait below fails.
            Err(failure) if failure.kind != Kind::Unreachable => return Err(failure),
            _ => {}
        }
    }

    let end = Instant::now() + DEPARTURE_TIME;
    while !forget(api, host).await? {
        if Instant::now() >= end {
            let text = format!("{name} is still a member of the cluster");
            return Err(Failure::new(Kind::TimedOut, text)
                .hint("stop the node on its host, and run this command again"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Takes the next step to make the cluster forget a node that is down. Returns whether it has.
async fn forget(api: &Api, host: &Node) -> Result<bool, Failure> {
    let doing = "removing the node";
    let status = status(&members(api).await?, &host.name);
    let peers = raft_members(api).await?;
    let peer = peers.iter().find(|peer| is_at(&peer.address, host));

    match (status, peer) {
        (Some("failed"), _) => {
            let target = Target::of("/v1/agent/force-leave/", &host.name);
            api.put(doing, target, "").await?;
        }
        // The leader removes only the vote of a server that gossip knows.
        (None, Some(peer)) => {
            let target = Target::new("/v1/operator/raft/peer").parameter("id", &peer.id);
            api.delete(doing, target).await?;
        }
        // Instances that keep themselves registered outlast the agent of their node.
        (None | Some("left"), None) => {
            let target = Target::new("/v1/catalog/deregister");
            api.put_json(doing, target, &json!({"Node": host.name}))
                .await?;
            return Ok(true);
        }
        (Some(_), _) => {}
    }
    Ok(false)
}

/// Compares addresses, because a peer that gossip does not know may have no name.
fn is_at(peer: &str, host: &Node) -> bool {
    let address = peer.parse::<SocketAddr>();
    address.is_ok_and(|address| address.ip() == host.address)
}

async fn members(api: &Api) -> Result<Vec<Member>, Failure> {
    let target = Target::new("/v1/agent/members");
    api.json("listing the members", target).await
}

fn status(members: &[Member], name: &str) -> Option<&'static str> {
    let member = members.iter().find(|member| member.name == name);
    member.map(Member::status_word)
}

async fn raft_members(api: &Api) -> Result<Vec<RaftServer>, Failure> {
    let target = Target::new("/v1/operator/raft/configuration");
    let configuration: RaftConfiguration = api.json("listing the voters", target).await?;
    Ok(configuration.servers)
}
