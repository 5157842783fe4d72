//! The arguments of `init`, their checks, and the task that they select.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};

use super::application::{Application, Port};
use super::directory::{self, Directory, MANAGEMENT_TOKEN, Node};
use super::edge::{self, Edge, Route};
use super::files::Cluster;
use super::host::{Host, Service};
use super::names::{Names, label};
use super::unit_service::{self, Upstream};
use super::variables::{self, Variable};
use super::{creation, kubernetes, prometheus, removal, renewal, servers};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::input::file_text;
use crate::output::print_line;

const DATACENTER: &str = "dc1";
const HOSTS: &str = "Hosts";
const SERVICES: &str = "Services";
const EDGE: &str = "Edge";

/// Create the files of a secure cluster, or change its hosts and services
///
/// Writes one directory, with a part for each host, and prints the steps that install the parts.
/// TLS, gossip encryption and access control are on. Nothing is installed or started.
///
/// When the cluster runs, init in that directory changes it, and the cluster's tokens with
/// it. -server and -client add a host. -host and -service write the unit that runs a command as a
/// service, behind a sidecar with mutual TLS. -host and -edge write the unit of an edge, which
/// accepts traffic from outside. -remove undoes each.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("addition")
    .args(["client", "host", "service", "upstream", "prometheus", "renew", "remove"]).multiple(true)
    .conflicts_with_all(["server", "datacenter", "primary"]))]
#[command(group = ArgGroup::new("place").args(["client", "host"]))]
#[command(group = ArgGroup::new("calls").args(["upstream", "route"]))]
#[command(group = ArgGroup::new("unit").args(["protocol", "check_http", "public", "worker", "workdir",
    "user", "env", "env_file", "service_version", "sidecar"])
    .multiple(true).requires_all(["host", "service"]).conflicts_with_all(["client", "remove"]))]
