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

/// Obtains the client certificate with which this client calls mesh instances over mutual TLS. A
/// background task: it tries each time `identity.needed` is notified, and ends at the first
/// success. Calls wait for the first attempt. If that fails, they use plaintext until one succeeds.
pub(super) async fn obtain(base: Arc<Base>) {
    let identity = &base.identity;
    // Calls wait for the first attempt, until the token `tried` is cancelled. This guard cancels it
    // however the task ends.
    let _tried = identity.tried.drop_guard_ref();

    loop {
        identity.needed.notified().await;
        // A certificate needs a name, which the client may get from a later registration.
        let Some(caller) = identity.name.get() else {
            continue;
        };

        // This gets the registry handle and not the `Client`, so that the certificate does not keep
        // the client alive.
        let mesh = Mesh::start(
            base.registry.clone(),
            caller,
            |name| base.store(name),
            base.config.request_timeout,
        );

        // `calls_to` takes the service that the peer must prove to be. `caller` is only a
        // placeholder: the pool sets the real service for each endpoint.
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

        // Release the waiting calls. They continue in plaintext, and do not wait for later
        // attempts.
        identity.tried.cancel();
        tokio::time::sleep(RETRY).await;
    }
}
