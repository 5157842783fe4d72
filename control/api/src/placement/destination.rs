//! Chooses who responds to a request, from the declaration of its route and the role of this node.
//! Pure.

use callboard_cluster::Role;

use crate::request::call::FromLink;
use crate::route::{Host, Mark, Place, Route};

/// What the choice needs to know of this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeState {
    pub(crate) role: Role,
    pub(crate) is_leader: bool,
    /// Whether the leader has access control.
    pub(crate) is_guarded: bool,
    /// Whether a move from Consul concerns the request; see [`super::bridge::concerns`].
    pub(crate) is_bridging: bool,
}

/// What a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestScope {
    /// This datacenter or this node.
    Own,
    /// Another node, by `?node=`.
    OtherNode,
    /// The servers of all datacenters, by `?wan`.
    Wan,
    OtherDatacenter,
    /// Global entries, while this datacenter is a secondary.
    Global,
}

/// Who responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    Here,
    /// This node or Consul, as the state of a move from Consul decides.
    Bridge,
    /// Any server of this datacenter.
    Server,
    Leader,
    /// This server's copy of a service in another datacenter.
    Copy,
    /// The named datacenter.
    Datacenter,
    Primary,
    /// No node: a request crosses one link, and only a global write crosses a second.
    Nowhere,
}

