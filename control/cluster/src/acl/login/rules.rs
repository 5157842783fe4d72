//! Binding rules: which ones are valid, and the rights that they grant to a login.

use callboard_proto::acl::rows::{
    AuthMethodRow, BindingRuleRow, NodeIdentityRow, ServiceIdentityRow, Sources, TemplatedRow,
};
use callboard_proto::acl::templates::Template;
use callboard_proto::filter::{Expression, Filter};
use callboard_proto::text::Text;
use callboard_registry::Registry;
use tracing::warn;

use super::claims::Claims;
use super::error::LoginError;
use super::variables::Variables;
use crate::acl::AclSettings;

const BIND_TYPES: [&str; 5] = ["service", "node", "role", "policy", "templated-policy"];

/// Validates a binding rule for a write. `method` is its auth method, if that exists.
///
/// # Errors
/// Names the field and what is accepted.
pub fn check_rule(rule: &BindingRuleRow, method: Option<&AuthMethodRow>) -> Result<(), String> {
    if !BIND_TYPES.contains(&&*rule.bind_type) {
        return Err(format!(
            "BindType {:?} is invalid; accepted: {}",
            rule.bind_type,
            BIND_TYPES.join(", ")
        ));
    }
    if rule.bind_name.is_empty() {
        return Err("BindName is missing".to_owned());
    }
    if &*rule.bind_type == "templated-policy" && Template::from_name(&rule.bind_name).is_none() {
        return Err(format!(
            "BindName {:?} is not a templated policy",
            rule.bind_name
        ));
    }

    let variables = method.and_then(Variables::of);
    check_name(rule, variables.as_ref())?;

    // Consul's clients write selectors for a method without mappings. They match no login until the
    // method has the mappings.
    let variables = variables.filter(|variables| !variables.is_empty());
    selector(rule, variables.as_ref()).map(drop)
}

/// Checks that the name which a rule binds can be valid for some login.
fn check_name(rule: &BindingRuleRow, variables: Option<&Variables>) -> Result<(), String> {
    let Some((field, text)) = name_template(rule) else {
        return Ok(());
    };
    let placeholder = |name: &str| {
        variables.map_or(Ok(()), |variables| variables.check_text(name))?;
        Ok("x".to_owned())
    };

    let example = filled(text, placeholder).map_err(|error| format!("{field}: {error}"))?;
    // The built-in policies have a slash in their names.
    let example = match &*rule.bind_type {
        "policy" => example.replace('/', "-"),
        _ => example,
    };
    if !is_plain_name(&example) {
        return Err(format!(
            "{field} {text:?} is invalid; accepted: letters, digits, '-', '_' and ${{VARIABLE}}"
        ));
    }
    Ok(())
}

/// The field of a rule whose variables a login fills in, and its text.
fn name_template(rule: &BindingRuleRow) -> Option<(&'static str, &Text)> {
    if &*rule.bind_type != "templated-policy" {
        return Some(("BindName", &rule.bind_name));
    }
    Template::from_name(&rule.bind_name)
        .is_some_and(Template::takes_name)
        .then_some(("BindVars.Name", &rule.bind_variable))
}

/// Compiles the selector of a rule.
fn selector(
    rule: &BindingRuleRow,
    variables: Option<&Variables>,
) -> Result<Filter<Claims>, String> {
    if rule.selector.is_empty() {
        return Ok(Filter::all());
    }

    let expression =
        Expression::parse(&rule.selector).map_err(|error| format!("Selector: {error}"))?;
    if let Some(variables) = variables {
        variables
            .check_selector(&expression)
            .map_err(|error| format!("Selector: {error}"))?;
    }
    Filter::bind(&expression).map_err(|error| format!("Selector: {error}"))
}

/// Applies the binding rules of an auth method to the claims of a login. Returns the policies and
/// identities that the matching rules grant, and the ids of the roles that they grant.
///
/// # Errors
/// When the rules grant nothing, or would bind an invalid name.
pub(super) fn bound(
    registry: &Registry,
    settings: &AclSettings,
    method: &AuthMethodRow,
    claims: &Claims,
) -> Result<(Sources, Vec<Text>), LoginError> {
    let variables = Variables::of(method);
    let rules = registry
        .acl_binding_rules()
        .filter(|rule| rule.auth_method.eq_ignore_ascii_case(&method.name));

    let mut sources = Sources::default();
    let mut roles = Vec::new();
    // The error if nothing is granted. An invalid rule explains that better than no match.
    let mut refusal = LoginError::NoRule;
    for rule in rules {
        // A stored rule can be invalid: an earlier Callboard release may have accepted it, or the
        // auth method may have lost a claim mapping that the rule uses.
        let checked =
            check_name(rule, variables.as_ref()).and_then(|()| selector(rule, variables.as_ref()));
        match checked {
            Ok(filter) if filter.matches(claims) => {}
            Ok(_) => continue,
            Err(reason) => {
                let id = rule.id.to_string();
                warn!(id, reason, "skipped an invalid binding rule; update it");
                refusal = LoginError::InvalidRule { id, reason };
                continue;
            }
        }

        let name = bound_name(rule, claims)?;
        match &*rule.bind_type {
            "service" => sources.services.push(ServiceIdentityRow {
                service: identity(&name)?,
                datacenters: Vec::new(),
            }),
            "node" => sources.nodes.push(NodeIdentityRow {
                node: identity(&name)?,
                datacenter: settings.datacenter.clone(),
            }),
            // A missing role or policy grants nothing; it may be created later.
            "role" => roles.extend(registry.acl_role_named(&name).map(|role| role.id.clone())),
            "policy" => sources.policies.extend(
                registry
                    .acl_policy_named(&name)
                    .map(|policy| policy.id.clone()),
            ),
            // A templated policy. Only some templates take a name.
            _ => sources.templated.push(TemplatedRow {
                template: rule.bind_name.clone(),
                name: match name_template(rule) {
                    Some(_) => identity(&name)?,
                    None => Text::default(),
                },
                datacenters: Vec::new(),
            }),
        }
    }

    if sources == Sources::default() && roles.is_empty() {
        return Err(refusal);
    }
    Ok((sources, roles))
}

/// The name that a rule binds for a login; empty for a templated policy that takes none.
fn bound_name(rule: &BindingRuleRow, claims: &Claims) -> Result<String, LoginError> {
    let Some((_, text)) = name_template(rule) else {
        return Ok(String::new());
    };
    let missing =
        |name: &str| format!("{text:?} refers to {name:?}, which this login does not have");
    filled(text, |name| {
        claims.variable(name).ok_or_else(|| missing(name))
    })
    .map_err(LoginError::Settings)
}

/// Checks that a name built from claims is valid for a service or a node.
fn identity(name: &str) -> Result<Text, LoginError> {
    if is_plain_name(name) {
        Ok(name.to_ascii_lowercase().into())
    } else {
        Err(LoginError::Refused(
            "a binding rule gives this login an invalid service or node name".to_owned(),
        ))
    }
}

fn is_plain_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    !name.is_empty() && name.len() <= 256 && name.bytes().all(plain)
}

/// Replaces each `${…}` by its value.
fn filled(text: &str, value: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let (name, end) = after
            .split_once('}')
            .ok_or_else(|| format!("{text:?} has a ${{ without a closing brace"))?;
        out.push_str(before);
        out.push_str(&value(name.trim())?);
        rest = end;
    }
    out.push_str(rest);
    Ok(out)
}
