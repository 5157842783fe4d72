//! The arguments of `init`, their checks, and the task that they select.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use callboard_common::site_file::names::label;
use clap::{ArgGroup, Args};

use super::directory::{self, Directory, MANAGEMENT_TOKEN, Node};
use super::files::Cluster;
use super::names::Names;
use super::{creation, deploy, host, kubernetes, prometheus, removal, renewal, servers};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

const DATACENTER: &str = "dc1";
const HOSTS: &str = "Hosts";

/// Create the secrets and the servers of a secure cluster
///
/// Writes one directory, with a part for each server, and prints the steps that install the parts.
/// TLS, gossip encryption and access control are on. Nothing is installed or started.
///
/// When the cluster runs, init in that directory adds and removes nodes, and renews their
/// certificates. Services belong in a file for `callboard site`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").args(["client", "deploy", "prometheus", "renew", "remove"])
    .conflicts_with_all(["server", "datacenter", "primary"]))]
pub(crate) struct Init {
    /// Name of the datacenter [default: dc1]
    #[arg(long, value_name = "NAME", value_parser = label)]
    datacenter: Option<String>,
    /// Add the datacenter to an existing one: the directory that init created for the primary
    #[arg(long, value_name = "DIR")]
    primary: Option<PathBuf>,
    /// Write a Secret for the Helm chart, in place of a directory for each server
    #[arg(long, conflicts_with_all = ["server", "primary", "change"])]
    kubernetes: bool,
    /// Add a directory with a deploy token, for daily work with the running cluster
    #[arg(long, conflicts_with = "days")]
    deploy: bool,
    /// Add the configuration and the token with which Prometheus scrapes the running cluster
    #[arg(long, conflicts_with = "days")]
    prometheus: bool,
    /// Renew the certificates of all nodes of the running cluster, without a restart
    #[arg(long)]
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
    /// Name and IP address of a client agent that gets its certificate from this directory, in place
    /// of an invitation
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node, help_heading = HOSTS)]
    client: Vec<Node>,
    /// Remove the hosts of -host from the cluster, with their tokens
    #[arg(long, requires = "host", conflicts_with = "days", help_heading = HOSTS)]
    remove: bool,
    /// Names of the hosts to remove, separated by commas
    #[arg(long, value_name = "NAMES", value_parser = label, value_delimiter = ',',
        requires = "remove", help_heading = HOSTS)]
    host: Vec<String>,
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    release: kubernetes::Release,
    /// Directory to create or to change [default: the current one if it is a cluster's, else
    /// cluster]
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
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

/// Runs `init` in one of its three forms: it changes a running cluster, adds servers to one, or
/// creates the directory of a new one.
pub(crate) async fn run(mut init: Init) -> CommandResult {
    // Without a name, the directory is the current one if it is that of a cluster.
    let changes_cluster =
        !init.client.is_empty() || init.remove || init.deploy || init.prometheus || init.renew;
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

/// Changes a running cluster: renews its certificates, adds a part, or removes hosts.
async fn change(init: Init, folder: &Path) -> CommandResult {
    // The last of a repeated flag usually applies, which here would drop a host.
    if init.client.len() > 1 {
        return Err(Failure::usage("-client is repeated").hint("run the command for each host"));
    }

    // A cluster on Kubernetes has a manifest in place of a directory for each node.
    if folder.join(kubernetes::SECRET).exists() {
        return if init.renew {
            kubernetes::renew(init.days, &init.release, init.names, folder)
        } else {
            Err(Failure::usage(
                "only -renew applies to a cluster on Kubernetes, whose pods have no fixed addresses",
            ))
        };
    }

    let hint = "name the directory that `callboard init` created for the cluster, or run the \
                command in it";
    let cluster = Directory::read(folder).map_err(|failure| failure.hint(hint))?;

    if init.renew {
        renewal::run(&cluster, init.days, init.names).await
    } else if init.deploy {
        print_line(deploy::add(&cluster).await?).map(|()| 0)
    } else if init.prometheus {
        print_line(prometheus::add(&cluster).await?).map(|()| 0)
    } else if let Some(node) = init.client.first() {
        host::add(&cluster, node, init.days).await
    } else {
        removal::hosts(cluster, &init.host, &init.consent).await
    }
}
