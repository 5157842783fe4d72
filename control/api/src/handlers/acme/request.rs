//! What the routes of ACME have in common: the name of the edge, the right to it, bodies with keys,
//! and the write.

use callboard_cluster::acl::Access;
use callboard_proto::ServiceName;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::text::Text;
use callboard_registry::{AcmeCommand, Command, Outcome};
use serde::de::DeserializeOwned;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::Failure;

/// Decodes a body. The messages of serde would quote it.
pub(super) async fn body_with_keys<T: DeserializeOwned>(call: &mut Call<'_>) -> Result<T, Failure> {
    serde_json::from_slice(&call.body(BODY_MAX).await?).map_err(|error| {
        let column = error.column();
        Failure::BadRequest(format!("Request decode failed at column {column}"))
    })
}

pub(super) async fn propose(call: &Call<'_>, command: AcmeCommand) -> Result<bool, Failure> {
    let outcome = call.propose(Command::Acme(command)).await?;
    Ok(outcome == Outcome::ConditionMet(true))
}

pub(super) fn edge_name(call: &Call<'_>) -> Result<Text, Failure> {
    let name = call.argument("Missing name of the edge")?;
    ServiceName::parse(name)
        .map_err(|error| Failure::BadRequest(format!("Invalid name of the edge: {error}")))?;
    Ok(name.into())
}

pub(super) fn writable_edge(call: &Call<'_>) -> Result<Text, Failure> {
    let edge = edge_name(call)?;
    call.permit(Resource::Service, &edge, Level::Write)?;
    Ok(edge)
}

/// A token that manages access control could give itself that rule.
pub(super) fn require_own_rule(access: &Access, edge: &str) -> Result<(), String> {
    if access.is_by_prefix(Resource::Service, edge) && !access.may(Resource::Acl, "", Level::Write)
    {
        return Err(format!(
            "Permission denied: the keys of an edge need a rule for its own name, such as the \
             service identity {edge:?}; service_prefix is not enough"
        ));
    }
    Ok(())
}
