//! Evaluates the conditions of [`callboard_proto::enforce`] for a caller and its request. Pure.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use callboard_proto::config_entry::{Action, Permission, SourceIntention};
use callboard_proto::enforce::{
    Comparison, Condition, Decision, Part, decisions, normal_path, requires_jwt,
};
use callboard_proto::intention::{ANY, Intention};
use http::HeaderValue;
use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;

use crate::route::CallView;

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
    /// The intention has permissions for HTTP requests, and the connection is not read as HTTP.
    NotHttp,
    /// The path or the name of a header has a form that the mesh does not accept. The status for it
    /// is 400.
    Malformed,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::Caller => "an intention denies the caller",
            Refusal::Request => "an intention denies the request",
            Refusal::Default => "no intention allows it",
            Refusal::NotHttp => "its intention has permissions, which need HTTP",
            Refusal::Malformed => {
                "the mesh does not accept the form of the path, or of the name of a header"
            }
        })
    }
}

impl std::error::Error for Refusal {}

/// An intention in the registry's response, and in the cache.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Row {
    source_name: String,
    #[serde(rename = "SourceNS")]
    source_namespace: String,
    source_partition: String,
    source_peer: String,
    destination_name: String,
    action: String,
    permissions: Option<Vec<Permission>>,
    #[serde(rename = "JWT")]
    jwt: Value,
}

impl Row {
    /// Consul also lists intentions for services of the same name in other clusters and namespaces.
    fn is_local(&self) -> bool {
        let is_default = |name: &str| matches!(name, "" | "default" | ANY);
        self.source_peer.is_empty()
            && is_default(&self.source_namespace)
            && is_default(&self.source_partition)
    }

    pub(super) fn covers_every_caller(&self) -> bool {
        self.is_local() && self.source_name == ANY
    }

    fn source(&self) -> SourceIntention {
        let permissions = self.permissions.clone().unwrap_or_default();
        if permissions
            .iter()
            .filter_map(|permission| permission.jwt.as_ref())
            .chain([&self.jwt])
            .any(requires_jwt)
        {
            warn!(
                caller = self.source_name,
                "an intention requires a JWT, which is not verified; denying what it covers"
            );
        }
        let action = Some(if self.action == "allow" {
            Action::Allow
        } else {
            Action::Deny
        });
        SourceIntention {
            name: self.source_name.clone(),
            action,
            permissions,
            ..SourceIntention::default()
        }
    }
}

/// The decisions for the callers of one service.
#[derive(Debug)]
pub(super) struct Verdicts {
    callers: Vec<(String, Decision)>,
    default: Action,
    /// Every pattern in the conditions.
    patterns: HashMap<String, Regex>,
}

impl Verdicts {
    pub(super) fn new(rows: &[Row], default: Action) -> Self {
        let sources: Vec<_> = rows
            .iter()
            .filter(|row| row.is_local())
            .map(|row| (row, row.source()))
            .collect();
        let intentions = sources.iter().map(|(row, source)| Intention {
            destination: &row.destination_name,
            source,
        });
        let with_token: Vec<_> = rows
            .iter()
            .filter(|row| requires_jwt(&row.jwt))
            .map(|row| &*row.destination_name)
            .collect();
        let mut verdicts = Self {
            callers: Vec::new(),
            default,
            patterns: HashMap::new(),
        };
        for (caller, mut decision) in decisions(intentions, |intention| {
            with_token.contains(&intention.destination)
        }) {
            if let Decision::ByRequest(permissions) = &decision
                && let Err(error) = permissions
                    .iter()
                    .try_for_each(|(_, condition)| verdicts.compile(condition))
            {
                warn!(
                    caller,
                    %error,
                    "could not compile a pattern of an intention; denying the caller"
                );
                decision = Decision::Every(Action::Deny);
            }
            verdicts.callers.push((caller.to_owned(), decision));
        }
        verdicts
    }

    fn compile(&mut self, condition: &Condition) -> Result<(), regex::Error> {
        match condition {
            Condition::All(some) | Condition::Any(some) => {
                some.iter().try_for_each(|one| self.compile(one))?
            }
            Condition::Not(one) => self.compile(one)?,
            Condition::Text {
                comparison: Comparison::Regex,
                text,
                ..
            } if !self.patterns.contains_key(text) => {
                self.patterns.insert(
                    text.clone(),
                    RegexBuilder::new(&format!("^(?:{text})$"))
                        .unicode(false)
                        .build()?,
                );
            }
            Condition::Text { .. } | Condition::Present(_) => {}
        }
        Ok(())
    }