pub(crate) struct Init {
    /// Name of the datacenter [default: dc1]
    #[arg(long, value_name = "NAME", value_parser = label)]
    datacenter: Option<String>,
    /// Add the datacenter to an existing one: the directory that init created for the primary
    #[arg(long, value_name = "DIR")]
    primary: Option<PathBuf>,
    /// Write a Secret for the Helm chart, in place of a directory for each server
    #[arg(long, conflicts_with_all = ["server", "primary", "addition"])]
    kubernetes: bool,
    /// Add the configuration and the token with which Prometheus scrapes the running cluster
    #[arg(long, conflicts_with_all = ["place", "service", "upstream", "days"])]
    prometheus: bool,
    /// Renew the certificates of all nodes of the running cluster, without a restart
    #[arg(long, conflicts_with_all = ["place", "service", "upstream", "prometheus"])]
    renew: bool,
    /// Lifetime of the nodes' certificates, in days
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=1825))]
    days: u32,
    #[command(flatten)]
    consent: Consent,
    /// Name and IP address of a server, of a new cluster or of the running one; may be repeated
    /// [default: s1=127.0.0.1]
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node, help_heading = HOSTS)]
    server: Vec<Node>,
    /// Add a host with a client agent to the running cluster: its name and IP address
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node, help_heading = HOSTS)]
    client: Vec<Node>,
    /// Servers or clients of the directory that -service or -remove apply to, separated by commas
    #[arg(long, value_name = "NAMES", value_parser = label, value_delimiter = ',',
        conflicts_with = "days", help_heading = HOSTS)]
    host: Vec<String>,
    /// Remove the -service or -edge from these hosts, or else the hosts from the cluster, with their tokens
    #[arg(long, requires = "host", help_heading = HOSTS,
        conflicts_with_all = ["client", "upstream", "prometheus", "renew"])]
    remove: bool,
    /// Name of the service, and the port of an application that has a fixed one. -client needs
    /// both, for an application that you start yourself
    #[arg(long, value_name = "NAME[=PORT]", value_parser = service, requires = "place", help_heading = SERVICES)]
    service: Vec<(String, Option<u16>)>,
    /// Service that it calls, as for the sidecar's --upstream, such as users, db=db:5432 or
    /// payments,tls; may be repeated. With -client, NAME=PORT
    #[arg(long, value_name = "NAME", value_parser = upstream, requires = "service", help_heading = SERVICES)]
    upstream: Vec<Upstream>,
    /// Create the intentions that allow the calls of -upstream or -route
    #[arg(long, requires = "calls", help_heading = SERVICES)]
    allow: bool,
    /// Protocol of the application [default: http]
    #[arg(long, value_parser = ["http", "http1", "http2", "grpc", "tcp"], help_heading = SERVICES)]
    protocol: Option<String>,
    /// Path that must respond with a 2xx status [default: the port must accept connections]
    #[arg(long, value_name = "PATH", value_parser = absolute, help_heading = SERVICES)]
    check_http: Option<String>,
    /// Accept every caller at this port, without mutual TLS, as a front end for browsers does
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), help_heading = SERVICES)]
    public: Option<u16>,
    /// The application only makes calls, and has no port
    #[arg(long, conflicts_with_all = ["protocol", "check_http", "public"], help_heading = SERVICES)]
    worker: bool,
    /// Directory in which the command runs [default: /var/lib/callboard-app-NAME]
    #[arg(long, value_name = "DIR", value_parser = absolute, help_heading = SERVICES)]
    workdir: Option<String>,
    /// Run as this user of the hosts, with its home and its rights [default: a user of its own, in
    /// a sandbox]
    #[arg(long, value_name = "NAME", value_parser = user, help_heading = SERVICES)]
    user: Option<String>,
    /// Variable of the application, such as URL=redis://{sidecar.CACHE_ADDR} with -upstream cache;
    /// may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = Variable::parse, help_heading = SERVICES)]
    env: Vec<Variable>,
    /// File on this computer with secret variables, as in .env; may be repeated. On the hosts, only
    /// root can read the copy
    #[arg(long, value_name = "FILE", help_heading = SERVICES)]
    env_file: Vec<String>,
    /// Version of the application, for `callboard release`
    #[arg(long = "version", value_name = "VERSION", value_parser = version, conflicts_with = "worker",
        help_heading = SERVICES)]
    service_version: Option<String>,
    /// Further flag of `callboard-sidecar run`, such as drain=5s; may be repeated
    #[arg(long, value_name = "FLAG[=VALUE]", value_parser = sidecar_flag, allow_hyphen_values = true,
        help_heading = SERVICES)]
    sidecar: Vec<String>,
    /// Give the hosts an edge, at the ports 443 and 80. Its name is that of -service, or edge
    #[arg(long, requires = "host", help_heading = EDGE,
        conflicts_with_all = ["client", "upstream", "unit", "prometheus", "renew"])]
    edge: bool,
    /// Route of the edge, as for the sidecar's --route, such as shop.example.com=web; may be
    /// repeated [default: those of the ingress-gateway entry of its name]
    #[arg(long, value_name = "ROUTE", value_parser = route, requires = "edge",
        conflicts_with = "remove", help_heading = EDGE)]
    route: Vec<Route>,
    /// Directory on the hosts with its certificates, which the group callboard-certs must be able to
    /// read [default: no TLS]
    #[arg(long, value_name = "DIR", value_parser = absolute, requires = "edge",
        conflicts_with = "remove", help_heading = EDGE)]
    cert_dir: Option<String>,
    /// Get its certificates from Let's Encrypt with this email address, and accept its terms
    #[arg(long, value_name = "EMAIL", value_parser = Edge::parse_email, requires = "edge",
        conflicts_with = "remove", help_heading = EDGE)]
    acme: Option<String>,
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    release: kubernetes::Release,
    /// Directory to create or to change [default: the current one if it is a cluster's, else
    /// cluster]
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Command that starts the application of -service. It gets its port in PORT, and in place of
    /// {port}. With -edge, further flags of the sidecar
    #[arg(last = true)]
    command: Vec<String>,
}

fn node(text: &str) -> Result<Node, String> {
    let wrong = "accepted: a name and an IP address, such as s1=10.0.0.1";
    let (name, address) = text.split_once('=').ok_or(wrong)?;
    let node = Node {
        name: label(name)?,
        address: address.parse().map_err(|_not_an_address| wrong)?,
    };
    if node.address.is_unspecified() || node.address.is_multicast() {
        return Err("the address must be one by which other nodes reach this one".to_owned());
    }
    Ok(node)
}

