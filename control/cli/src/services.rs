//! `services`: registers and deregisters services, and exports them to peers. Its other commands
//! are in `inventory`.

use callboard_proto::api::loose;
use callboard_proto::check::SERF_HEALTH;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{Api, ClientFlags, Target, rows};
use crate::definition_file;
use crate::error::{CommandResult, Failure, Kind};
use crate::inventory::services::{self as operations, Operation};
use crate::output::{print_line, text};
use crate::responses::NodeInstances;

/// List, follow, register and drain services
#[derive(Debug, Args)]
pub(crate) struct Services {
    #[command(subcommand)]
    command: ServicesCommand,
}

#[derive(Debug, Subcommand)]
enum ServicesCommand {
    #[command(flatten)]
    Operation(Box<Operation>),
    /// Register services with an agent
    Register(Box<Register>),
    /// Deregister services from an agent
    Deregister(Deregister),
    /// Export a service to cluster peers
    Export(Export),
}

#[derive(Debug, Args)]
struct Register {
    /// Name of the service
    #[arg(long)]
    name: Option<String>,
    /// Id of the instance [default: the name]
    #[arg(long)]
    id: Option<String>,
    /// Address of the instance [default: the node's address]
    #[arg(long)]
    address: Option<String>,
    /// Port of the instance
    #[arg(long)]
    port: Option<u16>,
    /// Unix socket of the instance, instead of a port
    #[arg(long, value_name = "PATH")]
    socket: Option<String>,
    /// Tag; may be repeated
    #[arg(long)]
    tag: Vec<String>,
    /// Metadata, for example version=2; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Tagged address, for example lan=10.0.0.5:8080; may be repeated
    #[arg(long, value_name = "NAME=ADDRESS")]
    tagged_address: Vec<String>,
    /// Kind of the service, for example connect-proxy
    #[arg(long)]
    kind: Option<String>,
    /// Register in the catalog under this node, which has no agent, as for an outside API
    #[arg(long, value_name = "NAME", requires_all = ["name", "address"], conflicts_with = "files")]
    node: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
    /// Files with service definitions, HCL or JSON; `-` reads standard input
    files: Vec<String>,
}

#[derive(Debug, Args)]
struct Deregister {
    /// Id of the instance
    #[arg(long)]
    id: Option<String>,
    /// Node without an agent under which it was registered
    #[arg(long, value_name = "NAME", requires = "id", conflicts_with = "files")]
    node: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
    /// Files with service definitions, HCL or JSON; `-` reads standard input
    files: Vec<String>,
}

