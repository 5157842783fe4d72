//! `/v1/agent/self`: the settings, statistics and cluster membership of this node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use callboard_cluster::MemberStatus;
use callboard_common::commit;
use callboard_common::consul::VERSION;
use callboard_proto::acl::Level;
use callboard_proto::check::CheckOwner;
use callboard_proto::check_type::CheckType;
use serde_json::{Value, json};

use super::instances::local;
use super::members;
use crate::api::Api;
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Right, Route, get, ready};

/// The versions of Envoy that this node's resources are tested with.
const ENVOY_VERSIONS: [&str; 1] = ["1.40.0"];

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/agent/self",
    "Show the settings, statistics and cluster membership of this node",
    |call| ready(agent_self(call)),
)
.returns(schema_of::<
    BTreeMap<String, BTreeMap<String, serde_json::Value>>,
>())
.of_agent()
.needs(Right::Agent(Level::Read))];

/// Describes this node in the form of Consul's `/v1/agent/self`.
fn agent_self(call: &Call<'_>) -> Result<Response, Failure> {
    let api = call.api;
    let identity = &api.identity;
    let node = identity.node();
    let meta: serde_json::Map<String, Value> = node
        .meta
        .iter()
        .map(|(key, value)| (key.to_string(), json!(value)))
        .collect();

    let body = json!({
        "Config": {
            "Datacenter": identity.datacenter,
            "PrimaryDatacenter": api.links.primary(),
            "NodeName": identity.node_name,
            "NodeID": identity.node_id,
            "Revision": commit::get(),
            "Server": identity.server,
            "Version": VERSION,
            "BuildDate": "",
        },
        "DebugConfig": debug_config(call),
        "Coord": api.cluster.gossip().coordinate(),
        "Member": members::own(api),
        "Stats": stats(api),
        "Meta": meta,
        "xDS": {
            "SupportedProxies": {"envoy": ENVOY_VERSIONS},
            "Port": identity.grpc_ports.0,
            "Ports": {"Plaintext": identity.grpc_ports.0, "TLS": identity.grpc_ports.1},
        },
    });
    Ok(reply::json(&body, call.pretty()))
}

/// Builds `Stats`, in which Consul has every value as a string.
fn stats(api: &Api) -> Value {
    let identity = &api.identity;
    let status = api.cluster.status();
    let members = api.cluster.members();
    let cpu_count = std::thread::available_parallelism().map_or(1, usize::from);

    // As in Consul, only a voter has peers, and architectures have the names that Go gives them.
    let is_voter = status.voters.iter().any(|peer| peer.id == status.node_id);
    let peers = if is_voter { status.voters.len() - 1 } else { 0 };
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    };

    json!({
        "agent": agent_stats(api),
        "build": {
            "prerelease": "",
            "revision": commit::get(),
            "version": VERSION,
            "version_metadata": "",
        },
        "consul": {
            "acl": if api.acl.is_enabled() { "enabled" } else { "disabled" },
            "bootstrap": identity.bootstrap.to_string(),
            "known_datacenters": (1 + api.links.all().len()).to_string(),
            "leader": api.cluster.is_leader().to_string(),
            "leader_addr": api.cluster.leader_address(),
            "server": identity.server.to_string(),
        },
        "raft": {
            "term": status.term.to_string(),
            "last_log_index": status.last_log.to_string(),
            "commit_index": status.committed.to_string(),
            "applied_index": status.applied.to_string(),
            "last_snapshot_index": status.checkpoint.to_string(),
            "state": format!("{:?}", status.role),
            "num_peers": peers.to_string(),
        },
        "runtime": {
            "arch": architecture,
            "os": std::env::consts::OS,
            "cpu_count": cpu_count.to_string(),
        },
        "serf_lan": {
            "members": members.len().to_string(),
            "failed": members.count(MemberStatus::Failed).to_string(),
            "left": members.count(MemberStatus::Left).to_string(),
            "encrypted": api.cluster.gossip().keyring().is_encrypting().to_string(),
        },
        "serf_wan": wan_stats(api),
    })
}

/// Counts the servers of all datacenters. Those that have left are not listed.
fn wan_stats(api: &Api) -> Value {
    let servers = members::wan_servers(api);
    let failed = servers
        .iter()
        .filter(|(_, _, status)| *status == MemberStatus::Failed)
        .count();

    json!({"members": servers.len().to_string(), "failed": failed.to_string(), "left": "0"})
}

/// Counts the services on this node, and the checks that its agent owns.
fn agent_stats(api: &Api) -> Value {
    let registry = api.cluster.registry();
    let node = &api.identity.node_name;
    let checks: Vec<_> = registry
        .checks_on(node)
        .filter(|check| check.owner == CheckOwner::Agent)
        .collect();
    let ttl_checks = checks
        .iter()
        .filter(|check| CheckType::named(&check.kind) == Some(CheckType::Ttl))
        .count();

    json!({
        "check_monitors": (checks.len() - ttl_checks).to_string(),
        "check_ttls": ttl_checks.to_string(),
        "checks": checks.len().to_string(),
        "services": local(&registry, node).count().to_string(),
    })
}

/// Builds `DebugConfig`: the addresses and ports of this node, and the settings in effect.
fn debug_config(call: &Call<'_>) -> Value {
    let api = call.api;
    let identity = &api.identity;
    let mut debug = json!({
        "Datacenter": identity.datacenter,
        "NodeName": identity.node_name,
        "BindAddr": identity.bind.to_string(),
        "AdvertiseAddrLAN": identity.advertise.to_string(),
        "HTTPPort": identity.http_port,
        "HTTPSPort": -1,
        "DNSPort": identity.dns.map_or(-1, |address| i32::from(address.port())),
        "ServerPort": identity.server_port,
        "SerfPortLAN": identity.serf_port,
        "SerfPortWAN": identity.serf_wan_port,
        "ACLsEnabled": api.acl.is_enabled(),
        "ACLDefaultPolicy": api.acl.fallback().as_str(),
        "DNSDomain": identity.domain,
        "SerfAdvertiseAddrLAN": format!("tcp://{}", SocketAddr::new(identity.advertise, identity.serf_port)),
    });

    if let (Value::Object(debug), Value::Object(settings)) =
        (&mut debug, &**identity.settings.load())
    {
        debug.extend(settings.clone());
    }

    // `consul debug` needs the key, and asks for profiles of the Go runtime if it is true.
    debug["EnableDebug"] = json!(false);
    debug["Bootstrap"] = json!(identity.bootstrap);
    debug
}
