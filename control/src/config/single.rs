//! The defaults of `-single`, with which the container image starts if it gets no command.
//!
//! Unlike flags, they give way to every setting. So a mounted file can make the node part of a
//! cluster.

use super::error::ConfigError;
use super::file::FileConfig;

/// Fills in what the settings leave open. Fails if that would open an API without tokens to other
/// hosts.
pub(super) fn complete(file: &mut FileConfig) -> Result<(), ConfigError> {
    let acl = &file.acl;
    let needs_tokens = acl.enabled == Some(true) && acl.default_policy.as_deref() == Some("deny");
    let addresses = [
        &file.client_addr,
        &file.addresses.http,
        &file.addresses.https,
    ];
    if needs_tokens || file.insecure == Some(true) {
        file.client_addr.get_or_insert_with(|| "0.0.0.0".to_owned());
    } else if addresses.into_iter().all(Option::is_none) {
        return Err(ConfigError::OpenApi);
    }

    complete_role(file);
    Ok(())
}

fn complete_role(file: &mut FileConfig) {
    let is_server = *file.server.get_or_insert(true);
    let expected = file.bootstrap_expect.unwrap_or(0);
    let joins = !file.retry_join.is_empty() || !file.start_join.is_empty();
    if !is_server || joins || expected > 1 {
        return;
    }

    // The name and the address stay the same when a new container takes over the volume. But
    // settings that describe how a cluster begins expect that other nodes can join.
    file.node_name.get_or_insert_with(|| "callboard".to_owned());
    if expected == 0 && file.bootstrap.is_none() {
        file.bootstrap = Some(true);
        if file.advertise_addr.is_none() {
            file.bind_addr.get_or_insert_with(|| "127.0.0.1".to_owned());
        }
    }
}
