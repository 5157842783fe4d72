//! The resources for a gRPC client, by the services that it subscribes to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_cluster::acl::{Access, Secret};
use callboard_cluster::watch::Subscription;
use callboard_proto::acl::{Level, Resource as AclResource};
use callboard_proto::{ServiceName, ports, spill};
use callboard_registry::Topic;
use tonic::{Code, Status};

use crate::Xds;
use crate::build::api_listener;
use crate::client::Client;
use crate::feed::{Feed, FeedKey, FeedResources, FeedSource, permissions, settings};
use crate::message::{ResourceError, ResourceName, RpcStatus};
use crate::view::{Kind, Names, View, Wanted};

/// Builds all resources that a gRPC client should have for the services that it names, with a
/// subscription to their changes. Every service name gets resources, even if the service is not
/// registered yet. `known` collects the services that have had an instance during this stream.
///
/// # Errors
/// Names the missing permission if the client may see none of its services.
pub(crate) fn view(
    xds: &Xds,
    client: &Client,
    names: &dyn Names,
    known: &mut BTreeSet<String>,
) -> Result<View, Status> {
    let mut services = subscribed_services(names);
    let registry = xds.cluster.registry();
    let access = xds
        .acl
        .access(&registry, client.token.as_ref())
        .map_err(|error| denied(error.to_string()))?;

    // A service that the client may not have is an error of its listeners only. If that leaves no
    // service, the stream ends with the reason.
    let errors = remove_refused(&mut services, &access);
    if services.is_empty()
        && let Some(error) = errors.first().and_then(|error| error.error_detail.as_ref())
    {
        return Err(Status::new(
            Code::from_i32(error.code),
            error.message.clone(),
        ));
    }

    // Streams whose keys are equal share a feed, which builds the resources of a service once.
    let token = xds.acl.token_of(client.token.as_ref());
    let remote = xds.others.key(&token, client.translates_addresses);
    let mut feeds = Vec::new();
    for service in services.keys() {
        let settings = settings(&registry, &client.service, bare_name(service));
        feeds.push(
            xds.feeds.get(FeedKey {
                service: (*service).to_owned(),
                client: client.kind,
                zone: client.zone.clone(),
                permissions: permissions(&access),
                remote: remote.clone(),
                settings: serde_json::to_string(&settings)
                    .map_err(|error| Status::internal(error.to_string()))?,
            }),
        );
    }
    let (built, subscription) = read(xds, &access, &token, &feeds, Topic::PERMISSIONS);

    known.retain(|service| services.contains_key(service.as_str()));
    let is_foreign = names.has_foreign_endpoints(&xds.cluster.id());
    let mut wanted = Wanted::default();
    for (built, (service, listeners)) in built.iter().zip(&services) {
        let Some(built) = built else { continue };
        for listener in listeners {
            // The shared listener has the name of the service, and one with a port needs its own.
            let shared = built
                .listener
                .clone()
                .filter(|shared| shared.name == *listener);
            let resource = shared.unwrap_or_else(|| Arc::new(api_listener(listener, service)));
            wanted.add(Kind::Listener, resource);
        }
        wanted.add_all(Kind::Cluster, &built.encoded);

        // A new client would fail its first calls, or drop the endpoints from its last server.
        if built.awaits_names && !known.contains(*service) {
            continue;
        }

        // A client whose endpoints come from another cluster id may have outlived a loss of the
        // registry's data. It gets no routes or endpoints, and so keeps its own, until the service
        // has had an instance here.
        if built.is_known && !known.contains(*service) {
            known.insert((*service).to_owned());
        }
        if known.contains(*service) || !is_foreign {
            wanted.add_all(Kind::Routes, &built.routes);
            wanted.add_all(Kind::Endpoints, &built.endpoints);
        }
    }

    Ok(View {
        wanted,
        errors,
        feeds,
        subscription,
        ignored: None,
    })
}

/// Removes the services that a client may not have, and returns an error for each of their
/// listeners.
fn remove_refused(
    services: &mut BTreeMap<&str, BTreeSet<&str>>,
    access: &Access,
) -> Vec<ResourceError> {
    let mut errors = Vec::new();
    services.retain(|service, listeners| {
        let Some((code, message)) = refusal(access, service) else {
            return true;
        };
        errors.extend(listeners.iter().map(|name| ResourceError {
            resource_name: Some(ResourceName {
                name: (*name).to_owned(),
            }),
            error_detail: Some(RpcStatus {
                code: code as i32,
                message: message.clone(),
            }),
        }));
        false
    });
    errors
}

/// Returns the services that a client subscribes to, each with the names of its listeners.
fn subscribed_services(names: &dyn Names) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();

    // A listener's name may include the port from the application's target URL.
    for name in names.of(Kind::Listener) {
        services.entry(without_port(name)).or_default().insert(name);
    }

    // Clusters and endpoints are named `SERVICE/TARGET`.
    for kind in [Kind::Cluster, Kind::Endpoints] {
        for name in names.of(kind) {
            if let Some((service, _target)) = name.rsplit_once('/') {
                services.entry(service).or_default();
            }
        }
    }

    for name in names.of(Kind::Routes) {
        services.entry(name).or_default();
    }
    services
}

/// Returns why a client gets no resources for a service; none if it does.
fn refusal(access: &Access, service: &str) -> Option<(Code, String)> {
    if let Err(error) = ServiceName::parse(service) {
        return Some((
            Code::InvalidArgument,
            format!("invalid service name: {error}"),
        ));
    }

    let name = bare_name(service);
    let denial = access
        .permit(AclResource::Service, name, Level::Read)
        .err()?;
    Some((Code::PermissionDenied, denial.to_string()))
}

/// The name of a service without the port and the datacenter that a client may add to it.
fn bare_name(service: &str) -> &str {
    let (without_port, _) = ports::split(service);
    let (name, _) = spill::split(without_port);
    name
}

/// Returns the current resources of each feed, and a subscription to the topics that can change
/// them, including those in `more`. A feed whose rules cannot be sent has `None` in its place.
pub(crate) fn read(
    xds: &Xds,
    access: &Access,
    token: &Secret,
    feeds: &[Arc<Feed>],
    more: impl IntoIterator<Item = Topic>,
) -> (Vec<Option<Arc<FeedResources>>>, Subscription) {
    let source = FeedSource {
        cluster: &xds.cluster,
        datacenter: &xds.identity.datacenter,
        access,
        token,
        copies: &xds.others.copies,
    };
    let read = || {
        feeds
            .iter()
            .map(|feed| feed.read(&source))
            .collect::<Vec<_>>()
    };
    let topics_of = |built: &[Option<Arc<FeedResources>>]| {
        built
            .iter()
            .flatten()
            .flat_map(|built| built.topics())
            .collect::<Vec<_>>()
    };

    // Only the resources tell which topics matter, so they are read before subscribing. They are
    // read again afterwards, so that no change in between is missed.
    let mut topics: BTreeSet<Topic> = more.into_iter().collect();
    loop {
        let before = topics.len();
        topics.extend(topics_of(&read()));
        let subscription = xds
            .cluster
            .hub()
            .subscribe(&topics.iter().cloned().collect::<Vec<_>>());

        // A change since the first reading may have added topics, which need another round.
        let built = read();
        if topics_of(&built).iter().all(|topic| topics.contains(topic)) || before == topics.len() {
            return (built, subscription);
        }
    }
}

fn denied(reason: String) -> Status {
    Status::permission_denied(reason)
}

/// `payments:50051` in an address is the service `payments`.
fn without_port(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((service, port))
            if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) =>
        {
            service
        }
        _ => name,
    }
}
