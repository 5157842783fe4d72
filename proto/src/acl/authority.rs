//! The combined rules of all policies of a caller, and the decision whether they allow an action.
//!
//! An exact label takes precedence over a prefix, a longer prefix over a shorter one. On the same
//! label `deny` takes precedence over `write`, `write` over `list`, `list` over `read`. Intentions
//! follow their own rule; without one they may be read with the service. Without any matching rule
//! the fallback applies.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::resource::{Level, Resource};
use super::rules::{Grant, Label, RuleSet};

/// The decision when no rule matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Fallback {
    /// Everything except access control itself is allowed.
    #[default]
    Allow,
    /// Nothing is allowed.
    Deny,
}

impl Fallback {
    /// The name in settings and headers.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Fallback::Allow => "allow",
            Fallback::Deny => "deny",
        }
    }
}

/// The rules of a caller, prepared for evaluation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Authority {
    tables: BTreeMap<Resource, Table>,
    fallback: Fallback,
}

/// The grants for one kind of resource.
#[derive(Debug, Clone, Default, PartialEq)]
struct Table {
    exact: BTreeMap<Box<str>, Grant>,
    prefixes: BTreeMap<Box<str>, Grant>,
    /// The lengths of the prefixes. A search for the longest prefix tries only these.
    lengths: BTreeSet<usize>,
}

impl Authority {
    /// Combines policies.
    #[must_use]
    pub fn of<'a>(
        policies: impl IntoIterator<Item = &'a RuleSet>,
        fallback: Fallback,
    ) -> Authority {
        let mut authority = Authority {
            tables: BTreeMap::new(),
            fallback,
        };
        for rule in policies.into_iter().flat_map(RuleSet::iter) {
            authority.add(rule.resource, &rule.label, rule.grant);
        }
        authority.derive_intentions();
        authority
    }

    fn add(&mut self, resource: Resource, label: &Label, grant: Grant) {
        let table = self.tables.entry(resource).or_default();
        let (names, name) = match label {
            Label::Exact(name) => (&mut table.exact, name),
            Label::Prefix(prefix) => {
                table.lengths.insert(prefix.len());
                (&mut table.prefixes, prefix)
            }
        };

        let combined = names.entry(folded(resource, name).into()).or_insert(grant);
        *combined = combined.over(grant);
    }

    /// Without a rule of their own, a service's intentions may be read with the service but not
    /// written.
    fn derive_intentions(&mut self) {
        let Some(services) = self.tables.get(&Resource::Service).cloned() else {
            return;
        };

        // `Deny` is the lowest grant, so it stays; all others become `Read`.
        let intentions = self.tables.entry(Resource::Intention).or_default();
        for (name, grant) in services.exact {
            intentions
                .exact
                .entry(name)
                .or_insert(grant.min(Grant::Read));
        }
        for (prefix, grant) in services.prefixes {
            intentions.lengths.insert(prefix.len());
            intentions
                .prefixes
                .entry(prefix)
                .or_insert(grant.min(Grant::Read));
        }
    }

    /// Returns whether an action on a named resource is allowed; the name is empty for resources
    /// without names.
    #[must_use]
    pub fn allows(&self, resource: Resource, name: &str, level: Level) -> bool {
        let mut grant = self.grant(resource, name);
        // Operator rights include the mesh and peerings, unless those have rules of their own.
        if grant.is_none() && matches!(resource, Resource::Mesh | Resource::Peering) {
            grant = self.grant(Resource::Operator, "");
        }
        // A token that manages access could give itself the right to the site.
        if grant.is_none() && resource == Resource::Site {
            grant = self.grant(Resource::Acl, "");
        }
        self.decide(resource, grant, level)
    }

    /// Returns whether the rule that applies to a resource is one for a prefix of its name.
    #[must_use]
    pub fn is_by_prefix(&self, resource: Resource, name: &str) -> bool {
        let name = folded(resource, name);
        self.tables.get(&resource).is_some_and(|table| {
            !table.exact.contains_key(&*name) && table.longest_prefix(&name).is_some()
        })
    }

    /// Returns whether the action is allowed on every possible name with a prefix.
    #[must_use]
    pub fn allows_all_under(&self, resource: Resource, prefix: &str, level: Level) -> bool {
        let Some(table) = self.tables.get(&resource) else {
            return self.allows_by_default(resource);
        };
        let prefix = folded(resource, prefix);

        // The rule on the prefix itself, or on a shorter one, applies to names without their own.
        if !self.decide(resource, table.longest_prefix(&prefix), level) {
            return false;
        }

        // Every more specific rule must allow the action, too.
        [&table.exact, &table.prefixes]
            .into_iter()
            .flat_map(|names| under(names, &prefix))
            .all(|grant| reaches(grant, level))
    }

    /// Returns whether the action is allowed on at least one name.
    #[must_use]
    pub fn allows_any(&self, resource: Resource, level: Level) -> bool {
        let granted = self.tables.get(&resource).is_some_and(|table| {
            table
                .exact
                .values()
                .chain(table.prefixes.values())
                .any(|grant| reaches(*grant, level))
        });
        granted || self.allows(resource, "", level)
    }

    /// Returns the grant of the rule that applies to a name, if any does.
    fn grant(&self, resource: Resource, name: &str) -> Option<Grant> {
        self.tables.get(&resource)?.grant(&folded(resource, name))
    }

    /// Decides by a grant or, without one, by the fallback.
    fn decide(&self, resource: Resource, grant: Option<Grant>, level: Level) -> bool {
        match grant {
            Some(grant) => reaches(grant, level),
            None => self.allows_by_default(resource),
        }
    }

    fn allows_by_default(&self, resource: Resource) -> bool {
        self.fallback == Fallback::Allow && !matches!(resource, Resource::Acl | Resource::Site)
    }

    /// A canonical text: equal for equal rights, different for different ones.
    #[must_use]
    pub fn canonical(&self) -> String {
        let mut text = format!("{}\n", self.fallback.as_str());
        for (resource, table) in &self.tables {
            for (kind, names) in [("", &table.exact), ("_prefix", &table.prefixes)] {
                for (name, grant) in names {
                    _ = writeln!(text, "{resource}{kind} {name:?} {}", grant.as_str());
                }
            }
        }
        text
    }
}

