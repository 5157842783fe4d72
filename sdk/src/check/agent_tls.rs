//! The CAs and the certificate that a control node lends to its checks. They may be replaced while
//! checks run.

use std::fmt;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use tokio::sync::Mutex;

use super::tls::TlsClients;

type Roots = Arc<[CertificateDer<'static>]>;

/// Returns the present CAs and certificate. The CAs are a new allocation whenever either has
/// changed.
pub type Source = Box<dyn Fn() -> (Roots, Arc<dyn ResolvesClientCert>) + Send + Sync>;

/// The source, and the settings that were last built from it.
pub(crate) struct AgentTls {
    source: Source,
    built: Mutex<Option<(Roots, Arc<TlsClients>)>>,
}

impl AgentTls {
    pub(super) fn new(source: Source) -> AgentTls {
        AgentTls {
            source,
            built: Mutex::default(),
        }
    }

    /// The settings for a new connection.
    pub(super) async fn clients(&self) -> Arc<TlsClients> {
        let mut built = self.built.lock().await;
        let (roots, identity) = (self.source)();
        if let Some((built_from, clients)) = &*built
            && Arc::ptr_eq(built_from, &roots)
        {
            return clients.clone();
        }

        let mut clients = TlsClients::trusting(roots.iter().map(|root| root.to_vec()));
        clients.identity = Some(identity);
        let clients = Arc::new(clients);
        *built = Some((roots, clients.clone()));
        clients
    }
}

impl fmt::Debug for AgentTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentTls").finish_non_exhaustive()
    }
}
