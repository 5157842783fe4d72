//! What services declare about their ports in `service-defaults`. Both callers and the ports of the
//! mesh read it; `call::rules_watch` keeps it current and cached.

use std::time::Duration;

use tokio::sync::watch;

use crate::route::Entries;

/// The config entries as last published.
#[derive(Debug, Default)]
pub(crate) struct PublishedEntries {
    pub(crate) entries: Entries,
    /// Increases with each change of `service-defaults`; 0 before the registry's first response.
    pub(crate) version: u64,
}

/// The live declarations of all services.
#[derive(Debug, Clone)]
pub struct Declarations {
    pub(crate) published: watch::Receiver<PublishedEntries>,
    /// How long [`Self::known`] waits.
    pub(crate) first_response_timeout: Duration,
}

impl Declarations {
    /// Waits for the registry's first response, as long as the first call does.
    pub async fn known(&self) {
        let mut published = self.published.clone();
        let first_response = published.wait_for(|published| published.version > 0);
        // After the timeout, nothing is declared until the response arrives.
        _ = tokio::time::timeout(self.first_response_timeout, first_response).await;
    }

    /// Returns a number that changes whenever a declaration does.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.published.borrow().version
    }

    /// Returns the `Protocol` of a service, if it has an entry.
    #[must_use]
    pub fn protocol(&self, service: &str) -> Option<String> {
        let (service, _datacenter) = callboard_proto::spill::split(service);
        let published = self.published.borrow();
        let defaults = published.entries.defaults(service)?;
        Some(defaults.protocol.to_ascii_lowercase())
    }

    /// Returns whether a service of the mesh also accepts plaintext.
    #[must_use]
    pub fn is_permissive(&self, service: &str) -> bool {
        let published = self.published.borrow();
        let defaults = published.entries.defaults(service);
        defaults.is_some_and(|defaults| defaults.mutual_tls_mode == "permissive")
    }
}
