//! What a caller checks before each attempt: the rules that the instance cannot enforce,
//! and that a strict instance of the mesh gets nothing in plaintext.

use callboard_proto::{ports, spill};

use super::deadline::Deadline;
use super::mesh_access::PlaintextCall;
use super::plan::{CallPlan, CallTarget};
use crate::endpoint::Endpoint;
use crate::error::Rejection;
use crate::route::CallView;

impl CallPlan<'_> {
    /// Waits for the caller's certificate, if an endpoint needs one that has not been tried for.
    pub(super) async fn await_certificate(&self, endpoint: &Endpoint) {
        let mesh = &self.destination.mesh;
        if endpoint.mesh_service.is_some() && mesh.plaintext() == Some(PlaintextCall::NoCertificate)
        {
            // Boxed, to keep the future of other calls small.
            Box::pin(Deadline::within(
                self.limits.deadline,
                mesh.dialer_for(endpoint),
            ))
            .await;
        }
    }

    /// Checks a request to an endpoint, or a connection without `call`. Nothing must be sent after
    /// an error, to no endpoint.
    pub(super) fn admit(
        &self,
        target: &CallTarget<'_>,
        endpoint: &Endpoint,
        call: Option<&CallView<'_>>,
    ) -> Result<(), Rejection> {
        let destination = self.destination;
        let rules = destination.rules.as_deref();
        let mesh_service = endpoint.mesh_service.as_deref();
        let has_mutual_tls = destination.is_in_mesh
            || (mesh_service.is_some() && destination.mesh.plaintext().is_none());

        if let Some(service) = mesh_service.filter(|_| !has_mutual_tls) {
            let declarations = rules.and_then(|rules| rules.declarations());
            if !declarations.is_some_and(|declared| declared.is_permissive(service)) {
                return Err(Rejection::Plaintext);
            }
        }

        let Some(rules) = rules else {
            return Ok(());
        };
        let called = target.other_service.map_or(rules.service(), |other| other);
        let service = spill::split(ports::split(called).0).0;

        // With mutual TLS, the instance sees the certificate and decides.
        if !has_mutual_tls && rules.intentions.deny(service, call) {
            return Err(Rejection::Denied);
        }

        // An instance that responds to load probes has a server of ours, which counts all callers.
        let is_limited = endpoint.probe_port().is_none()
            && call.is_some_and(|call| {
                !rules
                    .limits
                    .admit(service, (target.balancer, endpoint), call)
            });
        if is_limited {
            Err(Rejection::RateLimited)
        } else {
            Ok(())
        }
    }
}
