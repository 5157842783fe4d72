//! Serves a caller that has no certificate yet. It may send one request, and only for a
//! certificate.

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tracing::debug;

use super::answer::agent_of;
use crate::gossip::Keyring;
use crate::refusals::Refusals;
use crate::rpc::caller::{Caller, Role};
use crate::rpc::certificate_issuer::{CertificateIssuer, PATH};
use crate::rpc::tls::RpcTls;
use crate::rpc::{decode, encode};
use crate::sockets::Stream;

/// The longest request, in bytes.
const REQUEST_MAX: usize = 16 * 1024;
/// The time limit of the connection.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A caller, and the parts of the server that decide on its request.
pub(super) struct Applicant<'a> {
    pub(super) address: IpAddr,
    pub(super) issuer: &'a dyn CertificateIssuer,
    pub(super) keyring: &'a Keyring,
    pub(super) tls: &'a RpcTls,
}

impl Applicant<'_> {
    pub(super) async fn serve(&self, stream: Box<dyn Stream>, refusals: &Refusals) {
        let respond = service_fn(|request| async move {
            let (status, body) = match self.answer(request).await {
                Ok(body) => (StatusCode::OK, body),
                Err(reason) => {
                    refusals.log(self.address, "certificate", &reason);
                    (StatusCode::FORBIDDEN, reason.into_bytes())
                }
            };
            let mut response = Response::new(Full::new(Bytes::from(body)));
            *response.status_mut() = status;
            Ok::<_, Infallible>(response)
        });
        let served = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), respond);
        let error = match tokio::time::timeout(TIMEOUT, served).await {
            Ok(served) => served.err().map(|error| error.to_string()),
            Err(elapsed) => Some(elapsed.to_string()),
        };
        debug!(error, from = %self.address, "connection for a certificate ended");
    }

    /// Answers the only request that a caller without a certificate may make: the one for a
    /// certificate (`auto_encrypt`).
    async fn answer(&self, request: Request<Incoming>) -> Result<Vec<u8>, String> {
        if request.uri().path() != PATH {
            return Err("a caller without a certificate may only ask for one".to_owned());
        }
        let agent = agent_of(
            &Caller {
                address: self.address,
                role: Role::Agent,
            },
            request.headers(),
        );

        let body = Limited::new(request.into_body(), REQUEST_MAX)
            .collect()
            .await;
        let body = body
            .map_err(|error| format!("reading a request of at most {REQUEST_MAX} bytes: {error}"))?
            .to_bytes();

        // The gossip key shows that the caller belongs to the cluster, so a plain request is
        // refused even while plain gossip is accepted.
        let plain = self
            .keyring
            .decrypt(&body)
            .filter(|_| Keyring::is_encrypted(&body) || !self.keyring.is_encrypting());
        let request =
            decode(&plain.ok_or("a request for a certificate needs the gossip key (encrypt)")?)?;

        let issued = self
            .issuer
            .issue(agent.unwrap_or_default(), request)
            .await?;

        // The issuing CA, that of the mesh, may also be trusted in `ca_file`. A certificate with
        // the name of the servers would then let its owner send Raft messages, so it is withheld.
        let leaf = issued
            .as_ref()
            .and_then(|issued| CertificateDer::from_pem_slice(issued.chain.as_bytes()).ok());
        if Role::of(leaf.as_ref(), &self.tls.name) == Role::Server {
            return Err(
                "auto_encrypt.dns_san and ip_san must not match the name of the servers".to_owned(),
            );
        }
        Ok(encode(&issued))
    }
}
