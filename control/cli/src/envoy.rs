//! `connect envoy`: starts Envoy as the proxy of a registered service, or prints its bootstrap
//! file.

use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use callboard_common::envoy::{Entries, ProxySettings};
use callboard_proto::api::decode::Unknown;
use callboard_proto::api::proxy::ProxyRequest;
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{Api, ClientFlags, Target};
use crate::envoy_tls::AgentTls;
use crate::error::{CommandResult, Failure, Kind};
use crate::grpc_address::GrpcAddress;
use crate::output::{print_json, print_note};
use crate::responses::{WithJson, or_default};

/// The name of the Envoy cluster that points at the agent.
const AGENT: &str = "local_agent";
/// The cluster that points at Envoy's admin page. The listener for metrics, which the agent sends,
/// uses it.
const ADMIN: &str = "self_admin";
/// The maximum size of a compiled regular expression, as in Consul. Envoy's own 100 refuses even
/// `[^/]{1,32}`.
const REGEX_PROGRAM_MAX: u32 = 1_048_576;
/// The number of bytes that the buffer of any pipe holds.
const PIPE_MAX: usize = 4096;
/// How long the check of the proxy's settings may delay the start.
const NOTES_MAX: Duration = Duration::from_secs(5);

const DRAIN_STRATEGY: &str = "--drain-strategy";

/// Run Envoy as the proxy of a service in the mesh
///
/// Envoy gets its listeners, upstreams, certificates and intentions from the agent, and follows
/// their changes. The proxy has to be registered, for example by `connect { sidecar_service {} }`
/// in the definition of the service.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  callboard connect envoy -sidecar-for web
  callboard connect envoy -sidecar-for web -- --log-level debug
  callboard connect envoy -sidecar-for web -bootstrap > envoy.json")]
pub(crate) struct Envoy {
    /// ID of the instance to be the proxy for
    #[arg(
        long,
        value_name = "ID",
        required_unless_present = "proxy_id",
        conflicts_with = "proxy_id"
    )]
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
    /// gRPC address of the agent [env: CONSUL_GRPC_ADDR] [default: the address that the agent
    /// reports]
    #[arg(long, value_name = "ADDRESS")]
    grpc_addr: Option<String>,
    /// File with the CA certificates to verify the agent's gRPC port [env: CONSUL_GRPC_CACERT]
    /// [default: -ca-file]
    #[arg(long, value_name = "FILE")]
    grpc_ca_file: Option<PathBuf>,
    /// Directory with such files [env: CONSUL_GRPC_CAPATH] [default: -ca-path]
    #[arg(long, value_name = "DIR")]
    grpc_ca_path: Option<PathBuf>,
    /// Node that the proxy is registered on [default: the agent's node]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
    /// Arguments for Envoy, after --
    #[arg(last = true)]
    arguments: Vec<String>,
}

/// An instance that is registered with the agent.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Registration {
    kind: String,
    datacenter: String,
    proxy: Option<WithJson<Destination>>,
}

/// The instance that a proxy stands for.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Destination {
    #[serde(rename = "DestinationServiceName", deserialize_with = "or_default")]
    service: String,
    #[serde(rename = "DestinationServiceID")]
    instance: Option<String>,
}