/// Chooses where a request is served, from the declaration of its route, the state of this node,
/// and what the request concerns (`scope`). `link` is set if another datacenter has forwarded it.
pub(crate) fn destination(
    route: &Route,
    node: NodeState,
    scope: RequestScope,
    link: Option<FromLink>,
) -> Destination {
    let is_server = node.role == Role::Server;
    let has_registry = node.role != Role::ClientAgent;

    // Where a request goes that this node cannot serve. Only a client agent sends plain reads to
    // any server; all else goes to the leader.
    let is_plain_read = !route.writes() && !route.is(Mark::Archive);
    let upstream = if is_plain_read && !has_registry {
        Destination::Server
    } else {
        Destination::Leader
    };
    let here = if node.is_bridging {
        Destination::Bridge
    } else {
        Destination::Here
    };
    let here_if = |can: bool| if can { here } else { upstream };

    match scope {
        // A request that came over a link is not passed over another, which rules out loops. The
        // exception is a global write, which may still go on to the primary.
        _ if route.place == Place::Local && link.is_some() => Destination::Nowhere,
        RequestScope::OtherDatacenter if link.is_some() => Destination::Nowhere,
        // Only servers have links to other datacenters, and copies of their services.
        RequestScope::OtherDatacenter if !is_server => upstream,
        RequestScope::OtherDatacenter if route.is(Mark::Copied) => Destination::Copy,
        RequestScope::OtherDatacenter => Destination::Datacenter,
        RequestScope::Global if link == Some(FromLink::ForPrimary) => Destination::Nowhere,
        RequestScope::Global if !is_server => Destination::Leader,
        RequestScope::Global => Destination::Primary,
        RequestScope::Own | RequestScope::OtherNode | RequestScope::Wan => match route.host {
            Host::Any => here,
            Host::Agent => here_if(has_registry || scope != RequestScope::OtherNode),
            Host::Member => here_if(is_server || scope != RequestScope::Wan),
            Host::Reader => here_if(has_registry),
            Host::Writer if is_server || (has_registry && !node.is_guarded) => here,
            Host::Writer => Destination::Leader,
            Host::Server => here_if(is_server),
            Host::Leader => here_if(node.is_leader),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::route_table;

    /// Who responds at the leader, a follower, a read replica without and with access control, and
    /// a client agent: `H` is that node, `L` the leader, `S` any server. The first line whose
    /// path begins that of a route applies.
    const EXPECTED: [(&str, &str, &str); 21] = [
        // The path, reads, writes.
        ("/v1/agent/connect/", "HHHLL", "HHHLL"),
        ("/v1/agent/", "HHHHH", "HHHHH"),
        ("/v1/catalog/datacenters", "HHLLS", ""),
        ("/v1/connect/ca/", "HHHLL", "HHHLL"),
        ("/v1/connect/intentions/check", "HHHLL", ""),
        ("/v1/coordinate/datacenters", "HHLLS", ""),
        ("/v1/discovery-chain/", "HHHLL", "HHHLL"),
        ("/v1/event/", "HHHHH", "HHHHH"),
        ("/v1/openapi.json", "HHHHH", ""),
        ("/v1/operator/bridge", "HHHHS", "HHLLL"),
        ("/v1/operator/datacenters", "HHLLS", "HHLLL"),
        ("/v1/operator/snapshots", "HLLLS", ""),
        ("/v1/release/", "HLLLS", "HLLLL"),
        ("/v1/site/status/", "HHHHS", ""),
        ("/v1/site/", "HLLLS", "HLLLL"),
        ("/v1/snapshot", "HHHHL", "HHLLL"),
        ("/v1/status/", "HHHHH", ""),
        ("/v1/traffic", "HLLLS", "HLLLL"),
        ("/v1/", "HHHHS", "HHHLL"),
        ("/metrics", "HHHHH", ""),
        ("/ui/", "HHHHH", ""),
    ];

    fn by_role(route: &Route, scope: RequestScope, link: Option<FromLink>) -> String {
        let nodes = [
            (Role::Server, true, true),
            (Role::Server, false, true),
            (Role::ReadReplica, false, false),
            (Role::ReadReplica, false, true),
            (Role::ClientAgent, false, false),
        ];
        let chosen = nodes.map(|(role, is_leader, is_guarded)| {
            destination(
                route,
                NodeState {
                    role,
                    is_leader,
                    is_guarded,
                    is_bridging: false,
                },
                scope,
                link,
            )
        });
        chosen
            .iter()
            .map(|one| format!("{one:?}").remove(0))
            .collect()
    }

    #[test]
    fn bridge_takes_only_what_would_run_here() {
        for route in route_table::all() {
            for role in [Role::Server, Role::ReadReplica, Role::ClientAgent] {
                let choose = |is_bridging| {
                    let node = NodeState {
                        role,
                        is_leader: false,
                        is_guarded: false,
                        is_bridging,
                    };
                    destination(route, node, RequestScope::Own, None)
                };
                let expected = match choose(false) {
                    Destination::Here => Destination::Bridge,
                    elsewhere => elsewhere,
                };
                assert_eq!(choose(true), expected, "{}", route.template);
            }
        }
    }

    #[test]
    fn every_route_has_its_destination_at_every_role() {
        for route in route_table::all() {
            let name = format!("{} {}", route.method, route.template);
            let (_, reads, writes) = EXPECTED
                .iter()
                .find(|(path, ..)| route.template.starts_with(path))
                .unwrap();
            assert_eq!(
                by_role(route, RequestScope::Own, None),
                if route.writes() { *writes } else { *reads },
                "{name}"
            );
            let is_about_node = !route.template.starts_with("/v1/")
                || ["/v1/agent/", "/v1/status/"]
                    .iter()
                    .any(|path| route.template.starts_with(path));
            assert_eq!(route.is(Mark::Unlimited), is_about_node, "{name}");
            if route.place == Place::Local {
                assert_eq!(
                    by_role(route, RequestScope::Own, Some(FromLink::Named)),
                    "NNNNN",
                    "{name}"
                );
                continue;
            }
            let abroad = match route.path() {
                "/v1/health/service/"
                | "/v1/health/connect/"
                | "/v1/catalog/service/"
                | "/v1/catalog/connect/" => "CCLLS",
                path if route.writes() || path == "/v1/snapshot" => "DDLLL",
                _ => "DDLLS",
            };
            assert_eq!(
                by_role(route, RequestScope::OtherDatacenter, None),
                abroad,
                "{name}"
            );
            assert_eq!(
                by_role(route, RequestScope::OtherDatacenter, Some(FromLink::Named)),
                "NNNNN",
                "{name}"
            );
            assert_eq!(
                by_role(route, RequestScope::Global, Some(FromLink::Named)),
                "PPLLL",
                "{name}"
            );
            assert_eq!(
                by_role(route, RequestScope::Global, Some(FromLink::ForPrimary)),
                "NNNNN",
                "{name}"
            );
        }
    }

    #[test]
    fn no_write_of_shared_rows_stays_here_while_consul_leads() {
        let shared = [
            "kv/",
            "txn",
            "session/",
            "acl/",
            "config",
            "query",
            "connect/intentions",
            "catalog/",
            "release/",
        ];
        let is_shared = |route: &&Route| {
            shared
                .iter()
                .any(|path| route.template.starts_with(&format!("/v1/{path}")))
        };
        let writes = route_table::all()
            .filter(|route| route.writes())
            .filter(is_shared);
        let staying: Vec<_> = writes
            .filter(|route| route.bridged == crate::route::Bridged::No)
            .map(Route::path)
            .collect();
        assert_eq!(
            staying,
            [
                "/v1/acl/bootstrap",
                "/v1/acl/templated-policy/preview/",
                "/v1/config-plan"
            ]
        );
    }

    #[test]
    fn an_agent_passes_on_what_it_does_not_know() {
        let route = |path| &route_table::find(path).unwrap().0.routes[0];
        assert_eq!(
            by_role(route("/v1/agent/members"), RequestScope::Wan, None),
            "HHLLS"
        );
        assert_eq!(
            by_role(route("/v1/agent/services"), RequestScope::OtherNode, None),
            "HHHHS"
        );
        assert_eq!(
            by_role(
                route("/v1/agent/service/register"),
                RequestScope::OtherNode,
                None
            ),
            "HHHHL"
        );
    }
}
