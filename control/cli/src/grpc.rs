//! `grpc bootstrap`: the file with which gRPC applications find services in this registry.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::client::{ClientFlags, Secret};
use crate::envoy_tls::AgentTls;
use crate::error::CommandResult;
use crate::grpc_address::{self, GrpcAddress};
use crate::output::print_json;

/// Configure gRPC applications
#[derive(Debug, Args)]
pub(crate) struct Grpc {
    #[command(subcommand)]
    command: GrpcCommand,
}

#[derive(Debug, Subcommand)]
enum GrpcCommand {
    Bootstrap(Box<Bootstrap>),
}

/// Print the bootstrap file of gRPC applications
///
/// With it, an application calls a service of this registry by the address xds:///NAME. The
/// variable GRPC_XDS_BOOTSTRAP names the file.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  callboard grpc bootstrap > grpc.json
  GRPC_XDS_BOOTSTRAP=grpc.json python3 app.py
  callboard grpc bootstrap -service web -zone eu-1a -client-token \"$TOKEN\" > grpc.json")]
struct Bootstrap {
    /// gRPC address of an agent or server, HOST:PORT; may be repeated to add fallbacks [env:
    /// CONSUL_GRPC_ADDR] [default: the address that the agent reports]
    #[arg(long, value_name = "ADDRESS")]
    grpc_addr: Vec<String>,
    /// File with the CA certificates to verify the agent, if its gRPC port has TLS
    #[arg(long, value_name = "FILE")]
    grpc_ca_file: Option<PathBuf>,
    /// Service of the application, whose settings for calls apply
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Zone of the application; it prefers instances there
    #[arg(long)]
    zone: Option<String>,
    /// Token for the application, with service:read on the services that it calls and node:read on
    /// their nodes
    #[arg(long, value_name = "TOKEN")]
    client_token: Option<Secret>,
    /// ID of the application in the agent's log [default: the service, or `app`]
    #[arg(long, value_name = "ID")]
    node_id: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `grpc bootstrap`: prints the file that tells a gRPC client its xDS servers and who it is.
pub(crate) async fn run(grpc: Grpc) -> CommandResult {
    let GrpcCommand::Bootstrap(flags) = grpc.command;
    let api = flags.client.api()?;
    let mut servers = Vec::new();
    if flags.grpc_addr.is_empty() {
        servers.push(server(&grpc_address::find(&api, None).await?, &flags));
    }
    for address in &flags.grpc_addr {
        servers.push(server(
            &grpc_address::find(&api, Some(address)).await?,
            &flags,
        ));
    }

    let id = flags
        .node_id
        .as_deref()
        .or(flags.service.as_deref())
        .unwrap_or("app");
    // Node.js refuses a node without a locality.
    let mut node = json!({"id": id, "locality": {}});
    if let Some(zone) = &flags.zone {
        node["locality"] = json!({"zone": zone});
    }
    if let Some(service) = &flags.service {
        node["cluster"] = json!(service);
    }
    if let Some(Secret(token)) = &flags.client_token {
        node["metadata"] = json!({"token": token});
    }

    print_json(&json!({"xds_servers": servers, "node": node}))?;
    Ok(0)
}

fn server(address: &GrpcAddress, flags: &Bootstrap) -> Value {
    let config = AgentTls::new(flags.client.tls(), flags.grpc_ca_file.clone(), None).for_grpc();
    let credentials = match address.tls || flags.grpc_ca_file.is_some() {
        false => json!({"type": "insecure"}),
        true if config == json!({}) => json!({"type": "tls"}),
        true => json!({"type": "tls", "config": config}),
    };
    json!({
        "server_uri": address.authority(),
        "channel_creds": [credentials],
        "server_features": ["xds_v3"],
    })
}