/// Runs `connect envoy`: builds Envoy's bootstrap file for a proxy, and replaces this process by
/// Envoy. With `-bootstrap`, only prints the file.
pub(crate) async fn run(envoy: Envoy) -> CommandResult {
    let api = envoy.client.api()?;
    let (id, registration) = proxy(&api, &envoy).await?;

    // The notes on settings without effect are optional and have a time limit, because Envoy has to
    // start even while the servers cannot be reached.
    if !matches!(
        tokio::time::timeout(NOTES_MAX, print_notes(&api, &registration)).await,
        Ok(Ok(()))
    ) {
        print_note(
            "The config entries cannot be read now; the server will log settings that do not take \
             effect",
        );
    }

    let service = registration
        .proxy
        .as_ref()
        .map_or("", |proxy| &proxy.service);
    let tls = AgentTls::new(
        envoy.client.tls(),
        envoy.grpc_ca_file.clone(),
        envoy.grpc_ca_path.clone(),
    );
    let address = tls.address(&api, envoy.grpc_addr.as_deref()).await?;
    let token = envoy.client.token_text()?;
    let config = bootstrap(&envoy, &address, &tls, &id, service, token.as_deref())?;

    if envoy.bootstrap {
        print_json(&config)?;
        return Ok(0);
    }

    let mut command = Command::new(&envoy.envoy_binary);
    // The bootstrap file has the token, so it is passed as an unnamed file on standard input. As an
    // argument it would appear in the process list, and nothing would remove a named file, because
    // Envoy replaces this process.
    command.stdin(unnamed_file(&config.to_string())?).args([
        "--config-path",
        "/dev/fd/0",
        "--disable-hot-restart",
    ]);
    if !envoy
        .arguments
        .iter()
        .any(|argument| argument.starts_with(DRAIN_STRATEGY))
    {
        // HTTP connections move to a changed listener after their next response. Streams keep the
        // whole drain time.
        command.args([DRAIN_STRATEGY, "immediate"]);
    }

    let error = command.args(&envoy.arguments).exec();
    let doing = format!("starting {}", envoy.envoy_binary.display());
    Err(Failure::caused_by(Kind::Failed, doing, &error).hint("install Envoy, or set -envoy-binary"))
}

/// A file without a name that contains a text: a pipe, which needs no writable directory, if the
/// text fits.
fn unnamed_file(text: &str) -> Result<Stdio, Failure> {
    let fill = || -> std::io::Result<Stdio> {
        if text.len() <= PIPE_MAX {
            let (reader, mut writer) = std::io::pipe()?;
            return writer.write_all(text.as_bytes()).map(|()| reader.into());
        }
        let mut file = tempfile::tempfile()?;
        file.write_all(text.as_bytes())?;
        file.rewind().map(|()| file.into())
    };
    fill().map_err(|error| {
        Failure::caused_by(Kind::Failed, "passing the configuration to Envoy", &error)
    })
}

/// Prints the settings of a proxy that do not take effect.
async fn print_notes(api: &Api, registration: &Registration) -> Result<(), Failure> {
    let json = registration.proxy.as_ref().map(|proxy| &proxy.json);
    let proxy = ProxyRequest::read(json.unwrap_or(&Value::Null), Unknown::Ignore);
    let proxy =
        proxy.map_err(|error| Failure::caused_by(Kind::Failed, "reading the proxy", &error))?;
    let entry = async |kind: &str, name: &str| {
        let target = Target::of(&format!("/v1/config/{kind}/"), name);
        api.json_if::<Value>("Error reading a config entry", target)
            .await
            .map(Option::unwrap_or_default)
    };
    let entries = Entries {
        proxies: entry("proxy-defaults", "global").await?,
        service: entry("service-defaults", &proxy.destination_service_name).await?,
        mesh: entry("mesh", "mesh").await?,
    };

    for note in ProxySettings::read(&proxy, &entries, &registration.datacenter).notes {
        print_note(format!("Warning: {note}"));
    }
    Ok(())
}

/// The ID of the proxy's registration, and the registration.
async fn proxy(api: &Api, envoy: &Envoy) -> Result<(String, Registration), Failure> {
    let target = Target::new("/v1/agent/services");
    let found: Option<BTreeMap<String, Registration>> = api
        .json("Error listing the agent's services", target)
        .await?;
    let mut found = found.unwrap_or_default();
    found.retain(|id, registration| {
        registration.kind == "connect-proxy" && envoy.selects(id, registration)
    });

    if found.len() > 1 {
        let ids = Vec::from_iter(found.into_keys()).join(", ");
        return Err(Failure::usage(format!(
            "several proxies fit: {ids}; set -proxy-id"
        )));
    }
    found.pop_first().ok_or_else(|| envoy.no_proxy())
}

