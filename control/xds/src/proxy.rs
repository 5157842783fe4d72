//! The resources for an Envoy in the mesh: the upstreams and the callers of its registration as a proxy.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_node::connect::{domain, service_uri};
use callboard_proto::acl::{Level, Resource as AclResource};
use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::api::discovery_chain::ChainRequest;
use callboard_proto::api::proxy::{ProxyRequest, Upstream};
use callboard_proto::config_entry::compile::Asked;
use callboard_proto::config_entry::{EntryKind, UpstreamConfig};
use callboard_proto::intention::sorted;
use callboard_proto::{Instance, Node, NodeName};
use callboard_registry::{Registry, Topic};
use serde_json::Value;
use tonic::Status;

use crate::Xds;
use crate::build::{Certificates, ClientKind, Inbound, Input, Resource, inbound, upstream_listener, with_tls};
use crate::client::Client;
use crate::feed::{Built, FeedKey, rights, settings};
use crate::message::{Address, Pipe};
use crate::services::read;
use crate::view::{Kind, View, Wanted};

/// The registration of a proxy.
struct Registration {
    node: Arc<Node>,
    instance: Arc<Instance>,
    proxy: ProxyRequest,
}

/// Builds the view of a proxy.
///
/// # Errors
/// When no proxy has this ID, its token lacks a permission, or there is no certificate.
pub(crate) async fn view(xds: &Xds, client: &Client) -> Result<View, Status> {
    let registry = xds.cluster.registry();
    let found = registration(&registry, client, &xds.identity.node_name)?;
    let service = found.proxy.destination_service_name.as_str();
    let access = xds.acl.access(&registry, client.token.as_ref());
    let access = access.map_err(|error| Status::permission_denied(error.to_string()))?;
    let permitted = access.permit(AclResource::Service, service, Level::Write);
    permitted.map_err(|denial| Status::permission_denied(denial.to_string()))?;
    let leaf = xds.authority.leaf(service, None, Duration::ZERO).await;
    let leaf = leaf.map_err(|error| Status::unavailable(error.to_string()))?;
    // The first certificate creates the root.
    let registry = xds.cluster.registry();
    let roots: Vec<&str> = registry.ca_roots().map(|root| root.certificate.trim_end()).collect();
    let roots = roots.join("\n") + "\n";
    let certificates = Certificates { chain: &leaf.chain, key: leaf.key.reveal(), roots: &roots };
    let is_here = |upstream: &&Upstream| {
        upstream.destination_type != "prepared_query"
            && (upstream.datacenter.is_empty() || upstream.datacenter.eq_ignore_ascii_case(&xds.identity.datacenter))
    };
    let upstreams: Vec<&Upstream> = found.proxy.upstreams.iter().filter(is_here).collect();
    let mut feeds = Vec::with_capacity(upstreams.len());
    for upstream in &upstreams {
        let settings = own_settings(settings(&registry, service, &upstream.destination_name), &upstream.config)?;
        feeds.push(xds.feeds.get(FeedKey {
            service: upstream.destination_name.clone(),
            client: ClientKind::Envoy,
            zone: client.zone.clone(),
            rights: rights(&access),
            settings: serde_json::to_string(&settings).map_err(|error| Status::internal(error.to_string()))?,
        }));
    }
    let topics = [Topic::Services, Topic::Checks, Topic::Config(EntryKind::ServiceIntentions), Topic::CaRoots];
    let (built, subscription) = read(xds, &access, &feeds, topics.into_iter().chain(Topic::PERMISSIONS));
    let mut wanted = Wanted::default();
    let id = |name: &str| service_uri(registry.trust_domain(), &xds.identity.datacenter, name);
    for (upstream, built) in upstreams.iter().zip(&built) {
        let Some(built) = built else { continue };
        add_upstream(&mut wanted, upstream, built, certificates, &id);
    }
    add_inbound(&mut wanted, xds, &registry, &found, certificates, &id)?;
    Ok(View { wanted, errors: Vec::new(), feeds, subscription })
}

/// Finds the proxy with the ID of the client: on the node that it names, else on this one, else on any.
fn registration(registry: &Registry, client: &Client, own: &NodeName) -> Result<Registration, Status> {
    let named = client.node_name.as_deref().and_then(|name| NodeName::parse(name).ok());
    let first = [named.as_ref(), Some(own)].into_iter().flatten().filter_map(|name| registry.node(name));
    let nodes = first.chain(registry.nodes());
    let found = nodes.filter_map(|node| Some((node, registry.instance(&node.name, &client.id)?)));
    let Some((node, instance)) = found.into_iter().find(|(_, instance)| &*instance.kind == "connect-proxy") else {
        return Err(Status::not_found(format!("no sidecar proxy with the ID {:?} is registered", client.id)));
    };
    let proxy = serde_json::from_str::<Value>(&instance.proxy).map_err(|error| error.to_string());
    let proxy = proxy.and_then(|proxy| ProxyRequest::read(&proxy, Unknown::Ignore).map_err(|error| error.to_string()));
    let proxy = proxy.map_err(|error| Status::failed_precondition(format!("the proxy {:?}: {error}", client.id)))?;
    Ok(Registration { node: node.clone(), instance: instance.clone(), proxy })
}

