//! The directory of a cluster: reads an existing one, and writes a new one completely or not at
//! all.

use std::fs;
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use callboard_cluster::private_files;
use callboard_cluster::tls::issue::Issued;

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
pub(super) struct Node {
    pub(super) name: String,
    pub(super) address: IpAddr,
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
    pub(super) fn read(folder: &Path) -> Result<Directory, Failure> {
        let read = |name: &str| file_text(&folder.join(name).to_string_lossy());
        let unreadable = |error| {
            Failure::caused_by(
                Kind::Failed,
                format!("reading {}", folder.display()),
                &error,
            )
        };
        let entries = fs::read_dir(folder)
            .and_then(Iterator::collect::<io::Result<Vec<_>>>)
            .map_err(unreadable)?;
        let ca = Issued {
            certificate: read(CA)?,
            key: read(CA_KEY)?,
        };
        let management_token = read(MANAGEMENT_TOKEN)?.trim().to_owned();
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
}

/// The HTTPS ports of servers, as the value of `-http-addr`.
pub(super) fn urls(addresses: impl Iterator<Item = IpAddr>) -> String {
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
pub(super) fn write(folder: &Path, files: &[(impl AsRef<Path>, String)]) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        let parent = folder
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        fs::create_dir_all(parent)?;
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
    };
    write().map_err(|error| {
        Failure::caused_by(
            Kind::Failed,
            format!("writing {}", folder.display()),
            &error,
        )
    })
}