/// A service identity may have underscores where a label has hyphens.
fn service_name(text: &str) -> Result<String, String> {
    label(&text.replace('_', "-"))?;
    Ok(text.to_ascii_lowercase())
}

fn service(text: &str) -> Result<(String, Option<u16>), String> {
    let Some((name, port)) = text.split_once('=') else {
        return Ok((service_name(text)?, None));
    };
    let port = port.parse().ok().filter(|port| *port > 0);
    let port = port.ok_or("accepted: a name, or a name and a port, such as web=8080")?;
    Ok((service_name(name)?, Some(port)))
}

fn upstream(text: &str) -> Result<Upstream, String> {
    let mut parts = text.split(',');
    let first = parts.next().unwrap_or_default();

    let with_host = first.split_once('=').and_then(|(name, address)| {
        let (host, port) = address.split_once(':')?;
        is_word(host, ".-_").then(|| (host.to_owned(), format!("{name}={port}")))
    });
    let (fixed_name, without_host) = with_host.unzip();
    let (name, port) = service(without_host.as_deref().unwrap_or(first))?;

    Ok(Upstream {
        name,
        fixed_name,
        port,
        settings: parts.map(str::to_owned).collect(),
    })
}

fn route(text: &str) -> Result<Route, String> {
    let wrong = "accepted: HOST[/PATH]=SERVICE or :PORT=SERVICE, such as shop.example.com=web";
    let (from, to) = text.split_once('=').ok_or(wrong)?;
    let to = upstream(to)?;
    if from.is_empty() || to.port.is_some() {
        return Err(wrong.to_owned());
    }
    Ok(Route {
        from: from.to_owned(),
        to,
    })
}

fn user(text: &str) -> Result<String, &'static str> {
    if is_word(text, "._-@") {
        Ok(text.to_owned())
    } else {
        Err("accepted: the name or the number of a user, such as www-data")
    }
}

fn version(text: &str) -> Result<String, &'static str> {
    if is_word(text, "._-+:~/@") && text.len() <= 200 {
        Ok(text.to_owned())
    } else {
        Err("accepted: up to 200 letters, digits and ._-+:~/@, such as 2.1.0")
    }
}

fn sidecar_flag(text: &str) -> Result<String, &'static str> {
    let flag = text.trim_start_matches('-');
    let name = flag.split('=').next().unwrap_or_default();
    match name {
        "upstream" | "service" | "port" | "token" | "token-file" | "cache-dir" | "help" => {
            Err("init sets this itself, or has a flag of its own for it")
        }
        _ if is_word(name, "-") => Ok(format!("--{flag}")),
        _ => Err("accepted: one flag with its value, such as drain=5s"),
    }
}

/// Whether a text has only letters, digits and these `marks`, and does not look like a flag.
fn is_word(text: &str, marks: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || marks.contains(it);
    text.starts_with(|it| it != '-') && text.chars().all(is_allowed)
}

fn absolute(text: &str) -> Result<String, String> {
    if text.starts_with('/') {
        Ok(text.to_owned())
    } else {
        Err("the path must begin with /".to_owned())
    }
}

/// Runs `init` in one of its three forms: it changes a running cluster, adds servers to one, or
/// creates the directory of a new one.
pub(crate) async fn run(mut init: Init) -> CommandResult {
    // The words after `--` are usually the command of a service. If no service needs one, `--` only
    // ends the flags, and a single word after it is the directory.
    let has_port = |(_, port): &(String, Option<u16>)| port.is_some();
    let needs_command = !init.host.is_empty() || !init.service.iter().all(has_port);
    if !needs_command && init.folder.is_none() && init.command.len() == 1 {
        init.folder = init.command.pop().map(PathBuf::from);
    }
    if !init.command.is_empty() && (init.host.is_empty() || init.remove) {
        return Err(Failure::usage("a command belongs to -host and -service")
            .hint("add the host first, then: callboard init -host NAME -service NAME -- COMMAND"));
    }

    // Without a name, the directory is the current one if it is that of a cluster.
    let changes_cluster =
        !init.client.is_empty() || !init.host.is_empty() || init.prometheus || init.renew;
    let here = Path::new(".");
    let is_here = if changes_cluster {
        here.join(MANAGEMENT_TOKEN).exists()
    } else {
        // With -primary, a second directory is what the user asks for.
        init.primary.is_none() && directory::is_of_a_cluster(here)
    };
    let is_chosen = is_here || init.folder.is_some();
    let default = if is_here { "." } else { "cluster" };
    let folder = init.folder.take().unwrap_or_else(|| default.into());

    check_names(&init, &folder, changes_cluster)?;
    if changes_cluster {
        change(init, &folder).await
    } else if init.primary.is_none() && directory::is_of_a_cluster(&folder) {
        grow(&init, &folder, is_chosen).await
    } else {
        create(init, &folder)
    }
}

