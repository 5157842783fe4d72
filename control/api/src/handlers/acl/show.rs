//! Tokens, roles and policies as the API shows them.

use callboard_cluster::acl::digest;
use callboard_proto::acl::rows::{PolicyRow, RoleRow, Sources, TemplatedRow, TokenRow};
use callboard_proto::acl::templates::{Template, hcl};
use callboard_proto::api::acl::{
    Expanded, Link, NodeIdentity, Policy, PolicySources, Role, ServiceIdentity, TemplateVariables,
    TemplatedPolicy, Token,
};
use callboard_proto::rfc3339;
use callboard_proto::text::Text;
use callboard_registry::Registry;

use crate::api::Api;

/// The permissions of a token or role. A link to a policy that does not exist is left out.
pub(crate) fn given(registry: &Registry, sources: &Sources) -> PolicySources {
    let policies = sources
        .policies
        .iter()
        .filter_map(|id| registry.acl_policy(id));
    let policies = policies.map(|policy| Link {
        id: policy.id.to_string(),
        name: policy.name.to_string(),
    });

    let services = sources.services.iter().map(|row| ServiceIdentity {
        service_name: row.service.to_string(),
        datacenters: texts(&row.datacenters),
    });
    let nodes = sources.nodes.iter().map(|row| NodeIdentity {
        node_name: row.node.to_string(),
        datacenter: row.datacenter.to_string(),
    });

    PolicySources {
        policies: policies.collect(),
        services: services.collect(),
        nodes: nodes.collect(),
        templated: sources.templated.iter().map(shown_templated).collect(),
    }
}

fn shown_templated(row: &TemplatedRow) -> TemplatedPolicy {
    TemplatedPolicy {
        template_name: row.template.to_string(),
        template_variables: (!row.name.is_empty()).then(|| TemplateVariables {
            name: row.name.to_string(),
        }),
        datacenters: texts(&row.datacenters),
        ..TemplatedPolicy::default()
    }
}

pub(crate) fn texts(texts: &[Text]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// A policy with its rules.
pub(crate) fn shown_policy(row: &PolicyRow) -> Policy {
    Policy {
        id: row.id.to_string(),
        name: row.name.to_string(),
        description: row.description.to_string(),
        rules: Some(row.rules.to_string()),
        datacenters: (!row.datacenters.is_empty()).then(|| Some(texts(&row.datacenters))),
        hash: row.hash.to_string(),
        create_index: row.created,
        modify_index: row.modified,
    }
}

/// A role.
pub(crate) fn shown_role(registry: &Registry, row: &RoleRow) -> Role {
    let PolicySources {
        policies,
        services,
        nodes,
        templated,
    } = given(registry, &row.sources);
    Role {
        id: row.id.to_string(),
        name: row.name.to_string(),
        description: row.description.to_string(),
        policies,
        service_identities: services,
        node_identities: nodes,
        templated_policies: templated,
        hash: row.hash.to_string(),
        create_index: row.created,
        modify_index: row.modified,
    }
}

/// Converts a stored token to its form in responses. `secret` is shown as its `SecretID`, so the
/// caller decides whether the real one is revealed.
pub(crate) fn shown(registry: &Registry, row: &TokenRow, secret: &str) -> Token {
    let PolicySources {
        policies,
        services,
        nodes,
        templated,
    } = given(registry, &row.sources);
    let roles = row.roles.iter().filter_map(|id| registry.acl_role(id));

    Token {
        id: String::new(),
        accessor_id: row.accessor.to_string(),
        secret_id: secret.to_owned(),
        description: row.description.to_string(),
        policies,
        roles: roles
            .map(|role| Link {
                id: role.id.to_string(),
                name: role.name.to_string(),
            })
            .collect(),
        service_identities: services,
        node_identities: nodes,
        templated_policies: templated,
        local: row.local,
        auth_method: row.auth_method.to_string(),
        expiration_time: row.expires.map(rfc3339::format_nanos),
        create_time: rfc3339::format_nanos(row.created_at),
        hash: row.hash.to_string(),
        create_index: row.created,
        modify_index: row.modified,
        legacy: None,
        expanded: None,
    }
}

/// The policy that a template stands for.
pub(crate) fn synthetic_policy(template: Template, name: &str, description: String) -> Policy {
    let hash = digest(&(template.as_str(), name));
    let id: String = hash
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(16)
        .collect::<String>()
        .to_lowercase();
    Policy {
        name: format!("synthetic-policy-{id}"),
        id,
        description,
        rules: Some(hcl(&template.rules(name))),
        hash: hash.to_string(),
        ..Policy::default()
    }
}

/// The policies that identities and templates stand for. They are not stored: they are made only
/// to be shown in an expanded token.
fn synthetic_policies(sources: &Sources) -> Vec<Policy> {
    // Limits a policy to some datacenters. An empty list means all of them.
    let within = |policy: Policy, datacenters: &[Text]| Policy {
        datacenters: (!datacenters.is_empty()).then(|| Some(texts(datacenters))),
        ..policy
    };

    let services = sources.services.iter().map(|row| {
        let description = format!("synthetic policy for service identity {:?}", row.service);
        within(
            synthetic_policy(Template::Service, &row.service, description),
            &row.datacenters,
        )
    });

    let nodes = sources.nodes.iter().map(|row| {
        let description = format!("synthetic policy for node identity {:?}", row.node);
        within(
            synthetic_policy(Template::Node, &row.node, description),
            std::slice::from_ref(&row.datacenter),
        )
    });

    let templated = sources.templated.iter().filter_map(|row| {
        let description = format!(
            "synthetic policy generated from templated policy: {}",
            row.template
        );
        let template = Template::from_name(&row.template)?;
        Some(within(
            synthetic_policy(template, &row.name, description),
            &row.datacenters,
        ))
    });

    services.chain(nodes).chain(templated).collect()
}

/// Converts a stored token to its expanded form in responses, which has its policies and roles in
/// full. `secret` is shown as its `SecretID`.
pub(crate) fn expanded(api: &Api, registry: &Registry, row: &TokenRow, secret: &str) -> Token {
    let roles: Vec<_> = row
        .roles
        .iter()
        .filter_map(|id| registry.acl_role(id))
        .collect();

    // The token and its roles may link to the same policy.
    let of_roles = roles.iter().flat_map(|role| role.sources.policies.iter());
    let mut policies: Vec<&Text> = row.sources.policies.iter().chain(of_roles).collect();
    policies.sort();
    policies.dedup();
    let policies = policies
        .into_iter()
        .filter_map(|id| registry.acl_policy(id))
        .map(|policy| shown_policy(policy));

    // They may also have the same identity, which is listed once for each set of datacenters.
    let sources = roles.iter().map(|role| &role.sources).chain([&row.sources]);
    let mut synthetic: Vec<Policy> = sources.flat_map(synthetic_policies).collect();
    synthetic.sort_by(|one, other| one.id.cmp(&other.id));
    synthetic.dedup_by(|one, other| one.id == other.id && one.datacenters == other.datacenters);

    let expanded = Expanded {
        expanded_policies: policies.chain(synthetic).collect(),
        expanded_roles: roles
            .into_iter()
            .map(|role| shown_role(registry, role))
            .collect(),
        agent_default_policy: api.acl.fallback().as_str().to_owned(),
        agent_down_policy: "extend-cache".to_owned(),
        resolved_by_agent: api.identity.node_name.to_string(),
    };
    Token {
        expanded: Some(expanded),
        ..shown(registry, row, secret)
    }
}
