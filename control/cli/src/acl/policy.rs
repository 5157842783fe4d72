//! `acl policy` and `acl role`.

use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::format::{Links, Policy, Role, Which, listed, policy, print_object, role};
use crate::client::{Api, ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure};
use crate::flags::{ListFlag, ShapeFlag};
use crate::input::argument_text;
use crate::output::{print_line, text};

/// Manage policies
#[derive(Debug, Args)]
pub(crate) struct Policies {
    #[command(subcommand)]
    command: PolicyCommand,
}

#[derive(Debug, Subcommand)]
enum PolicyCommand {
    /// Create a policy
    Create(PolicyCreate),
    /// Show a policy
    Read(Read),
    /// Update a policy
    Update(PolicyUpdate),
    /// Delete a policy
    Delete(Delete),
    /// List policies
    List(List),
}

/// Manage roles, which combine policies
#[derive(Debug, Args)]
pub(crate) struct Roles {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Create a role
    Create(RoleCreate),
    /// Show a role
    Read(Read),
    /// Update a role
    Update(RoleUpdate),
    /// Delete a role
    Delete(Delete),
    /// List roles
    List(List),
}

#[derive(Debug, Args)]
struct PolicyCreate {
    /// Name
    #[arg(long)]
    name: String,
    /// Description
    #[arg(long, default_value = "")]
    description: String,
    /// Rules as HCL or JSON, for example 'key_prefix "app/" { policy = "read" }'; `-` reads
    /// standard input, `@FILE` a file
    #[arg(long)]
    rules: Option<String>,
    /// Apply the policy only in this datacenter; may be repeated
    #[arg(long, value_name = "NAME")]
    valid_datacenter: Vec<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct PolicyUpdate {
    #[command(flatten)]
    which: Which,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Rules as HCL or JSON; `-` reads standard input, `@FILE` a file
    #[arg(long)]
    rules: Option<String>,
    /// Apply the policy only in this datacenter; may be repeated
    #[arg(long, value_name = "NAME")]
    valid_datacenter: Vec<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct RoleCreate {
    /// Name
    #[arg(long)]
    name: String,
    /// Description
    #[arg(long, default_value = "")]
    description: String,
    #[command(flatten)]
    links: Links,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct RoleUpdate {
    #[command(flatten)]
    which: Which,
    /// Description
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    links: Links,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Read {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Delete {
    #[command(flatten)]
    which: Which,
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

/// The differences between the commands for policies and for roles.
struct ObjectType<T> {
    what: &'static str,
    title: &'static str,
    one: &'static str,
    all: &'static str,
    lines: fn(&T) -> String,
}

const POLICY: ObjectType<Policy> = ObjectType {
    what: "policy",
    title: "Policy",
    one: "/v1/acl/policy/",
    all: "/v1/acl/policies",
    lines: policy,
};

const ROLE: ObjectType<Role> = ObjectType {
    what: "role",
    title: "Role",
    one: "/v1/acl/role/",
    all: "/v1/acl/roles",
    lines: role,
};

impl<T: DeserializeOwned> ObjectType<T> {
    async fn find(&self, api: &Api, which: &Which) -> Result<Value, Failure> {
        which.find(api, self.what, self.one, self.all).await
    }

    async fn create(&self, client: &ClientFlags, shape: &ShapeFlag, body: &Value) -> CommandResult {
        let doing = format!("Failed to create new {}", self.what);
        let target = Target::new(self.one.trim_end_matches('/'));
        let answer = client.api()?.put_json(&doing, target, body).await?;
        print_object(&decode(&doing, &answer)?, shape, self.lines)?;
        Ok(0)
    }

    async fn update(&self, api: &Api, shape: &ShapeFlag, body: &Value) -> CommandResult {
        let doing = format!("Error updating {}", self.what);
        let answer = api
            .put_json(&doing, Target::of(self.one, &text(body, "ID")), body)
            .await?;
        print_object(&decode(&doing, &answer)?, shape, self.lines)?;
        Ok(0)
    }

    async fn read(&self, flags: Read) -> CommandResult {
        let api = flags.client.api()?;
        print_object(
            &self.find(&api, &flags.which).await?,
            &flags.shape,
            self.lines,
        )?;
        Ok(0)
    }

    async fn delete(&self, flags: Delete) -> CommandResult {
        let api = flags.client.api()?;
        let id = text(&self.find(&api, &flags.which).await?, "ID");
        api.delete(
            &format!("Error deleting {} {id:?}", self.what),
            Target::of(self.one, &id),
        )
        .await?;
        print_line(format!("{} {id:?} deleted successfully", self.title))?;
        Ok(0)
    }

    async fn list(&self, flags: List) -> CommandResult {
        let doing = format!("Error listing {}", self.what);
        let api = flags.client.api()?;
        let found = api.list(&doing, Target::new(self.all)).await?;
        listed(&found, &flags.shape, self.lines)?;
        Ok(0)
    }
}

/// Runs a subcommand of `acl policy`.
pub(crate) async fn policies(policies: Policies) -> CommandResult {
    match policies.command {
        PolicyCommand::Create(flags) => {
            let mut body = json!({"Name": flags.name, "Description": flags.description});
            let rules = flags.rules.as_deref().map(argument_text).transpose()?;
            body["Rules"] = json!(rules.unwrap_or_default());
            if !flags.valid_datacenter.is_empty() {
                body["Datacenters"] = json!(flags.valid_datacenter);
            }
            POLICY.create(&flags.client, &flags.shape, &body).await
        }

        PolicyCommand::Update(flags) => {
            // An update replaces the whole policy, so it starts from the stored one.
            let api = flags.client.api()?;
            let mut body = POLICY.find(&api, &flags.which.to_update()).await?;
            let changes = [
                ("Name", flags.which.name.clone()),
                ("Description", flags.description),
                (
                    "Rules",
                    flags.rules.as_deref().map(argument_text).transpose()?,
                ),
            ];
            for (member, value) in changes {
                if let Some(value) = value {
                    body[member] = json!(value);
                }
            }
            if !flags.valid_datacenter.is_empty() {
                body["Datacenters"] = json!(flags.valid_datacenter);
            }
            POLICY.update(&api, &flags.shape, &body).await
        }

        PolicyCommand::Read(flags) => POLICY.read(flags).await,
        PolicyCommand::Delete(flags) => POLICY.delete(flags).await,
        PolicyCommand::List(flags) => POLICY.list(flags).await,
    }
}

/// Runs a subcommand of `acl role`.
pub(crate) async fn roles(roles: Roles) -> CommandResult {
    match roles.command {
        RoleCommand::Create(flags) => {
            let mut body = json!({"Name": flags.name, "Description": flags.description});
            flags.links.write_to(&mut body)?;
            ROLE.create(&flags.client, &flags.shape, &body).await
        }

        RoleCommand::Update(flags) => {
            // An update replaces the whole role, so it starts from the stored one.
            let api = flags.client.api()?;
            let mut body = ROLE.find(&api, &flags.which.to_update()).await?;
            for (member, value) in [
                ("Name", flags.which.name.clone()),
                ("Description", flags.description),
            ] {
                if let Some(value) = value {
                    body[member] = json!(value);
                }
            }
            flags.links.write_to(&mut body)?;
            ROLE.update(&api, &flags.shape, &body).await
        }

        RoleCommand::Read(flags) => ROLE.read(flags).await,
        RoleCommand::Delete(flags) => ROLE.delete(flags).await,
        RoleCommand::List(flags) => ROLE.list(flags).await,
    }
}
