//! Output and shared flags of the `acl` subcommands.

use clap::Args;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::{Api, Target};
use crate::error::{Failure, Kind};
use crate::flags::{ListFlag, ShapeFlag};
use crate::output::{print_line, text};
use crate::responses::or_default;

/// Prints one object: as it came for `-format json`, and otherwise as `lines` formats it.
pub(crate) fn print_object<T: DeserializeOwned>(
    value: &Value,
    shape: &ShapeFlag,
    lines: fn(&T) -> String,
) -> Result<(), Failure> {
    if shape.is_data() {
        shape.print(value)
    } else {
        print_line(lines(&fields_of(value)?).trim_end())
    }
}

/// Prints a list of objects, with an empty line after each.
pub(crate) fn listed<T: DeserializeOwned>(
    found: &[Value],
    shape: &ListFlag,
    lines: fn(&T) -> String,
) -> Result<(), Failure> {
    if shape.is_data() {
        // The fields by which other commands identify the object.
        let fields = ["AccessorID", "Name", "TemplateName", "ID"];
        return shape.print(
            &found,
            found
                .iter()
                .filter_map(|row| fields.iter().find_map(|field| row[field].as_str())),
        );
    }
    found
        .iter()
        .try_for_each(|value| print_line(lines(&fields_of(value)?)))
}

fn fields_of<T: DeserializeOwned>(value: &Value) -> Result<T, Failure> {
    T::deserialize(value)
        .map_err(|error| Failure::caused_by(Kind::Failed, "unexpected response", &error))
}

/// Formats the fields that a response has, with their titles. An empty one is shown too.
fn titled(fields: &[(&str, &Option<String>)]) -> String {
    let mut lines = String::new();
    for (title, value) in fields {
        if let Some(value) = value {
            lines.push_str(&format!("{:<18}{value}\n", format!("{title}:")));
        }
    }
    lines
}

/// Formats a list under a title, unless it is empty.
fn list<T>(title: &str, rows: &[T], line: impl Fn(&T) -> String) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let lines: Vec<String> = rows
        .iter()
        .map(|row| format!("   {}\n", line(row)))
        .collect();
    format!("{title}:\n{}", lines.concat())
}

/// Formats a text of several lines under a title, unless it is empty.
fn block(title: &str, text: Option<&str>) -> String {
    match text {
        None | Some("") => String::new(),
        Some(text) => format!("{title}:\n{}\n", text.trim_end()),
    }
}

