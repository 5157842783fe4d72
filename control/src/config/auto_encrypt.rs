//! Settings of the certificates that servers issue to client agents.

use std::net::IpAddr;

use super::file::FileConfig;
use super::tls::TlsSettings;

/// The part of this node in `auto_encrypt`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AutoEncryptSettings {
    /// Whether this server issues certificates.
    pub issues: bool,
    /// Whether this client agent asks for one.
    pub requests: bool,
    /// Whether it also presents it on the gRPC port.
    pub for_grpc: bool,
    /// Additional DNS names of the certificate.
    pub names: Vec<String>,
    /// Its additional addresses.
    pub addresses: Vec<IpAddr>,
}

/// Whether a key is set and none of its obstacles holds. The first one that does is a warning.
fn takes_effect(
    key: &str,
    given: Option<bool>,
    obstacles: [(bool, &str); 3],
    warnings: &mut Vec<String>,
) -> bool {
    if given != Some(true) {
        return false;
    }
    let Some((_, reason)) = obstacles.into_iter().find(|(holds, _)| *holds) else {
        return true;
    };
    warnings.push(format!("auto_encrypt.{key} has no effect: {reason}"));
    false
}

impl AutoEncryptSettings {
    /// Decides whether this node issues certificates to client agents, or requests its own. A key
    /// that cannot take effect is only a warning.
    pub(super) fn resolve(
        file: &FileConfig,
        tls: &TlsSettings,
        dev: bool,
        warnings: &mut Vec<String>,
    ) -> Self {
        let keys = &file.auto_encrypt;
        let rpc = &tls.internal_rpc;
        let is_replica = file
            .read_replica
            .or(file.non_voting_server)
            .unwrap_or(false);
        let is_client = !file.server.unwrap_or(dev) && !is_replica;

        let issues = takes_effect(
            "allow_tls",
            keys.allow_tls,
            [
                (
                    is_client || is_replica,
                    "only voting servers issue certificates",
                ),
                (rpc.cert_file.is_none(), "this server has no cert_file"),
                (
                    file.connect.enabled == Some(false),
                    "connect.enabled is false",
                ),
            ],
            warnings,
        );
        let requests = takes_effect(
            "tls",
            keys.tls,
            [
                (!is_client, "servers and read replicas need a cert_file"),
                (rpc.cert_file.is_some(), "this agent has a cert_file"),
                (
                    rpc.ca_file.is_none() && rpc.ca_path.is_none(),
                    "it needs ca_file or ca_path to verify the servers",
                ),
            ],
            warnings,
        );

        // Only the gossip key or a token distinguishes a client agent from any other host that asks
        // for a certificate.
        let needs_token =
            file.acl.enabled == Some(true) && file.acl.default_policy.as_deref() == Some("deny");
        if issues && !needs_token && file.encrypt.as_deref().is_none_or(str::is_empty) {
            let risk = "every host that reaches this server can join and get the certificate of a \
                        client agent";
            warnings.push(format!(
                "auto_encrypt.allow_tls: {risk}; set encrypt, or deny access by default"
            ));
        }

        let address = |text: &String| {
            let warn = |_: &_| {
                warnings.push(format!(
                    "auto_encrypt.ip_san: {text:?} is not an IP address; left out"
                ));
            };
            text.parse::<IpAddr>().inspect_err(warn).ok()
        };
        Self {
            issues,
            requests,
            for_grpc: requests
                && file
                    .tls
                    .grpc
                    .use_auto_cert
                    .or(file.tls.defaults.use_auto_cert)
                    .unwrap_or(false),
            names: keys.dns_san.clone(),
            addresses: keys.ip_san.iter().filter_map(address).collect(),
        }
    }
}
