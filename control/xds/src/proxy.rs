//! The resources for an Envoy in the mesh: the upstreams and the callers of its registration as a
//! proxy.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::Access;
use callboard_common::envoy::{Entries, ProxySettings, Socket, TlsLimits};
use callboard_node::connect::service_uri;
use callboard_proto::acl::{Level, Resource as AclResource};
use callboard_proto::api::decode::Unknown;
use callboard_proto::api::discovery_chain::{Chain, Target};
use callboard_proto::api::proxy::ProxyRequest;
use callboard_proto::config_entry::{EntryKind, UpstreamConfig};
use callboard_proto::enforce::decisions;
use callboard_proto::{Node, NodeName, spill};
use callboard_registry::{InstanceRow, Registry, Topic};
use serde_json::{Value, json};
use tonic::Status;

use crate::Xds;
use crate::build::{
    ANY_DATACENTER, ClientKind, Inbound, Input, Resource, exposed, inbound, intention_filters,
    secrets, tcp_callers, upstream_listener, with_tls,
};
use crate::client::Client;
use crate::feed::{Feed, FeedKey, FeedResources, permissions, settings};
use crate::message::Address;
use crate::remote::RemoteKey;
use crate::services::read;
use crate::view::{Kind, View, Wanted};

/// The kinds of config entries that apply to a proxy itself.
const KINDS: [EntryKind; 4] = [
    EntryKind::ServiceIntentions,
    EntryKind::ServiceDefaults,
    EntryKind::ProxyDefaults,
    EntryKind::Mesh,
];

/// The registration of a proxy.
struct Registration {
    node: Arc<Node>,
    instance: Arc<InstanceRow>,
    proxy: ProxyRequest,
}

/// Builds the view of a proxy.
///
/// # Errors
/// When no proxy has this ID, its token lacks a permission, or there is no certificate.
pub(crate) async fn view(xds: &Xds, client: &Client) -> Result<View, Status> {
    loop {
        let registry = xds.cluster.registry();
        let view = view_in(xds, client, &registry).await?;
        // The subscription misses changes from before it began, such as the root that the first
        // certificate creates.
        if inputs(xds, client, &registry)? == inputs(xds, client, &xds.cluster.registry())? {
            return Ok(view);
        }
    }
}

/// What a view depends on, apart from its feeds.
fn inputs(
    xds: &Xds,
    client: &Client,
    registry: &Registry,
) -> Result<impl PartialEq + use<>, Status> {
    let found = registration(registry, client, &xds.identity.node_name)?;
    Ok((
        found.instance,
        registry.ca_index(),
        KINDS.map(|kind| registry.config_index(kind)),
    ))
}

/// Builds all resources that an Envoy sidecar should have according to `registry`, with a
/// subscription to their changes. Those of its upstreams come from *feeds*, which streams share,
/// and which read the current registry instead.
async fn view_in(xds: &Xds, client: &Client, registry: &Arc<Registry>) -> Result<View, Status> {
    let found = registration(registry, client, &xds.identity.node_name)?;
    let service = found.proxy.destination_service_name.as_str();

    // The proxy gets the private key of its service, so its token must be able to write that.
    let access = xds.acl.access(registry, client.token.as_ref());
    let access = access.map_err(|error| Status::permission_denied(error.to_string()))?;
    let permitted = access.permit(AclResource::Service, service, Level::Write);
    permitted.map_err(|denial| Status::permission_denied(denial.to_string()))?;
    let leaf = xds.authority.leaf(service, None, Duration::ZERO).await;
    let leaf = leaf.map_err(|error| Status::unavailable(error.to_string()))?;

    let settings = proxy_settings(xds, registry, &found.proxy);
    let notes = settings
        .notes
        .iter()
        .map(|note| format!("proxy of {service}: {note}"));
    let ignored = Some(xds.feeds.ignored.hold(service, notes.collect()));

    let token = xds.acl.token_of(client.token.as_ref());
    let remote = xds.others.key(&token, client.translates_addresses);
    let feeds = upstream_feeds(xds, registry, client, service, &settings, &access, &remote)?;

    // The feeds add the topics of the upstreams to those of the proxy itself.
    let topics = [
        Topic::Services,
        Topic::Checks,
        Topic::Service(found.instance.service.folded()),
        Topic::CaRoots,
    ];
    let topics = topics
        .into_iter()
        .chain(KINDS.map(Topic::Config))
        .chain(Topic::PERMISSIONS);
    let (built, subscription) = read(xds, &access, &token, &feeds, topics);

    let mut wanted = Wanted::default();
    let spiffe_id = |name: &str| service_uri(registry.trust_domain(), ANY_DATACENTER, name);
    for (upstream, built) in settings.upstreams.iter().zip(&built) {
        // An upstream whose rules cannot be sent is left out, and the others still work.
        let Some(built) = built else { continue };
        add_upstream(
            &mut wanted,
            &upstream.service,
            &upstream.socket,
            built,
            &settings.tls.outgoing,
            registry.trust_domain(),
        );
    }
    add_inbound(&mut wanted, xds, registry, &found, &settings, &spiffe_id);
    for secret in secrets(&leaf.chain, leaf.key.reveal(), &roots(registry)) {
        wanted.add(Kind::Secret, Arc::new(secret));
    }
    Ok(View {
        wanted,
        errors: Vec::new(),
        feeds,
        subscription,
        ignored,
    })
}

