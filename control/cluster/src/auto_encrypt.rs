//! Gets the certificate of a client agent from the servers, and renews it (`auto_encrypt.tls`).
//!
//! The agent finds the servers by gossip, which needs no certificate. It stores the certificate, so
//! that it serves HTTPS after a restart without servers.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_common::private_files;
use callboard_common::tls::issue::Issued;
use callboard_common::tls::{Certificate, Validity};
use callboard_proto::NodeName;
use callboard_proto::backoff;
use rcgen::KeyPair;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::acl;
use crate::handle::Cluster;
use crate::rpc::certificate_issuer::{AgentCertificate, CertificateRequest, PATH};
use crate::rpc::{RpcClient, RpcTls, decode, encode};
use crate::sockets::TcpDialer;
use crate::tls::Tls;

/// The first pause between two requests; it doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The pause at which doubling ends while a certificate is needed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The same while the agent only asks whether the root has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(10);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What a client agent asks for, and where it uses the certificate.
pub struct AutoEncrypt {
    /// The name of this node.
    pub node: NodeName,
    /// Additional DNS names.
    pub names: Vec<String>,
    /// Additional addresses.
    pub addresses: Vec<IpAddr>,
    /// Verifies the servers.
    pub rpc: RpcTls,
    /// The interfaces that present the certificate.
    pub interfaces: Vec<Arc<Tls>>,
    /// The file with the certificate and its key; `None` keeps them in memory.
    pub file: Option<PathBuf>,
}

impl AutoEncrypt {
    /// Presents the certificate of the last run until there is a new one.
    pub fn restore(&self) {
        let Some(path) = &self.file else { return };
        let restore = || match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            read => self.present(&serde_json::from_slice(&read?)?),
        };
        if let Err(error) = restore() {
            warn!(
                path = %path.display(),
                %error,
                "the stored certificate is unusable; asking the servers for a new one"
            );
        }
    }

    /// Keeps a valid certificate until `stop` is cancelled.
    pub async fn run(self, cluster: Cluster, stop: CancellationToken) {
        stop.run_until_cancelled(Box::pin(self.keep(&cluster)))
            .await;
    }

    /// Keeps this client agent supplied with a TLS certificate from the servers (`auto_encrypt`).
    /// Requests one while there is none or its renewal is due, and otherwise polls whether its root
    /// CA is still the active one.
    async fn keep(&self, cluster: &Cluster) {
        let mut held: Option<Held> = None;
        // Each reason for a failure is logged once, until a request succeeds.
        let mut logged = Vec::new();
        let mut attempt = 1_u32;

        loop {
            let pause_max = if held.is_some() {
                POLL_INTERVAL
            } else {
                RETRY_INTERVAL
            };
            tokio::time::sleep(backoff::doubling(FIRST_PAUSE, pause_max, attempt)).await;

            let members = cluster.members();
            let servers = members
                .iter()
                .filter(|member| member.is_up() && member.info.is_server());
            let servers: Vec<_> = servers.map(|member| member.info.rpc).collect();
            let Some(server) = fastrand::choice(servers) else {
                continue;
            };

            // A certificate that is due counts as none, so that the server issues a new one.
            held = held.filter(Held::is_fresh);
            match self
                .ask(cluster, server, held.as_ref().map(|it| it.root.clone()))
                .await
            {
                Ok(None) => logged.clear(),
                Ok(Some(issued)) => {
                    let renew_after = issued.renew_after;
                    info!(%server, ?renew_after, "received a certificate from the servers");
                    held = Held::new(issued);
                    logged.clear();
                }
                Err(error) if logged.contains(&error.to_string()) => {}
                Err(error) => {
                    let needs =
                        "auto_encrypt.allow_tls on the servers, and an agent token with node:write";
                    warn!(%error, needs, "requesting a certificate failed; retrying");
                    logged.push(error.to_string());
                }
            }
            attempt = attempt.saturating_add(1);
        }
    }

    /// Requests a certificate for a new key from a server, uses it for TLS from then on, and stores
    /// it. Returns `None`, and changes nothing, if the root CA `unless_root` is still the active
    /// one.
    async fn ask(
        &self,
        cluster: &Cluster,
        server: std::net::SocketAddr,
        unless_root: Option<String>,
    ) -> Result<Option<AgentCertificate>, Failure> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let names = self.names.clone();
        let addresses = self.addresses.clone();
        let request = CertificateRequest {
            public_key: key.public_key_pem(),
            names,
            addresses,
            unless_root,
        };

        // This agent may have no certificate yet, so it proves that it belongs to the cluster by
        // encrypting the request with the gossip key.
        let body = cluster.gossip().keyring().encrypt_secret(&encode(&request));
        let client = RpcClient::new(
            Arc::new(TcpDialer),
            Some(self.rpc.for_certificate_request()),
            Arc::default(),
        )
        .of_agent(&self.node);
        let response = client
            .call_for(cluster.own_token().as_ref(), server, PATH, body, TIMEOUT)
            .await?;
        let Some(certificate) = decode::<Option<AgentCertificate>>(&response)? else {
            return Ok(None);
        };

        let issued = Issued {
            certificate: certificate.chain.clone(),
            key: key.serialize_pem(),
        };
        self.present(&issued)?;

        // The agent works without the stored copy, so a failure to write it is only a warning.
        let stored = serde_json::to_vec(&issued)?;
        if let Some(path) = &self.file
            && let Err(error) = private_files::replace_aside(path, stored).await
        {
            warn!(
                path = %path.display(),
                %error,
                "could not store the certificate; the next start needs a server"
            );
        }
        Ok(Some(certificate))
    }

    fn present(&self, issued: &Issued) -> Result<(), Failure> {
        Ok(self
            .interfaces
            .iter()
            .try_for_each(|tls| tls.present(issued))?)
    }
}

/// The certificate that this agent presents.
struct Held {
    root: String,
    certificate: Certificate,
    renew_at: Instant,
}

impl Held {
    fn new(issued: AgentCertificate) -> Option<Held> {
        Some(Held {
            certificate: Certificate::from_pem(&issued.chain)?,
            renew_at: Instant::now().checked_add(issued.renew_after)?,
            root: issued.root,
        })
    }

    /// The dates count too: the host may have been suspended, or the clock of the server wrong.
    fn is_fresh(&self) -> bool {
        let validity = self
            .certificate
            .validity(acl::now().as_secs().cast_signed());
        Instant::now() < self.renew_at && validity == Validity::Valid
    }
}
