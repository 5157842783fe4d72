//! `acl auth-method`, `acl binding-rule` and `acl templated-policy`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::format::{listed, method, policy, print_object, rule, template, variables, whole_id};
use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure};
use crate::flags::{ListFlag, ShapeFlag};
use crate::input::{argument_text, parse_json};
use crate::output::print_line;

/// Manage auth methods
#[derive(Debug, Args)]
pub(crate) struct Methods {
    #[command(subcommand)]
    command: MethodCommand,
}

#[derive(Debug, Subcommand)]
enum MethodCommand {
    /// Create an auth method
    Create(Box<MethodWrite>),
    /// Show an auth method
    Read(Named),
    /// Update an auth method; settings that are not given stay unchanged
    Update(Box<MethodWrite>),
    /// Delete an auth method and the tokens created by its logins
    Delete(Named),
    /// List auth methods
    List(List),
}

#[derive(Debug, Args)]
struct MethodWrite {
    /// Name of the auth method
    #[arg(long)]
    name: String,
    /// Type of the auth method, for example jwt or kubernetes
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Name shown to users
    #[arg(long)]
    display_name: Option<String>,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Lifetime of its tokens, for example 1h
    #[arg(long, value_name = "TIME")]
    max_token_ttl: Option<String>,
    /// Scope of its tokens: local or global
    #[arg(long)]
    token_locality: Option<String>,
    /// Settings as JSON; `-` reads standard input, `@FILE` a file
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// Address of the Kubernetes API server [default: that of the servers' own pods]
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// Its CA certificate, PEM; `@FILE` reads a file
    #[arg(long, value_name = "PEM")]
    kubernetes_ca_cert: Option<String>,
    /// Token with which the servers ask it; `@FILE` reads a file
    #[arg(long, value_name = "JWT")]
    kubernetes_service_account_jwt: Option<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Named {
    /// Name
    #[arg(long)]
    name: String,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct List {
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Manage binding rules
#[derive(Debug, Args)]
pub(crate) struct Rules {
    #[command(subcommand)]
    command: RuleCommand,
}

#[derive(Debug, Subcommand)]
enum RuleCommand {
    /// Create a binding rule
    Create(RuleWrite),
    /// Show a binding rule
    Read(ById),
    /// Update a binding rule
    Update(RuleWrite),
    /// Delete a binding rule
    Delete(ById),
    /// List binding rules
    List(RuleList),
}

#[derive(Debug, Args)]
struct RuleWrite {
    /// Id of the rule to update, or a unique prefix of it
    #[arg(long)]
    id: Option<String>,
    /// Auth method that the rule belongs to
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Type of binding: service, node, role, policy or templated-policy
    #[arg(long, value_name = "TYPE")]
    bind_type: Option<String>,
    /// Name to bind to; may refer to the login, for example web-${value.name}
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
    /// Apply the rule only to logins that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    selector: Option<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct ById {
    /// Id of the rule, or a unique prefix of it
    #[arg(long)]
    id: String,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct RuleList {
    /// List only rules of this auth method
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Manage policy templates
#[derive(Debug, Args)]
pub(crate) struct Templates {
    #[command(subcommand)]
    command: TemplateCommand,
}

#[derive(Debug, Subcommand)]
enum TemplateCommand {
    /// List policy templates
    List(List),
    /// Show a policy template
    Read(Named),
    /// Show the policy that a template generates
    Preview(Preview),
}

#[derive(Debug, Args)]
struct Preview {
    /// Name of the template
    #[arg(long)]
    name: String,
    /// Variable of the template, for example name:web; may be repeated
    #[arg(long, value_name = "NAME:VALUE")]
    var: Vec<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

const METHOD: &str = "/v1/acl/auth-method/";
const RULE: &str = "/v1/acl/binding-rule/";
const RULES: &str = "/v1/acl/binding-rules";

/// Sets the fields that were given.
fn fill<const N: usize>(body: &mut Value, members: [(&str, &Option<String>); N]) {
    for (member, value) in members {
        if let Some(value) = value {
            body[member] = json!(value);
        }
    }
}

fn write_method(flags: &MethodWrite, body: &mut Value) -> Result<(), Failure> {
    body["Name"] = json!(flags.name);
    fill(
        body,
        [
            ("Type", &flags.kind),
            ("DisplayName", &flags.display_name),
            ("Description", &flags.description),
            ("MaxTokenTTL", &flags.max_token_ttl),
            ("TokenLocality", &flags.token_locality),
        ],
    );
    if let Some(word) = &flags.config {
        body["Config"] = parse_json("-config is not JSON", &argument_text(word)?)?;
    }
    for (field, word) in [
        ("Host", &flags.kubernetes_host),
        ("CACert", &flags.kubernetes_ca_cert),
        ("ServiceAccountJWT", &flags.kubernetes_service_account_jwt),
    ] {
        // The server refuses settings that are not an object.
        if let Some(word) = word
            .as_ref()
            .filter(|_| body["Config"].is_object() || body["Config"].is_null())
        {
            body["Config"][field] = argument_text(word)?.into();
        }
    }
    Ok(())
}

/// Runs a subcommand of `acl auth-method`.
pub(crate) async fn methods(methods: Methods) -> CommandResult {
    match methods.command {
        MethodCommand::Create(flags) => {
            let mut body = json!({});
            write_method(&flags, &mut body)?;
            let doing = "Failed to create new auth method";
            let answer = flags
                .client
                .api()?
                .put_json(doing, Target::new("/v1/acl/auth-method"), &body)
                .await?;
            print_object(&decode(doing, &answer)?, &flags.shape, method)?;
        }

        MethodCommand::Update(flags) => {
            let api = flags.client.api()?;
            // An update replaces the whole method, so it starts from the stored one.
            let mut body = api
                .json("Error reading auth method", Target::of(METHOD, &flags.name))
                .await?;
            write_method(&flags, &mut body)?;
            let doing = "Error updating auth method";
            let answer = api
                .put_json(doing, Target::of(METHOD, &flags.name), &body)
                .await?;
            print_object(&decode(doing, &answer)?, &flags.shape, method)?;
        }

        MethodCommand::Read(flags) => {
            let found = flags
                .client
                .api()?
                .json("Error reading auth method", Target::of(METHOD, &flags.name))
                .await?;
            print_object(&found, &flags.shape, method)?;
        }

        MethodCommand::Delete(flags) => {
            flags
                .client
                .api()?
                .delete(
                    "Error deleting auth method",
                    Target::of(METHOD, &flags.name),
                )
                .await?;
            print_line(format!("Auth method {:?} deleted successfully", flags.name))?;
        }

        MethodCommand::List(flags) => {
            let target = Target::new("/v1/acl/auth-methods");
            let api = flags.client.api()?;
            let found = api.list("Error listing auth methods", target).await?;
            listed(&found, &flags.shape, method)?;
        }
    }
    Ok(0)
}

fn write_rule(flags: &RuleWrite, body: &mut Value) {
    fill(
        body,
        [
            ("AuthMethod", &flags.method),
            ("Description", &flags.description),
            ("BindType", &flags.bind_type),
            ("BindName", &flags.bind_name),
            ("Selector", &flags.selector),
        ],
    );
}

/// Runs a subcommand of `acl binding-rule`.
pub(crate) async fn rules(rules: Rules) -> CommandResult {
    match rules.command {
        RuleCommand::Create(flags) => {
            if flags.id.is_some() {
                return Err(Failure::usage("-id cannot be set for a new rule"));
            }
            let mut body = json!({});
            write_rule(&flags, &mut body);
            let doing = "Failed to create new binding rule";
            let answer = flags
                .client
                .api()?
                .put_json(doing, Target::new("/v1/acl/binding-rule"), &body)
                .await?;
            print_object(&decode(doing, &answer)?, &flags.shape, rule)?;
        }

        RuleCommand::Update(flags) => {
            let api = flags.client.api()?;
            let id = flags
                .id
                .as_deref()
                .ok_or_else(|| Failure::usage("Must specify the -id parameter"))?;
            let id = whole_id(&api, "binding rule", RULES, "ID", id).await?;
            // An update replaces the whole rule, so it starts from the stored one.
            let mut body = api
                .json("Error reading binding rule", Target::of(RULE, &id))
                .await?;
            write_rule(&flags, &mut body);
            let doing = "Error updating binding rule";
            let answer = api.put_json(doing, Target::of(RULE, &id), &body).await?;
            print_object(&decode(doing, &answer)?, &flags.shape, rule)?;
        }

        RuleCommand::Read(flags) => {
            let api = flags.client.api()?;
            let id = whole_id(&api, "binding rule", RULES, "ID", &flags.id).await?;
            print_object(
                &api.json("Error reading binding rule", Target::of(RULE, &id))
                    .await?,
                &flags.shape,
                rule,
            )?;
        }

        RuleCommand::Delete(flags) => {
            let api = flags.client.api()?;
            let id = whole_id(&api, "binding rule", RULES, "ID", &flags.id).await?;
            api.delete("Error deleting binding rule", Target::of(RULE, &id))
                .await?;
            print_line(format!("Binding rule {id:?} deleted successfully"))?;
        }

        RuleCommand::List(flags) => {
            let target = Target::new(RULES).maybe("authmethod", flags.method.as_deref());
            let api = flags.client.api()?;
            let found = api.list("Error listing binding rules", target).await?;
            listed(&found, &flags.shape, rule)?;
        }
    }
    Ok(0)
}

/// Runs a subcommand of `acl templated-policy`.
pub(crate) async fn templates(templates: Templates) -> CommandResult {
    match templates.command {
        TemplateCommand::List(flags) => {
            let target = Target::new("/v1/acl/templated-policies");
            let found: Option<BTreeMap<String, Value>> = flags
                .client
                .api()?
                .json("Error listing templated policies", target)
                .await?;
            let found = Vec::from_iter(found.unwrap_or_default().into_values());
            listed(&found, &flags.shape, template)?;
        }

        TemplateCommand::Read(flags) => {
            let target = Target::of("/v1/acl/templated-policy/name/", &flags.name);
            let found = flags
                .client
                .api()?
                .json("Error reading templated policy", target)
                .await?;
            print_object(&found, &flags.shape, template)?;
        }

        TemplateCommand::Preview(flags) => {
            let target = Target::of("/v1/acl/templated-policy/preview/", &flags.name);
            let body = variables(&flags.var)?.to_string();
            let doing = "Failed to generate the templated policy preview";
            let answer = flags
                .client
                .api()?
                .send(doing, Method::POST, target, body)
                .await?;
            print_object(&decode(doing, &answer)?, &flags.shape, policy)?;
        }
    }
    Ok(0)
}