#[derive(Debug, Args)]
struct Export {
    /// Name of the service
    #[arg(long)]
    name: String,
    /// Peers that can use it, separated by commas
    #[arg(long, value_name = "PEERS", value_delimiter = ',')]
    consumer_peers: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs a subcommand of `services`.
pub(crate) async fn run(services: Services) -> CommandResult {
    match services.command {
        ServicesCommand::Operation(operation) => Box::pin(operations::run(*operation)).await,
        ServicesCommand::Register(flags) => register(*flags).await,
        ServicesCommand::Deregister(flags) => deregister(flags).await,
        ServicesCommand::Export(flags) => export(flags).await,
    }
}

/// Reads the definitions from files.
fn defined(files: &[String]) -> Result<Vec<Value>, Failure> {
    let mut found = Vec::new();
    for path in files {
        let mut value = definition_file::read(path, &format!("reading {path}"))?;
        let before = found.len();
        let is_service =
            |key: &str| key.eq_ignore_ascii_case("service") || key.eq_ignore_ascii_case("services");
        for (_, given) in value
            .as_object_mut()
            .into_iter()
            .flatten()
            .filter(|(key, _)| is_service(key))
        {
            match given.take() {
                Value::Array(list) => found.extend(list),
                one @ Value::Object(_) => found.push(one),
                _ => {}
            }
        }
        if found.len() == before {
            return Err(Failure::usage(format!(
                "{path} defines no service; expected the key `service` or `services`"
            )));
        }
    }
    Ok(found.into_iter().map(loose::service).collect())
}

/// A field of a definition, whose names can be spelled in several ways.
fn member(definition: &Value, name: &str) -> Option<String> {
    definition_file::field(definition, name)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

fn pair<'a>(flag: &str, text: &'a str) -> Result<(&'a str, &'a str), Failure> {
    text.split_once('=')
        .ok_or_else(|| Failure::usage(format!("{flag} {text:?} is invalid; accepted: KEY=VALUE")))
}

/// Builds the JSON body that registers a service from the flags of `services register`.
fn from_flags(flags: &Register) -> Result<Value, Failure> {
    let mut body = Map::new();
    let texts = [
        ("Name", &flags.name),
        ("ID", &flags.id),
        ("Address", &flags.address),
        ("SocketPath", &flags.socket),
        ("Kind", &flags.kind),
    ];
    for (member, value) in texts {
        if let Some(value) = value {
            body.insert(member.to_owned(), json!(value));
        }
    }
    if let Some(port) = flags.port {
        body.insert("Port".to_owned(), json!(port));
    }
    if !flags.tag.is_empty() {
        body.insert("Tags".to_owned(), json!(flags.tag));
    }

    let mut meta = Map::new();
    for text in &flags.meta {
        let (key, value) = pair("-meta", text)?;
        meta.insert(key.to_owned(), json!(value));
    }
    if !meta.is_empty() {
        body.insert("Meta".to_owned(), Value::Object(meta));
    }

    let mut addresses = Map::new();
    for text in &flags.tagged_address {
        let (name, address) = pair("-tagged-address", text)?;
        let parsed = address
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
        // An address without a port has that of the instance.
        let (host, port) = parsed.unwrap_or((address, flags.port.unwrap_or_default()));
        addresses.insert(name.to_owned(), json!({"Address": host, "Port": port}));
    }
    if !addresses.is_empty() {
        body.insert("TaggedAddresses".to_owned(), Value::Object(addresses));
    }
    Ok(Value::Object(body))
}

async fn register(flags: Register) -> CommandResult {
    let api = flags.client.api()?;
    if let Some(node) = &flags.node {
        return register_outside(&api, node, &flags).await;
    }
    api.require_own_datacenter("services register").await?;
    let definitions = match (flags.files.is_empty(), &flags.name) {
        (true, None) => {
            return Err(Failure::usage(
                "Service registration requires at least one argument or flags.",
            ));
        }
        (false, Some(_)) => return Err(Failure::usage("set either files or -name, not both")),
        (true, Some(_)) => vec![from_flags(&flags)?],
        (false, None) => defined(&flags.files)?,
    };

    for definition in &definitions {
        let name = member(definition, "name").unwrap_or_default();
        let doing = format!("Error registering service {name:?}");
        api.put_json(
            &doing,
            Target::new("/v1/agent/service/register"),
            definition,
        )
        .await?;
        print_line(format!("Registered service: {name}"))?;
    }
    Ok(0)
}

async fn deregister(flags: Deregister) -> CommandResult {
    let api = flags.client.api()?;
    if let (Some(node), Some(id)) = (&flags.node, &flags.id) {
        return deregister_outside(&api, node, id).await;
    }
    api.require_own_datacenter("services deregister").await?;
    let ids: Vec<String> = match (&flags.id, flags.files.is_empty()) {
        (Some(id), true) => vec![id.clone()],
        (None, false) => {
            let id = |definition: &Value| {
                member(definition, "id").or_else(|| member(definition, "name"))
            };
            defined(&flags.files)?.iter().filter_map(id).collect()
        }
        (Some(_), false) => return Err(Failure::usage("set either files or -id, not both")),
        (None, true) => {
            return Err(Failure::usage(
                "Service deregistration requires at least one argument or flags.",
            ));
        }
    };

    for id in &ids {
        let doing = format!("Error deregistering service {id:?}");
        api.put(&doing, Target::of("/v1/agent/service/deregister/", id), "")
            .await?;
        print_line(format!("Deregistered service: {id}"))?;
    }
    Ok(0)
}

/// Registers an instance that depends on no agent, and so stays healthy when a host stops.
async fn register_outside(api: &Api, node: &str, flags: &Register) -> CommandResult {
    require_no_agent(api, node).await?;
    let name = flags.name.as_deref().unwrap_or_default();
    let mut service = from_flags(flags)?;
    // The catalog has another key for the name than an agent.
    if let Some(fields) = service.as_object_mut() {
        fields.remove("Name");
    }
    service["Service"] = name.into();

    // Other instances of the node have addresses of their own, so an existing node stays as it is.
    let body =
        json!({"Node": node, "Address": flags.address, "SkipNodeUpdate": true, "Service": service});
    let doing = format!("Error registering service {name:?}");
    api.put_json(&doing, Target::new("/v1/catalog/register"), &body)
        .await?;
    print_line(format!("Registered service: {name}")).map(|()| 0)
}

async fn deregister_outside(api: &Api, node: &str, id: &str) -> CommandResult {
    require_no_agent(api, node).await?;
    let doing = format!("Error deregistering service {id:?}");
    // The catalog reports no error for an unknown instance.
    let known: Option<NodeInstances> = api
        .json(&doing, Target::of("/v1/catalog/node/", node))
        .await?;
    if !known.is_some_and(|known| known.services.contains_key(id)) {
        let text = format!("the node {node} has no instance {id}");
        return Err(Failure::new(Kind::NotFound, text));
    }

    let body = json!({"Node": node, "ServiceID": id});
    api.put_json(&doing, Target::new("/v1/catalog/deregister"), &body)
        .await?;
    print_line(format!("Deregistered service: {id}")).map(|()| 0)
}

/// An agent undoes every change to the instances of its node that it has not made itself.
async fn require_no_agent(api: &Api, node: &str) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Check {
        #[serde(rename = "CheckID")]
        id: String,
    }

