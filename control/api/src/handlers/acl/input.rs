//! Checks of ACL request bodies: names, ids, links and identities.
//!
//! Links may be given by id or by name and are stored as ids.

use std::collections::BTreeSet;

use callboard_proto::acl::rows::{NodeIdentityRow, ServiceIdentityRow, Sources, TemplatedRow};
use callboard_proto::acl::templates::Template;
use callboard_proto::api::acl::{
    Link, NodeIdentity, PolicySources, ServiceIdentity, TemplateVariables, TemplatedPolicy,
};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::text::{Text, clip};
use callboard_registry::Registry;
use serde::de::DeserializeOwned;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::Failure;

/// The maximum number of links of one kind in a token or role.
const LINKS_MAX: usize = 256;
/// The longest name, description or value.
const NAME_MAX: usize = 256;
const DESCRIPTION_MAX: usize = 4096;

impl Call<'_> {
    /// Parses the request body.
    pub(crate) async fn acl_body<T: DeserializeOwned>(&mut self, what: &str) -> Result<T, Failure> {
        let body = self.body(BODY_MAX).await?;
        from_slice(&body, Unknown::Refuse).map_err(|error| {
            Failure::BadRequest(format!("{what} decoding failed: {}", error.detail()))
        })
    }
}

/// Rejects a text that is not a UUID.
pub(crate) fn uuid(what: &str, text: &str) -> Result<(), Failure> {
    if text.len() == 36 && uuid::Uuid::try_parse(text).is_ok() {
        Ok(())
    } else {
        Err(Failure::Refused(format!(
            "Invalid {what} {:?}: a UUID is expected",
            clip(text)
        )))
    }
}

/// Rejects an invalid name of a policy, role or auth method.
pub(crate) fn name(kind: &str, text: &str, max: usize) -> Result<Text, Failure> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if text.is_empty() {
        return Err(Failure::Refused(format!("Invalid {kind}: no Name is set")));
    }
    if text.len() > max || !text.bytes().all(plain) {
        let text = format!(
            "Invalid {kind}: invalid Name. Only alphanumeric characters, '-' and '_' are allowed, \
             at most {max} of them"
        );
        return Err(Failure::Refused(text));
    }
    Ok(text.into())
}

pub(crate) fn description(text: &str) -> Result<Text, Failure> {
    if text.len() > DESCRIPTION_MAX {
        let text = format!(
            "Invalid Description: {} bytes; at most {DESCRIPTION_MAX} are accepted",
            text.len()
        );
        return Err(Failure::BadRequest(text));
    }
    Ok(text.into())
}

pub(crate) fn datacenters(names: &[String]) -> Result<Vec<Text>, Failure> {
    bounded("Datacenters", names.len())?;
    names
        .iter()
        .map(|name| short("Datacenters", name))
        .collect()
}

fn short(field: &str, text: &str) -> Result<Text, Failure> {
    if text.is_empty() || text.len() > NAME_MAX || text.chars().any(char::is_control) {
        let text = format!(
            "Invalid {field} {:?}: 1 to {NAME_MAX} printable bytes are accepted",
            clip(text)
        );
        return Err(Failure::BadRequest(text));
    }
    Ok(text.into())
}

fn bounded(field: &str, count: usize) -> Result<(), Failure> {
    if count <= LINKS_MAX {
        Ok(())
    } else {
        Err(Failure::BadRequest(format!(
            "Invalid {field}: {count} given; at most {LINKS_MAX} are accepted"
        )))
    }
}

