//! A running edge: keeps its ports in step with the settings and with its `ingress-gateway` entry,
//! and tells the admin port and the registry about its state.
//!
//! An entry that cannot be used leaves the earlier ports and routes in effect. Owned by `running`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use callboard::Client;
use callboard::internal::ClientExt as _;
use callboard::watch::{Value, WatchedValue};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};

use super::edge_ports::{self, EdgePorts, Prepared};
use crate::clients::capacity::Capacity;
use crate::config::{Config, EdgeConfig, ListenAddress};
use crate::edge::acme::{Acme, Served};
use crate::edge::certificates::Certificates;
use crate::edge::status::EdgeStatus;
use crate::edge::{ingress_entry, plan};
use crate::error::Error;
use crate::listeners::accept::OpenListener;
use crate::ports::inherited::Inherited;
use crate::upstreams::directory::Directory;

/// The time between two reports of the state, and between two attempts to open the ports of an
/// entry.
const TICK: Duration = Duration::from_secs(1);

/// An `ingress-gateway` entry, as the registry returns it.
type Entry = Arc<serde_json::Value>;

/// An edge that has its certificates and the ports of its settings, and does not serve them yet.
pub(super) struct BoundEdge {
    certificates: Option<Arc<Certificates>>,
    sockets: Inherited,
    pub(super) addresses: BTreeMap<String, ListenAddress>,
}

pub(super) struct Edge {
    pub(super) ports: EdgePorts,
    capacity: Arc<Capacity>,
    certificates: Option<Arc<Certificates>>,
    /// None without `--acme`.
    acme: Option<Acme>,
    /// None without a registry.
    client: Option<Client>,
    /// None if the settings have the routes.
    entry: Option<FollowedEntry>,
    status: watch::Sender<EdgeStatus>,
    ticks: Interval,
}

struct FollowedEntry {
    name: String,
    watched: WatchedValue<Value<serde_json::Value>>,
    /// The version that the ports have.
    in_effect: Option<Entry>,
    /// Why the ports do not have the present version.
    fault: Option<String>,
}

/// New settings that can no longer fail.
pub(super) struct Reload {
    ports: Prepared,
    certificates: Option<Arc<Certificates>>,
}

/// Reads the certificates, if the edge has files or uses ACME.
pub(super) fn open_certificates(
    config: &EdgeConfig,
    acme: Option<Arc<Served>>,
) -> Result<Option<Arc<Certificates>>, Error> {
    let directory = config.cert_dir.as_deref();
    if directory.is_none() && acme.is_none() {
        return Ok(None);
    }

    // An ACME client gets the first certificate through the plain port.
    let may_be_empty = config.listen_http.is_some() || acme.is_some();
    Certificates::open(directory, acme, may_be_empty).map(Some)
}

/// Starts ACME, if the edge uses it.
async fn start_acme(
    config: &Config,
    client: Option<&Client>,
    certificates: Option<&Arc<Certificates>>,
) -> Result<Option<Acme>, Error> {
    let served = certificates.and_then(|it| it.acme.clone());
    let settings = config.edge.as_ref().and_then(|edge| edge.acme.clone());
    let (Some(settings), Some(served)) = (settings, served) else {
        return Ok(None);
    };
    let (Some(client), Some(name)) = (client, config.name()) else {
        return Err(Error::usage(
            "--acme needs a name and a control node, which stores the certificates",
        ));
    };

    let acme = Acme::start(settings, client, name, served, config.timeouts.discover).await?;
    Ok(Some(acme))
}

impl BoundEdge {
    /// Binds the ports of the settings. Call it after all other ports have taken their sockets.
    pub(super) fn bind(
        config: &EdgeConfig,
        workers: usize,
        inherited: &mut Inherited,
    ) -> Result<BoundEdge, Error> {
        let served = config.acme.is_some().then(Arc::default);
        let mut edge = BoundEdge {
            certificates: open_certificates(config, served)?,
            sockets: Inherited::default(),
            addresses: BTreeMap::new(),
        };
        for plan in plan::of_settings(config, edge.certificates.is_some()) {
            let (address, bound) = edge_ports::bind_port(&plan, workers, inherited)?;
            for socket in bound {
                edge.sockets.add(edge_ports::socket_name(&plan), socket);
            }
            edge.addresses.insert(plan.name, address);
        }

        // The ports of the entry are known only later, and may be among the rest.
        if config.follows_entry() {
            edge.sockets.take_rest_of(inherited);
        }
        Ok(edge)
    }
}

