//! Reads what a new datacenter needs from the directory that `init` made for the primary.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use callboard_cluster::tls::issue::Issued;

use crate::error::{Failure, Kind};

// The CA's files have the names that `tls cert create` expects.
pub(super) const CA: &str = "consul-agent-ca.pem";
pub(super) const CA_KEY: &str = "consul-agent-ca-key.pem";
pub(super) const MANAGEMENT_TOKEN: &str = "management.token";

const HINT: &str = "-primary names the directory that `callboard init` created for the primary datacenter";

/// The primary datacenter.
pub(super) struct Primary {
    pub(super) datacenter: String,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) ca: Issued,
    pub(super) management_token: String,
}

impl Primary {
    pub(super) fn read(folder: &Path) -> Result<Primary, Failure> {
        let ca = Issued { certificate: read(&folder.join(CA))?, key: read(&folder.join(CA_KEY))? };
        let management_token = read(&folder.join(MANAGEMENT_TOKEN))?.trim().to_owned();
        let (mut datacenter, mut addresses) = (None, Vec::new());
        for entry in fs::read_dir(folder).map_err(|error| unreadable(folder, &error))? {
            let path = entry.map_err(|error| unreadable(folder, &error))?.path().join("callboard.hcl");
            if path.is_file() {
                let text = read(&path)?;
                let address = setting(&text, "bind_addr").and_then(|address| address.parse::<IpAddr>().ok());
                let lacking =
                    || Failure::usage(format!("{} has no IP address in bind_addr", path.display())).hint(HINT);
                addresses.push(address.ok_or_else(lacking)?);
                datacenter = setting(&text, "datacenter").map(str::to_lowercase);
            }
        }
        addresses.sort();
        let lacking = || Failure::usage(format!("{} has no configuration of a server", folder.display())).hint(HINT);
        Ok(Primary { datacenter: datacenter.ok_or_else(lacking)?, addresses, ca, management_token })
    }
}

/// The value of a line `key = "value"`, as the template has it.
fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix('=')?.split('"').nth(1))
}

fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::caused_by(Kind::Failed, format!("reading {}", path.display()), error).hint(HINT)
}