/// The ids of links, without duplicates, in their original order.
pub(crate) fn ids<'a>(
    kind: &str,
    links: &[Link],
    by_id: impl Fn(&str) -> Option<&'a Text>,
    by_name: impl Fn(&str) -> Option<&'a Text>,
) -> Result<Vec<Text>, Failure> {
    bounded(kind, links.len())?;

    let mut seen = BTreeSet::new();
    let mut ids = Vec::new();
    for link in links {
        let found = if link.id.is_empty() {
            by_name(&link.name)
        } else {
            by_id(&link.id)
        };
        let id = found.cloned().ok_or_else(|| {
            let (what, text) = if link.id.is_empty() {
                ("name", &link.name)
            } else {
                ("ID", &link.id)
            };
            Failure::Refused(format!("No such ACL {kind} with {what} {:?}", clip(text)))
        })?;
        if seen.insert(id.clone()) {
            ids.push(id);
        }
    }
    Ok(ids)
}

/// Validates the permissions in a request and converts them to registry rows.
pub(crate) fn sources(registry: &Registry, given: &PolicySources) -> Result<Sources, Failure> {
    bounded("ServiceIdentities", given.services.len())?;
    bounded("NodeIdentities", given.nodes.len())?;
    bounded("TemplatedPolicies", given.templated.len())?;
    let by_id = |id: &str| registry.acl_policy(id).map(|policy| &policy.id);
    let by_name = |name: &str| registry.acl_policy_named(name).map(|policy| &policy.id);
    Ok(Sources {
        policies: ids("policy", &given.policies, by_id, by_name)?,
        services: given
            .services
            .iter()
            .map(service)
            .collect::<Result<_, _>>()?,
        nodes: given.nodes.iter().map(node).collect::<Result<_, _>>()?,
        templated: given
            .templated
            .iter()
            .map(templated)
            .collect::<Result<_, _>>()?,
    })
}

fn service(identity: &ServiceIdentity) -> Result<ServiceIdentityRow, Failure> {
    let service = identity_name("service", &identity.service_name)?;
    Ok(ServiceIdentityRow {
        service,
        datacenters: datacenters(&identity.datacenters)?,
    })
}

fn node(identity: &NodeIdentity) -> Result<NodeIdentityRow, Failure> {
    if identity.datacenter.is_empty() {
        let text = format!(
            "Node identity {:?} is missing the datacenter field",
            clip(&identity.node_name)
        );
        return Err(Failure::Refused(text));
    }
    let node = identity_name("node", &identity.node_name)?;
    Ok(NodeIdentityRow {
        node,
        datacenter: short("Datacenter", &identity.datacenter)?,
    })
}

/// Validates the name in a service or node identity.
fn identity_name(kind: &str, text: &str) -> Result<Text, Failure> {
    let plain = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-' || byte == b'_'
    };
    let ends = |byte: Option<u8>| {
        byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    let fits = text.len() <= NAME_MAX && text.bytes().all(plain) && ends(text.bytes().next());
    if fits && ends(text.bytes().next_back()) {
        Ok(text.into())
    } else {
        Err(Failure::Refused(format!(
            "{} identity {:?} has an invalid name. Only lowercase alphanumeric characters, '-' \
         and '_' are allowed",
            if kind == "node" { "Node" } else { "Service" },
            clip(text)
        )))
    }
}

fn templated(given: &TemplatedPolicy) -> Result<TemplatedRow, Failure> {
    let template = Template::from_name(&given.template_name).ok_or_else(|| {
        Failure::Refused(format!(
            "No such ACL templated policy with Name {:?}",
            clip(&given.template_name)
        ))
    })?;
    let name = template_name(template, given.template_variables.as_ref())?;
    Ok(TemplatedRow {
        template: template.as_str().into(),
        name,
        datacenters: datacenters(&given.datacenters)?,
    })
}

/// Validates the variables of a template.
pub(crate) fn template_name(
    template: Template,
    variables: Option<&TemplateVariables>,
) -> Result<Text, Failure> {
    let name = variables.map_or("", |variables| variables.name.as_str());
    if template.takes_name() {
        // The cause speaks of a service identity, which the request does not have.
        identity_name("service", name).map_err(|_invalid_name| {
            Failure::BadRequest(format!(
                "Invalid template variables of {}: name {:?}",
                template.as_str(),
                clip(name)
            ))
        })
    } else {
        Ok(Text::default())
    }
}