impl Edge {
    /// Serves the ports, if the sidecar is an edge. Waits for the entry as long as a first request
    /// waits for its service.
    pub(super) async fn start(
        bound: Option<BoundEdge>,
        config: &Config,
        directory: &Arc<Directory>,
        workers: &[UnboundedSender<OpenListener>],
        capacity: &Arc<Capacity>,
    ) -> Result<Option<Edge>, Error> {
        let (Some(bound), Some(settings)) = (bound, &config.edge) else {
            return Ok(None);
        };
        let client = directory.local_client().map_err(Error::Client)?;
        let entry = if settings.follows_entry() {
            Some(FollowedEntry::start(config, client.as_ref()).await?)
        } else {
            None
        };
        let acme = start_acme(config, client.as_ref(), bound.certificates.as_ref()).await?;

        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut edge = Edge {
            ports: EdgePorts::new(
                Arc::clone(directory),
                workers.to_vec(),
                bound.sockets,
                settings.compress,
            ),
            capacity: Arc::clone(capacity),
            certificates: bound.certificates,
            acme,
            client,
            entry,
            status: watch::Sender::default(),
            ticks,
        };

        let has_tls = edge.certificates.is_some();
        let prepared = edge.prepare_ports(config, settings, has_tls, None)?;
        edge.ports
            .commit(prepared, settings, edge.certificates.as_ref());
        edge.follow_entry(config, settings);
        edge.publish();
        Ok(Some(edge))
    }

    pub(super) fn status(&self) -> watch::Receiver<EdgeStatus> {
        self.status.subscribe()
    }

    /// Follows the entry and reports the state. It may be cancelled at any time, and never resolves.
    pub(super) async fn follow(edge: &mut Option<Edge>, config: &Config) -> Infallible {
        let (Some(edge), Some(settings)) = (edge, &config.edge) else {
            match pending::<Infallible>().await {}
        };
        loop {
            tokio::select! {
                _ = edge.ticks.tick() => edge.ports.clients.sweep(),
                () = FollowedEntry::changed(&mut edge.entry) => {}
                () = Acme::changed(&mut edge.acme) => {}
            }
            edge.follow_entry(config, settings);
            edge.publish();
        }
    }

    /// Waits until this process can serve all that the one which it replaces does.
    ///
    /// # Errors
    /// When it cannot. The old process may still have a certificate or an entry that is now broken.
    pub(super) async fn wait_until_complete(&self) -> io::Result<()> {
        let reason = {
            let status = self.status.borrow();
            status.faults.first().or(status.unready.as_ref()).cloned()
        };
        if let Some(reason) = reason {
            return Err(io::Error::other(reason));
        }
        self.ports
            .wait_for_discovery()
            .await
            .map_err(io::Error::other)
    }

    /// Does all that can fail in a reload.
    pub(super) fn prepare(&mut self, config: &Config, new: &EdgeConfig) -> Result<Reload, Error> {
        let directory = self.certificates.as_ref().and_then(|it| it.directory());
        let certificates = if directory == new.cert_dir.as_deref() {
            self.certificates.clone()
        } else {
            open_certificates(
                new,
                self.certificates.as_ref().and_then(|it| it.acme.clone()),
            )?
        };

        let entry = self.entry.as_ref().and_then(|it| it.in_effect.clone());
        Ok(Reload {
            ports: self.prepare_ports(config, new, certificates.is_some(), entry.as_ref())?,
            certificates,
        })
    }

    pub(super) fn commit(&mut self, reload: Reload, new: &EdgeConfig) {
        self.certificates = reload.certificates;
        self.ports
            .commit(reload.ports, new, self.certificates.as_ref());
    }

    fn prepare_ports(
        &mut self,
        config: &Config,
        settings: &EdgeConfig,
        has_tls: bool,
        entry: Option<&Entry>,
    ) -> Result<Prepared, Error> {
        let mut plans = plan::of_settings(settings, has_tls);
        if let Some(entry) = entry {
            let listeners = ingress_entry::ports(entry, settings, has_tls);
            plans.extend(listeners.map_err(|error| Error::usage(error.to_string()))?);
        }
        plan::add_redirects(&mut plans, settings);
        self.ports.prepare(plans, config)
    }

