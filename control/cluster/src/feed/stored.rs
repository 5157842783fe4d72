//! The state that a client agent keeps across restarts: its identity, and the servers that it
//! knows.

use std::path::{Path, PathBuf};

use callboard_common::private_files;
use callboard_consensus::Peer;
use serde::{Deserialize, Serialize};
use tracing::warn;

/// The file in the data directory.
const FILE: &str = "client-agent.json";

/// The content of the file. Later releases add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    /// The identity of the node in gossip, a random number.
    pub(crate) id: u64,
    /// The servers: identity and address.
    pub(crate) servers: Vec<(u64, String)>,
    /// Whether the cluster has access control. Until a server responds, the agent then allows
    /// nothing by default.
    pub(crate) guarded: bool,
}

impl Stored {
    /// Reads the file of a data directory; `None` if there is none, or if it is damaged: the node
    /// then gets a new identity.
    pub(crate) fn read(data_dir: &Path) -> Option<Stored> {
        let path = data_dir.join(FILE);
        let text = std::fs::read(&path).ok()?;
        match serde_json::from_slice::<Stored>(&text) {
            Ok(stored) if stored.id != 0 => Some(stored),
            _ => {
                warn!(path = %path.display(), "the file is damaged; this node gets a new identity");
                None
            }
        }
    }

    /// Replaces the file.
    pub(crate) fn write(&self, data_dir: &Path) {
        let path: PathBuf = data_dir.join(FILE);
        let text = serde_json::to_vec(self).expect("plain data always encodes");
        if let Err(error) = private_files::replace(&path, &text) {
            let error = &error as &dyn std::error::Error;
            warn!(
                path = %path.display(),
                error,
                "could not store the identity of this node; it changes with a restart"
            );
        }
    }

    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.servers
            .iter()
            .map(|(id, address)| Peer {
                id: *id,
                address: address.clone(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_and_servers_are_read_back_and_a_damaged_file_counts_as_none() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Stored::read(folder.path()), None);
        let stored = Stored {
            id: u64::MAX,
            servers: vec![(1, "10.0.0.1:8300".to_owned())],
            guarded: true,
        };
        stored.write(folder.path());
        assert_eq!(Stored::read(folder.path()), Some(stored));
        for damaged in ["", "{}", "{\"id\": 7", "[]"] {
            std::fs::write(folder.path().join(FILE), damaged).unwrap();
            assert_eq!(Stored::read(folder.path()), None, "{damaged}");
        }
    }
}
