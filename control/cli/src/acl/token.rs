//! `acl token`.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::format::{Links, linked, listed, print_object, token, whole_id};
use crate::client::{Api, ClientFlags, Secret, Target, decode, rows};
use crate::error::{CommandResult, Failure};
use crate::flags::{ListFlag, ShapeFlag};
use crate::output::{print_line, text};

/// The path of the list.
const ALL: &str = "/v1/acl/tokens";
/// The path of one token.
const ONE: &str = "/v1/acl/token/";

/// Manage tokens
#[derive(Debug, Args)]
pub(crate) struct Tokens {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token
    Create(Box<Create>),
    /// Show a token
    Read(Read),
    /// Update a token
    Update(Box<Update>),
    /// Create a token with the same permissions as another one
    Clone(Copied),
    /// Delete a token
    Delete(One),
    /// List tokens
    List(List),
}

#[derive(Debug, Args)]
struct Create {
    /// Description
    #[arg(long, default_value = "")]
    description: String,
    /// Make the token valid only in this datacenter
    #[arg(long)]
    local: bool,
    /// Accessor id, a UUID [default: random]
    #[arg(long, value_name = "ID")]
    accessor: Option<String>,
    /// Secret, a UUID [default: random]
    #[arg(long)]
    secret: Option<Secret>,
    /// Lifetime, for example 24h
    #[arg(long, value_name = "TIME")]
    expires_ttl: Option<String>,
    /// Role by id; may be repeated
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Role by name; may be repeated
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    #[command(flatten)]
    links: Links,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Accessor {
    /// Accessor id of the token, or a unique prefix of it
    #[arg(long, alias = "id", value_name = "ID")]
    accessor_id: Option<String>,
}

#[derive(Debug, Args)]
struct Read {
    #[command(flatten)]
    which: Accessor,
    /// Show the token that this command uses
    #[arg(long = "self")]
    own: bool,
    /// Include the policies and roles in full
    #[arg(long)]
    expanded: bool,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Update {
    #[command(flatten)]
    which: Accessor,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Policy to add, by id; may be repeated
    #[arg(long, value_name = "ID")]
    append_policy_id: Vec<String>,
    /// Policy to add, by name; may be repeated
    #[arg(long, value_name = "NAME")]
    append_policy_name: Vec<String>,
    /// Role by id; may be repeated
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Role by name; may be repeated
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    #[command(flatten)]
    links: Links,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Copied {
    #[command(flatten)]
    which: Accessor,
    /// Description [default: the original token's description]
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct One {
    #[command(flatten)]
    which: Accessor,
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

impl Accessor {
    async fn id(&self, api: &Api) -> Result<String, Failure> {
        match self.accessor_id.as_deref().filter(|id| !id.is_empty()) {
            Some(id) => whole_id(api, "token", ALL, "AccessorID", id).await,
            None => Err(Failure::usage("Must specify the -accessor-id parameter")),
        }
    }
}

/// Runs a subcommand of `acl token`.
pub(crate) async fn run(tokens: Tokens) -> CommandResult {
    match tokens.command {
        TokenCommand::Create(flags) => create(*flags).await,
        TokenCommand::Read(flags) => read(flags).await,
        TokenCommand::Update(flags) => update(*flags).await,
        TokenCommand::Clone(flags) => copy(flags).await,
        TokenCommand::Delete(flags) => {
            let api = flags.client.api()?;
            let id = flags.which.id(&api).await?;
            api.delete(
                &format!("Error deleting token {id:?}"),
                Target::of(ONE, &id),
            )
            .await?;
            print_line(format!("Token {id:?} deleted successfully"))?;
            Ok(0)
        }
        TokenCommand::List(flags) => {
            let api = flags.client.api()?;
            let found = api.list("Error listing tokens", Target::new(ALL)).await?;
            listed(&found, &flags.shape, token)?;
            Ok(0)
        }
    }
}

async fn create(flags: Create) -> CommandResult {
    let mut body = json!({"Description": flags.description, "Local": flags.local});
    flags.links.write_to(&mut body)?;
    let roles = linked(&flags.role_id, &flags.role_name);
    if !roles.is_empty() {
        body["Roles"] = json!(roles);
    }
    let texts = [
        ("AccessorID", flags.accessor),
        ("SecretID", flags.secret.map(|secret| secret.0)),
        ("ExpirationTTL", flags.expires_ttl),
    ];
    for (member, value) in texts {
        if let Some(value) = value {
            body[member] = json!(value);
        }
    }

    let doing = "Failed to create new token";
    let answer = flags
        .client
        .api()?
        .put_json(doing, Target::new("/v1/acl/token"), &body)
        .await?;
    print_object(&decode(doing, &answer)?, &flags.shape, token)?;
    Ok(0)
}

async fn read(flags: Read) -> CommandResult {
    let api = flags.client.api()?;
    let target = if flags.own {
        Target::new("/v1/acl/token/self")
    } else {
        Target::of(ONE, &flags.which.id(&api).await?)
    };
    let found: Value = api
        .json(
            "Error reading token",
            target.flag("expanded", flags.expanded),
        )
        .await?;
    print_object(&found, &flags.shape, token)?;
    Ok(0)
}

async fn update(flags: Update) -> CommandResult {
    let api = flags.client.api()?;
    let id = flags.which.id(&api).await?;
    let mut body: Value = api
        .json("Error reading token", Target::of(ONE, &id))
        .await?;

    if let Some(description) = flags.description {
        body["Description"] = json!(description);
    }
    flags.links.write_to(&mut body)?;
    let more = linked(&flags.append_policy_id, &flags.append_policy_name);
    if !more.is_empty() {
        body["Policies"] = json!([rows(body["Policies"].clone()), more].concat());
    }
    let roles = linked(&flags.role_id, &flags.role_name);
    if !roles.is_empty() {
        body["Roles"] = json!(roles);
    }

    // The response may not contain the secret, and it cannot be changed.
    if let Some(members) = body.as_object_mut() {
        members.remove("SecretID");
    }
    let doing = format!("Failed to update token {}", text(&body, "AccessorID"));
    let answer = api.put_json(&doing, Target::of(ONE, &id), &body).await?;
    print_object(&decode(&doing, &answer)?, &flags.shape, token)?;
    Ok(0)
}

async fn copy(flags: Copied) -> CommandResult {
    let api = flags.client.api()?;
    let id = flags.which.id(&api).await?;
    let body = flags.description.map_or_else(
        || json!({}),
        |description| json!({"Description": description}),
    );
    let doing = "Failed to clone token";
    let answer = api
        .put_json(doing, Target::new(format!("{ONE}{id}/clone")), &body)
        .await?;
    print_object(&decode(doing, &answer)?, &flags.shape, token)?;
    Ok(0)
}
