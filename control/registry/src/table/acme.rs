//! The rows of what edges share to get certificates by ACME.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::acme::{AcmeState, Row, RowWrite};

/// The accounts and the hosts of the edges with one name. Each has an index of its own.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AcmeRows {
    /// The rows, with their private keys.
    pub state: Arc<AcmeState>,
    /// The index of the last change.
    pub modified: Index,
}

impl AcmeRows {
    /// Returns the row that a write is meant for, as it is now.
    #[must_use]
    pub fn present(&self, write: &RowWrite) -> Row {
        let absent = Default::default();
        let of_ca = self.state.get(&write.directory).unwrap_or(&absent);
        of_ca.present(&write.row)
    }

    /// Adds the rows of the living cluster to these of a snapshot. A host keeps the saved row only
    /// if that alone has a certificate.
    pub(crate) fn keep(&mut self, living: &AcmeRows) {
        for (directory, living) in living.state.iter() {
            let state = Arc::make_mut(&mut self.state);
            let saved = state.entry(directory.clone()).or_default();
            saved.claim.clone_from(&living.claim);
            if living.account.present.is_some() || saved.account.present.is_none() {
                saved.account = living.account.clone();
            }

            for (name, host) in &living.hosts {
                let saved_host = saved.hosts.get(name);
                if host.certificate.is_some()
                    || saved_host.is_none_or(|it| it.certificate.is_none())
                {
                    saved.hosts.insert(name.clone(), Arc::clone(host));
                }
            }
        }
    }
}