/// The settings of a proxy, from its registration and the config entries that apply to it.
fn proxy_settings(xds: &Xds, registry: &Registry, proxy: &ProxyRequest) -> ProxySettings {
    let entry = |kind, name| json!(registry.config(kind, name).map(|row| &*row.entry));
    let entries = Entries {
        proxies: entry(EntryKind::ProxyDefaults, "global"),
        service: entry(EntryKind::ServiceDefaults, &proxy.destination_service_name),
        mesh: entry(EntryKind::Mesh, "mesh"),
    };
    ProxySettings::read(proxy, &entries, &xds.identity.datacenter)
}

/// The feed of each upstream of the proxy of `service`, in their order.
fn upstream_feeds(
    xds: &Xds,
    registry: &Registry,
    client: &Client,
    service: &str,
    own: &ProxySettings,
    access: &Access,
    remote: &RemoteKey,
) -> Result<Vec<Arc<Feed>>, Status> {
    let mut feeds = Vec::with_capacity(own.upstreams.len());
    for upstream in &own.upstreams {
        let common = settings(registry, service, spill::split(&upstream.service).0);
        let settings = own_settings(common, upstream.config.clone());
        feeds.push(
            xds.feeds.get(FeedKey {
                service: upstream.service.clone(),
                client: ClientKind::Envoy,
                zone: client.zone.clone(),
                permissions: permissions(access),
                remote: remote.clone(),
                settings: serde_json::to_string(&settings)
                    .map_err(|error| Status::internal(error.to_string()))?,
            }),
        );
    }
    Ok(feeds)
}

/// All roots, in PEM.
fn roots(registry: &Registry) -> String {
    registry
        .ca_roots()
        .flat_map(|root| [root.certificate.trim_end(), "\n"])
        .collect()
}

/// Finds the registration of the sidecar proxy with the client's ID. It looks on the node that the
/// client names, then on `own_node`, then on all nodes.
fn registration(
    registry: &Registry,
    client: &Client,
    own_node: &NodeName,
) -> Result<Registration, Status> {
    let named = client
        .node_name
        .as_deref()
        .and_then(|name| NodeName::parse(name).ok());
    let first = [named.as_ref(), Some(own_node)]
        .into_iter()
        .flatten()
        .filter_map(|name| registry.node(name));
    let nodes = first.chain(registry.nodes());
    let found = nodes.filter_map(|node| Some((node, registry.instance(&node.name, &client.id)?)));
    let Some((node, instance)) = found
        .into_iter()
        .find(|(_, instance)| &*instance.kind == "connect-proxy")
    else {
        return Err(Status::not_found(format!(
            "no sidecar proxy with the ID {:?} is registered",
            client.id
        )));
    };

    let proxy = serde_json::from_str::<Value>(&instance.proxy).map_err(|error| error.to_string());
    let proxy = proxy.and_then(|proxy| {
        ProxyRequest::read(&proxy, Unknown::Ignore).map_err(|error| error.to_string())
    });
    let proxy = proxy.map_err(|error| {
        Status::failed_precondition(format!("the proxy {:?}: {error}", client.id))
    })?;
    Ok(Registration {
        node: node.clone(),
        instance: instance.clone(),
        proxy,
    })
}

/// The settings for calls to an upstream, with those that its definition contains.
fn own_settings(common: UpstreamConfig, own: UpstreamConfig) -> UpstreamConfig {
    UpstreamConfig {
        connect_timeout_ms: if own.connect_timeout_ms > 0 {
            own.connect_timeout_ms
        } else {
            common.connect_timeout_ms
        },
        limits: own.limits.or(common.limits),
        passive_health_check: own.passive_health_check.or(common.passive_health_check),
        ..own
    }
}

/// The SPIFFE ids that the cluster of a target accepts: its own, and those of its failover targets,
/// whose instances are in the same cluster.
fn peers_of(target: &Target, chain: &Chain, trust_domain: &str) -> Vec<String> {
    let node = chain.nodes.get(&format!("resolver:{}", target.id));
    let failover = node.and_then(|node| node.resolver.as_ref()?.failover.as_ref());
    let others = failover.into_iter().flat_map(|failover| &failover.targets);
    let others = others.filter_map(|target| chain.targets.get(target));

    let mut peers: Vec<String> = std::iter::once(target)
        .chain(others)
        .map(|target| service_uri(trust_domain, &target.datacenter, &target.service))
        .collect();
    peers.sort_unstable();
    peers.dedup();
    peers
}

