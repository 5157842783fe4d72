//! `/v1/connect/ca…`: root certificates and settings of the CA.

use bytes::Bytes;
use callboard_cluster::acl::Access;
use callboard_node::connect::{Error, domain};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::connect::{CaConfigurationShown, CaRootShown, CaRoots};
use callboard_proto::rfc3339;
use callboard_proto::text::Text;
use callboard_registry::{CaRoot, Registry, Topic};
use http::HeaderValue;
use http::header::CONTENT_TYPE;

use crate::query::{Answer, Query};
use crate::read::blocking::read;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply;
use crate::response::reply::{Failure, Response, json};
use crate::route;
use crate::route::schema::*;
use crate::route::{Host, Right, Route};

pub(crate) const ROUTES: &[Route] = &[
    route::get(
        "/v1/connect/ca/roots",
        "List the root certificates of the service mesh",
        |call| Box::pin(roots(call, Shape::AsAsked)),
    )
    .with(&[READ, PEM])
    .returns(Body::Several(&[
        schema_of::<CaRoots>(),
        Body::Media(PEM_CHAIN),
    ]))
    .on(Host::Writer),
    route::get(
        "/v1/connect/ca/configuration",
        "Read the configuration of the CA",
        |call| Box::pin(configuration(call)),
    )
    .returns(schema_of::<CaConfigurationShown>())
    .on(Host::Writer)
    .needs(Right::Global(Resource::Operator, Level::Read)),
    route::put(
        "/v1/connect/ca/configuration",
        "Update the configuration of the CA",
        |call| Box::pin(configure(call)),
    )
    .at_primary()
    .accepts(Body::Object(CA_SETTINGS))
    .needs(Right::Global(Resource::Operator, Level::Write)),
];

/// The media type of concatenated certificates.
const PEM_CHAIN: &str = "application/pem-certificate-chain";

const CA_SETTINGS: &[Member] = &[
    ("Provider", Kind::Text),
    ("Config", Kind::Object),
    ("ForceWithoutCrossSigning", Kind::Bool),
];

const PEM: &[Parameter] = &[parameter(
    "pem",
    "Return only the certificates, as PEM",
    Value::Flag,
)];

/// The format of the root certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// JSON, or PEM with `?pem`.
    AsAsked,
    /// JSON.
    Json,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        use callboard_node::connect::{SettingsError, SignError};
        match error {
            Error::Cluster(error) => Failure::Cluster(error),
            Error::Settings(SettingsError::Decode(_) | SettingsError::Invalid(_))
            | Error::Sign(SignError::Own { .. }) => Failure::BadRequest(error.to_string()),
            Error::Disabled
            | Error::NotReplicated
            | Error::Busy
            | Error::TooManyLeaves { .. }
            | Error::Sign(SignError::Library(_)) => Failure::Refused(error.to_string()),
        }
    }
}

pub(crate) async fn roots(call: &mut Call<'_>, shape: Shape) -> Result<Response, Failure> {
    let options = call.read_options()?;
    call.api.authority.started().await?;
    let pem = shape == Shape::AsAsked && call.is_on("pem");
    let topics = vec![Topic::CaRoots];
    let query = if pem {
        Query::new(topics, |registry, _, _| as_pem(registry))
    } else {
        Query::json(topics, show_all)
    };
    read(call, &options, query.cacheable()).await
}

async fn configuration(call: &mut Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let registry = call.api.authority.started().await?;
    let settings = registry.ca_settings();
    let shown = CaConfigurationShown {
        provider: "consul".into(),
        config: serde_json::from_str(&settings.body).unwrap_or_default(),
        state: None,
        force_without_cross_signing: settings.force_without_cross_signing,
        create_index: settings.created,
        modify_index: settings.modified,
    };
    Ok(json(&shown, call.pretty()))
}

async fn configure(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    call.api.authority.configure(&body).await?;
    Ok(reply::empty())
}

fn show(root: &CaRoot, trust_domain: &Text) -> CaRootShown {
    CaRootShown {
        id: root.id.clone(),
        name: root.name.clone(),
        serial_number: root.serial,
        signing_key_id: root.signing_key_id.clone(),
        external_trust_domain: trust_domain.clone(),
        not_before: rfc3339::format_seconds(root.not_before).into(),
        not_after: rfc3339::format_seconds(root.not_after).into(),
        root_cert: root.certificate.clone(),
        intermediate_certs: (!root.cross_signed.is_empty()).then(|| root.cross_signed.clone()),
        active: root.active,
        private_key_type: root.key_type.clone(),
        private_key_bits: root.key_bits,
        create_index: root.created,
        modify_index: root.modified,
    }
}

fn as_pem(registry: &Registry) -> Answer {
    let all: String = registry.ca_roots().map(|root| &*root.certificate).collect();
    let mut response = reply::json_bytes(Bytes::from(all));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(PEM_CHAIN));
    Answer::Ready(Box::new(response))
}

fn show_all(registry: &Registry, _: &Access) -> CaRoots {
    CaRoots {
        active_root_id: registry
            .ca_active()
            .map(|root| root.id.clone())
            .unwrap_or_default(),
        trust_domain: domain(registry.trust_domain()).into(),
        roots: registry
            .ca_roots()
            .map(|root| show(root, registry.trust_domain()))
            .collect(),
    }
}
