//! The certificate with which calls follow an instance into the mesh, if their settings say nothing
//! about TLS.
//!
//! The client obtains it when it first sees such an instance. A caller without one connects in
//! plaintext, which a service accepts only in permissive mode.

use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::endpoint::Endpoint;
use crate::net::Dialer;

/// The identity of a client in the mesh.
#[derive(Default)]
pub(crate) struct CallerIdentity {
    /// The calling service.
    pub(crate) name: Arc<OnceLock<String>>,
    pub(crate) dialer: OnceLock<Dialer>,
    /// Asks for an attempt to obtain the certificate.
    pub(crate) needed: Arc<Notify>,
    /// Cancelled after the first attempt. Calls wait for no later one.
    pub(crate) tried: CancellationToken,
    /// Set when the log has said that the caller has no name.
    pub(crate) warned: OnceLock<()>,
}

impl CallerIdentity {
    /// Returns the dialer for an endpoint and the service in its certificate; none if it is called
    /// in plaintext.
    pub(super) async fn dialer_for<'a>(
        identity: Option<&'a Self>,
        endpoint: &'a Endpoint,
    ) -> Option<(&'a Dialer, &'a str)> {
        let identity = identity?;
        let service = endpoint.mesh_service.as_deref()?;

        // Only a caller with a name can get a certificate.
        if identity.name.get().is_none() {
            identity.warned.get_or_init(|| {
                tracing::warn!(
                    service,
                    hint = "name it with --service, or with ClientBuilder::caller",
                    "this caller has no name and so no certificate; calling the mesh in plaintext"
                );
            });
        } else if identity.dialer.get().is_none() {
            identity.needed.notify_one();
            // Boxed, to keep the future of other calls small.
            Box::pin(identity.tried.cancelled()).await;
        }

        Some((identity.dialer.get()?, service))
    }
}
