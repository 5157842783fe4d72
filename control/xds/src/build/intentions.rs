//! The callers that a proxy accepts: intentions as the rules of Envoy's RBAC filters.
//!
//! A filter has one action. It lists the calls for which intentions differ from the default: those to allow where the
//! default is to deny, and the reverse. An intention decides only where no earlier one does, so its policy excludes the
//! callers and the requests of those before it.

use std::collections::BTreeMap;

use callboard_proto::config_entry::{Action, HeaderMatch, HeaderPermission, HttpPermission, Permission};
use callboard_proto::intention::{ANY, Intention};

use super::routes::header;
use crate::message::{
    Authenticated, HeaderMatcher, PathMatcher, PermissionSet, PrincipalSet, RbacPermission, RbacPolicy, RbacPrincipal,
    RbacRules, StringMatcher,
};

/// The rules from the intentions of one destination, sorted by precedence. `id` returns the SPIFFE id of a service.
pub(super) fn rules(intentions: &[Intention<'_>], default: Action, id: &dyn Fn(&str) -> String) -> RbacRules {
    let action = if default == Action::Deny { RbacRules::ALLOW } else { RbacRules::DENY };
    let mut policies = BTreeMap::new();
    let mut decided: Vec<&str> = Vec::new();
    for (place, intention) in intentions.iter().enumerate() {
        let source = intention.source.name.as_str();
        if decided.iter().any(|earlier| earlier.eq_ignore_ascii_case(source)) {
            continue;
        }
        let permissions = match intention.source.action {
            Some(action) if action == default => Vec::new(),
            Some(_) => vec![RbacPermission { any: Some(true), ..RbacPermission::default() }],
            None => by_request(&intention.source.permissions, default),
        };
        if !permissions.is_empty() {
            let principals = vec![caller(source, &decided, id)];
            policies.insert(format!("intention-{place:04}"), RbacPolicy { permissions, principals });
        }
        if source == ANY {
            break;
        }
        decided.push(source);
    }
    RbacRules { action, policies }
}

/// Matches a caller. `*` matches every caller that no earlier intention names.
fn caller(source: &str, decided: &[&str], id: &dyn Fn(&str) -> String) -> RbacPrincipal {
    let named = |name: Option<&str>| {
        let name = name.map(|name| StringMatcher { exact: Some(id(name)), ignore_case: true, ..Default::default() });
        RbacPrincipal { authenticated: Some(Authenticated { principal_name: name }), ..RbacPrincipal::default() }
    };
    if source != ANY {
        return named(Some(source));
    }
    let others =
        decided.iter().map(|name| RbacPrincipal { not_id: Some(Box::new(named(Some(name)))), ..Default::default() });
    let ids = std::iter::once(named(None)).chain(others).collect();
    RbacPrincipal { and_ids: Some(PrincipalSet { ids }), ..RbacPrincipal::default() }
}

/// The requests for which permissions differ from the default. The first match applies.
fn by_request(permissions: &[Permission], default: Action) -> Vec<RbacPermission> {
    let mut earlier: Vec<RbacPermission> = Vec::new();
    let mut found = Vec::new();
    for permission in permissions {
        let condition = permission.http.as_ref().map_or_else(every_request, condition);
        if permission.action != default {
            let not = earlier
                .iter()
                .map(|one| RbacPermission { not_rule: Some(Box::new(one.clone())), ..RbacPermission::default() });
            found.push(all(std::iter::once(condition.clone()).chain(not).collect()));
        }
        earlier.push(condition);
    }
    found
}

fn every_request() -> RbacPermission {
    RbacPermission { any: Some(true), ..RbacPermission::default() }
}

fn all(rules: Vec<RbacPermission>) -> RbacPermission {
    RbacPermission { and_rules: Some(PermissionSet { rules }), ..RbacPermission::default() }
}

fn condition(http: &HttpPermission) -> RbacPermission {
    let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let path = StringMatcher {
        exact: given(&http.path_exact),
        prefix: given(&http.path_prefix),
        safe_regex: given(&http.path_regex).map(|regex| regex.as_str().into()),
        ..StringMatcher::default()
    };
    let mut rules = Vec::new();
    if path != StringMatcher::default() {
        rules.push(RbacPermission { url_path: Some(PathMatcher { path: Some(path) }), ..RbacPermission::default() });
    }
    if !http.methods.is_empty() {
        let one_of = StringMatcher { safe_regex: Some(http.methods.join("|").as_str().into()), ..Default::default() };
        let method =
            HeaderMatcher { name: ":method".to_owned(), string_match: Some(one_of), ..HeaderMatcher::default() };
        rules.push(RbacPermission { header: Some(method), ..RbacPermission::default() });
    }
    let headers = http.header.iter().map(|given| header(&as_match(given)));
    rules.extend(headers.map(|header| RbacPermission { header: Some(header), ..RbacPermission::default() }));
    if rules.is_empty() { every_request() } else { all(rules) }
}

/// Conditions of permissions and of routes have the same fields.
fn as_match(given: &HeaderPermission) -> HeaderMatch {
    let HeaderPermission { name, present, exact, prefix, suffix, contains, regex, ignore_case, invert } = given.clone();
    HeaderMatch { name, present, exact, prefix, suffix, contains, regex, invert, ignore_case }
}

#[cfg(test)]
mod tests {
    use callboard_proto::config_entry::{ServiceIntentions, SourceIntention};
    use callboard_proto::intention::{decide, sorted};
    use proptest::prelude::*;

    use super::*;

    /// Evaluates the rules as Envoy does, for callers without requests.
    fn accepts(rules: &RbacRules, source: &str) -> bool {
        fn is_caller(principal: &RbacPrincipal, source: &str) -> bool {
            match principal {
                RbacPrincipal { and_ids: Some(all), .. } => all.ids.iter().all(|one| is_caller(one, source)),
                RbacPrincipal { not_id: Some(one), .. } => !is_caller(one, source),
                RbacPrincipal { authenticated: Some(one), .. } => {
                    one.principal_name.as_ref().is_none_or(|name| name.exact.as_deref() == Some(source))
                }
                _ => false,
            }
        }
        let matches = rules.policies.values().any(|policy| policy.principals.iter().any(|one| is_caller(one, source)));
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
            .prop_map(move |entries| entries.into_iter().map(|(name, sources)| entry(name, sources)).collect())
    }

    proptest! {
        #[test]
        fn envoy_decides_as_this_node(entries in entries(), open in any::<bool>()) {
            let default = if open { Action::Allow } else { Action::Deny };
            let rules = rules(&sorted(Intention::all(&entries)), default, &str::to_owned);
            for source in ["a", "b", "c", "d"] {
                let expected = decide(Intention::all(&entries), source, "web", default).is_allowed();
                prop_assert_eq!(accepts(&rules, source), expected, "{} in {:?}", source, rules);
            }
        }
    }
}
