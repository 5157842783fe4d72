//! Decides who can use the ports between nodes. A node talks only to nodes that share a secret
//! with it, unless no other host reaches these ports, or the operator trusts the network.

use std::net::Ipv4Addr;

use callboard_cluster::{has_known_members, links};
use callboard_proto::acl::Fallback;

use super::file::FileConfig;
use super::settings::Config;

/// How a stranger could get into the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Opening {
    /// There is no secret at all.
    #[error("it has neither a gossip key nor TLS")]
    NoSecret,
    /// The key is not required of others.
    #[error("encrypt_verify_incoming = false lets them in without the gossip key")]
    KeyNotRequired,
    /// TLS encrypts, but admits every caller.
    #[error("its TLS admits every caller; set ca_file and verify_incoming in tls.internal_rpc")]
    CallersNotVerified,
    /// A stranger can announce a server by gossip, and would be sent the log.
    #[error("a stranger could pose as a server; set a gossip key, or verify_outgoing")]
    ServersNotVerified,
    /// Certificates are issued to every caller.
    #[error("auto_encrypt gives every caller a certificate; set a gossip key, or ACLs that deny")]
    CertificatesForAll,
}

impl Opening {
    /// Whether a new gossip key closes it.
    pub(super) fn needs_key(self) -> bool {
        !matches!(self, Opening::KeyNotRequired | Opening::CallersNotVerified)
    }
}

/// Whether the settings say at which address other nodes reach this one.
pub(super) fn names_address(file: &FileConfig) -> bool {
    let addresses = [
        &file.bind_addr,
        &file.advertise_addr,
        &file.advertise_addr_wan,
        &file.serf_lan,
        &file.serf_wan,
    ];
    addresses.into_iter().any(Option::is_some)
}

impl Config {
    /// How a stranger could get into the cluster through this node, if at all.
    #[must_use]
    pub fn opening(&self) -> Option<Opening> {
        if self.cluster.insecure || !self.has_public_node_ports() || self.needs_own_key() {
            return None;
        }

        let requires_key = self.requires_gossip_key();
        let tls = &self.tls.internal_rpc;
        let denies = self.acl.enabled && self.acl.fallback == Fallback::Deny;
        if !tls.is_on() {
            let opening = match self.cluster.encrypt {
                None => Opening::NoSecret,
                Some(_) => Opening::KeyNotRequired,
            };
            (!requires_key).then_some(opening)
        } else if !tls.verify_incoming {
            Some(Opening::CallersNotVerified)
        } else if !requires_key && !tls.verify_outgoing {
            Some(Opening::ServersNotVerified)
        } else if !requires_key && !denies && self.auto_encrypt.issues {
            Some(Opening::CertificatesForAll)
        } else {
            None
        }
    }

    /// Whether gossip admits only holders of the key.
    #[must_use]
    pub fn requires_gossip_key(&self) -> bool {
        self.cluster.encrypt.is_some() && self.cluster.encrypt_verify_incoming
    }

    /// Whether this is a development node on the network that was given no secret and joins no
    /// other. It makes a key that no one else has.
    #[must_use]
    pub fn needs_own_key(&self) -> bool {
        self.dev && self.has_public_node_ports() && self.is_alone_without_secret()
    }

    /// Moves the ports between nodes to loopback, if this is a single server that has never met
    /// another node. Its advertised address stays, because its services are reached there.
    pub(super) fn keep_single_server_local(&mut self) {
        let starts_alone = self.cluster.bootstrap || self.cluster.bootstrap_expect == Some(1);
        let has_met_others = self
            .data_dir
            .as_deref()
            .is_some_and(|folder| has_known_members(folder) || links::has_stored_links(folder));

        if starts_alone && self.is_alone_without_secret() && !has_met_others {
            let loopback = Ipv4Addr::LOCALHOST.into();
            self.net.bind = loopback;
            self.net.bind_gossip = loopback;
            self.net.bind_wan = loopback;
        }
    }

    /// Has a client agent require a certificate on its own port. Consul's agents have no such port,
    /// so their settings often leave `verify_incoming` off. Only servers call it.
    pub(super) fn verify_callers_of_client_agent(&mut self) {
        let is_client = !self.cluster.server && !self.cluster.read_replica;
        let tls = &mut self.tls.internal_rpc;
        let has_authorities = tls.ca_file.is_some() || tls.ca_path.is_some();
        tls.verify_incoming |= is_client && tls.is_on() && has_authorities;
    }

    fn has_public_node_ports(&self) -> bool {
        let net = &self.net;
        let has_links = self.cluster.server && self.cluster.wan.wanted != Some(false);
        !net.bind.is_loopback()
            || !net.bind_gossip.is_loopback()
            || (has_links && !net.bind_wan.is_loopback())
    }

    fn is_alone_without_secret(&self) -> bool {
        let cluster = &self.cluster;
        let joins = !cluster.join.is_empty()
            || !cluster.retry_join.is_empty()
            || !cluster.wan.retry_join.is_empty()
            || cluster.wan.primary.is_some();
        let has_secret = cluster.encrypt.is_some() || self.tls.internal_rpc.is_on();
        !joins && !has_secret && !cluster.insecure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "encrypt = \"AAAAAAAAAAAAAAAAAAAAAA==\"";
    const SERVER: &str = "server = true\nbind_addr = \"10.0.0.1\"";
    const CERTIFICATE: &str = "cert_file = \"c\"\nkey_file = \"k\"";
    const CA: &str = "ca_file = \"ca\"";
    const OUTGOING: &str = "verify_outgoing = true";

    fn config(settings: &[&str]) -> Config {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.hcl");
        std::fs::write(&file, settings.join("\n")).unwrap();
        Config::check(vec![file], None).unwrap()
    }

    #[test]
    fn a_node_that_others_reach_needs_a_secret_that_keeps_them_out() {
        let issues = "auto_encrypt { allow_tls = true }";
        let cases: [(&[&str], _); 12] = [
            (&["bind_addr = \"127.0.0.1\""], None),
            (&[], Some(Opening::NoSecret)),
            (&[SERVER, "bootstrap = true"], Some(Opening::NoSecret)),
            (&[SERVER, "insecure = true"], None),
            (&[SERVER, KEY], None),
            (
                &[SERVER, KEY, "encrypt_verify_incoming = false"],
                Some(Opening::KeyNotRequired),
            ),
            (
                &[SERVER, KEY, CERTIFICATE],
                Some(Opening::CallersNotVerified),
            ),
            (
                &[SERVER, CERTIFICATE, CA],
                Some(Opening::ServersNotVerified),
            ),
            (&[SERVER, CERTIFICATE, CA, OUTGOING], None),
            (
                &[SERVER, CERTIFICATE, CA, OUTGOING, issues],
                Some(Opening::CertificatesForAll),
            ),
            (&[SERVER, KEY, CERTIFICATE, CA, OUTGOING, issues], None),
            (&[KEY, CA, OUTGOING, "verify_incoming = false"], None),
        ];
        for (settings, opening) in cases {
            assert_eq!(config(settings).opening(), opening, "{settings:?}");
        }
    }

    #[test]
    fn only_a_single_server_without_an_address_stays_on_loopback() {
        let is_local = |more: &str| {
            let config = config(&["server = true", "bootstrap_expect = 1", more]);
            !config.has_public_node_ports()
        };
        assert!(is_local(""));
        for more in [
            KEY,
            "insecure = true",
            "advertise_addr = \"10.0.0.1\"",
            "retry_join = [\"10.0.0.2\"]",
        ] {
            assert!(!is_local(more), "{more}");
        }
    }
}
