//! Says why a node that takes part in gossip cannot reach the servers, and what to do.
//!
//! A server that refuses a certificate often only closes the connection. So what the members state
//! about their certificates comes first, and the text of an error second.

use std::time::SystemTime;

use callboard_common::tls::{Certificate, Validity};

use super::handle::Gossip;
use super::keyed_connection::NO_COMMON_KEY;
use super::member_list::MemberList;
use super::statement::Statement;

const RENEW: &str = "renew it: callboard init -renew, in the directory of the cluster; rotate.md has \
                     other ways. If the date is wrong, correct the clock of this host";
const SAME_CA: &str = "give this node a certificate of the cluster's CA, and that CA as ca_file";
const SET_CLOCK: &str = "synchronize the clock of this host with a time server";

/// Parts of the errors of TLS, each with its cause and its remedy.
const BY_ERROR: [(&[&str], &str, &str); 7] = [
    (
        &[NO_COMMON_KEY],
        "the servers do not accept the gossip key of this node on their port 8300",
        "compare `callboard keyring -list -local-only` on both; during an upgrade, set insecure",
    ),
    (
        &["UnknownIssuer", "BadSignature"],
        "this node does not trust the CA of the servers",
        SAME_CA,
    ),
    (
        &["UnknownCA", "DecryptError", "BadCertificate"],
        "the servers do not trust the CA of this node's certificate",
        SAME_CA,
    ),
    (
        &["CertificateRequired"],
        "the servers require a certificate, and this node has none",
        "set cert_file and key_file in tls.internal_rpc, or auto_encrypt.tls",
    ),
    (
        &["not valid for name"],
        "the certificate of the server is not made for a server of this datacenter",
        "compare `datacenter` and `domain` of both; callboard tls cert create -server makes one",
    ),
    (
        &["not valid yet"],
        "the certificate of the server is not valid yet, by the clock of this host",
        SET_CLOCK,
    ),
    (
        &["CertificateExpired"],
        "by the clock of the server, the certificate of this node has expired or is not valid yet",
        "compare the clocks of both hosts, and synchronize them with a time server",
    ),
];

/// Why a node cannot reach the servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Obstacle {
    pub(crate) cause: String,
    pub(crate) remedy: &'static str,
}

impl Obstacle {
    /// The remedy if no cause is known.
    pub(crate) const UNKNOWN_REMEDY: &str =
        "open port 8300 (TCP) of the servers; their log names a caller that they refuse";

    /// Finds a cause in the statements of this node and of the other servers that are up.
    pub(crate) fn stated(gossip: &Gossip, members: &MemberList, own_id: u64) -> Option<Self> {
        let servers = members
            .iter()
            .filter(|member| member.is_up() && member.info.is_server())
            .filter(|member| member.info.raft_id != own_id)
            .filter_map(|member| gossip.statement(member.info.raft_id));
        let now = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs();
        Self::between(
            &gossip.statement(own_id)?,
            &servers.collect::<Vec<_>>(),
            now.try_into().ok()?,
        )
    }

    /// Finds a cause in the text of an error.
    pub(crate) fn of_error(error: &str) -> Option<Self> {
        let (_, cause, remedy) = BY_ERROR
            .iter()
            .find(|(parts, ..)| parts.iter().any(|part| error.contains(part)))?;
        Some(Self::new(*cause, remedy))
    }

    /// Finds the TLS problem, if any, that makes every one of `servers` unreachable for this node.
    /// It is judged by what each node announces about itself in gossip; `own` is from this node.
    fn between(own: &Statement, servers: &[Statement], now: i64) -> Option<Self> {
        if servers.is_empty() {
            return None;
        }

        // A cause is named only if it holds for all servers, because one reachable server is
        // enough.
        let uses_tls = own.rpc_tls?;
        if servers.iter().all(|it| it.rpc_tls == Some(!uses_tls)) {
            let cause = if uses_tls {
                "this node uses TLS between nodes, and the servers do not"
            } else {
                "the servers use TLS between nodes, and this node does not"
            };
            let remedy = "give every node the same tls.internal_rpc; node-tls.md has the order";
            return Some(Self::new(cause, remedy));
        }
        if !uses_tls {
            return None;
        }

        let has_expired = |stated: &Statement| {
            certificate(stated).is_some_and(|it| it.validity(now) == Validity::Ended)
        };
        // If the own certificate has expired too, that is reported below instead.
        if servers.iter().all(has_expired) && !has_expired(own) {
            let cause = "the certificates of the servers, or their CA, have expired";
            return Some(Self::new(cause, RENEW));
        }

        let own = certificate(own)?;
        match own.validity(now) {
            Validity::Ended => {
                let end = own.end(now);
                let cause = format!("the certificate of this node, or its CA, expired {end}");
                Some(Self::new(cause, RENEW))
            }
            Validity::NotYet => Some(Self::new(
                "the certificate of this node is not valid yet, so the clock of this host is behind",
                SET_CLOCK,
            )),
            Validity::Valid | Validity::EndsSoon => None,
        }
    }

    fn new(cause: impl Into<String>, remedy: &'static str) -> Self {
        let cause = cause.into();
        Self { cause, remedy }
    }
}

fn certificate(stated: &Statement) -> Option<Certificate> {
    let (not_before, not_after) = stated.certificate?;
    Some(Certificate {
        not_before,
        not_after,
        ..Certificate::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_show_why_tls_fails() {
        let with_tls = |validity| Statement {
            rpc_tls: Some(true),
            certificate: Some(validity),
            ..Statement::default()
        };
        let valid = with_tls((0, 1_000));
        let expired = with_tls((0, 10));
        let early = with_tls((500, 1_000));
        let plain = Statement {
            rpc_tls: Some(false),
            ..Statement::default()
        };

        for (own, server, cause) in [
            (&expired, &valid, "this node, or its CA, expired"),
            (&early, &valid, "the clock of this host is behind"),
            (&valid, &expired, "the certificates of the servers"),
            (&plain, &valid, "the servers use TLS"),
            (&valid, &plain, "the servers do not"),
        ] {
            let found = Obstacle::between(own, std::slice::from_ref(server), 100).unwrap();
            assert!(found.cause.contains(cause), "{found:?}");
        }
        assert_eq!(Obstacle::between(&valid, &[expired, early], 100), None);
    }
}
