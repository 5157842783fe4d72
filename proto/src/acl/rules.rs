//! The rules of a policy, parsed from HCL or JSON.
//!
//! A rule grants a level of access on one name or on all names with a prefix. `authority` decides
//! which of several rules applies.

use serde_json::Value;

use super::foreign;
use super::resource::Resource;
use crate::hcl;
use crate::text::clip;

/// The maximum number of rules in a policy.
pub const RULES_MAX: usize = 4096;

/// The access that a rule grants, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Grant {
    /// Nothing.
    Deny,
    /// Read a single item.
    Read,
    /// Read, and list which items exist. For keys only.
    List,
    /// Read, list and modify.
    Write,
}

impl Grant {
    /// Parses the name in a rule.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Grant> {
        [Grant::Deny, Grant::Read, Grant::List, Grant::Write]
            .into_iter()
            .find(|grant| grant.as_str() == word)
    }

    /// The name in a rule.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Grant::Deny => "deny",
            Grant::Read => "read",
            Grant::List => "list",
            Grant::Write => "write",
        }
    }

    /// Which of two grants applies on the same label: `deny`, otherwise the higher one.
    #[must_use]
    pub fn over(self, other: Grant) -> Grant {
        if self == Grant::Deny || other == Grant::Deny {
            Grant::Deny
        } else {
            self.max(other)
        }
    }
}

/// The names that a rule applies to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Label {
    /// One name; the empty one for resources without names.
    Exact(Box<str>),
    /// Every name with this prefix.
    Prefix(Box<str>),
}

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// The kind of resource.
    pub resource: Resource,
    /// The names.
    pub label: Label,
    /// The granted access.
    pub grant: Grant,
}

/// The rules of one policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleSet {
    rules: Vec<Rule>,
}

/// Why rules are invalid, with the position and the accepted values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRules(pub String);

/// The resources whose rules are blocks with a label. Intentions have names, too, but their rules
/// are a field in the block of a service.
const LABELLED_KINDS: [Resource; 8] = [
    Resource::Agent,
    Resource::Event,
    Resource::Identity,
    Resource::Key,
    Resource::Node,
    Resource::Query,
    Resource::Service,
    Resource::Session,
];
const PREFIX: &str = "_prefix";

impl RuleSet {
    /// Creates a rule set; the order does not matter.
    #[must_use]
    pub fn of(rules: Vec<Rule>) -> RuleSet {
        RuleSet { rules }
    }

