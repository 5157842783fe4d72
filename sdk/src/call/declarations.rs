//! What services declare about their ports in `service-defaults`. `rules_watch` keeps it current
//! and cached.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::route::Entries;

/// The live declarations of all services.
#[derive(Debug, Clone)]
pub struct Declarations {
    /// The entries, and how often they were published.
    pub(super) entries: watch::Receiver<(Arc<Entries>, u64)>,
    pub(super) patience: Duration,
}

impl Declarations {
    /// Waits for the registry's first response, as long as the first call does.
    pub async fn known(&self) {
        // After the timeout, nothing is declared until the response arrives.
        let _ = tokio::time::timeout(
            self.patience,
            self.entries.clone().wait_for(|(_, version)| *version > 0),
        )
        .await;
    }

    /// Returns a number that changes whenever a declaration does.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.entries.borrow().1
    }

    /// Returns the `Protocol` of a service, if it has an entry.
    #[must_use]
    pub fn protocol(&self, service: &str) -> Option<String> {
        let (service, _datacenter) = callboard_proto::spill::split(service);
        self.entries
            .borrow()
            .0
            .defaults(service)
            .map(|entry| entry.protocol.to_ascii_lowercase())
    }

    /// Returns whether a service of the mesh also accepts plaintext.
    #[must_use]
    pub fn is_permissive(&self, service: &str) -> bool {
        self.entries
            .borrow()
            .0
            .defaults(service)
            .is_some_and(|entry| entry.mutual_tls_mode == "permissive")
    }
}
