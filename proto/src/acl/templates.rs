//! The rules of service identities, node identities and policy templates.
//!
//! Service and node identities use the templates of the same names. The text of a template is
//! generated from the evaluated rules, so the two cannot differ.

use std::fmt::Write as _;

use super::resource::Resource;
use super::rules::{Grant, Label, Rule, RuleSet};

/// A built-in template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Template {
    /// A gateway for external traffic.
    ApiGateway,
    /// A DNS server: reads the whole catalog, changes nothing.
    Dns,
    /// A node: registers itself.
    Node,
    /// A Nomad client.
    NomadClient,
    /// A Nomad server.
    NomadServer,
    /// A service: registers itself and its proxy, discovers others.
    Service,
    /// A workload with an identity.
    WorkloadIdentity,
}

/// The name variable in the text of a template.
const VARIABLE: &str = "{{.Name}}";

impl Template {
    /// All templates, by name.
    pub const ALL: [Template; 7] = [
        Template::ApiGateway,
        Template::Dns,
        Template::Node,
        Template::NomadClient,
        Template::NomadServer,
        Template::Service,
        Template::WorkloadIdentity,
    ];

    /// Its name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Template::ApiGateway => "builtin/api-gateway",
            Template::Dns => "builtin/dns",
            Template::Node => "builtin/node",
            Template::NomadClient => "builtin/nomad-client",
            Template::NomadServer => "builtin/nomad-server",
            Template::Service => "builtin/service",
            Template::WorkloadIdentity => "builtin/workload-identity",
        }
    }

    /// Returns the template with a name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Template> {
        Template::ALL
            .into_iter()
            .find(|template| template.as_str() == name)
    }

    /// Whether it needs a name.
    #[must_use]
    pub fn takes_name(self) -> bool {
        matches!(
            self,
            Template::ApiGateway | Template::Node | Template::Service | Template::WorkloadIdentity
        )
    }

    /// Its purpose.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Template::ApiGateway => "Rights of an API gateway",
            Template::Dns => "Rights of a DNS server: reads the whole catalog, changes nothing",
            Template::Node => "Rights of a node that registers itself",
            Template::NomadClient => "Rights of a Nomad client",
            Template::NomadServer => "Rights of a Nomad server",
            Template::Service => "Rights of a service that registers itself and its sidecar proxy",
            Template::WorkloadIdentity => "Rights of a workload with an identity",
        }
    }

    /// The JSON schema of its variables; empty if it has none.
    #[must_use]
    pub fn schema(self) -> &'static str {
        if !self.takes_name() {
            return "";
        }
        concat!(
            r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"#,
            r#""required":["name"]}"#
        )
    }

    /// Returns the ACL rules that this template grants to a token or role, as one of Consul's
    /// templated policies does.
    ///
    /// `name` is the service, node, gateway or workload for which the template is used. A template
    /// that [takes no name](Self::takes_name) ignores it.
    #[must_use]
    pub fn rules(self, name: &str) -> RuleSet {
        use Grant::{Read, Write};
        use Resource::{Acl, Agent, Identity, Mesh, Node, Query, Service};

        // The templates for a service, DNS and a gateway read all nodes, too: an instance is shown
        // only to a caller that may read both its service and its node.
        RuleSet::of(match self {
            Template::ApiGateway => vec![
                on_all(Mesh, Read),
                on_all(Node, Read),
                on_all(Service, Read),
                on_name(Service, name, Write),
            ],
            Template::Dns => vec![
                on_all(Node, Read),
                on_all(Service, Read),
                on_all(Query, Read),
            ],
            Template::Node => vec![on_name(Node, name, Write), on_all(Service, Read)],
            Template::NomadClient => vec![
                on_all(Agent, Read),
                on_all(Node, Write),
                on_all(Service, Write),
            ],
            Template::NomadServer => vec![
                on_all(Acl, Write),
                on_all(Mesh, Write),
                on_all(Agent, Read),
                on_all(Node, Write),
                on_all(Service, Write),
            ],
            // A service also registers its sidecar proxy, whose default name has this suffix.
            Template::Service => vec![
                on_name(Service, name, Write),
                on_name(Service, &format!("{name}-sidecar-proxy"), Write),
                on_all(Service, Read),
                on_all(Node, Read),
            ],
            Template::WorkloadIdentity => vec![on_name(Identity, name, Write)],
        })
    }

    /// Its text, with the variable in place of the name.
    #[must_use]
    pub fn text(self) -> String {
        hcl(&self.rules(VARIABLE))
    }
}

