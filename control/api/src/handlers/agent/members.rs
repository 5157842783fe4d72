//! `/v1/agent/members`, `join`, `leave` and `force-leave`: cluster membership.

use std::collections::BTreeMap;

use callboard_cluster::{Error, Left, MemberInfo, MemberRole, MemberStatus};
use callboard_common::consul::VERSION;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::filter::Document;
use callboard_proto::filter::shapes::Members;
use callboard_proto::text::clip;
use serde_json::{Value, json};

use crate::Api;
use crate::read::row_filter::filter;
use crate::request::call::Call;
use crate::response::reply;
use crate::response::reply::{Failure, Response};
use crate::route::schema::*;
use crate::route::{Host, Right, Route, get, put, ready};

const FORCE: &[Parameter] = &[parameter(
    "force",
    "Stop a server even if it cannot give up its vote",
    crate::route::schema::Value::Flag,
)];

const PRUNE: &[Parameter] = &[parameter(
    "prune",
    "Also remove the member from the list of members",
    crate::route::schema::Value::Flag,
)];

/// The response of a server that has left without giving up its vote.
const KEEPS_VOTE: &str = "The server has stopped, but no leader has taken its vote. Keep its data \
                          directory until the other servers have a leader";

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/agent/members",
        "List the members of the cluster",
        |call| ready(members(call)),
    )
    .with(&[MEMBERS, FILTER])
    .returns(schema_of::<Vec<BTreeMap<String, Value>>>())
    .of_agent()
    .on(Host::Member),
    put(
        "/v1/agent/join/{address}",
        "Join the cluster of another node",
        |call| Box::pin(join(call)),
    )
    .with(&[WAN])
    .of_agent()
    .needs(Right::Agent(Level::Write)),
    put(
        "/v1/agent/leave",
        "Leave the cluster and stop this node",
        |call| Box::pin(leave(call)),
    )
    .with(&[FORCE])
    .of_agent()
    .needs(Right::Agent(Level::Write)),
    put(
        "/v1/agent/force-leave/{node}",
        "Remove a failed member from the cluster",
        |call| Box::pin(force_leave(call)),
    )
    .with(&[WAN, PRUNE])
    .of_agent()
    .needs(Right::Global(Resource::Operator, Level::Write)),
];

/// Whether a flag parameter is set and not false.
fn flag(call: &Call<'_>, name: &str) -> bool {
    call.params
        .get(name)
        .is_some_and(|value| value.is_empty() || value == "1" || value == "true")
}

/// Adds to a member's `tags` what it has announced about itself by gossip, such as its version of
/// Callboard (`release`). Values that are at their default are left out.
fn add_announced_tags(tags: &mut Value, api: &Api, info: &MemberInfo) {
    let Some(stated) = api.cluster.gossip().statement(info.raft_id) else {
        return;
    };
    if stated.is_too_old() {
        tags["too_old"] = json!("1");
    }

    let texts = [
        ("release", stated.release),
        ("commit", stated.commit),
        ("cluster", stated.cluster),
    ];
    for (name, value) in texts {
        if !value.is_empty() {
            tags[name] = json!(value);
        }
    }
    if stated.reads > 0 {
        tags["reads"] = json!(stated.reads.to_string());
    }
    if let Some(is_on) = stated.rpc_tls {
        tags["rpc_tls"] = json!(u8::from(is_on).to_string());
    }
    if let Some((from, until)) = stated.certificate {
        tags["cert_from"] = json!(from.to_string());
        tags["cert_until"] = json!(until.to_string());
    }

    if stated.diverged {
        tags["diverged"] = json!("1");
    }
    if stated.cut_off {
        tags["cut_off"] = json!("1");
    }
    if stated.udp_closed {
        tags["udp_closed"] = json!("1");
    }
    if stated.refused_entries > 0 {
        tags["refused_entries"] = json!(stated.refused_entries.to_string());
    }
    if let Some(clash) = stated.name_clash {
        tags["clash_name"] = json!(clash.name);
        tags["clash_holder"] = json!(clash.holder);
        tags["clash_refused"] = json!(clash.refused);
    }
    if stated.clock_ahead_s != 0 {
        tags["clock_ahead"] = json!(stated.clock_ahead_s.to_string());
    }
    if stated.quota_percent > 0 {
        tags["quota_percent"] = json!(stated.quota_percent.to_string());
    }
}

