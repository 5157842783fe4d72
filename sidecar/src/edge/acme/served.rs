//! What the ports of an edge take from ACME: certificates, and the response to a challenge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use crate::edge::certificates::Certificate;
use crate::edge::routes::challenge_token;

/// The exact hosts of the routes with TLS.
pub(crate) struct Hosts {
    pub(crate) all: BTreeSet<String>,
    /// Those that no file serves.
    pub(crate) wanted: BTreeSet<String>,
    /// Whether any file has a valid certificate.
    pub(crate) has_valid_file: bool,
    /// Whether there is any route with TLS, also for a wildcard.
    pub(crate) has_routes: bool,
}

/// Shared by all ports and workers. It outlasts a reload.
#[derive(Debug, Default)]
pub(crate) struct Served {
    pub(super) certificates: RwLock<BTreeMap<String, Arc<Certificate>>>,
    pub(super) challenges: RwLock<Challenges>,
    /// The responses that the edges in each linked datacenter expect to give.
    pub(super) linked: RwLock<BTreeMap<String, Vec<String>>>,
    pub(super) is_useless: AtomicBool,
}

#[derive(Debug, Default)]
pub(super) struct Challenges {
    /// The exact hosts of the routes.
    pub(super) hosts: BTreeMap<String, UnknownToken>,
    /// The responses that the edges of this datacenter expect to give.
    pub(super) responses: Vec<String>,
    /// Of the key of the account, once there is one.
    pub(super) thumbprint: Option<String>,
}

/// Who responds to a token of which the edge has not heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownToken {
    /// The host needs no certificate, so the token belongs to an ACME client behind the edge.
    Service,
    /// The edge may be late to hear of an order. A route for the path of challenges still wins.
    EdgeUnlessRouted,
    /// An order is open whose token is not stored.
    Edge,
}

impl Served {
    pub(crate) fn certificate(&self, host: &str) -> Option<Arc<Certificate>> {
        self.certificates.read().get(host).cloned()
    }

    /// Returns the certificate of the first host that has one for which a condition holds.
    pub(crate) fn first(&self, holds: impl Fn(&Certificate) -> bool) -> Option<Arc<Certificate>> {
        self.certificates
            .read()
            .values()
            .find(|it| holds(it))
            .cloned()
    }

    /// Returns the hosts that have a certificate, each with it.
    pub(crate) fn certificates(&self) -> BTreeMap<String, Arc<Certificate>> {
        self.certificates.read().clone()
    }

    /// Returns whether the edge has no certificate, and no challenge could bring it one.
    pub(crate) fn is_useless(&self) -> bool {
        self.is_useless.load(Ordering::Relaxed)
    }

    /// Returns the body of the response, if a request is a challenge for the edges (RFC 8555 section
    /// 8.1). `is_routed` says whether a route is for the path of challenges.
    pub(crate) fn key_authorization(
        &self,
        host: &str,
        path: &str,
        is_routed: impl FnOnce() -> bool,
    ) -> Option<String> {
        let token = challenge_token(path)?;
        let challenges = self.challenges.read();
        let unknown = *challenges.hosts.get(host)?;

        let linked = self.linked.read();
        let mut responses = challenges.responses.iter().chain(linked.values().flatten());
        if let Some(response) = responses.find(|it| it.split('.').next() == Some(token)) {
            return Some(response.clone());
        }

        let is_own = match unknown {
            UnknownToken::Service => false,
            UnknownToken::EdgeUnlessRouted => !is_routed(),
            UnknownToken::Edge => true,
        };
        let thumbprint = challenges.thumbprint.as_ref().filter(|_| is_own)?;
        Some(format!("{token}.{thumbprint}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_may_be_the_edges_is_answered() {
        let served = Served::default();
        *served.challenges.write() = Challenges {
            hosts: BTreeMap::from([
                ("has.test".to_owned(), UnknownToken::Service),
                ("due.test".to_owned(), UnknownToken::EdgeUnlessRouted),
                ("open.test".to_owned(), UnknownToken::Edge),
            ]),
            responses: vec!["own.print".to_owned()],
            thumbprint: Some("print".to_owned()),
        };
        served
            .linked
            .write()
            .insert("dc2".to_owned(), vec!["far.other".to_owned()]);

        for (host, rest, is_routed, expected) in [
            ("due.test", "/own", true, Some("own.print")),
            ("due.test", "/far", false, Some("far.other")),
            ("has.test", "/far", true, Some("far.other")),
            ("due.test", "/x_Y-1", false, Some("x_Y-1.print")),
            ("open.test", "/x", true, Some("x.print")),
            ("due.test", "/x", true, None),
            ("has.test", "/x", false, None),
            ("stranger.test", "/own", false, None),
            ("due.test", "/", false, None),
            ("due.test", "/x/y", false, None),
            ("due.test", "/%3Cscript%3E", false, None),
        ] {
            let path = format!("/.well-known/acme-challenge{rest}");
            let response = served.key_authorization(host, &path, || is_routed);
            assert_eq!(response.as_deref(), expected, "{host}{rest}");
        }
    }
}
