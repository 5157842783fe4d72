//! The callers that a proxy accepts: intentions as the rules of Envoy's RBAC filters.
//!
//! A filter has one action. It lists the calls for which intentions differ from the default: those
//! to allow where the default is to deny, and the reverse. An intention decides only where no
//! earlier one does, so its policy excludes the callers and the requests of those before it.

use std::collections::BTreeMap;

use callboard_proto::config_entry::Action;
use callboard_proto::enforce::{Comparison, Condition, Decision, Part};
use callboard_proto::intention::ANY;

use super::tls::id_matcher;
use crate::message::{
    Authenticated, HeaderMatcher, PathMatcher, PermissionSet, PrincipalSet, RbacPermission,
    RbacPolicy, RbacPrincipal, RbacRules, StringMatcher,
};

/// The rules for the callers of one destination. `id` returns the SPIFFE id of a service.
pub(super) fn rules(
    callers: &[(&str, Decision)],
    default: Action,
    id: &dyn Fn(&str) -> String,
) -> RbacRules {
    let action = if default == Action::Deny {
        RbacRules::ALLOW
    } else {
        RbacRules::DENY
    };

    // An intention with the default action needs no policy.
    let names: Vec<&str> = callers.iter().map(|(name, _)| *name).collect();
    let mut policies = BTreeMap::new();
    for (place, (name, decision)) in callers.iter().enumerate() {
        let differing = match decision {
            Decision::Every(action) => (*action != default).then(|| Condition::All(Vec::new())),
            Decision::ByRequest(permissions) => by_request(permissions, default),
        };
        if let Some(condition) = differing {
            let policy = RbacPolicy {
                permissions: vec![translate(&condition)],
                principals: vec![caller(name, &names[..place], id)],
            };
            policies.insert(format!("intention-{place:04}"), policy);
        }
    }
    RbacRules { action, policies }
}

/// Matches a caller. `*` matches every caller that no earlier intention names.
fn caller(source: &str, decided: &[&str], id: &dyn Fn(&str) -> String) -> RbacPrincipal {
    let named = |name: Option<&str>| {
        let name = name.map(|name| id_matcher(id(name)));
        RbacPrincipal {
            authenticated: Some(Authenticated {
                principal_name: name,
            }),
            ..RbacPrincipal::default()
        }
    };

    if source != ANY {
        return named(Some(source));
    }
    let others = decided.iter().map(|name| RbacPrincipal {
        not_id: Some(Box::new(named(Some(name)))),
        ..Default::default()
    });
    let ids = std::iter::once(named(None)).chain(others).collect();
    RbacPrincipal {
        and_ids: Some(PrincipalSet { ids }),
        ..RbacPrincipal::default()
    }
}

/// The requests whose first matching permission differs from the default. Halving the list keeps
/// the result small and shallow.
fn by_request(permissions: &[(Action, Condition)], default: Action) -> Option<Condition> {
    if permissions.len() < 2 {
        return permissions
            .first()
            .filter(|(action, _)| *action != default)
            .map(|(_, condition)| condition.clone());
    }
    let (earlier, later) = permissions.split_at(permissions.len() / 2);
    let later = by_request(later, default).map(|later| {
        let same = earlier.iter().filter(|(action, _)| *action == default);
        Condition::All(
            same.map(|(_, condition)| Condition::Not(Box::new(condition.clone())))
                .chain([later])
                .collect(),
        )
    });
    by_request(earlier, default)
        .into_iter()
        .chain(later)
        .reduce(|earlier, later| Condition::Any(vec![earlier, later]))
}