/// Adds to a member's `tags` those of its role, with the names and values that Consul's members
/// have.
fn add_role_tags(tags: &mut Value, api: &Api, info: &MemberInfo) {
    let (bootstrap, expect) = match info.role {
        MemberRole::Client => {
            tags["role"] = json!("node");
            return;
        }
        MemberRole::Server { bootstrap, expect } => (bootstrap, expect),
    };

    // Other members do not announce their gRPC ports.
    let is_own = info.raft_id == api.cluster.node_id();
    let (grpc_port, grpc_tls_port) = if is_own {
        api.identity.grpc_ports
    } else {
        (-1, -1)
    };
    let of_server = [
        ("role", "consul".to_owned()),
        ("port", info.rpc.port().to_string()),
        ("raft_vsn", "3".to_owned()),
        ("wan_join_port", info.wan_port.to_string()),
        ("acls", u8::from(api.acl.is_enabled()).to_string()),
        ("ft_fs", "1".to_owned()),
        ("ft_si", "1".to_owned()),
        ("grpc_port", grpc_port.to_string()),
        ("grpc_tls_port", grpc_tls_port.to_string()),
    ];
    for (name, value) in of_server {
        tags[name] = json!(value);
    }

    if bootstrap {
        tags["bootstrap"] = json!("1");
    }
    if expect > 0 {
        tags["expect"] = json!(expect.to_string());
    }
}

/// A member as the API shows it. The protocol versions are constants for Consul's clients.
fn shown(api: &Api, info: &MemberInfo, status: MemberStatus) -> Value {
    let mut tags = json!({
        "dc": info.datacenter, "id": info.node_id, "build": format!("{VERSION}:callboard"),
        "vsn": "2", "vsn_min": "2", "vsn_max": "3", "segment": "",
    });
    add_announced_tags(&mut tags, api, info);
    add_role_tags(&mut tags, api, info);

    json!({
        "Name": info.name,
        "Addr": info.gossip.ip().to_string(),
        "Port": info.gossip.port(),
        "Tags": tags,
        "Status": status as u8,
        "ProtocolMin": 1,
        "ProtocolMax": 5,
        "ProtocolCur": 2,
        "DelegateMin": 2,
        "DelegateMax": 5,
        "DelegateCur": 4,
    })
}

/// This node as a member.
pub(crate) fn own(api: &Api) -> Value {
    let members = api.cluster.members();
    let info = api.cluster.local_member();
    let status = members
        .get(&info.name)
        .map_or(MemberStatus::Alive, |member| member.status);
    shown(api, info, status)
}

/// The servers of all datacenters as the API shows them, with their node names.
fn wan_members(api: &Api) -> Vec<(String, Value)> {
    wan_servers(api)
        .into_iter()
        .map(|(node, info, status)| (node, shown(api, &info, status)))
        .collect()
}

/// Lists the servers of all datacenters as members of Consul's WAN pool, each with its plain node
/// name and its status: alive or failed.
pub(super) fn wan_servers(api: &Api) -> Vec<(String, MemberInfo, MemberStatus)> {
    let links = &api.links;
    let members = api.cluster.members();
    let others = links
        .all()
        .into_iter()
        .map(|link| (link.datacenter, link.servers, link.error.is_none()));
    let own_datacenter = (links.own().to_owned(), links.own_servers(), true);

    let mut rows = Vec::new();
    for (datacenter, servers, is_reached) in std::iter::once(own_datacenter).chain(others) {
        for server in servers {
            // Only the servers of this datacenter are gossip members here. Of the others, the links
            // know no more than a name, an id and an address.
            let gossiped = members
                .get(&server.name)
                .filter(|_| datacenter == links.own())
                .map(|member| &member.info);
            let info = MemberInfo {
                name: format!("{}.{datacenter}", server.name),
                node_id: server.id,
                datacenter: datacenter.clone(),
                gossip: server.address,
                rpc: gossiped.map_or(server.address, |gossiped| gossiped.rpc),
                wan_port: server.address.port(),
                raft_id: gossiped.map_or(0, |gossiped| gossiped.raft_id),
                role: gossiped.map_or(
                    MemberRole::Server {
                        bootstrap: false,
                        expect: 0,
                    },
                    |gossiped| gossiped.role,
                ),
                incarnation: 0,
            };

            let status = if server.is_up && is_reached {
                MemberStatus::Alive
            } else {
                MemberStatus::Failed
            };
            rows.push((server.name, info, status));
        }
    }
    rows
}

