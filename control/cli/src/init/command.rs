//! The arguments of `init`, and how its directory is written: completely or not at all.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use callboard_cluster::private_files;
use clap::Args;

use super::files::{Cluster, LINK_PORT, Server};
use super::primary::Primary;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{cells, print_line, table};

/// Create configuration, certificates, keys and units for a new cluster
///
/// Writes one directory, with a part for each server, and prints the steps that start the cluster. TLS, gossip
/// encryption and access control are on. Nothing is installed, started or overwritten.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Name and IP address of a server; repeat for a cluster of three or five
    #[arg(long, value_name = "NAME=ADDRESS", default_value = "s1=127.0.0.1", value_parser = server)]
    server: Vec<Server>,
    /// Name of the datacenter
    #[arg(long, value_name = "NAME", default_value = "dc1", value_parser = label)]
    datacenter: String,
    /// Add the datacenter to an existing one: the directory that init created for the primary
    #[arg(long, value_name = "DIR")]
    primary: Option<PathBuf>,
    /// Lifetime of the server certificates, in days
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=1825))]
    days: u32,
    /// Directory to create
    #[arg(default_value = "cluster", value_name = "DIR")]
    folder: PathBuf,
}

/// Names become parts of DNS names, paths and scripts.
fn label(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    match is_plain && (1..=63).contains(&text.len()) && text.trim_matches('-') == text {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("a name has 1 to 63 letters, digits and inner hyphens".to_owned()),
    }
}

fn server(text: &str) -> Result<Server, String> {
    let wrong = "accepted: a name and an IP address, such as s1=10.0.0.1";
    let (name, address) = text.split_once('=').ok_or(wrong)?;
    let server = Server { name: label(name)?, address: address.parse().map_err(|_| wrong)? };
    if server.address.is_unspecified() || server.address.is_multicast() {
        return Err("the address must be one by which other nodes reach the server".to_owned());
    }
    Ok(server)
}

/// Runs `init`.
pub(crate) fn run(init: Init) -> CommandResult {
    let Init { server: servers, datacenter, primary, days, folder } = init;
    check(&servers)?;
    let primary = primary.as_deref().map(Primary::read).transpose()?;
    if let Some(primary) = &primary {
        check_against(primary, &datacenter, &servers)?;
    }
    if fs::symlink_metadata(&folder).is_ok() {
        let failure = Failure::new(Kind::Conflict, format!("{} exists", folder.display()));
        return Err(failure.hint("name a new directory; the keys of a cluster are never overwritten"));
    }
    let cluster = Cluster { servers, datacenter, primary, days };
    let written = write(&folder, &cluster.files()?);
    written.map_err(|error| Failure::caused_by(Kind::Failed, format!("writing {}", folder.display()), &error))?;
    print_line(summary(&folder, &cluster.servers))?;
    if let Some(Primary { datacenter, .. }) = &cluster.primary {
        print_line(format!(
            "These servers and those of {datacenter} must reach each other on port {LINK_PORT} (TCP)."
        ))?;
    }
    Ok(0)
}

fn check(servers: &[Server]) -> Result<(), Failure> {
    let count = servers.len();
    if count.is_multiple_of(2) {
        let failure = Failure::usage(format!("{count} servers survive no more failures than {}", count - 1));
        return Err(failure.hint("name one, three or five servers"));
    }
    for (place, server) in servers.iter().enumerate() {
        if servers[..place].iter().any(|other| other.name == server.name || other.address == server.address) {
            let failure = Failure::usage(format!("{}={} repeats a name or an address", server.name, server.address));
            return Err(failure.hint("each server needs a name and a host of its own"));
        }
    }
    Ok(())
}

fn check_against(primary: &Primary, datacenter: &str, servers: &[Server]) -> Result<(), Failure> {
    if primary.datacenter == datacenter {
        let failure = Failure::usage(format!("{datacenter} is the name of the primary"));
        return Err(failure.hint("name the new datacenter with -datacenter"));
    }
    if let Some(server) = servers.iter().find(|server| primary.addresses.contains(&server.address)) {
        let failure =
            Failure::usage(format!("{} is the address of a server of {}", server.address, primary.datacenter));
        return Err(failure.hint("each server needs a host of its own"));
    }
    Ok(())
}

fn write(folder: &Path, files: &[(String, String)]) -> io::Result<()> {
    let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(parent)?;
    let mut draft = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir_in(parent)?;
    for (name, text) in files {
        let path = draft.path().join(name);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = private_files::create(&path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
    }
    private_files::rename(draft.path(), folder)?;
    draft.disable_cleanup(true);
    Ok(())
}

fn summary(folder: &Path, servers: &[Server]) -> String {
    let part =
        |server: &Server| cells([format!("  {}/", server.name), format!("for the server at {}", server.address)]);
    let mut parts: Vec<_> = servers.iter().map(part).collect();
    parts.push(cells(["  management.token", "may do everything: keep it like a root password"]));
    parts.push(cells(["  consul-agent-ca-key.pem", "signs certificates: keep it off the servers"]));
    let (folder, parts, first) = (folder.display(), table(&parts), &servers[0].name);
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
     callboard status"
    )
}