/// Translates an intention's condition on HTTP requests into a permission of Envoy's RBAC filter.
fn translate(condition: &Condition) -> RbacPermission {
    let set = |conditions: &[Condition]| {
        Some(PermissionSet {
            rules: conditions.iter().map(translate).collect(),
        })
    };
    let header = |name: &str| HeaderMatcher {
        name: name.to_owned(),
        ..HeaderMatcher::default()
    };

    // The message is a `oneof`: exactly one of its fields is set.
    let mut rule = RbacPermission::default();
    match condition {
        // Envoy refuses an empty set of rules.
        Condition::All(all) if all.is_empty() => rule.any = Some(true),
        Condition::All(all) => rule.and_rules = set(all),
        Condition::Any(any) => rule.or_rules = set(any),
        Condition::Not(one) => rule.not_rule = Some(Box::new(translate(one))),
        Condition::Present(name) => {
            rule.header = Some(HeaderMatcher {
                present_match: Some(true),
                ..header(name)
            });
        }
        Condition::Text {
            part,
            comparison,
            text,
            ignore_case,
        } => {
            let matcher = Some(string_matcher(comparison, text, *ignore_case));
            match part {
                Part::Path => rule.url_path = Some(PathMatcher { path: matcher }),
                Part::Header(name) => {
                    rule.header = Some(HeaderMatcher {
                        string_match: matcher,
                        ..header(name)
                    });
                }
            }
        }
    }
    rule
}

fn string_matcher(comparison: &Comparison, text: &str, ignore_case: bool) -> StringMatcher {
    let mut matcher = StringMatcher {
        ignore_case,
        ..StringMatcher::default()
    };
    match comparison {
        Comparison::Exact => matcher.exact = Some(text.to_owned()),
        Comparison::Prefix => matcher.prefix = Some(text.to_owned()),
        Comparison::Suffix => matcher.suffix = Some(text.to_owned()),
        Comparison::Contains => matcher.contains = Some(text.to_owned()),
        Comparison::Regex => matcher.safe_regex = Some(text.into()),
    }
    matcher
}

#[cfg(test)]
mod tests {
    use callboard_proto::config_entry::{ServiceIntentions, SourceIntention};
    use callboard_proto::enforce::decisions;
    use callboard_proto::intention::{Intention, decide};
    use proptest::prelude::*;

    use super::*;

    /// Evaluates the rules as Envoy does, for callers without requests.
    fn accepts(rules: &RbacRules, source: &str) -> bool {
        fn is_caller(principal: &RbacPrincipal, source: &str) -> bool {
            match principal {
                RbacPrincipal {
                    and_ids: Some(all), ..
                } => all.ids.iter().all(|one| is_caller(one, source)),
                RbacPrincipal {
                    not_id: Some(one), ..
                } => !is_caller(one, source),
                RbacPrincipal {
                    authenticated: Some(one),
                    ..
                } => one
                    .principal_name
                    .as_ref()
                    .is_none_or(|name| name.exact.as_deref() == Some(source)),
                _ => false,
            }
        }
        let matches = rules
            .policies
            .values()
            .any(|policy| policy.principals.iter().any(|one| is_caller(one, source)));
        matches == (rules.action == RbacRules::ALLOW)
    }

    fn entries() -> impl Strategy<Value = Vec<ServiceIntentions>> {
        let name = || proptest::sample::select(vec!["a", "b", "c", "*"]);
        let sources = proptest::collection::btree_map(name(), any::<bool>(), 0..4);
        let entry = |name: &str, sources: BTreeMap<&str, bool>| ServiceIntentions {
            name: name.to_owned(),
            sources: sources
                .into_iter()
                .map(|(source, allow)| SourceIntention {
                    name: source.to_owned(),
                    action: Some(if allow { Action::Allow } else { Action::Deny }),
                    ..SourceIntention::default()
                })
                .collect(),
            ..ServiceIntentions::default()
        };
        proptest::collection::btree_map(proptest::sample::select(vec!["web", "*"]), sources, 0..3)
            .prop_map(move |entries| {
                entries
                    .into_iter()
                    .map(|(name, sources)| entry(name, sources))
                    .collect()
            })
    }

    proptest! {
        #[test]
        fn envoy_decides_as_this_node(entries in entries(), open in any::<bool>()) {
            let default = if open { Action::Allow } else { Action::Deny };
            let rules = rules(&decisions(Intention::all(&entries), |_| false), default, &str::to_owned);
            for source in ["a", "b", "c", "d"] {
                let expected = decide(Intention::all(&entries), source, "web", default).is_allowed();
                prop_assert_eq!(accepts(&rules, source), expected, "{} in {:?}", source, rules);
            }
        }
    }
}