/// The settings for calls to an upstream, with those that its definition contains.
fn own_settings(common: UpstreamConfig, own: &Value) -> Result<UpstreamConfig, Status> {
    if own.is_null() {
        return Ok(common);
    }
    let own: UpstreamConfig = from_value(own.clone(), Unknown::Ignore)
        .map_err(|error| Status::failed_precondition(format!("Config of an upstream: {}", error.detail())))?;
    Ok(UpstreamConfig {
        connect_timeout_ms: if own.connect_timeout_ms > 0 { own.connect_timeout_ms } else { common.connect_timeout_ms },
        limits: own.limits.or(common.limits),
        passive_health_check: own.passive_health_check.or(common.passive_health_check),
        ..common
    })
}

fn add_upstream(
    wanted: &mut Wanted,
    upstream: &Upstream,
    built: &Built,
    certificates: Certificates<'_>,
    id: &dyn Fn(&str) -> String,
) {
    for cluster in &built.clusters {
        // The name of a cluster ends with its target.
        let target = cluster.name.strip_prefix(&format!("{}/", built.chain.service_name)).unwrap_or_default();
        let Some(target) = built.chain.targets.get(target) else { continue };
        let node = built.chain.nodes.get(&format!("resolver:{}", target.id));
        let failover = node.and_then(|node| node.resolver.as_ref()?.failover.as_ref());
        let others = failover.into_iter().flat_map(|failover| &failover.targets);
        let others = others.filter_map(|target| built.chain.targets.get(target));
        let mut peers: Vec<String> = std::iter::once(target).chain(others).map(|target| id(&target.service)).collect();
        peers.sort_unstable();
        peers.dedup();
        let cluster = with_tls(cluster.clone(), certificates, &peers, &target.sni, &built.chain.protocol);
        wanted.add(Kind::Cluster, Arc::new(Resource::new(cluster.name.clone(), &cluster)));
    }
    built.endpoints.iter().for_each(|endpoints| wanted.add(Kind::Endpoints, endpoints.clone()));
    built.routes.iter().for_each(|routes| wanted.add(Kind::Routes, routes.clone()));
    let address = match upstream.local_bind_socket_path.as_str() {
        "" => {
            let own = upstream.local_bind_address.as_str();
            Address::of(if own.is_empty() { "127.0.0.1" } else { own }, upstream.local_bind_port)
        }
        path => Address { socket_address: None, pipe: Some(Pipe { path: path.to_owned() }) },
    };
    let (backends, settings) = (std::collections::BTreeMap::new(), UpstreamConfig::default());
    let input = Input {
        service: &built.chain.service_name,
        chain: &built.chain,
        settings: &settings,
        client: ClientKind::Envoy,
        zone: "",
        backends: &backends,
    };
    wanted.add(Kind::Listener, Arc::new(upstream_listener(&input, address)));
}

/// The side of the proxy that other services call.
fn add_inbound(
    wanted: &mut Wanted,
    xds: &Xds,
    registry: &Registry,
    found: &Registration,
    certificates: Certificates<'_>,
    id: &dyn Fn(&str) -> String,
) -> Result<(), Status> {
    let Registration { node, instance, proxy } = found;
    let service = proxy.destination_service_name.as_str();
    let own = |key: &str| proxy.config.get(key);
    let (datacenter, request) = (&*xds.identity.datacenter, &ChainRequest::default());
    let trust_domain = domain(registry.trust_domain());
    let chain = registry.chain(Asked { service, datacenter, trust_domain: &trust_domain, request });
    let chain = chain.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let protocol = own("protocol").and_then(Value::as_str).unwrap_or(&chain.protocol);
    let bind = own("bind_address").and_then(Value::as_str).unwrap_or(&instance.address);
    // A host name cannot be bound.
    let bind = bind.parse::<IpAddr>().unwrap_or(match node.address.parse() {
        Ok(IpAddr::V6(_)) => std::net::Ipv6Addr::UNSPECIFIED.into(),
        _ => std::net::Ipv4Addr::UNSPECIFIED.into(),
    });
    let port = own("bind_port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
    let local = match proxy.local_service_socket_path.as_str() {
        "" => {
            let address = proxy.local_service_address.as_str();
            let address = if address.is_empty() { "127.0.0.1" } else { address };
            Address::of(address, local_port(registry, node, proxy))
        }
        path => Address { socket_address: None, pipe: Some(Pipe { path: path.to_owned() }) },
    };
    let (listener, application) = inbound(&Inbound {
        service,
        protocol,
        public: Address::of(bind, port.unwrap_or(instance.port)),
        local,
        certificates,
        intentions: &sorted(registry.intentions_to(service)),
        default: xds.authority.default_action(),
        id,
    });
    wanted.add(Kind::Listener, Arc::new(listener));
    wanted.add(Kind::Cluster, Arc::new(Resource::new(application.name.clone(), &application)));
    Ok(())
}

/// The application's port: from the proxy's settings, or else from the application's registration.
fn local_port(registry: &Registry, node: &Node, proxy: &ProxyRequest) -> u16 {
    let id: &str = if proxy.destination_service_id.is_empty() {
        &proxy.destination_service_name
    } else {
        &proxy.destination_service_id
    };
    match proxy.local_service_port {
        0 => registry.instance(&node.name, id).map_or(0, |instance| instance.port),
        port => port,
    }
}
