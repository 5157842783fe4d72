//! Derives the options of each part from the settings, once at start.

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_cluster::acl::{AclSettings, SharedTokens};
use callboard_cluster::identity::{Identity, node_row, with_meta};
use callboard_cluster::tls::{TlsSettings, TlsVersion};
use callboard_cluster::{
    BootstrapMode, Cluster, ClusterOptions, GossipOptions, GossipSockets, KeyError, Keyring,
    KeyringOptions, Network, RpcTls,
};
use callboard_common::gossip_key;
use callboard_node::connect::AuthorityOptions;
use callboard_node::dns::{DnsOptions, RecursorStrategy};
use callboard_proto::acl::Fallback;
use callboard_proto::config_entry::Action;
use callboard_proto::dns::Zone;
use callboard_proto::duration::GoDuration;
use callboard_proto::text::Text;

use crate::config::{Config, TlsInterface};
use crate::error::Error;
use crate::server::consensus_runtime::{ConsensusRuntime, NodeSockets};
use crate::server::settings;

/// How the API shows this node. The ports are the bound ones; -1 stands for a port that is off.
pub(super) fn identity(
    config: &Config,
    cluster: &Cluster,
    (http, dns): (Option<SocketAddr>, Option<SocketAddr>),
    grpc: (Option<SocketAddr>, Option<SocketAddr>),
) -> Identity {
    let local = cluster.local_member();
    let port =
        |address: Option<SocketAddr>| address.map_or(-1, |address| i32::from(address.port()));
    let net = &config.net;
    let row = node_row(
        &config.node_name,
        local.node_id.as_str(),
        net.advertise,
        net.advertise_wan,
    );

    Identity {
        node_name: config.node_name.clone(),
        node_id: Text::from(local.node_id.as_str()),
        datacenter: Text::from(config.datacenter.as_str()),
        domain: config.domain.clone(),
        advertise: net.advertise,
        advertise_wan: net.advertise_wan,
        translates_addresses: config.http.translate_addresses,
        bind: net.bind,
        client: net.client.clone(),
        http_port: port(http),
        dns,
        grpc_ports: (port(grpc.0), port(grpc.1)),
        server_port: local.rpc.port(),
        serf_port: local.gossip.port(),
        serf_wan_port: local.wan_port,
        row: ArcSwap::from_pointee(configured_row(row, config)),
        settings: ArcSwap::from_pointee(settings::shown(config)),
        dev: config.dev,
        console: config.console,
        server: config.cluster.server,
        bootstrap: bootstrap_mode(config) == BootstrapMode::Alone,
    }
}

/// Adds the configured metadata and tagged addresses to the row of this node.
pub(super) fn configured_row(
    mut row: callboard_proto::Node,
    config: &Config,
) -> callboard_proto::Node {
    let own = row
        .tagged_addresses
        .iter()
        .map(|(tag, address)| (tag.clone(), address.clone()));
    let given = config
        .net
        .tagged
        .iter()
        .map(|(tag, address)| (Text::from(tag.as_str()), Text::from(address.as_str())));
    row.tagged_addresses = own.chain(given).collect();
    with_meta(row, &config.node_meta)
}

/// How a node without stored state enters a cluster.
fn bootstrap_mode(config: &Config) -> BootstrapMode {
    let cluster = &config.cluster;
    match cluster.bootstrap_expect {
        Some(1) => BootstrapMode::Alone,
        Some(servers) => BootstrapMode::Expect(u32::try_from(servers).unwrap_or(u32::MAX)),
        None if cluster.server && (cluster.bootstrap || config.dev) => BootstrapMode::Alone,
        None => BootstrapMode::Join,
    }
}

/// Translates the settings into the options of the cluster, and opens the gossip keyring.
pub(super) fn cluster_options(
    config: &Config,
    adopted_id: Option<String>,
    runtime: &ConsensusRuntime,
    sockets: NodeSockets,
    tls: Option<RpcTls>,
    tokens: SharedTokens,
) -> Result<ClusterOptions, Error> {
    let NodeSockets { rpc, gossip } = runtime.adopt(sockets).map_err(|source| Error::Socket {
        what: "server or gossip",
        source,
    })?;

    let cluster = &config.cluster;
    // A development node keeps its log and its keyring in memory.
    let data_dir = config.data_dir.clone().filter(|_| !config.dev);
    let own_key = config
        .needs_own_key()
        .then(gossip_key::generate)
        .transpose();
    let own_key = own_key.map_err(|_no_random_bytes| KeyError::Random)?;
    let given_key = cluster.encrypt.as_ref().map(|key| &**key.reveal());
    let keyring = Keyring::open(KeyringOptions {
        key: given_key.or(own_key.as_deref()),
        data_dir: data_dir.as_deref().filter(|_| !cluster.keyring_in_memory),
        accept_plain: !cluster.encrypt_verify_incoming,
        send_plain: !cluster.encrypt_verify_outgoing,
        insecure: cluster.insecure,
    })?;

    let mut gossip = GossipSockets::new(gossip.0, gossip.1);
    let allowed = config.net.gossip_from.clone();
    if !allowed.is_empty() {
        gossip = callboard_cluster::only_from(gossip, move |ip| {
            allowed.iter().any(|network| network.contains(&ip))
        });
    }

    let network = Network {
        rpc: Box::new(rpc),
        tls,
        connections_per_address: config.limits.node_connections_per_client,
        gossip,
        keyring: Arc::new(keyring),
        advertise: config.net.advertise,
        name: config.node_name.clone(),
        node_id: config.node_id.clone().or(adopted_id),
        datacenter: config.datacenter.clone(),
        wan_port: config.net.serf_wan_port,
        // A read replica receives the log like a server but never votes; any other node that is
        // not a server is a client agent without a copy of the registry.
        server: cluster.server && !cluster.read_replica,
        observer: !cluster.server && !cluster.read_replica,
        gossip_options: GossipOptions {
            failed_retention: cluster.reconnect_timeout,
            coordinates: cluster.coordinates,
        },
    };

    Ok(ClusterOptions {
        data_dir,
        consensus: callboard_consensus::Options::default(),
        consensus_runtime: runtime.handle().clone(),
        bootstrap: bootstrap_mode(config),
        // A development node has never been part of a cluster.
        ask_first: if config.dev {
            Vec::new()
        } else {
            [&cluster.join[..], &cluster.retry_join].concat()
        },
        network,
        leader_wait: cluster.leader_wait,
        raft_multiplier: u32::try_from(cluster.raft_multiplier).unwrap_or(1),
        autopilot: cluster.autopilot.clone(),
        tokens,
    })
}

