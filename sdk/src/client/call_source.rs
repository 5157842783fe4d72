//! Connects a balancer to its client, so that calls over it follow the client's rules, use its
//! certificate and count in its metrics.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::runtime::Handle;

use super::handle::Client;
use crate::balance::{Balancer, BalancerSettings};
use crate::call::{CallSource, CallStats, MeshAccess, PlaintextCall, ServiceRules};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::net::Ping;
use crate::watch::Listing;

/// What calls do at an instance that declares mutual TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MeshMode {
    MutualTls,
    Plaintext,
}

/// A client as its balancers hold it.
struct ClientCallSource {
    client: Client,
    /// Runs the watch of the rules if the client has no thread, because an adapter may be built
    /// outside of a runtime.
    runtime: Option<Handle>,
    mesh_mode: MeshMode,
    /// Keeps alive what the balancer kept before.
    _original: Balancer,
}

impl Client {
    /// Makes calls over a balancer follow this client's rules and count in its metrics.
    pub(crate) fn adopt(&self, balancer: Balancer) -> Balancer {
        self.attach_to(balancer, MeshMode::MutualTls)
    }

    /// Returns a balancer as [`Self::balancer`], whose calls stay in plaintext when an instance
    /// declares mutual TLS.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn plaintext_balancer(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<Balancer, Error> {
        Ok(self.attach_to(self.balancer(service, settings)?, MeshMode::Plaintext))
    }

    fn attach_to(&self, balancer: Balancer, mesh_mode: MeshMode) -> Balancer {
        let source: Box<dyn CallSource> = Box::new(ClientCallSource {
            client: self.clone(),
            runtime: Handle::try_current().ok(),
            mesh_mode,
            _original: balancer.clone(),
        });
        balancer.keeping(Arc::new(source))
    }
}

impl CallSource for ClientCallSource {
    fn rules(&self, balancer: &Balancer) -> Option<Arc<ServiceRules>> {
        let client = &self.client;
        if !client.base.config.follow_rules {
            return None;
        }
        let _runtime = self.runtime.as_ref().map(Handle::enter);

        // Balancers of one watch with equal settings share their rules.
        let snapshot = balancer.snapshot();
        let service = snapshot.service();
        let settings = balancer.settings();
        let listing = client.started.watched.listing_of(balancer);
        let watch_key = (listing, service.to_ascii_lowercase());
        let key = (watch_key, format!("{settings:?}"));

        let mut service_rules = client.started.service_rules.lock();
        let rules = service_rules
            .entry(key)
            .or_insert_with(|| client.rules().follow(service, settings.clone(), listing));
        Some(Arc::clone(rules))
    }

    fn in_mesh(&self, balancer: &Balancer) -> Result<Balancer, Error> {
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        self.client.balancer_in(
            balancer.snapshot().service(),
            balancer.settings().clone(),
            Listing::Mesh,
        )
    }

    fn is_in_mesh(&self, balancer: &Balancer) -> bool {
        self.client.started.watched.listing_of(balancer) == Listing::Mesh
    }

    fn mesh_access(&self) -> MeshAccess {
        let base = &self.client.base;
        if self.mesh_mode == MeshMode::Plaintext {
            return MeshAccess::Plaintext(PlaintextCall::Chosen);
        }
        if !cfg!(feature = "tls") {
            return MeshAccess::Plaintext(PlaintextCall::NoFeature);
        }

        // The task asks for the certificate only when an instance in the mesh is seen.
        #[cfg(feature = "tls")]
        self.client.started.certificate.get_or_init(|| {
            let _runtime = self.runtime.as_ref().map(Handle::enter);
            let end = base.registry.shutdown().child_token();
            let obtain = super::own_certificate::obtain(Arc::clone(base));
            base.registry.tasks().spawn_until(&end, obtain);
            end.drop_guard()
        });

        MeshAccess::Follow(Arc::clone(&base.identity))
    }

    fn has_registered(&self, endpoint: &Endpoint) -> bool {
        self.client.started.marks.has(endpoint)
    }

    fn stats(&self, balancer: &Balancer) -> Arc<CallStats> {
        let Client { base, started, .. } = &self.client;
        started.watched.call_stats(balancer, base)
    }

    fn ping(&self) -> Ping {
        let interval = self.client.base.config.http2_ping;
        interval.map(Ping::every).unwrap_or_default()
    }

    fn marks_requests(&self) -> Arc<AtomicBool> {
        let Client { base, started, .. } = &self.client;

        // Asked now and not at the first summary, so that the first calls have their mark too.
        if self.client.reports_traffic() {
            started.first_marks.get_or_init(|| {
                let _runtime = self.runtime.as_ref().map(Handle::enter);
                let end = base.registry.shutdown().child_token();
                let begin = Arc::clone(&base.traffic).begin_marks(Arc::clone(self.client.api()));
                base.registry.tasks().spawn_until(&end, begin);
                end.drop_guard()
            });
        }
        Arc::clone(&base.traffic.marks_requests)
    }
}
