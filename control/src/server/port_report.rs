//! Logs at start the addresses of the ports, and which credentials a caller needs on each.

use std::net::{IpAddr, SocketAddr};

use tracing::field::display;
use tracing::info;

use super::options::server_name;
use crate::config::{Config, TlsInterface};

const OWN_KEY: &str = "the key that this node has made; `callboard keyring -list` prints it";

/// Logs the open ports.
pub(super) fn log(
    config: &Config,
    http: Option<SocketAddr>,
    https: Option<SocketAddr>,
    dns: Option<SocketAddr>,
    (grpc, grpc_tls): (Option<SocketAddr>, Option<SocketAddr>),
) {
    if !is_local_experiment(config) {
        log_needs(config, http, https, dns, grpc.or(grpc_tls));
    }
    let [http, https, dns, grpc, grpc_tls] =
        [http, https, dns, grpc, grpc_tls].map(|address| address.map(display));
    info!(http, https, dns, grpc, grpc_tls, "serving");
}

/// Whether this is a development node on loopback without access control, whose user needs no list
/// of credentials.
pub(super) fn is_local_experiment(config: &Config) -> bool {
    let is_local =
        config.net.bind.is_loopback() && config.net.client.iter().all(IpAddr::is_loopback);
    config.dev && is_local && !config.acl.enabled
}

/// Logs for each open port which credentials a caller needs.
fn log_needs(
    config: &Config,
    http: Option<SocketAddr>,
    https: Option<SocketAddr>,
    dns: Option<SocketAddr>,
    grpc: Option<SocketAddr>,
) {
    let token = if config.acl.enabled {
        "a token with the rights for the request"
    } else {
        "nothing"
    };
    let https_needs = if config.tls.https.verify_incoming {
        format!("a certificate of tls.https.ca_file, and {token}")
    } else {
        token.to_owned()
    };
    let gossip = match (
        &config.cluster.encrypt,
        config.cluster.encrypt_verify_incoming,
    ) {
        (Some(_), true) => "the gossip key (encrypt)",
        (Some(_), false) => {
            "the gossip key for keyring operations only, because encrypt_verify_incoming is false"
        }
        (None, _) if config.needs_own_key() => OWN_KEY,
        (None, _) => "nothing",
    };
    let tls = &config.tls.internal_rpc;
    let between_nodes = if tls.is_on() {
        node_port(tls, &server_name(config))
    } else {
        without_certificates(config).to_owned()
    };

    let lines = [
        ("between nodes", true, between_nodes),
        ("gossip", true, gossip.to_owned()),
        ("HTTP", http.is_some(), token.to_owned()),
        ("HTTPS", https.is_some(), https_needs),
        (
            "gRPC (xDS)",
            grpc.is_some(),
            format!("{token}; proxies need service:write"),
        ),
        (
            "DNS",
            dns.is_some(),
            "nothing; responses have what the DNS token may read".to_owned(),
        ),
    ];

    for (port, _, needs) in lines.into_iter().filter(|(_, is_open, _)| *is_open) {
        info!(port, needs, "what callers need on a port");
    }
}

/// What a caller needs on the ports between nodes and datacenters, if TLS is not set up.
pub(super) fn without_certificates(config: &Config) -> &'static str {
    if config.needs_own_key() {
        OWN_KEY
    } else if config.cluster.insecure {
        "nothing, because insecure is set"
    } else if config.requires_gossip_key() {
        "the gossip key (encrypt)"
    } else {
        "to be on this host; for other nodes, set encrypt"
    }
}

/// The certificate that a caller needs on the port between nodes.
fn node_port(tls: &TlsInterface, server: &str) -> String {
    let has_authorities = tls.ca_file.is_some() || tls.ca_path.is_some();
    let caller = match (has_authorities, tls.verify_incoming) {
        (true, true) => "a certificate of ca_file",
        (true, false) => "TLS without a certificate, because verify_incoming is false",
        (false, _) => "TLS without a certificate, because ca_file is not set",
    };
    if tls.verify_server_hostname && has_authorities {
        format!("{caller}; for consensus a certificate for {server}")
    } else {
        format!(
            "{caller}; consensus is open to the same callers, because verify_server_hostname is \
         not set"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_names_the_setting_that_leaves_the_port_open() {
        let mut tls = TlsInterface::default();
        let check = |tls: &TlsInterface, parts: &[&str]| {
            let text = node_port(tls, "server.dc1.consul");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        };
        tls.cert_file = Some("c".into());
        check(&tls, &["ca_file is not set"]);
        tls.ca_file = Some("ca".into());
        check(
            &tls,
            &[
                "verify_incoming is false",
                "verify_server_hostname is not set",
            ],
        );
        tls.verify_incoming = true;
        tls.verify_server_hostname = true;
        check(
            &tls,
            &["a certificate of ca_file; for consensus a certificate for server.dc1.consul"],
        );
    }
}
