//! The certificate with which calls follow an instance into the mesh, if their settings say nothing
//! about TLS.
//!
//! The client obtains it when it first sees such an instance. A caller without one connects in
//! plaintext, which a service accepts only in permissive mode.

use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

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
}

impl CallerIdentity {
    /// Returns the dialer with the certificate; none if the client has none.
    pub(super) async fn dialer(&self) -> Option<&Dialer> {
        // Only a caller with a name can get a certificate.
        if self.dialer.get().is_none() && self.name.get().is_some() {
            self.needed.notify_one();
            // Boxed, to keep the future of other calls small.
            Box::pin(self.tried.cancelled()).await;
        }
        self.dialer.get()
    }
}
