//! The token that a login creates.

use std::time::Duration;

use callboard_proto::acl::rows::{AuthMethodRow, TokenRow};
use callboard_proto::api::acl::LoginRequest;
use callboard_registry::Registry;

use super::claims::Claims;
use super::error::LoginError;
use super::rules::bound;
use crate::acl::{AclSettings, Secret, seed};

/// The longest description built from a login's metadata.
const META_MAX: usize = 2048;

/// Builds the ACL token for a verified login, with the rights that the binding rules grant to its
/// claims. The token is not stored yet.
///
/// # Errors
/// See [`LoginError`].
pub fn token(
    registry: &Registry,
    settings: &AclSettings,
    method: &AuthMethodRow,
    request: &LoginRequest,
    claims: &Claims,
    secret: &Secret,
    now: Duration,
) -> Result<TokenRow, LoginError> {
    let (sources, roles) = bound(registry, settings, method, claims)?;

    // As in Consul, the metadata of the login becomes part of the token's description.
    let meta = if request.meta.is_empty() {
        String::new()
    } else {
        format!(
            ": {}",
            serde_json::to_string(&request.meta).unwrap_or_default()
        )
    };
    if meta.len() > META_MAX {
        return Err(LoginError::Refused(format!(
            "Meta has more than {META_MAX} bytes"
        )));
    }

    let token = seed::token(
        secret,
        &format!("token created via login{meta}"),
        sources,
        now,
    );
    Ok(seed::digested(TokenRow {
        roles,
        auth_method: method.name.clone(),
        local: &*method.locality != "global",
        expires: (!method.token_ttl_max.is_zero())
            .then(|| now.saturating_add(method.token_ttl_max)),
        ..token
    }))
}