    /// Gives the ports the present version of the entry, unless they have it.
    fn follow_entry(&mut self, config: &Config, settings: &EdgeConfig) {
        let Some(mut entry) = self.entry.take() else {
            return;
        };

        let present = entry.watched.current();
        if present.value == entry.in_effect {
            entry.fault = None;
        } else {
            let has_tls = self.certificates.is_some();
            match self.prepare_ports(config, settings, has_tls, present.value.as_ref()) {
                Ok(prepared) => {
                    self.ports
                        .commit(prepared, settings, self.certificates.as_ref());
                    self.ports.close_spare();
                    entry.applied(present.value.clone());
                }
                Err(error) => entry.refused(&error),
            }
        }
        self.entry = Some(entry);
    }

    /// Takes the newest certificates from ACME, and tells the admin port and the registry the
    /// present state.
    fn publish(&mut self) {
        let mut status = EdgeStatus::default();
        if let Some(entry) = &self.entry {
            status.unready = entry.unready();
            status
                .faults
                .extend(entry.fault.clone().or_else(|| entry.unready()));
        }
        if let Some(certificates) = &self.certificates {
            if let Some(acme) = &mut self.acme {
                let hosts = certificates.hosts_for_acme(self.ports.https_hosts());
                acme.refresh(hosts, &mut status);
            }
            status.certificates = certificates.in_use();
            status.faults.extend(certificates.faults());
            status
                .warnings
                .extend(certificates.warnings(self.ports.https_hosts()));
        }
        for warning in &status.warnings {
            if !self.status.borrow().warnings.contains(warning) {
                tracing::warn!(reason = warning, "clients may refuse the edge's HTTPS");
            }
        }
        status.warnings.extend(self.capacity.shortage());

        let earlier = self.status.borrow().unready.clone();
        if let Some(reason) = status
            .unready
            .as_ref()
            .filter(|it| Some(*it) != earlier.as_ref())
        {
            tracing::warn!(reason, "the edge has no routes yet");
        }
        if let Some(client) = &self.client {
            let mut report = status.to_report();
            report.refused = self.ports.refusals();
            report.routes = self.ports.routes();
            client.report_edge(report);
        }
        self.status.send_replace(status);
    }
}

impl FollowedEntry {
    async fn start(config: &Config, client: Option<&Client>) -> Result<FollowedEntry, Error> {
        let (Some(client), Some(name)) = (client, config.name()) else {
            return Err(Error::usage(
                "an edge without routes needs a name and a control node, for its entry",
            ));
        };
        let watched = client.config_entries().watch(ingress_entry::KIND, name);
        let mut watched = watched.map_err(Error::Client)?;

        // After the timeout the edge is not ready, and says why.
        let known = watched.wait_for(|state| state.is_known);
        if let Ok(known) = tokio::time::timeout(config.timeouts.discover, known).await {
            known.map_err(Error::Client)?;
        }
        Ok(FollowedEntry {
            name: name.to_owned(),
            watched,
            in_effect: None,
            fault: None,
        })
    }

    /// Resolves when the entry may have changed; never without one.
    async fn changed(entry: &mut Option<FollowedEntry>) {
        // The watch ends only with the client, at the end of the process.
        if let Some(entry) = entry
            && entry.watched.changed().await.is_ok()
        {
            return;
        }
        pending::<()>().await;
    }

    fn applied(&mut self, version: Option<Entry>) {
        let exists = version.is_some();
        tracing::info!(
            name = self.name,
            exists,
            "following the ingress-gateway entry"
        );
        self.in_effect = version;
        self.fault = None;
    }

    fn refused(&mut self, error: &Error) {
        let mut fault = format!("ingress-gateway entry {}: {error}", self.name);
        if let Some(cause) = std::error::Error::source(error) {
            fault = format!("{fault}: {cause}");
        }
        if self.fault.as_ref() != Some(&fault) {
            tracing::error!(fault, "could not use the entry; keeping the earlier routes");
        }
        self.fault = Some(fault);
    }

    /// Returns why the edge has no routes, if it has none.
    fn unready(&self) -> Option<String> {
        if self.in_effect.is_some() {
            return None;
        }

        let name = &self.name;
        let present = self.watched.current();
        Some(match (&self.fault, &present.error) {
            (Some(fault), _) => fault.clone(),
            (None, Some(error)) => format!("reading the ingress-gateway entry {name}: {error}"),
            (None, None) if present.is_known => {
                format!("there is no ingress-gateway entry named {name}, and no --route")
            }
            (None, None) => format!("waiting for the ingress-gateway entry {name}"),
        })
    }
}
