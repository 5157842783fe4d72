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
    let mut found: Vec<(&str, Decision)> = Vec::new();
    for intention in sorted(intentions) {
        let source = intention.source;
        if found
            .iter()
            .any(|(earlier, _)| *earlier == ANY || earlier.eq_ignore_ascii_case(&source.name))
        {
            continue;
        }
        let decision = match source.permissions.as_slice() {
            _ if needs_token(&intention) => Decision::Every(Action::Deny),
            [] => Decision::Every(source.action.unwrap_or(Action::Deny)),
            permissions => Decision::ByRequest(by_request(permissions)),
        };
        found.push((&source.name, decision));
    }
    found
}

fn by_request(permissions: &[Permission]) -> Vec<(Action, Condition)> {
    let names_path = permissions
        .iter()
        .any(|permission| permission.http.as_ref().and_then(path_of).is_some());
    let converted = permissions.iter().filter_map(|permission| {
        let action = if permission.jwt.as_ref().is_some_and(requires_jwt) {
            Action::Deny
        } else {
            permission.action
        };
        match permission
            .http
            .as_ref()
            .and_then(|http| condition(http, action))
        {
            Some(condition) => Some((action, condition)),
            // A permission that cannot be evaluated allows no request, or denies all.
            None => (action == Action::Deny).then_some((action, Condition::All(Vec::new()))),
        }
    });
    names_path
        .then(|| (Action::Deny, hidden_dots()))
        .into_iter()
        .chain(converted)
        .collect()
}
