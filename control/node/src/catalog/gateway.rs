//! Which services a gateway carries, and which gateway instances carry a service. Pure; used by the
//! HTTP API and DNS.

use std::sync::Arc;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::api::gateway::{GatewayService, Named, WILDCARD, carried};
use callboard_proto::config_entry::EntryKind;
use callboard_proto::{Node, ServiceName};
use callboard_registry::{InstanceRow, Registry, Topic};

const KINDS: [EntryKind; 2] = [EntryKind::IngressGateway, EntryKind::TerminatingGateway];

/// The topics that can change the services of a gateway.
#[must_use]
pub fn topics() -> Vec<Topic> {
    KINDS
        .map(Topic::Config)
        .into_iter()
        .chain([Topic::Services])
        .collect()
}

/// The topics that can change the ingress gateways of a service.
#[must_use]
pub fn ingress_topics() -> Vec<Topic> {
    topics()
        .into_iter()
        .chain([Topic::Nodes, Topic::Checks])
        .collect()
}

/// The services that a gateway carries. A wildcard in its config entry stands for every service.
#[must_use]
pub fn services(registry: &Registry, gateway: &str) -> Vec<GatewayService> {
    let entries = KINDS
        .into_iter()
        .filter_map(|kind| registry.config(kind, gateway));
    let rows = entries.flat_map(|row| carried(&row.entry, row.created, row.modified));
    rows.flat_map(|row| match row.service.name.as_str() {
        WILDCARD => plain_services(registry)
            .map(|name| GatewayService {
                service: Named {
                    name: name.to_string(),
                },
                ..row.clone()
            })
            .collect(),
        _ => vec![row],
    })
    .collect()
}

/// Services that clients call by name: no proxies, no gateways, no control nodes.
fn plain_services(registry: &Registry) -> impl Iterator<Item = &ServiceName> {
    registry
        .services()
        .filter(|row| row.name.as_str() != CONSUL_SERVICE)
        .filter(|row| {
            registry
                .members(row)
                .any(|(_, instance)| instance.kind.is_empty())
        })
        .map(|row| &row.name)
}

/// The ingress gateway instances that carry a service, ordered by gateway, node and id.
#[must_use]
pub fn ingress<'a>(
    registry: &'a Registry,
    service: &str,
) -> Vec<(&'a Arc<Node>, &'a Arc<InstanceRow>)> {
    let carries = |name: &str| name == WILDCARD || name.eq_ignore_ascii_case(service);
    let gateways = registry.configs(EntryKind::IngressGateway).filter(|row| {
        carried(&row.entry, row.created, row.modified)
            .iter()
            .any(|row| carries(&row.service.name))
    });
    let names = gateways.filter_map(|row| ServiceName::parse(row.entry.name()).ok());
    let rows = names.flat_map(|name| registry.service(&name));
    rows.filter(|(_, instance)| &*instance.kind == EntryKind::IngressGateway.as_str())
        .collect()
}
