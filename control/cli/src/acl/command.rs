//! `acl`: bootstrap, agent tokens, and the subcommands for tokens, policies, roles and auth
//! methods.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::format::{print_object, token};
use super::{auth_method, policy, token};
use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::ShapeFlag;
use crate::input::file_text;
use crate::output::print_line;

/// Manage access control
#[derive(Debug, Args)]
pub(crate) struct Acl {
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// Create the first management token
    Bootstrap(Bootstrap),
    /// Manage tokens
    Token(token::Tokens),
    /// Manage policies
    Policy(policy::Policies),
    /// Manage roles, which combine policies
    Role(policy::Roles),
    /// Manage auth methods, which let users log in
    AuthMethod(auth_method::Methods),
    /// Manage binding rules, which decide what a login may do
    BindingRule(auth_method::Rules),
    /// Show policy templates
    TemplatedPolicy(auth_method::Templates),
    /// Set a token that an agent uses itself
    SetAgentToken(SetAgentToken),
}

#[derive(Debug, Args)]
struct Bootstrap {
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
    /// File with the secret of the new token; `-` reads standard input [default: a random secret]
    secret: Option<String>,
}

#[derive(Debug, Args)]
struct SetAgentToken {
    #[command(flatten)]
    client: ClientFlags,
    /// Type of the token: default, agent, recovery, replication, config_file_service_registration
    /// or dns
    kind: String,
    /// Secret of the token
    secret: crate::client::Secret,
}

/// Runs a subcommand of `acl`.
pub(crate) async fn run(acl: Acl) -> CommandResult {
    match acl.command {
        AclCommand::Bootstrap(bootstrap) => create_first_token(bootstrap).await,
        AclCommand::Token(tokens) => token::run(tokens).await,
        AclCommand::Policy(policies) => policy::policies(policies).await,
        AclCommand::Role(roles) => policy::roles(roles).await,
        AclCommand::AuthMethod(methods) => auth_method::methods(methods).await,
        AclCommand::BindingRule(rules) => auth_method::rules(rules).await,
        AclCommand::TemplatedPolicy(templates) => auth_method::templates(templates).await,
        AclCommand::SetAgentToken(set) => {
            let target = Target::of(
                "/v1/agent/token/",
                if set.kind == "recovery" {
                    "agent_recovery"
                } else {
                    &set.kind
                },
            );
            let doing = format!("Failed to set ACL token {:?}", set.kind);
            set.client
                .api()?
                .put_json(&doing, target, &json!({"Token": set.secret.0}))
                .await?;
            print_line(format!("ACL token {:?} set successfully", set.kind))?;
            Ok(0)
        }
    }
}

async fn create_first_token(bootstrap: Bootstrap) -> CommandResult {
    let body = match &bootstrap.secret {
        None => String::new(),
        Some(path) => {
            let secret = file_text(path)?.trim().to_owned();
            if secret.is_empty() {
                return Err(Failure::new(
                    Kind::Usage,
                    format!("{path} contains no secret"),
                ));
            }
            json!({"BootstrapSecret": secret}).to_string()
        }
    };
    let doing = "Failed ACL bootstrapping";
    let answer = bootstrap
        .client
        .api()?
        .put(doing, Target::new("/v1/acl/bootstrap"), body)
        .await?;
    let made: Value = decode(doing, &answer)?;
    print_object(&made, &bootstrap.shape, token)?;
    Ok(0)
}
