//! The names that the binding rules of an auth method may use.
//!
//! A claim that does not exist is unequal to everything. With a mistyped name, the selector
//! `serviceaccount.namspace != "untrusted"` would therefore admit every login.

use callboard_proto::acl::rows::AuthMethodRow;
use callboard_proto::filter::{Comparison, Expression, Operator};

use super::jwt::JwtMethod;

/// The variables of an auth method of type `kubernetes`.
const KUBERNETES: [&str; 4] = [
    "serviceaccount.namespace",
    "serviceaccount.name",
    "serviceaccount.uid",
    "pod.name",
];

/// The variables of one auth method, each as `GROUP.NAME`. Those of the group `list` are lists.
pub(super) struct Variables(Vec<String>);

impl Variables {
    /// `None` for an auth method that admits no login.
    pub(super) fn of(method: &AuthMethodRow) -> Option<Variables> {
        match &*method.kind {
            "kubernetes" => Some(Variables(KUBERNETES.map(str::to_owned).into())),
            "jwt" => {
                // A login fails on unreadable settings, with their reason.
                let jwt = JwtMethod::read(&method.config).ok()?;
                let values = jwt.claim_mappings.values();
                let values = values.map(|name| format!("value.{name}"));
                let lists = jwt.list_claim_mappings.values();
                let lists = lists.map(|name| format!("list.{name}"));
                Some(Variables(values.chain(lists).collect()))
            }
            _ => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks a variable of a bind name.
    pub(super) fn check_text(&self, name: &str) -> Result<(), String> {
        self.check(name)?;
        if name.starts_with("list.") {
            return Err(format!(
                "{name:?} is a list, which cannot be part of a name"
            ));
        }
        Ok(())
    }

    /// Checks every variable of a selector, and the operator that is applied to it.
    pub(super) fn check_selector(&self, selector: &Expression) -> Result<(), String> {
        match selector {
            Expression::Any(terms) | Expression::All(terms) => {
                terms.iter().try_for_each(|term| self.check_selector(term))
            }
            Expression::Not(term) => self.check_selector(term),
            Expression::Compare(comparison) => self.check_comparison(comparison),
        }
    }

    fn check_comparison(&self, comparison: &Comparison) -> Result<(), String> {
        let name = comparison.selector.0.join(".");
        match (comparison.selector.0.as_slice(), &comparison.operator) {
            // Nomad asks whether a claim is present: `"nomad_service" not in value`.
            ([group], Operator::In(field)) => self.check(&format!("{group}.{}", field.0)),
            ([group], _) => {
                let prefix = format!("{group}.");
                if self.0.iter().any(|known| known.starts_with(&prefix)) {
                    Ok(())
                } else {
                    Err(self.unknown(group))
                }
            }
            // A list is unequal to every text.
            ([group, _], Operator::Equal(_) | Operator::Matches(_)) if group == "list" => {
                self.check(&name)?;
                Err(format!(
                    "{name:?} is a list, which takes in, contains and is empty"
                ))
            }
            _ => self.check(&name),
        }
    }

    fn check(&self, name: &str) -> Result<(), String> {
        if self.0.iter().any(|known| known == name) {
            Ok(())
        } else {
            Err(self.unknown(name))
        }
    }

    fn unknown(&self, name: &str) -> String {
        let known = if self.is_empty() {
            "neither ClaimMappings nor ListClaimMappings".to_owned()
        } else {
            self.0.join(", ")
        };
        format!("{name:?} is not a variable of the auth method, which has {known}")
    }
}