/// Refuses names for the servers' certificates where the command would not use them.
fn check_names(init: &Init, folder: &Path, changes: bool) -> Result<(), Failure> {
    let is_for_pods = init.kubernetes || (init.renew && folder.join(kubernetes::SECRET).exists());
    if init.release.is_given() && !is_for_pods {
        return Err(Failure::usage(
            "-helm-namespace and -helm-release belong to -kubernetes, or to -renew of its directory",
        ));
    }

    let exists = changes || (init.primary.is_none() && directory::is_of_a_cluster(folder));
    if !init.names.is_empty() && exists && !init.renew {
        return Err(Failure::usage(
            "the servers of an existing cluster get further names by a renewal",
        )
        .hint("callboard init -renew -additional-dnsname NAME"));
    }
    Ok(())
}

fn create(init: Init, folder: &Path) -> CommandResult {
    let datacenter = init.datacenter.unwrap_or_else(|| DATACENTER.to_owned());
    if init.kubernetes {
        return kubernetes::create(&datacenter, init.days, &init.release, init.names, folder);
    }

    let hint =
        "-primary names the directory that `callboard init` created for the primary datacenter";
    let primary = init.primary.as_deref().map(Directory::read).transpose();
    let primary = primary.map_err(|failure| failure.hint(hint))?;
    let mut servers = init.server;
    if servers.is_empty() {
        servers.push(Node {
            name: "s1".to_owned(),
            address: Ipv4Addr::LOCALHOST.into(),
        });
    }
    let cluster = Cluster {
        servers,
        datacenter,
        primary,
        days: init.days,
        names: init.names,
    };
    creation::create(&cluster, folder)
}

/// The form that creates a cluster, where the directory has one already: it can only add servers.
/// Unless the user has named or entered the directory (`is_chosen`), a second cluster may be meant.
async fn grow(init: &Init, folder: &Path, is_chosen: bool) -> CommandResult {
    let adds = !init.server.is_empty() && !folder.join(kubernetes::SECRET).exists();
    if adds && is_chosen {
        let cluster = Directory::read(folder)?;
        let datacenter = init.datacenter.as_ref();
        if datacenter.is_none_or(|name| *name == cluster.datacenter) {
            return servers::add(cluster, &init.server, init.days).await;
        }
    }

    let text = if folder == Path::new(".") {
        "the current directory is that of a cluster".to_owned()
    } else {
        format!("{} exists", folder.display())
    };
    let mut hint = "name a new directory; the keys of a cluster are never overwritten".to_owned();
    if adds && !is_chosen {
        hint += ". To add servers to this one, run the command in its directory";
    }
    Err(Failure::new(Kind::Conflict, text).hint(hint))
}

