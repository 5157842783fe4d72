//! The files of a new cluster: the templates, filled with new secrets and certificates.

use std::net::{IpAddr, SocketAddr};

use callboard_cluster::tls::issue::{AuthorityOptions, CertificateOptions, Role, authority, certificate};
use serde_json::json;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::error::{Failure, Kind};
use crate::keygen::gossip_key;

const HTTPS_PORT: u16 = 8501;
const GOSSIP_PORT: u16 = 8301;
const AUTHORITY_DAYS: u32 = 1825;

/// A server of the cluster.
#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) name: String,
    pub(super) address: IpAddr,
}

/// The cluster that the user asked for.
pub(super) struct Cluster {
    pub(super) servers: Vec<Server>,
    pub(super) datacenter: String,
    /// The lifetime of the servers' certificates.
    pub(super) days: u32,
}

impl Cluster {
    /// The paths and contents of all files.
    pub(super) fn files(&self) -> Result<Vec<(String, String)>, Failure> {
        let failed = |error| Failure::caused_by(Kind::Failed, "signing a certificate", &error);
        let now = OffsetDateTime::now_utc();
        let common_name = "Callboard Agent CA".to_owned();
        let ca = authority(&AuthorityOptions { common_name, days: AUTHORITY_DAYS, names: Vec::new() }, now)
            .map_err(failed)?;
        let (gossip_key, management_token, dns_token) = (gossip_key()?, Uuid::new_v4(), Uuid::new_v4());
        let url = |server: &Server| format!("https://{}", SocketAddr::new(server.address, HTTPS_PORT));
        let urls = self.servers.iter().map(url).collect::<Vec<_>>().join(",");
        // The CA's files have the names that `tls cert create` expects.
        let common = [
            ("consul-agent-ca.pem", ca.certificate.clone()),
            ("consul-agent-ca-key.pem", ca.key.clone()),
            ("management.token", format!("{management_token}\n")),
            ("env.sh", format!(include_str!("templates/env.sh"), urls = urls)),
            ("finish.sh", format!(include_str!("templates/finish.sh"), accessor = Uuid::new_v4(), secret = dns_token)),
        ];
        let mut files = Vec::from(common.map(|(name, text)| (name.to_owned(), text)));
        for server in &self.servers {
            let issued = certificate(&self.certificate_of(server), &ca, now).map_err(failed)?;
            let others = self.servers.iter().filter(|other| other.name != server.name);
            let others: Vec<_> = others.map(|other| SocketAddr::new(other.address, GOSSIP_PORT)).collect();
            let configuration = format!(
                include_str!("templates/callboard.hcl"),
                name = server.name,
                address = server.address,
                datacenter = self.datacenter,
                count = self.servers.len(),
                others = json!(others),
                https_port = HTTPS_PORT,
                gossip_key = gossip_key,
                management_token = management_token,
                dns_token = dns_token,
            );
            let own = [
                ("callboard.hcl", configuration),
                ("ca.pem", ca.certificate.clone()),
                ("server.pem", issued.certificate),
                ("server-key.pem", issued.key),
                ("callboard.service", include_str!("templates/callboard.service").to_owned()),
                ("install.sh", include_str!("templates/install.sh").to_owned()),
            ];
            files.extend(own.map(|(name, text)| (format!("{}/{name}", server.name), text)));
        }
        Ok(files)
    }

    fn certificate_of(&self, server: &Server) -> CertificateOptions {
        CertificateOptions {
            role: Role::Server,
            datacenter: self.datacenter.clone(),
            domain: "consul".to_owned(),
            node: Some(server.name.clone()),
            names: Vec::new(),
            addresses: vec![server.address],
            days: self.days,
            revocation_list: None,
        }
    }
}
