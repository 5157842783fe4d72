//! Keeps access control manageable: no request may take the policy `global-management` from the
//! last token that has it and never expires.

use callboard_proto::acl::rows::{MANAGEMENT, Sources, TokenRow};
use callboard_proto::text::Text;
use callboard_registry::Registry;

use crate::response::reply::Failure;

fn has_policy(sources: &Sources) -> bool {
    sources.policies.iter().any(|id| &**id == MANAGEMENT)
}

/// Whether these permissions include the policy, given those of each role.
fn manages(sources: &Sources, roles: &[Text], role: &impl Fn(&Text) -> bool) -> bool {
    has_policy(sources) || roles.iter().any(role)
}

fn role_manages(registry: &Registry, id: &Text) -> bool {
    registry
        .acl_role(id)
        .is_some_and(|role| has_policy(&role.sources))
}

/// Refuses a change after which no token would have the policy. `remains` tells whether a token
/// with the policy keeps it.
fn check(registry: &Registry, remains: impl Fn(&TokenRow) -> bool) -> Result<(), Failure> {
    let role = |id: &Text| role_manages(registry, id);
    let mut present = registry
        .acl_tokens()
        .filter(|token| token.expires.is_none() && manages(&token.sources, &token.roles, &role))
        .peekable();
    if present.peek().is_none() || present.any(|token| remains(token)) {
        return Ok(());
    }
    let text =
        "The last token with the policy global-management cannot lose it; create another one first";
    Err(Failure::Refused(text.to_owned()))
}

/// Checks the deletion of a token.
pub(crate) fn check_token_deletion(registry: &Registry, accessor: &str) -> Result<(), Failure> {
    check(registry, |token| *token.accessor != *accessor)
}

/// Checks the update of a token.
pub(crate) fn check_token_update(registry: &Registry, new: &TokenRow) -> Result<(), Failure> {
    let role = |id: &Text| role_manages(registry, id);
    check(registry, |token| {
        token.accessor != new.accessor || manages(&new.sources, &new.roles, &role)
    })
}

/// Checks the update of a role, or its deletion, which counts as an update to no permissions.
pub(crate) fn check_role(registry: &Registry, id: &Text, new: &Sources) -> Result<(), Failure> {
    let role = |other: &Text| {
        if other == id {
            has_policy(new)
        } else {
            role_manages(registry, other)
        }
    };
    check(registry, |token| {
        manages(&token.sources, &token.roles, &role)
    })
}