impl Table {
    fn grant(&self, name: &str) -> Option<Grant> {
        self.exact
            .get(name)
            .copied()
            .or_else(|| self.longest_prefix(name))
    }

    fn longest_prefix(&self, name: &str) -> Option<Grant> {
        let lengths = self.lengths.range(..=name.len()).rev();
        lengths
            .filter_map(|length| self.prefixes.get(name.get(..*length)?))
            .next()
            .copied()
    }
}

/// The grants of labels with a prefix.
fn under<'a>(
    names: &'a BTreeMap<Box<str>, Grant>,
    prefix: &str,
) -> impl Iterator<Item = Grant> + use<'a> {
    let prefix: Box<str> = prefix.into();
    let from = names.range(prefix.clone()..);
    from.take_while(move |(name, _)| name.starts_with(&*prefix))
        .map(|(_, grant)| *grant)
}

/// Returns whether a grant includes a level of access.
fn reaches(grant: Grant, level: Level) -> bool {
    match level {
        Level::Read => grant >= Grant::Read,
        Level::List => grant >= Grant::List,
        Level::Write => grant >= Grant::Write,
    }
}

/// The form in which rules compare names.
fn folded(resource: Resource, name: &str) -> Cow<'_, str> {
    if resource.folds() && name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::super::rules::Rule;
    use super::*;

    fn authority(policies: &[Value], fallback: Fallback) -> Authority {
        let sets: Vec<RuleSet> = policies
            .iter()
            .map(|value| RuleSet::parse(value).unwrap())
            .collect();
        Authority::of(&sets, fallback)
    }

    #[test]
    fn the_nearest_label_counts() {
        let rules = json!({
            "key_prefix": {"": {"policy": "read"}, "a/": {"policy": "write"}, "a/secret/": {"policy": "deny"}},
            "key": {"a/secret/open": {"policy": "list"}},
        });
        let authority = authority(&[rules], Fallback::Deny);
        let check = |key: &str, expect: [bool; 3]| {
            let found = [Level::Read, Level::List, Level::Write]
                .map(|level| authority.allows(Resource::Key, key, level));
            assert_eq!(found, expect, "{key}");
        };
        check("b", [true, false, false]);
        check("a/x", [true, true, true]);
        check("a/secret/x", [false, false, false]);
        check("a/secret/open", [true, true, false]);
        assert!(!authority.allows(Resource::Node, "n", Level::Read));
        assert!(!authority.allows_all_under(Resource::Key, "a/", Level::Write));
        assert!(authority.allows_all_under(Resource::Key, "a/b", Level::Write));
        assert!(!authority.allows_all_under(Resource::Key, "", Level::Write));
        assert!(!authority.allows_all_under(Resource::Key, "a/secret/open", Level::Read));
    }

    #[test]
    fn on_one_label_deny_counts_first() {
        let policy = |grant: &str| json!({"service": {"web": {"policy": grant}}});
        let may = |grants: &[&str]| {
            let policies: Vec<Value> = grants.iter().map(|grant| policy(grant)).collect();
            let authority = authority(&policies, Fallback::Deny);
            (
                authority.allows(Resource::Service, "WEB", Level::Read),
                authority.allows(Resource::Service, "web", Level::Write),
            )
        };
        assert_eq!(may(&["read", "write"]), (true, true));
        assert_eq!(may(&["write", "deny", "read"]), (false, false));
        assert_eq!(may(&["read"]), (true, false));
    }

    #[test]
    fn intentions_follow_the_service_without_a_rule_of_their_own() {
        let rules = json!({
            "service": {"a": {"policy": "write"}, "b": {"policy": "read", "intentions": "write"}, "c": {"policy": "deny"}},
            "service_prefix": {"d": {"policy": "read", "intentions": "deny"}},
        });
        let authority = authority(&[rules], Fallback::Allow);
        let may = |name, level| authority.allows(Resource::Intention, name, level);
        assert_eq!(
            (may("a", Level::Read), may("a", Level::Write)),
            (true, false)
        );
        assert!(may("b", Level::Write));
        assert!(!may("c", Level::Read));
        assert!(!may("dx", Level::Read));
        assert!(may("other", Level::Write));
    }

    #[test]
    fn the_fallback_never_reaches_access_control() {
        let nothing = Authority::of([], Fallback::Allow);
        assert!(nothing.allows(Resource::Operator, "", Level::Write));
        assert!(!nothing.allows(Resource::Acl, "", Level::Read));
        assert!(authority(&[json!({"acl": "read"})], Fallback::Deny).allows(
            Resource::Acl,
            "",
            Level::Read
        ));
    }

    #[test]
    fn mesh_rights_follow_operator_rights_without_a_rule_of_their_own() {
        let may = |rules: Value| {
            authority(&[rules], Fallback::Deny).allows(Resource::Mesh, "", Level::Write)
        };
        assert!(may(json!({"operator": "write"})));
        assert!(!may(json!({"operator": "write", "mesh": "read"})));
        assert!(may(json!({"operator": "read", "mesh": "write"})));
    }

    fn rule() -> impl Strategy<Value = Rule> {
        let resource =
            proptest::sample::select(vec![Resource::Key, Resource::Service, Resource::Node]);
        let name = "[abB]{0,3}";
        let label = prop_oneof![
            name.prop_map(|name| Label::Exact(name.into())),
            name.prop_map(|name| Label::Prefix(name.into()))
        ];
        let grant =
            proptest::sample::select(vec![Grant::Deny, Grant::Read, Grant::List, Grant::Write]);
        (resource, label, grant).prop_map(|(resource, label, grant)| Rule {
            resource,
            label,
            grant,
        })
    }

    /// The specified rules, implemented literally and without regard to speed.
    fn naive(
        rules: &[Rule],
        resource: Resource,
        name: &str,
        level: Level,
        fallback: Fallback,
    ) -> bool {
        let same = |text: &str| {
            if resource.folds() {
                text.to_lowercase()
            } else {
                text.to_owned()
            }
        };
        let name = same(name);
        let of = |rule: &&Rule| rule.resource == resource;
        let exact: Vec<Grant> = rules
            .iter()
            .filter(of)
            .filter(|rule| matches!(&rule.label, Label::Exact(label) if same(label) == name))
            .map(|rule| rule.grant)
            .collect();
        let prefixes = rules
            .iter()
            .filter(of)
            .filter_map(|rule| match &rule.label {
                Label::Prefix(prefix) if name.starts_with(&same(prefix)) => {
                    Some((prefix.len(), rule.grant))
                }
                _ => None,
            });
        let prefixes: Vec<(usize, Grant)> = prefixes.collect();
        let longest = prefixes.iter().map(|(length, _)| *length).max();
        let nearest: Vec<Grant> = if exact.is_empty() {
            prefixes
                .iter()
                .filter(|(length, _)| Some(*length) == longest)
                .map(|(_, grant)| *grant)
                .collect()
        } else {
            exact
        };
        if nearest.is_empty() {
            return fallback == Fallback::Allow;
        }
        let has = |grant| nearest.contains(&grant);
        match level {
            _ if has(Grant::Deny) => false,
            Level::Read => true,
            Level::List => has(Grant::Write) || has(Grant::List),
            Level::Write => has(Grant::Write),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(600))]

        #[test]
        fn decisions_are_those_of_the_naive_evaluator(
            rules in proptest::collection::vec(rule(), 0..14),
            names in proptest::collection::vec("[abBc]{0,4}", 1..8),
            deny: bool,
        ) {
            let fallback = if deny { Fallback::Deny } else { Fallback::Allow };
            // Split into several policies, because their order and number must not matter.
            let sets: Vec<RuleSet> = rules.chunks(3).rev().map(|chunk| RuleSet::of(chunk.to_vec())).collect();
            let authority = Authority::of(&sets, fallback);
            for name in &names {
                for resource in [Resource::Key, Resource::Service, Resource::Node, Resource::Session] {
                    for level in [Level::Read, Level::List, Level::Write] {
                        let expect = naive(&rules, resource, name, level, fallback);
                        prop_assert_eq!(authority.allows(resource, name, level), expect, "{} {} {}", resource, name, level);
                    }
                }
            }
        }

        /// An action allowed on a prefix is allowed on every name with the prefix.
        #[test]
        fn a_whole_prefix_is_every_name_in_it(
            rules in proptest::collection::vec(rule(), 0..10), prefix in "[ab]{0,2}", deny: bool
        ) {
            let fallback = if deny { Fallback::Deny } else { Fallback::Allow };
            let authority = Authority::of([&RuleSet::of(rules)], fallback);
            // Labels have at most three letters and no c, so these names cover every rule and every
            // gap between rules.
            let mut names = vec![prefix.clone()];
            let mut at = 0;
            while let Some(name) = names.get(at).cloned() {
                at += 1;
                if name.len() < 4 {
                    names.extend(["a", "b", "B", "c"].map(|letter| format!("{name}{letter}")));
                }
            }
            let all = names.iter().all(|name| authority.allows(Resource::Key, name, Level::Write));
            prop_assert_eq!(authority.allows_all_under(Resource::Key, &prefix, Level::Write), all);
        }

        #[test]
        fn the_same_rights_have_the_same_text(rules in proptest::collection::vec(rule(), 0..8), turn in 0usize..8) {
            let mut turned = rules.clone();
            turned.rotate_left(turn.min(rules.len()));
            let one = Authority::of([&RuleSet::of(rules)], Fallback::Deny);
            let two = Authority::of([&RuleSet::of(turned)], Fallback::Deny);
            prop_assert_eq!(one.canonical(), two.canonical());
        }
    }
}
