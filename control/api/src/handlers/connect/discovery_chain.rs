//! `/v1/discovery-chain/`: the route of a service, compiled from config entries.

use callboard_node::connect::{Error, domain};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::discovery_chain::{ChainAnswer, ChainRequest};
use callboard_proto::config_entry::compile::CompileRequest;
use callboard_registry::{CHAIN_KINDS, Topic};
use http::StatusCode;

use crate::query::{Answer, Query};
use crate::read::blocking::read;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, encode};
use crate::route;
use crate::route::schema::*;
use crate::route::{Host, Route};

pub(crate) const ROUTES: &[Route] = &[
    route::get(
        "/v1/discovery-chain/{service}",
        "Compile the discovery chain of a service",
        |call| Box::pin(chain(call)),
    )
    .with(&[READ, COMPILE])
    .returns(schema_of::<ChainAnswer>())
    .on(Host::Writer),
    route::post(
        "/v1/discovery-chain/{service}",
        "Compile the discovery chain of a service with overrides",
        |call| Box::pin(chain(call)),
    )
    .with(&[READ, COMPILE])
    .accepts(maybe::<ChainRequest>())
    .returns(schema_of::<ChainAnswer>()),
];

const COMPILE: &[Parameter] = &[parameter(
    "compile-dc",
    "The datacenter to compile the chain for",
    Value::Text,
)];

/// Responds with the discovery chain of a service: its routing, compiled from the config entries.
/// The body of a POST may override settings for this compilation.
async fn chain(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let body = call.body(BODY_MAX).await?;
    let service = call.argument("Missing chain name")?.to_owned();
    call.permit(Resource::Service, &service, Level::Read)?;

    let request: ChainRequest = if body.is_empty() {
        ChainRequest::default()
    } else {
        from_slice(&body, Unknown::Refuse).map_err(|error| {
            Failure::BadRequest(format!("Request decoding failed: {}", error.detail()))
        })?
    };
    if !matches!(
        request.override_mesh_gateway.mode.as_str(),
        "" | "none" | "local" | "remote"
    ) {
        return Err(Failure::BadRequest(
            "Invalid OverrideMeshGateway.Mode: expected none, local or remote".to_owned(),
        ));
    }

    // The names of the chain's targets end with the trust domain of the CA. `started` creates the
    // CA's root on first use, so that the query below finds the domain in the registry. With the
    // service mesh disabled the domain is empty, which is no error.
    match call.api.authority.started().await {
        Ok(_) | Err(Error::Disabled) => {}
        Err(error) => return Err(error.into()),
    }

    let datacenter = call
        .params
        .filled("compile-dc")
        .unwrap_or(call.api.datacenter())
        .to_lowercase();
    // A blocking query wakes when a config entry of the chain's kinds or the CA's roots change.
    let topics = CHAIN_KINDS
        .into_iter()
        .map(Topic::Config)
        .chain([Topic::CaRoots])
        .collect();
    let query = Query::new(topics, move |registry, _, pretty| {
        let trust_domain = &domain(registry.trust_domain());
        let compile = CompileRequest {
            service: &service,
            datacenter: &datacenter,
            trust_domain,
            request: &request,
        };
        match registry.chain(compile) {
            Ok(chain) => Answer::Json(encode(&ChainAnswer { chain }, pretty)),
            Err(error) => Answer::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    });

    // `needs` repeats the check of the permission, which the token may lose during a blocking
    // query. `call.rest` is the name of the service.
    let query = query
        .cacheable()
        .needs(Resource::Service, call.rest, Level::Read);
    read(call, &options, query).await
}
