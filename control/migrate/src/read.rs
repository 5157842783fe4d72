//! Reads a whole registry, for an import or an export.

use serde_json::json;

use crate::access::AccessReader;
use crate::document::{RegistryContents, RowKind};
use crate::error::Error;
use crate::hosts;
use crate::keys::{KEYS_PER_PIECE, Keys};
use crate::remote::Remote;
use crate::rules::RulesReader;

/// Reads everything but the keys, without the mirrors of a bridge.
pub(crate) async fn objects(
    remote: &Remote,
    access: &mut AccessReader<'_>,
) -> Result<RegistryContents, Error> {
    let mut contents = RegistryContents::default();
    for host in hosts::read(remote)
        .await?
        .values()
        .filter(|host| !host.is_mirror())
    {
        let name = &host.name;
        if host.has_agent {
            contents.agents.insert(name.clone());
            if host.services.is_empty() && host.checks.is_empty() {
                // A node without services only runs an agent.
                continue;
            }
            contents.leave(format!(
                "node {name}: its health is copied as it is now, until its agent moves"
            ));
        }
        host.put_into(&mut contents);
    }
    RulesReader::new(remote).read(&mut contents).await?;
    access.read(&mut contents).await?;
    Ok(contents)
}

/// Notes what a copy of these keys lacks.
pub(crate) fn note_omissions(keys: &Keys, contents: &mut RegistryContents) {
    for (key, session) in keys.locked() {
        contents.leave(format!(
            "key {key}: locked by session {session}; copied without the lock"
        ));
    }
    contents.lost.extend(keys.lost.iter().cloned());
}

/// Reads a registry with the keys under a prefix into memory.
///
/// # Errors
/// When a read fails.
pub async fn export(remote: &Remote, prefix: &str) -> Result<RegistryContents, Error> {
    let mut contents = objects(remote, &mut AccessReader::new(remote)).await?;
    let mut keys = Keys::default();
    for names in Vec::from_iter(Keys::list(remote, prefix).await?.0).chunks(KEYS_PER_PIECE) {
        for (name, value) in keys.fetch(remote, names).await? {
            contents.put(RowKind::Key, name, json!(value));
        }
    }
    note_omissions(&keys, &mut contents);
    Ok(contents)
}