    let checks: Vec<Check> = api
        .json(
            "Error reading the node",
            Target::of("/v1/health/node/", node),
        )
        .await?;
    if checks.iter().any(|check| check.id == SERF_HEALTH) {
        let failure = Failure::new(Kind::Conflict, format!("the node {node} has an agent"));
        return Err(failure.hint("name another node, or run the command there without -node"));
    }
    Ok(())
}

/// Adds the service to the config entry `exported-services`, unless the entry was changed in the
/// meantime.
async fn export(flags: Export) -> CommandResult {
    if flags.consumer_peers.is_empty() {
        return Err(Failure::usage("Missing the required -consumer-peers flag"));
    }

    let api = flags.client.api()?;
    let path = "/v1/config/exported-services/default";
    let found: Option<Value> = api
        .json_if(
            "Error reading config entry exported-services/default",
            Target::new(path),
        )
        .await?;

    // The entry stays JSON, so that its other services are written back unchanged. Index 0 creates
    // it.
    let index = found
        .as_ref()
        .map(|entry| text(entry, "ModifyIndex"))
        .unwrap_or_else(|| "0".to_owned());
    let mut services = found
        .map(|entry| rows(entry["Services"].clone()))
        .unwrap_or_default();

    let place = services
        .iter()
        .position(|service| text(service, "Name") == flags.name);
    let place = place.unwrap_or_else(|| {
        services.push(json!({"Name": flags.name, "Consumers": []}));
        services.len() - 1
    });
    let mut consumers = rows(services[place]["Consumers"].clone());
    for peer in &flags.consumer_peers {
        if !consumers
            .iter()
            .any(|consumer| text(consumer, "Peer") == *peer)
        {
            consumers.push(json!({"Peer": peer}));
        }
    }
    services[place]["Consumers"] = Value::Array(consumers);

    write_exported(&api, &services, &index).await?;
    let peers = flags.consumer_peers.join(",");
    print_line(format!(
        "Successfully exported service {:?} to cluster peers {peers:?}",
        flags.name
    ))?;
    Ok(0)
}

async fn write_exported(api: &Api, services: &[Value], index: &str) -> Result<(), Failure> {
    let entry = json!({"Kind": "exported-services", "Name": "default", "Services": services});
    let doing = "Error writing config entry exported-services/default";
    let answer = api
        .put_json(
            doing,
            Target::new("/v1/config").parameter("cas", index),
            &entry,
        )
        .await?;
    match serde_json::from_slice(&answer.body) {
        Ok(true) => Ok(()),
        _ => Err(Failure::new(
            Kind::Conflict,
            "Error! the entry was changed by another client; try again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_of_definitions_can_have_any_spelling() {
        let definition = json!({"Name": "web", "id": "", "ADDRESS": "a"});
        assert_eq!(member(&definition, "name").as_deref(), Some("web"));
        assert_eq!(member(&definition, "id"), None);
        assert_eq!(member(&definition, "address").as_deref(), Some("a"));
    }
}