/// The permissions of a token or role.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Permissions {
    #[serde(deserialize_with = "or_default")]
    policies: Vec<Link>,
    #[serde(deserialize_with = "or_default")]
    roles: Vec<Link>,
    #[serde(deserialize_with = "or_default")]
    service_identities: Vec<ServiceIdentity>,
    #[serde(deserialize_with = "or_default")]
    node_identities: Vec<NodeIdentity>,
    #[serde(deserialize_with = "or_default")]
    templated_policies: Vec<Template>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Link {
    #[serde(rename = "ID")]
    id: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServiceIdentity {
    service_name: String,
    #[serde(deserialize_with = "or_default")]
    datacenters: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodeIdentity {
    node_name: String,
    datacenter: String,
}

impl Permissions {
    fn lines(&self) -> String {
        let link = |row: &Link| format!("{} - {}", row.id, row.name);
        [
            list("Policies", &self.policies, link),
            list("Roles", &self.roles, link),
            list("Service Identities", &self.service_identities, |row| {
                let datacenters = if row.datacenters.is_empty() {
                    "all".to_owned()
                } else {
                    row.datacenters.join(", ")
                };
                format!("{} (Datacenters: {datacenters})", row.service_name)
            }),
            list("Node Identities", &self.node_identities, |row| {
                format!("{} (Datacenter: {})", row.node_name, row.datacenter)
            }),
            list("Templated Policies", &self.templated_policies, |row| {
                row.template_name.clone().unwrap_or_default()
            }),
        ]
        .concat()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Token {
    #[serde(rename = "AccessorID")]
    accessor: Option<String>,
    #[serde(rename = "SecretID")]
    secret: Option<String>,
    description: Option<String>,
    local: Option<bool>,
    auth_method: Option<String>,
    create_time: Option<String>,
    expiration_time: Option<String>,
    #[serde(flatten)]
    permissions: Permissions,
    #[serde(default, deserialize_with = "or_default")]
    expanded_policies: Vec<Policy>,
}

/// A token, with the rules of all its policies if the node sent them.
pub(crate) fn token(token: &Token) -> String {
    let mut lines = titled(&[
        ("AccessorID", &token.accessor),
        ("SecretID", &token.secret),
        ("Description", &token.description),
        ("Local", &token.local.map(|local| local.to_string())),
        ("Auth Method", &token.auth_method),
        ("Create Time", &token.create_time),
        ("Expiration Time", &token.expiration_time),
    ]);
    lines += &token.permissions.lines();
    for expanded in &token.expanded_policies {
        lines += &format!("\nPolicy:\n{}", policy(expanded));
    }
    lines
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Policy {
    #[serde(rename = "ID")]
    id: Option<String>,
    name: Option<String>,
    description: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    datacenters: Vec<String>,
    rules: Option<String>,
}

pub(crate) fn policy(policy: &Policy) -> String {
    titled(&[
        ("ID", &policy.id),
        ("Name", &policy.name),
        ("Description", &policy.description),
        ("Datacenters", &Some(policy.datacenters.join(", "))),
    ]) + &block("Rules", policy.rules.as_deref())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Role {
    #[serde(rename = "ID")]
    id: Option<String>,
    name: Option<String>,
    description: Option<String>,
    #[serde(flatten)]
    permissions: Permissions,
}

pub(crate) fn role(role: &Role) -> String {
    titled(&[
        ("ID", &role.id),
        ("Name", &role.name),
        ("Description", &role.description),
    ]) + &role.permissions.lines()
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AuthMethod {
    name: Option<String>,
    #[serde(rename = "Type")]
    kind: Option<String>,
    display_name: Option<String>,
    description: Option<String>,
    #[serde(rename = "MaxTokenTTL")]
    token_ttl_max: Option<String>,
    token_locality: Option<String>,
    /// Each type of method has other settings.
    #[serde(default)]
    config: Value,
}

pub(crate) fn method(method: &AuthMethod) -> String {
    let mut lines = titled(&[
        ("Name", &method.name),
        ("Type", &method.kind),
        ("DisplayName", &method.display_name),
        ("Description", &method.description),
        ("MaxTokenTTL", &method.token_ttl_max),
        ("TokenLocality", &method.token_locality),
    ]);
    if method.config.is_object() {
        lines += &format!("Config:\n{:#}\n", method.config);
    }
    lines
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct BindingRule {
    #[serde(rename = "ID")]
    id: Option<String>,
    auth_method: Option<String>,
    description: Option<String>,
    bind_type: Option<String>,
    bind_name: Option<String>,
    selector: Option<String>,
}

pub(crate) fn rule(rule: &BindingRule) -> String {
    titled(&[
        ("ID", &rule.id),
        ("AuthMethod", &rule.auth_method),
        ("Description", &rule.description),
        ("BindType", &rule.bind_type),
        ("BindName", &rule.bind_name),
        ("Selector", &rule.selector),
    ])
}

/// A policy template, or the use of one in a token or role.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Template {
    template_name: Option<String>,
    description: Option<String>,
    schema: Option<String>,
    #[serde(rename = "Template")]
    text: Option<String>,
}

pub(crate) fn template(template: &Template) -> String {
    titled(&[
        ("Name", &template.template_name),
        ("Description", &template.description),
    ]) + &block("Schema", template.schema.as_deref())
        + &block("Raw Template", template.text.as_deref())
}

/// Selects an object by id or name.
#[derive(Debug, Clone, Args)]
pub(crate) struct Which {
    /// Id, or a unique prefix of it
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Name
    #[arg(long)]
    pub(crate) name: Option<String>,
}

impl Which {
    /// The object that an update applies to. Together with `-id`, `-name` is its new name.
    pub(crate) fn to_update(&self) -> Which {
        Which {
            id: self.id.clone(),
            name: self.name.clone().filter(|_| self.id.is_none()),
        }
    }

    /// Reads the object. `one` is the path of a single object (`/v1/acl/policy/`), `all` that of
    /// the list.
    pub(crate) async fn find(
        &self,
        api: &Api,
        what: &str,
        one: &str,
        all: &str,
    ) -> Result<Value, Failure> {
        let doing = format!("Error reading {what}");
        match (&self.id, &self.name) {
            (Some(id), None) => {
                let id = whole_id(api, what, all, "ID", id).await?;
                api.json(&doing, Target::of(one, &id)).await
            }
            (None, Some(name)) => {
                api.json(&doing, Target::of(&format!("{one}name/"), name))
                    .await
            }
            _ => Err(Failure::usage(
                "Must specify either the -id or -name parameters",
            )),
        }
    }
}

/// Completes a prefix of an id; a complete id is returned unchanged.
pub(crate) async fn whole_id(
    api: &Api,
    what: &str,
    all: &str,
    member: &str,
    part: &str,
) -> Result<String, Failure> {
    const UUID_LENGTH: usize = 36;
    if part.len() >= UUID_LENGTH {
        return Ok(part.to_owned());
    }

    let doing = format!("Error listing {what}");
    let found: Vec<Value> = api.list(&doing, Target::new(all)).await?;
    let ids: Vec<String> = found
        .iter()
        .map(|row| text(row, member))
        .filter(|id| id.starts_with(part))
        .collect();
    match ids.as_slice() {
        [id] => Ok(id.clone()),
        [] => Err(Failure::new(
            Kind::NotFound,
            format!("Error! no {what} has an id that begins with {part:?}"),
        )),
        _ => Err(Failure::usage(format!(
            "{part:?} matches the ids of several objects of type {what}; give more characters"
        ))),
    }
}

/// Permissions of a token or role.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Links")]
pub(crate) struct Links {
    /// Policy by id; may be repeated
    #[arg(long, value_name = "ID")]
    policy_id: Vec<String>,
    /// Policy by name; may be repeated
    #[arg(long, value_name = "NAME")]
    policy_name: Vec<String>,
    /// Permissions of a service's instances, as SERVICE or SERVICE:DC1,DC2; may be repeated
    #[arg(long, value_name = "SERVICE")]
    service_identity: Vec<String>,
    /// Permissions of a node, as NODE:DATACENTER; may be repeated
    #[arg(long, value_name = "NODE")]
    node_identity: Vec<String>,
    /// Policy template by name, with -var
    #[arg(long, value_name = "NAME")]
    templated_policy: Option<String>,
    /// Variable of the template, for example name:web
    #[arg(long, value_name = "NAME:VALUE")]
    var: Vec<String>,
}

/// Links by id and by name, as the API expects them.
pub(crate) fn linked(ids: &[String], names: &[String]) -> Vec<Value> {
    let ids = ids.iter().map(|id| json!({"ID": id}));
    ids.chain(names.iter().map(|name| json!({"Name": name})))
        .collect()
}

impl Links {
    /// Sets the permissions that were given; other kinds stay unchanged.
    pub(crate) fn write_to(&self, body: &mut Value) -> Result<(), Failure> {
        let policies = linked(&self.policy_id, &self.policy_name);
        if !policies.is_empty() {
            body["Policies"] = json!(policies);
        }

        if !self.service_identity.is_empty() {
            // The form is NAME, or NAME:DC1,DC2 for an identity that is valid only there.
            let identity = |text: &String| match text.split_once(':') {
                Some((name, list)) => {
                    json!({"ServiceName": name, "Datacenters": list.split(',').collect::<Vec<_>>()})
                }
                None => json!({"ServiceName": text}),
            };
            body["ServiceIdentities"] = self.service_identity.iter().map(identity).collect();
        }

        let mut nodes = Vec::new();
        for text in &self.node_identity {
            let Some((node, datacenter)) = text.rsplit_once(':') else {
                return Err(Failure::usage(format!(
                    "-node-identity {text:?} is invalid; accepted: NODE:DATACENTER"
                )));
            };
            nodes.push(json!({"NodeName": node, "Datacenter": datacenter}));
        }
        if !nodes.is_empty() {
            body["NodeIdentities"] = json!(nodes);
        }

        if let Some(template) = &self.templated_policy {
            body["TemplatedPolicies"] =
                json!([{"TemplateName": template, "TemplateVariables": variables(&self.var)?}]);
        }
        Ok(())
    }
}

/// Parses the variables of a template.
pub(crate) fn variables(pairs: &[String]) -> Result<Value, Failure> {
    let mut variables = json!({});
    for pair in pairs {
        let Some((name, value)) = pair.split_once(':') else {
            return Err(Failure::usage(format!(
                "-var {pair:?} is invalid; accepted: NAME:VALUE"
            )));
        };
        variables[name] = json!(value);
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_the_format_that_scripts_parse() {
        let value = json!({"AccessorID": "a", "SecretID": "s", "Description": "", "Local": false,
            "Policies": [{"ID": "1", "Name": "p"}], "ServiceIdentities": [{"ServiceName": "web"}]});
        let expect = "AccessorID:       a\nSecretID:         s\nDescription:      \nLocal:            \
             false\nPolicies:\n   1 - p\nService Identities:\n   web (Datacenters: all)\n";
        assert_eq!(token(&fields_of(&value).unwrap()), expect);
    }

    #[test]
    fn only_given_permissions_are_changed() {
        let mut body = json!({"Policies": [{"ID": "1"}], "NodeIdentities": [1]});
        let links = Links {
            policy_name: vec!["p".into()],
            service_identity: vec!["web:a,b".into(), "db".into()],
            ..Links::default()
        };
        links.write_to(&mut body).unwrap();
        let expect = json!({
            "Policies": [{"Name": "p"}],
            "NodeIdentities": [1],
            "ServiceIdentities": [
                {"ServiceName": "web", "Datacenters": ["a", "b"]},
                {"ServiceName": "db"},
            ],
        });
        assert_eq!(body, expect);
        let wrong = Links {
            node_identity: vec!["n1".into()],
            ..Links::default()
        };
        assert!(
            wrong
                .write_to(&mut body)
                .unwrap_err()
                .text
                .contains("NODE:DATACENTER")
        );
    }
}
