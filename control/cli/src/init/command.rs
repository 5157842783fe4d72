//! The arguments of `init`, and their checks.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};

use super::directory::{self, Directory, LINK_PORT, MANAGEMENT_TOKEN, Node};
use super::files::Cluster;
use super::host::{Host, Service};
use super::{kubernetes, prometheus, renewal};
use crate::error::{CommandResult, Failure};
use crate::output::{cells, print_line, table};

/// Create the files of a secure cluster, or add a host to it
///
/// Writes one directory, with a part for each server, and prints the steps that start the cluster.
/// TLS, gossip encryption and access control are on. Nothing is installed, started or overwritten.
///
/// When the cluster runs, -client and -prometheus add a part to that directory, and create its
/// tokens at the servers. -renew replaces the certificates in it and at the nodes.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("addition").args(["client", "service", "upstream", "prometheus", "renew"]).multiple(true)
    .conflicts_with_all(["server", "datacenter", "primary"]))]
pub(crate) struct Init {
    /// Name and IP address of a server; repeat for a cluster of three or five
    #[arg(long, value_name = "NAME=ADDRESS", default_value = "s1=127.0.0.1", value_parser = node)]
    server: Vec<Node>,
    /// Name of the datacenter
    #[arg(long, value_name = "NAME", default_value = "dc1", value_parser = label)]
    datacenter: String,
    /// Add the datacenter to an existing one: the directory that init created for the primary
    #[arg(long, value_name = "DIR")]
    primary: Option<PathBuf>,
    /// Write a Secret for the Helm chart, in place of a directory for each server
    #[arg(long, conflicts_with_all = ["server", "primary", "addition"])]
    kubernetes: bool,
    /// Add a host with a client agent to the running cluster: its name and IP address
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node)]
    client: Vec<Node>,
    /// Give that host a sidecar with mutual TLS, for the application on this local port
    #[arg(long, value_name = "NAME=PORT", value_parser = service, requires = "client")]
    service: Vec<Service>,
    /// Local port at which that application calls another service; may be repeated
    #[arg(long, value_name = "NAME=PORT", value_parser = service, requires = "service")]
    upstream: Vec<Service>,
    /// Add the configuration and the token with which Prometheus scrapes the running cluster
    #[arg(long, conflicts_with_all = ["client", "service", "upstream", "days"])]
    prometheus: bool,
    /// Renew the certificates of all nodes of the running cluster, without a restart
    #[arg(long, conflicts_with_all = ["client", "service", "upstream", "prometheus"])]
    renew: bool,
    /// Lifetime of the nodes' certificates, in days
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=1825))]
    days: u32,
    /// Directory to create or to add to [default: cluster; for an addition, the current one if it
    /// is a cluster's]
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
}

