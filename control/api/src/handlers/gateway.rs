//! The services of a gateway, and the ingress gateways of a service.

use callboard_cluster::acl::Access;
use callboard_node::catalog::gateway;
use callboard_node::catalog::service_entry;
use callboard_proto::CheckStatus;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::gateway::GatewayService;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::query::{ReadOptions, passing};
use callboard_registry::Registry;

use crate::query::Query;
use crate::read::row_filter::{ServiceSelection, filter, service_name, sort_near};
use crate::request::call::Call;
use crate::response::reply::Failure;
use crate::route::schema::{FILTER, NODES, PASSING, READ, TAGS, schema_of};
use crate::route::{Mark, Route, query};

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/catalog/gateway-services/{gateway}",
        "List the services of a gateway",
        gateway_services,
    )
    .with(&[READ])
    .returns(schema_of::<Vec<GatewayService>>()),
    query(
        "/v1/health/ingress/{service}",
        "List the ingress gateways of a service with their checks",
        ingress,
    )
    .with(&[READ, FILTER, NODES, TAGS, PASSING])
    .returns(schema_of::<Vec<ServiceEntry>>())
    .marked(Mark::Addresses),
];

fn gateway_services(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let name = service_name(call.argument("Missing gateway name")?)?;
    Ok(Query::json(gateway::topics(), move |registry, access| {
        let may_see = |name: &str| access.allows(Resource::Service, name, Level::Read);
        let mut rows = if may_see(name.as_str()) {
            gateway::services(registry, name.as_str())
        } else {
            Vec::new()
        };
        rows.retain(|row| may_see(&row.service.name));
        rows
    }))
}

fn ingress(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let selection = ServiceSelection::of(call, options, false)?;
    let passing = passing(&call.params)?;
    let filter = filter(&selection.options)?;

    let show = move |registry: &Registry, access: &Access| {
        let mut entries: Vec<ServiceEntry> = gateway::ingress(registry, selection.name.as_str())
            .into_iter()
            .filter(|(node, instance)| selection.selects(access, node, instance))
            .map(|(node, instance)| service_entry(registry, node, instance, &selection.datacenter))
            .filter(|entry| (!passing || is_passing(entry)) && filter.matches(entry))
            .collect();
        sort_near(registry, &selection.options, &mut entries, |entry| {
            &entry.node.node
        });
        entries
    };
    Ok(Query::json(gateway::ingress_topics(), show))
}

fn is_passing(entry: &ServiceEntry) -> bool {
    entry
        .checks
        .iter()
        .all(|check| check.status == CheckStatus::Passing)
}
