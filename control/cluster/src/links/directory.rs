//! The datacenters that a server knows. Pure.
//!
//! What a datacenter says about itself always counts. What others say about it counts if its
//! version is higher.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The maximum number of other datacenters, including removed ones.
const DATACENTERS_MAX: usize = 128;

/// A server, as other datacenters know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WanServer {
    /// Its node name.
    pub name: String,
    /// Its node's UUID.
    pub id: String,
    /// The address of its port for links.
    pub address: SocketAddr,
    /// Whether its own datacenter sees it alive.
    pub is_up: bool,
}

/// What is known of a datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The id of its cluster; empty until it has had a leader.
    pub(super) cluster: String,
    /// None after an operator has removed it.
    pub(super) servers: Vec<WanServer>,
    pub(super) version: u64,
    /// Whether its servers have proved the gossip key. A stored link may be without one.
    #[serde(default)]
    pub(super) proves_key: bool,
}

impl Record {
    /// Whether the other record is of another cluster. One at all the addresses of this one has
    /// replaced it instead.
    pub(super) fn is_rival(&self, other: &Record) -> bool {
        let is_taken_over =
            |old: &WanServer| other.servers.iter().any(|new| new.address == old.address);
        let differs =
            !self.cluster.is_empty() && !other.cluster.is_empty() && self.cluster != other.cluster;
        differs && !self.servers.iter().all(is_taken_over)
    }
}

/// The other datacenters by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Directory(BTreeMap<String, Record>);

/// The file of the known datacenters. A server writes it at its first start with links.
pub const DIRECTORY_FILE: &str = "datacenters.json";

/// Whether the server of a data directory is linked with another datacenter.
#[must_use]
pub fn has_stored_links(data_dir: &Path) -> bool {
    let stored = std::fs::read(data_dir.join(DIRECTORY_FILE)).unwrap_or_default();
    serde_json::from_slice::<Directory>(&stored).is_ok_and(|known| known.present().next().is_some())
}

/// Whether a text is the name of a datacenter.
pub(super) fn is_name(name: &str) -> bool {
    let is_plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    !name.is_empty() && name != "_all" && name.bytes().all(is_plain)
}

impl Directory {
    /// The datacenters that were not removed.
    pub(super) fn present(&self) -> impl Iterator<Item = (&String, &Record)> {
        self.0
            .iter()
            .filter(|(_, record)| !record.servers.is_empty())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Record> {
        self.0.get(name).filter(|record| !record.servers.is_empty())
    }

    fn has_room_for(&self, name: &str) -> bool {
        self.0.len() < DATACENTERS_MAX || self.0.contains_key(name)
    }

    /// Takes over what a datacenter says about itself.
    pub(super) fn meet(&mut self, name: &str, stated: &Record) -> Result<(), String> {
        if !self.has_room_for(name) {
            return Err(format!(
                "{DATACENTERS_MAX} other datacenters are known already, which is the limit"
            ));
        }
        let known = self.0.entry(name.to_owned()).or_default();
        if known.is_rival(stated) {
            return Err(format!(
                "two clusters are named {name}: {} and {}; rename one, or remove the first with \
                 force-leave -wan",
                known.cluster, stated.cluster
            ));
        }
        // A server that has not joined its cluster yet knows less than the others have told.
        let is_informed =
            !stated.cluster.is_empty() || known.cluster.is_empty() || known.servers.is_empty();
        if is_informed && (&known.cluster, &known.servers) != (&stated.cluster, &stated.servers) {
            *known = Record {
                version: known.version.saturating_add(1),
                proves_key: known.proves_key,
                ..stated.clone()
            };
        }
        known.proves_key |= stated.proves_key;
        Ok(())
    }

    /// Takes over the newer records of another server, except that of this server's own datacenter.
    pub(super) fn merge(&mut self, other: &Directory, own: &str) {
        for (name, heard) in other
            .0
            .iter()
            .filter(|(name, _)| *name != own && is_name(name))
        {
            let is_newer = |known: &Record| heard.version > known.version && !known.is_rival(heard);
            if self.has_room_for(name) && self.0.get(name).is_none_or(is_newer) {
                let proves_key =
                    heard.proves_key || self.get(name).is_some_and(|known| known.proves_key);
                self.0.insert(
                    name.clone(),
                    Record {
                        proves_key,
                        ..heard.clone()
                    },
                );
            }
        }
    }

    /// Removes a server, and with the last one its datacenter. Returns whether it was known.
    pub(super) fn remove(&mut self, datacenter: &str, node: &str) -> bool {
        let Some(record) = self.0.get_mut(datacenter) else {
            return false;
        };
        let removed = record
            .servers
            .extract_if(.., |server| server.name.eq_ignore_ascii_case(node))
            .count();
        record.version = record.version.saturating_add(removed as u64);
        removed > 0
    }
}