    /// The rules, in the order in which they were written.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter()
    }

    /// Parses rules in HCL or JSON. An empty text has no rules.
    ///
    /// # Errors
    /// What is invalid, and where; see [`parse`](Self::parse).
    pub fn read(text: &str) -> Result<RuleSet, InvalidRules> {
        RuleSet::parse(&parse_text(text)?)
    }

    /// Parses rules as Consul does, which ignores unknown and Enterprise blocks; also returns their
    /// names.
    ///
    /// Such blocks grant nothing, but their restrictions hold: denials in the namespace or
    /// partition `default` apply, and a rule with Sentinel code does not allow writing.
    ///
    /// # Errors
    /// For an invalid rule of a known kind, or an unknown one that denies.
    pub fn read_known(text: &str) -> Result<(RuleSet, Vec<String>), InvalidRules> {
        let mut value = parse_text(text)?;
        let mut ignored = Vec::new();
        let set = RuleSet::parse_known(&mut value, &mut ignored)?;
        Ok((set, ignored))
    }

    fn parse_known(value: &mut Value, ignored: &mut Vec<String>) -> Result<RuleSet, InvalidRules> {
        let default_scopes = foreign::remove(value, ignored);
        let mut set = RuleSet::parse(value)?;

        // Of the rules in a namespace or partition, only the denials count.
        for mut scope in default_scopes {
            let inner = RuleSet::parse_known(&mut scope, &mut Vec::new())?;
            for rule in inner.rules {
                if rule.grant == Grant::Deny {
                    set.add(rule.resource, rule.label, rule.grant)?;
                }
            }
        }
        Ok(set)
    }

    /// Parses rules.
    ///
    /// # Errors
    /// For an unknown resource, an unknown access level, or more than [`RULES_MAX`] rules.
    pub fn parse(value: &Value) -> Result<RuleSet, InvalidRules> {
        let Value::Object(kinds) = value else {
            return Err(InvalidRules(
                "Invalid rules: an object is expected".to_owned(),
            ));
        };
        let mut set = RuleSet::default();
        for (kind, value) in kinds {
            for value in each(value) {
                set.read_kind(kind, value)?;
            }
        }
        Ok(set)
    }

    /// Parses one top-level key of an ACL policy, and adds its rules to this set.
    ///
    /// `kind` is the key, such as `operator` or `key_prefix`, and `value` is its content as JSON.
    /// The HCL block `key_prefix "a/" { policy = "read" }` has the value
    /// `{"a/": {"policy": "read"}}`.
    fn read_kind(&mut self, kind: &str, value: &Value) -> Result<(), InvalidRules> {
        // A resource without names has no block, only an access level: `operator = "read"`.
        if let Some(resource) = Resource::from_word(kind)
            && !resource.is_named()
        {
            let grant = parse_grant(kind, resource, "", value)?;
            return self.add(resource, Label::Exact("".into()), grant);
        }

        // `key "a"` applies to exactly that name, and `key_prefix "a"` to names that begin with it.
        let is_prefix = kind.ends_with(PREFIX);
        let word = kind.strip_suffix(PREFIX).unwrap_or(kind);
        let resource =
            Resource::from_word(word).filter(|resource| LABELLED_KINDS.contains(resource));
        let Some(resource) = resource else {
            return Err(InvalidRules(format!(
                "Invalid rules: unknown resource {:?}; accepted are acl, keyring, mesh, operator, \
                 peering, and with a name, also as …_prefix, agent, event, identity, key, node, \
                 query, service, session",
                clip(kind)
            )));
        };
        let Value::Object(labels) = value else {
            return Err(InvalidRules(format!(
                "Invalid {kind} rule: a name is expected, as in {kind} \"x\" {{ … }}"
            )));
        };

        for (name, blocks) in labels {
            let label = if is_prefix {
                Label::Prefix(name.as_str().into())
            } else {
                Label::Exact(name.as_str().into())
            };
            // A policy may repeat a block with the same name; `blocks` is then a list.
            for block in each(blocks) {
                self.read_block(kind, resource, name, &label, block)?;
            }
        }
        Ok(())
    }

    /// Parses one block of an ACL policy, such as `service "web" { policy = "read" }`, and adds its
    /// rules to this set.
    ///
    /// `kind` and `name` are the two words before the braces as written, for error messages.
    /// `resource` and `label` are their parsed forms, to which the rules apply.
    fn read_block(
        &mut self,
        kind: &str,
        resource: Resource,
        name: &str,
        label: &Label,
        block: &Value,
    ) -> Result<(), InvalidRules> {
        let Value::Object(fields) = block else {
            return Err(InvalidRules(format!(
                "Invalid {kind} rule on {:?}: a block with a policy is expected",
                clip(name)
            )));
        };

        for (field, value) in fields {
            match field.as_str() {
                "policy" => {
                    let grant = parse_grant(kind, resource, name, value)?;
                    self.add(resource, label.clone(), grant)?;
                }
                // Consul's syntax puts the access to a service's intentions into the service's
                // block. It becomes a separate rule for the same names.
                "intentions" if resource == Resource::Service => {
                    let grant =
                        parse_grant("service intentions", Resource::Intention, name, value)?;
                    self.add(Resource::Intention, label.clone(), grant)?;
                }
                _ => {
                    let accepted = if resource == Resource::Service {
                        "policy, intentions"
                    } else {
                        "policy"
                    };
                    return Err(InvalidRules(format!(
                        "Invalid {kind} rule on {:?}: unknown field {:?}; accepted: {accepted}",
                        clip(name),
                        clip(field)
                    )));
                }
            }
        }

        if !fields.contains_key("policy") {
            return Err(InvalidRules(format!(
                "Invalid {kind} rule on {:?}: policy is missing",
                clip(name)
            )));
        }
        Ok(())
    }

    fn add(&mut self, resource: Resource, label: Label, grant: Grant) -> Result<(), InvalidRules> {
        if self.rules.len() == RULES_MAX {
            return Err(InvalidRules(format!(
                "Invalid rules: at most {RULES_MAX} rules are accepted in one policy"
            )));
        }
        self.rules.push(Rule {
            resource,
            label,
            grant,
        });
        Ok(())
    }
}

