//! `/v1/status/…`, `/metrics` and the web console.

use callboard_proto::acl::{Level, Resource};
use http::HeaderValue;
use http::header::CONTENT_TYPE;

use crate::reply::{self, Failure, Response};
use crate::request::Call;
use crate::response_body::ResponseBody;
use crate::route::{Route, get, ready};
use crate::route_schema::*;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/status/leader",
        operations: &[get("Show the address of the leader", |call| ready(leader(call))).returns(schema_of::<String>())],
    },
    Route {
        path: "/v1/status/peers",
        operations: &[
            get("List the addresses of the voters", |call| ready(peers(call))).returns(schema_of::<Vec<String>>())
        ],
    },
    Route {
        path: "/metrics",
        operations: &[
            get("Show this node's metrics as Prometheus text", |call| ready(metrics(call))).returns(Body::Text)
        ],
    },
    Route {
        path: "/ui/",
        operations: &[
            get("The web console", |call| ready(console(call))).returns(Body::Free("an HTML page or one of its files"))
        ],
    },
];

fn console(call: &Call<'_>) -> Result<Response, Failure> {
    if !call.api.identity.console {
        return Err(Failure::NotFound("The web console is disabled; ui_config.enabled=true enables it".to_owned()));
    }
    Ok(crate::console::respond(call.rest).map(ResponseBody::Whole))
}

fn leader(call: &Call<'_>) -> Result<Response, Failure> {
    Ok(reply::json(&call.api.cluster.leader_address(), call.pretty()))
}

fn peers(call: &Call<'_>) -> Result<Response, Failure> {
    Ok(reply::json(&call.api.cluster.voter_addresses(), call.pretty()))
}

pub(crate) fn metrics(call: &Call<'_>) -> Result<Response, Failure> {
    call.permit(Resource::Agent, call.api.identity.node_name.as_str(), Level::Read)?;
    call.api.telemetry.set_presences(call.api.checks.presences());
    let body = call.api.telemetry.render(&call.api.cluster);
    let mut response = reply::text(http::StatusCode::OK, body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    Ok(response)
}