    /// Decides about a request, or without one about a connection.
    pub(super) fn check(&self, caller: &str, call: Option<&CallView<'_>>) -> Result<(), Refusal> {
        let covers = |pattern: &str| pattern == ANY || pattern.eq_ignore_ascii_case(caller);
        let decided = match self.callers.iter().find(|(pattern, _)| covers(pattern)) {
            None => None,
            Some((_, Decision::Every(action))) => Some((*action, Refusal::Caller)),
            Some((_, Decision::ByRequest(permissions))) => {
                let call = call.ok_or(Refusal::NotHttp)?;
                let path = normal_path(call.uri.path(), false);
                let first = permissions
                    .iter()
                    .find(|(_, condition)| self.holds(condition, call, &path));
                first.map(|(action, _)| (*action, Refusal::Request))
            }
        };
        match decided.unwrap_or((self.default, Refusal::Default)) {
            (Action::Allow, _) => Ok(()),
            (Action::Deny, refusal) => Err(refusal),
        }
    }

    fn holds(&self, condition: &Condition, call: &CallView<'_>, path: &str) -> bool {
        match condition {
            Condition::All(some) => some.iter().all(|one| self.holds(one, call, path)),
            Condition::Any(some) => some.iter().any(|one| self.holds(one, call, path)),
            Condition::Not(one) => !self.holds(one, call, path),
            Condition::Present(name) => header(call, name).is_some(),
            Condition::Text {
                part,
                comparison,
                text,
                ignore_case,
            } => {
                let value = match part {
                    Part::Path => Some(path.as_bytes().into()),
                    Part::Header(name) => header(call, name),
                };
                let Some(value) = value else { return false };
                let same = |part: &[u8]| {
                    part == text.as_bytes()
                        || (*ignore_case && part.eq_ignore_ascii_case(text.as_bytes()))
                };
                let mut parts = value.windows(text.len().max(1));
                match comparison {
                    Comparison::Exact => same(&value),
                    Comparison::Prefix => parts.next().is_some_and(same),
                    Comparison::Suffix => parts.next_back().is_some_and(same),
                    Comparison::Contains => parts.any(same),
                    Comparison::Regex => self.patterns[text].is_match(&value),
                }
            }
        }
    }
}

/// Returns the values of a header as one list (RFC 9110 section 5.3).
fn header<'a>(call: &CallView<'a>, name: &str) -> Option<Cow<'a, [u8]>> {
    let text = |text: &'a str| Cow::Borrowed(text.as_bytes());
    match name {
        ":method" => Some(text(call.method.as_str())),
        ":path" => call
            .uri
            .path_and_query()
            .map(|target| text(target.as_str())),
        ":authority" => call
            .uri
            .authority()
            .map(|host| text(host.as_str()))
            .or_else(|| header(call, "host")),
        _ => {
            let values: Vec<&[u8]> = call
                .headers
                .get_all(name)
                .iter()
                .map(HeaderValue::as_bytes)
                .collect();
            (!values.is_empty()).then(|| values.join(&b',').into())
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::json;

    use super::*;

    fn check(row: Value, default: Action) -> Result<(), Refusal> {
        let verdicts = Verdicts::new(&[serde_json::from_value(row).unwrap()], default);
        verdicts.check("a", Some(&CallView::of(&Request::new(()))))
    }

    #[test]
    fn a_permission_that_cannot_be_evaluated_allows_nothing() {
        let row = |action: &str| json!({"SourceName": "a", "Permissions": [{"Action": action, "HTTP": {"PathRegex": "("}}]});
        assert_eq!(check(row("allow"), Action::Deny), Err(Refusal::Default));
        assert_eq!(check(row("deny"), Action::Allow), Err(Refusal::Request));
    }

    #[test]
    fn an_intention_for_a_namesake_elsewhere_does_not_apply() {
        for field in ["SourcePeer", "SourceNS", "SourcePartition"] {
            assert_eq!(
                check(
                    json!({"SourceName": "a", "Action": "allow", field: "x"}),
                    Action::Deny
                ),
                Err(Refusal::Default)
            );
            assert_eq!(
                check(
                    json!({"SourceName": "a", "Action": "allow", field: ""}),
                    Action::Deny
                ),
                Ok(())
            );
        }
    }
}
