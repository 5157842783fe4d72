//! Access control: resources, rules and stored rows.
//!
//! `resource` defines what can be protected and the levels of access, `rules` parses policies,
//! `authority` evaluates the policies of a caller, `rows` defines what the registry stores,
//! `templates` expands service and node identities to rules. Authentication happens elsewhere.

mod authority;
mod foreign;
mod resource;
pub mod rows;
mod rules;
pub mod templates;

pub use authority::{Authority, Fallback};
pub use resource::{Level, Resource};
pub use rules::{Grant, InvalidRules, Label, RULES_MAX, Rule, RuleSet};
