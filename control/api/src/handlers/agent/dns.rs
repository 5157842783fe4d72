//! `/v1/agent/dns/…`: the node queries its own DNS port, which `doctor` on another host cannot
//! reach on loopback.

use callboard_common::dns_probe::{Reply, ask};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::text::clip;

use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::schema_of;
use crate::route::{Mark, Right, Route, get};

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/agent/dns/{service}",
    "Look up a service at the DNS port of this node",
    |call| Box::pin(look_up(call)),
)
.returns(schema_of::<Reply>())
.marked(Mark::Extension)
.of_agent()
.needs(Right::Agent(Level::Read))];

const LABEL_LENGTH: usize = 63;

/// Asks this node's own DNS server for a service, and responds with its reply.
async fn look_up(call: &Call<'_>) -> Result<Response, Failure> {
    let identity = &call.api.identity;
    let service = call.argument("Missing service name")?;
    // The addresses of the servers are public: see `/v1/status/peers`.
    if service != "consul" {
        call.permit(Resource::Service, service, Level::Read)?;
    }

    // With a dot or a leading underscore, the name could select another service than the permitted
    // one.
    let is_plain = service
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_plain || service.starts_with(['_', '-']) || service.len() > LABEL_LENGTH {
        return Err(Failure::BadRequest(format!(
            "Invalid service name {:?}: it is not a DNS label",
            clip(service)
        )));
    }

    let Some(listener) = identity.dns else {
        return Err(Failure::NotFound("This node has no DNS server".to_owned()));
    };
    let name = format!(
        "{service}.service.{}.",
        identity.domain.trim_end_matches('.')
    );
    let reply = ask(&listener.ip().to_string(), listener.port(), &name)
        .await
        .map_err(Failure::Refused)?;
    Ok(json(&reply, call.pretty()))
}
