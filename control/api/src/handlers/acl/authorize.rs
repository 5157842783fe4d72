//! `/v1/acl/replication` and `/v1/internal/acl/authorize`: replication status, and permission
//! checks for a token.

use std::time::{SystemTime, UNIX_EPOCH};

use callboard_proto::acl::rows::ANONYMOUS;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acl::Authorization;
use callboard_proto::rfc3339;
use callboard_proto::text::{Text, clip};
use serde_json::json;

use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Route, get, post, ready};

/// The maximum number of permission checks in one request.
const QUESTIONS_MAX: usize = 1024;

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/acl/replication",
        "Show the status of ACL replication",
        |call| ready(replication(call)),
    )
    .returns(Body::Object(REPLICATION))
    .marked(Mark::AccessControl),
    post(
        "/v1/internal/acl/authorize",
        "Check several permissions of the caller's token",
        |call| Box::pin(authorize(call)),
    )
    .with(&[ACCESSOR])
    .accepts(schema_of::<Vec<Authorization>>())
    .returns(schema_of::<Vec<Authorization>>())
    .marked(Mark::AccessControl),
];

const ACCESSOR: &[Parameter] = &[parameter(
    "accessor",
    "Callboard: check the token with this accessor ID instead, which needs the permission acl:read",
    Value::Text,
)];

const REPLICATION: &[Member] = &[
    ("Enabled", Kind::Bool),
    ("Running", Kind::Bool),
    ("SourceDatacenter", Kind::Text),
    ("ReplicationType", Kind::Text),
    ("ReplicatedIndex", Kind::Number),
    ("LastSuccess", Kind::Text),
    ("LastError", Kind::Text),
];

fn replication(call: &Call<'_>) -> Result<Response, Failure> {
    let is_on = call.api.replication.is_secondary();
    let state = call.api.replication.status();
    let (source, kind) = if is_on {
        (call.api.links.primary(), "tokens")
    } else {
        Default::default()
    };
    let primary = call.api.links.primary_row().filter(|_| is_on);
    let index = primary.unwrap_or_default().replicated;
    let (failed_at, reason) = state.failure.unzip();

    // Consul replicates policies, roles and tokens apart. Here they share one index.
    let status = json!({
        "Enabled": is_on,
        "Running": is_on,
        "SourceDatacenter": source,
        "ReplicationType": kind,
        "ReplicatedIndex": index,
        "ReplicatedRoleIndex": index,
        "ReplicatedTokenIndex": index,
        "LastSuccess": time_text(state.last_success),
        "LastError": time_text(failed_at),
        "LastErrorMessage": reason.unwrap_or_default(),
    });
    Ok(json(&status, call.pretty()))
}

/// A time in RFC 3339. A missing one is Go's zero time.
fn time_text(time: Option<SystemTime>) -> Text {
    match time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()) {
        Some(since) => rfc3339::format_seconds(since.as_secs().cast_signed()).into(),
        None => "0001-01-01T00:00:00Z".into(),
    }
}

/// Tells for each permission in the body whether a token has it, by setting its `Allow`.
async fn authorize(call: &mut Call<'_>) -> Result<Response, Failure> {
    let mut questions: Vec<Authorization> = call.acl_body("Authorization").await?;
    if questions.len() > QUESTIONS_MAX {
        let text = format!(
            "{} permission checks given; at most {QUESTIONS_MAX} are accepted",
            questions.len()
        );
        return Err(Failure::BadRequest(text));
    }

    // `?accessor=` asks for another token than the caller's.
    let access = match call.params.filled("accessor") {
        None => call.access()?,
        Some(accessor) => {
            call.permit(Resource::Acl, "", Level::Read)?;
            let registry = call.api.cluster.registry();
            if accessor != ANONYMOUS && registry.acl_token(accessor).is_none() {
                return Err(Failure::NotFound(format!(
                    "Cannot find token {:?}",
                    clip(accessor)
                )));
            }
            call.api.acl.access_of(&registry, accessor)
        }
    };

    for question in &mut questions {
        let resource = Resource::from_word(&question.resource);
        let resource =
            resource.ok_or_else(|| Failure::BadRequest(unknown("Resource", &question.resource)))?;
        let level = Level::from_word(&question.access);
        let level =
            level.ok_or_else(|| Failure::BadRequest(unknown("Access", &question.access)))?;
        question.allow = access.may(resource, &question.segment, level);
    }
    Ok(json(&questions, call.pretty()))
}

fn unknown(field: &str, text: &str) -> String {
    let accepted = match field {
        "Access" => "read, list, write".to_owned(),
        _ => Resource::ALL.map(Resource::as_str).join(", "),
    };
    format!("Invalid {field} {:?}; accepted: {accepted}", clip(text))
}
