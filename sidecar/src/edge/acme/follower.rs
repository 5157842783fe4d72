//! Follows the rows that the edges of one name share, and gives them to the ports, the cache and the
//! status.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use callboard::Client;
use callboard::internal::{AcmeCache, AcmeExt as _};
use callboard::watch::{Value, WatchedValue};
use callboard_proto::api::acme::{CaState, IssuedCertificate, StoredAcme};
use callboard_proto::api::traffic::FailedOrder;
use callboard_proto::rfc3339;
use http::StatusCode;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::known::Known;
use super::machine::Settings;
use super::renewer::Renewer;
use super::served::{Challenges, Hosts, Served, UnknownToken};
use super::{linked, schedule, stored, transport};
use crate::config::AcmeConfig;
use crate::edge::certificates::{Certificate, is_valid, now};
use crate::edge::status::EdgeStatus;
use crate::error::Error;

/// The hosts whose certificates an edge gets from the CA.
const HOSTS_MAX: usize = 5_000;
/// How long an edge that has a cache waits for the registry, which may have newer certificates.
const CACHE_AFTER: Duration = Duration::from_millis(500);

/// ACME at one edge. Its tasks end when it is dropped.
pub(crate) struct Acme {
    watched: WatchedValue<Value<StoredAcme>>,
    /// The state that `renewer` knows.
    taken: Option<Arc<StoredAcme>>,
    renewer: Arc<Renewer>,
    served: Arc<Served>,
    /// With the certificates of other CAs that it has had, as before a trial with this one.
    cache: Option<(AcmeCache, StoredAcme)>,
    parser: Parser,
    /// The failures at the last look, so that each is logged once.
    failed_orders: BTreeSet<FailedOrder>,
    _tasks: DropGuard,
}

/// Parses each chain once.
struct Parser {
    directory: String,
    /// The last chain of each host; none if it is unusable.
    parsed: BTreeMap<String, (String, Option<Arc<Certificate>>)>,
}

impl Acme {
    /// Starts the tasks, and waits up to `patience` for the certificates that the `edge` has.
    pub(crate) async fn start(
        config: AcmeConfig,
        client: &Client,
        edge: &str,
        served: Arc<Served>,
        mut patience: Duration,
    ) -> Result<Acme, Error> {
        let ca = transport::client_for(&config).map_err(Error::Client)?;
        let mut parser = Parser {
            directory: config.directory.clone(),
            parsed: BTreeMap::new(),
        };

        let mut kept = CaState::default();
        let cache = client.open_acme_cache(edge).await.map(|(cache, content)| {
            let mut content = content.unwrap_or_default();
            if let Some(own) = content.state.remove(&config.directory) {
                kept = parser.checked(own);
                patience = patience.min(CACHE_AFTER);
            }
            content.state.retain(|_, it| {
                it.hosts
                    .values()
                    .any(|row| !schedule::is_unused(row, now()))
            });
            (cache, content)
        });

        // After the timeout the edge starts without the registry, and says so.
        let mut watched = client.watch_acme_state(edge).map_err(Error::Client)?;
        let known = watched.wait_for(|state| state.is_known || is_unsupported(state));
        if let Ok(known) = tokio::time::timeout(patience, known).await
            && is_unsupported(&*known.map_err(Error::Client)?)
        {
            return Err(Error::Usage {
                message: "--acme: the registry cannot store certificates: it is Consul".to_owned(),
                hint: Some("get the certificates with certbot, and use --cert-dir".to_owned()),
            });
        }

        let renewer = Arc::new(Renewer {
            settings: Arc::new(Settings {
                holder: format!("{:016x}", fastrand::u64(..)),
                email: config.email.clone(),
                paces_new_hosts: config.is_lets_encrypt(),
            }),
            config,
            ca,
            client: client.clone(),
            edge: edge.to_owned(),
            watched: watched.clone(),
            known: Mutex::new(Known::new(kept)),
            wanted: Mutex::default(),
            fault: Mutex::default(),
            account_turn: tokio::sync::Mutex::default(),
        });
        let end = CancellationToken::new();
        let linked = linked::follow_all(client.clone(), edge.to_owned(), Arc::clone(&served));
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(Arc::clone(&renewer).run()),
        );
        tokio::spawn(end.clone().run_until_cancelled_owned(linked));

