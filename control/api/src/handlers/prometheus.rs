//! `/v1/prometheus/…`: scrape targets for Prometheus' `http_sd_configs`. Its Consul discovery finds
//! no node without a service, and Debian builds Prometheus without it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use callboard_cluster::MemberStatus;
use callboard_cluster::acl::Access;
use callboard_proto::Instance;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::text::clip;

use crate::read::row_filter::can_read_instance;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Route, get, ready};

const PORT: &[Parameter] = &[parameter(
    "port",
    "The HTTP or HTTPS port of the agents; default 8501",
    Value::Text,
)];

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/prometheus/agents",
        "List the client agents as scrape targets",
        |call| ready(agents(call)),
    )
    .with(&[PORT])
    .returns(schema_of::<Vec<TargetGroup>>())
    .marked(Mark::Extension),
    get(
        "/v1/prometheus/sidecars",
        "List the admin ports of sidecars as scrape targets",
        |call| Box::pin(instances(call, admin_port)),
    )
    .with(&[MODES, TAGS])
    .returns(schema_of::<Vec<TargetGroup>>())
    .marked(Mark::Extension),
    get(
        "/v1/prometheus/services",
        "List instances as scrape targets",
        |call| Box::pin(instances(call, service_port)),
    )
    .with(&[MODES, TAGS])
    .returns(schema_of::<Vec<TargetGroup>>())
    .marked(Mark::Extension),
];

/// Targets with the same labels.
#[derive(serde::Serialize, schemars::JsonSchema)]
struct TargetGroup {
    /// Addresses as HOST:PORT.
    targets: Vec<String>,
    /// The labels of their metrics.
    labels: BTreeMap<&'static str, String>,
}

/// A failed agent stays in the list, so that Prometheus reports it as down.
fn agents(call: &Call<'_>) -> Result<Response, Failure> {
    let port = call.params.filled("port").unwrap_or("8501");
    let invalid = || {
        Failure::BadRequest(format!(
            "Invalid port {:?}; accepted: 1 to 65535",
            clip(port)
        ))
    };
    let port = port
        .parse()
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(invalid)?;

    let access = call.access()?;
    let members = call.api.cluster.members();
    let groups = members
        .iter()
        .filter(|member| !member.info.is_server() && member.status != MemberStatus::Left)
        .filter(|member| access.allows(Resource::Node, &member.info.name, Level::Read))
        .map(|member| TargetGroup {
            targets: vec![address(&member.info.gossip.ip().to_string(), port)],
            labels: [("node", member.info.name.clone())].into(),
        });
    Ok(respond(call, &access, &groups.collect::<Vec<_>>()))
}

/// Lists the instances that have all tags of `?tag=`, as targets for Prometheus to discover.
/// `target` returns the address to scrape for an instance and its host, if there is one.
async fn instances(
    call: &Call<'_>,
    target: fn(&Instance, &str) -> Option<String>,
) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let registry = call.view(&options).await?.registry;
    let access = call.access_in(&registry)?;

    let mut groups = Vec::new();
    for node in registry.nodes() {
        for instance in registry.instances_on(&node.name) {
            let host = if instance.address.is_empty() {
                &node.address
            } else {
                &instance.address
            };
            let has_tag = |wanted: &str| {
                instance
                    .tags
                    .iter()
                    .any(|tag| tag.eq_ignore_ascii_case(wanted))
            };
            if call.params.all("tag").all(has_tag)
                && can_read_instance(&access, node, instance)
                && let Some(target) = target(instance, host)
            {
                // In the metrics of callers, the label `service` names the called service.
                let labels = [
                    ("node", node.name.to_string()),
                    ("instance", instance.id.to_string()),
                    ("__meta_callboard_service", instance.service.to_string()),
                ];
                groups.push(TargetGroup {
                    targets: vec![target],
                    labels: labels.into(),
                });
            }
        }
    }
    Ok(respond(call, &access, &groups))
}

fn service_port(instance: &Instance, host: &str) -> Option<String> {
    (instance.port > 0).then(|| address(host, instance.port))
}

/// An admin port on loopback is out of reach, unless the instance is registered on loopback too.
fn admin_port(instance: &Instance, host: &str) -> Option<String> {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let port = instance.meta.get("callboard-admin-port")?.parse().ok()?;
    let admin_host = instance
        .meta
        .get("callboard-admin-host")
        .map_or(host, |host| host);
    (is_loopback(host) || !is_loopback(admin_host)).then(|| address(admin_host, port))
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn respond(call: &Call<'_>, access: &Access, groups: &[TargetGroup]) -> Response {
    call.filtered(&groups, access)
}