pub(super) fn acl_settings(config: &Config) -> AclSettings {
    let acl = &config.acl;
    let folder = config.data_dir.as_ref().filter(|_| !config.dev);
    AclSettings {
        enabled: acl.enabled,
        fallback: acl.fallback,
        key_list_policy: acl.key_list_policy,
        hide_secrets: acl.hide_secrets,
        datacenter: config.datacenter.as_str().into(),
        node_name: config.node_name.as_str().into(),
        initial_management: acl.initial_management.clone(),
        tokens: acl.tokens.clone(),
        tokens_directory: folder.filter(|_| acl.token_persistence).cloned(),
        reset_file: folder.map(|folder| folder.join("acl-bootstrap-reset")),
        expiration: None,
    }
}

pub(super) fn tls_settings(
    interface: &TlsInterface,
    renewal_file: Option<std::path::PathBuf>,
) -> TlsSettings {
    TlsSettings {
        renewal_file,
        ca_file: interface.ca_file.clone(),
        ca_path: interface.ca_path.clone(),
        cert_file: interface.cert_file.clone(),
        key_file: interface.key_file.clone(),
        min_version: match interface.version_min {
            crate::config::TlsVersion::V1_2 => TlsVersion::V1_2,
            crate::config::TlsVersion::V1_3 => TlsVersion::V1_3,
        },
        verify_incoming: interface.verify_incoming,
        verify_outgoing: interface.verify_outgoing,
        verify_server_hostname: interface.verify_server_hostname,
    }
}

/// The configured primary datacenter.
pub(super) fn primary(config: &Config) -> &str {
    config
        .cluster
        .wan
        .primary
        .as_deref()
        .unwrap_or(&config.datacenter)
}

pub(super) fn authority_options(config: &Config, identity: &Identity) -> AuthorityOptions {
    // Without a policy of its own, a call that matches no intention is decided like a request that
    // matches no ACL rule.
    let ruled = if config.acl.enabled {
        config.acl.fallback
    } else {
        Fallback::Allow
    };
    let fallback = config.connect.default_intention_policy.unwrap_or(ruled);
    AuthorityOptions {
        primary: primary(config).into(),
        datacenter: identity.datacenter.clone(),
        enabled: config.connect.enabled,
        default_action: match fallback {
            Fallback::Allow => Action::Allow,
            Fallback::Deny => Action::Deny,
        },
        first: config.connect.ca_config.0.clone(),
    }
}

/// The defaults of the DNS server, with each key of `dns_config` that is set in their place.
pub(super) fn dns_options(config: &Config) -> DnsOptions {
    let dns = &config.dns;
    let seconds =
        |duration: GoDuration| u32::try_from(duration.to_std().as_secs()).unwrap_or(u32::MAX);
    let zone = Zone::new(
        &config.domain,
        config.alt_domain.as_deref(),
        &config.datacenter,
    );
    let mut options = DnsOptions::new(zone);
    options.translates_addresses = config.http.translate_addresses;
    options.node = Some(config.node_name.clone());

    let settings = &mut options.settings;
    settings.node_ttl = dns.node_ttl.map_or(settings.node_ttl, seconds);
    settings.service_ttl = dns
        .service_ttl
        .iter()
        .map(|(rule, ttl)| (rule, seconds(*ttl)))
        .collect();
    settings.udp_answer_limit = dns.udp_answer_limit.unwrap_or(settings.udp_answer_limit);
    settings.a_record_limit = dns.a_record_limit.unwrap_or(settings.a_record_limit);
    settings.enable_truncate = dns.enable_truncate.unwrap_or(settings.enable_truncate);
    settings.node_meta_txt = dns
        .enable_additional_node_meta_txt
        .unwrap_or(settings.node_meta_txt);

    settings.soa.refresh = dns.soa.refresh.unwrap_or(settings.soa.refresh);
    settings.soa.retry = dns.soa.retry.unwrap_or(settings.soa.retry);
    settings.soa.expire = dns.soa.expire.unwrap_or(settings.soa.expire);
    settings.soa.min_ttl = dns.soa.min_ttl.unwrap_or(settings.soa.min_ttl);

    options.only_passing = dns.only_passing.unwrap_or(options.only_passing);
    options.compress = !dns.disable_compression.unwrap_or(!options.compress);
    options.recursors = config.recursors.clone();
    options.recursor_timeout = dns
        .recursor_timeout
        .map_or(options.recursor_timeout, GoDuration::to_std);
    options.recursor_strategy = if config.recursors_at_random {
        RecursorStrategy::Random
    } else {
        RecursorStrategy::Sequential
    };
    options
}

/// The name in the servers' certificates, as `callboard tls cert create -server` writes it.
pub(super) fn server_name(config: &Config) -> String {
    let given = config.tls.internal_rpc.server_name.clone();
    given.unwrap_or_else(|| format!("server.{}.{}", config.datacenter, config.domain))
}
