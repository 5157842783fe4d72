//! The intentions of a service: which callers may send which requests. Follows the registry, decides without asking it.
//!
//! The most specific intention for a caller applies. One with permissions decides by path, method and headers: the first
//! permission that matches counts. Where nothing matches, the registry's default policy does.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use callboard_proto::api::meta::DEFAULT_ACL_POLICY;
use callboard_proto::api::query::escape;
use callboard_proto::config_entry::{Action, HeaderMatch, HttpMatch, HttpPermission, Permission};
use callboard_proto::intention::{ANY, precedence};
use serde::Deserialize;
use tracing::warn;

use crate::error::{Error, chain};
use crate::registry::RegistryHandle;
use crate::route::{CallView, Matcher, RuleError, normalized};
use crate::watch::{BlockingQuery, QueryLoop, Update, WatchedValue, from_json, query_settings};

/// The live intentions of a service; clones share them. Created by [`super::Mesh::intentions`].
#[derive(Clone)]
pub struct Intentions {
    state: WatchedValue<State>,
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// An intention denies every request of the caller.
    Caller,
    /// A permission of the intention denies the request.
    Request,
    /// No intention allows it, and the registry's default policy is to deny.
    Default,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::Caller => "an intention denies the caller",
            Refusal::Request => "an intention denies the request",
            Refusal::Default => "no intention allows it",
        })
    }
}

#[derive(Debug, Default)]
struct State {
    rules: Option<Arc<Rules>>,
    error: Option<Arc<Error>>,
}

/// The intentions, the most specific first.
#[derive(Debug)]
struct Rules {
    callers: Vec<(String, Decision)>,
    default: Action,
}

#[derive(Debug)]
enum Decision {
    Every(Action),
    ByRequest(Vec<(Action, Matcher)>),
}

/// An intention in the registry's response.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Row {
    source_name: String,
    destination_name: String,
    action: String,
    permissions: Option<Vec<Permission>>,
}

impl Intentions {
    /// Waits until the intentions are known.
    pub(super) async fn start(registry: &RegistryHandle, service: &str) -> Result<Self, Error> {
        let path = format!("/v1/connect/intentions/match?by=destination&name={}", escape(service));
        let query = QueryLoop::new(registry, path, BlockingQuery::new(query_settings(registry)), |response| {
            let found: BTreeMap<String, Option<Vec<Row>>> = from_json(response)?;
            let default = match response.header(DEFAULT_ACL_POLICY) {
                Some("allow") => Action::Allow,
                _ => Action::Deny,
            };
            Ok(Some(Rules::new(found.into_values().flatten().flatten(), default)))
        });
        let mut state =
            WatchedValue::start(registry, query, State::default(), |old: &Arc<State>, update| match update {
                Update::Changed(Some(rules)) => Some(State { rules: Some(Arc::new(rules)), error: None }),
                Update::Changed(None) | Update::Unchanged => None,
                Update::Failed(error) => {
                    warn!(error = chain(&error), "could not read the intentions; keeping the previous ones");
                    Some(State { rules: old.rules.clone(), error: Some(Arc::new(error)) })
                }
            })?;
        let decided = |state: &State| state.rules.is_some() || state.error.as_ref().is_some_and(|e| e.is_refusal());
        // After the timeout, the state says what is missing.
        let _ = tokio::time::timeout(registry.api().request_timeout, state.wait_for(decided)).await;
        let current = state.current();
        if current.rules.is_some() {
            return Ok(Self { state });
        }
        let cause = current.error.as_ref().map_or_else(|| "no response in time".to_owned(), |error| chain(&**error));
        Err(Error::Answer { doing: format!("getting the intentions of service {service}"), source: cause.into() })
    }

    /// Decides about a request of a caller.
    ///
    /// # Errors
    /// The reason why it is refused.
    pub fn check(&self, caller: &str, call: &CallView<'_>) -> Result<(), Refusal> {
        // `start` has waited for the rules, and they are only replaced.
        self.state.current().rules.as_ref().map_or(Err(Refusal::Default), |rules| rules.check(caller, call))
    }
}

impl fmt::Debug for Intentions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Intentions").field(&self.state.current().rules).finish()
    }
}

impl Rules {
    fn new(rows: impl Iterator<Item = Row>, default: Action) -> Self {
        let mut rows: Vec<Row> = rows.collect();
        rows.sort_by_key(|row| std::cmp::Reverse(precedence(&row.source_name, &row.destination_name)));
        let decision = |row: Row| {
            let decision = match row.permissions {
                Some(permissions) if !permissions.is_empty() => {
                    Decision::ByRequest(permissions.iter().filter_map(compile).collect())
                }
                _ if row.action == "allow" => Decision::Every(Action::Allow),
                _ => Decision::Every(Action::Deny),
            };
            (row.source_name, decision)
        };
        Self { callers: rows.into_iter().map(decision).collect(), default }
    }

    fn check(&self, caller: &str, call: &CallView<'_>) -> Result<(), Refusal> {
        let covers = |pattern: &str| pattern == ANY || pattern.eq_ignore_ascii_case(caller);
        let decision = self.callers.iter().find(|(pattern, _)| covers(pattern)).map(|(_, decision)| decision);
        let (action, refusal) = match decision {
            None => (self.default, Refusal::Default),
            Some(Decision::Every(action)) => (*action, Refusal::Caller),
            Some(Decision::ByRequest(permissions)) => {
                let normal = normalized(call.uri);
                let call = CallView { uri: &normal, ..*call };
                match permissions.iter().find(|(_, matcher)| matcher.matches(&call)) {
                    Some((action, _)) => (*action, Refusal::Request),
                    None => (self.default, Refusal::Default),
                }
            }
        };
        if action == Action::Allow { Ok(()) } else { Err(refusal) }
    }
}

