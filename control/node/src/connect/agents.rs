//! Certificates of client agents (`auto_encrypt.allow_tls`). As in Consul, the root of the mesh
//! signs them, and their SPIFFE id names the node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::{Acl, Secret};
use callboard_cluster::{Agent, AgentCertificate, CertificateIssuer, CertificateRequest, Issuing};
use callboard_common::tls::Certificate;
use callboard_proto::NodeName;
use callboard_proto::acl::rows::ANONYMOUS_SECRET;
use callboard_proto::acl::{Level, Resource};
use callboard_registry::Registry;
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use rcgen::{DnType, SanType, SubjectPublicKeyInfo};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tracing::warn;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use super::authority::Authority;
use super::clock::{covering, seconds};
use super::error::Error;
use super::leaf::renewal;
use super::settings::CaOptions;
use super::sign;

type Refusal = Box<dyn std::error::Error + Send + Sync>;

/// Issues the certificates on a server.
pub struct AgentIssuer {
    /// The CA.
    pub authority: Authority,
    /// Decides on the tokens of agents.
    pub acl: Arc<Acl>,
}

impl AgentIssuer {
    /// The SPIFFE id of an agent without its node name.
    fn uri_prefix(&self, registry: &Registry) -> String {
        let datacenter = &self.authority.shared.options.datacenter;
        format!(
            "spiffe://{}/agent/client/dc/{datacenter}/id/",
            sign::domain(registry.trust_domain())
        )
    }

    /// Checks that an agent may have the certificate of its node: its token may write the node, and
    /// gossip knows it as a client agent.
    fn permit(&self, agent: Agent) -> Result<NodeName, Refusal> {
        let cluster = &self.authority.shared.cluster;
        let node = NodeName::parse(&agent.name)?;
        let token = agent.token.unwrap_or_else(|| Secret::new(ANONYMOUS_SECRET));
        let access = self.acl.access(&cluster.registry(), Some(&token))?;
        access
            .permit(Resource::Node, node.as_str(), Level::Write)
            .map_err(|denial| denial.to_string())?;
        if cluster
            .members()
            .get(&agent.name)
            .is_none_or(|member| member.info.is_server())
        {
            return Err(format!("no client agent {:?} is a member yet", agent.name).into());
        }
        Ok(node)
    }

    /// Issues the certificate of a client agent for its public key. Returns none if the agent has a
    /// certificate of the active root, and asked only for one of another root.
    async fn sign(
        &self,
        agent: Agent,
        request: CertificateRequest,
    ) -> Result<Option<AgentCertificate>, Refusal> {
        let node = self.permit(agent)?;
        let registry = self.authority.started().await?;
        let root = registry.ca_active().ok_or(Error::Busy)?;
        if request.unless_root.as_deref() == Some(&*root.id) {
            return Ok(None);
        }

        // The request is checked before a serial number is spent on it.
        let key = SubjectPublicKeyInfo::from_pem(&request.public_key)?;
        let names = self.names(&registry, &node, request)?;
        let (serial, _) = self.authority.next_serial().await?;

        let now = self.authority.shared.cluster.clock().now();
        let ttl = CaOptions::from_body(&registry.ca_settings().body).leaf_ttl;
        let (begin, length) = covering(now, ttl);
        let mut params = sign::leaf_params(root, serial, length, begin);
        params
            .distinguished_name
            .push(DnType::CommonName, "client agent");
        params.subject_alt_names = names;

        // The time of renewal has a random part, so that agents do not all renew at once.
        let validity = Certificate {
            not_before: params.not_before.unix_timestamp(),
            not_after: params.not_after.unix_timestamp(),
            ..Certificate::default()
        };
        let renew_after = renew_after(&validity, seconds(now.latest), fastrand::f64());
        Ok(Some(AgentCertificate {
            chain: sign::chain(root, &params, &key)?,
            root: root.id.to_string(),
            renew_after,
        }))
    }

    /// The names in the certificate of an agent. The SPIFFE id is the first, where `node_of` reads
    /// it.
    fn names(
        &self,
        registry: &Registry,
        node: &NodeName,
        request: CertificateRequest,
    ) -> Result<Vec<SanType>, Refusal> {
        let escaped = utf8_percent_encode(node.as_str(), sign::PATH);
        let uri = format!("{}{escaped}", self.uri_prefix(registry));
        let mut names = vec![
            SanType::URI(uri.try_into()?),
            SanType::DnsName("localhost".try_into()?),
        ];

        // An agent must not be able to pass for a server, or for a service of the mesh.
        let mesh_domain = sign::domain(registry.trust_domain());
        for name in &request.names {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            if name.starts_with("server.") || name.ends_with(&mesh_domain) {
                warn!(
                    %node,
                    name,
                    "auto_encrypt.dns_san has the name of a server or a service of the mesh; left \
                     out"
                );
            } else {
                names.push(SanType::DnsName(name.try_into()?));
            }
        }

        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let addresses = loopback.into_iter().chain(request.addresses);
        names.extend(addresses.map(SanType::IpAddress));
        Ok(names)
    }
}

/// An agent renews its certificate before it is due, so that only a renewal that fails is listed as
/// a problem.
fn renew_after(certificate: &Certificate, now: i64, random: f64) -> Duration {
    let until_due = u64::try_from(certificate.due() - now).unwrap_or(0);
    renewal(Duration::from_secs(until_due), random)
}

impl CertificateIssuer for AgentIssuer {
    fn issue(&self, agent: Agent, request: CertificateRequest) -> Issuing<'_> {
        Box::pin(async move {
            self.sign(agent, request)
                .await
                .map_err(|error| error.to_string())
        })
    }

    fn roots(&self) -> RootCertStore {
        let registry = self.authority.shared.cluster.registry();
        let mut store = RootCertStore::empty();
        let roots = registry
            .ca_roots()
            .filter_map(|root| CertificateDer::from_pem_slice(root.certificate.as_bytes()).ok());
        store.add_parsable_certificates(roots);
        store
    }

    fn node_of(&self, certificate: &CertificateDer<'_>) -> Option<String> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let GeneralName::URI(uri) = parsed
            .subject_alternative_name()
            .ok()??
            .value
            .general_names
            .first()?
        else {
            return None;
        };
        let node = uri.strip_prefix(&self.uri_prefix(&self.authority.shared.cluster.registry()))?;
        Some(percent_decode_str(node).decode_utf8().ok()?.into_owned())
    }
}

#[cfg(test)]
mod tests {
    use callboard_common::tls::Validity;
    use callboard_proto::clock::TOLERANCE;

    use super::*;

    #[test]
    fn a_certificate_is_renewed_before_it_becomes_a_problem() {
        for hours in [1, 72, 8760] {
            let certificate = Certificate {
                not_before: -i64::try_from(TOLERANCE.as_secs()).unwrap(),
                not_after: hours * 3600,
                ..Certificate::default()
            };
            let latest = i64::try_from(renew_after(&certificate, 0, 1.0).as_secs()).unwrap();
            assert_eq!(certificate.validity(latest), Validity::Valid, "{hours} h");
        }
    }
}
