//! Obtains the certificate of a client's [`CallerIdentity`](crate::call::CallerIdentity) once it is
//! needed.

use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};

use super::base::Base;
use crate::error::chain;
use crate::mesh::Mesh;
use crate::net::Dialer;

/// The least time between two attempts.
const RETRY: Duration = Duration::from_secs(5);

/// Tries to obtain the certificate whenever it is needed, until there is one.
pub(super) async fn obtain(base: Arc<Base>) {
    let identity = &base.identity;
    // Calls wait for the first attempt. The guard releases them however this task ends.
    let _tried = identity.tried.drop_guard_ref();

    loop {
        identity.needed.notified().await;
        // A certificate needs a name, which the client may get from a later registration.
        let Some(caller) = identity.name.get() else {
            continue;
        };

        // A handle without the client, which the certificate must not keep alive.
        let mesh = Mesh::start(
            base.registry.clone(),
            caller,
            |name| base.store(name),
            base.config.request_timeout,
        );

        // The service named here does not matter: the pool sets that of each endpoint.
        match mesh.await.and_then(|mesh| mesh.calls_to(caller)) {
            Ok(tls) => {
                info!(
                    caller,
                    "calling the instances that are in the mesh with mutual TLS"
                );
                identity.dialer.get_or_init(|| Dialer::Tls(tls));
                return;
            }
            Err(error) => {
                warn!(
                    caller,
                    error = chain(&error),
                    "no certificate for calls into the mesh; calling in plaintext"
                );
            }
        }

        // Calls go on in plaintext, and wait for no later attempt.
        identity.tried.cancel();
        tokio::time::sleep(RETRY).await;
    }
}
