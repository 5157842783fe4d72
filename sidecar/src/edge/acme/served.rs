//! What the ports of an edge take from ACME: certificates, and the response to a challenge.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::edge::certificates::Certificate;
use crate::edge::routes::challenge_token;

/// Shared by all ports and workers. It outlasts a reload.
#[derive(Debug, Default)]
pub(crate) struct Served {
    /// The hosts whose certificates come from the CA, each with its present one.
    pub(super) hosts: RwLock<BTreeMap<String, Option<Arc<Certificate>>>>,
    /// Of the key of the account, once there is one.
    pub(super) thumbprint: RwLock<Option<String>>,
}

impl Served {
    pub(crate) fn certificate(&self, host: &str) -> Option<Arc<Certificate>> {
        self.hosts.read().get(host)?.clone()
    }

    /// Returns the hosts that have a certificate, each with it.
    pub(crate) fn certificates(&self) -> Vec<(String, Arc<Certificate>)> {
        let hosts = self.hosts.read();
        hosts
            .iter()
            .filter_map(|(host, certificate)| Some((host.clone(), certificate.clone()?)))
            .collect()
    }

    /// Returns whether the CA is asked for the certificate of a host.
    pub(crate) fn has_host(&self, host: &str) -> bool {
        self.hosts.read().contains_key(host)
    }

    pub(super) fn host_names(&self) -> Vec<String> {
        self.hosts.read().keys().cloned().collect()
    }

    /// Returns the body of the response, if a request is a challenge for one of the hosts.
    ///
    /// It follows from the token and the account alone (RFC 8555 section 8.1). So an edge needs no
    /// word from the one that has ordered, and the response is of no use to another account.
    pub(crate) fn key_authorization(&self, host: &str, path: &str) -> Option<String> {
        let token = challenge_token(path).filter(|_| self.has_host(host))?;
        let thumbprint = self.thumbprint.read();
        Some(format!("{token}.{}", thumbprint.as_ref()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_token_for_an_own_host_is_answered() {
        let served = Served::default();
        served.hosts.write().insert("a.test".to_owned(), None);
        *served.thumbprint.write() = Some("print".to_owned());

        for (host, rest, expected) in [
            ("a.test", "/x_Y-1", Some("x_Y-1.print")),
            ("b.test", "/x", None),
            ("a.test", "/", None),
            ("a.test", "/x/y", None),
            ("a.test", "/%3Cscript%3E", None),
        ] {
            let path = format!("/.well-known/acme-challenge{rest}");
            assert_eq!(served.key_authorization(host, &path).as_deref(), expected);
        }
    }
}
