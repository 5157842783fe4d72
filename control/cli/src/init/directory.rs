//! The directory of a cluster: reads an existing one, and writes a new one completely or not at
//! all.

use std::fs;
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use callboard_common::private_files;
use callboard_common::tls::issue::Issued;

use crate::client::{Api, ClientFlags, Secret, Target};
use crate::definition_file;
use crate::error::{Failure, Kind};
use crate::input::file_text;

// The CA's files have the names that `tls cert create` expects.
pub(super) const CA: &str = "consul-agent-ca.pem";
pub(super) const CA_KEY: &str = "consul-agent-ca-key.pem";
pub(super) const MANAGEMENT_TOKEN: &str = "management.token";

pub(super) const HTTPS_PORT: u16 = 8501;
pub(super) const GOSSIP_PORT: u16 = 8301;
pub(super) const LINK_PORT: u16 = 8302;

/// A server or a client agent.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
}

/// What the directory of a cluster says about it.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) datacenter: String,
    /// The addresses of the servers.
    pub(super) addresses: Vec<IpAddr>,
    /// Servers and client agents.
    pub(super) nodes: Vec<Node>,
    pub(super) ca: Issued,
    pub(super) management_token: String,
}

impl Directory {
    /// Reads the directory of a cluster. Each subdirectory with a `callboard.hcl` is a node.
    pub(super) fn read(folder: &Path) -> Result<Directory, Failure> {
        let read = |name: &str| file_text(&folder.join(name).to_string_lossy());
        let entries = fs::read_dir(folder)
            .and_then(Iterator::collect::<io::Result<Vec<_>>>)
            .map_err(|error| failed("reading", folder, &error))?;
        let ca = Issued {
            certificate: read(CA)?,
            key: read(CA_KEY)?,
        };
        let management_token = read(MANAGEMENT_TOKEN)?.trim().to_owned();

        // The servers' configurations tell the datacenter and the addresses of the API.
        let mut datacenter = None;
        let mut addresses = Vec::new();
        let mut nodes = Vec::new();
        for path in entries
            .iter()
            .map(|entry| entry.path().join("callboard.hcl"))
            .filter(|path| path.is_file())
        {
            let path = path.to_string_lossy();
            let settings = definition_file::read(&path, &path)?;
            let lacking = |what: &str| Failure::usage(format!("{path} has no {what}"));
            let setting = |key: &str| {
                settings[key]
                    .as_str()
                    .map(str::to_owned)
                    .ok_or_else(|| lacking(key))
            };

            let address = setting("bind_addr")?
                .parse()
                .map_err(|_not_an_address| lacking("IP address in bind_addr"))?;
            nodes.push(Node {
                name: setting("node_name")?,
                address,
            });
            if settings["server"] == true {
                addresses.push(address);
                datacenter = Some(setting("datacenter")?.to_lowercase());
            }
        }

        addresses.sort();
        nodes.sort_by_key(|node| node.address);
        let lacking = || {
            Failure::usage(format!(
                "{} has no configuration of a server",
                folder.display()
            ))
        };
        let datacenter = datacenter.ok_or_else(lacking)?;
        Ok(Directory {
            path: folder.to_owned(),
            datacenter,
            addresses,
            nodes,
            ca,
            management_token,
        })
    }

    /// The path of a part, as messages show it.
    pub(super) fn part(&self, name: &str) -> PathBuf {
        let path = self.path.join(name);
        path.strip_prefix(".").unwrap_or(&path).to_owned()
    }

    pub(super) fn is_server(&self, node: &Node) -> bool {
        self.addresses.contains(&node.address)
    }

    /// A client for these nodes with the management token, whichever cluster the environment names.
    pub(super) fn api_at(&self, addresses: &[IpAddr]) -> Result<Api, Failure> {
        let urls = urls(addresses.iter().copied());
        let token = Secret(self.management_token.clone());
        ClientFlags::api_at(urls, self.path.join(CA), None, token)
    }

    /// A client for the servers, which have accepted the management token.
    pub(super) async fn connect(&self) -> Result<Api, Failure> {
        let api = self.api_at(&self.addresses)?;
        let target = Target::new("/v1/acl/token/self");
        let accepted = api.get("checking management.token", target).await;
        accepted.map_err(|failure| {
            failure.hint(
                "this changes the cluster of the directory: start its servers and run finish.sh \
                 first",
            )
        })?;
        Ok(api)
    }
}

/// The servers and client agents in the directory of a cluster.
pub(crate) fn nodes_in(folder: &Path) -> Result<Vec<Node>, Failure> {
    Ok(Directory::read(folder)?.nodes)
}

/// Whether `init` has created this directory.
pub(super) fn is_of_a_cluster(folder: &Path) -> bool {
    folder.join(MANAGEMENT_TOKEN).exists() && folder.join(CA).exists()
}

/// The HTTPS ports of servers, as the value of `-http-addr`.
pub(crate) fn urls(addresses: impl Iterator<Item = IpAddr>) -> String {
    addresses
        .map(|address| format!("https://{}", SocketAddr::new(address, HTTPS_PORT)))
        .collect::<Vec<_>>()
        .join(",")
}

/// Fails if there is anything at the path.
pub(super) fn check_absent(path: &Path) -> Result<(), Failure> {
    match fs::symlink_metadata(path) {
        Ok(_) => Err(Failure::new(
            Kind::Conflict,
            format!("{} exists", path.display()),
        )),
        Err(_) => Ok(()),
    }
}

/// Creates a directory that only its owner can read, with these paths and contents.
pub(crate) fn write(folder: &Path, files: &[(impl AsRef<Path>, String)]) -> Result<(), Failure> {
    write_atomically(folder, files).map_err(|error| failed("writing", folder, &error))
}

fn write_atomically(folder: &Path, files: &[(impl AsRef<Path>, String)]) -> io::Result<()> {
    let parent = folder
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    fs::create_dir_all(parent)?;

    // The files are written and synced in a draft beside the directory, which one rename
    // publishes.
    let mut draft = tempfile::Builder::new()
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in(parent)?;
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

/// Creates or replaces one file that only its owner can read.
pub(super) fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
    parent
        .and_then(|()| private_files::replace(path, text.as_bytes()))
        .map_err(|error| failed("writing", path, &error))
}

/// The text of a file; `None` if there is no such file.
pub(super) fn read_if_any(path: &Path) -> Result<Option<String>, Failure> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("reading", path, &error)),
    }
}

/// An error of the file system.
pub(crate) fn failed(doing: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::caused_by(Kind::Failed, format!("{doing} {}", path.display()), error)
}
