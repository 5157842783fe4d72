//! Authorizes a caller and its request, like Envoy's RBAC filter, by evaluating the conditions of
//! [`callboard_proto::enforce`]. Pure.

use std::borrow::Cow;
use std::fmt;

use callboard_proto::config_entry::{Action, Permission, SourceIntention};
use callboard_proto::enforce::{Decision, decisions, normal_path, requires_jwt};
use callboard_proto::intention::{ANY, Intention};
use callboard_proto::json::null_as_empty;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;

use super::call_view::CallView;
use super::conditions::Evaluator;

/// A caller that no intention names.
pub(crate) const UNNAMED_CALLER: &str = "callboard-unnamed-caller";

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(
    not(feature = "tls"),
    allow(dead_code, unreachable_pub, reason = "only the mesh exports it")
)]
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

/// What decisions depend on: the content of a cache file.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Listing {
    #[serde(deserialize_with = "null_as_empty")]
    pub(crate) rows: Vec<IntentionRow>,
    pub(crate) default: Action,
}

/// An intention in the registry's response, and in the cache.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct IntentionRow {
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

impl IntentionRow {
    /// Consul also lists intentions for services of the same name in other clusters and namespaces.
    pub(crate) fn is_local(&self) -> bool {
        let is_default = |name: &str| matches!(name, "" | "default" | ANY);
        self.source_peer.is_empty()
            && is_default(&self.source_namespace)
            && is_default(&self.source_partition)
    }

    pub(crate) fn destination(&self) -> &str {
        &self.destination_name
    }

    #[cfg(feature = "tls")]
    pub(crate) fn covers_every_caller(&self) -> bool {
        self.is_local() && self.source_name == ANY
    }

    /// Converts the row into the form of a config entry, and warns if it requires a JWT.
    fn to_source(&self) -> SourceIntention {
        let permissions = self.permissions.clone().unwrap_or_default();

        let needs_jwt = permissions
            .iter()
            .filter_map(|permission| permission.jwt.as_ref())
            .chain([&self.jwt])
            .any(requires_jwt);
        if needs_jwt {
            warn!(
                caller = self.source_name,
                "an intention requires a JWT, which is not verified; denying what it covers"
            );
        }

        // An unknown action denies.
        let action = if self.action == "allow" {
            Action::Allow
        } else {
            Action::Deny
        };
        SourceIntention {
            name: self.source_name.clone(),
            action: Some(action),
            permissions,
            ..SourceIntention::default()
        }
    }
}

/// The decisions for the callers of one service.
#[derive(Debug)]
pub(crate) struct RbacPolicy {
    /// In the order of precedence, so `*` is the last.
    callers: Vec<(String, Decision)>,
    default: Action,
    evaluator: Evaluator,
}

impl RbacPolicy {
    /// Compiles the intentions of a service into one decision for each caller, by which requests
    /// are then authorized. `listed` has the intentions as the registry returns them. `default`
    /// applies where none of them decides.
    pub(crate) fn new(listed: &[IntentionRow], default: Action) -> Self {
        // Intentions for callers of other peers, partitions or namespaces are ignored.
        let sources: Vec<_> = listed
            .iter()
            .filter(|row| row.is_local())
            .map(|row| (row, row.to_source()))
            .collect();
        let intentions = sources.iter().map(|(row, source)| Intention {
            destination: &row.destination_name,
            source,
        });

        // JWTs are not verified here, so what requires one is denied. The requirement belongs to a
        // whole `service-intentions` entry, and so covers all intentions with that destination.
        let jwt_destinations: Vec<_> = listed
            .iter()
            .filter(|row| requires_jwt(&row.jwt))
            .map(|row| &*row.destination_name)
            .collect();
        let decisions = decisions(intentions, |intention| {
            jwt_destinations.contains(&intention.destination)
        });

        let mut policy = Self {
            callers: Vec::new(),
            default,
            evaluator: Evaluator::default(),
        };
        for (caller, mut decision) in decisions {
            // Fail closed: a permission with an invalid regular expression may be one that denies,
            // so deny all requests of this caller.
            if let Err(error) = policy.compile_patterns(&decision) {
                warn!(
                    caller,
                    %error,
                    "could not compile a pattern of an intention; denying the caller"
                );
                decision = Decision::Every(Action::Deny);
            }
            policy.callers.push((caller.to_owned(), decision));
        }
        policy
    }

    fn compile_patterns(&mut self, decision: &Decision) -> Result<(), regex::Error> {
        if let Decision::ByRequest(permissions) = decision {
            for (_, condition) in permissions {
                self.evaluator.compile(condition)?;
            }
        }
        Ok(())
    }

    /// Authorizes a request, or a whole connection if `call` is none.
    pub(crate) fn check(&self, caller: &str, call: Option<&CallView<'_>>) -> Result<(), Refusal> {
        // `Intentions::check` may pass a request whose path is not normalized yet.
        self.decide(caller, call, |path| normal_path(path, false))
    }

    /// Returns whether a request is allowed whether or not its server decodes the path.
    #[cfg(any(test, feature = "tls"))]
    pub(crate) fn allows_as_spelled(&self, caller: &str, call: &CallView<'_>) -> bool {
        let undecoded = self.decide(caller, Some(call), |path| path.into());
        undecoded.is_ok() && self.check(caller, Some(call)).is_ok()
    }

    fn decide(
        &self,
        caller: &str,
        call: Option<&CallView<'_>>,
        read_path: fn(&str) -> Cow<'_, str>,
    ) -> Result<(), Refusal> {
        let intention = self
            .callers
            .iter()
            .find(|(name, _)| name == ANY || name.eq_ignore_ascii_case(caller));
        let permissions = match intention {
            None => return enforce(self.default, Refusal::Default),
            Some((_, Decision::Every(action))) => return enforce(*action, Refusal::Caller),
            Some((_, Decision::ByRequest(permissions))) => permissions,
        };

        let call = call.ok_or(Refusal::NotHttp)?;
        let path = read_path(call.uri.path());

        // The first matching permission decides. Without one the default applies, and not an
        // intention of lower precedence.
        for (action, condition) in permissions {
            if self.evaluator.holds(condition, call, &path) {
                return enforce(*action, Refusal::Request);
            }
        }
        enforce(self.default, Refusal::Default)
    }
}

/// Returns `refusal` if the action denies.
fn enforce(action: Action, refusal: Refusal) -> Result<(), Refusal> {
    match action {
        Action::Allow => Ok(()),
        Action::Deny => Err(refusal),
    }
}

#[cfg(test)]
mod reading_tests;

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::json;

    use super::*;

    fn check(row: Value, default: Action) -> Result<(), Refusal> {
        let policy = RbacPolicy::new(&[serde_json::from_value(row).unwrap()], default);
        policy.check("a", Some(&CallView::of(&Request::new(()))))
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