        Ok(Acme {
            watched,
            taken: None,
            renewer,
            served,
            cache,
            parser,
            failed_orders: BTreeSet::new(),
            _tasks: end.drop_guard(),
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

    /// Gives the ports the best certificates of the hosts, and adds to the status what is wrong.
    pub(crate) fn refresh(&mut self, mut hosts: Hosts, status: &mut EdgeStatus) {
        let now = now();
        let watched = self.watched.current();
        let kept = self.take(&watched, now);

        if hosts.wanted.len() > HOSTS_MAX {
            let count = hosts.wanted.len();
            status.warnings.push(format!(
                "{count} hosts need a certificate, and --acme gets at most {HOSTS_MAX}"
            ));
            // A new host must not take the place of one that has a certificate.
            let mut wanted = Vec::from_iter(hosts.wanted);
            wanted.sort_by_key(|host| !kept.hosts.contains_key(host));
            hosts.wanted = wanted.into_iter().take(HOSTS_MAX).collect();
        }

        self.serve_certificates(&hosts, &kept, now);
        self.serve_challenges(&hosts, &kept, watched.error.is_some(), now);
        self.note_failures(&hosts.wanted, &kept, now);
        status.failed_orders = self.failed_orders.iter().cloned().collect();
        status.warnings.extend(self.awaited(&hosts.wanted, &kept));

        // A load balancer must bring the challenges to an edge that awaits its first certificate.
        let has_any = hosts.has_valid_file || self.served.first(|it| is_valid(it, now)).is_some();
        let can_get_one = watched.is_known && !hosts.wanted.is_empty();
        status.lacks_certificate = hosts.has_routes && !has_any;
        self.served
            .is_useless
            .store(status.lacks_certificate && !can_get_one, Relaxed);

        // A new process without the state would lack the certificates of this one.
        if !watched.is_known && kept.hosts.is_empty() {
            let reason = watched.error.as_ref().map(ToString::to_string);
            let reason = reason.as_deref().unwrap_or("no response yet");
            status.faults.push(format!(
                "reading the certificates from the registry: {reason}"
            ));
        } else if let Some(fault) = &*self.renewer.fault.lock() {
            status
                .warnings
                .push(format!("a certificate cannot be ordered: {fault}"));
        }
        if watched.is_known {
            *self.renewer.wanted.lock() = hosts.wanted;
        }
    }

    /// Takes a new state of the registry, and returns the best rows that the edge knows.
    fn take(&mut self, watched: &Value<StoredAcme>, now: i64) -> CaState {
        let directory = &self.renewer.config.directory;
        let is_taken =
            |state: &&Arc<StoredAcme>| self.taken.as_ref().is_some_and(|it| Arc::ptr_eq(it, state));
        if let Some(whole) = watched.value.as_ref().filter(|it| !is_taken(it)) {
            let state = whole.state.get(directory).cloned().unwrap_or_default();
            let state = self.parser.checked(state);
            self.renewer
                .known
                .lock()
                .take_state(state, whole.modify_index, now);
            self.taken = Some(Arc::clone(whole));
        }

        let mut known = self.renewer.known.lock();
        let kept = known.kept.clone();
        let is_unsaved = std::mem::take(&mut known.is_unsaved);
        drop(known);
        if is_unsaved && let Some((cache, content)) = &mut self.cache {
            content.state.insert(directory.clone(), kept.clone());
            cache.write(content);
        }
        self.parser
            .parsed
            .retain(|host, _| kept.hosts.contains_key(host));
        kept
    }

    fn serve_certificates(&mut self, hosts: &Hosts, kept: &CaState, now: i64) {
        let mut certificates = BTreeMap::new();
        for host in &hosts.all {
            let earlier = self.served.certificate(host);
            let issued = kept.hosts.get(host).and_then(|it| it.certificate.as_ref());
            let newest = issued.and_then(|it| self.parser.parse(host, it));

            // By a clock that is behind the CA's, the newest is not valid yet.
            let candidates = newest.into_iter().chain(earlier.clone());
            let Some(best) = candidates.min_by_key(|it| !is_valid(it, now)) else {
                continue;
            };
            if earlier.is_none_or(|it| it.key.cert != best.key.cert) {
                let until = rfc3339::format_seconds(best.not_after);
                tracing::info!(names = host, until, "using a certificate");
            }
            certificates.insert(host.clone(), best);
        }
        *self.served.certificates.write() = certificates;
    }

    /// With `is_blind`, the registry is away, and another edge may order unnoticed.
    fn serve_challenges(&self, hosts: &Hosts, kept: &CaState, is_blind: bool, now: i64) {
        let mut challenges = Challenges {
            hosts: BTreeMap::new(),
            responses: self
                .renewer
                .known
                .lock()
                .stored
                .key_authorizations()
                .collect(),
            thumbprint: kept
                .account
                .present
                .as_ref()
                .map(|it| it.thumbprint.clone()),
        };
        for host in &hosts.all {
            let row = kept.hosts.get(host);
            let order = row.and_then(|it| it.order.as_ref());
            let is_due = is_blind || row.is_none_or(|it| schedule::needs_certificate(it, now));
            let unknown = if order.is_some_and(stored::hides_token) {
                UnknownToken::Edge
            } else if is_due && hosts.wanted.contains(host) {
                UnknownToken::EdgeUnlessRouted
            } else {
                UnknownToken::Service
            };
            challenges.hosts.insert(host.clone(), unknown);
        }
        *self.served.challenges.write() = challenges;
    }

    /// Names the hosts that have no certificate, and no failed order that would say why.
    fn awaited(&self, wanted: &BTreeSet<String>, kept: &CaState) -> Option<String> {
        let mut awaited = wanted.iter().filter(|host| {
            let has_failed = kept.hosts.get(*host).is_some_and(|it| it.failure.is_some());
            !has_failed && self.served.certificate(host).is_none()
        });
        let first = awaited.next()?;
        Some(match awaited.count() {
            0 => format!("{first} has a route, but no certificate from the CA yet"),
            more => format!("{first} and {more} more hosts have no certificate from the CA yet"),
        })
    }

    /// Lists and logs the failed orders, whichever edge has made them.
    fn note_failures(&mut self, wanted: &BTreeSet<String>, kept: &CaState, now: i64) {
        let mut failed_orders = BTreeSet::new();
        for (host, row) in kept.hosts.iter().filter(|(host, _)| wanted.contains(*host)) {
            let Some(failure) = &row.failure else {
                continue;
            };
            let mut order = FailedOrder::default();
            order.name.clone_from(host);
            order.cause = failure.cause;
            order.detail.clone_from(&failure.detail);
            order.retry_at = row.retry_at;

            if !self.failed_orders.contains(&order) && order.retry_at > now {
                tracing::warn!(
                    host,
                    reason = order.detail,
                    next_attempt = rfc3339::format_seconds(order.retry_at),
                    "could not get a certificate"
                );
            }
            failed_orders.insert(order);
        }
        self.failed_orders = failed_orders;
    }
}

impl Parser {
    fn parse(&mut self, host: &str, issued: &IssuedCertificate) -> Option<Arc<Certificate>> {
        if let Some((_, known)) = self
            .parsed
            .get(host)
            .filter(|(chain, _)| *chain == issued.chain)
        {
            return known.clone();
        }

        let parsed = Certificate::of_ca(&self.directory, host, issued).inspect_err(|reason| {
            tracing::warn!(
                host,
                reason,
                "a stored certificate is unusable; replacing it"
            );
        });
        let parsed = parsed.ok().map(Arc::new);
        self.parsed
            .insert(host.to_owned(), (issued.chain.clone(), parsed.clone()));
        parsed
    }

    /// Gives each certificate the validity of its chain, and leaves out those that are unusable.
    fn checked(&mut self, mut state: CaState) -> CaState {
        for (host, row) in &mut state.hosts {
            let Some(issued) = &row.certificate else {
                continue;
            };
            let validity = self
                .parse(host, issued)
                .map(|it| it.not_before..it.not_after);
            if validity != Some(issued.not_before..issued.not_after) {
                let certificate = validity.map(|validity| IssuedCertificate {
                    not_before: validity.start,
                    not_after: validity.end,
                    ..issued.clone()
                });
                Arc::make_mut(row).certificate = certificate;
            }
        }
        state
    }
}

/// A registry that has the route responds with an empty state before the first write.
fn is_unsupported(state: &Value<StoredAcme>) -> bool {
    let status = state.error.as_ref().and_then(|error| error.status());
    status == Some(StatusCode::NOT_FOUND)
}
