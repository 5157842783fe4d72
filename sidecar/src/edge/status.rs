//! The state of an edge, for its admin port and for the registry's list of problems.

use std::sync::Arc;

use callboard_proto::api::traffic::{EdgeCertificate, EdgeState, FailedOrder};

use super::certificates::Certificate;

#[derive(Debug, Default)]
pub(crate) struct EdgeStatus {
    /// Why it has no routes.
    pub(crate) unready: Option<String>,
    /// Whether it uses ACME, and has routes with TLS but no valid certificate.
    pub(crate) lacks_certificate: bool,
    /// The certificates in use, each with a name for which it is chosen.
    pub(crate) certificates: Vec<(String, Arc<Certificate>)>,
    /// The files and the entry that it cannot use, each with the reason.
    pub(crate) faults: Vec<String>,
    /// What harms clients, and would be the same in a new process.
    pub(crate) warnings: Vec<String>,
    /// The certificates that the CA has not issued.
    pub(crate) failed_orders: Vec<FailedOrder>,
}

impl EdgeStatus {
    /// Returns it as a traffic summary has it.
    pub(crate) fn to_report(&self) -> EdgeState {
        let mut state = EdgeState::default();
        state.faults = [&self.faults[..], &self.warnings].concat();
        state.failed_orders.clone_from(&self.failed_orders);
        for (name, certificate) in &self.certificates {
            let mut row = EdgeCertificate::default();
            row.name.clone_from(name);
            row.not_before = certificate.not_before;
            row.not_after = certificate.not_after;
            state.certificates.push(row);
        }
        state
    }
}
