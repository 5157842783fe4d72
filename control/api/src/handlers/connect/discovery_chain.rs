//! `/v1/discovery-chain/`: the route of a service, compiled from config entries.

use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_node::connect::{Error, domain};
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::discovery_chain::{ChainAnswer, ChainRequest};
use callboard_proto::config_entry::compile::Asked;
use callboard_registry::{CHAIN_KINDS, Registry, Topic};
use http::StatusCode;

use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery, StreamedQuery};
use crate::reply::{Failure, Response, encode};
use crate::request::{BODY_MAX, Call};
use crate::route::Route;
use crate::route_schema::*;
use crate::{reply, route};

pub(crate) const ROUTES: &[Route] = &[Route {
    path: "/v1/discovery-chain/",
    operations: &[
        route::get("Compile the discovery chain of a service", |call| Box::pin(chain(call)))
            .of("service")
            .with(&[READ, COMPILE])
            .returns(schema_of::<ChainAnswer>()),
        route::post("Compile the discovery chain of a service with overrides", |call| Box::pin(chain(call)))
            .of("service")
            .with(&[READ, COMPILE])
            .accepts(maybe::<ChainRequest>())
            .returns(schema_of::<ChainAnswer>()),
    ],
}];

const COMPILE: &[Parameter] = &[parameter("compile-dc", "The datacenter to compile the chain for", Value::Text)];

async fn chain(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let body = call.body(BODY_MAX).await?;
    let service = call.argument("Missing chain name")?.to_owned();
    call.permit(Resource::Service, &service, Level::Read)?;
    let request: ChainRequest = match body.is_empty() {
        true => ChainRequest::default(),
        false => from_slice(&body, Unknown::Refuse)
            .map_err(|error| Failure::BadRequest(format!("Request decoding failed: {}", error.detail())))?,
    };
    if !matches!(request.override_mesh_gateway.mode.as_str(), "" | "none" | "local" | "remote") {
        return Err(Failure::BadRequest("Invalid OverrideMeshGateway.Mode: expected none, local or remote".to_owned()));
    }
    // The names of targets end with the trust domain, which is empty without a service mesh.
    match call.api.authority.started().await {
        Ok(_) | Err(Error::Disabled) => {}
        Err(error) => return Err(error.into()),
    }
    let datacenter = call.params.filled("compile-dc").unwrap_or(call.api.datacenter()).to_lowercase();
    read(call, &options, &Chained { service, datacenter, request, pretty: call.pretty() }).await
}

/// The discovery chain of one service.
#[derive(Clone)]
struct Chained {
    service: String,
    datacenter: String,
    request: ChainRequest,
    pretty: bool,
}

impl BlockingQuery for Chained {
    fn topics(&self) -> Vec<Topic> {
        CHAIN_KINDS.into_iter().map(Topic::Config).chain([Topic::CaRoots]).collect()
    }

    fn index(&self, registry: &Registry) -> Index {
        CHAIN_KINDS.into_iter().map(|kind| registry.config_index(kind)).fold(registry.ca_index(), Ord::max)
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        // The permission may have been removed during the wait.
        if !access.allows(Resource::Service, &self.service, Level::Read) {
            return Answer::Ready(Box::new(reply::text(StatusCode::FORBIDDEN, "Permission denied")));
        }
        let trust_domain = domain(registry.trust_domain());
        let (service, datacenter, request) = (&*self.service, &*self.datacenter, &self.request);
        match registry.chain(Asked { service, datacenter, trust_domain: &trust_domain, request }) {
            Ok(chain) => Answer::Json(encode(&ChainAnswer { chain }, self.pretty)),
            Err(error) => Answer::Ready(Box::new(reply::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))),
        }
    }
}
