//! The protocol that a service declares: by the metadata `protocol` of its instances, or else in
//! `service-defaults`. The clients of [`crate::Client`] and the sidecar follow it.

use parking_lot::Mutex;

use super::destination::Destination;
use super::resolved_rules::TargetView;
use crate::balance::hash;
use crate::endpoint::Endpoint;
use crate::watch::declarations::Declarations;

/// What all instances that get calls declare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Declared {
    /// HTTP/1.1, nothing, or not all the same.
    Http1,
    /// HTTP/2 or gRPC.
    Http2,
    /// No HTTP.
    Tcp,
}

/// Finds the declared protocol of one called service, and keeps it until its inputs change.
#[derive(Debug)]
pub struct DeclaredProtocol {
    declarations: Option<Declarations>,
    label_prefix: &'static str,
    /// The last result, with a hash of its inputs.
    last: Mutex<Option<(u64, Declared)>>,
}

impl DeclaredProtocol {
    /// Without `declarations`, only the metadata counts.
    #[must_use]
    pub fn new(declarations: Option<Declarations>) -> Self {
        Self {
            declarations,
            label_prefix: "",
            last: Mutex::default(),
        }
    }

    /// Sets a prefix that the name of a service may have here, but not in the registry.
    #[must_use]
    pub fn without_prefix(self, label_prefix: &'static str) -> Self {
        Self {
            label_prefix,
            ..self
        }
    }

    pub(super) fn of(&self, destination: &Destination) -> Declared {
        let inputs = self.inputs_hash(destination);
        let mut last = self.last.lock();
        if let Some((last_inputs, declared)) = *last
            && last_inputs == inputs
        {
            return declared;
        }

        // While the only instance restarts, none is listed, and calls wait for one like it.
        let declared = self.of_targets(&destination.targets().views());
        let earlier = last.map(|(_inputs, declared)| declared);
        let declared = declared.or(earlier).unwrap_or(Declared::Http1);
        *last = Some((inputs, declared));
        declared
    }

    /// This runs for each request, so it hashes versions instead of visiting every instance.
    fn inputs_hash(&self, destination: &Destination) -> u64 {
        let mut inputs = self.declarations.as_ref().map_or(0, Declarations::version) << 32;
        destination.visit_active(|balancer| {
            let snapshot = balancer.snapshot();
            let only = balancer.settings().only.as_ref();
            let selection = only.map_or(0, |only| hash::key(only.name().as_bytes()));
            let target =
                hash::key(snapshot.service().as_bytes()) ^ selection ^ snapshot.generation();
            inputs = hash::key(&u64::to_le_bytes(inputs ^ target));
        });
        inputs
    }

    /// Returns the protocol on which all instances of the active targets agree, or else HTTP/1.1.
    /// None without an instance.
    fn of_targets(&self, targets: &[TargetView]) -> Option<Declared> {
        let mut agreed = None;
        for target in targets.iter().filter(|target| target.is_active) {
            let by_service = self.of_service(&target.service);
            let snapshot = target.balancer.snapshot();
            let endpoints = snapshot.members().iter().map(|member| member.endpoint());

            for endpoint in endpoints.filter(|endpoint| target.contains(endpoint)) {
                let declared = of_instance(endpoint).unwrap_or(by_service);
                // One instance with HTTP/1.1 decides, which spares most services the whole loop.
                if declared == Declared::Http1 || *agreed.get_or_insert(declared) != declared {
                    return Some(Declared::Http1);
                }
            }
        }
        agreed
    }

    fn of_service(&self, service: &str) -> Declared {
        let service = service.strip_prefix(self.label_prefix).unwrap_or(service);
        let declarations = self.declarations.as_ref();
        let name = declarations.and_then(|declarations| declarations.protocol(service));
        name.map_or(Declared::Http1, |name| named(&name))
    }
}

fn of_instance(endpoint: &Endpoint) -> Option<Declared> {
    endpoint.meta().get("protocol").map(|name| named(name))
}

fn named(name: &str) -> Declared {
    match name {
        "h2" | "http2" | "h2c" | "grpc" => Declared::Http2,
        "tcp" => Declared::Tcp,
        _ => Declared::Http1,
    }
}