/// The values of a list, or a single value: HCL blocks of the same name become a list.
fn each(value: &Value) -> &[Value] {
    match value {
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}

fn parse_text(text: &str) -> Result<Value, InvalidRules> {
    hcl::parse(text).map_err(|reason| InvalidRules(format!("Invalid rules: {reason}")))
}

/// Parses the access that a rule grants on a resource. `kind` and `name` are for error messages.
fn parse_grant(
    kind: &str,
    resource: Resource,
    name: &str,
    value: &Value,
) -> Result<Grant, InvalidRules> {
    let can_list = resource == Resource::Key;
    if let Some(grant) = value.as_str().and_then(Grant::from_word)
        && (can_list || grant != Grant::List)
    {
        return Ok(grant);
    }

    let on_name = if name.is_empty() {
        String::new()
    } else {
        format!(" on {:?}", clip(name))
    };
    let accepted = if can_list {
        "deny, read, list, write"
    } else {
        "deny, read, write"
    };
    Err(InvalidRules(format!(
        "Invalid {kind} policy: {:?}{on_name}; accepted: {accepted}",
        clip(value.to_string().trim_matches('"'))
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{Authority, Fallback, templates};
    use super::*;

    #[test]
    fn rules_are_read() {
        let rules = RuleSet::parse(&json!({
            "operator": "read",
            "key_prefix": {"a/": {"policy": "list"}},
            "service": [{"web": {"policy": "write", "intentions": "read"}}, {"db": [{"policy": "read"}]}],
        }));
        let rule = |resource, label, grant| Rule {
            resource,
            label,
            grant,
        };
        let mut expect = vec![
            rule(Resource::Operator, Label::Exact("".into()), Grant::Read),
            rule(Resource::Key, Label::Prefix("a/".into()), Grant::List),
            rule(Resource::Service, Label::Exact("web".into()), Grant::Write),
            rule(Resource::Intention, Label::Exact("web".into()), Grant::Read),
            rule(Resource::Service, Label::Exact("db".into()), Grant::Read),
        ];
        let mut read: Vec<Rule> = rules.unwrap().iter().cloned().collect();
        read.sort();
        expect.sort();
        assert_eq!(read, expect);
    }

    #[test]
    fn an_error_names_the_invalid_rule() {
        let check = |value: Value, part: &str| {
            let error = RuleSet::parse(&value).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        };
        check(json!([]), "an object is expected");
        check(
            json!({"key": {"a": {"policy": "fly"}}}),
            "Invalid key policy: \"fly\" on \"a\"",
        );
        check(
            json!({"node": {"a": {"policy": "list"}}}),
            "accepted: deny, read, write",
        );
        check(json!({"operator": {"a": {}}}), "Invalid operator policy");
        check(
            json!({"operator_prefix": {"a": {"policy": "read"}}}),
            "unknown resource \"operator_prefix\"",
        );
        check(
            json!({"intention": {"a": {"policy": "read"}}}),
            "unknown resource",
        );
        check(json!({"key": {"a": {}}}), "policy is missing");
        check(
            json!({"key": {"a": {"policy": "read", "sentinel": {}}}}),
            "unknown field \"sentinel\"",
        );
        check(json!({"key": "read"}), "a name is expected");
    }

    fn grants(text: &str) -> Vec<(Resource, Grant)> {
        let rules = RuleSet::read(text).unwrap_or_else(|error| panic!("{error} in {text}"));
        let mut grants: Vec<_> = rules
            .iter()
            .map(|rule| (rule.resource, rule.grant))
            .collect();
        grants.sort();
        grants
    }

    #[test]
    fn foreign_blocks_grant_nothing_and_their_denials_hold() {
        let check = |text: &str, meant: &str, ignored: &str| {
            let (rules, names) = RuleSet::read_known(text).unwrap();
            assert_eq!(
                (rules, &*names.join(" ")),
                (RuleSet::read(meant).unwrap(), ignored),
                "{text}"
            );
        };
        let denial = r#"key "a" { policy = "deny" }"#;
        check(
            r#"acl = "read" namespace "default" { acl = "write" }"#,
            r#"acl = "read""#,
            "namespace",
        );
        check(
            &format!(r#"partition "default" {{ namespace_prefix "" {{ {denial} }} }}"#),
            denial,
            "partition",
        );
        check(
            &format!(r#"namespace "other" {{ {denial} }}"#),
            "",
            "namespace",
        );
        check(r#"wings = "read""#, "", "wings");
        check(
            r#"key "a" { policy = "write" sentinel { code = "x" } }"#,
            r#"key "a" { policy = "list" }"#,
            "key.sentinel",
        );
        assert!(
            RuleSet::read_known(r#"kye "a" { policy = "deny" }"#)
                .unwrap_err()
                .0
                .contains("kye")
        );
    }

    #[test]
    fn rules_may_stand_on_one_line() {
        let one = r#"key_prefix "a/" { policy = "read" } service_prefix "" { policy = "read" } operator = "write" acl="read""#;
        let several = "key_prefix \"a/\" {\n  policy = \"read\" # all\n}\n// more\nservice_prefix \
                       \"\" { policy = \"read\" }\noperator = \"write\"\nacl = \"read\"";
        assert_eq!(grants(one), grants(several));
        assert_eq!(grants(one).len(), 4);
        assert_eq!(
            grants(r#"service "w}e{b" { policy = "write", intentions = "read" }"#).len(),
            2
        );
        assert_eq!(
            grants(r#"service "web" { policy = "write" intentions = "deny" }"#).len(),
            2
        );
        assert_eq!(grants("").len(), 0);
        assert_eq!(grants(r#"{"key": {"a\"b": {"policy": "write"}}}"#).len(), 1);
    }

    #[test]
    fn a_syntax_error_has_a_position() {
        for text in [
            "{",
            "key \"a\" {",
            "key \"a\" { policy = \"fly\" }",
            "key \"a\"",
            "wings = \"read\"",
        ] {
            let error = RuleSet::read(text).unwrap_err().to_string();
            assert!(error.starts_with("Invalid "), "{error}");
        }
    }

    #[test]
    fn the_text_of_a_template_can_be_parsed() {
        for template in templates::Template::ALL {
            let mut read: Vec<_> = RuleSet::read(&template.text().replace("{{.Name}}", "web"))
                .unwrap()
                .iter()
                .cloned()
                .collect();
            let mut meant: Vec<_> = template.rules("web").iter().cloned().collect();
            read.sort();
            meant.sort();
            assert_eq!(read, meant, "{}", template.as_str());
        }
        for set in [templates::everything(), templates::reading_everything()] {
            let all = RuleSet::read(&templates::hcl(&set)).unwrap();
            let one = Authority::of([&all], Fallback::Deny);
            let two = Authority::of([&set], Fallback::Deny);
            assert_eq!(one.canonical(), two.canonical());
        }
    }
}
