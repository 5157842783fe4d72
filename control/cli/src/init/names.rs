//! The further names and addresses in the certificates of servers, by which clients verify them
//! behind a Service or a load balancer.
//!
//! The directory of the cluster keeps them, for renewals and for later servers.

use std::net::IpAddr;
use std::path::Path;

use clap::Args;

use super::directory;
use crate::error::Failure;

/// The heading of their flags in the help.
pub(super) const HEADING: &str = "Names of the servers";
/// One name or address a line.
pub(super) const FILE: &str = "server-names.txt";

/// DNS names and IP addresses.
#[derive(Debug, Clone, Default, Args)]
#[group(skip)]
pub(super) struct Names {
    /// Further DNS name in the servers' certificates, of a new cluster or with -renew; may be
    /// repeated
    #[arg(long = "additional-dnsname", value_name = "NAME", value_parser = dns_name, help_heading = HEADING)]
    pub(super) dns: Vec<String>,
    /// Further IP address in them; may be repeated
    #[arg(long = "additional-ipaddress", value_name = "ADDRESS", help_heading = HEADING)]
    pub(super) addresses: Vec<IpAddr>,
}

impl Names {
    /// Those that a directory keeps; `None` if it has no such file.
    pub(super) fn read(folder: &Path) -> Result<Option<Names>, Failure> {
        let path = folder.join(FILE);
        let Some(text) = directory::read_if_any(&path)? else {
            return Ok(None);
        };

        let mut names = Names::default();
        for word in text.split_whitespace() {
            if let Ok(address) = word.parse() {
                names.addresses.push(address);
            } else {
                let invalid = |why| Failure::usage(format!("{}: {word}: {why}", path.display()));
                names.dns.push(dns_name(word).map_err(invalid)?);
            }
        }
        Ok(Some(names))
    }

    /// Adds those of `other` that are new.
    pub(super) fn add(&mut self, other: Names) {
        for name in other.dns {
            if !self.dns.contains(&name) {
                self.dns.push(name);
            }
        }
        for address in other.addresses {
            if !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dns.is_empty() && self.addresses.is_empty()
    }

    /// The contents of [`FILE`].
    pub(super) fn text(&self) -> String {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        let lines = self.dns.iter().cloned().chain(addresses);
        lines.map(|line| line + "\n").collect()
    }

    /// Replaces the names that a directory keeps.
    pub(super) fn save(&self, folder: &Path) -> Result<(), Failure> {
        directory::replace(&folder.join(FILE), &self.text())
    }
}

/// Parses a name for a certificate. A client could never match a URL or a name with a port.
fn dns_name(text: &str) -> Result<String, String> {
    if text.parse::<IpAddr>().is_ok() {
        return Err("an IP address belongs to -additional-ipaddress".to_owned());
    }

    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=63).contains(&label.len()) && label.bytes().all(is_plain)
    };
    let labels = name.strip_prefix("*.").unwrap_or(&name);
    if name.len() <= 253 && labels.split('.').all(is_label) {
        Ok(name)
    } else {
        Err("accepted: a DNS name, such as callboard.example.com or *.example.com".to_owned())
    }
}
