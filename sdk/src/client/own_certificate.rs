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

/// Runs until there is a certificate.
pub(super) async fn obtain(base: Arc<Base>) {
    let identity = &base.identity;
    let _tried = identity.tried.drop_guard_ref();
    loop {
        identity.needed.notified().await;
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
        identity.tried.cancel();
        tokio::time::sleep(RETRY).await;
    }
}
