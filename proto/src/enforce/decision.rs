//! What the intentions of a service decide for each caller.

use serde_json::Value;

use super::condition::{Condition, condition, hidden_dots, path_of};
use crate::config_entry::{Action, Permission};
use crate::intention::{ANY, Intention, sorted};

/// The decision for a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The same for all its requests and connections.
    Every(Action),
    /// The first condition that a request meets decides, otherwise the default. Connections that
    /// are not HTTP are denied.
    ByRequest(Vec<(Action, Condition)>),
}

/// Returns whether a field `JWT` asks for a token.
#[must_use]
pub fn requires_jwt(field: &Value) -> bool {
    match field {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(requires_jwt),
        _ => true,
    }
}

/// Returns the callers that intentions name, each once, with their decisions. `*` is the last one,
/// if it is named.
///
/// `needs_token` tells whether the entry of an intention requires a JWT. Tokens are not verified,
/// so whatever requires one is denied.
pub fn decisions<'a>(
    intentions: impl IntoIterator<Item = Intention<'a>>,
    needs_token: impl Fn(&Intention<'a>) -> bool,
) -> Vec<(&'a str, Decision)> {
    let mut callers: Vec<(&str, Decision)> = Vec::new();
    for intention in sorted(intentions) {
        // An intention of higher precedence, for this caller or for `*`, has decided already.
        let source = intention.source;
        let is_shadowed = callers
            .iter()
            .any(|(earlier, _)| *earlier == ANY || earlier.eq_ignore_ascii_case(&source.name));
        if is_shadowed {
            continue;
        }

        let decision = match source.permissions.as_slice() {
            _ if needs_token(&intention) => Decision::Every(Action::Deny),
            [] => Decision::Every(source.action.unwrap_or(Action::Deny)),
            permissions => Decision::ByRequest(by_request(permissions)),
        };
        callers.push((&source.name, decision));
    }
    callers
}

/// Compiles the `Permissions` of an L7 intention to the ordered rules by which a service allows or
/// denies each HTTP request of one caller. The first rule whose condition matches decides.
///
/// This fails closed: a permission that cannot be enforced never allows a request.
fn by_request(permissions: &[Permission]) -> Vec<(Action, Condition)> {
    let mut rules = Vec::new();

    // Some servers read `/public/..;/admin` or `/public%2F..%2Fadmin` as `/admin`. Such a hidden
    // dot segment could bypass any condition on the path, so the first rule denies it.
    let has_path_condition = permissions
        .iter()
        .any(|permission| permission.http.as_ref().and_then(path_of).is_some());
    if has_path_condition {
        rules.push((Action::Deny, hidden_dots()));
    }

    for permission in permissions {
        // Callboard does not verify JWTs, so a permission that requires one becomes a denial.
        let needs_token = permission.jwt.as_ref().is_some_and(requires_jwt);
        let action = if needs_token {
            Action::Deny
        } else {
            permission.action
        };

        match permission
            .http
            .as_ref()
            .and_then(|http| condition(http, action))
        {
            Some(condition) => rules.push((action, condition)),
            // There is no usable condition, for example because a regular expression is not
            // supported. A denial then applies to every request (an empty `All` is always true),
            // and a permission that allows is dropped.
            None if action == Action::Deny => rules.push((action, Condition::All(Vec::new()))),
            None => {}
        }
    }
    rules
}
