//! A DNS resolver for reqwest that returns endpoints in the order in which the policy picks them.

use std::net::SocketAddr;
use std::sync::Arc;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use crate::balance::{Balancer, PickRequest};
use crate::call::{
    CallPlan, Destination, HttpSettings, MeshAccess, PlaintextCall, Subject, TimeLimits,
};
use crate::directory::Directory;
use crate::endpoint::EndpointKey;
use crate::error::{Cause, Reason};

/// Maximum number of endpoints returned for one connection.
const ENDPOINTS_MAX: usize = 8;

/// Resolves names of services from the catalog, and all other hosts with the system's resolver.
///
/// The endpoint's port is used only when the URL has none: `http://users/` connects to the
/// endpoint's port, but `http://users:80/` to port 80 of its address, which is rarely intended.
/// reqwest tries the addresses in turn, so an unreachable endpoint costs a connection attempt and
/// no call. It keeps connections per host, so a busy client uses few endpoints.
///
/// ```
/// # #![allow(deprecated)]
/// use callboard::watch::Catalog;
/// use callboard::balance::Endpoint;
/// use callboard::reqwest::Resolver;
///
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let client = reqwest::Client::builder()
///     .dns_resolver(Resolver::new(&catalog))
///     .build()
///     .unwrap();
/// let call = client.get("http://users/7").send();
/// # drop(call);
/// ```
#[derive(Debug, Clone)]
#[deprecated(
    since = "0.6.0",
    note = "its connections outlive their instances; use `Client::service`, with \
            `HttpSettings::tls` for HTTPS"
)]
pub struct Resolver {
    directory: Arc<Directory>,
}

impl Resolver {
    /// Builds a resolver over a client, a fixed catalog or a directory.
    #[must_use]
    pub fn new(directory: impl Into<Directory>) -> Self {
        let directory = directory.into();
        if let Err(error) = directory.refuse_hashing("reqwest::Resolver") {
            tracing::warn!(%error, "connections go to any endpoint");
        }
        Self {
            directory: Arc::new(directory),
        }
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let directory = Arc::clone(&self.directory);
        Box::pin(async move {
            let host = name.as_str();
            let found: Vec<SocketAddr> = match Directory::service_of(host) {
                Some(service) => resolve(directory.balancer(service)?).await?,
                None => tokio::net::lookup_host((host, 0)).await?.collect(),
            };
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// Returns addresses of the target that the registry's rules lead to.
async fn resolve(balancer: Balancer) -> Result<Vec<SocketAddr>, Cause> {
    let destination = Destination::of_adapter(PlaintextCall::Reqwest, balancer, Arc::default());
    let settings = HttpSettings::without_timeout(1);
    let limits = TimeLimits::new(&settings, None);
    let rules = destination.begin(&limits).await;
    let plan = CallPlan::new(
        &destination,
        rules.as_deref(),
        &settings,
        limits,
        Subject::Opaque(None),
        PickRequest::any(),
    );

    let result = addresses(plan.target.balancer, &destination.mesh).await;
    match &result {
        Ok(_) => plan.succeeded(),
        Err(_) => plan.failed(Reason::NoEndpoint),
    }
    result
}

/// Returns the addresses that reqwest tries in turn to connect to a service: those of up to
/// `ENDPOINTS_MAX` different endpoints, in the order in which the balancer picks them.
async fn addresses(balancer: &Balancer, mesh: &MeshAccess) -> Result<Vec<SocketAddr>, Cause> {
    let mut picked: Vec<EndpointKey> = Vec::new();
    let mut found = Vec::new();
    let mut failure: Option<Cause> = None;
    while picked.len() < ENDPOINTS_MAX {
        let chosen = balancer.choose(&PickRequest::any().without(&picked), Arc::clone);
        let member = match chosen {
            Ok(member) => member,
            Err(no_endpoint) => {
                failure.get_or_insert(no_endpoint.into());
                break;
            }
        };
        picked.push(member.stats().key());

        let endpoint = member.endpoint();
        mesh.warn_of_plaintext(endpoint);
        match endpoint.socket() {
            Some(socket) => found.push(socket),
            None => match tokio::net::lookup_host(endpoint.authority()).await {
                Ok(sockets) => found.extend(sockets),
                // Skip an endpoint whose name cannot be resolved.
                Err(error) => failure = Some(error.into()),
            },
        }
    }

    // Running out of endpoints, or a failed DNS lookup, is an error only if no address was found.
    match failure {
        Some(failure) if found.is_empty() => Err(failure),
        _ => Ok(found),
    }
}
