//! `init -remove`: takes a service from its hosts, or hosts out of the cluster, with their tokens.
//!
//! The files go last, so a removal that fails halfway can be run again.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use callboard_diagnosis::problems::read_quorum;
use callboard_proto::api::health::ServiceEntry;
use serde_json::json;
use tokio::time::Instant;

use super::directory::{Directory, Node, failed};
use super::servers;
use super::tokens::{self, Holder};
use super::units::{self, Units, unit_name};
use crate::client::{Api, Target};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;
use crate::responses::{Member, RaftConfiguration, RaftServer};

/// The time in which the cluster notices that a node has stopped, and takes its vote.
const DEPARTURE_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Removes a service from these hosts, and prints the next steps.
pub(super) async fn service(
    cluster: &Directory,
    hosts: &[Node],
    name: &str,
    consent: &Consent,
) -> CommandResult {
    for host in hosts {
        let services = Units::of(cluster, host).services()?;
        if !services.iter().any(|service| service == name) {
            let text = format!("{} has no service {name} from `init -host`", host.name);
            return Err(Failure::new(Kind::NotFound, text));
        }
    }
    let api = cluster.connect().await?;
    for host in hosts {
        check_stopped(&api, host, &[name.to_owned()]).await?;
    }
    let question = format!("Remove {name} from {}, with its tokens?", names(hosts));
    consent.require(&question)?;

    for host in hosts {
        let holder = Some(Holder::Application(name));
        tokens::delete(&api, &host.name, &cluster.datacenter, holder).await?;
        Units::of(cluster, host).remove(name)?;
        print_line(format!("Removed {name} from {}", host.name))?;
    }
    print_line(units::next_steps(cluster, hosts)).map(|()| 0)
}

/// Removes these hosts one after the other, and prints the next steps.
pub(super) async fn hosts(
    mut cluster: Directory,
    hosts: &[Node],
    consent: &Consent,
) -> CommandResult {
    let servers = hosts.iter().filter(|host| cluster.is_server(host)).count();
    if servers == cluster.addresses.len() {
        return Err(Failure::usage("the cluster would have no server left")
            .hint("add the new servers first, and wait until they vote"));
    }
    let api = cluster.connect().await?;
    for host in hosts {
        check_stopped(&api, host, &Units::of(&cluster, host).services()?).await?;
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
    if servers > 0 {
        servers::report_change(&cluster)?;
    }
    Ok(0)
}

fn names(hosts: &[Node]) -> String {
    let names: Vec<_> = hosts.iter().map(|host| host.name.as_str()).collect();
    names.join(", ")
}

/// A sidecar without its token could not tell its callers that it stops.
async fn check_stopped(api: &Api, host: &Node, services: &[String]) -> Result<(), Failure> {
    for service in services {
        let target = Target::of("/v1/health/service/", service).flag("passing", true);
        let healthy: Vec<ServiceEntry> = api.json("reading the instances", target).await?;
        if healthy.iter().any(|it| it.node.node.as_str() == host.name) {
            let text = format!("{service} still runs on {}", host.name);
            let units: Vec<_> = services.iter().map(|name| unit_name(name)).collect();
            return Err(Failure::new(Kind::Conflict, text).hint(format!(
                "let its calls finish first; on {}: sudo systemctl disable --now {}",
                host.name,
                units.join(" ")
            )));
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
    take_out(cluster, &api, host).await?;
    tokens::delete(&api, name, &cluster.datacenter, None).await?;

    let part = cluster.part(name);
    let services = Units::of(cluster, host).services()?;
    let mut units: Vec<_> = services.iter().map(|name| unit_name(name)).collect();
    if part.join("sidecar.toml").exists() {
        units.push("callboard-sidecar".to_owned());
    }
    units.push("callboard".to_owned());
    fs::remove_dir_all(&part).map_err(|error| failed("deleting", &part, &error))?;

    print_line(format!(
        "\
Removed {name} from the cluster, and deleted {}.
Its certificate stays valid. So that it does not join again, run there:
  sudo systemctl disable --now {}",
        part.display(),
        units.join(" ")
    ))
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