impl Envoy {
    /// Whether `-proxy-id` or `-sidecar-for` names this proxy.
    fn selects(&self, id: &str, registration: &Registration) -> bool {
        match (&self.proxy_id, &registration.proxy) {
            (Some(wanted), _) => id == wanted,
            (None, Some(proxy)) => proxy.instance.is_some() && proxy.instance == self.sidecar_for,
            (None, None) => false,
        }
    }

    fn no_proxy(&self) -> Failure {
        let text = match &self.proxy_id {
            Some(id) => {
                format!("no sidecar proxy with the ID {id:?} is registered with this agent")
            }
            None => format!(
                "no sidecar proxy for {:?} is registered with this agent",
                self.sidecar_for.as_deref().unwrap_or_default()
            ),
        };
        Failure::new(Kind::NotFound, text)
            .hint("register the service with `connect { sidecar_service {} }`")
    }

    /// The host and port of `-admin-bind`. Envoy binds only to an IP address.
    fn admin_address(&self) -> Result<(&str, u16), Failure> {
        let address = self
            .admin_bind
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse().ok()?)));
        match address {
            Some(("localhost", port)) => Ok(("127.0.0.1", port)),
            Some((host, port)) => Ok((host.trim_matches(['[', ']']), port)),
            None => Err(Failure::usage(format!(
                "-admin-bind {:?} is invalid; accepted: HOST:PORT",
                self.admin_bind
            ))),
        }
    }
}

fn socket(host: &str, port: u16) -> Value {
    json!({"socket_address": {"address": host, "port_value": port}})
}

/// The cluster through which Envoy reaches the agent's xDS server.
fn agent_cluster(agent: &GrpcAddress, tls: &AgentTls) -> Result<Value, Failure> {
    let is_name = agent.host.parse::<std::net::IpAddr>().is_err();
    let mut cluster = json!({
        "name": AGENT,
        "type": if is_name { "STRICT_DNS" } else { "STATIC" },
        "dns_lookup_family": "V4_PREFERRED",
        "connect_timeout": "5s",
        "load_assignment": {
            "cluster_name": AGENT,
            "endpoints": [
                {"lb_endpoints": [{"endpoint": {"address": socket(&agent.host, agent.port)}}]},
            ],
        },
        "typed_extension_protocol_options": {
            "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
                "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
                "explicit_http_config": {"http2_protocol_options": {}},
            },
        },
    });
    if agent.tls {
        cluster["transport_socket"] = tls.socket(&agent.host)?;
    }
    Ok(cluster)
}

/// The cluster through which Envoy reaches its own admin page, which is bound to this address.
fn admin_cluster(host: &str, port: u16) -> Value {
    let host = match host {
        "0.0.0.0" => "127.0.0.1",
        "::" => "::1",
        host => host,
    };
    json!({
        "name": ADMIN,
        "type": "STATIC",
        "load_assignment": {
            "cluster_name": ADMIN,
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": socket(host, port)}}]}],
        },
    })
}

/// The bootstrap file of the proxy `id` for a `service`. Listeners and all other clusters come from
/// the agent, over one aggregated stream (ADS).
fn bootstrap(
    envoy: &Envoy,
    agent: &GrpcAddress,
    tls: &AgentTls,
    id: &str,
    service: &str,
    token: Option<&str>,
) -> Result<Value, Failure> {
    let (host, port) = envoy.admin_address()?;
    let clusters = [agent_cluster(agent, tls)?, admin_cluster(host, port)];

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
            {"name": "base", "static_layer": {
                "re2.max_program_size.error_level": REGEX_PROGRAM_MAX,
                // Otherwise one allowed value of a repeated header admits all its other values.
                "envoy.reloadable_features.rbac_match_headers_individually": false,
            }},
        ]},
        "static_resources": {"clusters": clusters},
        "dynamic_resources": {
            "lds_config": by_stream,
            "cds_config": by_stream,
            "ads_config": {"api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [stream]},
        },
    }))
}