/// Compiles a permission. One that cannot be evaluated never allows a request: it is omitted, or denies all.
fn compile(permission: &Permission) -> Option<(Action, Matcher)> {
    let matcher = match &permission.jwt {
        None => matcher(permission.http.as_ref()).map_err(|error| error.to_string()),
        Some(_) => Err("tokens (JWT) are not verified".to_owned()),
    };
    match (matcher, permission.action) {
        (Ok(matcher), action) => Some((action, matcher)),
        (Err(reason), Action::Allow) => {
            warn!(reason, "permission of an intention cannot be evaluated; it allows nothing");
            None
        }
        (Err(reason), Action::Deny) => {
            warn!(reason, "permission of an intention cannot be evaluated; it denies every request");
            Some((Action::Deny, Matcher::default()))
        }
    }
}

fn matcher(http: Option<&HttpPermission>) -> Result<Matcher, RuleError> {
    let Some(http) = http else { return Ok(Matcher::default()) };
    let header = http.header.iter().cloned().map(|header| HeaderMatch {
        name: header.name,
        present: header.present,
        exact: header.exact,
        prefix: header.prefix,
        suffix: header.suffix,
        contains: header.contains,
        regex: header.regex,
        invert: header.invert,
        ignore_case: header.ignore_case,
    });
    Matcher::new(&HttpMatch {
        path_exact: http.path_exact.clone(),
        path_prefix: http.path_prefix.clone(),
        path_regex: http.path_regex.clone(),
        header: header.collect(),
        methods: http.methods.clone(),
        ..HttpMatch::default()
    })
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::{Value, json};

    use super::*;

    fn rules(rows: Value, default: Action) -> Rules {
        Rules::new(serde_json::from_value::<Vec<Row>>(rows).unwrap().into_iter(), default)
    }

    #[track_caller]
    fn check(rules: &Rules, caller: &str, request: http::request::Builder, expected: Result<(), Refusal>) {
        let request = request.body(()).unwrap();
        assert_eq!(rules.check(caller, &CallView::of(&request)), expected, "{caller} {request:?}");
    }

    #[test]
    fn the_most_specific_intention_counts_and_then_its_first_permission() {
        let rules = rules(
            json!([
                {"SourceName": "*", "DestinationName": "web", "Action": "deny"},
                {"SourceName": "shop", "DestinationName": "web", "Permissions": [
                    {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
                    {"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": ["GET"]}},
                    {"Action": "allow", "HTTP": {"Header": [{"Name": "x-role", "Exact": "editor"}]}}]},
                {"SourceName": "batch", "DestinationName": "*", "Action": "allow"},
            ]),
            Action::Allow,
        );
        check(&rules, "Shop", Request::get("/items"), Ok(()));
        check(&rules, "shop", Request::get("/admin/x"), Err(Refusal::Request));
        check(&rules, "shop", Request::post("/items").header("x-role", "editor"), Ok(()));
        check(&rules, "shop", Request::post("/items"), Ok(()));
        check(&rules, "other", Request::get("/items"), Err(Refusal::Caller));
        check(&rules, "batch", Request::get("/items"), Err(Refusal::Caller));
    }

    #[test]
    fn the_default_policy_decides_where_nothing_matches() {
        let row = json!([{"SourceName": "a", "DestinationName": "web",
            "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/a"}}]}]);
        for (default, expected) in [(Action::Allow, Ok(())), (Action::Deny, Err(Refusal::Default))] {
            let rules = rules(row.clone(), default);
            check(&rules, "a", Request::get("/a"), Ok(()));
            check(&rules, "a", Request::get("/b"), expected);
            check(&rules, "b", Request::get("/a"), expected);
        }
    }

    #[test]
    fn other_spellings_of_a_path_are_the_same_path() {
        let rules = rules(
            json!([{"SourceName": "a", "DestinationName": "web",
                "Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]}]),
            Action::Allow,
        );
        for path in
            ["/admin", "//admin", "/%61dmin", "/x/../admin/", "/x/%2e%2E/admin", "/./admin?x", "/%2561/../admin"]
        {
            check(&rules, "a", Request::get(path), Err(Refusal::Request));
        }
        for path in ["/", "/x/admin", "/admin/..", "/%", "/%zz/%C3%A9", "*"] {
            check(&rules, "a", Request::get(path), Ok(()));
        }
    }

    #[test]
    fn a_permission_that_cannot_be_evaluated_allows_nothing() {
        let row = |action: &str, more: Value| {
            let mut permission = json!({"Action": action, "HTTP": {"PathPrefix": "/"}});
            permission.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            json!([{"SourceName": "a", "DestinationName": "web", "Permissions": [permission]}])
        };
        for more in [json!({"JWT": {"Providers": []}}), json!({"HTTP": {"PathRegex": "("}})] {
            check(&rules(row("allow", more.clone()), Action::Deny), "a", Request::get("/"), Err(Refusal::Default));
            check(&rules(row("deny", more), Action::Allow), "a", Request::get("/"), Err(Refusal::Request));
        }
    }
}
