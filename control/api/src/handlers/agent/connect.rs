//! `/v1/agent/connect…`: certificates and authorization for mesh proxies.

use callboard_node::connect::Leaf;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::connect::{AuthorizeAnswer, AuthorizeRequest, CaRoots, LeafShown};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::meta;
use callboard_proto::intention::ServiceId;
use callboard_proto::rfc3339;
use http::{HeaderName, HeaderValue};

use crate::handlers::connect::ca::{Shape, roots};
use crate::read::blocking::is_foreign;
use crate::read::headers::stamp_cache;
use crate::read::wait::Wait;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{self, Host, Mark, Right, Route};

/// The longest name of a service in a certificate, in bytes.
const SERVICE_MAX: usize = 255;

pub(crate) const ROUTES: &[Route] = &[
    route::get(
        "/v1/agent/connect/ca/roots",
        "List the root certificates of the service mesh",
        |call| Box::pin(roots(call, Shape::Json)),
    )
    .with(&[READ])
    .returns(schema_of::<CaRoots>())
    .marked(Mark::Unlimited)
    .on(Host::Writer),
    route::get(
        "/v1/agent/connect/ca/leaf/{service}",
        "Get a certificate and private key for a service",
        |call| Box::pin(leaf(call)),
    )
    .with(&[READ])
    .returns(schema_of::<LeafShown>())
    .marked(Mark::Unlimited)
    .on(Host::Writer),
    route::post(
        "/v1/agent/connect/authorize",
        "Check whether a client may connect to a service",
        |call| Box::pin(authorize(call)),
    )
    .accepts(schema_of::<AuthorizeRequest>())
    .local()
    .returns(schema_of::<AuthorizeAnswer>())
    .marked(Mark::Unlimited)
    .marked(Mark::FollowsPolicy)
    .needs(Right::Writing(&[Resource::Service])),
];

const INDEX: HeaderName = HeaderName::from_static(meta::INDEX);
const KNOWN_LEADER: HeaderName = HeaderName::from_static(meta::KNOWN_LEADER);
const LAST_CONTACT: HeaderName = HeaderName::from_static(meta::LAST_CONTACT);

/// Responds with a certificate and key for a service. With an index, waits for a newer one.
async fn leaf(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let service = call.argument("Missing service name")?;
    if service.len() > SERVICE_MAX || service.chars().any(char::is_control) {
        return Err(Failure::BadRequest(
            "Invalid service name: expected up to 255 printable characters".to_owned(),
        ));
    }
    call.permit(Resource::Service, service, Level::Write)?;

    // Counted as a blocked read, like every read with an index.
    let _waits = options.index.map(|_| call.api.telemetry.waiter());
    let wait = Wait::begin(call.api, options.wait);
    // An index that this cluster has never issued says nothing about its certificates, so the
    // request does not wait with it.
    let seen = match options.index {
        Some(index) if is_foreign(call.api, index, &wait).await => None,
        seen => seen,
    };
    let leaf = call.api.authority.leaf(service, seen, wait.left()).await?;
    // The permission may have been removed during the wait.
    call.permit(Resource::Service, service, Level::Write)?;

    // The view is needed only for the headers about the leader.
    let view = call
        .api
        .cluster
        .query(callboard_proto::api::query::Consistency::Stale)
        .await?;
    let mut response = json(&show(&leaf), call.pretty());
    let headers = response.headers_mut();
    headers.insert(INDEX, HeaderValue::from(leaf.index.on_wire().0));
    headers.insert(
        KNOWN_LEADER,
        HeaderValue::from_static(if view.known_leader { "true" } else { "false" }),
    );
    headers.insert(
        LAST_CONTACT,
        HeaderValue::from(view.last_contact.as_millis() as u64),
    );
    stamp_cache(&mut response, call);
    Ok(response)
}

/// Decides by the intentions whether the owner of a certificate may connect to a service.
async fn authorize(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let body = call.body(BODY_MAX).await?;
    let asked: AuthorizeRequest = from_slice(&body, Unknown::Refuse)?;
    if asked.target.is_empty() {
        return Err(Failure::BadRequest(
            "Target service must be specified".to_owned(),
        ));
    }

    for (field, given) in [
        ("Namespace", &asked.namespace),
        ("Partition", &asked.partition),
    ] {
        if !matches!(given.as_str(), "" | "default") {
            return Err(Failure::BadRequest(format!(
                "{field} must be \"default\"; no other is supported"
            )));
        }
    }
    let caller = ServiceId::parse(&asked.client_cert_uri).ok_or_else(|| {
        let expected = "spiffe://DOMAIN/ns/default/dc/DATACENTER/svc/SERVICE";
        Failure::BadRequest(format!(
            "ClientCertURI not a valid Connect identifier; expected {expected}"
        ))
    })?;

    call.permit(Resource::Service, &asked.target, Level::Write)?;
    let view = call.view(&options).await?;
    let default = call.api.authority.default_action();
    let (authorized, reason) = view
        .registry
        .authorize(&caller.service, &asked.target, default);
    let answer = AuthorizeAnswer {
        authorized,
        reason: reason.into(),
    };
    let mut response = json(&answer, call.pretty());
    stamp_cache(&mut response, call);
    Ok(response)
}

fn show(leaf: &Leaf) -> LeafShown {
    // The format of certificates: big-endian, without leading zeros.
    let bytes = leaf.serial.to_be_bytes();
    let zero_bytes = leaf.serial.leading_zeros() as usize / 8;
    LeafShown {
        serial_number: x509_parser::utils::format_serial(&bytes[zero_bytes..]).into(),
        cert_pem: leaf.chain.clone(),
        private_key_pem: leaf.key.reveal().into(),
        service: leaf.service.clone(),
        service_uri: leaf.uri.clone(),
        valid_after: rfc3339::format_seconds(leaf.valid_after).into(),
        valid_before: rfc3339::format_seconds(leaf.valid_before).into(),
        create_index: leaf.index,
        modify_index: leaf.index,
    }
}
