//! The write of an edge of 0.8.0, which replaces all rows as one value.

use callboard_proto::Index;
use callboard_proto::api::acme::AcmeState;
use callboard_registry::{AcmeCommand, Hidden};

use super::request::{body_with_keys, propose, require_own_rule, writable_edge};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};

pub(super) async fn replace(call: &mut Call<'_>) -> Result<Response, Failure> {
    let edge = writable_edge(call)?;
    require_own_rule(&call.access()?, &edge).map_err(Failure::Forbidden)?;
    let cas = call.index_parameter("cas")?.unwrap_or(Index::ZERO);

    let state: AcmeState = body_with_keys(call).await?;
    let body = Hidden::new(&serde_json::json!(state).to_string());
    let is_written = propose(call, AcmeCommand::Set { edge, body, cas }).await?;
    Ok(json(&is_written, call.pretty()))
}
