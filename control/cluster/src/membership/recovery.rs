//! Recovery of a cluster that lost its majority for good, by a file that names the servers that
//! remain.
//!
//! The file is Consul's `raft/peers.json` in the data directory. It is read at the start, and
//! deleted when it has taken effect.

use std::path::{Path, PathBuf};
use std::{fs, io};

use callboard_consensus::folder::{Cursor, Folder};
use callboard_consensus::{Error, Options, Peer, Raft};
use serde::Deserialize;
use tracing::warn;

use crate::identity::node_uuid;
use crate::write::machine::RegistryMachine;

/// The file in the data directory.
const FILE: &str = "raft/peers.json";

/// A server in the file. Files for old releases of Consul contain only addresses.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Row {
    Address(String),
    Server {
        #[serde(default)]
        id: String,
        address: String,
        #[serde(default)]
        non_voter: bool,
    },
}

/// Gives the cluster the voters of the file, if there is one.
///
/// # Errors
/// When the file is wrong, with the reason. Nothing was changed.
pub(crate) async fn recover(options: &Options, machine: RegistryMachine) -> Result<(), Error> {
    let simulated = options.folder.as_deref();
    let Some(folder) = simulated.map(Folder::path).or(options.data_dir.as_deref()) else {
        return Ok(());
    };
    let path = folder.join(FILE);
    let text = match read(simulated, &path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(refused(&path, &error.to_string())),
    };
    let choose = {
        let path = path.clone();
        move |own, known: &[Peer]| {
            voters(&text, own, known).map_err(|reason| format!("{}: {reason}", path.display()))
        }
    };

    let voters = Raft::recover(options.clone(), machine, choose).await?;
    let servers: Vec<&str> = voters.iter().map(|voter| voter.address.as_str()).collect();
    warn!(
        servers = servers.join(", "),
        "recovered the cluster with the servers of raft/peers.json"
    );

    // The file is deleted last: after a crash before this, the next start repeats the recovery.
    delete(simulated, &path)
        .map_err(|error| refused(&path, &format!("deleting the file failed: {error}")))
}

fn read(simulated: Option<&dyn Folder>, path: &Path) -> io::Result<String> {
    let Some(folder) = simulated else {
        return fs::read_to_string(path);
    };
    io::read_to_string(Cursor {
        file: folder.open(FILE)?,
        offset: 0,
    })
}

/// Deletes the file durably: after a power failure it would replace the voters a second time.
fn delete(simulated: Option<&dyn Folder>, path: &Path) -> io::Result<()> {
    if let Some(folder) = simulated {
        return folder.remove(FILE).and_then(|()| folder.sync());
    }
    fs::remove_file(path)?;
    path.parent()
        .map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())
}

fn refused(path: &Path, reason: &str) -> Error {
    Error::Recovery {
        reason: format!("{}: {reason}", PathBuf::from(path).display()),
    }
}

/// Parses the recovery file, in which an operator lists the servers that are to form the cluster,
/// and returns its voters. `own_id` is the Raft id of this node, which must be one of them; `known`
/// are the members in its log.
fn voters(text: &str, own_id: u64, known: &[Peer]) -> Result<Vec<Peer>, String> {
    let rows: Vec<Row> = serde_json::from_str(text).map_err(|error| {
        format!("expected a list of servers, each with \"id\" and \"address\": {error}")
    })?;

    let mut voters: Vec<Peer> = Vec::new();
    for row in rows {
        // A row is a plain address, or an object with an id.
        let (id, address, non_voter) = match row {
            Row::Address(address) => (String::new(), address, false),
            Row::Server {
                id,
                address,
                non_voter,
            } => (id, address, non_voter),
        };

        if address.parse::<std::net::SocketAddr>().is_err() {
            return Err(format!(
                "the address {address:?} is not an IP address with the server port, such as \
                 10.0.0.1:8300"
            ));
        }

        // A configured node id is not in the log, so such a server is found by its address.
        let by_id = known
            .iter()
            .find(|peer| id.eq_ignore_ascii_case(&node_uuid(peer.id)));
        let Some(peer) = by_id.or_else(|| known.iter().find(|peer| peer.address == address)) else {
            let logged_servers: Vec<String> = known
                .iter()
                .map(|peer| format!("{} at {}", node_uuid(peer.id), peer.address))
                .collect();
            return Err(format!(
                "no server {id:?} at {address} is in the log, which contains {}",
                logged_servers.join(", ")
            ));
        };
        if voters.iter().any(|voter| voter.id == peer.id) {
            return Err(format!("the server at {address} is in the list twice"));
        }
        // A server that does not vote joins again by itself.
        if !non_voter {
            voters.push(Peer {
                id: peer.id,
                address,
            });
        }
    }

    if voters.iter().any(|voter| voter.id == own_id) {
        Ok(voters)
    } else {
        Err(format!(
            "this server, {}, is not among the voters of the list",
            node_uuid(own_id)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_servers_by_id_or_address_and_a_wrong_one_is_refused_with_the_reason() {
        let peer = |id| Peer {
            id,
            address: format!("10.0.0.{id}:8300"),
        };
        let known = [1, 2, 3].map(peer);
        let ids = |text: &str| {
            voters(text, 1, &known)
                .map(|voters| voters.iter().map(|voter| voter.id).collect::<Vec<_>>())
        };
        let row = |id: u64, address: &str| {
            format!(
                r#"{{"id": "{}", "address": "{address}", "non_voter": false}}"#,
                node_uuid(id)
            )
        };
        assert_eq!(
            ids(&format!(
                "[{}, {}]",
                row(1, "10.0.0.1:8300"),
                row(2, "10.0.0.9:8300")
            )),
            Ok(vec![1, 2])
        );
        assert_eq!(ids(r#"["10.0.0.1:8300"]"#), Ok(vec![1]));
        assert_eq!(
            ids(r#"[{"id": "configured", "address": "10.0.0.1:8300"}]"#),
            Ok(vec![1])
        );
        for (text, reason) in [
            ("{}", "expected a list"),
            ("[]", "not among the voters"),
            (r#"["10.0.0.2:8300"]"#, "not among the voters"),
            (r#"["10.0.0.1:8300", "10.0.0.1:8300"]"#, "twice"),
            (
                r#"["10.0.0.1:8300", "10.0.0.7:8300"]"#,
                "is in the log, which contains",
            ),
            (r#"["s1"]"#, "not an IP address"),
        ] {
            assert!(
                ids(text).is_err_and(|found| found.contains(reason)),
                "{text}: {:?}",
                ids(text)
            );
        }
    }
}