/// Adds the listener, routes, clusters and endpoints by which the application calls the upstream
/// `name` at `socket`. Several proxies share `built`, so its clusters get this proxy's TLS settings
/// here.
fn add_upstream(
    wanted: &mut Wanted,
    name: &str,
    socket: &Socket,
    built: &FeedResources,
    tls: &TlsLimits,
    trust_domain: &str,
) {
    for cluster in &built.clusters {
        // The name of a cluster ends with its target.
        let target = cluster
            .name
            .strip_prefix(&format!("{name}/"))
            .unwrap_or_default();
        let Some(target) = built.chain.targets.get(target) else {
            continue;
        };
        let peers = peers_of(target, &built.chain, trust_domain);
        let cluster = with_tls(
            cluster.clone(),
            tls,
            &peers,
            &target.sni,
            &built.chain.protocol,
        );
        wanted.add(
            Kind::Cluster,
            Arc::new(Resource::new(cluster.name.clone(), &cluster)),
        );
    }

    wanted.add_all(Kind::Endpoints, &built.endpoints);
    wanted.add_all(Kind::Routes, &built.routes);

    // A listener depends only on the chain, so the rest of its input is empty.
    let address = match socket {
        Socket::Port(address) => Address::of(address.ip(), address.port()),
        Socket::Unix(path, mode) => Address::unix(path, *mode),
    };
    let backends = std::collections::BTreeMap::new();
    let settings = UpstreamConfig::default();
    let input = Input {
        service: name,
        chain: &built.chain,
        settings: &settings,
        client: ClientKind::Envoy,
        zone: "",
        backends: &backends,
        shares: &std::collections::BTreeMap::new(),
    };
    wanted.add(Kind::Listener, Arc::new(upstream_listener(&input, address)));
}

/// Adds the resources by which other services call a sidecar proxy: its public listener, the
/// filters that enforce intentions, the cluster of its application, and its exposed paths. `id`
/// gives the SPIFFE id of a service.
fn add_inbound(
    wanted: &mut Wanted,
    xds: &Xds,
    registry: &Registry,
    found: &Registration,
    settings: &ProxySettings,
    id: &dyn Fn(&str) -> String,
) {
    let Registration {
        node,
        instance,
        proxy,
    } = found;
    let service = proxy.destination_service_name.as_str();

    // A host name cannot be bound. All addresses of the node's family are bound then.
    let bind = settings
        .bind_address
        .or(instance.address.parse().ok())
        .unwrap_or(match node.address.parse() {
            Ok(IpAddr::V6(_)) => std::net::Ipv6Addr::UNSPECIFIED.into(),
            _ => std::net::Ipv4Addr::UNSPECIFIED.into(),
        });
    let public = match settings.bind_port.map_or(instance.port, u16::from) {
        0 => Address::unix(&instance.socket_path, 0),
        port => Address::of(bind, port),
    };

    let host = if proxy.local_service_address.is_empty() {
        "127.0.0.1"
    } else {
        &proxy.local_service_address
    };
    let local = match proxy.local_service_socket_path.as_str() {
        "" => Address::of(host, local_port(registry, node, proxy)),
        path => Address::unix(path, 0),
    };

    // The proxy cannot verify a JWT, so whatever an intention allows only with one is denied.
    let input = Inbound {
        service,
        settings,
        public,
        local,
        intentions: &decisions(registry.intentions_to(service), |intention| {
            registry.required_jwt(intention).is_some()
        }),
        default: xds.authority.default_action(),
        id,
    };
    let (listener, application) = inbound(&input);
    let (listeners, clusters) = exposed(settings, bind, host);

    wanted.add(
        Kind::Secret,
        Arc::new(tcp_callers(input.allowed_callers(), &roots(registry))),
    );
    for filter in intention_filters(&input) {
        wanted.add(Kind::Filter, Arc::new(filter));
    }
    for listener in listeners.into_iter().chain([listener]) {
        wanted.add(Kind::Listener, Arc::new(listener));
    }
    for cluster in clusters.iter().chain([&application]) {
        wanted.add(
            Kind::Cluster,
            Arc::new(Resource::new(cluster.name.clone(), cluster)),
        );
    }
}

/// The application's port: from the proxy's settings, or else from the application's registration.
fn local_port(registry: &Registry, node: &Node, proxy: &ProxyRequest) -> u16 {
    let id: &str = if proxy.destination_service_id.is_empty() {
        &proxy.destination_service_name
    } else {
        &proxy.destination_service_id
    };
    match proxy.local_service_port {
        0 => registry
            .instance(&node.name, id)
            .map_or(0, |instance| instance.port),
        port => port,
    }
}
