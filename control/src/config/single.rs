//! The defaults of `-single`, with which the container image starts if it gets no command.
//!
//! Unlike flags, they give way to every setting. So a mounted file can make the node part of a
//! cluster.

use super::file::FileConfig;

/// Fills in what the settings leave open.
pub(super) fn complete(file: &mut FileConfig) {
    let is_server = *file.server.get_or_insert(true);
    file.client_addr.get_or_insert_with(|| "0.0.0.0".to_owned());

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
