//! `connect envoy`: starts Envoy as the proxy of a registered service, or prints its bootstrap file.

use std::io::{PipeReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use serde_json::{Value, json};

use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::grpc_address::{self, GrpcAddress};
use crate::output::print_json;

/// The name of the Envoy cluster that points at the agent.
const AGENT: &str = "local_agent";

/// The maximum size of a compiled regular expression, as in Consul. Envoy's own 100 refuses even `[^/]{1,32}`.
const REGEX_PROGRAM_MAX: u32 = 1_048_576;

const DRAIN_TIME: &str = "--drain-time-s";

/// Run Envoy as the proxy of a service in the mesh
///
/// Envoy gets its listeners, upstreams, certificates and intentions from the agent, and follows their changes. The
/// proxy has to be registered, for example by `connect { sidecar_service {} }` in the definition of the service.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  callboard connect envoy -sidecar-for web
  callboard connect envoy -sidecar-for web -- --log-level debug
  callboard connect envoy -sidecar-for web -bootstrap > envoy.json")]
pub(crate) struct Envoy {
    /// ID of the instance to be the proxy for
    #[arg(long, value_name = "ID", required_unless_present = "proxy_id", conflicts_with = "proxy_id")]
    sidecar_for: Option<String>,
    /// ID of the proxy's own registration
    #[arg(long, value_name = "ID")]
    proxy_id: Option<String>,
    /// Print the bootstrap file instead of starting Envoy
    #[arg(long)]
    bootstrap: bool,
    /// Envoy binary to start
    #[arg(long, value_name = "PATH", default_value = "envoy")]
    envoy_binary: PathBuf,
    /// Address of Envoy's admin page
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:19000")]
    admin_bind: String,
    /// File for the access log of the admin page
    #[arg(long, value_name = "FILE", default_value = "/dev/null")]
    admin_access_log_path: String,
    /// gRPC address of the agent [env: CONSUL_GRPC_ADDR] [default: the address that the agent reports]
    #[arg(long, value_name = "ADDRESS")]
    grpc_addr: Option<String>,
    /// File with the CA certificates to verify the agent, if its gRPC port has TLS [env: CONSUL_GRPC_CACERT]
    #[arg(long, value_name = "FILE")]
    grpc_ca_file: Option<PathBuf>,
    /// Node that the proxy is registered on [default: the agent's node]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
    /// Arguments for Envoy, after --
    #[arg(last = true)]
    arguments: Vec<String>,
}

/// Replaces this process by Envoy, or prints the bootstrap file.
pub(crate) async fn run(envoy: Envoy) -> CommandResult {
    let api = envoy.client.api()?;
    let (id, service) = proxy(&api, &envoy).await?;
    let address = grpc_address::find(&api, envoy.grpc_addr.as_deref()).await?;
    let token = envoy.client.token_text()?;
    let config = bootstrap(&envoy, &address, &id, &service, token.as_deref())?;
    if envoy.bootstrap {
        print_json(&config)?;
        return Ok(0);
    }
    let mut command = Command::new(&envoy.envoy_binary);
    // Use a pipe: the token must not appear in the process list, and nothing would remove a file, because Envoy
    // replaces this process.
    command.stdin(filled_pipe(&config.to_string())?).args(["--config-path", "/dev/fd/0", "--disable-hot-restart"]);
    if !envoy.arguments.iter().any(|argument| argument.starts_with(DRAIN_TIME)) {
        // Open connections follow changed intentions only after this time, by default 10 minutes.
        command.args([DRAIN_TIME, "1"]);
    }
    let error = command.args(&envoy.arguments).exec();
    let doing = format!("starting {}", envoy.envoy_binary.display());
    Err(Failure::caused_by(Kind::Failed, doing, &error).hint("install Envoy, or set -envoy-binary"))
}

/// A pipe that contains a text. The text is far shorter than the buffer of a pipe.
fn filled_pipe(text: &str) -> Result<PipeReader, Failure> {
    let filled = std::io::pipe().and_then(|(reader, mut writer)| writer.write_all(text.as_bytes()).map(|()| reader));
    filled.map_err(|error| Failure::caused_by(Kind::Failed, "passing the configuration to Envoy", &error))
}

/// The ID of the proxy's registration, and the service behind it.
async fn proxy(api: &Api, envoy: &Envoy) -> Result<(String, String), Failure> {
    let services: Value = api.json("Error listing the agent's services", Target::new("/v1/agent/services")).await?;
    let all = services.as_object().into_iter().flatten();
    let proxies = all.filter(|(_, service)| service["Kind"] == "connect-proxy");
    let is_meant = |(id, service): &(&String, &Value)| match (&envoy.proxy_id, &envoy.sidecar_for) {
        (Some(own), _) => *id == own,
        (None, Some(instance)) => service["Proxy"]["DestinationServiceID"] == instance.as_str(),
        (None, None) => false,
    };
    let found: Vec<(&String, &Value)> = proxies.filter(is_meant).collect();
    let wanted = match (&envoy.proxy_id, &envoy.sidecar_for) {
        (Some(id), _) => format!("no sidecar proxy with the ID {id:?} is registered with this agent"),
        (None, instance) => {
            format!("no sidecar proxy for {:?} is registered with this agent", instance.as_deref().unwrap_or_default())
        }
    };
    match found[..] {
        [(id, service)] => {
            let name = service["Proxy"]["DestinationServiceName"].as_str().unwrap_or_default();
            Ok((id.clone(), name.to_owned()))
        }
        [] => {
            Err(Failure::new(Kind::NotFound, wanted).hint("register the service with `connect { sidecar_service {} }`"))
        }
        _ => {
            let ids: Vec<&str> = found.iter().map(|(id, _)| id.as_str()).collect();
            Err(Failure::usage(format!("several proxies fit: {}; set -proxy-id", ids.join(", "))))
        }
    }
}

fn bootstrap(
    envoy: &Envoy,
    agent: &GrpcAddress,
    id: &str,
    service: &str,
    token: Option<&str>,
) -> Result<Value, Failure> {
    let socket = |host: &str, port: u16| json!({"socket_address": {"address": host, "port_value": port}});
    let admin = envoy.admin_bind.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = admin
        .ok_or_else(|| Failure::usage(format!("-admin-bind {:?} is invalid; accepted: HOST:PORT", envoy.admin_bind)))?;
    let host = if host == "localhost" { "127.0.0.1" } else { host };
    let is_name = agent.host.parse::<std::net::IpAddr>().is_err();
    let mut cluster = json!({
        "name": AGENT,
        "type": if is_name { "STRICT_DNS" } else { "STATIC" },
        "connect_timeout": "5s",
        "load_assignment": {"cluster_name": AGENT, "endpoints": [
            {"lb_endpoints": [{"endpoint": {"address": socket(&agent.host, agent.port)}}]},
        ]},
        "typed_extension_protocol_options": {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
            "explicit_http_config": {"http2_protocol_options": {}},
        }},
    });
    let authorities = envoy.grpc_ca_file.clone().or_else(|| std::env::var_os("CONSUL_GRPC_CACERT").map(PathBuf::from));
    if agent.tls || authorities.is_some() {
        cluster["transport_socket"] = tls(authorities.as_deref());
    }
    let mut stream = json!({"envoy_grpc": {"cluster_name": AGENT}});
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        stream["initial_metadata"] = json!([{"key": "x-consul-token", "value": token}]);
    }
    let mut metadata = json!({});
    if let Some(node) = &envoy.node_name {
        metadata["node_name"] = json!(node);
    }
    let by_stream = json!({"ads": {}, "resource_api_version": "V3"});
    Ok(json!({
        "admin": {
            "access_log": [{"name": "envoy.access_loggers.file", "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog",
                "path": envoy.admin_access_log_path,
            }}],
            "address": socket(host, port),
        },
        "node": {"id": id, "cluster": service, "metadata": metadata},
        "layered_runtime": {"layers": [
            {"name": "base", "static_layer": {"re2.max_program_size.error_level": REGEX_PROGRAM_MAX}},
        ]},
        "static_resources": {"clusters": [cluster]},
        "dynamic_resources": {
            "lds_config": by_stream,
            "cds_config": by_stream,
            "ads_config": {"api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [stream]},
        },
    }))
}

fn tls(authorities: Option<&Path>) -> Value {
    let mut context = json!({"alpn_protocols": ["h2"]});
    if let Some(file) = authorities {
        context["validation_context"] = json!({"trusted_ca": {"filename": file}});
    }
    json!({"name": "envoy.transport_sockets.tls", "typed_config": {
        "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
        "common_tls_context": context,
    }})
}