/// The members of this datacenter, with their node names.
fn lan_members(api: &Api) -> Vec<(String, Value)> {
    let members = api.cluster.members();
    members
        .iter()
        .map(|member| {
            (
                member.info.name.clone(),
                shown(api, &member.info, member.status),
            )
        })
        .collect()
}

/// Lists the members of this datacenter, or with `?wan` the servers of all datacenters.
fn members(call: &Call<'_>) -> Result<Response, Failure> {
    if let Some(segment) = call
        .params
        .filled("segment")
        .filter(|segment| *segment != "_all")
    {
        let text = format!(
            "Invalid segment: {:?} - there is only the default network segment",
            clip(segment)
        );
        return Err(Failure::BadRequest(text));
    }

    let access = call.access()?;
    let filter = filter::<Document<Members>>(&call.read_options()?)?;
    let mut rows = if flag(call, "wan") {
        wan_members(call.api)
    } else {
        lan_members(call.api)
    };

    // Permissions apply before the filter. Otherwise the header that reports hidden rows would
    // reveal whether a hidden member matches the filter.
    let count = rows.len();
    rows.retain(|(node, _)| access.may(Resource::Node, node, Level::Read));
    let left_out = rows.len() < count;
    let members: Vec<Value> = rows
        .into_iter()
        .map(|(_, row)| row)
        .filter(|row| filter.matches(&Document::of(row)))
        .collect();

    let mut response = reply::json(&members, call.pretty());
    if left_out {
        reply::mark_filtered(&mut response);
    }
    Ok(response)
}

async fn join(call: &Call<'_>) -> Result<Response, Failure> {
    let address = call.argument("Missing address")?;
    if flag(call, "wan") {
        call.api
            .links
            .join(address)
            .await
            .map_err(Failure::Refused)?;

        // The caller should learn now if the link to the primary does not lead to replication.
        let has_primary = call.api.links.status(&call.api.links.primary()).is_some();
        if has_primary && !call.api.cluster.leader_address().is_empty() {
            call.api.replication.check().await.map_err(|reason| {
                Failure::Refused(format!("linked, but nothing is replicated: {reason}"))
            })?;
        }
        return Ok(reply::empty());
    }

    call.api
        .cluster
        .gossip()
        .join(address)
        .await
        .map_err(|error| Failure::Refused(error.to_string()))?;
    Ok(reply::empty())
}

/// Responds when the other members know of the leave, as Consul does.
async fn leave(call: &Call<'_>) -> Result<Response, Failure> {
    let api = call.api.shared()?;
    let force = flag(call, "force");

    // In a task, so that a client that gives up cannot leave the node half gone.
    let leaving = tokio::spawn(async move {
        // A late registration would bring the node back into the catalog.
        let _paused = api.local.pause().await;
        let left = api.cluster.leave(force).await;
        left.inspect(|_| api.leave.cancel())
    });
    let left = leaving.await.map_err(|_cancelled| Error::Stopping)?;
    let left = left.map_err(|reason| {
        Failure::Conflict(format!(
            "the server stays: {reason}. `callboard leave -force` stops it anyway"
        ))
    })?;

    call.api.stop.cancelled().await;
    Ok(match left {
        Left::Wholly => reply::empty(),
        Left::WithVote => reply::text(http::StatusCode::OK, KEEPS_VOTE),
    })
}

async fn force_leave(call: &Call<'_>) -> Result<Response, Failure> {
    let mut name = call.argument("Missing node name")?;
    if flag(call, "wan") {
        // Names in the wide-area pool end with the datacenter.
        if name
            .rsplit_once('.')
            .is_some_and(|(node, datacenter)| call.api.links.force_leave(datacenter, node))
        {
            return Ok(reply::empty());
        }
        name = name
            .strip_suffix(&format!(".{}", call.api.datacenter()))
            .unwrap_or(name);
    }

    let result = call
        .api
        .cluster
        .force_leave(name, flag(call, "prune"))
        .await;
    result.map_err(|error| Failure::Refused(error.to_string()))?;
    Ok(reply::empty())
}
