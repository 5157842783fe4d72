//! Replaces values with which Consul starts by the nearest ones that work here, before they are
//! validated.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use callboard_cluster::join_command::command_line;
use callboard_proto::definition::OUTPUT_MAX;
use callboard_proto::duration::GoDuration;

use super::cluster::RECONNECT_TIMEOUT_MIN;
use super::file::FileConfig;
use super::host::Host;
use super::limits::{BODY_MAX, HEADERS_MAX};
use super::template;

/// The beginnings of ignored keys on which an installation may depend. They are warnings, not
/// errors, so that a configuration of Consul starts with them.
const UNSUPPORTED: &[&str] = &[
    "advertise_reconnect_timeout",
    "audit",
    "auto_config",
    "connect.enable_mesh_gateway_wan_federation",
    "connect.proxy",
    "connect.virtual_ip_cidr",
    "discovery_max_stale",
    "gossip_lan",
    "limits.rpc_max_burst",
    "limits.rpc_rate",
    "locality",
    "partition",
    "peering",
    "primary_gateways",
    "segment",
    "telemetry.circonus",
    "telemetry.enable_host_metrics",
    "telemetry.filter_default",
    "telemetry.prefix_filter",
    "ui_config.content_path",
    "ui_config.dir",
    "ui_content_path",
    "ui_dir",
];

/// Whether an ignored key deserves a warning.
pub(super) fn is_unsupported(key: &str) -> bool {
    key.ends_with("tls_cipher_suites") || UNSUPPORTED.iter().any(|known| key.starts_with(known))
}

/// Adjusts the merged settings before they are validated: drops empty values, clamps values to the
/// limits of Callboard, and expands address templates. Warns wherever the meaning changes.
pub(super) fn adjust(file: &mut FileConfig, host: &Host, warnings: &mut Vec<String>) {
    drop_empty(file);
    clamp(file, warnings);

    // A template may stand for several addresses, or for none on this host.
    let lists = [
        ("start_join", &mut file.start_join),
        ("retry_join", &mut file.retry_join),
        ("start_join_wan", &mut file.start_join_wan),
        ("retry_join_wan", &mut file.retry_join_wan),
        ("recursors", &mut file.recursors),
        ("auto_encrypt.ip_san", &mut file.auto_encrypt.ip_san),
    ];
    for (key, addresses) in lists {
        for text in std::mem::take(addresses) {
            // A join entry `exec=COMMAND` is no list of addresses, and must not be split.
            if key.contains("join") && command_line(&text).is_some() {
                addresses.push(text);
                continue;
            }
            match template::expand(&text, host) {
                Ok(expanded) => addresses.extend(expanded.split_whitespace().map(str::to_owned)),
                Err(reason) => warnings.push(format!("{key}: {reason}; left out")),
            }
        }
    }

    // A client agent has no CA, so a provider that a server would refuse does not stop it.
    if file.server == Some(false)
        && file
            .connect
            .ca_provider
            .take_if(|name| name != "consul")
            .is_some()
    {
        file.connect.ca_config = None;
        warnings.push("connect.ca_provider: only servers have a CA; ignored".to_owned());
    }
}

/// The addresses of the recursors. Host names are resolved now.
pub(super) fn recursors(given: &[String], warnings: &mut Vec<String>) -> Vec<SocketAddr> {
    let resolve = |text: &String| {
        let found = match text.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => return Some(SocketAddr::new(ip, 53)),
            Err(_) if text.contains(':') => text.to_socket_addrs(),
            Err(_) => (text.as_str(), 53).to_socket_addrs(),
        };
        let found = found
            .inspect_err(|error| warnings.push(format!("recursors: {text:?}: {error}; left out")));
        found.ok()?.min()
    };
    given.iter().filter_map(resolve).collect()
}

/// Removes empty texts from the settings, so that their keys count as not set. An empty text resets
/// what an earlier file has set, so this runs only after the files are merged.
fn drop_empty(file: &mut FileConfig) {
    let addresses = &mut file.addresses;
    let tokens = &mut file.acl.tokens;
    let texts = [
        &mut file.node_name,
        &mut file.datacenter,
        &mut file.domain,
        &mut file.client_addr,
        &mut file.log_level,
        &mut file.syslog_facility,
        &mut file.server_name,
        &mut file.tls.defaults.server_name,
        &mut file.tls.internal_rpc.server_name,
        &mut file.advertise_addr_ipv4,
        &mut file.advertise_addr_ipv6,
        &mut file.advertise_addr_wan_ipv4,
        &mut file.advertise_addr_wan_ipv6,
        &mut file.connect.ca_provider,
        &mut file.acl.down_policy,
        &mut tokens.initial_management,
        &mut tokens.agent_recovery,
        &mut addresses.dns,
        &mut addresses.http,
        &mut addresses.https,
        &mut addresses.grpc,
        &mut addresses.grpc_tls,
    ];
    for text in texts {
        text.take_if(|text| text.trim().is_empty());
    }

    let http = &mut file.http_config;
    for list in [
        &mut http.block_endpoints,
        &mut http.allowed_hosts,
        &mut file.auto_encrypt.dns_san,
        &mut file.serf_lan_allowed_cidrs,
        &mut file.serf_wan_allowed_cidrs,
    ] {
        list.retain(|text| !text.trim().is_empty());
    }
    file.tagged_addresses
        .retain(|_, address| !address.is_empty());

    // Rate limits that are switched off are removed, so that their values are not validated.
    let rates = &mut file.limits.request_limits;
    if matches!(rates.mode.as_deref(), None | Some("" | "disabled")) {
        rates.read_rate = None;
        rates.write_rate = None;
    }
}

/// Replaces values beyond a limit of this implementation by that limit.
fn clamp(file: &mut FileConfig, warnings: &mut Vec<String>) {
    let sizes = [
        (
            "check_output_max_size",
            &mut file.check_output_max_size,
            OUTPUT_MAX as u64,
        ),
        (
            "limits.kv_max_value_size",
            &mut file.limits.kv_max_value_size,
            BODY_MAX,
        ),
        (
            "limits.txn_max_req_len",
            &mut file.limits.txn_max_req_len,
            BODY_MAX,
        ),
        (
            "http_config.max_header_bytes",
            &mut file.http_config.max_header_bytes,
            HEADERS_MAX,
        ),
    ];
    for (key, size, max) in sizes {
        if let Some(size) = size.as_mut().filter(|size| **size > max) {
            warnings.push(format!(
                "{key}: {size} is too large; the maximum of {max} bytes applies"
            ));
            *size = max;
        }
    }

    if file
        .reconnect_timeout
        .and_then(GoDuration::positive)
        .is_some_and(|time| time < RECONNECT_TIMEOUT_MIN)
    {
        file.reconnect_timeout = Some(RECONNECT_TIMEOUT_MIN.into());
        warnings.push("reconnect_timeout: the minimum of 8h applies".to_owned());
    }

    // Consul accepts TLS 1.0 and 1.1, which this node does not implement.
    let tls = &mut file.tls;
    let versions = [
        &mut tls.defaults,
        &mut tls.https,
        &mut tls.internal_rpc,
        &mut tls.grpc,
    ]
    .map(|keys| &mut keys.tls_min_version);
    for version in versions
        .into_iter()
        .chain([&mut file.tls_min_version])
        .flatten()
    {
        if matches!(version.as_str(), "tls10" | "tls11" | "TLSv1_0" | "TLSv1_1") {
            warnings.push(format!(
                "tls_min_version: {version} is not offered; TLSv1_2 applies"
            ));
            "TLSv1_2".clone_into(version);
        }
    }
}
