//! The services of a gateway, and the ingress gateways of a service.

use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_node::catalog::gateway;
use callboard_node::catalog::service_entry;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::gateway::GatewayService;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::query::{ReadOptions, passing};
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, Index, ServiceName};
use callboard_registry::{Registry, Topic};

use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery, StreamedQuery};
use crate::reply::{Failure, Response, encode};
use crate::request::Call;
use crate::route::{Route, get};
use crate::route_schema::{FILTER, NODES, PASSING, READ, TAGS, schema_of};
use crate::row_filter::{filter, has_meta, has_tags, service_name, sort_near, tags};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/catalog/gateway-services/",
        operations: &[get("List the services of a gateway", |call| Box::pin(gateway_services(call)))
            .of("gateway")
            .with(&[READ])
            .returns(schema_of::<Vec<GatewayService>>())],
    },
    Route {
        path: "/v1/health/ingress/",
        operations: &[get("List the ingress gateways of a service with their checks", |call| Box::pin(ingress(call)))
            .of("service")
            .with(&[READ, FILTER, NODES, TAGS, PASSING])
            .returns(schema_of::<Vec<ServiceEntry>>())],
    },
];

/// The services of a gateway.
#[derive(Clone)]
struct Carried {
    gateway: ServiceName,
    pretty: bool,
}

impl BlockingQuery for Carried {
    fn topics(&self) -> Vec<Topic> {
        gateway::topics()
    }

    fn index(&self, registry: &Registry) -> Index {
        gateway::index(registry)
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let may_see = |name: &str| access.allows(Resource::Service, name, Level::Read);
        let mut rows = match may_see(self.gateway.as_str()) {
            true => gateway::services(registry, self.gateway.as_str()),
            false => Vec::new(),
        };
        rows.retain(|row| may_see(&row.service.name));
        Answer::Json(encode(&rows, self.pretty))
    }
}

async fn gateway_services(call: &Call<'_>) -> Result<Response, Failure> {
    let gateway = service_name(call.argument("Missing gateway name")?)?;
    read(call, &call.read_options()?, &Carried { gateway, pretty: call.pretty() }).await
}

/// The ingress gateways of a service.
#[derive(Clone)]
struct Ingress {
    service: ServiceName,
    tags: Vec<String>,
    passing: bool,
    options: ReadOptions,
    filter: Arc<Filter<ServiceEntry>>,
    datacenter: Text,
    pretty: bool,
}

impl BlockingQuery for Ingress {
    fn topics(&self) -> Vec<Topic> {
        gateway::ingress_topics()
    }

    fn index(&self, registry: &Registry) -> Index {
        gateway::ingress_index(registry)
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let mut entries: Vec<ServiceEntry> = gateway::ingress(registry, self.service.as_str())
            .into_iter()
            .filter(|(node, instance)| {
                access.allows(Resource::Node, node.name.as_str(), Level::Read)
                    && access.allows(Resource::Service, instance.service.as_str(), Level::Read)
            })
            .filter(|(node, instance)| has_tags(instance, &self.tags) && has_meta(node, &self.options.node_meta))
            .map(|(node, instance)| service_entry(registry, node, instance, &self.datacenter))
            .filter(|entry| !self.passing || entry.checks.iter().all(|check| check.status == CheckStatus::Passing))
            .filter(|entry| self.filter.matches(entry))
            .collect();
        sort_near(registry, &self.options, &mut entries, |entry| &entry.node.node);
        Answer::Json(encode(&entries, self.pretty))
    }
}

async fn ingress(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let question = Ingress {
        service: service_name(call.argument("Missing service name")?)?,
        tags: tags(call),
        passing: passing(&call.params)?,
        filter: filter(&options)?,
        datacenter: call.api.datacenter().clone(),
        pretty: call.pretty(),
        options,
    };
    read(call, &question.options, &question).await
}