/// The rules of the policy that grants everything.
#[must_use]
pub fn everything() -> RuleSet {
    all_with(Grant::Write)
}

/// The rules of the policy that grants reading everything.
#[must_use]
pub fn reading_everything() -> RuleSet {
    all_with(Grant::Read)
}

fn all_with(grant: Grant) -> RuleSet {
    // The site follows `acl`, so the built-in policies need no rule that Consul lacks.
    let resources = Resource::ALL.into_iter().filter(|it| *it != Resource::Site);
    let rules = resources.map(|resource| {
        // Reading all keys includes listing them.
        let grant = if resource == Resource::Key {
            grant.max(Grant::List)
        } else {
            grant
        };
        on_all(resource, grant)
    });
    RuleSet::of(rules.collect())
}

/// A rule on the resource with one name.
fn on_name(resource: Resource, name: &str, grant: Grant) -> Rule {
    Rule {
        resource,
        label: Label::Exact(name.into()),
        grant,
    }
}

/// A rule on all resources of a kind, whether or not they have names.
fn on_all(resource: Resource, grant: Grant) -> Rule {
    let label = if resource.is_named() {
        Label::Prefix("".into())
    } else {
        Label::Exact("".into())
    };
    Rule {
        resource,
        label,
        grant,
    }
}

/// Formats rules as HCL, one per line.
#[must_use]
pub fn hcl(rules: &RuleSet) -> String {
    let mut text = String::new();
    for rule in rules.iter() {
        let resource = rule.resource;
        let grant = rule.grant.as_str();
        if !resource.is_named() {
            _ = writeln!(text, "{resource} = \"{grant}\"");
            continue;
        }

        let (suffix, name) = match &rule.label {
            Label::Exact(name) => ("", name),
            Label::Prefix(prefix) => ("_prefix", prefix),
        };
        // A separate rule for intentions is part of the service's block.
        let is_intention = resource == Resource::Intention;
        let kind = if is_intention {
            Resource::Service
        } else {
            resource
        };

        _ = writeln!(text, "{kind}{suffix} \"{name}\" {{");
        _ = writeln!(text, "  policy = \"{grant}\"");
        if is_intention {
            _ = writeln!(text, "  intentions = \"{grant}\"");
        }
        text.push_str("}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::{Authority, Fallback, Level};
    use super::*;

    #[test]
    fn a_service_registers_itself_and_finds_others() {
        let authority = Authority::of([&Template::Service.rules("web")], Fallback::Deny);
        let may = |name, level| authority.allows(Resource::Service, name, level);
        assert!(may("web", Level::Write) && may("web-sidecar-proxy", Level::Write));
        assert!(
            may("other", Level::Read) && !may("other", Level::Write) && !may("webx", Level::Write)
        );
        assert!(authority.allows(Resource::Node, "n", Level::Read));
        assert!(!authority.allows(Resource::Key, "k", Level::Read));
    }

    #[test]
    fn texts_name_the_variable() {
        for template in Template::ALL {
            assert_eq!(
                template.text().contains(VARIABLE),
                template.takes_name(),
                "{}",
                template.as_str()
            );
            assert_eq!(Template::from_name(template.as_str()), Some(template));
        }
        assert!(Template::Service.text().contains("service \"{{.Name}}\" {"));
    }

    #[test]
    fn management_reaches_everything() {
        let authority = Authority::of([&everything()], Fallback::Deny);
        for resource in Resource::ALL {
            let all = if resource.is_named() {
                authority.allows_all_under(resource, "", Level::Write)
            } else {
                authority.allows(resource, "", Level::Write)
            };
            assert!(all, "{resource}");
        }
        let reader = Authority::of([&reading_everything()], Fallback::Deny);
        for resource in Resource::ALL {
            let name = if resource.is_named() { "x" } else { "" };
            assert!(
                reader.allows(resource, name, Level::Read)
                    && !reader.allows(resource, name, Level::Write)
            );
        }
    }
}