/// Changes a running cluster: renews its certificates, or adds or removes a host or a service.
async fn change(mut init: Init, folder: &Path) -> CommandResult {
    let client = single(&mut init.client, "-client", "run the command for each host")?;
    let hint = "run the command for each service, with -host";
    let service = single(&mut init.service, "-service", hint)?;

    // A cluster on Kubernetes has a manifest in place of a directory for each node.
    if folder.join(kubernetes::SECRET).exists() {
        return if init.renew {
            kubernetes::renew(init.days, &init.release, init.names, folder)
        } else {
            Err(Failure::usage(
                "-client, -host and -prometheus need servers with fixed addresses, which pods lack",
            ))
        };
    }

    let hint = "name the directory that `callboard init` created for the cluster, or run the \
                command in it";
    let cluster = Directory::read(folder).map_err(|failure| failure.hint(hint))?;

    if init.renew {
        return renewal::run(&cluster, init.days, init.names).await;
    }
    if init.prometheus {
        return print_line(prometheus::add(&cluster).await?).map(|()| 0);
    }

    check_upstreams(&init.upstream)?;
    if let Some(node) = client {
        let host = host(node, service, &init)?;
        return host.add(&cluster, init.allow).await;
    }

    // What remains is `-host`: a change on hosts that the cluster has already.
    let hosts = cluster.hosts(&init.host)?;
    let unnamed_edge = init.edge.then(|| (edge::DEFAULT_NAME.to_owned(), None));
    match service.or(unnamed_edge) {
        Some((name, Some(port))) if init.edge || init.worker => Err(Failure::usage(format!(
            "{name}={port}: an edge or a worker has no port of an application"
        ))),
        Some((name, _)) if init.remove => {
            removal::service(&cluster, &hosts, &name, &init.consent).await
        }
        Some((name, None)) if init.edge => {
            let edge = Edge {
                name,
                routes: init.route,
                cert_dir: init.cert_dir,
                acme: init.acme,
                further: init.command,
            };
            unit_service::add(&edge, &cluster, &hosts, init.allow).await
        }
        Some((name, own_port)) => {
            let allow = init.allow;
            let application = application(name, own_port, init)?;
            unit_service::add(&application, &cluster, &hosts, allow).await
        }
        None if init.remove => removal::hosts(cluster, &hosts, &init.consent).await,
        None => Err(Failure::usage("-host needs -service, -edge or -remove")
            .hint("to add a host, use -server or -client")),
    }
}

/// The last of a repeated flag usually applies, which here would drop a host or a service.
fn single<T>(values: &mut Vec<T>, flag: &str, hint: &str) -> Result<Option<T>, Failure> {
    if values.len() > 1 {
        Err(Failure::usage(format!("{flag} is repeated")).hint(hint))
    } else {
        Ok(values.pop())
    }
}

fn check_upstreams(upstreams: &[Upstream]) -> Result<(), Failure> {
    for (place, Upstream { name, settings, .. }) in upstreams.iter().enumerate() {
        // Other settings, such as a tag, make another upstream of the same service.
        let is_same = |other: &Upstream| other.name == *name && other.settings == *settings;
        if upstreams[..place].iter().any(is_same) {
            return Err(Failure::usage(format!("-upstream names {name} twice")));
        }
    }
    Ok(())
}

/// The host of `-client`. Its application is started by the user, and so has fixed ports.
fn host(node: Node, service: Option<(String, Option<u16>)>, init: &Init) -> Result<Host, Failure> {
    let unfit = |given: &str| {
        Failure::usage(format!(
            "{given}: accepted with -client: a name and a port, such as web=8080"
        ))
        .hint("for free ports, add the host alone, and then each service with -host")
    };
    let service = match service {
        Some((name, Some(port))) => Some(Service { name, port }),
        Some((name, None)) => return Err(unfit(&name)),
        None => None,
    };

    let mut upstreams = Vec::new();
    for upstream in &init.upstream {
        let is_plain = upstream.settings.is_empty() && upstream.fixed_name.is_none();
        let port = upstream.port.filter(|_| is_plain);
        upstreams.push(Service {
            name: upstream.name.clone(),
            port: port.ok_or_else(|| unfit(&upstream.to_string()))?,
        });
    }
    Ok(Host {
        node,
        service,
        upstreams,
        days: init.days,
    })
}

fn application(name: String, own_port: Option<u16>, init: Init) -> Result<Application, Failure> {
    if init.command.is_empty() {
        return Err(Failure::usage(format!("{name} has no command"))
            .hint("end the line with -- and the command that starts the application"));
    }
    let port = match init.public {
        Some(port) => Port::Public(port),
        None if init.worker => Port::Absent,
        None => Port::Mesh,
    };

    // Of two variables with one name, systemd takes the later.
    let mut variables = Vec::new();
    for path in &init.env_file {
        let parsed = variables::parse_file(&file_text(path)?);
        variables.extend(parsed.map_err(|reason| Failure::usage(format!("{path}, {reason}")))?);
    }
    variables.extend(init.env);

    Ok(Application {
        name,
        port,
        own_port,
        protocol: init.protocol,
        check_http: init.check_http,
        upstreams: init.upstream,
        workdir: init.workdir,
        user: init.user,
        variables,
        version: init.service_version,
        further: init.sidecar,
        command: init.command,
    })
}
