//! Follows the state that the edges of one name share, and gives it to the ports and the status.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use callboard::Client;
use callboard::internal::AcmeExt as _;
use callboard::watch::{Value, WatchedValue};
use callboard_proto::api::acme::{CaState, IssuedCertificate, StoredAcme};
use callboard_proto::api::traffic::FailedOrder;
use callboard_proto::rfc3339;
use http::StatusCode;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::authority::Authority;
use super::renewer::Renewer;
use super::served::Served;
use super::shared_state::{SharedState, StateError};
use crate::config::AcmeConfig;
use crate::edge::certificates::{Certificate, now};
use crate::edge::status::EdgeStatus;
use crate::error::Error;

/// The hosts whose certificates an edge gets from the CA.
const HOSTS_MAX: usize = 100;

/// ACME at one edge. Its task ends when it is dropped.
pub(crate) struct Acme {
    directory: String,
    watched: WatchedValue<Value<StoredAcme>>,
    served: Arc<Served>,
    /// The chain of each served certificate, so that it is parsed once.
    chains: BTreeMap<String, String>,
    /// The failures at the last look, so that each is logged once.
    failed_orders: Vec<FailedOrder>,
    /// Why the task cannot do its work.
    fault: watch::Receiver<Option<String>>,
    _task: DropGuard,
}

impl Acme {
    /// Starts the task, and waits up to `patience` for the certificates that the `edge` has.
    pub(crate) async fn start(
        config: AcmeConfig,
        client: &Client,
        edge: &str,
        served: Arc<Served>,
        patience: Duration,
    ) -> Result<Acme, Error> {
        let directory = config.directory.clone();
        let authority = Authority::new(config).map_err(Error::Client)?;

        // After the timeout the edge starts without them, and says so.
        let mut watched = client.watch_acme_state(edge).map_err(Error::Client)?;
        let known = watched.wait_for(|state| state.is_known || is_unsupported(state));
        if let Ok(known) = tokio::time::timeout(patience, known).await
            && is_unsupported(&*known.map_err(Error::Client)?)
        {
            return Err(Error::Usage {
                message: format!("--acme: {}", StateError::Unsupported),
                hint: Some("get the certificates with certbot, and use --cert-dir".to_owned()),
            });
        }

        let (fault_sender, fault) = watch::channel(None);
        let renewer = Renewer {
            authority,
            shared: SharedState {
                client: client.clone(),
                edge: edge.to_owned(),
                directory: directory.clone(),
            },
            watched: watched.clone(),
            served: Arc::clone(&served),
            holder: format!("{:016x}", fastrand::u64(..)),
            fault: fault_sender,
        };
        let end = CancellationToken::new();
        tokio::spawn(end.clone().run_until_cancelled_owned(renewer.run()));

        Ok(Acme {
            directory,
            watched,
            served,
            chains: BTreeMap::new(),
            failed_orders: Vec::new(),
            fault,
            _task: end.drop_guard(),
        })
    }

    /// Resolves when the shared state may have changed; never without ACME.
    pub(crate) async fn changed(acme: &mut Option<Acme>) {
        // The watch ends only with the client, at the end of the process.
        if let Some(acme) = acme
            && acme.watched.changed().await.is_ok()
        {
            return;
        }
        pending::<()>().await;
    }

    /// Gives the ports the newest certificates of the `wanted` hosts, and adds to the status what
    /// is wrong.
    pub(crate) fn refresh(&mut self, wanted: BTreeSet<String>, status: &mut EdgeStatus) {
        if wanted.len() > HOSTS_MAX {
            let count = wanted.len();
            status.warnings.push(format!(
                "{count} hosts need a certificate, and --acme gets at most {HOSTS_MAX}"
            ));
        }

        let watched = self.watched.current();
        let empty = CaState::default();
        let state = watched
            .value
            .as_ref()
            .and_then(|it| it.state.get(&self.directory));
        let state = state.unwrap_or(&empty);

        // Past the limit, a new host must not take the place of one that has a certificate.
        let mut wanted = Vec::from_iter(wanted);
        wanted.sort_by_key(|host| !state.hosts.contains_key(host));
        wanted.truncate(HOSTS_MAX);

        self.serve(&wanted, state, status);
        self.note_failures(&wanted, state);
        status.failed_orders.clone_from(&self.failed_orders);

        // A new process without the state would lack the certificates of this one.
        if !watched.is_known {
            let reason = watched.error.as_ref().map(ToString::to_string);
            let reason = reason.as_deref().unwrap_or("no response yet");
            status.faults.push(format!(
                "reading the certificates from the registry: {reason}"
            ));
        } else if let Some(fault) = &*self.fault.borrow() {
            status
                .warnings
                .push(format!("a certificate cannot be ordered: {fault}"));
        }
    }

    /// A certificate stays until it has a replacement, also if the registry loses it.
    fn serve(&mut self, wanted: &[String], state: &CaState, status: &mut EdgeStatus) {
        let mut hosts = BTreeMap::new();
        for host in wanted {
            let mut certificate = self.served.certificate(host);
            let issued = state.hosts.get(host).and_then(|it| it.certificate.as_ref());
            if let Some(new) = issued.filter(|it| self.chains.get(host) != Some(&it.chain)) {
                match self.parse(host, new) {
                    Ok(parsed) => certificate = Some(parsed),
                    Err(reason) => status.warnings.push(reason),
                }
            }
            hosts.insert(host.clone(), certificate);
        }

        self.chains.retain(|host, _| hosts.contains_key(host));
        *self.served.hosts.write() = hosts;
        *self.served.thumbprint.write() = state.account.as_ref().map(|it| it.thumbprint.clone());
    }

    fn parse(
        &mut self,
        host: &str,
        issued: &IssuedCertificate,
    ) -> Result<Arc<Certificate>, String> {
        let certificate = Certificate::of_ca(&self.directory, issued)
            .map_err(|reason| format!("the stored certificate for {host} is unusable: {reason}"))?;
        self.chains.insert(host.to_owned(), issued.chain.clone());

        let until = rfc3339::format_seconds(certificate.not_after);
        tracing::info!(names = host, until, "using a certificate");
        Ok(Arc::new(certificate))
    }

    /// Lists and logs the failed orders, whichever edge has made them.
    fn note_failures(&mut self, wanted: &[String], state: &CaState) {
        let mut failed_orders = Vec::new();
        for (host, of_host) in state.hosts.iter().filter(|(host, _)| wanted.contains(host)) {
            let Some(failure) = &of_host.failure else {
                continue;
            };
            let mut order = FailedOrder::default();
            order.name.clone_from(host);
            order.cause = failure.cause;
            order.detail.clone_from(&failure.detail);
            order.retry_at = of_host.retry_at;

            if !self.failed_orders.contains(&order) && order.retry_at > now() {
                tracing::warn!(
                    host,
                    reason = order.detail,
                    next_attempt = rfc3339::format_seconds(order.retry_at),
                    "could not get a certificate"
                );
            }
            failed_orders.push(order);
        }
        self.failed_orders = failed_orders;
    }
}

/// A registry that has the route responds with an empty state before the first write.
fn is_unsupported(state: &Value<StoredAcme>) -> bool {
    let status = state.error.as_ref().and_then(|error| error.status());
    status == Some(StatusCode::NOT_FOUND)
}