/// Names become parts of DNS names, paths and scripts.
fn label(text: &str) -> Result<String, String> {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_plain && (1..=63).contains(&text.len()) && text.trim_matches('-') == text {
        Ok(text.to_ascii_lowercase())
    } else {
        Err("a name has 1 to 63 letters, digits and inner hyphens".to_owned())
    }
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

fn service(text: &str) -> Result<Service, String> {
    let wrong = "accepted: a name and a port, such as web=8080";
    let (name, port) = text.split_once('=').ok_or(wrong)?;
    // A service identity may have underscores where a label has hyphens.
    label(&name.replace('_', "-"))?;
    Ok(Service {
        name: name.to_ascii_lowercase(),
        port: port.parse().ok().filter(|port| *port > 0).ok_or(wrong)?,
    })
}

/// Runs `init`.
pub(crate) async fn run(init: Init) -> CommandResult {
    let Init {
        server,
        datacenter,
        primary,
        kubernetes,
        client,
        service,
        upstream,
        prometheus,
        renew,
        days,
        folder,
    } = init;
    let client = single(client, "-client", "run the command for each host")?;
    let service = single(service, "-service", "a sidecar stands for one service")?;
    let adds = client.is_some() || prometheus || renew;
    let folder = folder.unwrap_or_else(|| {
        if adds && Path::new(MANAGEMENT_TOKEN).exists() {
            "."
        } else {
            "cluster"
        }
        .into()
    });
    if kubernetes {
        return kubernetes::create(&datacenter, days, &folder);
    }
    if adds && folder.join(kubernetes::SECRET).exists() {
        let refusal = || {
            Failure::usage(
                "-client and -prometheus need servers with fixed addresses, which pods lack",
            )
        };
        return if renew {
            kubernetes::renew(days, &folder)
        } else {
            Err(refusal())
        };
    }
    if !adds {
        let hint =
            "-primary names the directory that `callboard init` created for the primary datacenter";
        let primary = primary
            .as_deref()
            .map(Directory::read)
            .transpose()
            .map_err(|failure| failure.hint(hint))?;
        return create(
            &Cluster {
                servers: server,
                datacenter,
                primary,
                days,
            },
            &folder,
        );
    }
    let hint = "name the directory that `callboard init` created for the cluster, or run the \
                command in it";
    let cluster = Directory::read(&folder).map_err(|failure| failure.hint(hint))?;
    if renew {
        return renewal::run(&cluster, days).await;
    }
    print_line(match client {
        Some(node) => {
            Host {
                node,
                service,
                upstreams: upstream,
                days,
            }
            .add(&cluster)
            .await?
        }
        None => prometheus::add(&cluster).await?,
    })?;
    Ok(0)
}

/// The last of a repeated flag usually applies, which here would drop a host or a service.
fn single<T>(mut values: Vec<T>, flag: &str, hint: &str) -> Result<Option<T>, Failure> {
    if values.len() > 1 {
        Err(Failure::usage(format!("{flag} is repeated")).hint(hint))
    } else {
        Ok(values.pop())
    }
}

fn create(cluster: &Cluster, folder: &Path) -> CommandResult {
    check(&cluster.servers)?;
    if let Some(primary) = &cluster.primary {
        check_against(primary, &cluster.datacenter, &cluster.servers)?;
    }
    let hint = "name a new directory; the keys of a cluster are never overwritten";
    directory::check_absent(folder).map_err(|failure| failure.hint(hint))?;
    directory::write(folder, &cluster.files()?)?;
    print_line(summary(folder, &cluster.servers))?;
    if let Some(Directory { datacenter, .. }) = &cluster.primary {
        print_line(format!(
            "These servers and those of {datacenter} must reach each other on port {LINK_PORT} \
             (TCP)."
        ))?;
    }
    Ok(0)
}

fn check(servers: &[Node]) -> Result<(), Failure> {
    let count = servers.len();
    if count.is_multiple_of(2) {
        let failure = Failure::usage(format!(
            "{count} servers survive no more failures than {}",
            count - 1
        ));
        return Err(failure.hint("name one, three or five servers"));
    }
    for (place, server) in servers.iter().enumerate() {
        if servers[..place]
            .iter()
            .any(|other| other.name == server.name || other.address == server.address)
        {
            let failure = Failure::usage(format!(
                "{}={} repeats a name or an address",
                server.name, server.address
            ));
            return Err(failure.hint("each server needs a name and a host of its own"));
        }
    }
    Ok(())
}

fn check_against(primary: &Directory, datacenter: &str, servers: &[Node]) -> Result<(), Failure> {
    if primary.datacenter == datacenter {
        let failure = Failure::usage(format!("{datacenter} is the name of the primary"));
        return Err(failure.hint("name the new datacenter with -datacenter"));
    }
    if let Some(server) = servers
        .iter()
        .find(|server| primary.addresses.contains(&server.address))
    {
        let failure = Failure::usage(format!(
            "{} is the address of a server of {}",
            server.address, primary.datacenter
        ));
        return Err(failure.hint("each server needs a host of its own"));
    }
    Ok(())
}

fn summary(folder: &Path, servers: &[Node]) -> String {
    let part = |server: &Node| {
        cells([
            format!("  {}/", server.name),
            format!("for the server at {}", server.address),
        ])
    };
    let mut parts: Vec<_> = servers.iter().map(part).collect();
    parts.push(cells([
        "  management.token",
        "may do everything: keep it like a root password",
    ]));
    parts.push(cells([
        "  consul-agent-ca-key.pem",
        "signs certificates: keep it off the servers",
    ]));
    let folder = folder.display();
    let parts = table(&parts);
    let first = &servers[0].name;
    format!(
        "\
Created {folder}, readable only by you:
{parts}
1. Copy the directory of each server to its host, and run there:
     sudo sh {first}/install.sh
     sudo systemctl enable --now callboard
2. When all servers run, in {folder}:
     . ./env.sh
     sh finish.sh
     callboard doctor
3. Add hosts and monitoring, in {folder}:
     callboard init -client NAME=ADDRESS -service NAME=PORT
     callboard init -prometheus"
    )
}
